// The results and outcomes of the blocks that the node's log keeps, so that users can look them up and get proofs.
// The tables are written in the block's own database transaction, and no snapshot holds them. A node that has started
// from a snapshot fills in the earlier outcomes (outcome-rows.ts). It gets no earlier results or positions, because no
// hash covers those, so a source could lie about them.

import type { OrderedBlock, Result } from '../../hosting/contract/application.ts';
import { transactionHashHex } from '../../hosting/contract/skips.ts';
import { CheckedTable } from './checked-table.ts';
import { OutcomeRows } from './outcome-rows.ts';
import type { Database } from './sqlite.ts';
import { encodeIndexEntry, type Occurrence, TransactionIndex } from './transaction-index.ts';

/** Each block drops the rows of at most this many old blocks. */
const DROPPED_BLOCKS_MAX = 16;

/** An outcome as JSON. If it is that of a transaction, also its position and its hash. */
export interface OutcomeLine {
  readonly line: string;
  readonly position?: number;
  readonly hash?: string;
}

export class Archive {
  readonly outcomes: OutcomeRows;
  readonly index: TransactionIndex;
  /** The results of the blocks from `start` up to, but without, `end` are kept. The store keeps both with its head. */
  blocks = { start: 0, end: 0 };
  /** By height: the number of the block's first outcome, a line break, and the codes. */
  readonly #results: CheckedTable;

  constructor(database: Database) {
    this.#results = new CheckedTable(database, 'results');
    this.outcomes = new OutcomeRows(database);
    this.index = new TransactionIndex(database);
  }

  /**
   * Stores a block's results, and the positions of its transactions. Drops those of blocks below `lowest`.
   * @param first the number of the block's first outcome
   */
  recordBlock(
    block: OrderedBlock,
    results: readonly Result[],
    outcomes: readonly OutcomeLine[],
    first: number,
    lowest = 0,
  ) {
    const { height, transactions } = block;
    const entries: string[] = [];
    outcomes.forEach(({ position, hash }, offset) => {
      if (position !== undefined) entries[position] = encodeIndexEntry(hash!, true, height, position, first + offset);
    });
    results.forEach((result, position) => {
      entries[position] ??= encodeIndexEntry(
        transactionHashHex(transactions[position]!),
        result === 'applied',
        height,
        position,
      );
    });
    this.index.add(height, entries, lowest);

    const codes = results.map((each) => (each === 'applied' ? 0 : each.refused));
    this.#results.put(height, `${first}\n${JSON.stringify(codes)}`);
    this.blocks = { start: this.blocks.end === height ? this.blocks.start : height, end: height + 1 };

    const start = Math.min(lowest, height, this.blocks.start + DROPPED_BLOCKS_MAX);
    if (start <= this.blocks.start) return;
    this.blocks.start = start;
    this.#results.deleteRange(0, start);
    this.outcomes.dropBelow(this.#readBlockResults(start)!.first);
  }

  /** Stores and indexes the true outcomes of a batch. `height` and `head` are those of the present state. */
  backfillOutcomes(batch: string | null, head: string, height: number, lowest: number): void {
    const entries = this.outcomes
      .backfill(batch, head, lowest)
      .flatMap((each) =>
        each.transaction ? encodeIndexEntry(each.transaction, true, each.height, -1, each.number) : [],
      );
    this.index.add(height, entries, lowest);
  }

  /** Returns a JSON list, with 0 or the code of the refusal for each transaction. */
  resultCodesAt(height: number): string | undefined {
    return this.#readBlockResults(height)?.codes;
  }

  /**
   * Returns the number of the last outcome before this block, or of the block's first if no earlier one is kept.
   * Undefined if the block's results are not kept.
   */
  lastOutcomeBefore(height: number): number | undefined {
    const first = this.firstOutcomeOf(height);
    return first !== undefined && first > this.outcomes.extent.oldest ? first - 1 : first;
  }

  /** Returns the number of the block's first outcome. Undefined if the block's results are not kept. */
  firstOutcomeOf(height: number): number | undefined {
    return this.#readBlockResults(height)?.first;
  }

  /** Returns where the transaction with this hash was executed. Undefined if it is unknown, or was dropped. */
  findTransaction(hash: string): Occurrence | undefined {
    const occurrence = this.index.find(hash);
    if (occurrence?.number !== undefined)
      return occurrence.number >= this.outcomes.extent.oldest ? occurrence : undefined;
    return occurrence && occurrence.height >= this.blocks.start ? occurrence : undefined;
  }

  #readBlockResults(height: number) {
    if (!Number.isInteger(height) || height < this.blocks.start || height >= this.blocks.end) return undefined;
    const [first, codes] = this.#results.get(height).split('\n');
    return { first: Number(first), codes };
  }
}
