// The transaction index: finds a transaction's block, position and outcome by its name, which is its hash.
//
// The problem: every transaction adds a name, and few are ever searched for. Names are random, so in SQLite's own
// index each one changes another page, and the block's commit writes all of those pages. With two million entries,
// that took 18 µs of processor time for each entry, and this file took 1 µs (lab/bench/transaction-index.ts).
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
//   - Only checksums cover the index, and it keeps 64 bits of each name. A proof has the whole hash,
//     so a wrong entry cannot deceive a verifier.
//
// Example: the entry `3fa9…+120 7 5031` says that transaction 7 of block 120 had an effect, and has outcome 5,031.
// It waits in bucket 0x3fa. When run 2 ends, the bucket becomes the row 2 × 1,024 + 0x3fa.

import { CheckedTable } from './checked-table.ts';
import type { Database } from './sqlite.ts';

const RUN_ENTRIES = 1 << 17;
const BUCKETS = 1_024;
/** The digits of a hash that are kept. */
const MARK_CHARS = 16;

export interface Occurrence {
  readonly height: number;
  /** Counts as `block.transactions` does. -1 if this node has not executed the block. */
  readonly position: number;
  /** The number of the outcome in the log. Undefined if this occurrence has none. */
  readonly number: number | undefined;
}

const entryPrefix = (hash: string, hadEffect: boolean): string => hash.slice(0, MARK_CHARS) + (hadEffect ? '+' : '-');
const bucketIndexOf = (entry: string): number => Number.parseInt(entry.slice(0, 3), 16) % BUCKETS;

export const encodeIndexEntry = (
  hash: string,
  hadEffect: boolean,
  height: number,
  position: number,
  number?: number,
): string => `${entryPrefix(hash, hadEffect)}${height} ${position} ${number ?? ''}`;

export class TransactionIndex {
  readonly #waitingTable: CheckedTable;
  readonly #places: CheckedTable;
  /** The text of a run is the height of its last block. */
  readonly #runTable: CheckedTable;
  #runs: { id: number; text: string }[];
  readonly #buckets = Array.from({ length: BUCKETS }, (): string[] => []);
  #waiting = { rows: 0, entries: 0 };

  constructor(database: Database) {
    this.#waitingTable = new CheckedTable(database, 'new_positions');
    this.#places = new CheckedTable(database, 'places');
    this.#runTable = new CheckedTable(database, 'runs');
    this.#runs = this.#runTable.readRows();
    for (const { text } of this.#waitingTable.readRows()) this.#addToBuckets(text);
  }

  /** The store keeps this number with its head, so that a start notices a lost row. */
  get rows(): number {
    return this.#waiting.rows + this.#runs.length;
  }

  /** @param lowest the log has dropped the blocks below this one */
  add(height: number, entries: readonly string[], lowest: number): void {
    if (entries.length === 0) return;
    const text = entries.join('\n');
    this.#addToBuckets(text);
    if (this.#waiting.entries < RUN_ENTRIES) return this.#waitingTable.put(this.#waiting.rows, text);

    const run = { id: (this.#runs.at(-1)?.id ?? 0) + 1, text: String(height) };
    for (const [index, bucket] of this.#buckets.entries())
      this.#places.put(run.id * BUCKETS + index, bucket.splice(0).join('\n'));
    this.#runTable.put(run.id, run.text);
    this.#waitingTable.deleteRange();
    this.#waiting = { rows: 0, entries: 0 };

    this.#runs = [...this.#runs.filter((each) => Number(each.text) >= lowest), run];
    this.#runTable.deleteRange(0, this.#runs[0]!.id);
    this.#places.deleteRange(0, this.#runs[0]!.id * BUCKETS);
  }

  /** Returns the latest occurrence that had an effect, or else the latest of all. */
  find(hash: string): Occurrence | undefined {
    const bucket = bucketIndexOf(hash);
    const effective = entryPrefix(hash, true);
    const futile = entryPrefix(hash, false);

    let entry: string | undefined;
    for (let age = 0; age <= this.#runs.length && !entry?.startsWith(effective); age++) {
      const text =
        age === 0 ? this.#buckets[bucket]!.join('\n') : this.#places.get(this.#runs.at(-age)!.id * BUCKETS + bucket);
      const lastEntryWith = (mark: string) => (text.includes(mark) ? text.slice(text.lastIndexOf(mark)) : undefined);
      entry = lastEntryWith(effective) ?? entry ?? lastEntryWith(futile);
    }

    if (entry === undefined) return undefined;
    const [height, position, number] = entry.slice(effective.length).split(/[ \n]/, 3);
    return { height: Number(height), position: Number(position), number: number ? Number(number) : undefined };
  }

  /** Parts of one flat text take less memory than the entries as they were built. */
  #addToBuckets(text: string): void {
    for (const entry of text.split('\n')) {
      this.#buckets[bucketIndexOf(entry)]!.push(entry);
      this.#waiting.entries += 1;
    }
    this.#waiting.rows += 1;
  }
}
