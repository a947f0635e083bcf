// The file of epoch proofs. An epoch proof shows that the members of one epoch decided the change
// that began the next. A replica stores and serves the file (`GET /v1/epochs`), and verifiers read it beside the
// genesis document, to learn the present members.
//
// Format: `synod-v1:epochs` and a zero (16 bytes), the chain id, then each proof after its 4-byte big-endian length
// (docs/reference/wire.md).
//
// The file is not trusted: each proof is verified against the previous epoch, unless the same bytes were verified
// before. A file can still be out of date, because nothing in it proves that its last epoch is the latest.
//
// The file has no size limit, because a history has none (WIRE-54). A reader of a stream bounds only the bytes that it
// has not verified: see `epochsFileLimit`.

import { type Bytes, concatAll, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { domainTag, LayoutWriter } from '../../protocol/base/layout.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { isForgedEnd } from '../../protocol/verify/epoch-chain.ts';
import { decodeEpochProof, EpochChain, type EpochDocument, type VerifyRefusal } from '../../protocol/verify/verify.ts';
import { EPOCH_PROOF_BYTES_MAX } from '../../protocol/wire/limits.ts';
import type { SizeLimit } from '../read-whole.ts';

const tag = domainTag('synod-v1:epochs');
const PREFIX_BYTES = 16 + 32;
/** A reader takes this much of a stream before it verifies anything. */
const UNVERIFIED_BYTES_MAX = 16 << 20;

/** True if these bytes start with the tag of a file of epoch proofs. */
export const isEpochsFile = (start: Bytes): boolean => equalBytes(start.subarray(0, tag.length), tag);

export function encodeEpochsFile(chainId: Bytes, proofs: readonly Bytes[]): Bytes {
  const records = proofs.flatMap((proof) => [new LayoutWriter(4).u32(proof.length).done(), proof]);
  return concatAll([tag, chainId, ...records]);
}

export interface EpochsFileProblem {
  readonly refused: string;
  readonly problem: string;
  /** The proved epoch whose rules this build does not know. */
  readonly beyond?: EpochDocument;
  /** [EPO-38] The epoch that the members began with an invalid change. */
  readonly forged?: number;
}

/**
 * [EPO-11] Returns the epochs that these bytes prove, or the problem.
 * @param chain the known epochs, which this call extends
 */
export function decodeEpochsFile(
  bytes: Bytes,
  genesis: Genesis,
  chain = new EpochChain({ genesis, crypto: native }),
): EpochChain | EpochsFileProblem {
  const malformed = (problem: string): EpochsFileProblem => ({ refused: 'epochs-file-malformed', problem });
  if (bytes.length < PREFIX_BYTES || !isEpochsFile(bytes)) return malformed('not a file of epochs');
  if (!equalBytes(bytes.subarray(16, PREFIX_BYTES), genesis.chainId))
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
    const known = equalBytes(proof, chain.proofs[epoch - 1] ?? tag) ? chain.documents[epoch]! : chain.add(proof);
    const { beyond } = chain;
    if (beyond !== null)
      return {
        refused: 'rules-unknown',
        problem: `epoch ${beyond.epoch} has rules ${beyond.rules}: install a later version`,
        beyond,
      };
    if ('refused' in known) return problemOf(proof, known, epoch);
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
export function epochsFileLimit(genesis: Genesis, chain: EpochChain): SizeLimit {
  return (received) => {
    // The bytes usually end inside a record, so the result is a problem. The proofs before that record still count.
    decodeEpochsFile(received, genesis, chain);
    const provedBytes = chain.proofs.reduce((sum, proof) => sum + proof.length, 0);
    return Math.max(UNVERIFIED_BYTES_MAX, 2 * provedBytes);
  };
}

function problemOf(bytes: Bytes, refusal: VerifyRefusal, epoch: number): EpochsFileProblem {
  const proof = decodeEpochProof(native.sha256, bytes);
  const isForged = !('refused' in proof) && isForgedEnd(native.sha256, proof, refusal);
  return { refused: refusal.refused, problem: `epoch ${epoch}: ${refusal.field}`, ...(isForged && { forged: epoch }) };
}
