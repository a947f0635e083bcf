// The undecided part of a Raft log: Ongaro and Ousterhout (2014), section 5.3. An entry's index is its height.
//
//   decided blocks, without terms │ entry ─ entry ─ entry
//                        `decided`                   `last`
//
// A decided entry becomes a block, and leaves this log. Blocks do not record their terms, so two rules differ from the
// paper:
//   - Decided blocks are the same on all servers. So a log always matches the leader's at a decided index (`matches`).
//   - A voter compares decided heights first, and compares terms only between undecided entries (`isUpToDate`). If the
//     voter cannot tell, it refuses. That only delays an election, until catch-up has brought both to the same height.
//
// The entries have no gaps, and a decided entry is never replaced. Each stored entry also goes into the step's log
// records, so it is durable before the server acknowledges it.
//
// Example: a follower has decided up to 4, and holds entries 5 and 6 of term 1. The leader of term 2 sends its own
// entry 5. Index 4 is decided and so matches, and `put` replaces both old entries by the new one.

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { asHeight, asView, type Height, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { LogRecord } from '../chain/log-records.ts';
import { encodeBody } from '../wire/codec.ts';

export interface RaftEntry {
  readonly term: View;
  readonly value: Block;
}

/** The part of a log that a voter compares with the candidate's. */
export interface LogEnd {
  /** Every entry up to here is decided. */
  readonly decided: Height;
  /** The index of the last entry; `decided` if none is undecided. */
  readonly last: Height;
  /** The term of the last entry; 0 if that entry is decided. */
  readonly lastTerm: View;
}

/**
 * [RAFT-E-3] Section 5.4.1, without the terms of decided entries. True if the candidate has decided up to the end of
 * the voter's log. Otherwise both need undecided entries, and the candidate's last entry needs a later term,
 * or the same term and no lower index.
 */
export function isUpToDate(candidate: LogEnd, voter: LogEnd): boolean {
  if (candidate.decided >= voter.last) return true;
  if (candidate.lastTerm === 0 || voter.lastTerm === 0) return false;
  return candidate.lastTerm > voter.lastTerm || (candidate.lastTerm === voter.lastTerm && candidate.last >= voter.last);
}

export class EntryLog {
  #decided: Height = asHeight(0);
  /** From `#decided` + 1 on, without a gap. */
  #entries: RaftEntry[] = [];
  /** The term of the entry at `#decided`, if it was decided from this log. */
  #decidedTerm: View | null = null;

  /**
   * [RAFT-L-4] Restores the log after a restart. Entries above `last` or after a gap were truncated, and are skipped.
   */
  restore(decided: Height, last: Height, entries: readonly { height: Height; ballot: View; value: Block }[]): void {
    this.#decided = decided;
    for (const { height, ballot, value } of entries)
      if (height === this.last + 1 && height <= last) this.#entries.push({ term: ballot, value });
  }

  get decided(): Height {
    return this.#decided;
  }

  get last(): Height {
    return asHeight(this.#decided + this.#entries.length);
  }

  get end(): LogEnd {
    return { decided: this.#decided, last: this.last, lastTerm: this.#entries.at(-1)?.term ?? asView(0) };
  }

  /** Returns the entry at this index. Undefined if the index is decided, or beyond the end. */
  at(height: number): RaftEntry | undefined {
    return this.#entries[height - this.#decided - 1];
  }

  /** Returns the term of the entry at this index. 0 if the term is unknown, or if there is no such entry. */
  termAt(height: number): View {
    if (height === this.#decided) return this.#decidedTerm ?? asView(0);
    return this.at(height)?.term ?? asView(0);
  }

  /** [RAFT-L-1] True if the log holds the entry that precedes the new ones. A decided entry always matches. */
  matches(prev: Height, term: View): boolean {
    return prev <= this.#decided || (term !== 0 && this.termAt(prev) === term);
  }

  /**
   * [RAFT-L-3] Section 5.4.2, figure 8:
   * true if the leader of `term` may commit this entry, and all before it, by counting replicas.
   */
  canCommitByCounting(height: Height, term: View): boolean {
    return height > this.#decided && this.termAt(height) === term;
  }

  /**
   * [RAFT-L-2] Stores an entry and adds its records. Removes a conflicting entry and all that follow.
   * Returns false if the entry is already present or its height is decided.
   */
  put(entry: RaftEntry, records: LogRecord[]): boolean {
    const { height } = entry.value.header;
    if (height <= this.#decided) return false;
    assert(height <= this.last + 1, 'a log has no gaps');

    const before = this.at(height);
    if (before !== undefined && before.term === entry.term) {
      assert(equalBytes(before.value.hash, entry.value.hash), 'one leader makes one entry at an index of its term');
      return false;
    }

    this.#entries.length = height - this.#decided - 1;
    this.#entries.push(entry);

    const { hash, headerBytes: header, bundles } = entry.value;
    records.push({ type: 'block', height, hash, bytes: { header, body: encodeBody(bundles) } });
    records.push({ type: 'accepted', height, hash, view: entry.term });
    return true;
  }

  /** Drops the entries up to a decided height. `isOwn` is false if the block was fetched. */
  markDecided(height: Height, isOwn: boolean): void {
    if (height <= this.#decided) return;
    const term = isOwn ? this.termAt(height) : asView(0);
    this.#entries.splice(0, height - this.#decided);
    this.#decided = height;
    this.#decidedTerm = term === 0 ? null : term;
  }

  /** Drops all undecided entries, which might not extend a fetched block. */
  dropUndecided(): void {
    this.#entries = [];
  }

  dump() {
    return { decided: this.#decided, entries: this.#entries, decidedTerm: this.#decidedTerm };
  }

  load({ decided, entries, decidedTerm }: ReturnType<EntryLog['dump']>): void {
    this.#decided = decided;
    this.#entries = entries;
    this.#decidedTerm = decidedTerm;
  }
}
