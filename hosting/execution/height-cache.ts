// A map from heights to values with a bounded total size. If the bound is exceeded, the lowest heights are dropped.
// Each value has the size 1 unless the caller gives another, so the bound can count entries or bytes.

export class HeightCache<Value> {
  readonly #entries = new Map<number, { readonly value: Value; readonly size: number }>();
  #freeCapacity: number;
  /** No value is kept below this height. */
  lowest = 0;

  constructor(room: number) {
    this.#freeCapacity = room;
  }

  get(height: number): Value | undefined {
    return this.#entries.get(height)?.value;
  }

  set(height: number, value: Value, size = 1): void {
    if (this.#entries.size === 0 || height < this.lowest) this.lowest = height;
    this.delete(height);
    this.#entries.set(height, { value, size });
    this.#freeCapacity -= size;
    while (this.#freeCapacity < 0) this.delete(this.lowest++);
  }

  delete(height: number): void {
    this.#freeCapacity += this.#entries.get(height)?.size ?? 0;
    this.#entries.delete(height);
  }

  clear(): void {
    for (const height of this.#entries.keys()) this.delete(height);
  }
}
