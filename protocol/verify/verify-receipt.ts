// Builds and verifies receipts. A receipt proves that transactions are in the decided log, to somebody who has only the
// genesis document and trusts no replica (docs/reference/wire.md, "Receipts").
//
// The proof is a chain of hashes that ends in signatures:
//   1. A Merkle proof leads from the transactions to the root in their block's header.
//   2. If that block has no certificate of its own, `links` are the headers up to a block that has one.
//   3. A quorum of the epoch's members has signed that block's hash.
//   4. Epoch proofs lead from the genesis document to those members (epoch-chain.ts).
//   5. If the verifier knows that the epoch has ended, an inclusion proof puts the block below the end (inclusion.ts).
//      A saved receipt needs none while its signers' keys are in force (in-force.ts).
//
// There are two forms. Replicas send a bundle receipt, which is binary and covers all transactions of a bundle with one
// range proof. From it a client derives a transaction receipt: a self-contained JSON file for one transaction.
//
// Example: a transaction is in block 41, and only block 42 has a certificate. The receipt holds the path to the root in
// header 41, header 41 itself, header 42 as its only link, and the certificate of block 42.
//
// A receipt proves the order, and not what an application made of the transaction. A file must also state if it depends
// on crash-fault mode or on a recovery, so that a weaker proof cannot pass for a stronger one.

import * as z from 'zod/mini';
import { fromBase64, toBase64 } from '../../crypto/base64.ts';
import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { parseExact } from '../../crypto/exact-json.ts';
import { halveDown, hashParentLevel, leafHash, verifyInclusion, verifyRange } from '../../crypto/merkle.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { type OfProtocol, proofKindOf, quorumsOf, type Trust } from '../base/modes.ts';
import type { SignatureCache } from '../base/signature-cache.ts';
import {
  asEpoch,
  asHash,
  asHeight,
  asReplicaId,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type JsonOf,
  type WallTime,
} from '../base/types.ts';
import {
  type BlockHeader,
  blockHash,
  decodeHeader,
  type EpochInclusion,
  HEADER_BYTES,
  LOG_LEAF_BYTES,
  memberSetHash,
} from '../chain/block.ts';
import type { Genesis } from '../chain/genesis.ts';
import { genesisBlock } from '../chain/genesis-block.ts';
import { isControl } from '../epoch/control.ts';
import type { WireReceipt } from '../wire/client-messages.ts';
import { MEMBERS_MAX } from '../wire/fields.ts';
import { LINKS_MAX, PROOF_HASHES_MAX } from '../wire/limits.ts';
import type { EpochChain } from './epoch-chain.ts';
import { isCertificateStillValid } from './in-force.ts';
import { checkedInclusion } from './inclusion.ts';
import { isProofTooLarge } from './proof-size.ts';
import {
  type EpochHeaderFields,
  expectedHeaderFields,
  firstSpan,
  hasDecidingPhase,
  type SignerSet,
  type VerifyRefusal,
  verificationRefusal,
  verifyEpochInclusion,
  verifyHeaderFields,
  verifyVotes,
} from './verify-certificate.ts';

/** The chain against which a receipt is verified. */
export interface ReceiptContext {
  /** Without `createdAt` and `epochs`, the genesis block is unknown, so the parent of block 1 is not checked. */
  readonly genesis: Pick<Genesis, 'chainId' | 'initial'> & Partial<Pick<Genesis, 'createdAt'>>;
  readonly crypto: Crypto;
  readonly seen?: SignatureCache | undefined;
  /**
   * The known epochs and their ends. A receipt may come from any of them. If absent, only the first epoch is known,
   * without an end. Omit this only if the caller cannot know more.
   */
  readonly epochs?: EpochChain | undefined;
  /** [PRF-5] True for a saved proof, which may be older than its epoch's end. A node's answer must prove inclusion. */
  readonly isSaved?: boolean | undefined;
}

type ReceiptBasis = Pick<ReceiptContext, 'crypto' | 'epochs'>;

/** [WIRE-24] Returns null if the header's block holds these transactions, in order, at the receipt's position. */
function verifyTransactions(
  { transactionCount, firstTransaction: start, proof, links }: WireReceipt,
  header: BlockHeader,
  transactions: readonly Bytes[],
  { crypto: { sha256 } }: Pick<ReceiptContext, 'crypto'>,
): VerifyRefusal | null {
  if (transactions.length !== transactionCount)
    return verificationRefusal('receipt-range', 'receipt', 'transactionCount');

  const leaves = transactions.map((transaction) => leafHash(sha256, transaction));
  const { transactionCount: size, transactionRoot: root } = header;
  if (!verifyRange({ sha256, leaves, start, size, proof, root }))
    return verificationRefusal('receipt-range', 'receipt', 'proof');

  return verifyControlPlacement(transactions, header, links);
}

/** [EPO-8] [EPO-9] Refuses a control transaction unless it is alone in its block and no header extends that block. */
function verifyControlPlacement(
  transactions: readonly Bytes[],
  { transactionCount }: BlockHeader,
  links: readonly unknown[],
): VerifyRefusal | null {
  if (!transactions.some(isControl) || (transactionCount === 1 && links.length === 0)) return null;
  return verificationRefusal('epoch-control', 'receipt', links.length === 0 ? 'header' : 'links');
}

/** A header, the headers from it to a certified one, and that one's certificate. */
export interface DecidedHeader {
  readonly headerBytes: Bytes;
  readonly links: readonly Bytes[];
  readonly certificate: Certificate;
  /** The inclusion proof of this block or of the certified block. */
  readonly inclusion?: EpochInclusion | null | undefined;
}

/** A header that `verifyDecided` has accepted. */
export interface VerifiedHeader {
  readonly header: BlockHeader;
  readonly hash: Hash;
  /** The latest epoch whose members the proof relies on. */
  readonly restsOn: Epoch;
  /** [PRF-6] The parts that were verified. Pass on these, and never the given ones. */
  readonly checked: DecidedHeader;
}

/**
 * [WIRE-25] [EPO-28] Returns the header if a quorum of its epoch decided the block or a descendant. If the epoch's end
 * is known, the block must also be proven to be the end or its ancestor.
 *
 * Never throws. The codes of a refusal:
 * - the headers: `receipt-malformed`, `chain-mismatch`, `chain-broken`, `certificate-epoch`
 * - the certificate: `certificate-phase`, `certificate-position`, `certificate-span`, `certificate-malformed`,
 *   `certificate-order`, `certificate-signer-unknown`, `certificate-below-quorum`, `certificate-above-quorum`,
 *   `certificate-signature`
 * - the epoch's end: `inclusion-unproven`, `epoch-fork`
 */
export function verifyDecided(decided: DecidedHeader, context: ReceiptContext): VerifiedHeader | VerifyRefusal {
  const { headerBytes, links, certificate, inclusion } = decided;
  const { crypto, epochs, isSaved } = context;
  const header = decodeHeader(headerBytes);
  if (header === undefined) return verificationRefusal('receipt-malformed', 'receipt', 'header');

  // All headers up to the certificate belong to one epoch, because an epoch's last block has its own certificate.
  const signers = epochs?.signersOf(header.epoch) ?? genesisSigners(context);
  const expected = expectedHeaderFields(signers);
  const foreign = verifyHeaderFields(header, expected, 'receipt');
  if (foreign !== null) return foreign;

  // The links must lead from the block to the block that the certificate names.
  if (links.length > LINKS_MAX) return verificationRefusal('receipt-malformed', 'receipt', 'links');
  const hash = blockHash(crypto.sha256, headerBytes);
  const tip = verifyLinks(crypto.sha256, { height: header.height, hash }, links, expected);
  if ('refused' in tip) return tip;
  if (!hasDecidingPhase(certificate, signers))
    return verificationRefusal('certificate-phase', 'receipt', 'certificate.phase');
  if (certificate.height !== tip.height || !equalBytes(certificate.hash, tip.hash))
    return verificationRefusal('certificate-position', 'receipt', 'certificate');

  // The keys of an ended epoch may have been stolen. So a block below the end needs an inclusion proof, or links that
  // lead to the end itself (EPO-28).
  const notIncluded = verifyEpochInclusion({ height: header.height, hash }, null, signers);
  const isBelowEnd = notIncluded?.refused === 'inclusion-unproven';
  const hasInclusion = provesInclusion(decided, context);
  const isInEpoch = notIncluded === null || (isBelowEnd && (hasInclusion || !verifyEpochInclusion(tip, null, signers)));

  // A saved proof needs neither while the keys of its signers are in force (PRF-5).
  const areKeysInForce = isBelowEnd && isSaved && epochs && isCertificateStillValid(epochs, certificate);
  if (!isInEpoch && !areKeysInForce) return { ...notIncluded, kind: 'receipt' };

  // A false inclusion proof is refused even if it is not needed yet, because the file's holder relies on it. [PRF-1]
  if (isSaved && inclusion && !hasInclusion)
    return verificationRefusal(signers.span.end ? 'inclusion-unproven' : 'certificate-epoch', 'receipt', 'inclusion');

  // The signatures come last, because they cost the most.
  const problem = verifyVotes(certificate, signers);
  if (problem !== null) return { ...problem, kind: 'receipt' };

  const restsOn = areKeysInForce && !isInEpoch ? epochs.last.epoch : header.epoch;
  const checked = { headerBytes, links, certificate, inclusion: hasInclusion ? inclusion : null };
  return { header, hash, restsOn, checked };
}

type BlockPosition = Pick<Certificate, 'height' | 'hash'>;

/** [WIRE-25] Returns the last block of these headers, if they form a chain on top of `block` within its epoch. */
function verifyLinks(
  sha256: Sha256,
  block: BlockPosition,
  links: readonly Bytes[],
  expected: EpochHeaderFields,
): BlockPosition | VerifyRefusal {
  let tip = block;
  for (const bytes of links) {
    const link = decodeHeader(bytes);
    if (link === undefined) return verificationRefusal('receipt-malformed', 'receipt', 'links');
    const foreign = verifyHeaderFields(link, expected, 'receipt', 'links');
    if (foreign !== null) return foreign;

    if (link.height !== tip.height + 1 || !equalBytes(link.parent, tip.hash))
      return verificationRefusal('chain-broken', 'receipt', 'links');
    tip = { height: link.height, hash: blockHash(sha256, bytes) };
  }
  return tip;
}

/** True if the epoch's end is known, and the inclusion proof puts the block or the certified block below that end. */
function provesInclusion({ headerBytes, links, certificate, inclusion }: DecidedHeader, context: ReceiptBasis) {
  const end = inclusion && context.epochs?.endBlockOf(certificate.epoch);
  if (!end) return false;

  const { sha256 } = context.crypto;
  const block = { height: asHeight(certificate.height - links.length), hash: blockHash(sha256, headerBytes) };
  return [block, certificate].some((each) => checkedInclusion(sha256, each, inclusion, end) !== null);
}

/** [CFT-PR-1] Returns the trust in the members that this epoch's decisions require. */
function requiredTrust({ genesis, epochs }: ReceiptContext, epoch: Epoch): Trust {
  return epochs === undefined ? proofKindOf(genesis.initial).trust : epochs.trustUpTo(epoch);
}

/**
 * Returns the signers of epoch 0, as if that epoch had not ended. If later epochs are known, use
 * `EpochChain.signersOf`. Never throws for a parsed genesis document.
 */
export function genesisSigners({ genesis, crypto, seen }: ReceiptContext): SignerSet {
  const { chainId, createdAt } = genesis;
  const { members, protocol } = genesis.initial;
  const { quorum } = quorumsOf(genesis.initial);
  const epoch = asEpoch(0);
  const { sha256 } = crypto;
  const signers = { crypto, chainId, members, protocol, epoch, span: firstSpan, quorum, seen };

  if (createdAt === undefined) return signers;
  const marks = { genesis: { chainId, createdAt }, memberSetHash: memberSetHash(sha256, epoch, members) };
  return { ...signers, start: { height: firstSpan.start, hash: genesisBlock({ sha256, ...marks }).hash } };
}

/** A transaction's receipt in its JSON file format. The value proves nothing until it is verified. */
export type TransactionReceipt = JsonOf<typeof receiptSchema>;

/**
 * Returns the epoch that must be known for this certificate:
 * its own, or [REC-22] the one that a recovery started from its block.
 */
export const epochNeeded = ({ epoch, phase }: { readonly epoch: number; readonly phase?: string | undefined }): Epoch =>
  asEpoch(phase === 'prepare' ? epoch + 1 : epoch);

/** [WIRE-26] Returns the certificate in the format of a receipt file. Never throws. */
export const certificateToJson = ({
  epoch,
  phase,
  view,
  height,
  hash,
  signatures,
}: Certificate): TransactionReceipt['certificate'] => ({
  epoch,
  view,
  height,
  hash: toHex(hash),
  ...(phase === 'prepare' ? { phase } : {}),
  signatures: signatures.map(({ replica, signature }) => ({ replica, signature: toHex(signature) })),
});

/** Returns the certificate of a receipt file, given the protocol of its epoch. Does not verify it, and never throws. */
export function certificateFromJson(
  { certificate }: Pick<TransactionReceipt, 'certificate'>,
  protocol: OfProtocol,
): Certificate {
  const { epoch, phase, view, height, hash, signatures } = certificate;
  return {
    phase: phase ?? proofKindOf(protocol).phase,
    epoch: asEpoch(epoch),
    view: asView(view),
    height: asHeight(height),
    hash: asHash(hexToBytes(hash)),
    signatures: signatures.map((each) => ({
      replica: asReplicaId(each.replica),
      signature: hexToBytes(each.signature),
    })),
  };
}

/** [WIRE-40] Returns the inclusion proof in the format of a receipt file. Never throws. */
export const inclusionToJson = ({ nextLeaf, path }: EpochInclusion): NonNullable<TransactionReceipt['inclusion']> => ({
  nextLeaf: toHex(nextLeaf),
  path: path.map(toHex),
});

/**
 * Derives one transaction's receipt from a verified bundle receipt. Checks only the transactions again. `index` is
 * relative to the bundle.
 *
 * Never throws. A refusal has the code `receipt-malformed`, `receipt-range` or `epoch-control`.
 */
export function buildTransactionReceipt(
  receipt: WireReceipt,
  context: ReceiptContext,
  transactions: readonly Bytes[],
  index: number,
): TransactionReceipt | VerifyRefusal {
  const header = decodeHeader(receipt.headerBytes);
  if (header === undefined) return verificationRefusal('receipt-malformed', 'receipt', 'header');
  const problem = verifyTransactions(receipt, header, transactions, context);
  if (problem !== null) return problem;
  const transaction = transactions[index];
  if (transaction === undefined) return verificationRefusal('receipt-range', 'receipt', 'index');

  const { sha256 } = context.crypto;
  const { firstTransaction, proof } = receipt;
  const path = inclusionFromRange({
    sha256,
    leaves: transactions.map((each) => leafHash(sha256, each)),
    start: firstTransaction,
    size: header.transactionCount,
    proof,
    index: firstTransaction + index,
  });

  const shared = receiptBase(receipt, context);
  return { ...shared, index: firstTransaction + index, proof: path.map(toHex), transaction: toBase64(transaction) };
}

/**
 * [WIRE-40] Returns the fields that the receipts of one decided block share. An inclusion proof comes with the proof of
 * the epoch's end. A false or unchecked one is left out, so that a lying node cannot spoil the file.
 * @param known the number of epoch proofs to leave out
 */
export function receiptBase(decided: DecidedHeader, context: ReceiptBasis, known = 0) {
  const { headerBytes, links, certificate } = decided;
  const { epochs } = context;
  const trust = epochs?.trustUpTo(certificate.epoch) ?? (certificate.phase === 'decided' ? 'crash-fault' : 'byzantine');
  const inclusion = provesInclusion(decided, context) && decided.inclusion;
  const proofs = epochs?.proofs.slice(known, inclusion ? certificate.epoch + 1 : epochNeeded(certificate)) ?? [];
  const recoveries = epochs?.recoveriesUpTo(epochNeeded(certificate)) ?? [];

  return {
    kind: 'receipt' as const,
    chainId: toHex(decodeHeader(headerBytes)!.chainId), // a decided header is well-formed
    ...(trust === 'byzantine' ? {} : { trust }),
    header: toHex(headerBytes),
    links: links.map(toHex),
    certificate: certificateToJson(certificate),
    ...(proofs.length === 0 ? {} : { epochs: proofs.map(toHex) }),
    ...(recoveries.length === 0 ? {} : { recoveries: recoveries.map(toHex) }),
    ...(inclusion ? { inclusion: inclusionToJson(inclusion) } : {}),
  };
}

const hexSchema = (bytes: number) => z.string().check(z.regex(new RegExp(`^[0-9a-f]{${2 * bytes}}$`)));
const count = z.int().check(z.minimum(0), z.maximum(Number.MAX_SAFE_INTEGER));
/** Base64 of the largest transaction that any genesis allows. */
const transactionCharsMax = Math.ceil(524_288 / 3) * 4;

const certificateSchema = z.strictObject({
  epoch: count,
  view: count,
  height: count,
  hash: hexSchema(32).check(z.describe('Hash of the block.')),
  phase: z.optional(z.literal('prepare')).check(z.describe('Present only for the base of a recovery.')),
  signatures: z
    .array(z.strictObject({ replica: count.check(z.maximum(MEMBERS_MAX - 1)), signature: hexSchema(64) }))
    .check(
      z.maxLength(MEMBERS_MAX),
      z.describe(
        'Ed25519 signatures of the commit vote. In crash-fault mode, of the statement that the block is decided.',
      ),
    ),
});

const inclusionSchema = z
  .strictObject({
    nextLeaf: hexSchema(LOG_LEAF_BYTES).check(
      z.describe("The next block's leaf in the log tree, which names this block's hash."),
    ),
    path: z
      .array(hexSchema(32))
      .check(z.maxLength(PROOF_HASHES_MAX), z.describe("RFC 6962 proof of that leaf under the epoch's last root.")),
  })
  .check(
    z.describe(
      'Proves that the block lies below the end of its epoch. After the end, a certificate alone proves nothing.',
    ),
  );

export const receiptSchema = z.strictObject({
  kind: z.literal('receipt').check(z.describe('A file that proves that the transaction is in the log.')),
  chainId: hexSchema(32).check(z.describe('Hash of the genesis document, which is all that a verifier needs.')),
  trust: z
    .optional(z.literal('crash-fault'))
    .check(
      z.describe('Present if this or an earlier epoch assumed that no member lies. If absent, a quorum has signed.'),
    ),
  header: hexSchema(HEADER_BYTES).check(z.describe("The block's header.")),
  links: z
    .array(hexSchema(HEADER_BYTES))
    .check(z.maxLength(LINKS_MAX), z.describe('The following headers, up to the certified one.')),
  certificate: certificateSchema,
  index: count.check(z.describe("The transaction's index in its block.")),
  proof: z
    .array(hexSchema(32))
    .check(z.maxLength(PROOF_HASHES_MAX), z.describe('RFC 6962 inclusion proof, from the leaf up.')),
  transaction: z.string().check(z.maxLength(transactionCharsMax), z.meta({ contentEncoding: 'base64' })),
  epochs: z
    .optional(z.array(z.string().check(z.regex(/^(?:[0-9a-f]{2})+$/))).check(z.minLength(1)))
    .check(z.describe('The epoch proofs that the receipt needs. Those that the verifier knows may be left out.')),
  recoveries: z
    .optional(z.array(hexSchema(32)).check(z.minLength(1)))
    .check(
      z.describe("The hashes of the recoveries up to the block. The receipt then rests on the operators' honesty too."),
    ),
  inclusion: z.optional(inclusionSchema),
});

/**
 * Parses a JSON receipt and checks only its form.
 *
 * Never throws. A refusal has the code `receipt-malformed`.
 */
export function parseReceipt(text: string): TransactionReceipt | VerifyRefusal {
  if (isProofTooLarge(text)) return verificationRefusal('receipt-malformed', 'receipt', '(size)');

  let json: unknown;
  try {
    json = parseExact(text);
  } catch {
    return verificationRefusal('receipt-malformed', 'receipt', '(json)');
  }

  const parsed = receiptSchema.safeParse(json);
  if (parsed.success) return parsed.data;
  return verificationRefusal('receipt-malformed', 'receipt', parsed.error.issues[0]?.path.join('.') ?? '');
}

/** The facts that a transaction's receipt proves. */
export interface ProvenTransaction {
  readonly height: Height;
  readonly time: WallTime;
  /** The transaction's index in its block. */
  readonly index: number;
  readonly transaction: Bytes;
  readonly blockHash: Hash;
  readonly trust: Trust;
  /** [REC-23] The hashes of the recoveries that the proof rests on. */
  readonly recoveries: readonly Hash[];
}

/**
 * [WIRE-26] Verifies the JSON text of a receipt, and returns the transaction that it proves. A receipt from a later
 * epoch than 0 needs `context.epochs`, to which this function adds the epoch proofs in the receipt.
 *
 * Never throws. The codes of a refusal:
 * - the file: `receipt-malformed`, `chain-mismatch`, `receipt-trust`
 * - the transaction: `receipt-range`, `epoch-control`
 * - the block: the codes of `verifyDecided`
 * - the epoch proofs: the codes of `EpochChain.add`, and `recovery-missing`
 */
export function verifyTransactionReceipt(text: string, context: ReceiptContext): ProvenTransaction | VerifyRefusal {
  const receipt = parseReceipt(text);
  if ('refused' in receipt) return receipt;
  const transaction = fromBase64(receipt.transaction);
  if (transaction === undefined) return verificationRefusal('receipt-malformed', 'receipt', 'transaction');

  // The proof below does not cover this field, but a receipt that names the wrong chain must not be passed on.
  if (receipt.chainId !== toHex(context.genesis.chainId))
    return verificationRefusal('chain-mismatch', 'receipt', 'chainId');
  const epoch = asEpoch(receipt.certificate.epoch);
  const foreign = addEpochProofs(receipt, context.epochs);
  if (foreign !== null) return foreign;

  // [CFT-PR-1] A receipt must state exactly the trust that its chain requires.
  const trust = requiredTrust(context, epoch);
  if ((receipt.trust ?? 'byzantine') !== trust) return verificationRefusal('receipt-trust', 'receipt', 'trust');
  const recoveries = context.epochs?.recoveriesUpTo(epochNeeded(receipt.certificate)) ?? [];
  if ((receipt.recoveries ?? []).join() !== recoveries.map(toHex).join())
    return verificationRefusal('receipt-trust', 'receipt', 'recoveries');

  const decided = verifyDecided(
    {
      headerBytes: hexToBytes(receipt.header),
      links: receipt.links.map(hexToBytes),
      inclusion: receipt.inclusion === undefined ? null : inclusionFromJson(receipt.inclusion),
      certificate: certificateFromJson(receipt, context.epochs?.at(epoch) ?? context.genesis.initial),
    },
    { ...context, isSaved: true },
  );
  if ('refused' in decided) return decided;

  const { sha256 } = context.crypto;
  const { transactionCount: size, transactionRoot: root } = decided.header;
  const claim = {
    leaf: leafHash(sha256, transaction),
    index: receipt.index,
    size,
    proof: receipt.proof.map(hexToBytes),
    root,
  };
  if (!verifyInclusion({ sha256, ...claim })) return verificationRefusal('receipt-range', 'receipt', 'proof');

  const { header } = decided;
  const flaw = verifyControlPlacement([transaction], header, receipt.links);
  if (flaw !== null) return flaw;

  // [REC-50] The recovery may have dropped this block.
  if (context.epochs?.missingRecoveries.length) return verificationRefusal('recovery-missing', 'receipt', '');

  return {
    height: header.height,
    time: header.time,
    index: receipt.index,
    transaction,
    blockHash: decided.hash,
    trust: requiredTrust(context, decided.restsOn),
    recoveries,
  };
}

/**
 * [WIRE-40] Returns null if the receipt's epoch proofs lead up to the epoch that it needs, in order. A receipt may lack
 * the first ones or all, for verifiers that know those epochs.
 */
function addEpochProofs(
  { epochs: links, certificate, inclusion }: TransactionReceipt,
  epochs: EpochChain | undefined,
): VerifyRefusal | null {
  if (links === undefined) return null;
  const first = (inclusion ? certificate.epoch + 1 : epochNeeded(certificate)) - links.length;
  if (first < 0) return verificationRefusal('receipt-malformed', 'receipt', 'epochs');
  if (epochs === undefined) return verificationRefusal('certificate-epoch', 'receipt', 'epochs');

  for (const [index, link] of links.entries()) {
    const bytes = hexToBytes(link);
    const isKnown = equalBytes(bytes, epochs.proofs[first + index] ?? new Uint8Array(0));
    if (isKnown) continue;

    const proven = epochs.add(bytes);
    if ('refused' in proven) return { ...proven, kind: 'receipt', field: `epochs.${proven.field}` };
    if (proven.epoch !== first + index + 1)
      return verificationRefusal('certificate-epoch', 'receipt', `epochs.${index}`);
  }
  return null;
}

export const inclusionFromJson = ({
  nextLeaf,
  path,
}: NonNullable<TransactionReceipt['inclusion']>): EpochInclusion => ({
  nextLeaf: hexToBytes(nextLeaf),
  path: path.map((hash) => asHash(hexToBytes(hash))),
});

/** Hex that the schema has checked. */
function hexToBytes(hex: string): Bytes {
  return fromHex(hex) ?? new Uint8Array(0);
}

// ---- one leaf's inclusion proof (RFC 9162, section 2.1.3.1) from a range proof --------------------------------------

export interface RangeLeaf {
  readonly sha256: Sha256;
  /** Leaf hashes of [start, start + leaves.length). */
  readonly leaves: readonly Bytes[];
  readonly start: number;
  readonly size: number;
  /** The range's proof, which verifyRange has accepted for these leaves. */
  readonly proof: readonly Bytes[];
  /** The leaf's index in the tree. */
  readonly index: number;
}

/**
 * Returns the leaf's siblings, from the leaf up. May throw if verifyRange has not accepted the range, which is a bug.
 */
export function inclusionFromRange({ sha256, leaves, start, size, proof, index }: RangeLeaf): Bytes[] {
  if (index < start || index >= start + leaves.length || start + leaves.length > size)
    throw new RangeError('inclusionFromRange: index');

  // Siblings on the left come first in the proof: one for each odd left edge.
  let nextRight = 0;
  for (let lo = start; lo > 0; lo = halveDown(lo)) nextRight += lo % 2;
  let nextLeft = 0;

  const path: Bytes[] = [];
  let level: readonly Bytes[] = leaves;
  let lo = start;
  let at = index;
  for (let width = size; width > 1; width = halveDown(width + 1)) {
    // The proof supplies the missing sibling at each edge of the range.
    const hi = lo + level.length;
    const nodes = [...level];
    if (lo % 2 === 1) nodes.unshift(requireHash(proof[nextLeft++]));
    if (hi % 2 === 1 && hi < width) nodes.push(requireHash(proof[nextRight++]));

    const first = lo - (lo % 2);
    const sibling = nodes[(at % 2 === 1 ? at - 1 : at + 1) - first];
    // The last node of an odd level has no sibling, and moves up unchanged.
    if (sibling !== undefined) path.push(sibling);

    level = hashParentLevel(sha256, nodes);
    lo = halveDown(lo);
    at = halveDown(at);
  }
  return path;
}

function requireHash(hash: Bytes | undefined): Bytes {
  if (hash === undefined) throw new RangeError('inclusionFromRange: proof');
  return hash;
}
