// The bytes of an epoch proof (docs/reference/proofs.md). epoch-chain.ts verifies them.
//
//   header | handover | phase u8, view u64, count u8, and for each signer: id u8, signature | control transaction
//
// The layout is fixed, so a verifier in another language needs no MessagePack. Such a verifier can stop before the
// control transaction, unless the proof is a recovery. The certificate's epoch, height and hash follow from the header.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import { asReplicaId, asView } from '../base/types.ts';
import { blockHash, decodeHeader, HEADER_BYTES } from '../chain/block.ts';
import { HANDOVER_PREFIX_BYTES } from '../epoch/handover.ts';
import { copyBytes } from '../wire/bytes.ts';
import { CONTROL_BYTES_MAX, EPOCH_PROOF_BYTES_MAX } from '../wire/limits.ts';
import { refuse, type WireRefusal } from '../wire/refusal.ts';

/**
 * [WIRE-34] An epoch's last block: its header, its own commit certificate, and its only transaction. In crash-fault
 * mode the certificate has one signature (CFT-PR-1). [REC-22] After a recovery, the certificate may be a prepared one,
 * and the transaction is in no block.
 */
export interface EpochProof {
  readonly headerBytes: Bytes;
  readonly certificate: Certificate;
  readonly control: Bytes;
}

/** An epoch proof as it is stored and sent: with the handover, which names the next members. */
export type SentEpochProof = EpochProof & { readonly handover: Bytes };

/** By their numbers from 1 on, as in a vote. */
const PHASES = ['prepare', 'commit', 'decided'] as const;
const VOTE_BYTES = 1 + 8 + 1;
const SIGNER_BYTES = 1 + 64;

/**
 * [WIRE-34] Returns the bytes of an epoch proof, as `EpochChain.add` takes them.
 * @throws InvariantViolation if the certificate has a number or a signature that no decoder returns
 */
export function encodeEpochProof({ headerBytes, handover, certificate, control }: SentEpochProof): Bytes {
  const { phase, view, signatures } = certificate;
  const votes = new LayoutWriter(VOTE_BYTES + SIGNER_BYTES * signatures.length)
    .u8(PHASES.indexOf(phase) + 1)
    .u64(view)
    .u8(signatures.length);
  for (const { replica, signature } of signatures) votes.u8(replica).bytes(signature, 64);
  return concat(headerBytes, handover, votes.done(), control);
}

/**
 * [WIRE-34] Decodes an epoch proof from untrusted bytes, and checks only its form. Keeps no view into the input.
 *
 * Never throws. A refusal has the code `payload-malformed`.
 */
export function decodeEpochProof(sha256: Sha256, bytes: Bytes): SentEpochProof | WireRefusal {
  const keysAt = HEADER_BYTES + HANDOVER_PREFIX_BYTES;
  const votesAt = keysAt + 32 * (bytes[keysAt - 1] ?? 0);
  const controlAt = votesAt + VOTE_BYTES + SIGNER_BYTES * (bytes[votesAt + VOTE_BYTES - 1] ?? 0);
  const controlBytes = bytes.length - controlAt;
  if (controlBytes < 1 || controlBytes > CONTROL_BYTES_MAX || bytes.length > EPOCH_PROOF_BYTES_MAX)
    return refuse('payload-malformed', 'epoch-link', '(size)');

  const headerBytes = copyBytes(bytes.subarray(0, HEADER_BYTES));
  const header = decodeHeader(headerBytes);
  if (header === undefined) return refuse('payload-malformed', 'epoch-link', 'header');

  const votes = new LayoutReader(copyBytes(bytes.subarray(votesAt, controlAt)));
  const phase = PHASES[votes.u8() - 1];
  const view = asView(votes.u64());
  if (phase === undefined || !Number.isSafeInteger(view))
    return refuse('payload-malformed', 'epoch-link', 'certificate');
  const signatures = Array.from({ length: votes.u8() }, () => ({
    replica: asReplicaId(votes.u8()),
    signature: votes.bytes(64),
  }));

  const { epoch, height } = header;
  return {
    headerBytes,
    handover: copyBytes(bytes.subarray(HEADER_BYTES, votesAt)),
    certificate: { epoch, phase, view, height, hash: blockHash(sha256, headerBytes), signatures },
    control: copyBytes(bytes.subarray(controlAt)),
  };
}
