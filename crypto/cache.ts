// A bounded map that forgets the entries that have not been used lately. Use it only for values that can be computed
// again, because any `set` may drop half of the entries. Portable.
//
// It has two generations instead of an LRU list. A hit in the older generation moves the entry to the younger one. When
// the younger generation is full, it becomes the older one, and the former older one is dropped. So every operation
// takes constant time, and no entry needs links.

export class BoundedCache<V, K extends string | number = string> {
  readonly #entriesMax: number;
  #young = new Map<K, V>();
  #old = new Map<K, V>();

  /** @param entriesMax at least 2; never holds more than this many entries */
  constructor(entriesMax: number) {
    this.#entriesMax = entriesMax;
  }

  get(key: K): V | undefined {
    const young = this.#young.get(key);
    if (young !== undefined) return young;
    const old = this.#old.get(key);
    if (old !== undefined) this.set(key, old);
    return old;
  }

  set(key: K, value: V): void {
    if (this.#young.size >= this.#entriesMax / 2) {
      this.#old = this.#young;
      this.#young = new Map();
    }
    this.#old.delete(key);
    this.#young.set(key, value);
  }

  get size(): number {
    return this.#young.size + this.#old.size;
  }
}
