// Tracks the leader, and says when this replica may start an election. Raft and the Paxos variants with a leader share
// this file. It only avoids needless elections: safety comes from each protocol's ballots or terms. T is the view
// timeout.
//
// Two things can keep a cluster without a leader:
//   - Candidates that start together split the votes. Raft's paper uses random timeouts, but a core is deterministic
//     (GEN-2). So each replica has a *rank*, its position after the last leader, and waits T/2 longer for each rank.
//     After a failed election the ranks change, and that wait doubles.
//   - A replica that was cut off returns with a high ballot or term, and deposes a working leader. So a replica starts
//     an election only if a majority reports in its statuses that it has no leader. This is Raft's pre-vote, without
//     extra messages.
//
//   following ──T without the leader──▶ leaderless ──its rank is due, and a majority agrees──▶ candidate ──▶ leader
//
// Example: of three replicas, the leader node-0 crashes. After T the other two report that they have no leader. node-1
// has rank 0, and starts an election after 1.25 T. node-2 would start after 1.75 T, but by then it follows node-1.

import { asMillis, asView, type Millis, type ReplicaId, type View } from '../base/types.ts';
import type { CrashState } from './state.ts';

/** The wait for each rank and the timeout of a ballot double with each failed election, at most this many times. */
const DOUBLINGS_MAX = 4;
/** [CFT-S-7] A leader that has stepped down under suspicion waits this many T longer before an election. */
const DEPOSED_TIMEOUTS = 2;

export class Election {
  /** The view of the current leader; 0 if there is none. */
  #leader: View = asView(0);
  /** The highest view of any leader since the start. */
  #followed: View = asView(0);
  /** When the leader's last message arrived, or when this replica last led. */
  #heardAt: Millis;
  #leads = false;
  /** True while a candidate that has this replica's vote may still win. */
  #hasVoted = false;
  /** When this replica last began to wait for a leader, or to be one. */
  #since: Millis;
  /** This replica's consecutive failed elections. */
  #failureCount = 0;
  #startedCount = 0;

  constructor(now: Millis) {
    this.#heardAt = now;
    this.#since = now;
  }

  get leader(): View {
    return this.#leader;
  }

  get followed(): View {
    return this.#followed;
  }

  get since(): Millis {
    return this.#since;
  }

  /** If there is no leader, the time when the last one was lost. */
  get leaderlessSince(): Millis {
    return this.#heardAt;
  }

  /** Elections that this replica has begun since its start. */
  get startedCount(): number {
    return this.#startedCount;
  }

  /** True if this candidate has waited too long for its votes. */
  isOverdue(s: CrashState): boolean {
    return s.now - this.#since > ballotTimeoutMs(s, this.#failureCount);
  }

  /** True if this replica follows a leader, and has heard from it within the last view timeout. */
  hasLiveLeader({ now, parameters }: CrashState): boolean {
    return this.#leader !== 0 && now - this.#heardAt <= parameters.viewTimeoutMs;
  }

  /** Notes a message from the leader, which postpones elections. All bundles are forwarded again to a new leader. */
  onLeaderMessage(s: CrashState, view: View): void {
    if (this.#leader !== view) s.forwarded.to = null;
    this.#leader = view;
    if (view > this.#followed) this.#followed = view;
    this.#heardAt = s.now;
    this.#leads = false;
    this.#hasVoted = false;
    this.#failureCount = 0;
  }

  /** Notes that this replica has no leader any more, or has stopped leading. */
  onLeaderLost(s: CrashState): void {
    if (this.#leads) this.#heardAt = s.now;
    this.#leads = false;
    this.#hasVoted = false;
    this.#leader = asView(0);
    this.#since = s.now;
  }

  /** Postpones this replica's election, because another candidate may win soon. */
  postpone(s: CrashState): void {
    this.#hasVoted = true;
    this.#since = s.now;
  }

  begin(s: CrashState): void {
    this.onLeaderLost(s);
    this.#startedCount += 1;
  }

  onWon(s: CrashState, view: View): void {
    s.feed.window.baseMs = s.now - this.#since; // an election takes a round trip
    this.#leads = true;
    this.#since = s.now;
    this.#failureCount = 0;
    if (view > this.#followed) this.#followed = view;
  }

  onFailed(s: CrashState): void {
    this.#failureCount += 1;
    this.onLeaderLost(s);
  }

  /**
   * [CFT-E-1] Returns when this replica may start an election: after T without a leader, plus T/4 for the others to
   * notice, plus T/2 per rank. The first election skips the T and the T/4. `rank` is the position after the last
   * leader, from 0, so two elections seldom overlap.
   * Replicas that know different leaders may share a rank. So after a failure, the rank comes from the id and `round`
   * (the term or its equivalent).
   */
  dueAt(
    { parameters, self, members, suspicion }: CrashState,
    last: { readonly rank: number; readonly round: number; readonly first: boolean },
  ): Millis {
    const timeout = parameters.viewTimeoutMs;
    const backoff = 2 ** Math.min(this.#failureCount, DOUBLINGS_MAX);
    const { first, round } = last;
    const rank = this.#failureCount === 0 ? last.rank : (self + round) % members.length;

    // [LINK-13] The candidate's victory is known only after a round trip.
    const since = Math.max(
      this.#since + (this.#hasVoted ? timeout : 0),
      this.#leader === 0 ? 0 : this.#heardAt + timeout,
    );
    const deposedMs = suspicion.wasDeposed ? DEPOSED_TIMEOUTS * timeout : 0;
    return asMillis(Math.ceil(since + deposedMs + (first ? 0 : timeout / 4) + (rank * backoff * timeout) / 2));
  }

  /** Extends the timers after this replica's own stall. */
  extendTimers(shiftByStall: (at: Millis) => Millis): void {
    this.#heardAt = shiftByStall(this.#heardAt);
    this.#since = shiftByStall(this.#since);
  }

  dump() {
    return {
      leader: this.#leader,
      followed: this.#followed,
      heardAt: this.#heardAt,
      leads: this.#leads,
      hasVoted: this.#hasVoted,
      since: this.#since,
      failureCount: this.#failureCount,
      startedCount: this.#startedCount,
    };
  }

  load({
    leader,
    followed,
    heardAt,
    leads,
    hasVoted,
    since,
    failureCount,
    startedCount,
  }: ReturnType<Election['dump']>): void {
    this.#leader = leader;
    this.#followed = followed;
    this.#heardAt = heardAt;
    this.#leads = leads;
    this.#hasVoted = hasVoted;
    this.#since = since;
    this.#failureCount = failureCount;
    this.#startedCount = startedCount;
  }
}

/**
 * [LINK-13] Returns how long a ballot or a term may wait for answers:
 * T after the known round trip, doubled with each failure, because the voters' disks may be slow.
 */
export const ballotTimeoutMs = ({ parameters, feed }: CrashState, failed: number): number =>
  2 ** Math.min(failed, DOUBLINGS_MAX) * parameters.viewTimeoutMs + Math.floor(feed.window.baseMs ?? 0);

/** Returns this replica and the peers that recently reported having no leader. */
export function leaderlessReplicas({ now, self, peers, parameters, epoch }: CrashState): ReplicaId[] {
  const replicas = [self];
  for (const [replica, { connected, status, heardAt }] of peers) {
    const reportsNoLeader = status?.active === false && status.epoch === epoch;
    const isRecent = heardAt !== null && now - heardAt <= 2 * parameters.viewTimeoutMs;
    if (connected && reportsNoLeader && isRecent) replicas.push(replica);
  }
  return replicas;
}

/** True if a majority has no leader. Otherwise an election would only disrupt a working leader. */
export const isMajorityLeaderless = (s: CrashState): boolean => leaderlessReplicas(s).length >= s.quorums.quorum;

/**
 * [CFT-E-1] Returns this replica's rank in an epoch in which it knows no leader yet. After a single-operator change,
 * the proposer of the last block comes first. Otherwise one operator could make all wait for a failed member 0 again
 * and again.
 */
export function firstRankOf({ self, members, chainState }: CrashState): number {
  const first = chainState.document.ownChanges === undefined ? 0 : chainState.head.header.proposer;
  return (self - first + members.length) % members.length;
}
