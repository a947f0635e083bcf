// A Raft leader's knowledge of all logs: nextIndex and matchIndex in Ongaro and Ousterhout (2014), figure 2. It begins
// anew in each term, and is not durable.
//
// The next index is a guess. It moves on as soon as an entry is sent, and moves back after a rejection. The match index
// is a fact: it rises only with an acknowledgement, and only the match index counts towards a commit. The leader has a
// match index too, because it sends an entry before its own write is durable.

import { asHeight, type Height, type Millis, next, type ReplicaId } from '../base/types.ts';

export class Progress {
  /** The index up to which each log, including the leader's own, durably matches the leader's. */
  #match = new Map<ReplicaId, Height>();
  /** The next index to send to each follower. */
  #next = new Map<ReplicaId, Height>();
  /** When each follower's next index was last moved back, and to which index. */
  #lastRewind = new Map<ReplicaId, { readonly to: Height; readonly when: Millis }>();

  /** A new leader assumes that every follower is up to date. */
  start(followers: readonly ReplicaId[], from: Height): void {
    this.clear();
    for (const replica of followers) this.#next.set(replica, from);
  }

  clear(): void {
    this.#match.clear();
    this.#next.clear();
    this.#lastRewind.clear();
  }

  get followers(): ReplicaId[] {
    return [...this.#next.keys()];
  }

  matchIndexOf(replica: ReplicaId): Height | undefined {
    return this.#match.get(replica);
  }

  nextIndexOf(replica: ReplicaId): Height {
    return this.#next.get(replica) ?? asHeight(0);
  }

  setNextIndex(replica: ReplicaId, from: Height): void {
    this.#next.set(replica, from);
  }

  /** Records a match. Returns false if it was already known. */
  maybeAdvanceMatch(replica: ReplicaId, match: Height): boolean {
    if (match <= (this.#match.get(replica) ?? 0)) return false;
    this.#match.set(replica, match);
    const before = this.#next.get(replica);
    if (before !== undefined && match >= before) this.#next.set(replica, next.height(match));
    return true;
  }

  /** Returns the highest index that `quorum` logs hold, if any. */
  highestIndexHeldBy(quorum: number): Height | undefined {
    return [...this.#match.values()].sort((a, b) => b - a)[quorum - 1];
  }

  replicasHolding(height: Height): ReplicaId[] {
    const by = [...this.#match].filter(([, match]) => match >= height).map(([replica]) => replica);
    return by.sort((a, b) => a - b);
  }

  /**
   * Moves the follower's next index back after a rejection, and returns true if entries must be retransmitted. Every
   * pipelined entry causes a rejection, so the same move happens only once in `pauseMs`.
   */
  maybeRewindNext(
    replica: ReplicaId,
    last: Height,
    { now, pauseMs }: { readonly now: Millis; readonly pauseMs: number },
  ): boolean {
    const to = asHeight(Math.max(last, this.#match.get(replica) ?? 0) + 1);
    const before = this.#lastRewind.get(replica);
    if (to >= this.nextIndexOf(replica) || (before?.to === to && now - before.when < pauseMs)) return false;

    this.#lastRewind.set(replica, { to, when: now });
    this.#next.set(replica, to);
    return true;
  }

  dump() {
    return { match: this.#match, next: this.#next, lastRewind: this.#lastRewind };
  }

  load({ match, next, lastRewind }: ReturnType<Progress['dump']>): void {
    this.#match = match;
    this.#next = next;
    this.#lastRewind = lastRewind;
  }
}
