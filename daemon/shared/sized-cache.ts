// A cache whose limit is in bytes. It evicts the entries that were set longest ago. The newest entry always stays, so
// the cache holds at most its limit or one larger entry. crypto/cache.ts limits the number of entries instead.

export class SizedCache<Key, Value> {
  readonly #bytesMax: number;
  /** The oldest first. */
  readonly #entries = new Map<Key, { readonly value: Value; readonly bytes: number }>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(key: Key): Value | undefined {
    return this.#entries.get(key)?.value;
  }

  /** @param bytes the memory that the entry keeps alive */
  set(key: Key, value: Value, bytes: number): void {
    this.delete(key);
    this.#bytes += bytes;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#bytesMax) break;
      this.delete(oldest);
    }
    this.#entries.set(key, { value, bytes });
  }

  delete(key: Key): void {
    this.#bytes -= this.#entries.get(key)?.bytes ?? 0;
    this.#entries.delete(key);
  }
}
