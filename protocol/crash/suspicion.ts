// Replaces a *sick* leader: one that still sends heartbeats, but gets no work done. Its disk hangs, or its large
// packets are lost. Raft and the Paxos variants with a leader share this file. A mistake here can cost progress, but
// never agreement. T is the view timeout.
//
// The leader cannot judge alone. If packets to the leader are lost, it sees no work. If all disks are slow, no successor
// is better. So at each heartbeat every replica judges its leader, and says in its status whether it *suspects* it.
// The leader steps down when a majority, not counting itself, suspects it or has no leader.
//
// Often only one replica knows of the work that waits, and that replica may be the sick one. So the others test its
// claim:
//   - A follower whose oldest bundle waits too long sends that bundle to all. The others forward it, and wait for it
//     too. A sick follower cannot deliver the bundle, and so deposes nobody.
//   - The leader suspects itself if its own work or its disk waits too long. Followers join if that lasts.
//
// Three rules keep a healthy leader:
//   - A follower blames nobody while its own disk is slow, while it lacks blocks, or while a large frame is arriving.
//   - A leader stays if it decides, and gets the bundles for which its followers wait. It is overloaded or far away.
//   - Each replaced leader doubles the waits until a calm period, because the whole network may be slow.
//
// Example: large packets to the leader node-0 are lost. A bundle waits at node-1 for 2 T, so node-1 suspects, and sends
// the bundle to node-2. After 2 T more node-2 suspects too. node-0 steps down, and node-1 wins the election.
//
// Two other designs were rejected. Exiting on a disk stall would stop every node after a fault of shared storage.
// Padded heartbeats find only a wrong MTU, and need a new wire version.

import { transferMs } from '../base/send-window.ts';
import { type Height, hexOf, type Millis, plus, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { batchBytes } from '../engine/paths.ts';
import { inFlightAllowanceMs } from './flow-control.ts';
import type { CrashState } from './state.ts';
import { newSuspicionClocks } from './suspicion-state.ts';

/** Work may wait for this many T, besides its transfer time. */
const PATIENCE_TIMEOUTS = 2;
/** Each replaced leader doubles the patience, at most this many times. */
const DOUBLINGS_MAX = 4;
/** Replaced leaders are forgotten after this many T in which no work was late. */
const CALM_TIMEOUTS = 16;
/** The copies of a bundle that a follower sends to all take at most this part of a thin uplink. */
const UPLINK_SHARE = 1 / 16;
/** The redundant bundles of one peer that a replica recognises when they arrive again. */
const REDUNDANT_DIGESTS_MAX = 256;

const patienceMs = ({ parameters }: CrashState): number => PATIENCE_TIMEOUTS * parameters.viewTimeoutMs;

/**
 * Updates `s.suspicion`, once in a heartbeat. Returns true if this replica leads and must step down.
 * @param leader null if this replica has no leader
 * @param hasOpenSlots true if something that this replica has proposed or accepted is undecided
 */
export function judgeLeader(s: CrashState, leader: ReplicaId | null, hasOpenSlots: boolean): boolean {
  const { suspicion, now, self } = s;
  if (leader !== suspicion.leader) onLeaderChanged(s, leader);
  if (leader === null) return false;

  const lateness = leader === self ? measureOwnLateness(s, hasOpenSlots) : measureOldestBundle(s, leader);
  if (lateness > 1) suspicion.troubledAt = now;
  // [CFT-S-7]
  if (now - suspicion.troubledAt > CALM_TIMEOUTS * s.parameters.viewTimeoutMs) {
    suspicion.replacedCount = 0;
    suspicion.wasDeposed = false;
  }
  suspicion.suspects = lateness > 2 ** Math.min(suspicion.replacedCount, DOUBLINGS_MAX);

  if (leader !== self) {
    if (suspicion.suspects) maybeBroadcastOldestBundle(s);
    suspicion.suspects ||= isJoiningSuspicion(s, leader);
    return false;
  }
  if (!mustStepDown(s, { isDeciding: lateness <= 1 })) return false;

  suspicion.wasDeposed = true;
  onLeaderChanged(s, null);
  return true;
}

function onLeaderChanged({ suspicion, now }: CrashState, leader: ReplicaId | null): void {
  if (suspicion.suspects) suspicion.replacedCount += 1;
  suspicion.leader = leader;
  suspicion.suspects = false;
  suspicion.clocks = newSuspicionClocks(now);
  suspicion.bundleSender = null;
  suspicion.troubledAt = now;
}

/** [CFT-T-1] Extends the waits after this replica's own stall. The time of its slow disk still counts. */
export function extendSuspicionTimers({ suspicion }: CrashState, shiftByStall: (at: Millis) => Millis): void {
  const { clocks } = suspicion;
  clocks.oldestSince = shiftByStall(clocks.oldestSince);
  clocks.idleAt = shiftByStall(clocks.idleAt);
  clocks.reportedSince = shiftByStall(clocks.reportedSince);
}

// ---- measuring: a lateness is a wait divided by the allowed wait, so work is late above 1 ---------------------------

const isDiskSlow = ({ stalls, now, parameters }: CrashState): boolean =>
  stalls.disk !== null && now - stalls.disk.at <= parameters.viewTimeoutMs;

/** [CFT-S-5] True if a slow frame is arriving from some peer. */
export const isReceivingSlowFrame = ({ suspicion, now, parameters }: CrashState): boolean =>
  [...suspicion.receivingAt.values()].some((at) => now - at <= parameters.viewTimeoutMs);

const isChainStill = ({ now, decidedAt, parameters }: CrashState): boolean =>
  now - decidedAt > parameters.viewTimeoutMs;

/** [CFT-S-4] [CFT-S-5] True if this replica's own disk or a thin link explains a wait. */
const isWaitExplained = (s: CrashState): boolean => isDiskSlow(s) || (isChainStill(s) && isReceivingSlowFrame(s));

/** [CFT-S-3] Returns the lateness of a leader's own work, or of its disk. */
function measureOwnLateness(s: CrashState, hasOpenSlots: boolean): number {
  const { now, decidedAt } = s;
  const { clocks } = s.suspicion;
  if (!hasOpenSlots && s.mempool.oldestOrderableBundle(s.chainState) === undefined) clocks.idleAt = now;
  // The followers may go on deciding while the leader's disk hangs, but the leader's unwritten blocks pile up.
  if (!isDiskSlow(s)) clocks.diskSlowSince = now;

  const work = (now - Math.max(clocks.idleAt, decidedAt)) / (patienceMs(s) + inFlightAllowanceMs(s));
  return Math.max(work, (now - clocks.diskSlowSince) / patienceMs(s));
}

/**
 * [CFT-S-4] True if this replica has lacked a block of the proposer for T. Then it cannot know whether its bundle is
 * decided. A replica that only trails a busy chain still learns that in time.
 * A block does not count as lacking if its value has arrived. Under Cheap Paxos a sick leader may be the only replica
 * that can tell of the decision, and its followers would otherwise wait for ever.
 */
function updateAndCheckLag(s: CrashState, proposer: ReplicaId): boolean {
  const { clocks } = s.suspicion;
  const reported = s.peers.get(proposer)?.status?.height ?? s.chainState.height;
  if (clocks.missingHeight <= s.chainState.height || holdsValuesUpTo(s, reported)) {
    clocks.missingHeight = reported;
    clocks.missingSince = s.now;
  }
  return s.now - clocks.missingSince > s.parameters.viewTimeoutMs;
}

/** True if this replica holds a value for every undecided slot up to this height. */
function holdsValuesUpTo({ known, chainState }: CrashState, height: Height): boolean {
  const slots = new Set([...known.values()].map(({ block }) => block.header.height));
  return [...slots].filter((slot) => slot > chainState.height && slot <= height).length >= height - chainState.height;
}

/**
 * [CFT-S-1] Times the oldest bundle that the next block could hold, and returns its lateness; 0 if there is no such
 * bundle. Call it once in a heartbeat.
 * @param proposer the replica that should order the bundle
 * @param extraMs how much longer than usual the bundle may wait
 */
export function measureOldestBundle(s: CrashState, proposer: ReplicaId, extraMs = 0): number {
  const { clocks } = s.suspicion;
  const bundle = s.mempool.oldestOrderableBundle(s.chainState);
  // The mempool returns the same object for as long as it holds the bundle.
  const isSame = bundle !== undefined && bundle === timedBundle(s);
  const lacksBlocks = updateAndCheckLag(s, proposer);
  if (!isSame || lacksBlocks || isWaitExplained(s)) clocks.oldestSince = s.now;
  clocks.oldestDigest = bundle?.digest ?? null;
  if (bundle === undefined) return 0;

  // The bundle travels to the proposer, and from there to all others.
  const allowedMs = patienceMs(s) + transferMs(batchBytes([bundle]) * s.members.length) + extraMs;
  return (s.now - clocks.oldestSince) / allowedMs;
}

function timedBundle({ suspicion, mempool }: CrashState): SignedBundle | undefined {
  const { oldestDigest } = suspicion.clocks;
  return oldestDigest === null ? undefined : mempool.get(oldestDigest);
}

// ---- a follower -----------------------------------------------------------------------------------------------------

/** [CFT-S-2] Sends the late bundle to all, so that they can test this replica's claim. */
function maybeBroadcastOldestBundle(s: CrashState): void {
  const bundle = timedBundle(s);
  if (bundle === undefined || s.now < s.suspicion.broadcastAt) return;

  s.out.sendTo('all', { kind: 'batch', epoch: s.epoch, number: 0, flight: 0, bundles: [bundle] });
  s.suspicion.broadcastAt = s.now + patienceMs(s) + transferMs(batchBytes([bundle]) * s.peers.size) / UPLINK_SHARE;
}

/** [CFT-S-3] True if the leader has suspected itself for too long, or a main that has sent this auxiliary a bundle. */
function isJoiningSuspicion(s: CrashState, leader: ReplicaId): boolean {
  const { clocks, bundleSender } = s.suspicion;
  const isReported = [leader, bundleSender].some((peer) => peer !== null && doesPeerSuspect(s, peer, leader));
  if (!isReported || isWaitExplained(s)) clocks.reportedSince = s.now;
  return s.now - clocks.reportedSince > patienceMs(s);
}

/** Returns the peer's status if it is recent and of this epoch. */
function recentStatusOf({ peers, now, epoch, parameters }: CrashState, peer: ReplicaId) {
  const { connected, heardAt, status } = peers.get(peer) ?? {};
  const isRecent = connected === true && heardAt != null && now - heardAt <= parameters.viewTimeoutMs;
  return isRecent && status?.epoch === epoch ? status : undefined;
}

/** True if the peer's recent status says that it suspects this leader. */
export function doesPeerSuspect(s: CrashState, peer: ReplicaId, leader: ReplicaId): boolean {
  const status = recentStatusOf(s, peer);
  return status?.suspects === true && status.view % s.members.length === leader;
}

// ---- the leader -----------------------------------------------------------------------------------------------------

/** [CFT-S-6] True if a majority of the others is against this leader, and it is not merely overloaded or far away. */
function mustStepDown(s: CrashState, { isDeciding }: { readonly isDeciding: boolean }): boolean {
  // The peers' statuses may still be about the time before the election.
  if (s.now - s.suspicion.clocks.leaderSince <= patienceMs(s)) return false;

  const peers = [...s.peers.keys()];
  const suspecting = peers.filter((peer) => doesPeerSuspect(s, peer, s.self));
  const against = peers.filter((peer) => suspecting.includes(peer) || recentStatusOf(s, peer)?.active === false);
  if (against.length < s.quorums.quorum) return false;
  return !isDeciding || (suspecting.length > 0 && !suspecting.some((peer) => receivesLateWorkOf(s, peer)));
}

/**
 * True if the bundle for which the peer waits seems to reach this leader. The peer repeats that bundle, so new bundles
 * prove nothing: they may only be smaller.
 */
function receivesLateWorkOf(s: CrashState, peer: ReplicaId): boolean {
  const { suspicion, mempool, now } = s;
  const isRecent = (at: Millis | undefined) => at !== undefined && now - at <= patienceMs(s);
  const redundant = suspicion.redundant.get(peer);
  if (isRecent(suspicion.receivingAt.get(peer)) || isRecent(redundant?.repeatedAt)) return true;

  const hasBacklog = (mempool.explain(s.chainState, now).oldestMs ?? 0) > s.parameters.viewTimeoutMs / 2;
  return hasBacklog && (mempool.usageBySource(peer).bundles > 0 || isRecent(redundant?.at));
}

/**
 * [CFT-S-6] Records a forwarded bundle that this replica already had, or could not take. One copy proves nothing,
 * because a client may have submitted a small bundle here too. Nor does a bundle that waits behind the late one.
 */
export function recordRedundantBundle(s: CrashState, peer: ReplicaId, bundle: SignedBundle): void {
  const { suspicion, chainState, now } = s;
  const redundant = suspicion.redundant.get(peer) ?? { digests: new Set(), at: now };
  suspicion.redundant.set(peer, redundant);
  redundant.at = now;

  const { digests } = redundant;
  const isRepeated = digests.delete(hexOf(bundle.digest));
  digests.add(hexOf(bundle.digest));
  if (digests.size > REDUNDANT_DIGESTS_MAX) digests.delete(digests.values().next().value!); // the set is not empty
  if (!isRepeated) return;

  const isDecided = bundle.sequence < chainState.nextSequence([], bundle, plus.height(chainState.height, 1));
  if (isDecided || chainState.draft([])(bundle) === null) redundant.repeatedAt = now;
}
