// A follower's side of a compact block: a proposal that only names its bundles (LANE-7, LANE-10). The bundles
// have usually arrived before, in the batches of lanes.ts. T is the view timeout.
//
// The follower rebuilds the block, checks it against the signed header, and then treats it as any pre-prepare. It votes
// only for a whole block, so no rule of agreement depends on this file.
//
// A faulty primary could leave honest members behind in two ways:
//   - It could order batches that they lack, faster than the relays flow. So a follower accepts only twice the credit
//     of a lane, unless an honest member has passed the batches.
//   - It could keep its compact blocks from them, and whole blocks would cost too much. So a follower that sees only
//     the votes says so, and the other followers then relay the compact blocks. They also do so after that primary's
//     view has ended.
//
// An honest primary can exceed the credit too. After a long outage, it may see a batch as settled that the followers
// have dropped with its reports. If more than f views have failed in a row, one of them had an honest primary. The
// credit then only delays a block: after T, the follower accepts the block as if it had come with its bundles, and
// charges the primary. Faulty primaries alone cannot make so many views fail, so they cannot use this to leave a member
// behind.
//
// The signature covers only the header, so a compact block can be altered on its way. A wrong compact block is dropped
// without blame, and does not keep out that of another peer.
//
// Even an honest primary's own copy can fail to match, because a faulty member can give two batches one name. The
// follower then fetches the whole block from the primary (LANE-12). A faulty primary can cause that too, so it gets
// nothing from it: one small request goes to that primary alone, and the answer is limited like any proposal. Beyond
// the credit, a view has room only for the bundles of one batch, which is all that one collision can hide. A small block
// that is late for any other reason is fetched in the same way, as a fallback for unknown faults of the lanes.
//
// A faulty primary can also leave many blocks waiting for good. If each step tried them all, the followers would have
// no time left to judge that primary. So a block is tried when its last batch has come, and again only when the chain
// waits for it (LANE-15). waiting-blocks.ts has the store.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { type Height, hexOf, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { CERTIFIED_RUN_MAX } from '../chain/provable.ts';
import { hasBudgetOrSchedule, resendAndCharge } from '../engine/budget.ts';
import { eventLoopDelayMs } from '../engine/paths.ts';
import { BLOCK_SHARE_MIN } from '../engine/send-queue.ts';
import { decodeBlockParts, encodePayload, isRefusal } from '../wire/codec.ts';
import {
  asVerified,
  type BatchName,
  type CompactBlock,
  type PrePrepare,
  type Verified,
} from '../wire/replica-messages.ts';
import { scheduleBatchRequest, trackReportedBatch } from './broadcast.ts';
import {
  batchBlocksMax,
  batchesOf,
  isOlderThanTimeouts,
  laneCreditBytes,
  markBatchProposed,
  totalBlockShareOf,
  unconfirmedRelaysOf,
} from './lanes.ts';
import type { HeldBatch } from './lanes-state.ts';
import { AHEAD_BLOCKS, acceptedTip, type PbftState, primaryOf } from './state.ts';
import type { WaitingCopy } from './view.ts';
import { rememberBlock } from './voting.ts';
import { discardWaitingCopy } from './waiting-blocks.ts';

/** [LANE-7] After this many T without the batches, the whole block is fetched. */
const AWAITED_TIMEOUTS = 2;
/** [LANE-7] After this many T beyond the credit of its lanes, a block may be charged to the primary instead. */
const BEYOND_CREDIT_TIMEOUTS = 1;
/** [LANE-4] The primary's own copy of a compact block may arrive this many T after a relayed one. */
const PRIMARY_COPY_TIMEOUTS = 3 / 4;
/** [LANE-10] A follower asks for relayed compact blocks for this many T. */
const LACKING_TIMEOUTS = 20;
/** [LANE-12] The room for fetched blocks returns within this many T. */
const FETCH_REFILL_TIMEOUTS = 60;

/** [LANE-7] Returns the proposals whose batches are all here, if the lanes or the primary have credit for them. */
export function rebuildCompactBlocks(s: PbftState): Verified<PrePrepare>[] {
  const rebuilt: Verified<PrePrepare>[] = [];
  const hasHonestPrimaryFailed = s.suspicion.failed > s.quorums.f;
  let awaitedHeight = plus.height(acceptedTip(s).height, 1);

  for (const [height, waiting] of s.view.compactBlocks) {
    while (s.view.proposals.has(awaitedHeight)) awaitedHeight = plus.height(awaitedHeight, 1);

    for (const [from, copy] of waiting.copies) {
      if (copy === null || !isWorthTrying(s, copy, height === awaitedHeight)) continue;
      const batches = findNamedBatches(s, copy);
      if (batches === null) continue;

      // A relayed copy may be altered, so only the primary's own copy can spend the primary's credit. A later block must
      // not spend it, because the next block would then wait, and all later blocks with it.
      const { signed } = copy;
      const isCoveredByLanes = areBatchesUsable(s, signed.message, batches);
      const isOverdue = hasHonestPrimaryFailed && isOlderThanTimeouts(s, waiting.since, BEYOND_CREDIT_TIMEOUTS);
      const isNext = height === acceptedTip(s).height + 1;
      const mayChargePrimary = isOverdue && isNext && from === signed.sender;
      if (!isCoveredByLanes && !(mayChargePrimary && tryChargeFullBlock(s, signed.message))) continue;

      // Each copy is compared with its header only once, and the first one that matches is enough.
      discardWaitingCopy(s, waiting, from);
      const proposal = tryRebuildProposal(s, signed, from, batches);
      if (proposal === null) continue;

      if (isCoveredByLanes) for (const batch of batches) markBatchProposed(s, batch);
      if (height === awaitedHeight) awaitedHeight = plus.height(height, 1);
      rebuilt.push(proposal);
      break;
    }
  }

  return rebuilt;
}

/**
 * [LANE-15] True if the copy was never tried, or has a new chance: a quorum has prepared its height, or the chain waits
 * for it and the lanes have changed. A block of an earlier view needs no credit, so the chain may always wait for it.
 */
function isWorthTrying(s: PbftState, { signed, triedInReview }: WaitingCopy, isAwaited: boolean): boolean {
  const { view, header } = signed.message;
  if (triedInReview === null || s.view.votes.quorumHash('prepare', header.height) !== undefined) return true;
  return (isAwaited || view < s.view.number) && triedInReview !== s.lanes.reviews;
}

/**
 * [LANE-7] [LANE-15] Returns the batches that a copy names, or null while one is missing.
 * The search goes on where it last stopped, and its end counts as a try.
 */
function findNamedBatches({ lanes }: PbftState, copy: WaitingCopy): HeldBatch[] | null {
  const names = copy.signed.message.batches;
  for (; copy.foundBatches < names.length; copy.foundBatches++)
    if (!lanes.held.has(names[copy.foundBatches]!)) return null; // an index of the names

  // A batch may have been dropped since it was found.
  copy.triedInReview = lanes.reviews;
  const batches = names.map((name) => lanes.held.get(name));
  if (batches.every((batch) => batch !== undefined)) return batches;

  copy.foundBatches = batches.indexOf(undefined);
  return null;
}

/** [LANE-7] True if the batches of a compact block are within the credit of their lanes, or need no credit. */
function areBatchesUsable(s: PbftState, { view, header }: CompactBlock, batches: readonly HeldBatch[]): boolean {
  // A block of an earlier view needs no credit, and neither does a height that a quorum has prepared.
  const isOfEarlierView = view < s.view.number;
  if (isOfEarlierView || isWithinCredit(s, batches)) return true;
  return s.view.votes.quorumHash('prepare', header.height) !== undefined;
}

/**
 * [LANE-7] Rebuilds the block from one peer's copy, and returns it as a proposal.
 * Returns null if the copy does not match its header, or belongs to an earlier view.
 */
function tryRebuildProposal(
  s: PbftState,
  signed: Verified<CompactBlock>,
  from: ReplicaId,
  batches: readonly HeldBatch[],
): Verified<PrePrepare> | null {
  const { message, sender: primary } = signed;
  const isOfEarlierView = message.view < s.view.number;

  const block = decodeBlockParts(message.headerBytes, pickedBundlesOf(message, batches), s, 'compact-block');
  if (isRefusal(block)) {
    // Even an honest primary's copy fails if two batches have the same name (LANE-12).
    if (from === primary && !isOfEarlierView) requestFullBlock(s, signed);
    return null;
  }

  // A block of an earlier view is not a proposal, but may lie on the path to this view's base (LANE-10).
  if (isOfEarlierView) {
    if (mayLeadToViewBase(s, message)) rememberBlock(s, block);
    return null;
  }

  retainForRelay(s, signed);
  return toPrePrepare(signed, block);
}

/** Returns the bundles that a compact block picks from its batches. Returns none if it names an unused batch. */
function pickedBundlesOf({ picks }: CompactBlock, batches: readonly HeldBatch[]): SignedBundle[] {
  // A repeated name is needless too, and thousands of them would make the next list huge.
  if (new Set(batches).size < batches.length) return [];

  const offered = batches.flatMap((batch) => batch.bundles.map((bundle) => ({ batch, bundle })));
  const picked = picks.flatMap((index) => offered[index] ?? []);

  // A needless name would charge a lane's credit for a batch that is in no block.
  const usesEveryBatch = new Set(picked.map(({ batch }) => batch)).size === batches.length;
  return usesEveryBatch ? picked.map(({ bundle }) => bundle) : [];
}

/** Returns the pre-prepare for a compact block and the block that has its header. */
function toPrePrepare({ message, sender, signature }: Verified<CompactBlock>, block: Block): Verified<PrePrepare> {
  const whole = { kind: 'pre-prepare', epoch: message.epoch, view: message.view, block } as const;
  // The signature covers the header, the header covers the bundles, and each bundle was verified when it arrived.
  return asVerified<PrePrepare>({ sender, message: whole, payload: encodePayload(whole), signature });
}

/** [LANE-12] Asks the primary for the block of its own copy, once for each height. */
function requestFullBlock(s: PbftState, signed: Verified<CompactBlock>): void {
  const { header, hash } = signed.message;
  const waiting = s.view.compactBlocks.get(header.height)!; // the copy came from this entry
  if (waiting.wasFetched) return;

  waiting.wasFetched = true;
  waiting.fetching = signed;
  s.out.sendTo(signed.sender, { kind: 'fetch-block', height: header.height, hash });
}

/** [LANE-12] True if this replica has requested the block from this peer, and has no answer yet. */
export function isFetchingFrom(s: PbftState, peer: ReplicaId, { header, hash }: Block): boolean {
  const fetching = s.view.compactBlocks.get(header.height)?.fetching;
  return fetching?.sender === peer && equalBytes(fetching.message.hash, hash);
}

/** [LANE-12] Charges a block that this replica is fetching, and returns it as a proposal. Null without credit. */
export function tryChargeFetchedBlock(s: PbftState, block: Block): Verified<PrePrepare> | null {
  const pending = s.view.compactBlocks.get(block.header.height)!; // see `isFetchingFrom`
  const signed = pending.fetching!;
  pending.fetching = null;

  // A client can sign one bundle twice, and only the block's signature rebuilds the block.
  const bundleKeyOf = ({ digest, signature }: SignedBundle) => hexOf(digest) + toHex(signature);
  const inBlock = new Set(block.bundles.map(bundleKeyOf));
  const named = [...new Set(signed.message.batches)].flatMap((name) => s.lanes.held.get(name) ?? []);
  const used = named.filter(({ bundles }) => bundles.some((bundle) => inBlock.has(bundleKeyOf(bundle))));
  const credited = isWithinCredit(s, used) ? used : [];

  // The other bundles take the view's room for fetched blocks. If that is too small, the primary's credit must pay.
  const inBatches = new Set(credited.flatMap(({ bundles }) => bundles.map(bundleKeyOf)));
  const others = block.bundles.filter((bundle) => !inBatches.has(bundleKeyOf(bundle)));
  const fetchedBlocks = s.view.fetchedBlocks + Math.max(BLOCK_SHARE_MIN, totalBlockShareOf(s, others));
  if (fetchedBlocks <= batchBlocksMax(s)) s.view.fetchedBlocks = fetchedBlocks;
  else if (!tryChargeFullBlock(s, block)) return null;

  for (const batch of credited) markBatchProposed(s, batch);
  return toPrePrepare(signed, block);
}

/** [LANE-12] At each heartbeat: gives back a part of the room for fetched blocks, because a view may last for years. */
export function refillFetchQuota(s: PbftState): void {
  const { heartbeatMs, viewTimeoutMs } = s.parameters;
  const refilled = (batchBlocksMax(s) * heartbeatMs) / (FETCH_REFILL_TIMEOUTS * viewTimeoutMs);
  s.view.fetchedBlocks = Math.max(0, s.view.fetchedBlocks - refilled);
}

/** [LANE-12] True if this primary has proposed a block at the height, and its log does not have that block yet. */
export const isProposalBeingWritten = ({ view }: PbftState, height: Height): boolean =>
  view.sentProposals.has(height) && !view.pledged.has(height);

/** [LANE-7] True unless an honest member has passed the batch. */
export const needsCredit = ({ self, quorums }: PbftState, { passers }: HeldBatch): boolean =>
  !passers.has(self) && passers.size <= quorums.f;

/** [LANE-7] True if each lane stays within twice its credit. */
function isWithinCredit(s: PbftState, named: readonly HeldBatch[]): boolean {
  const namedOnCredit = new Set(named.filter((batch) => needsCredit(s, batch)));
  const ownersOnCredit = new Set([...namedOnCredit].map(({ owner }) => owner));

  return [...ownersOnCredit].every((owner) => {
    const lent = [...batchesOf(s, owner), ...unconfirmedRelaysOf(s, owner)].filter(
      (batch) => namedOnCredit.has(batch) || (batch.isOnCredit && needsCredit(s, batch)),
    );
    return lent.reduce((sum, { bytes }) => sum + bytes, 0) <= 2 * laneCreditBytes(s);
  });
}

/**
 * [LANE-7] Returns true if the primary's credit covers a proposal that comes with its bundles, and charges it.
 * No batch has those bundles, so they never settle, and the credit comes back only with time.
 */
export function tryChargeFullBlock(s: PbftState, { header }: Pick<Block, 'header'>): boolean {
  const { view, now } = s;
  const creditMs = 2 * s.parameters.viewTimeoutMs;
  if (view.fullBlocksPaidAt > now + 2 * creditMs) return false;

  view.fullBlocksPaidAt = Math.max(now, view.fullBlocksPaidAt) + (creditMs * header.payloadBytes) / laneCreditBytes(s);
  return true;
}

/** [LANE-7] True while the batches of this block are expected, so that fetching the block would send them twice. */
export function isAwaitingBatches(s: PbftState, height: Height, hash?: Block['hash']): boolean {
  const pending = s.view.compactBlocks.get(height);
  if (pending === undefined) return false;

  const isAboveBase = height > (s.view.base?.certificate.height ?? 0);
  return (
    isAboveBase &&
    !isOlderThanTimeouts(s, pending.since, AWAITED_TIMEOUTS) &&
    equalBytes(pending.hash, hash ?? pending.hash)
  );
}

function retainForRelay({ relayableBlocks }: PbftState, signed: Verified<CompactBlock>): void {
  relayableBlocks.set(signed.message.header.height, signed);

  const [oldest = 0] = relayableBlocks.keys();
  if (relayableBlocks.size > AHEAD_BLOCKS) relayableBlocks.delete(oldest);
}

/** [LANE-10] True if this compact block of an earlier view may show a block that is missing on the path to the base. */
export const mayLeadToViewBase = (s: PbftState, { header: { height }, hash }: CompactBlock): boolean =>
  height <= Math.min(s.view.base?.certificate.height ?? 0, s.chainState.height + CERTIFIED_RUN_MAX) &&
  !s.known.has(hexOf(hash));

/**
 * [LANE-10] Asks for relayed compact blocks if an honest member has voted for the next block, and that block is late.
 */
export function requestMissingProposals(s: PbftState): void {
  const { view, now } = s;
  const { viewTimeoutMs } = s.parameters;
  const height = plus.height(acceptedTip(s).height, 1);

  const hasHonestVoter = (hash: Block['hash']) => view.votes.voters('prepare', height, hash).length > s.quorums.f;
  const isLacking =
    view.base !== null || (!view.proposed.has(height) && view.votes.votedHashes(height).some(hasHonestVoter));
  view.lackingSince = isLacking ? (view.lackingSince ?? now) : null;

  const waitMs = eventLoopDelayMs(s) + (view.compactBlocks.has(height) ? viewTimeoutMs : viewTimeoutMs / 8);
  if (view.lackingSince === null || !s.out.isDueOrSchedule(view.lackingSince + waitMs, now)) return;

  // The request is a flag in this replica's status. If the flag is new, the status leaves at once.
  if (now >= view.lackingUntil) s.heartbeatAt = now;
  view.lackingUntil = now + LACKING_TIMEOUTS * viewTimeoutMs;
}

/** [LANE-4] [LANE-12] At each heartbeat: requests what the waiting compact blocks lack. */
export function requestDataOfWaitingBlocks(s: PbftState): void {
  const primary = primaryOf(s, s.view.number);
  for (const [height, waiting] of s.view.compactBlocks) {
    const isLate = isOlderThanTimeouts(s, waiting.since, PRIMARY_COPY_TIMEOUTS);
    const isHoldingUpChain = isLate && height === acceptedTip(s).height + 1;
    const copies = [...waiting.copies].flatMap(([from, copy]) =>
      copy?.signed.message.view === s.view.number ? { from, signed: copy.signed } : [],
    );

    // The batches may be unconfirmed at all honest members, and then no report names them. But a liar can fill its
    // relayed copy with invented names. So a name counts only if f+1 copies have it, or the primary's copy stays away.
    if (isHoldingUpChain || waiting.comparedCopies < waiting.copies.size) requestCommonBatches(s, copies);
    waiting.comparedCopies = waiting.copies.size;

    const isWithheld = isLate && !waiting.copies.has(primary);
    for (const { from, signed } of copies) {
      if (isWithheld && !waiting.wantedFrom.has(from)) {
        waiting.wantedFrom.add(from);
        requestMissingBatches(s, signed.message.batches, from, s.now);
      }

      // This replica may have dropped a batch since the primary's copy arrived. The names of all heights would not fit
      // the list of missing batches, and would evict each other at each heartbeat.
      if (from !== primary || !isHoldingUpChain) continue;
      requestMissingBatches(s, signed.message.batches, from, s.now);

      // The primary can send a block of this size to all followers in about T.
      if (signed.message.header.payloadBytes <= laneCreditBytes(s)) requestFullBlock(s, signed);
    }
  }
}

/** [LANE-4] Wants the missing batches that more than f of these copies name. */
function requestCommonBatches(s: PbftState, copies: { from: ReplicaId; signed: Verified<CompactBlock> }[]): void {
  if (copies.length <= s.quorums.f) return;

  const copyCounts = new Map<BatchName, number>();
  for (const { from, signed } of copies) {
    const names = [...new Set(signed.message.batches)];
    for (const name of names) copyCounts.set(name, (copyCounts.get(name) ?? 0) + 1);

    const common = names.filter((name) => copyCounts.get(name)! > s.quorums.f); // just counted
    requestMissingBatches(s, common, from, s.now);
  }
}

/** [LANE-4] Schedules a request at this time for each missing batch that a peer's compact block names. */
export function requestMissingBatches(s: PbftState, names: readonly BatchName[], from: ReplicaId, at: number): void {
  for (const name of names) {
    if (s.lanes.held.has(name)) continue;
    trackReportedBatch(s, name, from);
    scheduleBatchRequest(s, name, at);
  }
}

/** [LANE-10] Relays each compact block once to the peers that ask for compact blocks, within the budget. */
export function relayCompactBlocks(s: PbftState): void {
  const { relayedTo, number } = s.view;
  for (const [peer, { status, connected }] of s.peers) {
    const wantsRelays = connected && status?.report?.lacksCompactBlocks === true;
    if (!wantsRelays || status.view !== number || s.view.mode !== 'active') continue;

    for (let height = Math.max(status.height, relayedTo.get(peer) ?? 0) + 1; ; height++) {
      const signed = s.relayableBlocks.get(height);
      // Compact blocks may overdraw the budget further than batches, which could otherwise use all of it.
      if (signed === undefined || !hasBudgetOrSchedule(s, peer, 'urgent', 2 * s.quorums.f * laneCreditBytes(s))) break;

      resendAndCharge(s, peer, signed, 'urgent');
      relayedTo.set(peer, height);
    }
  }
}
