// The results and outcomes of the blocks that the node's log keeps, so that users can look them up and get proofs.
// The state holds only the frontier of the log of outcomes. This file keeps the outcomes themselves, in rows of 32,
// each with the frontier before it. A proof is computed from a few rows, so no tree is stored.
// The tables are written in the block's own database transaction. No hash covers them, and no snapshot holds them:
// a node that has started from a snapshot can prove only later outcomes.

import { hash } from 'node:crypto';
import { frontierIn, headOf, outcomeLeaf } from '../client/ledger/outcome-log.ts';
import type { Bytes } from '../crypto/bytes.ts';
import { BoundedCache } from '../crypto/cache.ts';
import { native } from '../crypto/native.ts';
import { type SparseTree, sparseRangeProof } from '../crypto/sparse-tree.ts';
import type { OrderedBlock, Refusal, Result } from './application.ts';
import { type Database, statementsOf } from './sqlite.ts';
import { entryOf, type Occurrence, TransactionIndex } from './transaction-index.ts';

/** A row of outcomes has the log's frontier before them. A proof hashes a few rows again. */
const ROW_OUTCOMES = 32;
const PAGE = { outcomes: 512, chars: 48 << 10 };
/** Each block drops the rows of at most this many old blocks. */
const DROPPED_BLOCKS_MAX = 16;

const schema = `
  CREATE TABLE IF NOT EXISTS results (height INTEGER PRIMARY KEY, first INTEGER NOT NULL, codes TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS outcomes (first INTEGER PRIMARY KEY, head TEXT NOT NULL, lines TEXT NOT NULL);`;

const queries = {
  putResults: 'INSERT OR REPLACE INTO results VALUES (?, ?, ?)',
  results: 'SELECT first, codes FROM results WHERE height = ?',
  putRow: 'INSERT INTO outcomes VALUES (?, ?, ?)',
  row: 'SELECT * FROM outcomes WHERE first <= ? ORDER BY first DESC LIMIT 1',
  oldest: 'SELECT min(first) AS first FROM outcomes',
  old: `SELECT height, first FROM results WHERE height <= ? ORDER BY height LIMIT ${DROPPED_BLOCKS_MAX + 1}`,
  dropResults: 'DELETE FROM results WHERE height < ?',
  dropRows: 'DELETE FROM outcomes WHERE first < ?',
};

export const transactionHash = (transaction: Bytes): string => hash('sha256', transaction);

/**
 * Returns the name under which the index finds the transaction that has used this nonce.
 * The index keeps the start of a name, and this one is the end of a hash. So no bytes can be chosen to have this name.
 */
export const nonceHash = (signer: string, nonce: number): string => hash('sha256', `${nonce} ${signer}`).slice(32);

/** An outcome as JSON. If it is that of a transaction, also its position, its hash, and its `nonceHash`. */
export interface OutcomeLine {
  readonly line: string;
  readonly position?: number;
  readonly hash?: string;
  readonly nonce?: string;
}

export class Archive {
  readonly #sql;
  readonly #index: TransactionIndex;
  readonly #tree: SparseTree = {
    sha256: native.sha256,
    roots: new BoundedCache(4_096),
    frontier: async (size) => frontierIn(this.#sql.row.all(size)[0]?.head as string | undefined).state(),
    leaves: async (start, end) => this.#lines(start, end).map(outcomeLeaf),
  };

  constructor(database: Database) {
    database.exec(schema);
    this.#sql = statementsOf(database, queries);
    this.#index = new TransactionIndex(database);
  }

  /** Adds a block's outcomes to the log with this head, and returns the new head. */
  append(head: string | undefined, outcomes: readonly OutcomeLine[]): string {
    const log = frontierIn(head);
    for (let at = 0; at < outcomes.length; at += ROW_OUTCOMES) {
      const lines = outcomes.slice(at, at + ROW_OUTCOMES).map(({ line }) => line);
      this.#sql.putRow.run(log.size, headOf(log.state()), lines.join('\n'));
      for (const line of lines) log.append(outcomeLeaf(line));
    }
    return headOf(log.state());
  }

  /**
   * Stores a block's results, and the positions of its transactions. Drops those of blocks below `lowest`.
   * @param first the number of the block's first outcome
   */
  note(block: OrderedBlock, results: readonly Result[], outcomes: readonly OutcomeLine[], first: number, lowest = 0) {
    const { height, transactions } = block;
    const entries: string[] = [];
    outcomes.forEach(({ position, hash }, offset) => {
      if (position !== undefined) entries[position] = entryOf(hash!, true, height, position, first + offset);
    });
    results.forEach((result, position) => {
      entries[position] ??= entryOf(transactionHash(transactions[position]!), result === 'applied', height, position);
    });
    outcomes.forEach(({ position, nonce }, offset) => {
      if (position !== undefined) entries.push(entryOf(nonce!, true, height, position, first + offset));
    });
    this.#index.add(height, entries, lowest);
    this.#sql.putResults.run(
      height,
      first,
      JSON.stringify(results.map((each) => (each === 'applied' ? 0 : each.refused))),
    );
    const [, ...kept] = lowest > 1 ? this.#sql.old.all(lowest) : [];
    if (kept.length === 0) return;
    this.#sql.dropResults.run(Number(kept.at(-1)!.height));
    this.#sql.dropRows.run(Number(kept.at(-1)!.first));
  }

  /** Returns a JSON list, with 0 or the code of the refusal for each transaction. */
  results(height: number): string | undefined {
    return this.#sql.results.all(height)[0]?.codes as string | undefined;
  }

  /**
   * Returns the number of the last outcome before this block, or of the block's first if no earlier one is kept.
   * Undefined if the block's results are not kept.
   */
  before(height: number): number | undefined {
    const first = this.#sql.results.all(height)[0]?.first as number | undefined;
    return first !== undefined && this.#lines(first - 1, first).length > 0 ? first - 1 : first;
  }

  /**
   * [OUT-3] Returns where the transaction with this hash was executed. Undefined if it is unknown, or its block's
   * results were dropped.
   */
  find(hash: string): Occurrence | undefined {
    const found = this.#index.find(hash);
    return found && this.results(found.height) !== undefined ? found : undefined;
  }

  /** Returns up to `count` outcomes from the number `first` on, with their proof in a log of this size. */
  async range(first: number, count: number, size: number): Promise<{ lines: string[]; range: Bytes[] } | Refusal> {
    if (first >= size) return { lines: [], range: [] };
    const lines = this.#lines(first, Math.min(size, first + Math.min(count, PAGE.outcomes)), PAGE.chars);
    const range =
      lines.length > 0 && (await sparseRangeProof(this.#tree, { start: first, end: first + lines.length }, size));
    return range ? { lines, range } : { refused: `pruned: the oldest is ${this.#sql.oldest.all()[0]?.first ?? size}` };
  }

  /** Returns fewer lines if one is missing, or after `charsMax`. */
  #lines(start: number, end: number, charsMax = Number.POSITIVE_INFINITY): string[] {
    const found: string[] = [];
    for (let chars = 0; start + found.length < end && chars < charsMax; ) {
      const next = start + found.length;
      const [row] = this.#sql.row.all(next);
      const lines = row === undefined ? [] : String(row.lines).split('\n');
      const wanted = lines.slice(next - Number(row?.first), end - Number(row?.first));
      if (wanted.length === 0) break;
      for (const line of wanted) {
        if (chars < charsMax) found.push(line);
        chars += line.length;
      }
    }
    return found;
  }
}
