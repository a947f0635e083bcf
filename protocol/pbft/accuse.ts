// Finds evidence: two conflicting statements signed with one key (verify/conflict.ts). Both go to the outbox as they were signed.
// Each new message is compared with those that the replica holds anyway.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate, VotePhase } from '../base/certificate.ts';
import type { Height, ReplicaId } from '../base/types.ts';
import { denies } from '../verify/conflict.ts';
import { encodePayload } from '../wire/codec.ts';
import type {
  NewView,
  Outline,
  PbftMessage,
  PrePrepare,
  Verified,
  ViewChange,
  Vote,
} from '../wire/replica-messages.ts';
import { asVerified } from '../wire/replica-messages.ts';
import type { PbftState } from './state.ts';

/** [ACC-1] Reports two conflicting messages of one replica. */
export function accuse(s: PbftState, first: Verified<PbftMessage>, second: Verified<PbftMessage>): void {
  const culprit = second.sender;
  s.out.evidence.push({ culprit, first, second });
  s.accused.add(culprit);
  // If this replica's own key is used elsewhere, the operator must act.
  if (culprit !== s.self) s.out.refuse(culprit, second.message.kind, 'equivocation');
}

/** Returns a replica's counted vote in this view, as it was signed. The payload can be rebuilt from the place. */
export function countedVote(
  s: PbftState,
  phase: VotePhase,
  height: Height,
  replica: ReplicaId,
): Verified<Vote> | undefined {
  const cast = s.view.votes.of(phase, height, replica);
  if (cast === undefined) return undefined;
  return voteAsSigned(
    { kind: phase, epoch: s.epoch, view: s.view.number, height, hash: cast.hash },
    replica,
    cast.signature,
  );
}

// Only for votes whose signatures were verified, singly or in a certificate.
function voteAsSigned(message: Vote, sender: ReplicaId, signature: Bytes) {
  return asVerified({ sender, message, payload: encodePayload(message), signature });
}

/** [PBFT-PP-5] Returns the prepare that a proposal's signature represents: a few bytes instead of a block. */
export function voteOfProposal({ message, sender, signature }: Verified<PrePrepare | Outline>): Verified<Vote> {
  const { epoch, view } = message;
  const { header, hash } = message.kind === 'outline' ? message : message.block;
  const vote = { kind: 'prepare', epoch, view, height: header.height, hash } as const;
  return voteAsSigned(vote, sender, signature);
}

/** [ACC-1] Compares a certificate's votes with the counted votes, or with the proposals of the previous view. */
export function compareVotes(s: PbftState, certificate: Certificate | null): void {
  if (certificate === null) return;
  if (certificate.view !== s.view.number) return compareWithProposed(s, certificate);
  const { phase, epoch, view, height, hash, signatures } = certificate;
  assert(phase !== 'decided', 'a certificate of this protocol is one of votes');
  for (const { replica, signature } of signatures) {
    const cast = s.view.votes.of(phase, height, replica);
    if (cast === undefined || equalBytes(cast.hash, hash)) continue;
    const counted = countedVote(s, phase, height, replica);
    if (counted !== undefined)
      accuse(s, counted, voteAsSigned({ kind: phase, epoch, view, height, hash }, replica, signature));
  }
}

/** Detects a primary that proposed two blocks: a replica that received one sees the other in the certificate that ends the view. */
function compareWithProposed(s: PbftState, { phase, epoch, view, height, hash, signatures }: Certificate): void {
  if (phase !== 'prepare') return;
  const before = s.proposedBefore.find(({ message }) => message.view === view && message.height === height);
  if (before === undefined || equalBytes(before.message.hash, hash) || s.accused.has(before.sender)) return;
  const other = signatures.find(({ replica }) => replica === before.sender);
  if (other !== undefined)
    accuse(s, before, voteAsSigned({ kind: phase, epoch, view, height, hash }, before.sender, other.signature));
}

/** [ACC-1] Compares a view-change with its sender's earlier view-change and commits. Also compares the certificates in it. */
export function compareViewChange(s: PbftState, signed: Verified<ViewChange>): void {
  const { message, sender, payload } = signed;
  const before = s.viewChanges.get(sender);
  if (before !== undefined && before.message.view === message.view && !equalBytes(before.payload, payload))
    accuse(s, before, signed);
  for (const height of message.view > s.view.number ? s.view.votes.heights() : []) {
    const commit = countedVote(s, 'commit', height, sender);
    if (commit === undefined || !denies(message, commit.message)) continue;
    accuse(s, commit, signed);
    break; // one is enough
  }
  compareVotes(s, message.commit);
  compareVotes(s, message.prepared);
}

/** [ACC-1] Compares a new-view with the one that opened the view here. Also compares each view-change in it. */
export function compareNewView(s: PbftState, signed: Verified<NewView>): void {
  for (const each of signed.message.viewChanges) compareViewChange(s, asVerified(each)); // checked with the new-view
  if (s.view.newView !== null && isOtherNewView(s, signed.message, signed.sender)) accuse(s, s.view.newView, signed);
}

/** True if the primary of the current view has sent a second, different new-view. */
export function isOtherNewView(s: PbftState, { view, viewChanges }: NewView, sender: ReplicaId): boolean {
  if (s.view.newView === null || s.view.newView.sender !== sender || s.view.newView.message.view !== view) return false;
  const known = s.view.newView.message.viewChanges;
  return (
    viewChanges.length !== known.length ||
    viewChanges.some((each, i) => {
      const other = known[i]!; // of the same length
      const isSame = each.sender === other.sender && equalBytes(each.payload, other.payload);
      return !isSame || !equalBytes(each.signature, other.signature);
    })
  );
}

/** True if the sender has sent a different view-change for the same view. Signed data has only one encoding (WIRE-2). */
export function isOtherViewChange(s: PbftState, message: ViewChange, sender: ReplicaId): boolean {
  const known = s.viewChanges.get(sender);
  return known?.message.view === message.view && !equalBytes(known.payload, encodePayload(message));
}
