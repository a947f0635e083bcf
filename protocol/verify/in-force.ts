// Decides whether a saved proof still counts after its epoch has ended (ADR 43).
//
// The problem. Retired keys may leak, so their signatures prove nothing. But most epochs change no key, such as an
// upgrade of the application, and their users must not lose every proof that they have saved.
//
// The rule. A key is *in force* while it has been a member's key in every epoch since it signed. A proof counts if, in
// each of those epochs, its keys in force would be enough for a new proof of the same kind.
//
// Why that is safe. An epoch assumes that at most f of its own members are faulty, and nothing about any other key. A
// quorum of its keys has signed the proof, so the proof is as strong as a new one. A lower count would not be safe,
// because f grows with the members: all three signers of a network of four may be among the three faulty of ten.
// A key that leaves and returns does not count, since nobody answered for it in between. So an outdated proof stays
// outdated, whatever a verifier learns later.
//
// Honest signatures can become false too: a recovery may drop blocks, and a patch executes blocks anew. So a statement
// counts only below the `revokedFromHeight` of every later handover.
// A certificate needs an inclusion proof after a recovery.
//
// Example: a, b and c of four members sign an outcome in epoch 0. Epoch 1 upgrades the ledger, and epoch 2 replaces the
// key of d. The proof still counts. Epoch 3 replaces the key of c, or adds a fifth member, so that the quorum is 4. The
// proof is then outdated, and its holder renews it at any node.
//
// f+1 signers are not enough, because one honest member's application may have diverged. Streams, catch-up and answers
// of nodes keep the stricter rule, since a node can always send a present proof.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Certificate } from '../base/certificate.ts';
import { isByzantine, quorumsOf } from '../base/modes.ts';
import type { Epoch } from '../base/types.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { revokedFromHeight } from '../epoch/handover.ts';
import type { EpochChain } from './epoch-chain.ts';

type KnownEpochs = Pick<EpochChain, 'documents' | 'endBlockOf'>;

const quorumOf = (document: EpochDocument): number => quorumsOf(document).quorum;
/** [CFT-PR-1] In crash-fault mode, one member's signature proves a block. */
const blockSignersNeeded = (document: EpochDocument): number =>
  isByzantine(document.protocol) ? quorumOf(document) : 1;

/** [PRF-3] True if every later epoch has as many of these keys in force as `needed` returns for it. */
function areInForce(epochs: KnownEpochs, epoch: Epoch, keys: readonly Bytes[], needed: typeof quorumOf): boolean {
  let inForce = new Set(keys.map(toHex));
  return epochs.documents.slice(epoch + 1).every((document) => {
    inForce = new Set(document.members.map(({ publicKey }) => toHex(publicKey)).filter((key) => inForce.has(key)));
    return inForce.size >= needed(document);
  });
}

/**
 * [PRF-3] [PRF-4] True if statements that these keys made in this epoch, about the state at this height, still count.
 * The caller verifies the signatures, and that they were a quorum in their own epoch.
 */
export function areStatementsStillValid(
  epochs: KnownEpochs,
  epoch: Epoch,
  height: number,
  keys: readonly Bytes[],
): boolean {
  const stillTrue = epochs.documents.slice(epoch, -1).every((ended) => {
    const next = epochs.documents[ended.epoch + 1]!; // the last epoch is left out
    const isRecovery = epochs.endBlockOf(ended.epoch)?.recovery !== undefined;
    return height < revokedFromHeight(ended, { next, height: next.start.height, isRecovery });
  });
  return stillTrue && areInForce(epochs, epoch, keys, quorumOf);
}

/**
 * [PRF-5] True if the certificate of a block or a checkpoint still counts without an inclusion proof.
 * The caller verifies the signatures, and that the height lies in the certificate's epoch.
 */
export function isCertificateStillValid(
  epochs: EpochChain,
  { epoch, signatures }: Pick<Certificate, 'epoch' | 'signatures'>,
  needed = blockSignersNeeded,
): boolean {
  const keys = signatures.flatMap(({ replica }) => epochs.at(epoch)?.members[replica]?.publicKey ?? []);
  return epochs.lastRecovered <= epoch && areInForce(epochs, epoch, keys, needed);
}
