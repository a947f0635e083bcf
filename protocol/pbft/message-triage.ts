// Answers two questions of the loop about a PBFT message, and changes nothing (LOOP-1, LOOP-2):
//   - Is the message worth verifying? If not, daemon/loop/inbox.ts drops it (`isVoteWorthVerifying`,
//     `isProposalWorthVerifying`).
//   - Does it need a step now? If not, it waits for the next step (`voteNeedsStep`, `statusNeedsStep`).
//
// Both are asked before any signature is checked. A wrong answer can cost time, but never agreement, because
// the protocol tolerates late and lost messages. A vote that contradicts a counted vote is always wanted, because it is
// evidence.

import { equalBytes } from '../../crypto/bytes.ts';
import type { ReplicaId } from '../base/types.ts';
import type { CompactBlock, PrePrepare, Status, Vote } from '../wire/replica-messages.ts';
import { findConflictingProposal } from './accuse.ts';
import { mayLeadToViewBase } from './compact-block.ts';
import { AHEAD_BLOCKS, type PbftState, votingHorizonOf } from './state.ts';

/**
 * [LOOP-2] True if the vote is still needed for a quorum,
 * or contradicts a counted vote (ACC-1) or the proposal (ACC-5).
 */
export function isVoteWorthVerifying(
  s: PbftState,
  { kind, view, height, hash }: Vote,
  sender: ReplicaId,
  others?: ReadonlySet<ReplicaId>,
): boolean {
  if (findConflictingProposal(s, { phase: kind, epoch: s.epoch, view, height, hash }, sender) !== undefined)
    return true;

  // Between views, a few votes of each replica are buffered, because any of them may count later.
  if (view !== s.view.number || s.view.mode !== 'active') return view >= s.view.number;

  const counted = s.view.votes.voteOf(kind, height, sender);
  if (counted !== undefined && !equalBytes(counted.hash, hash)) return true;

  if (s.turnout.needsVote(kind, height, sender)) return true;
  return (
    lacksQuorum(s, { kind, height, hash }, others ?? NO_REPLICAS) ||
    isPrepareForOtherBlock(s, { kind, height, hash }, sender)
  );
}

type VoteSubject = Pick<Vote, 'kind' | 'height' | 'hash'>;

/**
 * True for a member's first prepare, if it names another block than the prepared one. The diagnosis then
 * expects no commit from that member.
 */
function isPrepareForOtherBlock(s: PbftState, { kind, height, hash }: VoteSubject, sender: ReplicaId): boolean {
  if (kind !== 'prepare' || height <= s.chainState.height || s.view.votes.voteOf(kind, height, sender) !== undefined)
    return false;

  const prepared = s.view.commitPledged.has(height) ? s.view.votes.quorumHash(kind, height) : undefined;
  return prepared !== undefined && !equalBytes(prepared, hash);
}

/** True if this vote still lacks a quorum, even with the votes of `others`, and a quorum would still be of use. */
function lacksQuorum(s: PbftState, { kind, height, hash }: VoteSubject, others: ReadonlySet<ReplicaId>): boolean {
  if (height <= s.chainState.height || (kind === 'prepare' && s.view.commitPledged.has(height))) return false;
  return s.view.votes.count(kind, height, hash, others) < s.quorums.quorum;
}

const NO_REPLICAS: ReadonlySet<ReplicaId> = new Set();

/** True if the vote completes a quorum with the counted votes and `others`, or contradicts a counted vote. */
export function voteNeedsStep(s: PbftState, vote: Vote, sender: ReplicaId, others: ReadonlySet<ReplicaId>): boolean {
  const { kind, height, hash } = vote;
  const counted = s.view.votes.voteOf(kind, height, sender);
  if (counted !== undefined) return !equalBytes(counted.hash, hash);

  // A vote may be worth verifying although its quorum is complete. Such a vote changes nothing.
  if (!lacksQuorum(s, vote, NO_REPLICAS)) return false;
  const count = s.view.votes.count(kind, height, hash, others) + (others.has(sender) ? 0 : 1);
  return count >= s.quorums.quorum;
}

/** True if a batch or a report may end a wait. Otherwise both can wait for the next compact block or heartbeat. */
export const isAwaitingLaneMessages = ({ lanes, view }: PbftState): boolean =>
  lanes.awaitsReports || view.compactBlocks.size > 0;

/** True if the status needs a step now. The status of a peer that is unchanged or behind can wait. */
export function statusNeedsStep(
  s: PbftState,
  { epoch, view, active, height, stable, lowest, suspects, report }: Status,
  sender: ReplicaId,
): boolean {
  const known = s.peers.get(sender)?.status;
  if (known === null || known === undefined || s.view.mode !== 'active' || s.quarantine !== null) return true;
  if (report && (isAwaitingLaneMessages(s) || report.wanted.length > 0 || report.lacksCompactBlocks)) return true;

  const isAhead = height > s.chainState.height || stable > s.checkpoints.stableHeight;
  const isChanged = active !== known.active || lowest !== known.lowest || suspects !== known.suspects;
  return epoch !== s.epoch || view !== s.view.number || isChanged || isAhead;
}

/**
 * True if the proposal is new and within the horizon, or is for a view not yet entered.
 * Proposals are expensive to verify.
 */
export function isProposalWorthVerifying(s: PbftState, proposal: PrePrepare | CompactBlock): boolean {
  const { view } = proposal;
  const block = proposal.kind === 'compact-block' ? proposal : proposal.block;
  const { height } = block.header;

  if (height <= s.chainState.height) return false;
  if (view < s.view.number) return proposal.kind === 'compact-block' && mayLeadToViewBase(s, proposal);
  if (view > s.view.number || s.view.mode !== 'active') return true;

  const known = s.view.proposed.get(height);
  const heightMax = proposal.kind === 'compact-block' ? s.chainState.height + AHEAD_BLOCKS : votingHorizonOf(s);
  return height <= heightMax && (known === undefined || !equalBytes(known.message.block.hash, block.hash));
}
