// Checks the clients' history (Herlihy and Wing, Linearizability, TOPLAS 1990). In general that needs a search for an
// order of the operations. Here the log is the order, so comparing heights is enough.
//
// A write takes effect at its position in the log, and a read at its read point. Both must lie between request and
// answer. So a write must follow all that was acknowledged before its first submission. A read must cover all that any
// replica had decided before the request, because any of it may have been acknowledged.
//
// Under PBFT a read goes to all members, and a lying node picks the lowest quorum of answers. The faulty members sign
// anything. So the check allows at most n minus a quorum of honest answers below the head, in each epoch.
//
// Example: height 9 is decided, and then a client asks a deposed leader for a read point. The answer 8 fails the check.

import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import type { ReadAnswer } from '../../../protocol/core.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { fail } from '../failure.ts';

const staleMax = (document?: EpochDocument): number =>
  document && isByzantine(document.protocol) ? document.members.length - quorumsOf(document).quorum : 0;

export class Linearizability {
  readonly #head: () => number;
  /** Reads in flight, with the head at the time of the request, and the epoch of each answer below it. */
  readonly #reads = new Map<number, { readonly head: number; readonly stale: number[] }>();
  #begun = 0;
  #answered = 0;
  /** By digest: the highest acknowledged height when the bundle was first submitted. */
  readonly #writes = new Map<string, number>();
  #acknowledged = 0;

  /** @param head the highest height that any honest replica has decided by now */
  constructor(head: () => number) {
    this.#head = head;
  }

  /** Starts a read and returns its number. */
  begin(): number {
    return this.beginAt(1)[0]!;
  }

  /** Starts one read at several members, and returns its number at each. */
  beginAt(members: number): number[] {
    const read = { head: this.#head(), stale: [] };
    const ids = Array.from({ length: members }, () => ++this.#begun);
    for (const id of ids) this.#reads.set(id, read);
    return ids;
  }

  get begun(): number {
    return this.#begun;
  }

  /** Reads that were answered with a read point. */
  get answered(): number {
    return this.#answered;
  }

  /**
   * [CFT-RP-1] [FRESH-1] Fails if a reader could get a height that is older than its request.
   * Also fails for a height above `decided`, which is the head of the answering replica.
   */
  answers(replica: number, answers: readonly ReadAnswer[], decided: number, document?: EpochDocument): void {
    for (const answer of answers) {
      const read = this.#reads.get(answer.id);
      if (read === undefined)
        fail('reads-linearizable', `node-${replica} answers read ${answer.id}, which nobody waits for`);
      this.#reads.delete(answer.id);
      if ('refused' in answer) continue;
      this.#answered += 1;
      const { id, height } = answer;
      const { head, stale } = read;
      const epoch = document?.epoch ?? 0;
      if (height < head) stale.push(epoch);
      if (height < head && stale.filter((each) => each === epoch).length > staleMax(document))
        fail(
          'reads-linearizable',
          `node-${replica} answers read ${id} with height ${height}; ${head} was decided before it was asked`,
        );
      if (height > decided)
        fail(
          'reads-linearizable',
          `node-${replica} answers read ${id} with height ${height}, and has decided ${decided}`,
        );
    }
  }

  /** Records that a client submits a bundle, perhaps again. */
  submitted(digest: string): void {
    if (!this.#writes.has(digest)) this.#writes.set(digest, this.#acknowledged);
  }

  acknowledged(digest: string, height: number): void {
    const before = this.#writes.get(digest) ?? 0;
    if (height <= before)
      fail(
        'writes-linearizable',
        `a bundle is ordered at ${height}, and ${before} was acknowledged before it was submitted`,
      );
    this.#acknowledged = Math.max(this.#acknowledged, height);
  }
}
