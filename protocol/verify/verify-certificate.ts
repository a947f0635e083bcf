// Verifies certificates: that a quorum of an epoch's members has signed a block or a checkpoint
// (docs/reference/wire.md, "Votes and certificates"). Receipts, streams, epoch proofs and peers' messages all depend on
// this check.
//
// The caller passes a `SignerSet`: the members of one epoch, and the heights for which they may sign. A certificate
// passes if:
//   1. It is of that epoch, and its phase fits the protocol's mode. So one signature never passes under PBFT.
//   2. Its height lies above the epoch's start, and not above the epoch's end.
//   3. It has exactly a quorum of signatures, by strictly rising member id. So no member counts twice.
//   4. Each signature is valid. The signed bytes are rebuilt here, with the verifier's own chain id.
//   5. If the epoch has ended, an inclusion proof shows that the block lies below the end (inclusion.ts).
// In crash-fault mode, one member's signature takes the role of the quorum for a block.
//
// A valid certificate is not always a decision: a prepared certificate passes too. A caller that needs a decided block
// must also check the phase (`hasDecidingPhase`), and that the certificate names the block in question.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { type Certificate, type SignatureOf, voteSigningBytes } from '../base/certificate.ts';
import { checkpointQuorum, isByzantine, type Protocol, proofKindOf } from '../base/modes.ts';
import { type SignatureCache, verifyCached } from '../base/signature-cache.ts';
import { asHeight, type Epoch, type Hash, type Height, type Member } from '../base/types.ts';
import { type BlockHeader, type EpochInclusion, memberSetHash } from '../chain/block.ts';
import type { Kind } from '../wire/kinds.ts';
import type { StoredKind, WireCode } from '../wire/refusal.ts';
import type { CheckpointCertificate } from '../wire/replica-messages.ts';
import { checkpointSigningBytes } from './checkpoint-text.ts';
import { type EndBlock, isIncluded } from './inclusion.ts';

/** [EPO-29] The heights at which the signatures of an epoch count: above `start`, and not above `end`. */
export interface Span {
  /** The height of the block that the epoch starts from. */
  readonly start: Height;
  /** The block that ended the epoch. Null if no end is known, which is always so in a core. */
  readonly end: EndBlock | null;
}

type EpochStart = Pick<EndBlock, 'height' | 'hash'>;

/** The span of epoch 0 while its end is unknown. */
export const firstSpan: Span = { start: asHeight(0), end: null };

/** The members whose signatures count, the heights at which they count, and the quorum size. */
export interface SignerSet {
  readonly crypto: Crypto;
  readonly chainId: Hash;
  /** The epoch of these members. A certificate of another epoch needs another set. */
  readonly epoch: Epoch;
  readonly span: Span;
  /** `members[i].id` is i. */
  readonly members: readonly Member[];
  /** From base/quorum.ts, never computed anywhere else. */
  readonly quorum: number;
  /** Determines which proofs are valid (CFT-PR-1). Default: pbft. */
  readonly protocol?: Protocol | undefined;
  /**
   * The hash of the epoch document, as in every header (EPO-1).
   * If absent (epoch 0), it is computed from the members' keys.
   */
  readonly memberSetHash?: Hash | undefined;
  /** The block that the epoch starts from. If absent, the caller must check the parent of the epoch's first block. */
  readonly start?: EpochStart | undefined;
  readonly seen?: SignatureCache | undefined;
}

/** The stable codes of all refusals. docs/reference/wire.md explains each one. */
export type VerifyCode =
  | WireCode
  | 'kind-not-allowed'
  | 'sender-unknown'
  | 'signature-invalid'
  | 'chain-mismatch'
  | 'certificate-malformed'
  | 'certificate-epoch'
  | 'certificate-phase'
  | 'certificate-position'
  | 'certificate-span'
  | 'certificate-order'
  | 'certificate-signer-unknown'
  | 'certificate-below-quorum'
  | 'certificate-above-quorum'
  | 'certificate-signature'
  | 'bundle-signature'
  | 'view-change-position'
  | 'view-change-twice'
  | 'view-change-signature'
  | 'new-view-below-quorum'
  | 'checkpoint-header'
  | 'chain-broken'
  | 'chain-uncertified'
  | 'receipt-malformed'
  | 'receipt-range'
  | 'receipt-trust'
  | 'evidence-epoch'
  | 'evidence-order'
  | 'evidence-no-conflict'
  | 'epoch-control'
  | 'epoch-fork'
  | 'recovery-unknown'
  | 'recovery-missing'
  | 'rules-unknown'
  | 'inclusion-unproven'
  | 'history-fork';

/**
 * The result of a failed check: a stable code, the kind of value that was refused, and the path of the wrong field.
 * Recognise it by `'refused' in result`.
 */
export interface VerifyRefusal {
  readonly refused: VerifyCode;
  readonly kind: Kind | StoredKind | 'receipt' | 'chain' | null;
  readonly field: string;
}

export function verificationRefusal(refused: VerifyCode, kind: VerifyRefusal['kind'], field = ''): VerifyRefusal {
  return { refused, kind, field };
}

/**
 * [WIRE-17] [EPO-28] Returns null if a quorum of `signers` has signed the certificate. A block below a known end of the
 * epoch also needs `inclusion`. A prepared certificate passes too, so check the phase if you need a decision.
 *
 * Never throws. A refusal has the code `certificate-malformed`, `certificate-epoch`, `certificate-phase`,
 * `certificate-span`, `epoch-fork`, `certificate-order`, `certificate-signer-unknown`, `certificate-below-quorum`,
 * `certificate-above-quorum`, `certificate-signature` or `inclusion-unproven`.
 */
export function verifyCertificate(
  certificate: Certificate,
  signers: SignerSet,
  inclusion: EpochInclusion | null = null,
): VerifyRefusal | null {
  return verifyVotes(certificate, signers) ?? verifyEpochInclusion(certificate, inclusion, signers);
}

/**
 * [CFT-PR-1] True if a certificate of this phase can show that its block is decided. [REC-22] A prepared certificate is
 * enough for the block at which a recovery ended the epoch.
 */
export function hasDecidingPhase(
  { phase, height }: Certificate,
  { protocol, span }: Pick<SignerSet, 'protocol' | 'span'>,
): boolean {
  if (phase === proofKindOf({ protocol }).phase) return true;
  return phase === 'prepare' && span.end?.recovery !== undefined && height === span.end.height;
}

/** A block's position in the chain. */
type BlockPosition = Pick<Certificate, 'height' | 'hash'>;

/** [EPO-29] Returns null if signatures of this epoch may count for this block. */
function verifySpan(
  { height, hash }: BlockPosition,
  { span: { start, end } }: Pick<SignerSet, 'span'>,
): VerifyRefusal | null {
  const isOutsideEpoch = height <= start || (end !== null && height > end.height);
  if (isOutsideEpoch) return verificationRefusal('certificate-span', 'certificate', 'height');

  const isRival = height === end?.height && !equalBytes(hash, end.hash);
  return isRival ? verificationRefusal('epoch-fork', 'certificate', 'hash') : null;
}

/** [EPO-28] Returns null if no end of the epoch is known, or if this block is proven to be the end or its ancestor. */
export function verifyEpochInclusion(
  block: BlockPosition,
  inclusion: EpochInclusion | null,
  { crypto, span }: Pick<SignerSet, 'crypto' | 'span'>,
): VerifyRefusal | null {
  const problem = verifySpan(block, { span });
  if (problem !== null || span.end === null || isIncluded(crypto.sha256, block, inclusion, span.end)) return problem;
  return verificationRefusal('inclusion-unproven', 'certificate', 'inclusion');
}

/**
 * [WIRE-17] Returns null if there is exactly a quorum of valid signatures, from known replicas in strictly ascending
 * order. If the epoch has ended, this alone proves no block, so the caller must also use verifyEpochInclusion.
 */
export function verifyVotes(certificate: Certificate, signers: SignerSet): VerifyRefusal | null {
  const { epoch, view, height, hash } = certificate;
  if (!areNonNegativeIntegers(epoch, view, height) || hash.length !== 32)
    return verificationRefusal('certificate-malformed', 'certificate');
  if (epoch !== signers.epoch) return verificationRefusal('certificate-epoch', 'certificate', 'epoch');

  // [CFT-PR-1] Crash-fault mode accepts only `decided` statements, and Byzantine mode accepts only votes.
  const isCrashProof = certificate.phase === 'decided';
  if (isCrashProof === isByzantine(signers.protocol))
    return verificationRefusal('certificate-phase', 'certificate', 'phase');
  if (isCrashProof && view !== 0) return verificationRefusal('certificate-malformed', 'certificate', 'view');

  const outsideSpan = verifySpan(certificate, signers);
  if (outsideSpan !== null) return outsideSpan;
  const needed = isCrashProof ? { ...signers, quorum: 1 } : signers;
  return verifySignatures(certificate.signatures, voteSigningBytes(signers.chainId, certificate), needed);
}

/**
 * [WIRE-17] [EPO-30] Returns null if a stable checkpoint is valid. An epoch's members also sign the block that it
 * starts from. Checkpoints of ended epochs are refused: no header holds a state digest, so no inclusion proof can prove
 * one.
 *
 * Never throws. A refusal has the code `certificate-malformed`, `certificate-epoch`, `certificate-span`,
 * `certificate-order`, `certificate-signer-unknown`, `certificate-below-quorum`, `certificate-above-quorum` or
 * `certificate-signature`.
 */
export function verifyCheckpoint(checkpoint: CheckpointCertificate, signers: SignerSet): VerifyRefusal | null {
  const { epoch, height, hash, logRoot, memberSetHash, stateDigest } = checkpoint;
  if (
    !areNonNegativeIntegers(epoch, height) ||
    [hash, logRoot, memberSetHash, stateDigest].some(({ length }) => length !== 32)
  )
    return verificationRefusal('certificate-malformed', 'checkpoint-certificate');

  if (epoch !== signers.epoch) return verificationRefusal('certificate-epoch', 'checkpoint-certificate', 'epoch');
  if (height < Math.max(1, signers.span.start) || signers.span.end !== null)
    return verificationRefusal('certificate-span', 'checkpoint-certificate', 'height');

  const needed = { ...signers, quorum: checkpointQuorum(signers, signers.quorum) };
  return verifySignatures(checkpoint.signatures, checkpointSigningBytes(signers.chainId, checkpoint), needed);
}

/** The fields that all headers of one epoch share, and the parent of the first one. */
export type EpochHeaderFields = Pick<BlockHeader, 'chainId' | 'epoch' | 'memberSetHash'> & Pick<SignerSet, 'start'>;

/**
 * Returns the fields that every header of this epoch must have. May hash the member list, so call it once for a chain
 * or a message, not for each header.
 */
export function expectedHeaderFields({
  crypto,
  chainId,
  epoch,
  members,
  start,
  ...given
}: Omit<SignerSet, 'quorum' | 'span'>): EpochHeaderFields {
  return { chainId, epoch, start, memberSetHash: given.memberSetHash ?? memberSetHash(crypto.sha256, epoch, members) };
}

/**
 * [WIRE-27] Returns null if the header has the expected chain, epoch and member set.
 * [EPO-29] An epoch's first block must extend its start.
 */
export function verifyHeaderFields(
  header: BlockHeader,
  expected: EpochHeaderFields,
  kind: VerifyRefusal['kind'],
  field = 'header',
): VerifyRefusal | null {
  if (!equalBytes(header.chainId, expected.chainId))
    return verificationRefusal('chain-mismatch', kind, `${field}.chainId`);
  if (header.epoch !== expected.epoch) return verificationRefusal('certificate-epoch', kind, `${field}.epoch`);
  if (!equalBytes(header.memberSetHash, expected.memberSetHash))
    return verificationRefusal('certificate-epoch', kind, `${field}.memberSetHash`);
  if (header.height - 1 === expected.start?.height && !equalBytes(header.parent, expected.start.hash))
    return verificationRefusal('chain-broken', kind, `${field}.parent`);
  return null;
}

/** Decoders produce only such numbers, but an application may pass values that it built itself. */
function areNonNegativeIntegers(...numbers: readonly number[]): boolean {
  return numbers.every((number) => Number.isSafeInteger(number) && number >= 0);
}

function verifySignatures(
  signatures: readonly SignatureOf[],
  message: Bytes,
  { crypto, members, quorum, seen }: SignerSet,
): VerifyRefusal | null {
  // The ids must rise strictly, so that no member counts twice.
  let previousId = -1;
  for (const { replica } of signatures) {
    if (!(replica > previousId)) return verificationRefusal('certificate-order', 'certificate', 'signatures.replica');
    if (members[replica] === undefined)
      return verificationRefusal('certificate-signer-unknown', 'certificate', 'signatures.replica');
    previousId = replica;
  }

  if (signatures.length < quorum) return verificationRefusal('certificate-below-quorum', 'certificate', 'signatures');
  // [PBFT-B-1] Refuse extra signatures, because the certificate must fit into the messages that relay it.
  if (signatures.length > quorum) return verificationRefusal('certificate-above-quorum', 'certificate', 'signatures');

  for (const { replica, signature } of signatures) {
    if (!verifyCached(crypto, seen, members[replica]!.publicKey, message, signature))
      return verificationRefusal('certificate-signature', 'certificate', `signatures.${replica}`);
  }
  return null;
}
