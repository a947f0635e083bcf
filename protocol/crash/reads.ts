// Linearizable reads in crash-fault mode, without a write to the log. This is read-index: Ongaro, Consensus: Bridging
// Theory and Practice (2014), section 6.4. Each protocol supplies its part as a `ReadContext`.
//
// A *read point* is a height that covers everything that was acknowledged before the read began. A leader knows a
// height above which nothing is decided (`top`), but it may have been replaced without knowing. So each read goes
// through these states:
//
//   waiting ──▶ in a query ──confirmed──▶ has its read point ──that height is decided here──▶ answered
//
// A leader's query goes to all peers, and a majority must confirm that it has promised nothing to a later leader. A
// later leader needs a majority too, so there was none when the read began. A follower's query goes to the leader,
// which answers after a query of its own. In Multi-Paxos a lease can replace the leader's query (lease.ts).
//
// Invariants:
//   - The replies must be newer than the read. So a read that arrives during a query waits for the next query, and one
//     query serves all reads before it.
//   - A query is identified by its time, so replies to earlier queries never match, even after a restart.
//   - After a change of leader all reads begin again. A read that has no answer after four view timeouts is refused.
//
// Example: a client's write is acknowledged at height 9, and the client then reads at a follower that is at height 8.
// The follower asks the leader, which gets a majority's confirmation and replies with 9. The follower answers when it
// has decided block 9.
//
// A follower asks its leader, not a majority, because a value that only one acceptor holds may never be decided. Leases
// are off by default, because nothing else becomes unsafe when a clock is wrong.

import { READ_TIMEOUTS_MAX, READS_PENDING_MAX } from '../base/bounds.ts';
import { asReplicaId, type Height, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { EngineState } from '../engine/state.ts';
import type { ReadMessage, ReadQuery, ReadReply } from '../wire/replica-messages.ts';
import { usableLeaseMs } from './lease.ts';

/** The protocol's current state, as reads need it. */
export interface ReadContext {
  /** The ballot that this replica leads; null: it leads none. */
  readonly leads: View | null;
  /** The ballot of the live leader that this replica follows. */
  readonly follows: View | null;
  /** At a leader: an upper bound on all decided heights, if nobody else has led since. Replies may raise the bound. */
  readonly top: Height;
  /** The highest height that may be decided with this replica's help but without the leader's knowledge. */
  readonly held: Height;
  /** True if nothing above this ballot was promised. In Multi-Paxos this also grants a lease. */
  tryConfirmLeader(ballot: View): boolean;
  /** True if the replies of these replicas, including this one, rule out a later leader. */
  isReadQuorum(backers: ReadonlySet<ReplicaId>): boolean;
}

interface PendingRead {
  readonly id: number;
  readonly since: Millis;
  /** The query that this read waits for; 0 if it is not sent yet. */
  round: number;
  /** The read point, once it is known. The read then waits until that height is decided here. */
  height: Height | null;
}

/** This replica's query. A leader asks all peers, and a follower asks its leader. */
interface PendingQuery {
  /** The time of the query. There is at most one per millisecond. */
  readonly round: Millis;
  readonly ballot: View;
  sentAt: Millis;
  readonly backers: Set<ReplicaId>;
  top: Height;
}

export class Reads {
  #localReads: PendingRead[] = [];
  /** At a leader: each follower's query (`theirs`), and the leader's own query that it waits for (`round`). */
  #followerQueries = new Map<ReplicaId, { readonly theirs: number; readonly ballot: View; round: number }>();
  #query: PendingQuery | null = null;
  /** The ballot that this replica last led or followed. */
  #ballot: View | null = null;
  #lastRound = 0;
  /** The last confirmed query of this replica as leader. */
  #confirmed: { readonly ballot: View; readonly round: Millis } | null = null;

  /** True if nothing waits and leases are off. */
  isIdle({ leaseMs }: Parameters): boolean {
    return leaseMs === 0 && this.#localReads.length === 0 && this.#followerQueries.size === 0 && this.#query === null;
  }

  /**
   * [CFT-RP-4] Queues a local client's read. Refuses it at once if this replica serves no reads, or if too many wait.
   */
  enqueue(s: EngineState, id: number, context: ReadContext | null): void {
    if (context === null) s.out.reads.push({ id, refused: 'reads-unsupported' });
    else if (this.#localReads.length >= READS_PENDING_MAX) s.out.reads.push({ id, refused: 'reads-full' });
    else this.#localReads.push({ id, since: s.now, round: 0, height: null });
  }

  onMessage(s: EngineState, message: ReadMessage, from: ReplicaId, context: ReadContext | null): void {
    if (context === null) return;
    if (message.kind === 'read-query') this.#onQuery(s, message, from, context);
    else this.#onReply(s, message, from);
  }

  /** Confirms a leader's query, or queues a follower's query. The owner of the ballot is the leader. */
  #onQuery(s: EngineState, { ballot, round }: ReadQuery, from: ReplicaId, context: ReadContext): void {
    if (ballot % s.members.length === from) {
      if (!context.tryConfirmLeader(ballot)) return;
      return s.out.sendTo(from, { kind: 'read-reply', epoch: s.epoch, ballot, round, height: context.held });
    }

    if (ballot !== context.leads) return;
    // Ignore a retransmission: the query is already pending.
    const before = this.#followerQueries.get(from);
    if (before?.theirs !== round || before.ballot !== ballot)
      this.#followerQueries.set(from, { theirs: round, ballot, round: 0 });
  }

  #onReply(s: EngineState, { ballot, round, height }: ReadReply, from: ReplicaId): void {
    const query = this.#query;
    if (query === null || query.round !== round || query.ballot !== ballot) return;

    // A query in this replica's own ballot went to all peers.
    // No single reply settles it, even if its sender leads by now (GEN-3).
    if (ballot % s.members.length === s.self) query.backers.add(from);
    else this.#assignReadPoint(round, height);
    if (height > query.top) query.top = height;
  }

  /** Gives the reads of this query their read point. */
  #assignReadPoint(round: number, height: Height): void {
    for (const read of this.#localReads) if (read.round === round) read.height = height;
    this.#query = null;
  }

  /** Runs once per step, after all inputs. */
  tick(s: EngineState, context: ReadContext | null): void {
    if (context === null) return;
    const ballot = context.leads ?? context.follows;
    if (this.#ballot !== ballot) this.#restartReads(ballot);

    if (context.leads === null) this.#followerQueries.clear();
    else this.#serveConfirmedReads(s, context.leads, context);
    if (ballot !== null) this.#maybeSendQuery(s, ballot, context);
    this.#answerOrExpireReads(s);
  }

  /**
   * Restarts all reads after a change of leader. The old leader's read point may be a proposal that is never decided.
   */
  #restartReads(ballot: View | null): void {
    this.#ballot = ballot;
    this.#query = null;
    for (const read of this.#localReads) {
      read.round = 0;
      read.height = null;
    }
    for (const other of this.#followerQueries.values()) other.round = 0;
  }

  /** [CFT-RP-2] [PXS-R-1] Gives out read points once replies or a lease confirm this leader. */
  #serveConfirmedReads(s: EngineState, ballot: View, context: ReadContext): void {
    const query = this.#query;
    if (query !== null && context.isReadQuorum(new Set([s.self, ...query.backers]))) {
      this.#confirmed = { ballot, round: query.round };
      this.#assignReadPoint(query.round, query.top);
      this.#replyToFollowers(s, query.top, (round) => round === query.round);
    }

    if (!this.#holdsLease(s, ballot)) return;
    for (const read of this.#localReads) read.height ??= context.top;
    this.#replyToFollowers(s, context.top, () => true);
  }

  /** [PXS-R-2] True if this leader's lease is still valid. The lease counts from the time of the request. */
  #holdsLease({ now, parameters }: EngineState, ballot: View): boolean {
    const { leaseMs } = parameters;
    return this.#confirmed?.ballot === ballot && now - this.#confirmed.round < usableLeaseMs(leaseMs);
  }

  #replyToFollowers(s: EngineState, height: Height, matchesRound: (round: number) => boolean): void {
    for (const [replica, { theirs, ballot, round }] of this.#followerQueries) {
      if (!matchesRound(round)) continue;
      s.out.sendTo(replica, { kind: 'read-reply', epoch: s.epoch, ballot, round: theirs, height });
      this.#followerQueries.delete(replica);
    }
  }

  /** [CFT-RP-2] [CFT-RP-3] Sends one query at a time for all waiting reads, and retransmits it at each heartbeat. */
  #maybeSendQuery(s: EngineState, ballot: View, context: ReadContext): void {
    const { now, parameters } = s;
    if (this.#query === null) {
      if (!this.#isQueryDue(s, context) || now <= this.#lastRound) return;

      this.#lastRound = now;
      for (const read of this.#localReads) if (read.height === null) read.round = now;
      for (const other of this.#followerQueries.values()) other.round = now;
      this.#query = { round: now, ballot, sentAt: now, backers: new Set(), top: context.top };

      // A leader that is a quorum by itself confirms its query at once, and sends nothing.
      if (context.leads !== null) this.#serveConfirmedReads(s, ballot, context);
      if (this.#query === null) return;
    } else if (now - this.#query.sentAt < parameters.heartbeatMs) return;

    this.#query.sentAt = now;
    const { round } = this.#query;
    const to = context.leads === null ? asReplicaId(ballot % s.members.length) : 'all';
    s.out.sendTo(to, { kind: 'read-query', epoch: s.epoch, ballot, round });
  }

  get #hasWaitingReads(): boolean {
    return this.#followerQueries.size > 0 || this.#localReads.some(({ height }) => height === null);
  }

  /** True if reads wait, or if the lease needs its renewal, which is due at each heartbeat. */
  #isQueryDue({ now, parameters }: EngineState, { leads }: ReadContext): boolean {
    if (this.#hasWaitingReads) return true;
    if (leads === null || parameters.leaseMs === 0) return false;
    return this.#confirmed?.ballot !== leads || now - this.#confirmed.round >= parameters.heartbeatMs;
  }

  /** Returns the deadline of a query that waits for the next millisecond. The heartbeat covers all other cases. */
  dueAt(now: Millis): number {
    return this.#query === null && now <= this.#lastRound && this.#hasWaitingReads ? now + 1 : Number.POSITIVE_INFINITY;
  }

  /** [CFT-RP-1] Answers reads whose height is decided here. [CFT-RP-4] Refuses those that have waited too long. */
  #answerOrExpireReads({ now, chainState, out, parameters }: EngineState): void {
    if (this.#localReads.length === 0) return;
    const tooLate = plus.millis(now, -READ_TIMEOUTS_MAX * parameters.viewTimeoutMs);
    this.#localReads = this.#localReads.filter(({ id, since, height }) => {
      const isDecided = height !== null && height <= chainState.height;
      if (isDecided) out.reads.push({ id, height });
      else if (since <= tooLate) out.reads.push({ id, refused: 'read-unconfirmed' });
      return !isDecided && since > tooLate;
    });
  }

  /** True if a read that began before this time has its read point, and still waits for a block. */
  isWaitingForBlockSince(before: number): boolean {
    return this.#localReads.some(({ since, height }) => height !== null && since < before);
  }

  /** Drops the query from a peer's old connection, because the peer may have restarted. */
  onPeerConnected(peer: ReplicaId): void {
    this.#followerQueries.delete(peer);
  }

  dump() {
    return {
      localReads: this.#localReads,
      followerQueries: this.#followerQueries,
      query: this.#query,
      ballot: this.#ballot,
      lastRound: this.#lastRound,
      confirmed: this.#confirmed,
    };
  }

  load({ localReads, followerQueries, query, ballot, lastRound, confirmed }: ReturnType<Reads['dump']>): void {
    this.#localReads = localReads;
    this.#followerQueries = followerQueries;
    this.#query = query;
    this.#ballot = ballot;
    this.#lastRound = lastRound;
    this.#confirmed = confirmed;
  }
}
