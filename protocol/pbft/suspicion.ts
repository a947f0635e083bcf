// Decides when a replica gives up on its primary (docs/explain/view-changes.md). All reasons that depend on time are in
// this file, and view-change.ts acts on them. A mistake here can cost progress, but never agreement. T is the view
// timeout.
//
// Nobody can prove that a primary is slow. So a replica first only *suspects* the primary: it says so in its status,
// and goes on voting. A suspicion binds nobody, and ends soon after its reason.
//
//   content ──own reason, or f+1 peers suspect──▶ suspecting ──a quorum suspects──▶ asking for the next view
//
// A replica that hears f+1 suspicions joins them, because one is honest. If a quorum suspects, f+1 honest replicas do,
// so all others join and leave too. So faulty followers can neither end a view, nor lure a replica out of it alone.
// This is Bracha's amplification, as in Prime (Amir et al., IEEE TDSC 2011, section 4.2.3).
//
// A replica's own reasons are mainly these: the primary is silent, decides nothing, does not open its view, or is late
// too often. A primary is *late* while something has waited for longer than the *allowance*. That is either an
// undecided block, or a batch of bundles that is due in some member's lane (lanes.ts).
// A *delay counter* adds up the late time, and subtracts half of the other time. If the counter reaches its limit, the
// replica suspects the primary. So no batch waits longer than the allowance plus that limit, and a primary is on time
// for two thirds of its view.
//
// The allowance follows from the round trips to the other followers, and from this replica's own processor. The primary
// can at most make it follow a farther follower. The delay counter belongs to the primary and not to the epoch, so a
// new epoch does not clear it. A replica counts neither its own stalls, nor time in which it sees no quorum.
//
// A timeout alone cannot stop a primary that meets it and orders almost nothing: T must tolerate the slowest honest
// moment, and the attacker stays just below T. Round trips grow with distance, as an honest primary's delay does. The
// time of a round would grow too, but a faulty primary can lengthen its own rounds. RBFT's redundant instances (Aublin
// et al., 2013) would cost f+1 times the work. The price: a primary can be late for a third of the time, and slowness
// leaves no evidence. Round trips do not show a slow disk, so a primary with one is replaced.
//
// docs/explain/view-changes.md follows one example from a left-out bundle to the new view.
//
// All lateness goes into one delay counter, whatever its cause, so no excuses can add up.
//
// The suspicion comes first, because a view-change is a promise: its sender can never vote in the old view again. If
// one late bundle caused that promise, a primary could remove honest voters one by one.
//
// An epoch gives nobody the lead back. The first primary is the proposer of the last block, which is in the certified
// header. The view of a certificate would not do, because replicas can hold certificates of different views for one
// block.
//
// Primaries do not rotate regularly, as they do in Aardvark. With rotation a dead member costs a timeout in every
// round, and a faulty one gets the lead back in every round. Without it, each costs once.

import type { Millis, ReplicaId } from '../base/types.ts';
import { eventLoopDelayMs, minUplinkRate, resetBaseRoundTrips, roundTrips } from '../engine/paths.ts';
import { certificateBytesMax } from '../wire/certificate.ts';
import { allBatches } from './lanes.ts';
import { isPrimaryMoving, maybeBarOutgoingPrimary } from './placement.ts';
import { isAwaitingDecision, isConnectedToQuorum, isPrimary, type PbftState, primaryOf } from './state.ts';

/**
 * The least and the largest allowance, in T, and the round trips that it covers:
 * the way of a bundle, a block before it, and a fetch.
 */
const ALLOWED = { timeoutsMin: 0.6, timeoutsMax: 4, roundTrips: 3.5 } as const;
/** The allowance and the limit of the delay counter are this many T together. */
const PATIENCE_TIMEOUTS = 15;
/** [PBFT-VC-1] If a member lacks a batch of an undecided block, the relays get this many T. */
const RELAY_TIMEOUTS = 2;
/** The timeout doubles at most this many times. */
const DOUBLINGS_MAX = 4;
/** A deposition is remembered for this many T. */
const MEMORY_TIMEOUTS = 120;
/**
 * A member that needs the next view to vote again waits this many T,
 * and such view changes are at least this many T apart.
 */
const READMISSION = { waitTimeouts: 8, gapTimeouts: 64 } as const;

/**
 * [PACE-2] Returns the limit of the delay counter, in ms.
 * It grows with the timeout, so that a network whose rounds take longer than 15 T still decides.
 */
export const lateMsMax = (s: PbftState): number => PATIENCE_TIMEOUTS * currentViewTimeoutMs(s) - s.suspicion.allowedMs;

/**
 * [PBFT-VC-4] Returns how long a silent primary has, in ms.
 * Up to f failed views in a row may be the faulty members', so those double nothing.
 */
export const currentViewTimeoutMs = ({ suspicion, quorums, parameters }: PbftState): number =>
  parameters.viewTimeoutMs * 2 ** Math.max(0, Math.min(DOUBLINGS_MAX, suspicion.failed - quorums.f));

/**
 * [PACE-1] True if more than f primaries were deposed lately.
 * One of them was honest, so the allowance is too short for this network.
 */
function hasDeposedHonestPrimary(
  { suspicion, quorums, parameters, now }: PbftState,
  deposed = suspicion.deposed,
): boolean {
  const recent = [...deposed.values()].filter((at) => now - at < MEMORY_TIMEOUTS * parameters.viewTimeoutMs);
  return recent.length > quorums.f;
}

/** [PBFT-VC-1] Returns how long the copies of a new-view take at U, in ms. Each view-change has two certificates. */
export const newViewTransferMs = (s: PbftState): number =>
  (s.peers.size * s.quorums.quorum * 2 * certificateBytesMax(s.quorums.quorum)) / minUplinkRate(s);

/**
 * [PACE-1] Returns the round trip by which the primary is judged, in ms. The primary's own does not count. A follower
 * beyond the nearest quorum counts only as far as votes take that long, which they do if near members withhold theirs.
 */
function referenceRoundTripMs(s: PbftState): number {
  const { quorumMs, farthestMs } = roundTrips(s, primaryOf(s, s.view.number));
  return Math.max(quorumMs, Math.min(farthestMs, s.pacing.votingMs));
}

/** [PACE-1] Returns the allowance that follows from the round trips and this replica's processor, in whole ms. */
function measuredDelayAllowanceMs(s: PbftState): number {
  const { viewTimeoutMs } = s.parameters;
  const networkMs = viewTimeoutMs / 4 + ALLOWED.roundTrips * referenceRoundTripMs(s);
  const ms = Math.max(ALLOWED.timeoutsMin * viewTimeoutMs, networkMs) + eventLoopDelayMs(s);
  return Math.min(ALLOWED.timeoutsMax * viewTimeoutMs, Math.ceil(ms));
}

/** [PACE-1] Returns how long a bundle or block may wait, in whole ms. */
const delayAllowanceMs = (s: PbftState): number =>
  hasDeposedHonestPrimary(s) ? ALLOWED.timeoutsMax * s.parameters.viewTimeoutMs : measuredDelayAllowanceMs(s);

/**
 * [PACE-2] Updates the delay counter for the time since the last step.
 * Runs before the inputs, while the state is still that of the elapsed time.
 */
export function updateDelayCounter(s: PbftState): void {
  const { suspicion, now } = s;
  const elapsedMs = now - suspicion.countedUntil;
  const overdueMs = Math.max(0, Math.min(elapsedMs, now - (suspicion.since ?? now) - suspicion.allowedMs));
  const earnedMs = (elapsedMs - overdueMs) / 2;

  suspicion.lateMs = Math.max(
    0,
    Math.min(PATIENCE_TIMEOUTS * currentViewTimeoutMs(s), suspicion.lateMs + overdueMs - earnedMs),
  );
  suspicion.countedUntil = now;
}

/** [STALL-1] Moves every clock that blames the primary on by this replica's own stall. */
export function discountOwnStall(s: PbftState, ms: number): void {
  const shiftByStall = (at: number) => Math.min(s.now, at + ms) as Millis; // a time
  const { view, suspicion, lanes } = s;

  s.primaryHeardAt = shiftByStall(s.primaryHeardAt);
  s.progressAt = shiftByStall(s.progressAt);
  lanes.excusedUntil = shiftByStall(Math.max(lanes.excusedUntil, suspicion.since ?? 0));
  suspicion.lateMs = Math.max(0, suspicion.lateMs - ms);
  if (view.quorumAskedAt !== null) view.quorumAskedAt = shiftByStall(view.quorumAskedAt);
}

/**
 * [PACE-1] Returns since when this replica waits for the primary, or null if nothing waits.
 * If this replica cannot judge the primary, restarts the clocks of that wait, and returns null too.
 */
function refreshWaitStartTime(s: PbftState): number | null {
  // [PBFT-CU-9] A replica that is far behind cannot know which of its bundles are decided.
  const isBehind = s.catchUp.trustedHeight(s) > s.chainState.height + (s.catchUp.active ? 0 : s.parameters.window);
  if (s.view.mode !== 'active' || isBehind || !isConnectedToQuorum(s)) {
    s.lanes.excusedUntil = s.now;
    s.progressAt = s.now;
    return null;
  }

  const batchDueSince = s.lanes.dueSince === null ? null : Math.max(s.lanes.dueSince, s.lanes.excusedUntil);
  if (isAwaitingDecision(s)) return Math.min(s.progressAt, batchDueSince ?? s.now);
  return batchDueSince;
}

/** [PBFT-VC-1] Returns this replica's own reason to suspect the primary, or null. */
function findPrimaryFault(s: PbftState): string | null {
  const { view, suspicion, now } = s;
  const timeout = currentViewTimeoutMs(s);

  if (view.mode === 'changing') {
    const deadline = (view.quorumAskedAt ?? now) + timeout + roundTrips(s).quorumMs + newViewTransferMs(s);
    return now > deadline ? 'the new primary did not open its view in time' : null;
  }

  if (isPrimary(s)) return null;
  if (now - s.primaryHeardAt > timeout) return 'no heartbeat of the primary';
  if (suspicion.lateMs >= lateMsMax(s)) return 'the primary is too often late';

  const standstillMs = now - Math.max(s.progressAt, suspicion.since ?? now);
  if (standstillMs <= timeout + suspicion.allowedMs) return null;

  // An allowance that depositions have raised already covers the relays. Both together would take 7 T, and a standstill
  // must end within 6 T for each primary (docs/reference/progress.md).
  const relayedMs = timeout + measuredDelayAllowanceMs(s) + RELAY_TIMEOUTS * s.parameters.viewTimeoutMs;
  const awaitsRelays =
    [...view.compactBlocks.values()].some(({ copies, fetching }) => [fetching, ...copies.values()].some(Boolean)) ||
    allBatches(s).some(({ orderedAt, wanters }) => orderedAt !== null && wanters.size > 0);
  return awaitsRelays && standstillMs <= relayedMs ? null : 'something waits and nothing is decided';
}

/** [PBFT-VC-6] Starts or stops the clock for members that need a later view to vote again. */
function updateReadmissionClock(s: PbftState): void {
  const { suspicion, now } = s;
  const isAwaited = [...s.peers.values()].some(({ status }) => status?.voting === false && status.view > s.view.number);
  suspicion.waitingSince = isAwaited && s.view.mode === 'active' ? (suspicion.waitingSince ?? now) : null;
}

/** [PBFT-VC-6] True if a member has waited long enough for the later view in which it can vote again. */
function isReadmissionDue({ suspicion, parameters, now }: PbftState): boolean {
  const waitedMs = now - (suspicion.waitingSince ?? now);
  return now >= suspicion.readmitAt && waitedMs > READMISSION.waitTimeouts * parameters.viewTimeoutMs;
}

/** Returns how many peers suspect the primary of this view, or have left the view. */
export function countSuspectingPeers(s: PbftState, except?: ReplicaId): number {
  let count = 0;
  for (const [id, { status, heardAt }] of s.peers) {
    if (id === except) continue;
    const reportsSuspicion =
      status?.suspects === true &&
      status.view === s.view.number &&
      s.now - (heardAt ?? 0) <= 2 * currentViewTimeoutMs(s);
    if (reportsSuspicion || (s.viewChanges.get(id)?.message.view ?? 0) > s.view.number) count += 1;
  }
  return count;
}

/** [PBFT-VC-6] Notes the time if any follower suspects the primary now. This replica may be that follower. */
function noteBackupSuspicion(s: PbftState, primary: ReplicaId): void {
  const isSuspected = (s.view.suspected !== null && s.self !== primary) || countSuspectingPeers(s, primary) > 0;
  if (isSuspected) s.suspicion.suspectedAt = s.now;
}

/** Returns why this replica wants another view although it sees no fault of the primary, or null. */
function checkOtherViewChangeReasons(s: PbftState, primary: ReplicaId): string | null {
  const { view, suspicion, quorums } = s;
  const isBarred =
    view.isBarred || (suspicion.isSkippingDeposed && [...suspicion.deposed.keys()].slice(-quorums.f).includes(primary));
  if (isBarred) return 'its primary was deposed before';

  updateReadmissionClock(s);
  if (isReadmissionDue(s)) return 'a member needs a later view to vote again';

  const others = countSuspectingPeers(s);
  return others >= quorums.oneHonest ? `${others} replicas suspect the primary` : null;
}

/** [PBFT-VC-1] [PBFT-VC-7] Updates this replica's suspicion. */
export function updatePrimarySuspicion(s: PbftState): void {
  const { view, suspicion, now } = s;
  if (now >= s.heartbeatAt || suspicion.allowedMs === 0) suspicion.allowedMs = delayAllowanceMs(s);
  suspicion.since = refreshWaitStartTime(s);

  if (s.quarantine !== null) return; // REC-1
  if (!isConnectedToQuorum(s)) return resetSuspicionTimers(s);

  const primary = primaryOf(s, view.number);
  const fault = findPrimaryFault(s);
  if (fault !== null) suspicion.faultAt = now;
  const reason = fault ?? checkOtherViewChangeReasons(s, primary);

  if (reason === null && view.mode === 'active') {
    suspicion.isSkippingDeposed = false;
    suspicion.deposed.delete(primary);
  }

  if (reason !== null) {
    // The status with a new suspicion leaves at once.
    if (view.suspected === null) s.heartbeatAt = now;
    view.suspected = { reason, at: now };
  } else if (view.suspected !== null && now - view.suspected.at > currentViewTimeoutMs(s)) {
    // A suspicion outlasts its reason by the timeout, so that the suspicions of several replicas overlap.
    view.suspected = null;
  }

  noteBackupSuspicion(s, primary);
}

/**
 * [PBFT-VC-4] [PBFT-VC-6] [PBFT-VC-8] Notes that this replica leaves its view,
 * and whether the primary is to blame as far as it knows.
 */
export function recordViewEnd(s: PbftState): void {
  const { suspicion, now } = s;
  const primary = primaryOf(s, s.view.number);

  noteBackupSuspicion(s, primary);
  const wasSuspected = suspicion.suspectedAt !== null && now - suspicion.suspectedAt <= 2 * currentViewTimeoutMs(s);

  const isBlamed = isPrimaryToBlame(s, primary);
  if (isBlamed) {
    suspicion.failed = Math.min(suspicion.failed + 1, s.quorums.f + DOUBLINGS_MAX);
    suspicion.deposed.delete(primary);
    suspicion.deposed.set(primary, now);
  } else if (wasSuspected && !isPrimaryMoving(s)) {
    // A faulty member may tell only a few others that it needs a later view, and only the primary that it suspects.
    // The primary then gives its view up while the others see few suspicions or none. But an honest follower has just
    // suspected, so one recent suspicion makes a view change count against the rate limit for readmissions.
    suspicion.readmitAt = now + READMISSION.gapTimeouts * s.parameters.viewTimeoutMs;
    suspicion.isSkippingDeposed = true;
  }

  const isOusted = isPrimary(s) && countSuspectingPeers(s) >= s.quorums.oneHonest && !isPrimaryMoving(s);
  if (isOusted) suspicion.oustedAt = now;

  // If an honest primary has lost its view, the measured round trips were too short for this network (LINK-3).
  const deposedWithSelf = new Map(suspicion.deposed);
  if (suspicion.oustedAt !== null) deposedWithSelf.set(s.self, suspicion.oustedAt);
  if ((isBlamed || isOusted) && hasDeposedHonestPrimary(s, deposedWithSelf)) resetBaseRoundTrips(s);

  maybeBarOutgoingPrimary(s, isBlamed);
  s.lanes.excusedUntil = now;
  Object.assign(suspicion, { lateMs: 0, since: null, faultAt: null, suspectedAt: null, waitingSince: null });
}

/** [PBFT-VC-4] True if this replica has itself seen signs of a fault in the primary whose view ends. */
function isPrimaryToBlame(s: PbftState, primary: ReplicaId): boolean {
  const { suspicion, now } = s;
  const isSilent = s.view.mode === 'active' && !isPrimary(s) && now - s.primaryHeardAt > currentViewTimeoutMs(s) / 2;
  const isOftenLate = suspicion.lateMs > lateMsMax(s) / 4;

  // On long paths a standstill is often over before a quorum suspects the primary, so a recent fault counts too.
  const hadRecentFault = suspicion.faultAt !== null && now - suspicion.faultAt <= 2 * currentViewTimeoutMs(s);

  return isSilent || hadRecentFault || findPrimaryFault(s) !== null || isOftenLate || s.accused.has(primary);
}

/** [PBFT-VC-4] Halves the failed views. Call it when a block is decided, and at each heartbeat while nothing waits. */
export function reduceTimeoutBackoff({ view, suspicion }: PbftState): void {
  if (view.mode === 'active' && view.suspected === null) suspicion.failed >>= 1;
}

/**
 * Restarts the timers that blame the primary, because this replica is cut off from a quorum and no peer is to blame.
 */
function resetSuspicionTimers(s: PbftState): void {
  discountOwnStall(s, s.now);

  // A proposal from the time without a quorum may still arrive, and its block may be that much older (BLK-10).
  const since = s.cutOff !== null && s.now <= s.cutOff.until ? s.cutOff.since : s.now;
  s.cutOff = { since, until: (s.now + 2 * currentViewTimeoutMs(s)) as Millis };
}

/**
 * [PBFT-VC-8] Takes over what the core of the previous epoch knew of the primaries.
 * Members keep their names across epochs.
 */
export function inheritSuspicion(s: PbftState, previous: PbftState): void {
  const currentIdOf = (id: ReplicaId) => s.members.find(({ name }) => name === previous.members[id]?.name)?.id;
  const { lateMs, failed, readmitAt, deposed } = previous.suspicion;
  const isSamePrimary = currentIdOf(primaryOf(previous, previous.view.number)) === primaryOf(s, s.view.number);
  Object.assign(s.suspicion, { failed, readmitAt, lateMs: isSamePrimary ? lateMs : 0 });

  for (const [member, at] of deposed) {
    const id = currentIdOf(member);
    if (id !== undefined) s.suspicion.deposed.set(id, at);
  }

  // The first primary has proposed the last block.
  // If this replica has left that primary's view since, the primary gets no second term.
  const { proposer } = s.chainState.head.header;
  const hasLeft =
    previous.view.number >= (previous.headCertificate?.view ?? 0) &&
    proposer !== primaryOf(previous, previous.view.number);
  s.view.isBarred = hasLeft && !isSamePrimary && currentIdOf(proposer) !== undefined;
  s.suspicion.isSkippingDeposed = s.view.isBarred;
}
