// Keeps two histories of one chain apart. The daemon and the simulator both use these rules.
//
// The problem. A message names its epoch by a number. A recovery ends an epoch outside the log, so members that have
// missed the recovery can end the same epoch in another way. Then two epochs have one number, and often the same keys.
// A promise, a Raft vote or a read reply names no block, so it would count in both.
//
// An epoch's hash covers the block that the epoch starts from, and so its whole history. Each member therefore tells its
// peers the number and the hash of its epoch: in the handshake, and again after each change (wire/announce.ts). Every
// frame keeps the epoch in which it was sent, also while it waits for the receiver's next epoch.
//
// Invariants:
//   - Agreement needs only `countsInHistory`. `isOfOtherHistory` closes connections that are of no use.
//   - Both rules are stateless. A member that has rejoined counts at once.
//   - Epoch proofs travel on client connections, which neither rule touches.
//   - If a peer names no hash, its messages count by their number alone.
//
// Example: node-1 and node-2 change a parameter while node-0 is down, and enter epoch 1. Both hosts seem lost, and a
// recovery takes node-0 into another epoch 1. Then node-1 returns. It gets no promise from node-0, and gives none.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Epoch, Hash } from '../base/types.ts';
import type { ReplicaMessage } from '../wire/replica-messages.ts';
import type { EpochDocument } from './document.ts';

/** Names one epoch of one history. */
export type EpochId = Pick<EpochDocument, 'epoch' | 'hash'>;

/**
 * [REC-42] True if a peer's message may count in the epoch `own`.
 * @param sentIn the peer's epoch when it sent or relayed the message; undefined if the peer names no hash
 */
export function countsInHistory(own: EpochId, sentIn: EpochId | undefined, message: ReplicaMessage): boolean {
  if (sentIn === undefined) return true;
  if (sentIn.epoch === own.epoch) return equalBytes(sentIn.hash, own.hash);

  // A peer in another epoch cannot speak for this one. Bundles belong to no history, and fetched blocks name theirs.
  const speaksForOwnEpoch = 'epoch' in message && message.epoch === own.epoch;
  return !speaksForOwnEpoch || message.kind === 'batch' || message.kind === 'ack';
}

/**
 * [REC-43] True if the peer's epoch is known to lie outside this member's history.
 * If the peer is ahead, only the peer can know that.
 * @param hashOf returns the hash of this member's current epoch or of an earlier one, and otherwise undefined
 */
export function isOfOtherHistory(peer: EpochId | undefined, hashOf: (epoch: Epoch) => Hash | undefined): boolean {
  if (peer === undefined) return false;
  const own = hashOf(peer.epoch);
  return own !== undefined && !equalBytes(own, peer.hash);
}
