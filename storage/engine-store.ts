// Makes a `KeyValueStore` (kv.ts) of an open engine, so that rocks.ts and leveldb.ts only have to adapt its calls. It
// allows one write at a time, and translates the engine's errors into StorageError.
//
// It closes the engine only after the last call and the last iterator have ended. Otherwise the rocksdb binding crashes
// the process.

import type { Bytes } from '../crypto/bytes.ts';
import { assert } from '../protocol/base/assert.ts';
import { checkTables, checkWriteAhead } from './damage/check-files.ts';
import { directoryBytes, PendingCalls, toReadError, toWriteError } from './files.ts';
import type { KeyValueStore, KvEntry, KvOp, KvRange } from './kv.ts';
import { column } from './layout.ts';

/** The calls into an open engine. They fail with the engine's own errors. */
export interface Binding extends Pick<KeyValueStore, 'name' | 'getMany' | 'write' | 'reclaim' | 'close'> {
  /** Returns the engine's own text, with a line ` NUMBER:BYTES…` for each table in use. */
  listTables(): string;
  /** Writes the records that are in memory into a table, and begins a new write-ahead log. */
  flush(): Promise<void>;
  /** A limit of -1 means all entries. */
  iterator(range: Required<KvRange>): {
    next(): Promise<readonly [key: Bytes, value: Bytes | undefined] | undefined>;
    close(): Promise<void>;
  };
}

export class EngineStore implements KeyValueStore {
  readonly name: string;
  readonly #db: Binding;
  readonly #directory: string;
  #writing = false;
  /** The key of the last write batch's journal entry. Undefined if this process has written none. */
  #lastJournalKey: Bytes | undefined;
  readonly #pendingCalls = new PendingCalls();

  constructor(db: Binding, directory: string) {
    this.name = db.name;
    this.#db = db;
    this.#directory = directory;
  }

  async get(key: Bytes): Promise<Bytes | undefined> {
    return (await this.getMany([key]))[0];
  }

  getMany(keys: readonly Bytes[]): Promise<readonly (Bytes | undefined)[]> {
    if (keys.length === 0) return Promise.resolve([]);
    return this.#pendingCalls.track(async () => {
      try {
        return await this.#db.getMany(keys);
      } catch (error) {
        throw toReadError(error);
      }
    });
  }

  async write(ops: readonly KvOp[]): Promise<void> {
    assert(!this.#writing, 'one batch in flight at a time');
    if (ops.length === 0) return;

    this.#writing = true;
    try {
      await this.#pendingCalls.track(() => this.#db.write(ops));
      this.#lastJournalKey = ops.findLast(({ type, key }) => type === 'put' && key[0] === column.journal)?.key;
    } catch (error) {
      throw toWriteError(error);
    } finally {
      this.#writing = false;
    }
  }

  async *range(range: KvRange): AsyncIterable<KvEntry> {
    this.#pendingCalls.assertOpen();
    const values = range.values !== false;
    const iterator = this.#db.iterator({
      gte: range.gte,
      lt: range.lt,
      reverse: range.reverse === true,
      limit: range.limit ?? -1,
      values,
    });

    const endCall = this.#pendingCalls.begin();
    try {
      for (;;) {
        const entry = await iterator.next().catch((error: unknown) => {
          throw toReadError(error);
        });
        if (entry === undefined) return;
        yield { key: entry[0], value: values ? (entry[1] ?? nothing) : nothing };
      }
    } finally {
      await iterator.close();
      endCall();
    }
  }

  reclaim(gte: Bytes, lt: Bytes): Promise<void> {
    return this.#pendingCalls.track(() => this.#db.reclaim(gte, lt));
  }

  async *checkFiles(): AsyncGenerator<void, string | null> {
    const listTableNumbers = (): number[] => {
      this.#pendingCalls.assertOpen();
      return [...this.#db.listTables().matchAll(/^ (\d+):\d/gm)].map(([, number]) => Number(number));
    };

    const { damage, isComplete } = yield* checkWriteAhead(this.#directory, this.#lastJournalKey);
    // The engine still has those records in memory, so a new table saves them.
    if (damage !== null || !isComplete) await this.#pendingCalls.track(() => this.#db.flush());
    return damage ?? (yield* checkTables(this.#directory, listTableNumbers));
  }

  sizeBytes(): Promise<number> {
    return directoryBytes(this.#directory);
  }

  close(): Promise<void> {
    return this.#pendingCalls.close(() => this.#db.close());
  }
}

const nothing = new Uint8Array(0);
