// [OUT-3] The transaction index: finds a transaction's block, position and outcome by a name. The name is the
// transaction's hash, or that of its signer and nonce (archive.ts).
//
// The problem: every transaction adds two names, and few are ever searched for. Names are random, so in SQLite's own
// index each one changes another page, and the block's commit writes all of those pages. With two million entries,
// that took 18 µs of processor time for each entry, and this file took 1 µs (bench/transaction-index.ts).
// The price is a slower search: 135 µs instead of 11 µs, and more with each further million entries.
//
// So entries are written in the order of their arrival. An entry is one line of text, and is in one of two states:
//   waiting   It is in memory, in one of 1,024 buckets, chosen by its name. `new_positions` has a row with each block's
//             entries, from which a start fills the buckets again.
//   in a run  When 131,072 entries wait, all buckets are written to `places` as adjacent rows; `runs` names the run.
// A search looks into its bucket in memory, and then into the same bucket of each run, the newest first.
//
// Invariants:
//   - Every write is a part of the block's database transaction (store.ts), so index and state are at the same block.
//   - A run never changes. It is deleted as a whole, once the log has dropped its last block.
//   - An occurrence that had an effect is found before any copy, so that copies cannot hide an outcome.
//   - No hash covers the index, and it keeps 64 bits of each name. A proof has the whole hash, the signer and the
//     nonce, so a wrong entry cannot deceive a verifier.
//
// Example: the entry `3fa9…+120 7 5031` says that transaction 7 of block 120 had an effect, and has outcome 5,031.
// It waits in bucket 0x3fa. If block 150 ends the run, the bucket becomes the row 150 × 1,024 + 0x3fa.

import { type Database, statementsOf } from './sqlite.ts';

const RUN_ENTRIES = 1 << 17;
const BUCKETS = 1_024;
/** The digits of a hash that are kept. */
const MARK_CHARS = 16;

const schema = `
  CREATE TABLE IF NOT EXISTS new_positions (height INTEGER PRIMARY KEY, entries TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS places (id INTEGER PRIMARY KEY, entries TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS runs (height INTEGER PRIMARY KEY);`;

// A run is named by the height of its last block.
const queries = {
  note: 'INSERT OR REPLACE INTO new_positions VALUES (?, ?)',
  waiting: 'SELECT entries FROM new_positions ORDER BY height',
  putRun: 'INSERT OR REPLACE INTO runs VALUES (?)',
  putBucket: `INSERT OR REPLACE INTO places VALUES (? * ${BUCKETS} + ?, ?)`,
  find: `SELECT entries FROM runs CROSS JOIN places ON id = height * ${BUCKETS} + ? WHERE instr(entries, ?) ORDER BY height DESC LIMIT 1`,
  dropRuns: 'DELETE FROM runs WHERE height < ?',
  dropBuckets: `DELETE FROM places WHERE id < ? * ${BUCKETS}`,
};

export interface Occurrence {
  readonly height: number;
  /** Counts as `block.transactions` does. */
  readonly position: number;
  /** The number of the outcome in the log. Undefined if this occurrence has none. */
  readonly number: number | undefined;
}

const markOf = (hash: string, hadEffect: boolean): string => hash.slice(0, MARK_CHARS) + (hadEffect ? '+' : '-');
const bucketOf = (entry: string): number => Number.parseInt(entry.slice(0, 3), 16) % BUCKETS;

export const entryOf = (hash: string, hadEffect: boolean, height: number, position: number, number?: number): string =>
  `${markOf(hash, hadEffect)}${height} ${position} ${number ?? ''}`;

export class TransactionIndex {
  readonly #database: Database;
  readonly #sql;
  readonly #buckets = Array.from({ length: BUCKETS }, (): string[] => []);
  #waiting = 0;

  constructor(database: Database) {
    database.exec(schema);
    this.#database = database;
    this.#sql = statementsOf(database, queries);
    for (const { entries } of this.#sql.waiting.all()) this.#remember(String(entries));
  }

  /** @param lowest the log has dropped the blocks below this one */
  add(height: number, entries: readonly string[], lowest: number): void {
    if (entries.length === 0) return;
    const text = entries.join('\n');
    this.#remember(text);
    if (this.#waiting < RUN_ENTRIES) return void this.#sql.note.run(height, text);
    for (const [index, bucket] of this.#buckets.entries())
      this.#sql.putBucket.run(height, index, bucket.splice(0).join('\n'));
    this.#sql.putRun.run(height);
    this.#database.exec('DELETE FROM new_positions');
    this.#waiting = 0;
    this.#sql.dropRuns.run(lowest);
    this.#sql.dropBuckets.run(lowest);
  }

  /** Returns the latest occurrence that had an effect, or else the latest of all. */
  find(hash: string): Occurrence | undefined {
    const bucket = bucketOf(hash);
    for (const mark of [markOf(hash, true), markOf(hash, false)]) {
      const latestIn = (entries: readonly string[] = []) => entries.findLast((entry) => entry.startsWith(mark));
      const stored = () => String(this.#sql.find.all(bucket, mark)[0]?.entries).split('\n');
      const [height, position, number] = (latestIn(this.#buckets[bucket]) ?? latestIn(stored()) ?? '')
        .slice(mark.length)
        .split(' ');
      if (height)
        return { height: Number(height), position: Number(position), number: number ? Number(number) : undefined };
    }
    return undefined;
  }

  /** Parts of one flat text take less memory than the entries as they were built. */
  #remember(text: string): void {
    for (const entry of text.split('\n')) {
      this.#buckets[bucketOf(entry)]!.push(entry);
      this.#waiting += 1;
    }
  }
}
