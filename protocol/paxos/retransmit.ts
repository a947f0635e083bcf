// [LINK-11] Sends and retransmits Paxos proposals. On a thin link a value may only be slow, and a second copy would
// make the queue longer. So a value is sent once, and a retransmission is only its hash (`accept-again`).
//
// The hash follows the value on the same connection. So a receiver that has the hash and lacks the value has lost the
// value, and asks for it (`value-missing`). A peer gets at most one copy for each round of hashes, and all open
// proposals when it connects anew.

import { equalBytes } from '../../crypto/bytes.ts';
import { hexOf, type ReplicaId } from '../base/types.ts';
import { recordValueSent, selectRecipients } from '../crash/flow-control.ts';
import type { CrashState } from '../crash/state.ts';
import type { Accept, AcceptAgain, FastAccept, ValueMissing } from '../wire/replica-messages.ts';

export type PaxosProposal = Accept | FastAccept;

/** Sends a new proposal. Its value may have been sent in an earlier round. */
export function sendProposal(s: CrashState, proposal: PaxosProposal): void {
  const { header, hash } = proposal.value;
  const wasSent = s.feed.sent.get(header.height)?.hash === hexOf(hash);
  recordValueSent(s, proposal.value, !wasSent);
  if (wasSent) return retransmitProposals(s, 'all', [proposal]);

  s.feed.sent.set(header.height, { hash: hexOf(hash), probed: new Set() });
  s.out.sendTo(selectRecipients(s), proposal);
}

/** Retransmits proposals: whole to one peer, and by their hashes to all. */
export function retransmitProposals(s: CrashState, to: ReplicaId | 'all', proposals: readonly PaxosProposal[]): void {
  for (const proposal of proposals) {
    const { kind, epoch, ballot, value } = proposal;
    const slot = value.header.height;
    if (to === 'all') {
      s.out.sendTo(to, { kind: 'accept-again', epoch, ballot, slot, hash: value.hash, fast: kind === 'fast-accept' });
      s.feed.sent.set(slot, { hash: hexOf(value.hash), probed: new Set(s.peers.keys()) });
    } else s.out.sendTo(to, proposal);
  }
}

/** Returns the proposal that a hash stands for. If the value is missing, asks the sender and returns null. */
export function resolveOrRequestProposal(s: CrashState, again: AcceptAgain, sender: ReplicaId): PaxosProposal | null {
  const { epoch, ballot, slot, hash, fast } = again;
  const value = s.known.get(hexOf(hash))?.block;
  if (value !== undefined) return { kind: fast ? 'fast-accept' : 'accept', epoch, ballot, value };
  s.out.sendTo(sender, { kind: 'value-missing', epoch, slot, hash });
  return null;
}

/** Sends the value that a peer lacks. Several requests that arrive together get one answer. */
export function sendMissingValue(
  s: CrashState,
  missing: ValueMissing,
  to: ReplicaId,
  proposals: readonly PaxosProposal[],
): void {
  const proposal = proposals.find(({ value }) => equalBytes(value.hash, missing.hash));
  if (proposal !== undefined && s.feed.sent.get(missing.slot)?.probed.delete(to)) s.out.sendTo(to, proposal);
}
