// `synod/state`: the durable state of a ledger, with proofs and snapshots. Only for Node. See docs/learn/ledger.md.
// All entries are in a Merkle map in memory. SQLite gets the changes and the height of each block in one transaction.

import { join } from 'node:path';
import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { ClientError } from '../errors.ts';
import type {
  Answer,
  ChainFacts,
  Executed,
  OpenedState,
  OrderedBlock,
  Position,
  Refusal,
  Result,
  Snapshot,
  Snapshots,
} from './application.ts';
import { MerkleMap } from './merkle-map.ts';
import { type Database, openSqlite, type SqlStatement } from './sqlite.ts';

export { type Database, openSqlite };

const CHUNK_BYTES = 1 << 20;
const ROWS_AT_ONCE = 4_096;
const SYNC = { ms: 1_000, blocks: 64 };

// Only a few commits wait for the disk. A power failure may undo the last blocks as a whole, and synod then executes them again.
const schema = `
  PRAGMA busy_timeout = 5000;
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = NORMAL;
  CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS position (id INTEGER PRIMARY KEY, height INTEGER NOT NULL, hash TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS tie (id INTEGER PRIMARY KEY, height INTEGER NOT NULL, chain TEXT NOT NULL, block TEXT NOT NULL);
  PRAGMA wal_checkpoint;`;

/** Maps strings to JSON values. */
export class State<Value = unknown> {
  #map = new MerkleMap();
  #height = 0;
  #durable = { height: 0, at: Number.NEGATIVE_INFINITY };
  #opened:
    | ({ chain: ChainFacts; database: Database } & Record<'put' | 'remove' | 'move' | 'tie', SqlStatement>)
    | undefined;
  /** The previous values of the keys that the current transaction has changed. Null outside a transaction. */
  #undo: [key: string, text: string | undefined][] | null = null;
  /** The last two snapshots. */
  #copies: { readonly height: number; readonly bytes: Bytes }[] = [];

  readonly snapshots: Snapshots = {
    take: () => this.#take(),
    chunk: ({ height }, index) => {
      const copy = this.#copies.find((copy) => copy.height === height);
      if (copy === undefined) throw new ClientError('state-misused', { remedy: 'take the snapshot first' });
      return copy.bytes.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES);
    },
    restore: (snapshot, chunks) => this.#restore(snapshot, chunks),
  };

  open(chain: ChainFacts): OpenedState {
    const path = join(chain.directory, 'state.sqlite');
    const database = openSqlite(path);
    database.exec(schema);
    const page = database.prepare(`SELECT key, value FROM entries WHERE key > ? ORDER BY key LIMIT ${ROWS_AT_ONCE}`);
    for (let last: string | undefined = ''; last !== undefined; ) {
      const rows = page.all(last) as { key: string; value: string }[];
      for (const { key, value } of rows) this.#map.set(JSON.parse(key), value);
      last = rows.at(-1)?.key;
      chain.progress?.();
    }
    const [stored] = database.prepare('SELECT height, hash FROM position').all() as { height: number; hash: string }[];
    const hash = this.#map.root(chain.progress);
    if (toHex(hash) !== (stored?.hash ?? '00'.repeat(32))) throw new ClientError('state-damaged', { path });
    this.#height = stored?.height ?? 0;
    this.#opened = {
      chain,
      database,
      put: database.prepare('INSERT OR REPLACE INTO entries SELECT key, value FROM json_each(?)'),
      remove: database.prepare('DELETE FROM entries WHERE key = ?'),
      move: database.prepare('INSERT OR REPLACE INTO position VALUES (1, ?, ?)'),
      tie: database.prepare('INSERT OR REPLACE INTO tie VALUES (1, ?, ?, ?)'),
    };
    const [tie] = database.prepare('SELECT * FROM tie').all() as { height: number; chain: string; block: string }[];
    // Release 0.1.0 moves the position without the tie.
    const blockHash = tie?.height === this.#height ? fromHex(tie.block) : undefined;
    return { height: this.#height, hash, ...(tie && { chainId: fromHex(tie.chain), blockHash }) };
  }

  get chainId(): Bytes {
    return this.#store.chain.chainId;
  }

  /** Returns a copy of the value. Only `set` changes the state. */
  get(key: string): Value | undefined {
    const text = this.#map.get(key);
    return text === undefined ? undefined : JSON.parse(text);
  }

  set(key: string, value: Value): void {
    this.#change(key, JSON.stringify(value));
  }

  delete(key: string): void {
    this.#change(key, undefined);
  }

  /**
   * [MAP-2] Calls `apply` for each transaction, undoes the changes of the refused ones, and stores the rest with the height.
   * An exception is not a refusal, because it may happen on only one replica. After an exception, open a new State.
   */
  execute(block: OrderedBlock, apply: (transaction: Bytes) => Result): Executed {
    const changed = new Set<string>();
    const results = block.transactions.map((transaction) => {
      this.#undo = [];
      const result = apply(transaction);
      if (result === 'applied') for (const [key] of this.#undo) changed.add(key);
      else if (typeof result?.refused === 'string')
        for (const [key, text] of this.#undo.reverse()) this.#put(key, text);
      else throw new ClientError('state-misused', { remedy: "return 'applied' or { refused }, not a promise" });
      this.#undo = null;
      return result;
    });
    return { ...this.#commit(block.height, [...changed], block.hash), results, durable: this.#durable.height };
  }

  /** Answers the query that `proveValue` sends: the path is `state`, and the data is a key in UTF-8. */
  query(path: string, data: Bytes): Answer | Refusal {
    if (path !== 'state') return { refused: 'unknown-path' };
    const key = Buffer.from(data).toString();
    const text = this.#map.get(key);
    return { value: text === undefined ? null : new TextEncoder().encode(text), proof: this.#map.prove(key) };
  }

  get #store() {
    if (this.#opened === undefined) throw new ClientError('state-misused', { remedy: 'call open first' });
    return this.#opened;
  }

  #change(key: string, text: string | undefined): void {
    if (this.#undo === null || typeof key !== 'string')
      throw new ClientError('state-misused', { remedy: 'write only inside execute, and only with string keys' });
    this.#undo.push([key, this.#map.get(key)]);
    this.#put(key, text);
  }

  #put(key: string, text: string | undefined): void {
    if (text === undefined) this.#map.delete(key);
    else this.#map.set(key, text);
  }

  /** Stores keys as JSON, because the drivers change text with a NUL or an unpaired surrogate. */
  #commit(height: number, keys: readonly string[], blockHash?: Bytes): Position {
    const { chain, database, put, remove, move, tie } = this.#store;
    const hash = this.#map.root();
    const at = performance.now();
    const isSynced = at - this.#durable.at >= SYNC.ms || height - this.#durable.height >= SYNC.blocks;
    if (isSynced) database.exec('PRAGMA synchronous = FULL');
    database.exec('BEGIN');
    for (let start = 0; start < keys.length; start += ROWS_AT_ONCE) {
      const rows: Record<string, string> = Object.create(null);
      for (const key of keys.slice(start, start + ROWS_AT_ONCE)) {
        const text = this.#map.get(key);
        if (text === undefined) remove.run(JSON.stringify(key));
        else rows[JSON.stringify(key)] = text;
      }
      put.run(JSON.stringify(rows));
      chain.progress?.();
    }
    move.run(height, toHex(hash));
    if (blockHash !== undefined) tie.run(height, toHex(chain.chainId), toHex(blockHash));
    database.exec('COMMIT');
    if (isSynced) {
      database.exec('PRAGMA synchronous = NORMAL');
      this.#durable = { height, at };
    }
    this.#height = height;
    return { height, hash };
  }

  /** A snapshot has one line for each entry: the key and the value as JSON, with a tab between them. */
  #take(): Snapshot {
    const lines = Array.from(this.#map.entries(), ([key, text]) => Buffer.from(`${JSON.stringify(key)}\t${text}\n`));
    const bytes = Buffer.concat(lines);
    this.#copies = [...this.#copies.slice(-1), { height: this.#height, bytes }];
    return { height: this.#height, hash: this.#map.root(), chunks: Math.max(1, Math.ceil(bytes.length / CHUNK_BYTES)) };
  }

  /** [MAP-2] Stores nothing unless the content has the snapshot's hash. */
  async #restore({ height, hash }: Snapshot, chunks: AsyncIterable<Bytes>): Promise<Position> {
    if (this.#height !== 0) throw new ClientError('state-misused', { remedy: 'restore only into a new state' });
    const map = new MerkleMap();
    const decoder = new TextDecoder();
    let rest = '';
    for await (const chunk of chunks) {
      const lines = decoder.decode(chunk, { stream: true }).split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop()!;
      for (const line of lines) {
        const [key = '', text = ''] = line.split('\t', 2);
        map.set(String(JSON.parse(key)), text);
      }
    }
    if (!equalBytes(map.root(this.#store.chain.progress), hash)) return { height, hash: map.root() };
    this.#map = map;
    return this.#commit(
      height,
      Array.from(map.entries(), ([key]) => key),
    );
  }
}
