// Reads a file of epoch proofs into an epoch chain, whole or while it arrives. proofs/epochs-file.ts has the format.
//
// The file has no size limit, because a history has none (WIRE-54). A reader of a stream bounds only the bytes that it
// has not verified: see `epochsFileLimit`.

import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { isForgedEnd } from '../protocol/verify/epoch-chain.ts';
import {
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  type VerifyRefusal,
} from '../protocol/verify/verify.ts';
import { EPOCH_PROOF_BYTES_MAX } from '../protocol/wire/limits.ts';
import type { SizeLimit } from './read-whole.ts';

export const EPOCHS_FILE_TAG = domainTag('synod-v1:epochs');
const PREFIX_BYTES = 16 + 32;
/** A reader takes this much of a stream before it verifies anything. */
const UNVERIFIED_BYTES_MAX = 16 << 20;

/** True if these bytes start with the tag of a file of epoch proofs. */
export const isEpochsFile = (start: Bytes): boolean =>
  equalBytes(start.subarray(0, EPOCHS_FILE_TAG.length), EPOCHS_FILE_TAG);

export interface EpochsFileProblem {
  readonly refused: string;
  readonly problem: string;
  /** The proved epoch whose rules this build does not know. */
  readonly beyond?: EpochDocument;
  /** [EPO-38] The epoch that the members began with an invalid change. */
  readonly forged?: number;
}

/** Adds the file's proofs to `chain`, up to the first invalid one. Returns `chain`, or the problem. */
export function addEpochsFile(chain: EpochChain, bytes: Bytes): EpochChain | EpochsFileProblem {
  const malformed = (problem: string): EpochsFileProblem => ({ refused: 'epochs-file-malformed', problem });
  if (bytes.length < PREFIX_BYTES || !isEpochsFile(bytes)) return malformed('not a file of epochs');
  if (!equalBytes(bytes.subarray(16, PREFIX_BYTES), chain.last.chainId))
    return { refused: 'epochs-file-other-chain', problem: 'of another chain than the genesis document' };

  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let at = PREFIX_BYTES, epoch = 1; at < bytes.length; epoch++) {
    if (at + 4 > bytes.length) return malformed('it ends in the middle of a record');
    const length = view.getUint32(at);
    at += 4;
    if (length > EPOCH_PROOF_BYTES_MAX || at + length > bytes.length)
      return malformed('it ends in the middle of a record');

    const proof = bytes.subarray(at, at + length);
    // An epoch with a known proof has a document.
    const known = equalBytes(proof, chain.proofs[epoch - 1] ?? EPOCHS_FILE_TAG)
      ? chain.documents[epoch]!
      : chain.add(proof);

    const { beyond } = chain;
    if (beyond !== null)
      return {
        refused: 'rules-unknown',
        problem: `epoch ${beyond.epoch} has rules ${beyond.rules}: install a later version`,
        beyond,
      };
    if ('refused' in known) return describeRefusedProof(proof, known, epoch);
    // Otherwise a source could have one valid proof verified thousands of times.
    if (known.epoch !== epoch) return malformed(`record ${epoch} proves epoch ${known.epoch}`);
    at += length;
  }
  return chain;
}

/**
 * [WIRE-54] Returns the size limit for a stream with a file of epoch proofs. Each time the stream exceeds the limit,
 * its proofs are verified into `chain`, and the limit becomes twice their size. Only a true history can keep that up.
 */
export function epochsFileLimit(chain: EpochChain): SizeLimit {
  return (received) => {
    // The bytes usually end inside a record, so the result is a problem. The proofs before that record still count.
    addEpochsFile(chain, received);
    const provedBytes = chain.proofs.reduce((sum, proof) => sum + proof.length, 0);
    return Math.max(UNVERIFIED_BYTES_MAX, 2 * provedBytes);
  };
}

function describeRefusedProof(bytes: Bytes, refusal: VerifyRefusal, epoch: number): EpochsFileProblem {
  const proof = decodeEpochProof(native.sha256, bytes);
  const isForged = !('refused' in proof) && isForgedEnd(native.sha256, proof, refusal);
  return { refused: refusal.refused, problem: `epoch ${epoch}: ${refusal.field}`, ...(isForged && { forged: epoch }) };
}
