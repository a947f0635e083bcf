// The normal case of PBFT: pre-prepare, prepare, commit. This is Castro and Liskov, OSDI 1999, section 4.2, over
// chained blocks. pbft.ts gives the overview, and propose.ts has the primary's part.
//
//   1. Pre-prepare. The primary proposes a block. A follower accepts the block if it is valid and extends the last
//      accepted block, and sends a prepare. The signature on the proposal counts as the primary's prepare.
//   2. Prepare. With a quorum of prepares the block is *prepared*: no other block can be prepared at this height in
//      this view. The replica stores that certificate as its lock, and sends a commit.
//   3. Commit. With a quorum of commits the block and its ancestors are *decided*. Enough honest replicas now have the
//      lock, so every later view keeps the block.
//
// Messages arrive in any order. So `onPrePrepare`, `onCompactBlock` and `onVote` only check and record a message. The
// functions under "moving on" then make all possible progress, and each step calls them. voting.ts casts the votes.
//
// Invariants:
//   - Votes count only in the active view. Messages of a later view are kept, within a limit, until that view begins.
//   - A replica accepts one block at each height of a view. After a second proposal or an invalid block, the replica
//     leaves the view.
//   - Only a member's first prepare and first commit at a height count. This replica's own votes count once they are
//     durable.
//   - Proposals and votes more than four windows above the decided head do not count yet. quarantine.ts relies on
//     that.
//
// Example: of four replicas, node-0 proposes block 7 while node-3 is down. node-1 counts the proposal, its own prepare
// and that of node-2. Three are a quorum, so node-1 sends its commit. With the commits of node-0 and node-2 it decides
// the block, three message delays after the proposal.

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { ACCEPTED_INTERVALS, ACCEPTED_MAX } from '../base/bounds.ts';
import { asHeight, type Height, next, plus, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { BlockProblem } from '../engine/chain-state.ts';
import { recordVotingTime } from '../engine/pacing.ts';
import { eventLoopDelayMs, roundTrips } from '../engine/paths.ts';
import { blockTimeSkewMs } from '../engine/wall-clock.ts';
import { controlIn } from '../verify/epoch-chain.ts';
import type { BlockData, CompactBlock, PbftMessage, PrePrepare, Verified, Vote } from '../wire/replica-messages.ts';
import { checkVoteAgainstProposal, findCountedVote, reportEquivocation, voteOfProposal } from './accuse.ts';
import { acceptBlock } from './chain.ts';
import {
  isAwaitingBatches,
  isFetchingFrom,
  mayLeadToViewBase,
  requestMissingBatches,
  tryChargeFetchedBlock,
  tryChargeFullBlock,
} from './compact-block.ts';
import {
  AHEAD_BLOCKS,
  acceptedTip,
  hexOf,
  isAwaitingDecision,
  lastAcceptedBlock,
  type PbftState,
  primaryOf,
  votingHorizonOf,
} from './state.ts';
import { baseHeightOf } from './view.ts';
import { startViewChange } from './view-change.ts';
import { recordCommitCertificate, recordProposal, recordVote } from './voting.ts';
import { addWaitingCopy, removeWaitingBlock } from './waiting-blocks.ts';

/**
 * Records a proposal of this view's primary, and counts it as that primary's prepare. `acceptProposals` validates the
 * block.
 */
export function onPrePrepare(s: PbftState, signed: Verified<PrePrepare>, isRebuilt = false): void {
  const { message, sender } = signed;
  const { header, hash } = message.block;

  if (message.view < s.view.number || header.height <= s.chainState.height) return;
  if (sender !== primaryOf(s, message.view)) return s.out.refuse(sender, message.kind, 'not-primary'); // PBFT-PP-1
  if (isViewStillAhead(s, message.view)) return bufferForLaterView(s, signed);

  if (sender === s.self) return;
  if (header.proposer !== sender) return s.out.refuse(sender, message.kind, 'wrong-proposer');
  if (header.height > votingHorizonOf(s)) return;

  const first = s.view.proposed.get(header.height);
  if (first !== undefined) {
    // [PBFT-PP-4] The same block is a retransmission; a different one is evidence.
    if (equalBytes(first.message.block.hash, hash)) return;
    reportEquivocation(s, first, signed);
    return startViewChange(s, next.view(s.view.number), 'the primary proposed two blocks for one height');
  }

  // A rebuilt block was charged to its lanes. A block that came with its bundles needs the primary's credit (LANE-7).
  const needsCredit = !isRebuilt && !isFirstChangeOfView(s, message.block);
  if (needsCredit && !tryChargeFullBlock(s, message.block)) return;

  // If no block was waiting, the wait for a decision begins now.
  if (!isAwaitingDecision(s)) s.progressAt = s.now;
  removeWaitingBlock(s, header.height);
  recordProposal(s, signed);
  countVote(s, voteOfProposal(signed)); // PBFT-PP-5
}

/** [LANE-14] True for the first proposal of a view that is a lone change. An honest primary makes no second one. */
function isFirstChangeOfView({ view }: PbftState, block: Block): boolean {
  const isChange = ({ bundles }: Block) => controlIn(bundles) !== null;
  return isChange(block) && ![...view.proposed.values()].some(({ message }) => isChange(message.block));
}

/**
 * [LANE-7] Buffers a compact block until its batches are here. Its signature counts as the primary's prepare at once.
 * @param from the peer that has sent this copy: the signer itself, or a follower that relays it
 */
export function onCompactBlock(s: PbftState, signed: Verified<CompactBlock>, from: ReplicaId): void {
  const { message, sender } = signed;
  const { height } = message.header;
  const isRelayed = from !== sender;
  const isOfEarlierView = message.view < s.view.number;

  // A block of an earlier view is useful only on the path to this view's base (LANE-10).
  if (isOfEarlierView && !mayLeadToViewBase(s, message)) return;
  if (height <= s.chainState.height) return;

  // Any member's prepare can be passed off as a compact block, because both have the same signature. So the peer that
  // has sent the copy is to blame, and not the signer (PBFT-PP-1).
  if (sender !== primaryOf(s, message.view)) return s.out.refuse(from, message.kind, 'not-primary');

  // The buffer for later views does not record who relayed a message, so it takes only the primary's own copy.
  if (isViewStillAhead(s, message.view)) {
    if (!isRelayed) bufferForLaterView(s, signed);
    return;
  }

  if (!isOfEarlierView) {
    if (isRelayed && !expectsRelayedProposal(s, height)) return;
    if (height > votingHorizonOf(s)) return bufferAboveHorizon(s, height, signed, from);
    onVote(s, voteOfProposal(signed));
  }

  bufferCompactBlock(s, signed, from);
}

/** True if this replica is between views, or has not reached this view yet. */
const isViewStillAhead = (s: PbftState, view: View): boolean => view > s.view.number || s.view.mode !== 'active';

/** [LANE-10] True if a relayed compact block of the current view counts at this height. */
function expectsRelayedProposal({ view }: PbftState, height: Height): boolean {
  const hasRequestedRelays = view.lackingUntil !== 0;

  // The primary's prepare for the base is not a proposal, although a peer could relay it as one.
  return hasRequestedRelays && height > baseHeightOf(view);
}

/** [LANE-7] Stores each peer's first copy of a compact block, unless the height already has its proposal. */
function bufferCompactBlock(s: PbftState, signed: Verified<CompactBlock>, from: ReplicaId): void {
  const { message, sender } = signed;
  const { height } = message.header;
  if (s.view.proposed.has(height) || s.view.compactBlocks.get(height)?.copies.has(from)) return;

  // If no block was waiting, the wait for a decision begins now.
  if (!isAwaitingDecision(s)) s.progressAt = s.now;
  addWaitingCopy(s, signed, from);

  // A relayed copy may name invented batches, so `requestDataOfWaitingBlocks` handles those copies later.
  if (from !== sender) return;

  // A batch usually travels beside its proposal, so the request leaves it some time to arrive (LANE-4).
  const waitMs = s.parameters.viewTimeoutMs / 8 + eventLoopDelayMs(s) + roundTrips(s).quorumMs / 2;
  requestMissingBatches(s, message.batches, sender, s.now + waitMs);
}

/** [LANE-12] Takes the block as the primary's proposal, if this replica has requested it for a compact block. */
export function onFetchedProposal(s: PbftState, { message: { block }, sender }: Verified<BlockData>): void {
  const proposal = isFetchingFrom(s, sender, block) ? tryChargeFetchedBlock(s, block) : null;
  if (proposal !== null) onPrePrepare(s, proposal, true);
}

/**
 * [LANE-10] Buffers a message from above the horizon. A replica that has waited for relays then needs no whole blocks.
 */
function bufferAboveHorizon(
  s: PbftState,
  height: Height,
  signed: Verified<CompactBlock | Vote>,
  from: ReplicaId,
): void {
  if (height > s.chainState.height + AHEAD_BLOCKS) return;

  const buffered = s.view.aboveHorizon.get(height) ?? new Map();
  buffered.set(`${signed.kind} ${from}`, { signed, from });
  s.view.aboveHorizon.set(height, buffered);
}

/** [LANE-10] Handles the buffered messages that the horizon has reached, as if they arrived now. */
export function replayBufferedMessages(s: PbftState): void {
  for (const [height, buffered] of s.view.aboveHorizon) {
    if (height > votingHorizonOf(s)) continue;

    s.view.aboveHorizon.delete(height);
    for (const { signed, from } of buffered.values())
      if (signed.kind === 'compact-block') onCompactBlock(s, signed, from);
      else onVote(s, signed);
  }
}

/**
 * Counts a prepare or commit of the active view. Buffers one of a later view, and checks an old one only for evidence.
 */
export function onVote(s: PbftState, signed: Verified<Vote>): void {
  const { message, sender, signature } = signed;

  // Even a late vote shows that its sender takes part.
  if (message.view === s.view.number) s.turnout.recordVote(message, sender, s.now);

  const isOutdated = message.view < s.view.number || message.height <= s.chainState.height;
  if (isOutdated) return checkVoteAgainstProposal(s, { ...message, phase: message.kind }, sender, signature);
  if (isViewStillAhead(s, message.view)) return bufferForLaterView(s, signed);
  if (message.height > votingHorizonOf(s)) return bufferAboveHorizon(s, message.height, signed, sender);

  countVote(s, signed);
}

/** Counts a vote of this view, and compares it with the others at its position. */
function countVote(s: PbftState, signed: Verified<Vote>): void {
  const { message, sender } = signed;
  const { kind: phase, height, hash } = message;
  const { votes, number } = s.view;

  // A conflict means that another vote was counted.
  if (recordVote(s, signed) === 'conflicting')
    reportEquivocation(s, findCountedVote(s, phase, height, sender)!, signed);

  // [ACC-5] The votes for another block may have come before the proposal.
  const isProposal = phase === 'prepare' && sender === primaryOf(s, number);
  for (const voter of isProposal ? votes.votersAgainst(height, hash) : [sender]) {
    const counted = votes.voteOf(phase, height, voter);
    if (counted) checkVoteAgainstProposal(s, { ...message, phase, hash: counted.hash }, voter, counted.signature);
  }
}

// ---- moving on ----------------------------------------------------------------------------------------------------

/** [PBFT-PP-2] [PBFT-PP-3] Accepts proposals in order of height. Each must extend the previous one. */
export function acceptProposals(s: PbftState): void {
  for (;;) {
    const height = plus.height(acceptedTip(s).height, 1);
    const block = s.view.proposals.get(height)?.message.block ?? findOrFetchPreparedBlock(s, height);

    if (block === undefined || s.view.mode !== 'active' || s.chain.length >= ACCEPTED_MAX) return; // PBFT-B-2

    // A follower's high water mark is one interval above the primary's, because the primary may see a stable checkpoint
    // first (PBFT-PP-7).
    if (height > s.checkpoints.anchorHeight + ACCEPTED_INTERVALS * s.parameters.checkpointInterval) return;
    if (blockTimeErrorMs(s, block) !== 0) return;

    const problem = acceptBlock(s, block);
    if (problem === null) continue;

    if (isPrimaryAtFault(s, problem)) s.out.refuse(primaryOf(s, s.view.number), 'pre-prepare', problem);
    return startViewChange(s, next.view(s.view.number), `the primary proposed an invalid block: ${problem}`);
  }
}

/**
 * [PBFT-B-3] True if the primary must know that its block is invalid. A wrong parent is an offence only if the primary
 * also proposed the block below. Otherwise that block may come from a later view, which has decided against this one.
 */
function isPrimaryAtFault(s: PbftState, problem: BlockProblem): boolean {
  if (problem !== 'block-wrong-parent') return true;
  const { height, hash } = acceptedTip(s);
  const below = s.view.proposed.get(height);
  return below !== undefined && equalBytes(below.message.block.hash, hash);
}

/**
 * [BLK-4] Returns how far the next block's time is off, or 0 if the time is acceptable or a quorum has prepared the
 * block. A misdated block may become acceptable later. Nobody is accused, because more than f clocks may be wrong.
 */
export function blockTimeErrorMs(s: PbftState, { header, hash }: Block): number {
  const preparedHash = s.view.votes.quorumHash('prepare', header.height);
  if (preparedHash !== undefined && equalBytes(preparedHash, hash)) return 0;

  // [BLK-10] The block may be older by the time for which this replica was cut off.
  const heldUpMs = s.cutOff !== null && s.now <= s.cutOff.until ? s.now - s.cutOff.since : 0;
  return blockTimeSkewMs(s, header.time, { parent: lastAcceptedBlock(s).header.time, heldUpMs });
}

/**
 * Returns or fetches a block that a quorum prepared, but that the primary withheld from this replica
 * (docs/explain/adversary.md, A6).
 */
function findOrFetchPreparedBlock(s: PbftState, height: Height): Block | undefined {
  const hash = s.view.votes.quorumHash('prepare', height);
  if (hash === undefined) return undefined;

  const known = s.known.get(hexOf(hash));
  if (known === undefined && !isAwaitingBatches(s, height, hash))
    s.catchUp.requestBlockByHash(s, height, hash, s.view.votes.voters('prepare', height, hash), true);
  return known?.block;
}

/**
 * [LIVE-1] At each heartbeat: if nothing was accepted for T/2, fetches the blocks that an honest replica has voted for,
 * all at once. A faulty primary can keep a long chain from one replica.
 * The next view may begin above that chain, and needs this replica's vote.
 */
export function fetchWithheldBlocks(s: PbftState): void {
  if (s.view.mode !== 'active' || s.view.base !== null) return;

  const { height: tipHeight } = acceptedTip(s);
  const movedAt = Math.max(s.view.phases.get(tipHeight)?.acceptedAt ?? 0, s.decidedAt, s.view.since);
  if (s.now - movedAt < s.parameters.viewTimeoutMs / 2 || isAwaitingBatches(s, plus.height(tipHeight, 1))) return;

  for (const height of s.view.votes.heights()) {
    if (height <= tipHeight || s.view.proposals.has(height)) continue;

    for (const hash of s.view.votes.votedHashes(height)) {
      const holders = s.view.votes.voters('prepare', height, hash);
      const hasHonestHolder = holders.length >= s.quorums.oneHonest;
      if (hasHonestHolder && !s.known.has(hexOf(hash)) && !isAwaitingBatches(s, height, hash))
        s.catchUp.requestBlockByHash(s, height, hash, holders);
    }
  }
}

/** [PBFT-C-2] Finds the highest commit certificate among the votes, even if its block is missing. */
export function recordHighestCommitQuorum(s: PbftState): void {
  for (const height of s.view.votes.heights().reverse()) {
    const hash = s.view.votes.quorumHash('commit', height);
    if (hash === undefined) continue;

    const certificate = s.view.votes.tryBuildCertificate('commit', s.view.number, height, hash);
    assert(certificate !== undefined, 'a quorum makes a certificate');

    const isNewlyCertified = height > (s.headCertificate?.height ?? 0);
    const acceptedAt = isNewlyCertified ? s.view.phases.get(height)?.acceptedAt : undefined;
    if (acceptedAt !== undefined) recordVotingTime(s, s.now - acceptedAt);

    recordCommitCertificate(s, certificate);
    return;
  }
}

/**
 * Measures which members vote. Samples one height at a time, for which even needless votes are verified.
 * That height is above all known ones, so none of its votes was dropped yet.
 */
export function sampleVoterTurnout(s: PbftState): void {
  const { turnout, chainState, now, quorums, parameters } = s;
  turnout.recordDecision(chainState.height, now, { quorum: quorums.quorum, primary: primaryOf(s, s.view.number) });

  if (s.view.mode !== 'active' || s.view.base !== null || !turnout.isSampleDue(now, parameters.viewTimeoutMs)) return;
  const knownHeights = [
    acceptedTip(s).height,
    s.headCertificate?.height ?? 0,
    ...s.view.votes.heights(),
    ...s.view.proposals.keys(),
  ];
  turnout.beginSample(plus.height(asHeight(Math.max(...knownHeights)), 1));
}

// ---- messages of views to come ------------------------------------------------------------------------------------

const EARLY_MESSAGES_MAX = 64;
const EARLY_PROPOSALS_MAX = 8;

/** Buffers a bounded number of each sender's newest messages for views not yet entered. */
export function bufferForLaterView(s: PbftState, signed: Verified<PbftMessage & { readonly view: View }>): void {
  // No replica stays more than one rotation of primaries ahead for long.
  if (signed.message.view > s.view.number + s.quorums.n) return;

  const buffered = s.earlyMessages.get(signed.sender) ?? [];
  buffered.push(signed);
  if (buffered.filter(isProposal).length > EARLY_PROPOSALS_MAX) buffered.splice(buffered.findIndex(isProposal), 1);
  if (buffered.length > EARLY_MESSAGES_MAX) buffered.shift();
  s.earlyMessages.set(signed.sender, buffered);
}

const isProposal = (signed: Verified<PbftMessage>): boolean =>
  signed.kind === 'pre-prepare' || signed.kind === 'compact-block';
