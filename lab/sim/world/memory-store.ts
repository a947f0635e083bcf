// A key-value store in memory, so that the simulator can run the real log without a disk. It keeps the rules of
// storage/kv.ts: a write batch is atomic, only one is in flight, and a range reads from a snapshot.
//
// It never fails. To try crashes and damage, tests wrap it in a store that fails on command, or use `copy` and `set`.

import { type Bytes, compareBytes } from '../../../crypto/bytes.ts';
import { assert } from '../../../protocol/base/assert.ts';
import type { KeyValueStore, KvEntry, KvOp, KvRange } from '../../../storage/kv.ts';

export class MemoryStore implements KeyValueStore {
  readonly name = 'memory';
  /** By the first byte of the key, so that a range query sorts few keys. */
  readonly #columns = new Map<number, Map<string, KvEntry>>();
  #bytes = 0;
  #isWriting = false;

  /** The size of all keys and values. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Returns a store of its own with the same keys and values. */
  copy(): MemoryStore {
    const copy = new MemoryStore();
    for (const column of this.#columns.values()) for (const { key, value } of column.values()) copy.set(key, value);
    return copy;
  }

  read(key: Bytes): Bytes | undefined {
    return this.#columns.get(key[0]!)?.get(textOf(key))?.value;
  }

  /** Deletes the key if the value is undefined. */
  set(key: Bytes, value: Bytes | undefined): void {
    const column = this.#columns.get(key[0]!) ?? new Map<string, KvEntry>();
    this.#columns.set(key[0]!, column);
    this.#bytes += sizeOf(key, value) - sizeOf(key, this.read(key));
    if (value === undefined) column.delete(textOf(key));
    else column.set(textOf(key), { key, value });
  }

  async get(key: Bytes): Promise<Bytes | undefined> {
    return this.read(key);
  }

  async getMany(keys: readonly Bytes[]): Promise<readonly (Bytes | undefined)[]> {
    return keys.map((key) => this.read(key));
  }

  async write(ops: readonly KvOp[]): Promise<void> {
    assert(!this.#isWriting, 'one batch in flight at a time');
    this.#isWriting = true;
    // Yield first. Otherwise a caller that forgets to wait would pass here and fail on a real disk.
    await Promise.resolve();
    this.#isWriting = false;
    for (const op of ops) this.set(op.key, op.type === 'put' ? op.value : undefined);
  }

  async *range({ gte, lt, reverse, limit, values }: KvRange): AsyncIterable<KvEntry> {
    const entries = [...this.#columns]
      .flatMap(([byte, column]) => (byte >= gte[0]! && byte <= lt[0]! ? [...column.values()] : []))
      .filter(({ key }) => compareBytes(key, gte) >= 0 && compareBytes(key, lt) < 0)
      .sort((a, b) => compareBytes(a.key, b.key));
    if (reverse === true) entries.reverse();
    for (const { key, value } of entries.slice(0, limit))
      yield { key, value: values === false ? new Uint8Array(0) : value };
  }

  async reclaim(): Promise<void> {}

  async sizeBytes(): Promise<number> {
    return this.#bytes;
  }

  async close(): Promise<void> {}
}

const sizeOf = (key: Bytes, value: Bytes | undefined): number => (value === undefined ? 0 : key.length + value.length);

/** Keys are at most 64 bytes, so spreading them into arguments is safe. */
const textOf = (key: Bytes): string => String.fromCharCode(...key);
