// Finds evidence: two conflicting statements that one key has signed. verify/conflict.ts defines a conflict. The other
// files of this folder call these functions for each vote, certificate and view-change.
//
// A replica keeps no history of all messages. It compares each new message with those that it still holds, which
// include the primaries' prepares at the last 128 decided or abandoned heights:
//   - a vote, alone or in a certificate, with its signer's counted vote at the same view and height;
//   - a view-change with its sender's other view-change for that view, and with the sender's commits;
//   - a new-view with the one that opened the view here.
//
// A faulty primary can send each follower only one of its two proposals. So if a member votes for another block, this
// replica shows it the primary's signature (ACC-5). An honest voter holds the other signature, and completes the proof.
// A replica with two conflicting votes sends them to the other members (ACC-6).
//
// A replica shows the signature at most once in a heartbeat, so finding such a primary can take two heartbeats (attack
// A1). Accepted hashes in every status would also reveal the conflict, but a status would then grow with the window.
//
// Evidence always consists of two verified signatures of the culprit, so a liar cannot get an honest member accused.
// Agreement does not depend on finding evidence. Evidence against the primary ends its view at once (view-change.ts).
//
// Example: the primary proposes block A to node-1, and block B to node-2, both at height 7. node-1 sees the prepare of
// node-2 for B, and shows node-2 the primary's signature on A. Now node-2 holds both signatures, and sends them to the
// others.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate, VotePhase, VotePosition } from '../base/certificate.ts';
import type { Height, ReplicaId, View } from '../base/types.ts';
import { connectedPeers } from '../engine/paths.ts';
import { deniesCommit } from '../verify/conflict.ts';
import { encodePayload } from '../wire/codec.ts';
import type {
  CompactBlock,
  NewView,
  PbftMessage,
  PrePrepare,
  ShownVotes,
  Verified,
  ViewChange,
  Vote,
} from '../wire/replica-messages.ts';
import { asVerified } from '../wire/replica-messages.ts';
import { type PbftState, peerOf, primaryOf } from './state.ts';

const PROPOSED_BEFORE_MAX = 128;

/** [ACC-1] Reports two conflicting messages of one replica. */
export function reportEquivocation(s: PbftState, first: Verified<PbftMessage>, second: Verified<PbftMessage>): void {
  const culprit = second.sender;
  s.out.evidence.push({ culprit, first, second });
  s.accused.add(culprit);

  // There is no peer to refuse if this replica's own key is used elsewhere. The operator must act on that evidence.
  if (culprit !== s.self) s.out.refuse(culprit, second.message.kind, 'equivocation');

  // Two conflicting votes are small enough to forward to the other members (ACC-6).
  const [one, other] = [first, second].map((each) => (each.kind === 'pre-prepare' ? voteOfProposal(each) : each));
  if ((one?.kind !== 'prepare' && one?.kind !== 'commit') || other?.kind !== one.kind) return;
  const { kind: phase, epoch, view, height } = one.message;
  if (!lacksProofAgainst(s, culprit, view)) return;

  const votes = [one, other].map(({ message, signature }) => ({ hash: message.hash, signature }));
  const proof = { kind: 'shown-votes', epoch, signer: culprit, phase, view, height, votes } as const;
  s.proofs.set(culprit, proof);
  forwardVotes(s, [...s.peers.keys()], proof);
}

/**
 * [ACC-6] True if there is no proof against this member yet.
 * A proof of the current view is also needed, to end that view.
 */
function lacksProofAgainst(s: PbftState, member: ReplicaId, view: View): boolean {
  const proof = s.proofs.get(member);
  return proof === undefined || (view === s.view.number && view !== proof.view);
}

/** Sends votes to those of the peers that are connected. The signer has them already. */
export function forwardVotes(s: PbftState, peers: readonly ReplicaId[], shown: ShownVotes): void {
  const recipients = connectedPeers(s).filter((peer) => peers.includes(peer) && peer !== shown.signer);
  if (recipients.length > 0) s.out.sendTo(recipients, shown);
}

/** Returns the primary's prepare at this view and height, if this replica still has it. */
function primaryPrepareAt(s: PbftState, view: View, height: Height): ShownVotes | undefined {
  const signer = primaryOf(s, view);
  const counted = view === s.view.number ? s.view.votes.voteOf('prepare', height, signer) : undefined;
  if (counted === undefined) return s.pastProposals.findLast((each) => each.view === view && each.height === height);
  return { kind: 'shown-votes', epoch: s.epoch, signer, phase: 'prepare', view, height, votes: [counted] };
}

/**
 * [ACC-5] Keeps the primary's prepares up to this height, before the votes are forgotten.
 * The vote of a peer that got another proposal may arrive late.
 */
export function retainPrimaryPrepares(s: PbftState, upTo: number): void {
  const heights = s.view.votes.heights().filter((height) => height <= upTo);
  const proposals = heights
    .slice(0, PROPOSED_BEFORE_MAX)
    .flatMap((height) => primaryPrepareAt(s, s.view.number, height) ?? []);
  if (proposals.length > 0) s.pastProposals = [...s.pastProposals, ...proposals].slice(-PROPOSED_BEFORE_MAX);
}

/** [ACC-5] Returns the primary's prepare if this vote is for another block, and if a proof or an answer is due. */
export function findConflictingProposal(
  s: PbftState,
  { phase, view, height, hash }: VotePosition,
  voter: ReplicaId,
): ShownVotes | undefined {
  const proposal = primaryPrepareAt(s, view, height);
  if (proposal === undefined || equalBytes(proposal.votes[0]!.hash, hash)) return undefined; // it has one vote
  if (voter === s.self || proposal.signer === s.self) return undefined;

  // A second prepare of the primary is evidence at once. Any other voter gets at most one answer in a heartbeat.
  const shownAt = s.peers.get(voter)?.proposalShownAt ?? Number.NEGATIVE_INFINITY;
  const isDue = voter === proposal.signer ? phase === 'prepare' : s.now - shownAt >= s.parameters.heartbeatMs;
  return isDue && lacksProofAgainst(s, proposal.signer, view) ? proposal : undefined;
}

/**
 * [ACC-5] Compares a vote with the primary's prepare. Another block from the primary is evidence. Any other voter is
 * shown that prepare: an honest voter holds the other signature and completes the proof,
 * and a lying voter achieves nothing.
 */
export function checkVoteAgainstProposal(s: PbftState, vote: VotePosition, voter: ReplicaId, signature: Bytes): void {
  const proposal = findConflictingProposal(s, vote, voter);
  if (proposal === undefined) return;
  if (voter === proposal.signer) return onShownVotes(s, { ...proposal, votes: [{ hash: vote.hash, signature }] });

  peerOf(s, voter).proposalShownAt = s.now;
  forwardVotes(s, [voter], proposal);
}

/**
 * [ACC-6] Returns two conflicting votes, if the shown ones and this replica's own knowledge make a proof that it lacks.
 */
export function findConflictingVotes(
  s: PbftState,
  { signer, phase, view, height, votes }: ShownVotes,
): ShownVotes['votes'] | null {
  const isPrimaryPrepare = phase === 'prepare' && signer === primaryOf(s, view);
  const knownVotes = isPrimaryPrepare ? primaryPrepareAt(s, view, height)?.votes : undefined;

  const [one, other] = [...votes, ...(knownVotes ?? [])];
  const isConflict = one && other && !equalBytes(one.hash, other.hash);
  return isConflict && lacksProofAgainst(s, signer, view) ? [one, other] : null;
}

/** [ACC-6] Accuses the signer if the shown votes complete a proof. */
export function onShownVotes(s: PbftState, shown: ShownVotes): void {
  const { phase: kind, epoch, view, height, signer } = shown;
  const [one, other] = (findConflictingVotes(s, shown) ?? []).map(({ hash, signature }) =>
    rebuildSignedVote({ kind, epoch, view, height, hash }, signer, signature),
  );
  if (one && other) reportEquivocation(s, other, one);
}

/**
 * Returns a replica's counted vote in this view, as it was signed. The payload can be rebuilt from the vote's position.
 */
export function findCountedVote(
  s: PbftState,
  phase: VotePhase,
  height: Height,
  replica: ReplicaId,
): Verified<Vote> | undefined {
  const counted = s.view.votes.voteOf(phase, height, replica);
  if (counted === undefined) return undefined;
  return rebuildSignedVote(
    { kind: phase, epoch: s.epoch, view: s.view.number, height, hash: counted.hash },
    replica,
    counted.signature,
  );
}

/** Rebuilds a signed vote. The signature must have been verified, singly or in a certificate. */
function rebuildSignedVote(message: Vote, sender: ReplicaId, signature: Bytes) {
  return asVerified({ sender, message, payload: encodePayload(message), signature });
}

/** [PBFT-PP-5] Returns the prepare that a proposal's signature represents: a few bytes instead of a block. */
export function voteOfProposal({ message, sender, signature }: Verified<PrePrepare | CompactBlock>): Verified<Vote> {
  const { epoch, view } = message;
  const { header, hash } = message.kind === 'compact-block' ? message : message.block;
  const vote = { kind: 'prepare', epoch, view, height: header.height, hash } as const;
  return rebuildSignedVote(vote, sender, signature);
}

/** [ACC-1] Compares a certificate's votes with the counted votes, and with the primary's prepare. */
export function checkCertificateForConflicts(s: PbftState, certificate: Certificate | null): void {
  if (certificate === null) return;
  const { phase, epoch, view, height, hash, signatures } = certificate;
  assert(phase !== 'decided', 'a certificate of this protocol is one of votes');

  for (const { replica, signature } of signatures) {
    const counted = view === s.view.number ? s.view.votes.voteOf(phase, height, replica) : undefined;
    if (counted !== undefined && !equalBytes(counted.hash, hash)) {
      const other = rebuildSignedVote({ kind: phase, epoch, view, height, hash }, replica, signature);
      reportEquivocation(s, findCountedVote(s, phase, height, replica)!, other); // one was counted
    }
    checkVoteAgainstProposal(s, { phase, epoch, view, height, hash }, replica, signature);
  }
}

/**
 * [ACC-1] Compares a view-change with its sender's earlier view-change and commits.
 * Also compares the certificates in it.
 */
export function checkViewChangeForConflicts(s: PbftState, signed: Verified<ViewChange>): void {
  const { message, sender, payload } = signed;
  const previous = s.viewChanges.get(sender);
  if (previous !== undefined && previous.message.view === message.view && !equalBytes(previous.payload, payload))
    reportEquivocation(s, previous, signed);

  // A view-change must cover its sender's commits in lower views.
  const heights = message.view > s.view.number ? s.view.votes.heights() : [];
  for (const height of heights) {
    const commit = findCountedVote(s, 'commit', height, sender);
    if (commit === undefined || !deniesCommit(message, commit.message)) continue;
    reportEquivocation(s, commit, signed);
    break; // one is enough
  }

  checkCertificateForConflicts(s, message.commit);
  checkCertificateForConflicts(s, message.prepared);
}

/** [ACC-1] Compares a new-view with the one that opened the view here. Also compares each view-change in it. */
export function checkNewViewForConflicts(s: PbftState, signed: Verified<NewView>): void {
  // checked with the new-view
  for (const each of signed.message.viewChanges) checkViewChangeForConflicts(s, asVerified(each));
  if (s.view.newView !== null && isConflictingNewView(s, signed.message, signed.sender))
    reportEquivocation(s, s.view.newView, signed);
}

/** True if the primary of the current view has sent a second, different new-view. */
export function isConflictingNewView(s: PbftState, { view, viewChanges }: NewView, sender: ReplicaId): boolean {
  if (s.view.newView === null || s.view.newView.sender !== sender || s.view.newView.message.view !== view) return false;

  const openedWith = s.view.newView.message.viewChanges;
  if (viewChanges.length !== openedWith.length) return true;

  return viewChanges.some((each, i) => {
    const other = openedWith[i]!; // both lists have the same length
    const isSame = each.sender === other.sender && equalBytes(each.payload, other.payload);
    return !isSame || !equalBytes(each.signature, other.signature);
  });
}

/**
 * True if the sender has sent a different view-change for the same view. Signed data has only one encoding (WIRE-2).
 */
export function isConflictingViewChange(s: PbftState, message: ViewChange, sender: ReplicaId): boolean {
  const known = s.viewChanges.get(sender);
  return known?.message.view === message.view && !equalBytes(known.payload, encodePayload(message));
}
