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

import { READ_TIMEOUTS_MAX, READS_PENDING_MAX } from '../base/bounds.ts';
import { asReplicaId, type Height, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { EngineState } from '../engine/state.ts';
import type { ReadMessage, ReadQuery, ReadReply } from '../wire/replica-messages.ts';
import { countedMs } from './lease.ts';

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
  back(ballot: View): boolean;
  /** True if the replies of these replicas, including this one, rule out a later leader. */
  confirms(backers: ReadonlySet<ReplicaId>): boolean;
}

interface Waiting {
  readonly id: number;
  readonly since: Millis;
  /** The query that this read waits for; 0 if it is not sent yet. */
  round: number;
  /** The read point, once it is known. The read then waits until that height is decided here. */
  height: Height | null;
}

/** This replica's query. A leader asks all peers, and a follower asks its leader. */
interface Asked {
  /** The time of the query. There is at most one per millisecond. */
  readonly round: Millis;
  readonly ballot: View;
  saidAt: Millis;
  readonly backers: Set<ReplicaId>;
  top: Height;
}

export class Reads {
  #own: Waiting[] = [];
  /** At a leader: each follower's query (`theirs`), and the leader's own query that it waits for (`round`). */
  #others = new Map<ReplicaId, { readonly theirs: number; readonly ballot: View; round: number }>();
  #asked: Asked | null = null;
  /** The ballot that this replica last led or followed. */
  #ballot: View | null = null;
  #lastRound = 0;
  /** The last confirmed query of this replica as leader. */
  #confirmed: { readonly ballot: View; readonly round: Millis } | null = null;

  /** True if nothing waits and leases are off. */
  isIdle({ leaseMs }: Parameters): boolean {
    return leaseMs === 0 && this.#own.length === 0 && this.#others.size === 0 && this.#asked === null;
  }

  /**
   * [CFT-RP-4] Queues a local client's read. Refuses it at once if this replica serves no reads, or if too many wait.
   */
  ask(s: EngineState, id: number, reading: ReadContext | null): void {
    if (reading === null) s.out.reads.push({ id, refused: 'reads-unsupported' });
    else if (this.#own.length >= READS_PENDING_MAX) s.out.reads.push({ id, refused: 'reads-full' });
    else this.#own.push({ id, since: s.now, round: 0, height: null });
  }

  onMessage(s: EngineState, message: ReadMessage, from: ReplicaId, reading: ReadContext | null): void {
    if (reading === null) return;
    if (message.kind === 'read-query') this.#onQuery(s, message, from, reading);
    else this.#onReply(s, message, from);
  }

  /** Confirms a leader's query, or queues a follower's query. The owner of the ballot is the leader. */
  #onQuery(s: EngineState, { ballot, round }: ReadQuery, from: ReplicaId, reading: ReadContext): void {
    if (ballot % s.members.length === from) {
      if (!reading.back(ballot)) return;
      return s.out.say(from, { kind: 'read-reply', epoch: s.epoch, ballot, round, height: reading.held });
    }

    if (ballot !== reading.leads) return;
    // Ignore a retransmission: the query is already pending.
    const before = this.#others.get(from);
    if (before?.theirs !== round || before.ballot !== ballot)
      this.#others.set(from, { theirs: round, ballot, round: 0 });
  }

  #onReply(s: EngineState, { ballot, round, height }: ReadReply, from: ReplicaId): void {
    const asked = this.#asked;
    if (asked === null || asked.round !== round || asked.ballot !== ballot) return;

    // A query in this replica's own ballot went to all peers.
    // No single reply settles it, even if its sender leads by now (GEN-3).
    if (ballot % s.members.length === s.self) asked.backers.add(from);
    else this.#settle(round, height);
    if (height > asked.top) asked.top = height;
  }

  /** Gives the reads of this query their read point. */
  #settle(round: number, height: Height): void {
    for (const read of this.#own) if (read.round === round) read.height = height;
    this.#asked = null;
  }

  /** Runs once per step, after all inputs. */
  tick(s: EngineState, reading: ReadContext | null): void {
    if (reading === null) return;
    const ballot = reading.leads ?? reading.follows;
    if (this.#ballot !== ballot) this.#begin(ballot);

    if (reading.leads === null) this.#others.clear();
    else this.#lead(s, reading.leads, reading);
    if (ballot !== null) this.#question(s, ballot, reading);
    this.#answer(s);
  }

  /**
   * Restarts all reads after a change of leader. The old leader's read point may be a proposal that is never decided.
   */
  #begin(ballot: View | null): void {
    this.#ballot = ballot;
    this.#asked = null;
    for (const read of this.#own) {
      read.round = 0;
      read.height = null;
    }
    for (const other of this.#others.values()) other.round = 0;
  }

  /** [CFT-RP-2] [PXS-R-1] Gives out read points once replies or a lease confirm this leader. */
  #lead(s: EngineState, ballot: View, reading: ReadContext): void {
    const asked = this.#asked;
    if (asked !== null && reading.confirms(new Set([s.self, ...asked.backers]))) {
      this.#confirmed = { ballot, round: asked.round };
      this.#settle(asked.round, asked.top);
      this.#tell(s, asked.top, (round) => round === asked.round);
    }

    if (!this.#holdsLease(s, ballot)) return;
    for (const read of this.#own) read.height ??= reading.top;
    this.#tell(s, reading.top, () => true);
  }

  /** [PXS-R-2] True if this leader's lease is still valid. The lease counts from the time of the request. */
  #holdsLease({ now, parameters }: EngineState, ballot: View): boolean {
    const { leaseMs } = parameters;
    return this.#confirmed?.ballot === ballot && now - this.#confirmed.round < countedMs(leaseMs);
  }

  #tell(s: EngineState, height: Height, of: (round: number) => boolean): void {
    for (const [replica, { theirs, ballot, round }] of this.#others) {
      if (!of(round)) continue;
      s.out.say(replica, { kind: 'read-reply', epoch: s.epoch, ballot, round: theirs, height });
      this.#others.delete(replica);
    }
  }

  /** [CFT-RP-2] [CFT-RP-3] Sends one query at a time for all waiting reads, and retransmits it at each heartbeat. */
  #question(s: EngineState, ballot: View, reading: ReadContext): void {
    const { now, parameters } = s;
    if (this.#asked === null) {
      if (!this.#isQuestionDue(s, reading) || now <= this.#lastRound) return;

      this.#lastRound = now;
      for (const read of this.#own) if (read.height === null) read.round = now;
      for (const other of this.#others.values()) other.round = now;
      this.#asked = { round: now, ballot, saidAt: now, backers: new Set(), top: reading.top };

      // A leader that is a quorum by itself confirms its query at once, and sends nothing.
      if (reading.leads !== null) this.#lead(s, ballot, reading);
      if (this.#asked === null) return;
    } else if (now - this.#asked.saidAt < parameters.heartbeatMs) return;

    this.#asked.saidAt = now;
    const { round } = this.#asked;
    const to = reading.leads === null ? asReplicaId(ballot % s.members.length) : 'all';
    s.out.say(to, { kind: 'read-query', epoch: s.epoch, ballot, round });
  }

  get #waits(): boolean {
    return this.#others.size > 0 || this.#own.some(({ height }) => height === null);
  }

  /** True if reads wait, or if the lease needs its renewal, which is due at each heartbeat. */
  #isQuestionDue({ now, parameters }: EngineState, { leads }: ReadContext): boolean {
    if (this.#waits) return true;
    if (leads === null || parameters.leaseMs === 0) return false;
    return this.#confirmed?.ballot !== leads || now - this.#confirmed.round >= parameters.heartbeatMs;
  }

  /** Returns the deadline of a query that waits for the next millisecond. The heartbeat covers all other cases. */
  dueAt(now: Millis): number {
    return this.#asked === null && now <= this.#lastRound && this.#waits ? now + 1 : Number.POSITIVE_INFINITY;
  }

  /** [CFT-RP-1] Answers reads whose height is decided here. [CFT-RP-4] Refuses those that have waited too long. */
  #answer({ now, chainState, out, parameters }: EngineState): void {
    if (this.#own.length === 0) return;
    const tooLate = plus.millis(now, -READ_TIMEOUTS_MAX * parameters.viewTimeoutMs);
    this.#own = this.#own.filter(({ id, since, height }) => {
      const isDecided = height !== null && height <= chainState.height;
      if (isDecided) out.reads.push({ id, height });
      else if (since <= tooLate) out.reads.push({ id, refused: 'read-unconfirmed' });
      return !isDecided && since > tooLate;
    });
  }

  /** Drops the query from a peer's old connection, because the peer may have restarted. */
  connected(peer: ReplicaId): void {
    this.#others.delete(peer);
  }

  dump() {
    return {
      localReads: this.#own,
      followerQueries: this.#others,
      query: this.#asked,
      ballot: this.#ballot,
      lastRound: this.#lastRound,
      confirmed: this.#confirmed,
    };
  }

  load({ localReads, followerQueries, query, ballot, lastRound, confirmed }: ReturnType<Reads['dump']>): void {
    this.#own = localReads;
    this.#others = followerQueries;
    this.#asked = query;
    this.#ballot = ballot;
    this.#lastRound = lastRound;
    this.#confirmed = confirmed;
  }
}
