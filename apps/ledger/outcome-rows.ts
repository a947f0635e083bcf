// The outcomes that a node keeps, and how it gets those that it lacks.
//
// The state holds only the frontier of the log of outcomes. This file keeps the outcomes themselves, in rows of up to
// 32 of one block, each with the frontier before it. A proof is computed from a few rows, so no tree is stored.
//
// A node lacks outcomes in two cases: a snapshot has skipped them, or a row is damaged. One repair serves both. A row
// from any source is true if its frontier and its outcomes give the frontier of the next row. The last frontier is in
// the certified state. So the node fills downwards, and needs neither signatures nor a source at its own height.
//
// Invariants:
//   - Every outcome from `oldest` on has a row, unless the row is damaged.
//   - A row is stored only if this node has executed it, or if it leads to the frontier of a sound row or of the state.
//
// Example: a snapshot has 1,000 outcomes, so `oldest` is 1,000. A peer sends the row of the outcomes 990 to 999. They
// lead from that row's frontier to the state's, so the row is stored. Its frontier then checks the row below.

import { encodeLogHead, type LedgerOutcome, outcomeLeafHash, parseLogHead } from '../../client/ledger/outcome-log.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { native } from '../../crypto/native.ts';
import { type SparseTree, sparseRangeProof } from '../../crypto/sparse-tree.ts';
import type { Lack, Refusal } from '../../hosting/contract/application.ts';
import { NOT_NOW } from '../../hosting/contract/values.ts';
import { CheckedTable } from './checked-table.ts';
import { assertUndamaged, type Database } from './sqlite.ts';

const ROW_OUTCOMES = 32;
/** A batch is larger only if it has a single row, which always fits into a message. */
const BATCH = { rows: 128, chars: 128 << 10 };
/** A later pass of the scrubber finds the other damaged rows. */
const HOLES_MAX = 1_024;

export class OutcomeRows {
  /**
   * `oldest` is the number of the first outcome that is kept. The blocks up to `lackedHeight` may have earlier outcomes
   * that should be kept too; it is 0 if there are none. The store keeps both with its head.
   */
  extent = { oldest: 0, lackedHeight: 0 };
  readonly #table: CheckedTable;
  /** The numbers of outcomes whose rows were found damaged. */
  readonly #damagedOutcomes = new Set<number>();
  /** True if no source has had the lacking outcomes. */
  #isExhausted = false;
  readonly #tree: SparseTree = {
    sha256: native.sha256,
    roots: new BoundedCache(4_096),
    frontier: async (size) => parseLogHead(this.#readRow(size)?.head).state(),
    leaves: async (start, end) => this.#readOutcomeLines(start, end).map(outcomeLeafHash),
  };

  constructor(database: Database) {
    this.#table = new CheckedTable(database, 'outcomes');
  }

  /** True while older outcomes may still arrive, so that no user must be told that they are pruned. */
  get isFilling(): boolean {
    return this.extent.lackedHeight > 0 && this.extent.oldest > 0 && !this.#isExhausted;
  }

  /** Adds a block's outcomes to the log with this head, and returns the new head. */
  append(head: string | undefined, outcomes: readonly { readonly line: string }[]): string {
    const log = parseLogHead(head);

    // Each row begins with the frontier before it, so that a proof can start at any row.
    for (let at = 0; at < outcomes.length; at += ROW_OUTCOMES) {
      const lines = outcomes.slice(at, at + ROW_OUTCOMES).map(({ line }) => line);
      this.#table.put(log.size, [encodeLogHead(log.state()), ...lines].join('\n'));
      for (const line of lines) log.append(outcomeLeafHash(line));
    }
    return encodeLogHead(log.state());
  }

  dropBelow(oldest: number): void {
    this.#table.deleteRange(0, oldest);
    this.#markRepaired(0, oldest);
    this.extent = { oldest, lackedHeight: 0 };
  }

  /** Returns up to `count` outcomes from the number `first` on, with their proof in a log of this size. */
  async readRangeWithProof(
    first: number,
    count: number,
    size: number,
    charsMax: number,
  ): Promise<{ lines: string[]; range: Bytes[] } | Refusal> {
    const { oldest } = this.extent;
    if (first >= size) return { lines: [], range: [] };
    if (first < oldest) return this.isFilling ? NOT_NOW : { refused: `pruned: the oldest is ${oldest}` };

    const lines = this.#readOutcomeLines(first, Math.min(size, first + count), charsMax);
    const range =
      lines.length > 0 && (await sparseRangeProof(this.#tree, { start: first, end: first + lines.length }, size));
    return range ? { lines, range } : NOT_NOW;
  }

  /**
   * Returns a batch for `backfill`: the number of its oldest outcome, and then the rows below `end`, the newest first.
   * Returns undefined if the first of these rows is damaged, and may still be healed.
   */
  encodeBatchBelow(end: number): string | undefined {
    const texts: string[] = [];
    for (let chars = 0; end > this.extent.oldest && texts.length < BATCH.rows;) {
      const row = this.#readRow(end - 1);
      if (row === undefined && chars === 0 && !this.#isExhausted) return undefined;
      if (row === undefined || (chars > 0 && chars + row.text.length > BATCH.chars)) break;
      texts.push(row.text);
      chars += row.text.length;
      end = row.first;
    }
    return [end, ...texts].join('\n\n');
  }

  /** Returns the outcomes to fill in next, given the head of the log. Null if none are lacking. */
  nextMissingRange(head: string): Lack | null {
    const { oldest, lackedHeight } = this.extent;
    if (this.#damagedOutcomes.size === 0 && (oldest === 0 || lackedHeight === 0)) return null;
    return { end: parseLogHead(this.#frontierAboveGap(head)).size, isDamaged: this.#damagedOutcomes.size > 0 };
  }

  /**
   * Stores the true rows of an untrusted batch, and returns the outcomes that this node did not have before.
   * A null batch says that no source has the lacking outcomes. Nothing below the block `lowest` is wanted.
   */
  backfill(batch: string | null, head: string, lowest: number): (LedgerOutcome & { number: number })[] {
    const { extent } = this;
    const added = [];
    this.#isExhausted ||= batch === null;
    if (extent.lackedHeight < lowest) extent.lackedHeight = 0;

    for (const text of batch?.split('\n\n', 1 + BATCH.rows).slice(1) ?? []) {
      if (this.nextMissingRange(head) === null) break;
      const row = verifyRowAgainst(this.#frontierAboveGap(head), text);
      if (row === undefined) continue;

      const { first, outcomes, height } = row;
      const end = first + outcomes.length;
      this.#table.deleteRange(first, end);
      this.#table.put(first, row.text);
      // If the table itself is out of order, new rows cannot heal it.
      for (const number of [first, end - 1])
        assertUndamaged(this.#readRow(number)?.first === first, 'the table of outcomes');
      this.#markRepaired(first, end);
      this.#isExhausted = false;

      if (first >= extent.oldest) continue;
      added.push(...outcomes.slice(0, extent.oldest - first).map((each, at) => ({ ...each, number: first + at })));
      extent.oldest = first;
      extent.lackedHeight = height < lowest ? 0 : height;
    }
    return added;
  }

  /** Checks so many rows from the outcome `start` on, and returns the next number. Undefined at the end of the log. */
  scrub(view: CheckedTable, start: number, rows: number, size: number): number | undefined {
    let next = Math.max(start, this.extent.oldest);
    for (let left = rows; left > 0 && next < size; left--) {
      const row = this.#readRow(next, view);
      next =
        row === undefined ? Math.max(next + 1, view.rowAtOrAbove(next + 1)?.id ?? size) : row.first + row.lines.length;
    }
    return next < size ? next : undefined;
  }

  /** Returns the first sound frontier above the highest outcome that is lacking. */
  #frontierAboveGap(head: string): string {
    for (let above = Math.max(this.extent.oldest - 1, ...this.#damagedOutcomes); ;) {
      const row = this.#table.rowAtOrAbove(above + 1);
      if (row === undefined) return head;
      assertUndamaged(row.id > above, 'the table of outcomes');
      if (row.text !== undefined) return row.text.slice(0, row.text.indexOf('\n'));
      above = row.id;
    }
  }

  #markRepaired(start: number, end: number): void {
    for (const number of this.#damagedOutcomes)
      if (number >= start && number < end) this.#damagedOutcomes.delete(number);
  }

  /** Returns the row of an outcome that is kept. If the row is damaged, notes the hole and returns undefined. */
  #readRow(number: number, table = this.#table) {
    const { id: first = 0, text = '' } = table.rowAtOrBelow(number) ?? {};
    const [head, ...lines] = text.split('\n');
    if (lines[number - first] !== undefined) return { first, text, head, lines };

    if (this.#damagedOutcomes.size === 0) this.#isExhausted = false;
    if (this.#damagedOutcomes.size < HOLES_MAX) this.#damagedOutcomes.add(number);
    return undefined;
  }

  /** Returns fewer lines if one is damaged, or after `charsMax`. */
  #readOutcomeLines(start: number, end: number, charsMax = Number.POSITIVE_INFINITY): string[] {
    const collected: string[] = [];
    for (let chars = 0; start + collected.length < end && chars < charsMax;) {
      const next = start + collected.length;
      const row = next < this.extent.oldest ? undefined : this.#readRow(next);
      if (row === undefined) break;
      for (const line of row.lines.slice(next - row.first, end - row.first)) {
        if (chars < charsMax) collected.push(line);
        chars += line.length;
      }
    }
    return collected;
  }
}

/**
 * Returns the part of an untrusted row that leads to this frontier, or undefined if there is none.
 * A liar may have cut true outcomes into other rows before, so an honest row may reach beyond the frontier.
 */
function verifyRowAgainst(anchor: string, text: string) {
  try {
    const [head, ...all] = text.split('\n', 1 + ROW_OUTCOMES);
    const log = parseLogHead(head);
    const before = log.state();
    const lines = all.slice(0, Math.max(0, parseLogHead(anchor).size - log.size));
    for (const line of lines) log.append(outcomeLeafHash(line));
    if (lines.length === 0 || encodeLogHead(log.state()) !== anchor) return undefined;

    const outcomes = lines.map((line): LedgerOutcome => JSON.parse(line));
    const { height } = outcomes[0]!;
    // Pruning drops whole rows at the start of a block.
    if (outcomes.at(-1)!.height !== height) return undefined;
    return { first: before.size, height, outcomes, text: [encodeLogHead(before), ...lines].join('\n') };
  } catch {
    return undefined; // the frontier is malformed
  }
}
