// Checks a peer's frame before the core sees it (WIRE-18 to WIRE-22). A core accepts only the type `Verified`, so it
// can count a message without checking a signature.
//
// Signatures are the expensive part, so the work has two steps:
//   1. `decodePeerFrame` finds the sender among the members, and decodes the payload. The caller can now ask the core
//      whether it wants the message, and drop a late vote at no further cost.
//   2. `verifyMessage` checks the sender's signature, and then what is inside: certificates, the view-changes of a
//      new-view, the parent hashes of fetched blocks, and in Byzantine mode the clients' signatures on new bundles.
//
// Only checks that need no protocol state are made here. For example, a verified pre-prepare is signed by a member, and
// its bundles by their clients. The core decides whether that member is the primary, and whether the block extends the
// chain.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { type Certificate, type ProofPhase, voteSigningBytes } from '../base/certificate.ts';
import { isByzantine, proofKindOf } from '../base/modes.ts';
import { verifyCached } from '../base/signature-cache.ts';
import type { Epoch, Hash, Member, ReplicaId } from '../base/types.ts';
import { type BlockHeader, blockHash, decodeHeader } from '../chain/block.ts';
import { bundleSigningBytes, type SignedBundle } from '../chain/bundle.ts';
import { storedParameters } from '../chain/genesis.ts';
import { isGrantValid } from '../chain/grant.ts';
import { unprovableBlocksIn } from '../chain/provable.ts';
import { controlVerdict } from '../epoch/control-verdict.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { copyBytes } from '../wire/bytes.ts';
import type { WireContext } from '../wire/encode-bundle.ts';
import { type Frame, frameSigningBytes } from '../wire/frame.ts';
import { isKindOfProtocol, isReplicaKind } from '../wire/kinds.ts';
import type { Message } from '../wire/payload.ts';
import { isRefusal } from '../wire/refusal.ts';
import {
  asVerified,
  type Blocks,
  type CheckpointProof,
  type NewView,
  type ReplicaMessage,
  type ShownVotes,
  type SignedMessage,
  type StandingMessage,
  type Verified,
  type ViewChange,
} from '../wire/replica-messages.ts';
import { decodeReplicaPayload } from '../wire/replica-payloads.ts';
import { signedPart } from '../wire/signed-part.ts';
import { checkpointSigningBytes } from './checkpoint-text.ts';
import {
  expectedHeaderFields,
  type SignerSet,
  type VerifyRefusal,
  verificationRefusal,
  verifyCertificate,
  verifyCheckpoint,
  verifyHeaderFields,
} from './verify-certificate.ts';

/** The epoch against which a peer's or a client's frame is verified. */
export interface VerifyContext extends SignerSet, Omit<WireContext, 'sha256'> {
  /** The document of the current epoch. */
  readonly document: EpochDocument;
}

/** Enough to decode a frame and identify its sender. */
export type OpenContext = Omit<VerifyContext, 'document'>;

/**
 * [WIRE-18] Returns the bytes that a message's signature covers.
 * @throws InvariantViolation or Error if a hash or a number is out of range. A decoded message never causes that.
 */
export function signingBytes(chainId: Hash, message: Message, payload: Bytes): Bytes {
  switch (message.kind) {
    case 'pre-prepare':
    case 'compact-block': {
      // A proposal is also its primary's prepare (PBFT), so its signature goes into certificates unchanged.
      const { header, hash } = message.kind === 'compact-block' ? message : message.block;
      const { epoch, height } = header;
      return voteSigningBytes(chainId, { phase: 'prepare', epoch, view: message.view, height, hash });
    }
    case 'prepare':
    case 'commit': {
      const { kind, epoch, view, height, hash } = message;
      return voteSigningBytes(chainId, { phase: kind, epoch, view, height, hash });
    }
    case 'checkpoint':
      return checkpointSigningBytes(chainId, message);
    case 'submit':
      return bundleSigningBytes(chainId, message.bundle.digest);
    default:
      return frameSigningBytes(chainId, message.kind, signedPart(message, payload));
  }
}

const ownedPayloadBytesMax = 16_384;

/**
 * Decodes a frame and identifies its sender, without verifying it. This is enough for a core to decide whether it wants
 * the message.
 *
 * Never throws. A refusal has the code `kind-not-allowed`, `sender-unknown`, `payload-malformed`, `field-out-of-range`,
 * `bundle-too-large` or `block-body-mismatch`.
 */
export function decodePeerFrame(frame: Frame, context: OpenContext): SignedMessage<ReplicaMessage> | VerifyRefusal {
  const { kind, sender, signature } = frame;
  if (!isReplicaKind(kind)) return verificationRefusal('kind-not-allowed', kind);
  if (!isKindOfProtocol(context.protocol, kind)) return verificationRefusal('kind-not-allowed', kind);

  const member = findMemberId(sender, context.members);
  if (member === undefined) return verificationRefusal('sender-unknown', kind, 'sender');

  // Copy small payloads: votes are kept for long, and a small frame is often a slice of a large socket buffer (WIRE-5).
  const payload = frame.payload.length <= ownedPayloadBytesMax ? copyBytes(frame.payload) : frame.payload;
  const message = decodeReplicaPayload(kind, payload, wireContext(context));
  if (isRefusal(message)) return message;
  return { sender: member, message, payload, signature: copyBytes(signature) };
}

/**
 * [EPO-13] Tells whether a refused frame could be honest in another epoch, with other members or limits. Returns the
 * epoch that the frame names. Returns undefined if no epoch could excuse the frame. Never throws.
 */
export function epochOfFrame({ kind, payload }: Frame, context: VerifyContext): Epoch | undefined {
  if (!isReplicaKind(kind)) return undefined;
  const message = decodeReplicaPayload(kind, payload, { ...wireContext(context), parameters: storedParameters });
  if (isRefusal(message)) return undefined;
  return epochOfMessage(message) ?? undefined;
}

/** Returns the epoch that a message or its content names. Null if there is none. Never throws. */
export function epochOfMessage(message: ReplicaMessage): Epoch | null {
  if ('epoch' in message) return message.epoch;
  if (message.kind === 'blocks') return message.blocks[0]?.block.header.epoch ?? null;
  if (message.kind === 'block-data') return message.block.header.epoch;
  return message.kind === 'checkpoint-proof' ? message.checkpoint.epoch : null;
}

/**
 * [EPO-13] True if a message of epoch `named` counts in `epoch`. A large batch may travel for longer than a short epoch
 * lasts. Never throws.
 */
export const countsInEpoch = (epoch: Epoch, named: Epoch, kind: string): boolean =>
  named === epoch || (named < epoch && (kind === 'batch' || kind === 'ack'));

/**
 * [WIRE-19] Verifies a message from `decodePeerFrame`: the sender's signature, and the signatures and certificates
 * inside. It makes no check that needs protocol state. The expensive checks come last.
 *
 * Never throws. The codes of a refusal:
 * - the sender: `sender-unknown`, `signature-invalid`
 * - blocks and bundles: `chain-mismatch`, `chain-broken`, `chain-uncertified`, `bundle-signature`, `checkpoint-header`
 * - view-changes: `view-change-position`, `view-change-twice`, `view-change-signature`, `new-view-below-quorum`
 * - certificates, besides the codes of `verifyCertificate`: `certificate-position`
 * @param signerKey the key that must have signed; by default the sender's key in `context.members`
 */
export function verifyMessage(
  signed: SignedMessage<ReplicaMessage>,
  context: VerifyContext,
  signerKey: Bytes | undefined = context.members[signed.sender]?.publicKey,
): Verified<ReplicaMessage> | VerifyRefusal {
  const { sender, message, payload, signature } = signed;
  const member = context.members[sender];
  if (member === undefined || signerKey === undefined)
    return verificationRefusal('sender-unknown', message.kind, 'sender');

  const { crypto, seen, chainId } = context;
  if (!verifyCached(crypto, seen, signerKey, signingBytes(chainId, message, payload), signature))
    return verificationRefusal('signature-invalid', message.kind, 'signature');

  const problem = verifyContent(message, context);
  return problem ?? asVerified(signed);
}

/**
 * Decodes and verifies a frame of another replica: `decodePeerFrame`, then `verifyMessage`.
 *
 * Never throws. A refusal has one of the codes of those two functions.
 */
export function verifyFrame(frame: Frame, context: VerifyContext): Verified<ReplicaMessage> | VerifyRefusal {
  const signed = decodePeerFrame(frame, context);
  return isRefusal(signed) ? signed : verifyMessage(signed, context);
}

/**
 * [WIRE-20] True if the client signed this bundle for this chain, and the issuer signed its grant, if it has one.
 * The result is the same in every epoch. Never throws.
 */
export function verifyBundle(bundle: SignedBundle, { crypto, chainId, seen }: BundleVerification): boolean {
  const message = bundleSigningBytes(chainId, bundle.digest);
  return verifyCached(crypto, seen, bundle.client, message, bundle.signature) && isGrantValid(bundle, crypto, chainId);
}

export type BundleVerification = Pick<VerifyContext, 'crypto' | 'chainId' | 'seen'>;

/**
 * [EPO-13] True if the refusal depends on the receiver's epoch. Only the signer of such a message is to blame: a peer
 * that relays the message may have stored it in an earlier epoch, without a reason to refuse it.
 */
export const dependsOnEpoch = ({ field }: VerifyRefusal): boolean => field === FORGED_CONTROL_FIELD;

const FORGED_CONTROL_FIELD = 'bundles.control';

function verifyContent(message: ReplicaMessage, context: VerifyContext): VerifyRefusal | null {
  switch (message.kind) {
    case 'batch':
      return verifyBundles(message.bundles, message.kind, context) ?? verifyControls(message.bundles, context);
    case 'pre-prepare':
    case 'block-data':
      if (!equalBytes(message.block.header.chainId, context.chainId))
        return verificationRefusal('chain-mismatch', message.kind, 'block.header.chainId');
      return verifyBundles(message.block.bundles, message.kind, context);
    case 'compact-block':
      return equalBytes(message.header.chainId, context.chainId)
        ? null
        : verificationRefusal('chain-mismatch', message.kind, 'header.chainId');
    case 'accept':
    case 'fast-accept': {
      const { header } = message.value;
      const isOwn = isOfOwnHistory(header, context) && header.epoch === context.epoch;
      return isOwn ? null : verificationRefusal('chain-mismatch', message.kind, 'value.header.chainId');
    }
    case 'append-entries': {
      if (message.entry === null) return null;
      const { header } = message.entry.value;
      const isOwn = isOfOwnHistory(header, context) && header.epoch === message.epoch;
      return isOwn ? null : verificationRefusal('chain-mismatch', message.kind, 'entry.value.header');
    }
    case 'blocks':
      return verifyBlocks(message, context);
    case 'checkpoint-proof':
      return verifyCheckpointProof(message, context);
    case 'view-change':
      return verifyViewChange(message, context);
    case 'new-view':
      return verifyNewView(message, context);
    case 'standing':
      return verifyStanding(message, context);
    case 'shown-votes':
      return verifyShownVotes(message, context);
    default:
      return null;
  }
}

/** [REC-42] True if a value names this chain and this epoch's hash. That also binds a peer that names no hash. */
const isOfOwnHistory = ({ chainId, memberSetHash }: BlockHeader, context: VerifyContext): boolean =>
  equalBytes(chainId, context.chainId) && equalBytes(memberSetHash, context.document.hash);

/**
 * [WIRE-20] [CFT-W-2] Checks the clients' signatures.
 * Crash-fault mode skips this, because the admitting member has checked them.
 */
function verifyBundles(
  bundles: readonly SignedBundle[],
  kind: 'batch' | 'pre-prepare' | 'block-data',
  context: VerifyContext,
): VerifyRefusal | null {
  if (!isByzantine(context.protocol)) return null; // CFT-W-2
  for (const bundle of bundles)
    if (!verifyBundle(bundle, context)) return verificationRefusal('bundle-signature', kind, 'bundles.signature');
  return null;
}

/**
 * [EPO-4] Keeps forged changes out of the lanes, where every draft would check them again at nobody's cost.
 * A change that cannot end this epoch passes unchecked, and so does a change in a block: the chain state judges both.
 */
function verifyControls(
  bundles: readonly SignedBundle[],
  { crypto, document, protocol }: VerifyContext,
): VerifyRefusal | null {
  if (!isByzantine(protocol)) return null; // CFT-W-2
  const isForged = bundles.some((bundle) => controlVerdict(bundle, crypto, document) === 'invalid');
  return isForged ? verificationRefusal('bundle-signature', 'batch', FORGED_CONTROL_FIELD) : null;
}

/** Checks a certificate and its phase. Accepts null, which the decoder allows only in optional fields. */
function verifyCertificateOfPhase(
  phase: ProofPhase,
  certificate: Certificate | null,
  context: VerifyContext,
): VerifyRefusal | null {
  if (certificate === null) return null;
  if (certificate.phase !== phase) return verificationRefusal('certificate-phase', 'certificate', 'phase');
  return verifyCertificate(certificate, context);
}

/**
 * [WIRE-21] Checks that the blocks are consecutive, and that a commit certificate proves each (LOG-22).
 * The bundles need no check, because a quorum has voted for them.
 */
function verifyBlocks({ blocks, tail, kind }: Blocks, context: VerifyContext): VerifyRefusal | null {
  const expected = expectedHeaderFields(context);
  const { phase } = proofKindOf(context);

  // The blocks must form a chain, and each certificate must name its own block.
  let previous: { readonly height: number; readonly hash: Hash } | undefined;
  for (const { block, certificate } of blocks) {
    const { header, hash } = block;
    const foreign = verifyHeaderFields(header, expected, kind, 'block.header');
    if (foreign !== null) return foreign;
    if (previous !== undefined && (header.height !== previous.height + 1 || !equalBytes(header.parent, previous.hash)))
      return verificationRefusal('chain-broken', kind, 'block.header.parent');
    if (certificate !== null && (certificate.height !== header.height || !equalBytes(certificate.hash, hash)))
      return verificationRefusal('certificate-position', kind, 'certificate');
    previous = { height: header.height, hash };
  }

  // The tail's headers must continue that chain up to the tail's certificate.
  if (tail !== null) {
    for (const bytes of tail.links) {
      const header = decodeHeader(bytes);
      if (
        header === undefined ||
        previous === undefined ||
        header.height !== previous.height + 1 ||
        !equalBytes(header.parent, previous.hash)
      )
        return verificationRefusal('chain-broken', kind, 'tail.links');
      const foreign = verifyHeaderFields(header, expected, kind, 'tail.links');
      if (foreign !== null) return foreign;
      previous = { height: header.height, hash: blockHash(context.crypto.sha256, bytes) };
    }

    const { height, hash } = tail.certificate;
    if (previous === undefined || previous.height !== height || !equalBytes(previous.hash, hash))
      return verificationRefusal('certificate-position', kind, 'tail.certificate');
    const problem = verifyCertificateOfPhase(phase, tail.certificate, context);
    if (problem !== null) return { ...problem, kind };
  }

  if (unprovableBlocksIn({ blocks, tail }).length > 0)
    return verificationRefusal('chain-uncertified', kind, 'certificate');
  for (const { certificate } of blocks) {
    const problem = verifyCertificateOfPhase(phase, certificate, context);
    if (problem !== null) return { ...problem, kind };
  }
  return null;
}

/**
 * Returns null if the checkpoint is stable, and the header is that of the block that the checkpoint names.
 *
 * Never throws. A refusal has the code `checkpoint-header`, or one of the codes of `verifyCheckpoint`.
 */
export function verifyCheckpointProof(
  { checkpoint, headerBytes, kind }: CheckpointProof,
  context: VerifyContext,
): VerifyRefusal | null {
  const header = decodeHeader(headerBytes);
  if (header === undefined) return verificationRefusal('checkpoint-header', kind, 'headerBytes');

  // An epoch's starting block belongs to the previous epoch.
  const isOfEpoch =
    header.height === context.span.start
      ? equalBytes(context.document.start.hash, checkpoint.hash)
      : verifyHeaderFields(header, expectedHeaderFields(context), kind) === null;
  const agrees =
    isOfEpoch &&
    equalBytes(blockHash(context.crypto.sha256, headerBytes), checkpoint.hash) &&
    header.height === checkpoint.height &&
    equalBytes(header.logRoot, checkpoint.logRoot);
  if (!agrees) return verificationRefusal('checkpoint-header', kind, 'headerBytes');

  const problem = verifyCheckpoint(checkpoint, context);
  return problem && { ...problem, kind };
}

function verifyViewChange({ commit, prepared, epoch, kind }: ViewChange, context: VerifyContext): VerifyRefusal | null {
  if (epoch !== context.epoch) return verificationRefusal('view-change-position', kind, 'epoch');
  const problem =
    verifyCertificateOfPhase('commit', commit, context) ?? verifyCertificateOfPhase('prepare', prepared, context);
  return problem && { ...problem, kind };
}

/** [WIRE-22] Requires a quorum of valid, signed view-changes for exactly this view, from distinct members. */
function verifyNewView({ epoch, view, viewChanges, kind }: NewView, context: VerifyContext): VerifyRefusal | null {
  const senders = new Set<ReplicaId>();
  for (const { sender, message } of viewChanges) {
    if (message.epoch !== epoch || message.view !== view)
      return verificationRefusal('view-change-position', kind, 'viewChanges.view');
    if (context.members[sender] === undefined) return verificationRefusal('sender-unknown', kind, 'viewChanges.sender');
    if (senders.has(sender)) return verificationRefusal('view-change-twice', kind, 'viewChanges.sender');
    senders.add(sender);
  }
  if (senders.size < context.quorum) return verificationRefusal('new-view-below-quorum', kind, 'viewChanges');

  for (const viewChange of viewChanges) {
    const problem = verifySignedViewChange(viewChange, context);
    if (problem !== null) return { ...problem, kind, field: `viewChanges.${problem.field}` };
  }
  return null;
}

function verifySignedViewChange(
  { sender, message, payload, signature }: SignedMessage<ViewChange>,
  context: VerifyContext,
): VerifyRefusal | null {
  const key = context.members[sender]!.publicKey;
  if (!verifyCached(context.crypto, context.seen, key, signingBytes(context.chainId, message, payload), signature))
    return verificationRefusal('view-change-signature', message.kind, 'signature');
  return verifyViewChange(message, context);
}

/** [WIRE-29] Checks each certificate and its phase. The view-change must be valid and signed by a member. */
function verifyStanding(
  { epoch, commit, prepared, stable, asked, kind }: StandingMessage,
  context: VerifyContext,
): VerifyRefusal | null {
  const inside =
    verifyCertificateOfPhase('commit', commit, context) ??
    verifyCertificateOfPhase('prepare', prepared, context) ??
    (stable === null ? null : verifyCheckpoint(stable, context));
  if (inside !== null) return { ...inside, kind };

  if (asked === null) return null;
  if (asked.message.epoch !== epoch) return verificationRefusal('view-change-position', kind, 'asked.epoch');
  if (context.members[asked.sender] === undefined) return verificationRefusal('sender-unknown', kind, 'asked.sender');
  const problem = verifySignedViewChange(asked, context);
  return problem && { ...problem, kind, field: `asked.${problem.field}` };
}

/** [WIRE-53] Requires the signature of the named member on each vote. */
function verifyShownVotes(
  { kind, signer, votes, ...position }: ShownVotes,
  context: VerifyContext,
): VerifyRefusal | null {
  const { crypto, seen, chainId, members } = context;
  const key = members[signer]?.publicKey;
  if (key === undefined) return verificationRefusal('sender-unknown', kind, 'signer');

  for (const { hash, signature } of votes)
    if (!verifyCached(crypto, seen, key, voteSigningBytes(chainId, { ...position, hash }), signature))
      return verificationRefusal('certificate-signature', kind, 'votes.signature');
  return null;
}

/** The decoder needs only the hash function of `crypto`. */
function wireContext({ crypto, parameters }: OpenContext): WireContext {
  return { sha256: crypto.sha256, parameters };
}

/**
 * Returns the id of the member with this key. A linear search is enough: there are at most 128 members, and most keys
 * differ in the first byte.
 */
function findMemberId(key: Bytes, members: readonly Member[]): ReplicaId | undefined {
  return members.find(({ publicKey }) => equalBytes(publicKey, key))?.id;
}
