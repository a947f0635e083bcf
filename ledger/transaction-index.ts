// [OUT-3] The transaction index: finds a transaction's block, position and outcome by its hash.
// Hashes are random, so a plain index would write a page of the disk for each transaction. New entries therefore wait
// in memory, and are then written together as one run of 1,024 buckets. A search reads one bucket of every run.
//
// On disk: `new_places` has one row for each block whose entries still wait. `places` has the buckets, and `runs` names
// the runs. Runs whose blocks the log has dropped are deleted.
//
// In a crash: every write here is a part of the block's database transaction (store.ts), so the index and the state are
// always at the same block. At a start, the waiting entries are read back from `new_places`.
// No hash covers the index, and it keeps only 64 bits of each hash. A user's proof names the whole hash, so a wrong
// entry cannot deceive a verifier.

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
