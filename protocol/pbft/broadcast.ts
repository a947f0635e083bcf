// The reliable broadcast of batches: sending, reports, wants, relays and passes (LANE-1 to LANE-5). lanes.ts explains
// the design. T is the view timeout, and U the least uplink of an honest member.
//
// A pass waits for this replica's relay to each peer that wants the batch. But a faulty peer could want every batch,
// and so slow every lane. Only f lanes can be withheld from an honest peer. So only the f lanes in which a peer wants
// the most bytes are *binding*: their relays leave first, and only their passes wait.
//
// A faulty owner can give a batch to one member long before the others, and that member drops the batch meanwhile. So
// each fact on which a pass rests expires: a peer's report, and a relay to that peer. A peer that says nothing gets a
// relay too, because a liar can make an honest member miss a report.
//
// A report has only the news since the last one. A frame can be lost, so each heartbeat repeats a few old entries, and
// a new connection gets all of them.

import type { Epoch, ReplicaId } from '../base/types.ts';
import { chargeBudget, hasBudgetOrSchedule, maybeYieldUplink } from '../engine/budget.ts';
import {
  baseQuorumRoundTripMs,
  connectedPeers,
  eventLoopDelayMs,
  FRAME_BYTES,
  livePeers,
  minUplinkRate,
  pathTo,
  ROUND_TRIP_MS_MAX,
  sendBatch,
  wasUplinkFull,
} from '../engine/paths.ts';
import { advanceToNextBundle, dequeueBatch, enqueueForSending, WORTHWHILE_BYTES } from '../engine/send-queue.ts';
import type { BudgetUse } from '../engine/traffic-state.ts';
import { ownWallTime } from '../engine/wall-clock.ts';
import { NAME_BYTES, NAMES_MAX } from '../wire/limits.ts';
import type { BatchName, BundleBatch, LaneReport, Verified } from '../wire/replica-messages.ts';
import {
  addBatchToLane,
  allBatches,
  batchBlocksMax,
  batchesOf,
  bufferUnconfirmedRelay,
  directBatchesOf,
  forgetMissingBatch,
  hasFreshReports,
  isBatchSettled,
  isDelayingChain,
  isOlderThanTimeouts,
  KEPT_TIMEOUTS,
  laneCreditBytes,
  laneOf,
  laneUsageOf,
  nameOf,
  stageOf,
  storeBatch,
  storeBatchInLane,
  totalBlockShareOf,
  updateLaneTimers,
} from './lanes.ts';
import type { BatchReports, HeldBatch } from './lanes-state.ts';
import { AHEAD_BLOCKS, isConnectedToQuorum, type PbftState } from './state.ts';
import { isNamedByWaitingBlock } from './waiting-blocks.ts';

/**
 * [LANE-2] The own lanes of all members together hold this many windows of blocks. A lane may always hold two blocks.
 */
const LANE_SIZE = { windowsOfAll: 4, blocksMin: 2 } as const;
/**
 * [LANE-2] A lane takes a wanted batch until it has this many shares. A passed batch has first had ordinary room at f+1
 * honest members, which have five shares each. So passed batches add less than ten shares to those five.
 */
const LANE_SHARES = { wanted: 4, passed: 15 } as const;
/** [LANE-3] The most entries of each kind that a heartbeat repeats, and the most wants in one report. */
const REPORTED_MAX = { repeated: 8, wanted: 64 } as const;
/**
 * [LANE-3] [LANE-5] In T. A member reports an unsettled batch only in the first half of the time for which it keeps the
 * batch. So a report promises the batch for the other half, and a pass trusts that promise for a shorter time.
 */
const PROMISE_TIMEOUTS = { reported: KEPT_TIMEOUTS.unsettled / 2, trusted: 8 } as const;
/** [LANE-4] An own batch that a peer still wants after this many T was probably lost on its way. */
const LOST_TIMEOUTS = 4;
/** [PACE-6] After a pause, this many paced messages may follow the first without a gap. */
const BURST = 3;

type LivePeer = { readonly peer: ReplicaId; readonly binding: readonly ReplicaId[] };
export type ReportedNames = Pick<LaneReport, 'held' | 'passed' | 'wanted'>;

/** [PACE-6] True if some member reports that its uplink was full lately. */
export const isAnyUplinkSaturated = (s: PbftState): boolean =>
  wasUplinkFull(s) || [...s.peers.values()].some(({ connected, status }) => connected && status?.report?.wasFull);

/** [PACE-6] Returns when the next message may leave, if this one costs each peer `bytes`, within this part of U. */
export function nextPacedSendAt(s: PbftState, at: number, bytes: number, part: number): number {
  const gapMs = (bytes * s.peers.size) / (part * minUplinkRate(s));
  return Math.max(Math.min(at, s.now), s.now - BURST * gapMs) + gapMs;
}

/** Returns what one batch of each lane costs a member for each peer: one frame, and two entries for each batch. */
const batchOverheadBytes = (s: PbftState): number => FRAME_BYTES + 2 * NAME_BYTES * s.members.length;

/** [LANE-1] Sends this member's waiting bundles to all, as far as its lane and the send window have room. */
export function broadcastOwnBatches(s: PbftState): void {
  const { lanes, queue, self } = s;
  const lane = laneOf(s, self);
  const blocksMax = Math.max(LANE_SIZE.blocksMin, (LANE_SIZE.windowsOfAll * s.parameters.window) / s.members.length);
  for (const bundle of s.mempool.drainNewBundles()) enqueueForSending(s, bundle);

  while (advanceToNextBundle(s) !== undefined && isConnectedToQuorum(s)) {
    const { filled, blocks } = laneUsageOf(s, directBatchesOf(s, self));
    if (blocks >= blocksMax && queue.urgent.length === 0) return;

    const isSmall = queue.waitingBytes < WORTHWHILE_BYTES;
    if (!isSmall && wasUplinkFull(s) && maybeYieldUplink(s)) return;

    const isPaced = isSmall && (blocks > 0 || isAnyUplinkSaturated(s));
    if (isPaced && !s.out.isDueOrSchedule(lane.pacedAt, s.now)) return;

    const bundles = dequeueBatch(s, filled, batchBlocksMax(s));
    if (bundles.length === 0) return;

    // The wall clock keeps the numbers rising across a restart.
    const number = Math.max(lanes.number + 1, ownWallTime(s));
    const flight = sendBatch(s, connectedPeers(s), bundles, number);
    storeBatchInLane(s, {
      name: nameOf(s, self, { number, bundles }),
      owner: self,
      signed: null,
      number,
      flight,
      bundles,
    });
    lanes.number = number;

    // Each batch costs every member a signature check, so a busy processor makes fewer.
    lane.pacedAt = nextPacedSendAt(s, lane.pacedAt, batchOverheadBytes(s), 1 / 6) + s.paths.lagMs;
  }
}

/** [LANE-11] True if the batch has had its turn. Any copy of it then counts as a relay, and nothing confirms it. */
const isBatchRetired = (s: PbftState, owner: ReplicaId, name: BatchName): boolean => laneOf(s, owner).retired.has(name);

/** [LANE-2] True if a relay may enter its lane. The followers may time a passed batch, so the primary must have it. */
function hasLaneRoomForRelay(s: PbftState, owner: ReplicaId, { passers }: BatchReports): boolean {
  const hasHonestPasser = passers.size > s.quorums.f;
  return laneUsageOf(s, batchesOf(s, owner)).filled < (hasHonestPasser ? LANE_SHARES.passed : LANE_SHARES.wanted);
}

/** [LANE-2] True if a copy from the batch's owner takes the owner's room. Otherwise that copy counts as a relay. */
const hasOwnersRoom = (s: PbftState, owner: ReplicaId, name: BatchName): boolean =>
  !isBatchRetired(s, owner, name) && laneUsageOf(s, directBatchesOf(s, owner)).filled < 1;

/**
 * [LANE-2] True if this copy of a batch is to be stored. A wanted batch always is, because its sender counts it as
 * delivered. If the batch is already here, only the owner's copy of an unconfirmed relay is of use.
 */
export function hasRoomForBatch(s: PbftState, owner: ReplicaId, name: BatchName, isRelayed: boolean): boolean {
  if (s.lanes.wants.has(name)) return true;

  const isConfirmed = (s.lanes.held.get(name)?.confirmedBy ?? null) !== null;
  return !isConfirmed && !isRelayed && hasOwnersRoom(s, owner, name);
}

/** [SHARE-1] True if an honest member holds this relayed batch, and this replica wants it and its lane has room. */
export function isMissingRelay(s: PbftState, { sender: owner, message }: Verified<BundleBatch>): boolean {
  const name = nameOf(s, owner, message);
  const reports = s.lanes.missing.get(name);
  const hasHonestHolder = reports !== undefined && reports.holders.size > s.quorums.f;
  return hasHonestHolder && s.lanes.wants.has(name) && hasLaneRoomForRelay(s, owner, reports);
}

/** [LANE-1] [LANE-11] Stores a peer's batch. Reports it too, unless it is an unconfirmed relay. */
export function onBatch(s: PbftState, signed: Verified<BundleBatch>, isRelay: boolean): void {
  const { sender: owner, message } = signed;
  const { number, bundles } = message;
  const isTooLarge = bundles.length > 1 && totalBlockShareOf(s, bundles) > batchBlocksMax(s);
  if (bundles.length === 0 || isTooLarge) return;

  const name = nameOf(s, owner, message);
  if (!hasRoomForBatch(s, owner, name, isRelay)) return;

  const batch = s.lanes.held.get(name) ?? storeBatch(s, { name, owner, signed, number, flight: 0, bundles });
  if (isRelay || !hasOwnersRoom(s, owner, name)) {
    if (!maybeConfirmRelay(s, batch)) bufferUnconfirmedRelay(s, batch);
  } else {
    addBatchToLane(s, batch, 'owner');
    addToLaneReport(s, batch);
    // The primary serves this batch first, so its owner must not blame the primary for the later ones (LANE-8).
    for (const other of batchesOf(s, owner)) if (other.number >= number) other.dueAt = null;
  }

  for (const peer of batch.wanters) if (!batch.holders.has(peer) && peer !== owner) maybeQueueRelay(s, batch, peer);
}

/** [LANE-11] If f+1 members have lately reported the relay, puts it into its lane, reports it, and returns true. */
function maybeConfirmRelay(s: PbftState, relay: HeldBatch): boolean {
  const { owner, name } = relay;
  if (!hasFreshReports(s, relay) || isBatchRetired(s, owner, name) || !hasLaneRoomForRelay(s, owner, relay))
    return false;

  addBatchToLane(s, relay, 'reports');
  addToLaneReport(s, relay);
  return true;
}

// ---- reports --------------------------------------------------------------------------------------------------------

/** Puts the batch into the next report. A pass implies that the batch is held. */
function addToLaneReport({ lanes: { pendingReport }, self }: PbftState, { name, passers, bytes }: HeldBatch): void {
  pendingReport.held.delete(name);
  (passers.has(self) ? pendingReport.passed : pendingReport.held).add(name);
  pendingReport.bytes += bytes;
}

/** [LANE-3] Removes the pending entries, and returns them for a status to all. */
export function drainLaneReport({ lanes: { pendingReport } }: PbftState): ReportedNames {
  const drainNames = (names: Set<BatchName>, max = NAMES_MAX) =>
    [...names].slice(0, max).filter((name) => names.delete(name));

  pendingReport.bytes = 0;
  return {
    held: drainNames(pendingReport.held),
    passed: drainNames(pendingReport.passed),
    wanted: drainNames(pendingReport.wanted, REPORTED_MAX.wanted),
  };
}

/** [LANE-3] Returns the batches that may be reported again, because this replica keeps them for long enough. */
const reportableBatches = (s: PbftState): HeldBatch[] =>
  allBatches(s).filter(
    (batch) =>
      batch.owner === s.self ||
      isBatchSettled(s, batch) ||
      !isOlderThanTimeouts(s, batch.at, PROMISE_TIMEOUTS.reported),
  );

/** [LANE-3] Returns all open entries, for a new connection. */
export function fullLaneReport(s: PbftState): ReportedNames {
  const batches = reportableBatches(s).slice(0, NAMES_MAX);
  const selectNames = (isPassed: boolean) =>
    batches.flatMap(({ name, passers }) => (passers.has(s.self) === isPassed ? name : []));
  return {
    held: selectNames(false),
    passed: selectNames(true),
    wanted: [...s.lanes.wants.keys()].slice(0, REPORTED_MAX.wanted),
  };
}

/**
 * [LANE-3] At each heartbeat: reports a few batches again that have been unsettled or due for a while.
 *
 * An owner takes silence about its first due batch for a loss (LANE-9), and a faulty member can make hundreds of other
 * batches wait for their turn. So the first due batches also have a turn of their own.
 */
export function retransmitLaneReport(s: PbftState): void {
  const stale = reportableBatches(s).filter(
    (batch) => isOlderThanTimeouts(s, batch.announcedAt, 1) && (batch.dueAt !== null || !isBatchSettled(s, batch)),
  );
  stale.sort((a, b) => a.announcedAt - b.announcedAt);

  const firstDue = new Set(s.members.map(({ id }) => batchesOf(s, id).find(({ dueAt }) => dueAt !== null)));
  const turns = [stale, stale.filter((batch) => firstDue.has(batch))];

  for (const batch of new Set(turns.flatMap((batches) => batches.slice(0, REPORTED_MAX.repeated)))) {
    batch.announcedAt = s.now;
    addToLaneReport(s, batch);

    // With few holders, perhaps no peer requests the batch. So its owner sends it again without a request (LANE-4).
    const isOwnAndUndecided = batch.owner === s.self && batch.openBundles.size > 0;
    const hasFewHolders = batch.holders.size < s.quorums.quorum;
    if (isOwnAndUndecided && hasFewHolders && isOlderThanTimeouts(s, batch.at, 1))
      for (const peer of livePeers(s)) if (!batch.holders.has(peer)) maybeQueueRelay(s, batch, peer);
  }
}

/** [LANE-3] Notes which batches a peer holds, has passed, and wants. `epoch` is the peer's. */
export function onLaneReport(s: PbftState, peer: ReplicaId, epoch: Epoch, { held, passed, wanted }: LaneReport): void {
  const { lanes, now } = s;
  const lane = laneOf(s, peer);

  // A peer in an earlier epoch may still drop the batch, unless the batch has outlasted that epoch here (LANE-5).
  const isReliable = (name: BatchName) => epoch >= (lanes.held.get(name)?.storedInEpoch ?? s.epoch);

  // The passes come first, because a passed batch has more room in its lane (LANE-2).
  for (const name of passed) if (isReliable(name)) trackReportedBatch(s, name, peer).passers.add(peer);

  for (const name of [...held, ...passed]) {
    const reports = trackReportedBatch(s, name, peer);
    const isMissing = lanes.missing.has(name);
    if (isMissing) reports.at = now;
    if (isReliable(name)) reports.holders.add(peer);
    reports.reportedAt.set(peer, now);
    lane.wanted.delete(name);

    const batch = lanes.held.get(name);
    if (batch !== undefined && stageOf(s, batch) === 'unconfirmed') maybeConfirmRelay(s, batch);

    // An honest member holds the batch. It is probably on its way here too, so the request waits a little (LANE-4).
    if (isMissing && hasFreshReports(s, reports))
      scheduleBatchRequest(s, name, now + s.parameters.viewTimeoutMs / 4 + eventLoopDelayMs(s));
  }

  for (const name of wanted) recordWant(s, name, peer);

  lanes.reviewAt = 0;
  s.mayPropose ||= passed.length > 0;
}

/** [LANE-4] [LANE-5] Notes that the peer lacks the batch, which cancels its report. Queues a relay if there is one. */
function recordWant(s: PbftState, name: BatchName, peer: ReplicaId): void {
  const { wanters, holders } = trackReportedBatch(s, name, peer);
  const batch = s.lanes.held.get(name);
  wanters.add(peer);
  if (peer !== batch?.owner) holders.delete(peer);

  if (batch !== undefined) maybeQueueRelay(s, batch, peer);
}

/**
 * [LANE-2] Records that the peer has named a batch, and returns the reports about that batch.
 * If the peer has named too many missing batches, evicts its oldest name.
 */
export function trackReportedBatch(s: PbftState, name: BatchName, peer: ReplicaId): BatchReports {
  const { held, missing, all } = s.lanes;
  const batch = held.get(name);
  if (batch !== undefined) return batch;

  const { namedMissing } = laneOf(s, peer);
  const [oldest = name] = namedMissing;
  namedMissing.add(name);
  if (namedMissing.size > NAMES_MAX) {
    namedMissing.delete(oldest);
    const isNamedByOthers = all.some((lane) => lane.namedMissing.has(oldest));
    if (!isNamedByOthers) forgetMissingBatch(s, oldest);
  }

  const reports = missing.get(name) ?? {
    holders: new Set(),
    passers: new Set(),
    wanters: new Set(),
    reportedAt: new Map(),
    at: s.now,
  };
  missing.set(name, reports);
  return reports;
}

/** [LANE-4] Schedules the first request for a missing batch, unless one is scheduled sooner or was already sent. */
export function scheduleBatchRequest({ lanes }: PbftState, name: BatchName, at: number): void {
  lanes.reviewAt = 0;

  const scheduled = lanes.wants.get(name);
  const isSooner = scheduled === undefined || (!scheduled.isRepeat && at < scheduled.at);
  if (isSooner) lanes.wants.set(name, { at, isRepeat: false });
}

/** Forgets which batches the peer holds and wants, because it may have restarted. */
export function forgetPeerReports(s: PbftState, peer: ReplicaId): void {
  laneOf(s, peer).wanted.clear();
  for (const { holders, passers, owner } of allBatches(s))
    if (owner !== peer && holders.delete(peer)) passers.delete(peer);
}

// ---- passes and relays ----------------------------------------------------------------------------------------------

/** [LANE-4] Queues a relay, unless a copy is on its way. */
function maybeQueueRelay(s: PbftState, batch: HeldBatch, peer: ReplicaId): void {
  const { name, flight, relayedAt } = batch;
  // The peer takes the owner's copy as a new batch. Other members can relay a settled batch, and a replay (LANE-11).
  const mayBeOld = stageOf(s, batch) !== 'spreading';
  if (batch.owner === s.self && mayBeOld) return;

  const isSent = pathTo(s, peer).unacknowledged.some((each) => each.flight === flight);
  if (!isSent && isOlderThanTimeouts(s, relayedAt.get(peer) ?? Number.NEGATIVE_INFINITY, 1))
    laneOf(s, peer).wanted.add(name);
}

const batchesWantedBy = (s: PbftState, peer: ReplicaId): HeldBatch[] =>
  [...laneOf(s, peer).wanted].map((name) => s.lanes.held.get(name)!); // a dropped batch is not wanted

/** [LANE-5] Returns the f lanes in which the peer wants the most bytes. */
function bindingLanesFor(s: PbftState, peer: ReplicaId): ReplicaId[] {
  if (laneOf(s, peer).wanted.size === 0) return [];

  const bytesByOwner = new Map<ReplicaId, number>();
  for (const { owner, bytes } of batchesWantedBy(s, peer))
    bytesByOwner.set(owner, (bytesByOwner.get(owner) ?? 0) + bytes);

  const largest = [...bytesByOwner].sort((a, b) => b[1] - a[1]).slice(0, s.quorums.f);
  return largest.map(([owner]) => owner);
}

/** [LANE-4] Returns the batch at which this holder's part of a list begins. So the rates of all holders add up. */
function firstBatchOfOwnShare({ self }: PbftState, batches: readonly HeldBatch[]): HeldBatch | undefined {
  const otherRelayers = [...(batches[0]?.holders ?? [])].filter((id) => id !== self && id !== batches[0]?.owner);
  const ownRank = otherRelayers.filter((id) => id < self).length;
  return batches[Math.floor((batches.length * ownRank) / (otherRelayers.length + 1))];
}

/**
 * [LANE-4] Relays one lost own batch out of turn, because a faulty lane can keep the binding lanes busy for ever.
 * The relay is charged as an answer. A liar can use up that part of its budget anyway, so it gains nothing.
 */
function maybeRelayLostBatch(s: PbftState, peer: ReplicaId, binding: readonly ReplicaId[]): void {
  if (binding.length === 0 || binding.includes(s.self)) return;

  const isLost = ({ owner, openBundles, relayedAt, storedAt }: HeldBatch) =>
    owner === s.self && openBundles.size > 0 && isOlderThanTimeouts(s, relayedAt.get(peer) ?? storedAt, LOST_TIMEOUTS);
  const lost = batchesWantedBy(s, peer).find(isLost);
  if (lost === undefined || !hasBudgetOrSchedule(s, peer, 'answer')) return;

  // An earlier relay was lost too.
  lost.relayedAt.delete(peer);
  sendRelay(s, peer, lost, 'answer');
}

/** [LANE-4] Sends the relays that the budget allows: first for ordered batches, and then the binding lanes in turn. */
function relayBatchesTo(s: PbftState, peer: ReplicaId, binding: readonly ReplicaId[]): void {
  maybeRelayLostBatch(s, peer, binding);

  const { wanted } = laneOf(s, peer);
  while (wanted.size > 0) {
    const batches = batchesWantedBy(s, peer);
    const blocking = batches.find((batch) => isDelayingChain(s, batch));
    const lent = batches.filter(
      (batch) => batch.isOnCredit && !isBatchSettled(s, batch) && binding.includes(batch.owner),
    );
    const urgent = blocking ?? firstBatchOfOwnShare(s, lent);

    // The chain must not wait for long, so its relays may run ahead of the budget by the credit of f lanes.
    const isUrgent =
      urgent !== undefined && hasBudgetOrSchedule(s, peer, 'urgent', blocking && s.quorums.f * laneCreditBytes(s));
    if (!isUrgent && !hasBudgetOrSchedule(s, peer, 'relay')) return;

    if (isUrgent) sendRelay(s, peer, urgent, 'urgent');
    else sendRelay(s, peer, chooseNextRelay(s, peer, batches, binding), 'relay');
  }
}

/**
 * [LANE-4] Returns the batch to relay next. The criteria, in order: not relayed before, in a binding lane, in the lane
 * that was served longest ago, unsettled, and oldest.
 */
function chooseNextRelay(
  s: PbftState,
  peer: ReplicaId,
  batches: readonly HeldBatch[],
  binding: readonly ReplicaId[],
): HeldBatch {
  const turns = [...laneOf(s, peer).servedLanes];
  const comparePriority = (a: HeldBatch, b: HeldBatch) =>
    Number(a.relayedAt.has(peer)) - Number(b.relayedAt.has(peer)) ||
    Number(binding.includes(b.owner)) - Number(binding.includes(a.owner)) ||
    turns.indexOf(a.owner) - turns.indexOf(b.owner) ||
    Number(isBatchSettled(s, a)) - Number(isBatchSettled(s, b)) ||
    a.number - b.number;

  return batches.reduce((a, b) => (comparePriority(a, b) <= 0 ? a : b));
}

/** [LANE-4] Sends a batch to a peer that wants it, and charges this part of the budget. */
function sendRelay(s: PbftState, peer: ReplicaId, batch: HeldBatch, budgetPart: BudgetUse): void {
  const { name, owner, signed, number, bundles, relayedAt } = batch;
  if (signed === null) s.out.sendTo(peer, { kind: 'batch', epoch: s.epoch, number, flight: 0, bundles });
  else s.out.resend.push({ to: peer, signed });

  // The first relay counts as delivered when the budget has paid for its bytes.
  const paidAt = chargeBudget(s, peer, budgetPart, batch.bytes);
  if (!relayedAt.has(peer) && !s.out.isDueOrSchedule(paidAt, s.now)) relayedAt.set(peer, paidAt);

  // The owner's lane has had its turn, and moves to the end.
  const { wanted, servedLanes } = laneOf(s, peer);
  wanted.delete(name);
  servedLanes.delete(owner);
  servedLanes.add(owner);
}

/** [LANE-5] True if the member has the batch: it is this replica or the owner, or its report can still be trusted. */
function isFreshHolder(s: PbftState, { owner, holders, reportedAt }: HeldBatch, member: ReplicaId): boolean {
  if (member === s.self || member === owner) return true;
  return holders.has(member) && !isOlderThanTimeouts(s, reportedAt.get(member) ?? null, PROMISE_TIMEOUTS.trusted);
}

/** [LANE-5] True if so many members hold the batch that every honest member has a reason to want it (LANE-4). */
const isFreshlyHeldByQuorum = (s: PbftState, batch: HeldBatch): boolean =>
  batch.holders.size >= s.quorums.quorum &&
  s.members.filter(({ id }) => isFreshHolder(s, batch, id)).length >= s.quorums.quorum;

/**
 * [LANE-5] Returns true if the pass of a batch that a quorum holds need not wait for this peer any longer.
 * Otherwise schedules a step for the end of the wait, or queues a relay.
 */
function isPeerServedOrSchedule(s: PbftState, batch: HeldBatch, peer: ReplicaId, isBinding: boolean): boolean {
  if (isFreshHolder(s, batch, peer)) return true;
  const quorumAt = batch.quorumAt ?? s.now;

  // Before a quorum held the batch, the peer may have dropped a relay as unwanted or unconfirmed.
  const relayedAt = batch.relayedAt.get(peer);
  const isRelayTrusted =
    relayedAt !== undefined && relayedAt >= quorumAt && !isOlderThanTimeouts(s, relayedAt, PROMISE_TIMEOUTS.trusted);
  if (isRelayTrusted) return s.out.isDueOrSchedule(relayedAt, s.now);

  const hasOpenWant = batch.wanters.has(peer) && !batch.holders.has(peer) && relayedAt === undefined;
  if (!hasOpenWant) {
    // A peer that is far behind wants no batches.
    const { height } = s.peers.get(peer)?.status ?? s.chainState;
    if (height + AHEAD_BLOCKS < s.chainState.height) return true;

    const reportMs = s.parameters.viewTimeoutMs + Math.min(ROUND_TRIP_MS_MAX, pathTo(s, peer).baseMs);
    if (!s.out.isDueOrSchedule(quorumAt + reportMs, s.now)) return false;

    // Longer silence counts as a want. The next step knows whether that want makes the lane binding.
    batch.relayedAt.delete(peer);
    recordWant(s, batch.name, peer);
    return s.out.isDueOrSchedule(s.now + 1, s.now);
  }

  if (isBinding) {
    maybeQueueRelay(s, batch, peer);
    return false;
  }

  // In any other lane the owner's copy is on its way, and the pass waits as long as the owner's copies take.
  const copiesMs = (batch.bytes * s.peers.size) / minUplinkRate(s);
  return s.out.isDueOrSchedule(quorumAt + copiesMs, s.now);
}

/**
 * [LANE-5] True if each live peer has been served since the batch last became next in its lane.
 * A pass waits for each peer only once, even if it reconnects. Otherwise two liars could take turns at wanting the
 * batch, for ever.
 */
function areAllPeersServedOrSchedule(s: PbftState, batch: HeldBatch, peers: readonly LivePeer[]): boolean {
  const { servedPeers, owner } = batch;
  for (const { peer, binding } of peers)
    if (!servedPeers.has(peer) && isPeerServedOrSchedule(s, batch, peer, binding.includes(owner)))
      servedPeers.add(peer);

  return peers.every(({ peer }) => servedPeers.has(peer));
}

/** [LANE-5] Passes the batches of one lane. Returns true if the lane waits for reports. */
function passReadyBatches(s: PbftState, owner: ReplicaId, peers: readonly LivePeer[], slowMs: number): boolean {
  const lane = laneOf(s, owner);
  const isPassDueOrSchedule = (batch: HeldBatch) =>
    areAllPeersServedOrSchedule(s, batch, peers) &&
    // Many tiny batches would fill the uplinks with reports, so their passes are paced (PACE-6).
    (batch.bytes >= WORTHWHILE_BYTES || !isAnyUplinkSaturated(s) || s.out.isDueOrSchedule(lane.pacedAt, s.now));

  // Passes keep the order of the lane, because a bundle often needs the one before it.
  let isNextInLane = true;
  let credit = s.now < lane.creditAt ? 0 : laneCreditBytes(s) / 2;
  let awaitsReports = false;

  for (const batch of batchesOf(s, owner)) {
    if (batch.quorumAt === null && isFreshlyHeldByQuorum(s, batch)) batch.quorumAt = s.now;

    if (!batch.passers.has(s.self)) {
      const hasHonestPasser = batch.passers.size > s.quorums.f;
      const isHeldByQuorum = batch.quorumAt !== null;
      // An owner can put batches before this one, until the served peers have dropped it.
      if (!isNextInLane) batch.servedPeers.clear();
      if (!hasHonestPasser && isHeldByQuorum) isNextInLane &&= isPassDueOrSchedule(batch);
      if (hasHonestPasser || (isHeldByQuorum && isNextInLane)) markBatchPassed(s, batch);
    }

    // The lane depends on reports if it exceeds its credit, or if the primary is slow to order a batch on credit.
    const isUnordered = batch.openBundles.size > 0 && batch.orderedAt === null;
    if (isUnordered || !isBatchSettled(s, batch)) credit -= batch.bytes;
    awaitsReports ||= credit < 0 || (isUnordered && s.out.isDueOrSchedule(batch.announcedAt + slowMs, s.now));
  }

  return awaitsReports;
}

/** [LANE-5] Records this replica's pass, and puts it into the next report. */
function markBatchPassed(s: PbftState, batch: HeldBatch): void {
  const lane = laneOf(s, batch.owner);
  lane.pacedAt = nextPacedSendAt(s, lane.pacedAt, batchOverheadBytes(s), 1 / 2);

  // The pass is a report too, so the batch must be kept as long as a new one (LANE-3).
  batch.at = s.now;
  batch.passers.add(s.self);
  addToLaneReport(s, batch);
  s.mayPropose = true;
}

/** [LANE-4] Puts the due requests for missing batches into the next report. A request ends with its reason. */
function queueDueBatchRequests(s: PbftState): void {
  const { lanes, now } = s;

  // A replica that is far behind needs its part of the peers' budgets for blocks.
  const isNear = lanes.wants.size > 0 && s.catchUp.trustedHeight(s) <= s.chainState.height + AHEAD_BLOCKS;
  if (!isNear) return;

  for (const [name, { at }] of lanes.wants) {
    if (!s.out.isDueOrSchedule(at, now)) continue;

    const reports = lanes.missing.get(name);
    const hasReason = isNamedByWaitingBlock(s, name) || (reports !== undefined && hasFreshReports(s, reports));
    if (hasReason) {
      lanes.wants.set(name, { at: now + s.parameters.viewTimeoutMs, isRepeat: true });
      lanes.pendingReport.wanted.add(name);
    } else {
      lanes.wants.delete(name);
      lanes.pendingReport.wanted.delete(name);
    }
  }
}

/** Wants, relays and passes batches. [LANE-3] Returns true if a status should leave now, before its heartbeat. */
export function advanceBatchBroadcast(s: PbftState): boolean {
  const { lanes, now } = s;
  const { pendingReport } = lanes;
  lanes.reviews += 1;
  queueDueBatchRequests(s);

  const peers = livePeers(s).map((peer) => ({ peer, binding: bindingLanesFor(s, peer) }));
  // The primary proposes a batch within `slowMs`, if the lane's credit covers that batch.
  const slowMs = s.parameters.viewTimeoutMs / 8 + 2 * baseQuorumRoundTripMs(s) + eventLoopDelayMs(s);
  const waitingLanes = s.members.filter(({ id }) => passReadyBatches(s, id, peers, slowMs));
  for (const { peer, binding } of peers) relayBatchesTo(s, peer, binding);
  updateLaneTimers(s);

  lanes.awaitsReports = waitingLanes.length > 0;
  const isAwaited = lanes.awaitsReports && pendingReport.held.size + pendingReport.passed.size > 0;
  if (!isAwaited && pendingReport.wanted.size === 0) return false;

  // Beside the bytes of large batches, a status costs little.
  const isCheap = pendingReport.bytes >= WORTHWHILE_BYTES * s.members.length && !wasUplinkFull(s);
  return isCheap || s.out.isDueOrSchedule(lanes.nextReportAt, now);
}
