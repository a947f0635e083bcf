// Lanes: how bundles reach all members before they are ordered, and when the primary owes them (LANE-1 to LANE-11). A
// bundle is a client's signed list of transactions. T is the view timeout, and U the least uplink of an honest member.
//
// Each member sends its users' bundles to all members, in *batches*. Its batches are its *lane*. A proposal only names
// batches, so the primary's duty does not grow with the load (Amir et al., Prime, IEEE TDSC 2011).
//
// A faulty member can give a batch to some members only. So batches spread by reliable broadcast (Bracha, Information
// and Computation 1987). Its messages are the reports in the statuses, which name the batches by their hashes:
//
//   held ──a quorum holds it, and every peer has it or has been sent it──▶ passed
//        ──f+1 members have passed it───────────────────────────────────▶ passed ──a quorum has passed it──▶ settled
//
// A member that lacks a batch *wants* it, and each holder then relays it within the budget (engine/budget.ts). So a
// withheld lane settles no faster than its victims get it. All honest members have a settled batch, or soon will.
//
// That needs true passes, or blocks would be ordered faster than a member can get them, and the primary would get the
// blame. So a member never refuses a relay that it wants, and keeps each batch well beyond its last report. A pass relies
// only on a fresh report or a fresh relay. If the lanes fail all the same, a signed change still gets through, because
// the primary proposes it without them (propose.ts). So the operators can always remove a member.
//
// Settling takes two more message delays. So each lane has a *credit*: a few bytes that are ordered at once. A light
// load stays within the credit, and a receipt takes four delays.
//
// The first settled batches of each lane are *due*, and every follower times them (suspicion.ts). If one honest
// follower sees a batch settled, f+1 honest members have passed it, and so the primary soon sees it settled too. So a
// censored member need not complain, and a liar cannot make an honest primary late.
//
// A signature shows who made a batch, but not when. A faulty primary can name an old batch in a proposal, and relay it.
// In a lane that batch would take room, and would settle ahead of the due batches. So a relay is *unconfirmed* until
// its owner sends it directly, or f+1 members have lately reported it. Until then the relay stays outside the lane, is
// in no report, and only serves to rebuild blocks. The liars and one late honest report are f+1 too, so a lane also
// remembers the batches that it has *retired*. No timer could replace these rules, because a timer cannot tell a faulty
// primary from a slow lane.
//
// Invariants:
//   - Agreement does not depend on lanes, because a follower votes only for a block whose bundles it has.
//   - A batch bears its owner's signature, also as a relay. Only the batches that the owner has sent directly take the
//     owner's room. So a member can fill only its own lane.
//   - A batch is due at a replica only once, unless that replica restarts or has since retired thousands of others.
//   - Lanes do not depend on the view, and are in memory only. After a restart the peers report their batches again.
//   - Lateness sends no batch. A batch travels again only to a member that lacks it. Its bundles leave in a new batch
//     only if their owner has dropped it, or has found it stuck or lost (LANE-9).
//
// Example: of four members, node-3 sends 200 kB to all but node-2, which is more than the credit. node-2 hears that
// node-0 and node-1 hold the batch, and wants it. They relay it, and pass it. Only then does the primary propose it.
//
// This file has the store and the clock. broadcast.ts has the reports and relays, propose.ts the primary's choice, and
// compact-block.ts the follower's check. lanes-state.ts has the data, and the stages of a batch.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { LayoutWriter } from '../base/layout.ts';
import { hexOf, plus, type ReplicaId } from '../base/types.ts';
import { hasExpired, type SignedBundle } from '../chain/bundle.ts';
import { memoryCostOf } from '../engine/mempool-limits.ts';
import { batchBytes, livePeers, minUplinkRate } from '../engine/paths.ts';
import { blockShareOf, enqueueForSending, peerQuotaFraction } from '../engine/send-queue.ts';
import { decodeControl } from '../epoch/control.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { judgeAuthority, judgeControl } from '../epoch/successor.ts';
import { controlIn } from '../verify/epoch-chain.ts';
import { NAME_BYTES } from '../wire/limits.ts';
import type { BatchName, BundleBatch } from '../wire/replica-messages.ts';
import type { BatchReports, BatchStage, HeldBatch, Lane } from './lanes-state.ts';
import type { PbftState } from './state.ts';

/**
 * [LANE-9] In T: for how long later batches may build on a stuck one, it is proposed, and it is kept. Members find a
 * batch stuck at different times, so each step leaves a margin.
 */
export const STUCK_TIMEOUTS = { expected: 2, proposed: 4, kept: 6 } as const;
/** [LANE-9] A batch that has been due for this many T counts as stuck, because the other members may have lost it. */
const DUE_TIMEOUTS_MAX = 60;
/** [LANE-2] In T: how long a batch is kept when it is decided and settled, when it is only decided, and otherwise. */
export const KEPT_TIMEOUTS = { done: 2, decided: 8, unsettled: 20 } as const;
/** [LANE-2] All lanes together have at most this many unsettled batches, because each batch costs reports. */
const UNSETTLED_MAX = 1024;
/** [LANE-11] The unconfirmed relays of each lane may fill this many shares. */
const UNCONFIRMED_SHARES = 2;
/**
 * [LANE-11] Each lane remembers this many retired batches. To push them out, a client needs longer than it takes the
 * honest members to pass a replay around, each within the time for which a report is fresh.
 */
const RETIRED_MAX = 8_192;
/**
 * [LANE-11] In T: for how long a report of a missing batch helps to confirm it, and to settle it. The second time is
 * shorter, so that the primary can still confirm a batch that has settled at a follower.
 */
const FRESH_TIMEOUTS = { confirms: 20, settles: 10 } as const;
/** [LANE-6] A lane that has held up a block has no credit for this many times f times the block's wait, up to 120 T. */
const NO_CREDIT = { factor: 12, timeoutsMax: 120 } as const;

export const laneOf = (s: PbftState, member: ReplicaId): Lane => s.lanes.all[member]!; // each member has one

/** Returns the member's batches that are undecided or unsettled, in their order. */
export const batchesOf = (s: PbftState, member: ReplicaId): HeldBatch[] =>
  laneOf(s, member).names.map((name) => s.lanes.held.get(name)!); // a lane names only held batches

/** [LANE-11] Returns the unconfirmed relays of the member's batches, oldest first. */
export const unconfirmedRelaysOf = (s: PbftState, member: ReplicaId): HeldBatch[] =>
  [...laneOf(s, member).unconfirmed].map((name) => s.lanes.held.get(name)!); // as in the lane

export const allBatches = (s: PbftState): HeldBatch[] => s.members.flatMap(({ id }) => batchesOf(s, id));

export const isBatchSettled = (s: PbftState, { passers }: BatchReports): boolean => passers.size >= s.quorums.quorum;

export function stageOf(s: PbftState, batch: HeldBatch): BatchStage {
  if (batch.confirmedBy === null) return 'unconfirmed';
  if (!isBatchSettled(s, batch)) return 'spreading';
  if (batch.openBundles.size === 0) return 'finished';
  if (batch.stuckAt !== null) return 'stuck';
  return batch.dueAt === null ? 'queued' : 'due';
}

/** True if more than this many T have passed since the time. False for null. */
export const isOlderThanTimeouts = (s: PbftState, at: number | null, timeouts: number): boolean =>
  at !== null && s.now - at > timeouts * s.parameters.viewTimeoutMs;

/** [LANE-11] True if an honest member has lately reported the batch. */
export const hasFreshReports = (s: PbftState, { reportedAt }: BatchReports): boolean =>
  [...reportedAt.values()].filter((at) => !isOlderThanTimeouts(s, at, FRESH_TIMEOUTS.confirms)).length > s.quorums.f;

/** [LANE-6] Returns the credit K in bytes: a quarter of U relays K bytes of f lanes to f members in T. */
export const laneCreditBytes = (s: PbftState): number =>
  (minUplinkRate(s) * s.parameters.viewTimeoutMs) / 4 / s.quorums.f ** 2;

/** [LANE-8] Returns the blocks of each lane that are due. All lanes together fill half a window. */
const dueBlocksPerLane = (s: PbftState): number => s.parameters.window / s.members.length / 2;

/** [LANE-1] Returns the largest share of a block that a batch of several bundles may take. */
export const batchBlocksMax = (s: PbftState): number => Math.min(1 / 2, dueBlocksPerLane(s));

/** [SHARE-1] Returns how many batches have been in the member's lane for longer than T. */
export const countOldBatches = (s: PbftState, owner: ReplicaId): number =>
  batchesOf(s, owner).filter(({ at }) => isOlderThanTimeouts(s, at, 1)).length;

/** True if a proposal has named the batch, and has been undecided for half the allowance. */
export const isDelayingChain = (s: PbftState, { orderedAt }: HeldBatch): boolean =>
  orderedAt !== null && s.now - orderedAt > s.suspicion.allowedMs / 2;

/** [LANE-1] Returns the batch's name. It covers the signatures, because a client can sign one bundle twice. */
export function nameOf(
  { sha256 }: Pick<PbftState, 'sha256'>,
  owner: ReplicaId,
  { number, bundles }: Pick<BundleBatch, 'number' | 'bundles'>,
): BatchName {
  const layout = new LayoutWriter(16 + 96 * bundles.length).u64(owner).u64(number);
  for (const { digest, signature } of bundles) layout.bytes(digest, 32).bytes(signature, 64);
  return toHex(sha256(layout.done()).subarray(0, NAME_BYTES));
}

/** [LANE-2] Returns the batches that take their owner's room in its lane. */
export const directBatchesOf = (s: PbftState, owner: ReplicaId): HeldBatch[] =>
  batchesOf(s, owner).filter(({ confirmedBy }) => confirmedBy === 'owner');

/** [LANE-2] Returns the part of a lane's share that these batches fill, and the blocks that the orderable ones fill. */
export function laneUsageOf(s: PbftState, batches: readonly HeldBatch[]): { filled: number; blocks: number } {
  const used = { bundles: 0, cost: 0, unsettled: 0, blocks: 0 };
  for (const batch of batches) {
    used.bundles += batch.bundles.length;
    used.cost += batch.cost;
    if (!isBatchSettled(s, batch)) used.unsettled += 1;
    if (batch.openBundles.size > 0 && batch.stuckAt === null) used.blocks += batch.blocks;
  }

  const filled = Math.max(peerQuotaFraction(s, used), (used.unsettled * s.members.length) / UNSETTLED_MAX);
  return { filled, blocks: used.blocks };
}

export const totalBlockShareOf = (s: PbftState, bundles: readonly SignedBundle[]): number =>
  bundles.reduce((sum, bundle) => sum + blockShareOf(s, bundle), 0);

type BatchFields = Pick<HeldBatch, 'name' | 'owner' | 'signed' | 'number' | 'flight' | 'bundles'>;

/** [LANE-1] Stores a batch that comes from its owner, and puts it into the owner's lane. */
export function storeBatchInLane(s: PbftState, fields: BatchFields): void {
  addBatchToLane(s, storeBatch(s, fields), 'owner');
}

/** Stores a batch outside its lane, with the reports that came before it. */
export function storeBatch(s: PbftState, fields: BatchFields): HeldBatch {
  const { lanes, now } = s;
  const { name, owner, signed, number, flight, bundles } = fields;
  const earlierReports = lanes.missing.get(name);
  const cost = bundles.reduce((sum, bundle) => sum + memoryCostOf(bundle), 0);

  const batch: HeldBatch = {
    name,
    owner,
    signed,
    number,
    flight,
    bundles,
    confirmedBy: null,
    holders: new Set(earlierReports?.holders),
    passers: new Set(earlierReports?.passers),
    wanters: new Set(earlierReports?.wanters),
    reportedAt: new Map(earlierReports?.reportedAt),
    at: now,
    bytes: batchBytes(bundles),
    cost,
    surplus: { bundles: bundles.length, cost },
    blocks: totalBlockShareOf(s, bundles),
    openBundles: new Map(bundles.map(({ digest }, index) => [hexOf(digest), index])),
    owedBundles: null,
    relayedAt: new Map(),
    servedPeers: new Set(),
    storedInEpoch: s.epoch,
    storedAt: now,
    announcedAt: now,
    quorumAt: null,
    orderedAt: null,
    dueAt: null,
    stuckAt: null,
    isOnCredit: false,
  };

  if (earlierReports !== undefined) forgetMissingBatch(s, name);
  lanes.held.set(name, batch);
  lanes.reviewAt = 0;
  return batch;
}

/** [LANE-1] Puts a stored batch into its owner's lane. The owner counts as having passed it. */
export function addBatchToLane(s: PbftState, batch: HeldBatch, confirmedBy: 'owner' | 'reports'): void {
  const { lanes } = s;
  const { name, owner, number } = batch;
  batch.confirmedBy = confirmedBy;

  // [LANE-11] A member whose pass is old may have dropped the batch, which would then be due here alone.
  for (const [peer, at] of batch.reportedAt)
    if (isOlderThanTimeouts(s, at, FRESH_TIMEOUTS.settles)) batch.passers.delete(peer);
  batch.holders.add(owner).add(s.self);
  batch.passers.add(owner);

  // A report follows, so even an old relay must be kept as long as a new batch (LANE-3).
  batch.announcedAt = s.now;
  if (!batch.isOnCredit) batch.at = s.now;

  const isLater = (other: HeldBatch) => other.number > number || (other.number === number && other.name > name);
  const later = batchesOf(s, owner).filter(isLater);
  const { names, unconfirmed } = laneOf(s, owner);
  names.splice(names.length - later.length, 0, name);
  unconfirmed.delete(name);

  closeUnorderableBundles(s, batch);
  lanes.reviewAt = 0;
  s.mayPropose = true;
}

/**
 * [LANE-11] Keeps a stored relay as unconfirmed. Older ones make room, so that replays cannot keep out the relay that
 * an honest proposal needs. Relays that a block has used go last, because they record the lane's credit. The relays
 * that the primary's waiting blocks name go just before those.
 */
export function bufferUnconfirmedRelay(s: PbftState, batch: HeldBatch): void {
  const worthOf = ({ name, isOnCredit }: HeldBatch) => (isOnCredit ? 2 : Number(s.view.namedByPrimary.has(name)));
  const older = unconfirmedRelaysOf(s, batch.owner).sort((a, b) => worthOf(a) - worthOf(b));
  laneOf(s, batch.owner).unconfirmed.add(batch.name);

  const used = { bundles: 0, cost: 0 };
  for (const each of older.toReversed()) {
    used.bundles += each.bundles.length;
    used.cost += each.cost;
    if (peerQuotaFraction(s, used) > UNCONFIRMED_SHARES) evictBatch(s, each);
  }
}

export function forgetMissingBatch({ lanes }: PbftState, name: BatchName): void {
  lanes.missing.delete(name);
  lanes.wants.delete(name);
  lanes.pendingReport.wanted.delete(name);
  for (const { namedMissing } of lanes.all) namedMissing.delete(name);
}

/** [LANE-6] Notes that a proposal names the batch. */
export function markBatchProposed(s: PbftState, batch: HeldBatch): void {
  batch.orderedAt = s.now;
  batch.isOnCredit = !isBatchSettled(s, batch);
}

/** [LANE-6] Notes that the batch's block is decided or discarded. A lane that has held it up loses its credit. */
export function releaseProposedBatch(s: PbftState, batch: HeldBatch): void {
  const hasDelayedBlock = batch.isOnCredit && batch.wanters.size > 0 && isDelayingChain(s, batch);
  if (hasDelayedBlock) {
    const lane = laneOf(s, batch.owner);
    const penaltyMs = NO_CREDIT.factor * s.quorums.f * (s.now - (batch.orderedAt ?? s.now));
    const penaltyMsMax = NO_CREDIT.timeoutsMax * s.parameters.viewTimeoutMs;
    lane.creditAt = Math.max(lane.creditAt, s.now + Math.min(penaltyMs, penaltyMsMax));
  }

  batch.orderedAt = null;
  // A dropped batch gives its credit back. The primary must not drop it before the followers, which got it later.
  if (batch.isOnCredit) batch.at = s.now;
}

/**
 * [LANE-11] Notes that the accepted blocks are discarded. Unconfirmed relays give their credit back, so that the
 * replays of one primary cost the next primary nothing.
 */
export function releaseAllProposedBatches(s: PbftState): void {
  for (const batch of allBatches(s)) releaseProposedBatch(s, batch);
  for (const { id } of s.members)
    for (const relay of unconfirmedRelaysOf(s, id)) {
      relay.orderedAt = null;
      relay.isOnCredit = false;
    }
}

/** Closes the bundles of a decided block in every batch. */
export function closeDecidedBundles(s: PbftState, bundles: readonly SignedBundle[]): void {
  const decided = new Set(bundles.map(({ digest }) => hexOf(digest)));
  for (const digest of decided) s.view.proposedBundles.delete(digest);

  // Many batches can hold one bundle, and its decision counts for only one of them.
  const uncounted = new Set(decided);
  for (const batch of allBatches(s))
    for (const [digest, index] of batch.openBundles) {
      if (!decided.has(digest)) continue;
      batch.openBundles.delete(digest);
      releaseProposedBatch(s, batch);

      if (!uncounted.delete(digest)) continue;
      batch.surplus.bundles -= 1;
      batch.surplus.cost -= memoryCostOf(batch.bundles[index]!); // an index of the batch
    }

  for (const { id } of s.members)
    for (const relay of unconfirmedRelaysOf(s, id))
      for (const digest of relay.openBundles.keys())
        if (decided.has(digest) && relay.openBundles.delete(digest)) relay.orderedAt = null;

  updateLaneTimers(s);
}

/**
 * [LANE-9] Closes the bundles that no block can ever hold: they are expired, or will be before their number is free.
 */
function closeUnorderableBundles({ chainState, queue }: PbftState, { openBundles, bundles }: HeldBatch): void {
  for (const [digest, index] of openBundles) {
    const bundle = bundles[index]!; // an index of the batch
    const isSequenceUsed = bundle.sequence < chainState.nextSequence([], bundle, bundle.validUntil);
    if (!isSequenceUsed && !hasExpired(bundle, chainState.head.header)) continue;

    openBundles.delete(digest);
    queue.sent.delete(digest);
  }
}

/** [LANE-8] Starts the clocks of the due batches. A batch that is settled and decided leaves its lane. */
export function updateLaneTimers(s: PbftState): void {
  const { lanes, now } = s;
  lanes.dueSince = null;

  for (const { id } of s.members) {
    let blocks = 0;
    for (const batch of batchesOf(s, id)) {
      const stage = stageOf(s, batch);
      if (stage === 'finished') finishBatch(s, batch);

      // The first waiting batch is always due. The next ones are due as far as they fit the lane's part of a window.
      const isWaiting = stage === 'queued' || stage === 'due';
      const isDue = isWaiting && (blocks === 0 || blocks + batch.blocks <= dueBlocksPerLane(s));
      if (isWaiting) blocks += batch.blocks;

      // One bundle can exceed the lane's part of a window, and then needs several windows.
      if (isDue) batch.dueAt ??= now + s.suspicion.allowedMs * Math.max(0, batch.blocks / dueBlocksPerLane(s) / 2 - 1);
      else batch.dueAt = null;
      if (batch.dueAt !== null) lanes.dueSince = Math.min(lanes.dueSince ?? now, batch.dueAt);
    }
  }
}

/**
 * [LANE-2] Takes a settled batch with nothing left to order out of its lane. Expired or repeated bundles get here as
 * fast as their owner can send them, so the store keeps only one share of such surplus.
 */
function finishBatch(s: PbftState, batch: HeldBatch): void {
  removeBatchFromLane(s, batch);
  if (batch.surplus.bundles === 0) return;

  const { finished, surplus } = laneOf(s, batch.owner);
  surplus.bundles += batch.surplus.bundles;
  surplus.cost += batch.surplus.cost;
  for (const oldest of finished) {
    if (peerQuotaFraction(s, surplus) <= 1) break;
    evictBatch(s, s.lanes.held.get(oldest)!); // `evictBatch` removes the name
  }
  finished.add(batch.name);
}

/** [LANE-2] [LANE-9] At each heartbeat: finds the stuck batches, and forgets those that nobody needs. */
export function sweepLanes(s: PbftState): void {
  const { lanes } = s;
  lanes.reviewAt = 0;

  // To a replica that is behind, valid bundles look too early. So only a replica that has caught up judges them.
  const isCaughtUp = s.catchUp.trustedHeight(s) <= s.chainState.height + s.parameters.window;
  if (isCaughtUp) {
    for (const { id } of s.members) markStuckBatches(s, id);
    markLostBatchesStuck(s);
  }

  for (const [name, { at }] of lanes.missing)
    if (isOlderThanTimeouts(s, at, KEPT_TIMEOUTS.unsettled)) forgetMissingBatch(s, name);

  for (const batch of lanes.held.values()) {
    if (isOlderThanTimeouts(s, batch.announcedAt, 1)) closeUnorderableBundles(s, batch);
    const stage = stageOf(s, batch);
    if (stage === 'spreading' && isBatchInTransit(s, batch)) batch.at = s.now;
    if (!isBatchExpired(s, batch)) continue;

    if (stage === 'stuck') retireBatch(s, batch);
    evictBatch(s, batch);
  }

  requeueParkedBundles(s);
  updateLaneTimers(s);
}

/** [LANE-11] Remembers that the batch has had its turn. Unless it is lost, every honest member retires it too. */
function retireBatch(s: PbftState, { owner, name }: HeldBatch): void {
  const { retired } = laneOf(s, owner);
  const [oldest = name] = retired;
  if (retired.add(name).size > RETIRED_MAX) retired.delete(oldest);
}

/** Returns the number of undecided bundles before this one in its session. */
const sequenceGapBefore = ({ chainState }: PbftState, bundle: SignedBundle): number =>
  bundle.sequence - chainState.nextSequence([], bundle, plus.height(chainState.height, 1));

/**
 * [LANE-9] Sends the parked bundles again that a block could hold, or whose gap has halved.
 *
 * A client may spread its session over the lanes. If each bundle waited for its turn, that session would advance by one
 * bundle in a round, and its new bundles would get stuck too. With the halving it doubles its pace in each round.
 * A gap is below 4,096, so closing it slowly earns a client at most 12 more copies.
 */
function requeueParkedBundles(s: PbftState): void {
  const tryDraftBundle = startBundleDraft(s);
  for (const [digest, { bundle, at, gap }] of s.lanes.parked) {
    const isPooled = s.mempool.has(bundle.digest);
    const hasTurn = isPooled && isOlderThanTimeouts(s, at, STUCK_TIMEOUTS.expected) && tryDraftBundle(bundle);
    const hasGapHalved =
      gap > 0 && isOlderThanTimeouts(s, at, STUCK_TIMEOUTS.proposed) && sequenceGapBefore(s, bundle) <= gap / 2;
    if (isPooled && !hasTurn && !hasGapHalved) continue;

    s.lanes.parked.delete(digest);
    s.queue.sent.delete(digest);
    if (isPooled) enqueueForSending(s, bundle);
  }
}

/** Returns a function that adds a bundle to a draft of the next blocks, and returns true if the bundle is valid. */
function startBundleDraft({ chainState, mempool }: PbftState): (bundle: SignedBundle) => boolean {
  const tryAddBundle = chainState.draft([], { isOneBlock: false });
  return (bundle) => !mempool.isPaused(bundle) && tryAddBundle(bundle) === null;
}

/** [LANE-9] Tries the due batches of a lane against the chain state. A batch without an orderable bundle is stuck. */
function markStuckBatches(s: PbftState, owner: ReplicaId): void {
  const tryDraftBundle = startBundleDraft(s);
  for (const batch of batchesOf(s, owner)) {
    const { openBundles, bundles, stuckAt, dueAt } = batch;
    const isStuck = stuckAt !== null;

    // A batch that got stuck lately still enters the draft, because later batches may build on it.
    const isExpected = isStuck ? !isOlderThanTimeouts(s, stuckAt, STUCK_TIMEOUTS.expected) : dueAt !== null;
    if (!isExpected) continue;

    // A bundle that becomes orderable later is not owed. Otherwise its client could keep the clock running.
    const candidates = [...openBundles].filter(([digest]) => isStuck || (batch.owedBundles?.includes(digest) ?? true));
    batch.owedBundles = candidates.flatMap(([digest, index]) => (tryDraftBundle(bundles[index]!) ? digest : []));

    if (!isStuck && (batch.owedBundles.length === 0 || isOlderThanTimeouts(s, dueAt, DUE_TIMEOUTS_MAX)))
      markBatchStuck(s, batch);
  }
}

/**
 * [LANE-9] Gives up the own settled batches that the peers have lost, so that their bundles leave again.
 *
 * In an outage a batch can settle at its owner alone. The peers then drop it, none wants it, and its owner may not
 * relay it (LANE-11). A peer repeats the report of a lane's first due batch about once in T (LANE-3), so its silence
 * shows the loss. Silence about a queued batch shows nothing, but a wait for its turn would cost another T for each.
 */
function markLostBatchesStuck(s: PbftState): void {
  const { lanes, peers } = s;
  const waiting = batchesOf(s, s.self).filter((batch) => ['due', 'queued'].includes(stageOf(s, batch)));
  const [first] = waiting;
  if (first?.name !== lanes.firstOwnDue?.name)
    lanes.firstOwnDue =
      first === undefined ? null : { name: first.name, height: s.chainState.height, reachedAt: new Map() };
  if (first === undefined || lanes.firstOwnDue === null) return;

  // At a peer that is behind, an earlier batch may still be due. One that catches up or returns gets T to report.
  const { height, reachedAt } = lanes.firstOwnDue;
  const heightOf = (peer: ReplicaId) => peers.get(peer)?.status?.height ?? -1;
  const reached = livePeers(s).filter((peer) => heightOf(peer) >= height);
  for (const peer of reachedAt.keys()) if (!reached.includes(peer)) reachedAt.delete(peer);
  for (const peer of reached) if (!reachedAt.has(peer)) reachedAt.set(peer, s.now);

  // A peer that is ahead may have decided the batch.
  const witnesses = [...reachedAt].flatMap(([peer, at]) =>
    isOlderThanTimeouts(s, Math.max(at, lanes.excusedUntil), 1) && heightOf(peer) <= s.chainState.height ? peer : [],
  );

  // A report promises the batch only for this long (LANE-3).
  const isLost = ({ reportedAt, storedAt }: HeldBatch): boolean =>
    witnesses.filter((peer) => isOlderThanTimeouts(s, reportedAt.get(peer) ?? storedAt, FRESH_TIMEOUTS.settles))
      .length > s.quorums.f;

  if (isLost(first)) for (const batch of waiting.filter(isLost)) markBatchStuck(s, batch);
}

/** True if the batch has been stored for as long as its state requires. */
function isBatchExpired(s: PbftState, batch: HeldBatch): boolean {
  const { at, openBundles, stuckAt } = batch;
  const isDecided = openBundles.size === 0;

  if (!isBatchSettled(s, batch))
    return isOlderThanTimeouts(s, at, isDecided ? KEPT_TIMEOUTS.decided : KEPT_TIMEOUTS.unsettled);
  return isDecided
    ? isOlderThanTimeouts(s, at, KEPT_TIMEOUTS.done)
    : isOlderThanTimeouts(s, stuckAt, STUCK_TIMEOUTS.kept);
}

/** True if an unsettled batch is still spreading, so that it must not expire. */
function isBatchInTransit(s: PbftState, batch: HeldBatch): boolean {
  const { name, openBundles, flight } = batch;

  // After a partition, the followers still need the batches of this primary's open proposals.
  const isInOwnProposal = s.view.leading && batch.orderedAt !== null && openBundles.size > 0;
  if (isInOwnProposal || s.paths.missingAcks.has(flight)) return true;

  // Liars can delay the others' passes for long, and those passes rely on this one. A passed batch needs no credit.
  // An owner is exempt: it must relay an old batch that has few holders (LANE-4).
  const hasPassed = batch.owner !== s.self && batch.passers.has(s.self);
  if (hasPassed && openBundles.size > 0 && isAwaitingHonestPass(s, batch)) return true;

  // Liars must not keep a lane's credit here, by a want or by a late pass, while the primary gets that credit back.
  if (batch.isOnCredit) return false;

  const awaitsOwnPass = batch.quorumAt !== null && !batch.passers.has(s.self);
  return awaitsOwnPass || s.members.some(({ id }) => laneOf(s, id).wanted.has(name) && !batch.relayedAt.has(id));
}

/** [LANE-2] True if an honest member has lately reported the batch, and has not passed it yet. */
function isAwaitingHonestPass(s: PbftState, { reportedAt, passers }: HeldBatch): boolean {
  const waiting = [...reportedAt].filter(
    ([peer, at]) => !passers.has(peer) && !isOlderThanTimeouts(s, at, FRESH_TIMEOUTS.confirms),
  );
  return waiting.length > s.quorums.f;
}

/** [LANE-9] Ends the batch's clock for good. Its owner parks the bundles, to send them again later. */
function markBatchStuck(s: PbftState, batch: HeldBatch): void {
  batch.stuckAt = s.now;
  if (batch.owner !== s.self) return;

  for (const [digest, index] of batch.openBundles) {
    const bundle = batch.bundles[index]!; // an index of the batch
    s.lanes.parked.set(digest, { bundle, at: s.now, gap: sequenceGapBefore(s, bundle) });
  }
}

/**
 * [EPO-15] After a single-operator change, drops the batches that this epoch would not have taken as they are:
 * - A batch under a replaced key cannot be relayed, so its owner sends the bundles again.
 * - A change that did not fit the previous epoch may have arrived unchecked. If it is forged, drafts would verify it
 *   again and again, and peers would refuse the batch. A valid batch returns as a relay, if other members hold it.
 */
export function dropOutdatedBatches(s: PbftState, previous: EpochDocument): void {
  const { document } = s.chainState;
  const needsCheck = (bundle: SignedBundle) => {
    const transaction = controlIn([bundle]);
    const control = transaction && decodeControl(s.sha256, transaction);
    if (control === null || 'refused' in control) return false;
    return judgeAuthority(document, control, null) === null && 'refused' in judgeControl(previous, control, null);
  };

  for (const batch of s.lanes.held.values()) {
    // A single-operator change keeps the members and their numbers.
    const hasNewKey = !equalBytes(document.members[batch.owner]!.publicKey, previous.members[batch.owner]!.publicKey);
    if (hasNewKey || batch.bundles.some(needsCheck)) evictBatch(s, batch);
  }

  // The peers drop such batches too, and report their other batches again in this epoch (LANE-5).
  for (const { holders, passers } of s.lanes.missing.values()) {
    holders.clear();
    passers.clear();
  }
}

function evictBatch(s: PbftState, batch: HeldBatch): void {
  if (batch.stuckAt === null && stageOf(s, batch) !== 'unconfirmed') markBatchStuck(s, batch);
  removeBatchFromLane(s, batch);

  const { unconfirmed, finished, surplus } = laneOf(s, batch.owner);
  unconfirmed.delete(batch.name);
  if (finished.delete(batch.name)) {
    surplus.bundles -= batch.surplus.bundles;
    surplus.cost -= batch.surplus.cost;
  }

  s.lanes.held.delete(batch.name);
  s.lanes.pendingReport.held.delete(batch.name);
  s.lanes.pendingReport.passed.delete(batch.name);
  for (const { wanted } of s.lanes.all) wanted.delete(batch.name);
}

/** Takes the batch out of its lane. It stays in the store until a sweep, for late reports and wants. */
function removeBatchFromLane(s: PbftState, batch: HeldBatch): void {
  const lane = laneOf(s, batch.owner);
  lane.names = lane.names.filter((name) => name !== batch.name);
  batch.at = s.now;
}
