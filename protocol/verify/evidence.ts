// Encodes and verifies evidence: statements of one key that an honest replica never signs.
// conflict.ts defines the offences, and docs/reference/wire.md, "Evidence", the bytes.
//
// A piece has two statements, or one vote and the epoch end that the vote's block extends. The statements are kept
// exactly as they were signed. So anybody can check a piece offline, with the genesis document and the proofs of later
// epochs.
//
// The piece does not name its offence. The verifier derives the offence and checks the accused key's signatures, so the
// accuser need not be trusted. A pair is sorted, so all replicas that saw it produce the same bytes.

import { type Bytes, compareBytes, equalBytes, isBytes } from '../../crypto/bytes.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { encodeMsgpack } from '../base/msgpack.ts';
import { asEpoch, type Epoch, type Hash, type Member } from '../base/types.ts';
import { blockHash, decodeHeader, HEADER_BYTES } from '../chain/block.ts';
import type { Genesis } from '../chain/genesis.ts';
import { type EpochDocument, genesisEpoch } from '../epoch/document.ts';
import { copyBytes } from '../wire/bytes.ts';
import { encodedBinSize } from '../wire/cursor.ts';
import type { Fields } from '../wire/fields.ts';
import { PAYLOAD_BYTES_MAX } from '../wire/frame.ts';
import { kindNumbers, kindOfNumber } from '../wire/kinds.ts';
import { CONTROL_BYTES_MAX, LINKS_MAX } from '../wire/limits.ts';
import { isRefusal, type WireRefusal } from '../wire/refusal.ts';
import type { PbftPledge, ReplicaMessage, SignedMessage } from '../wire/replica-messages.ts';
import { decodeReplicaPayload, encodeReplicaPayload } from '../wire/replica-payloads.ts';
import { decodeFields } from '../wire/table.ts';
import { type ChainedBlock, type Conflict, findConflict, findTwoChainsConflict, findVoteAfterEnd } from './conflict.ts';
import { type EpochChain, epochAfter } from './epoch-chain.ts';
import type { EpochProof } from './epoch-proof.ts';
import { type VerifyRefusal, verificationRefusal, verifyHeaderFields } from './verify-certificate.ts';
import { signingBytes } from './verify-message.ts';

/** The kinds that bind a replica. A proposal is represented as the prepare with the same signature. */
export type StatementKind = PbftPledge['kind'];

/** A frame's payload and signature, exactly as the replica signed them. */
export interface Statement {
  readonly kind: StatementKind;
  readonly payload: Bytes;
  /** 64 bytes. */
  readonly signature: Bytes;
}

/** Evidence against one key, decoded but not verified. */
export interface EvidencePiece {
  readonly chainId: Hash;
  readonly epoch: Epoch;
  /** The signer's key: 32 bytes. */
  readonly key: Bytes;
  /** The statements are sorted by kind number, then by payload, so that a pair has only one encoding. */
  readonly first: Statement;
  /**
   * The second statement. If `first` is a vote after the end of its epoch,
   * the control transaction that ended the epoch.
   */
  readonly second: Statement | Bytes;
  /**
   * Headers in ascending order. For votes on two chains: from above the lower vote's height up to the higher vote's
   * block. For a vote after the end of its epoch: from the epoch's last block up to the vote's block. Otherwise empty.
   */
  readonly links: readonly Bytes[];
}

/** Verified evidence: this member signed these statements. */
export interface ProvenEvidence {
  readonly culprit: Member;
  readonly conflict: Conflict;
  readonly first: SignedMessage<PbftPledge>;
  /** Null if the first statement is enough. */
  readonly second: SignedMessage<PbftPledge> | null;
}

/** The chain against which evidence is verified. */
export interface EvidenceContext {
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  /** The known epochs after the first. */
  readonly epochs?: EpochChain | undefined;
}

const PIECE_FIELDS = 6;
const STATEMENT_FIELDS = 3;
/**
 * The first certificate above the end of an epoch is at most LINKS_MAX + 1 blocks above it (WIRE-23).
 * The end itself is one more.
 */
export const EVIDENCE_HEADERS_MAX = LINKS_MAX + 2;
/** Two new-views of the largest cluster are the largest piece there is. */
export const EVIDENCE_BYTES_MAX =
  2 * (PAYLOAD_BYTES_MAX + 5 + 66 + 3) + EVIDENCE_HEADERS_MAX * encodedBinSize(HEADER_BYTES) + 195;

const isStatementKind = (kind: string | undefined): kind is StatementKind =>
  kind === 'prepare' || kind === 'commit' || kind === 'checkpoint' || kind === 'view-change' || kind === 'new-view';

/**
 * [EVD-1] Returns the bytes of a piece of evidence. `buildEvidence` sorts a pair, so the pair has the same bytes
 * whichever statement came first.
 * @throws InvariantViolation if the piece has too many headers or bytes
 */
export function encodeEvidence({ chainId, epoch, key, first, second, links }: EvidencePiece): Bytes {
  assert(links.length <= EVIDENCE_HEADERS_MAX, 'no more headers than a piece holds');
  const other = isBytes(second) ? second : fieldsOf(second);
  const bytes = encodeMsgpack([chainId, epoch, key, fieldsOf(first), other, links]);
  assert(bytes.length <= EVIDENCE_BYTES_MAX, 'two statements fit into a piece of evidence');
  return bytes;
}

const fieldsOf = ({ kind, payload, signature }: Statement) => [kindNumbers[kind], payload, signature];

/**
 * [EVD-1] Decodes a piece of evidence from untrusted bytes, and checks only its form. `verifyEvidence` checks the rest.
 *
 * Never throws. A refusal has the code `payload-malformed` or `field-out-of-range`.
 */
export function decodeEvidence(bytes: Bytes): EvidencePiece | WireRefusal {
  const limits = { bytesMax: EVIDENCE_BYTES_MAX, depthMax: 2, valuesMax: 13 + EVIDENCE_HEADERS_MAX };
  return decodeFields('evidence', bytes, limits, PIECE_FIELDS, (fields) => ({
    chainId: fields.hash('chainId'),
    epoch: fields.epoch('epoch'),
    key: fields.copiedBytes('key', 32),
    first: readStatement(fields, 'first'),
    second: fields.isBytes()
      ? copyBytes(fields.bytes('second', 1, CONTROL_BYTES_MAX))
      : readStatement(fields, 'second'),
    links: fields.values('links', { max: EVIDENCE_HEADERS_MAX }, (item) => item.copiedBytes('links', HEADER_BYTES)),
  }));
}

function readStatement(fields: Fields, name: string): Statement {
  const item = fields.tuple(name, STATEMENT_FIELDS);
  const kind = kindOfNumber(item.uint('kind', 255));
  if (!isStatementKind(kind)) item.problem.record('field-out-of-range', `${name}.kind`);
  return {
    kind: isStatementKind(kind) ? kind : 'prepare',
    payload: copyBytes(item.bytes('payload', 1, PAYLOAD_BYTES_MAX)),
    signature: item.copiedBytes('signature', 64),
  };
}

/**
 * Builds a piece from two messages of one member that a core reported. verifyEvidence checks whether they conflict.
 * @throws InvariantViolation unless both messages are PBFT pledges or proposals of the same member
 */
export function buildEvidence(
  { chainId, members }: Pick<EpochDocument, 'chainId' | 'members'>,
  a: SignedMessage<ReplicaMessage>,
  b: SignedMessage<ReplicaMessage>,
  links: readonly Bytes[] = [],
): EvidencePiece {
  assert(a.sender === b.sender, 'evidence is against one key');
  const member = members[a.sender];
  assert(member !== undefined, 'evidence is against a member');

  const one = asPledge(a);
  const other = asPledge(b);
  assert(one !== null && other !== null, 'evidence is of pledges and proposals');

  const [first, second] = [statementOf(one), statementOf(other)].sort(compareStatements);
  assert(first !== undefined && second !== undefined, 'two statements');
  return { chainId, epoch: one.message.epoch, key: member.publicKey, first, second, links };
}

/**
 * [EVD-6] Builds a piece from a vote after the end of its epoch. `headers` ascend from the epoch's last block to the
 * vote's block.
 * @throws InvariantViolation if the vote's sender is not one of `members`
 */
export function buildAfterEndEvidence(
  { chainId, members }: Pick<EpochDocument, 'chainId' | 'members'>,
  vote: SignedMessage<PbftPledge>,
  { control, headers }: Pick<EpochProof, 'control'> & { readonly headers: readonly Bytes[] },
): EvidencePiece {
  const member = members[vote.sender];
  assert(member !== undefined, 'evidence is against a member');
  const { epoch } = vote.message;
  return { chainId, epoch, key: member.publicKey, first: statementOf(vote), second: control, links: headers };
}

/**
 * [PBFT-PP-5] Returns the message as a pledge, or null if it is not binding. A proposal becomes its primary's prepare.
 */
export function asPledge(signed: SignedMessage<ReplicaMessage>): SignedMessage<PbftPledge> | null {
  const { sender, message, payload, signature } = signed;
  if (message.kind === 'pre-prepare' || message.kind === 'compact-block') {
    const { epoch, view } = message;
    const { header, hash } = message.kind === 'compact-block' ? message : message.block;
    const vote = { kind: 'prepare', epoch, view, height: header.height, hash } as const;
    return { sender, message: vote, payload: encodeReplicaPayload(vote), signature };
  }
  switch (message.kind) {
    case 'prepare':
    case 'commit':
    case 'checkpoint':
    case 'view-change':
    case 'new-view':
      return { sender, message, payload, signature };
    default:
      return null;
  }
}

const statementOf = ({ message, payload, signature }: SignedMessage<PbftPledge>): Statement => ({
  kind: message.kind,
  payload,
  signature,
});

function compareStatements(a: Statement, b: Statement): number {
  return kindNumbers[a.kind] - kindNumbers[b.kind] || compareBytes(a.payload, b.payload);
}

/** Stops at the first malformed header, so the result is then shorter than the input. */
function decodeLinks(sha256: Sha256, headers: readonly Bytes[]): ChainedBlock[] {
  const links: ChainedBlock[] = [];
  for (const bytes of headers) {
    const header = decodeHeader(bytes);
    if (header === undefined) break;
    links.push({ height: header.height, hash: blockHash(sha256, bytes), parent: header.parent });
  }
  return links;
}

/**
 * [EVD-2] Returns the culprit and the offence that these bytes prove, or a refusal. Evidence from a later epoch than 0
 * needs `context.epochs`. The expensive checks come last.
 *
 * Never throws. The codes of a refusal:
 * - the form: `payload-malformed`, `field-out-of-range`, `evidence-order`
 * - the accused: `chain-mismatch`, `evidence-epoch`, `sender-unknown`, `signature-invalid`
 * - the offence: `evidence-no-conflict`
 * - the epoch's end, for a vote after it: `certificate-epoch`, `epoch-control`
 */
export function verifyEvidence(bytes: Bytes, context: EvidenceContext): ProvenEvidence | VerifyRefusal {
  const piece = decodeEvidence(bytes);
  return isRefusal(piece) ? piece : verifyPiece(piece, context);
}

/** Returns undefined if the epoch is unknown. The genesis document defines only epoch 0. */
export function epochDocumentOf({ genesis, crypto, epochs }: EvidenceContext, epoch: Epoch): EpochDocument | undefined {
  return epochs?.at(epoch) ?? (epoch === asEpoch(0) ? genesisEpoch(crypto.sha256, genesis) : undefined);
}

function verifyPiece(piece: EvidencePiece, context: EvidenceContext): ProvenEvidence | VerifyRefusal {
  const { genesis, crypto } = context;
  if (!equalBytes(piece.chainId, genesis.chainId)) return verificationRefusal('chain-mismatch', 'evidence', 'chainId');

  const document = epochDocumentOf(context, piece.epoch);
  if (document === undefined) return verificationRefusal('evidence-epoch', 'evidence', 'epoch');
  const culprit = document.members.find(({ publicKey }) => equalBytes(publicKey, piece.key));
  if (culprit === undefined) return verificationRefusal('sender-unknown', 'evidence', 'key');

  return isBytes(piece.second)
    ? verifyAfterEnd(piece, { control: piece.second, culprit, document, crypto })
    : verifyPair(piece, { other: piece.second, culprit, document, crypto });
}

/** The accused member, and the epoch of the offence. */
interface Accused {
  readonly culprit: Member;
  readonly document: EpochDocument;
  readonly crypto: Crypto;
}

function verifyPair(
  piece: EvidencePiece,
  { other, ...accused }: Accused & { readonly other: Statement },
): ProvenEvidence | VerifyRefusal {
  if (compareStatements(piece.first, other) >= 0) return verificationRefusal('evidence-order', 'evidence', 'second');

  const first = decodeStatement(piece.first, 'first', accused);
  if (isRefusal(first)) return first;
  const second = decodeStatement(other, 'second', accused);
  if (isRefusal(second)) return second;

  // Headers prove only `two-chains`. Other pairs must have none, so that each pair has one encoding.
  const links = decodeLinks(accused.crypto.sha256, piece.links);
  const conflict =
    (piece.links.length === 0 ? findConflict(first, second) : null) ?? findTwoChainsConflict(first, second, links);
  if (conflict === null || links.length < piece.links.length)
    return verificationRefusal('evidence-no-conflict', 'evidence');

  const forged =
    verifyStatementSignature(first, 'first', accused) ?? verifyStatementSignature(second, 'second', accused);
  return forged ?? { culprit: accused.culprit, conflict, first, second };
}

/**
 * [EVD-6] Verifies that the accused voted for a descendant of the first header, and that this header ends the epoch.
 */
function verifyAfterEnd(
  piece: EvidencePiece,
  { control, ...accused }: Accused & { readonly control: Bytes },
): ProvenEvidence | VerifyRefusal {
  const { culprit, document, crypto } = accused;
  const vote = decodeStatement(piece.first, 'first', accused);
  if (isRefusal(vote)) return vote;

  const links = decodeLinks(crypto.sha256, piece.links);
  const conflict = findVoteAfterEnd(vote, links);
  const header = piece.links[0] === undefined ? undefined : decodeHeader(piece.links[0]);
  if (conflict === null || header === undefined || links.length < piece.links.length)
    return verificationRefusal('evidence-no-conflict', 'evidence');

  const { chainId, epoch, hash: memberSetHash } = document;
  const foreign = verifyHeaderFields(header, { chainId, epoch, memberSetHash }, 'evidence', 'links');
  if (foreign !== null) return foreign;
  const forged = verifyStatementSignature(vote, 'first', accused);
  if (forged !== null) return forged;

  const next = epochAfter(crypto, document, { header, hash: links[0]!.hash, control }); // a header was there
  return isRefusal(next) ? next : { culprit, conflict, first: vote, second: null };
}

/** Decodes a statement without checking its signature. */
function decodeStatement(
  { kind, payload, signature }: Statement,
  name: 'first' | 'second',
  { culprit, document, crypto }: Accused,
): SignedMessage<PbftPledge> | VerifyRefusal {
  const { epoch, parameters } = document;
  const message = decodeReplicaPayload(kind, payload, { sha256: crypto.sha256, parameters });
  if (isRefusal(message)) return { ...message, kind: 'evidence', field: `${name}.payload.${message.field}` };
  // The cast is safe: a pledge kind decodes to a pledge.
  const pledge = message as PbftPledge;
  if (pledge.epoch !== epoch) return verificationRefusal('evidence-epoch', 'evidence', `${name}.payload.epoch`);
  return { sender: culprit.id, message: pledge, payload, signature };
}

function verifyStatementSignature(
  { message, payload, signature }: SignedMessage<PbftPledge>,
  name: 'first' | 'second',
  { culprit, document, crypto }: Accused,
): VerifyRefusal | null {
  const isValid = crypto.verify(culprit.publicKey, signingBytes(document.chainId, message, payload), signature);
  return isValid ? null : verificationRefusal('signature-invalid', 'evidence', `${name}.signature`);
}
