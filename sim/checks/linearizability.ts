// Checks the clients' history (Herlihy and Wing, Linearizability, TOPLAS 1990). In general that needs a search for an
// order of the operations. Here the log is the order, so comparing heights is enough.
//
// A write takes effect at its position in the log, and a read at its read point. Both must lie between request and
// answer. So a write must follow all that was acknowledged before its first submission. A read must cover all that any
// replica had decided before the request, because any of it may have been acknowledged.
//
// Example: height 9 is decided, and then a client asks a deposed leader for a read point. The answer 8 fails the check.

import type { ReadAnswer } from '../../protocol/core.ts';
import { fail } from '../failure.ts';

export class Linearizability {
  readonly #head: () => number;
  /** Reads in flight, with the head at the time of the request. */
  readonly #reads = new Map<number, number>();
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
    this.#begun += 1;
    this.#reads.set(this.#begun, this.#head());
    return this.#begun;
  }

  get begun(): number {
    return this.#begun;
  }

  /** Reads that were answered with a read point. */
  get answered(): number {
    return this.#answered;
  }

  /**
   * [CFT-RP-1] Fails if a read point is older than its request, or above `decided`,
   * which is the head of the answering replica.
   */
  answers(replica: number, answers: readonly ReadAnswer[], decided: number): void {
    for (const answer of answers) {
      const head = this.#reads.get(answer.id);
      if (head === undefined)
        fail('reads-linearizable', `node-${replica} answers read ${answer.id}, which nobody waits for`);
      this.#reads.delete(answer.id);
      if ('refused' in answer) continue;
      this.#answered += 1;
      const { id, height } = answer;
      if (height < head)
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
