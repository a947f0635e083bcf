// Values of the protocol as JSON: headers, blocks, receipts, grants and evidence. Hashes, keys and signatures are in
// hex, and the transactions of a block are in the encoding that was asked for. schemas.ts describes the same shapes.
//
// The decoded fields of a header are for people. A verifier hashes `headerBytes`, and compares those fields with
// the bytes. Each receipt is a complete file for `synod verify`, and therefore repeats the
// certificate and the epoch proofs.

import { positionsIn } from '../../client/follow/delivery.ts';
import { describeOffence } from '../../client/proofs/offences.ts';
import { headerForm } from '../../client/proofs/served-block.ts';
import { systemIndexes } from '../../client/system.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native as crypto } from '../../crypto/native.ts';
import { asMillis, type Epoch } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { NO_END } from '../../protocol/chain/grant.ts';
import { certificateForm, type EpochChain, type TransactionReceipt } from '../../protocol/verify/verify.ts';
import { receiptBase } from '../../protocol/verify/verify-receipt.ts';
import type { CertifiedChain, Delivered } from '../gateway/block-source.ts';
import type { ReplicaPort } from '../ports.ts';
import { nextBlockTime } from '../quorum-clock.ts';
import type { EvidenceSource } from '../replica/evidence-book.ts';

export type Encoding = 'hex' | 'base64';

export function encoded(bytes: Bytes, encoding: Encoding): string {
  return encoding === 'hex' ? toHex(bytes) : toBase64(bytes);
}

export function blockForm({ block, links, certificate }: CertifiedChain, encoding: Encoding) {
  return {
    kind: 'block' as const,
    header: headerForm(block.header, block.hash),
    headerBytes: toHex(block.headerBytes),
    links: links.map(toHex),
    certificate: certificateForm(certificate),
    encoding,
    bundles: bundlesForm(block, encoding),
  };
}

function bundlesForm(block: Block, encoding: Encoding) {
  return block.bundles.map(({ digest, client, session, sequence, validUntil, expiresAt, signature, transactions }) => ({
    digest: toHex(digest),
    client: toHex(client),
    session,
    sequence,
    validUntil,
    expiresAt,
    signature: toHex(signature),
    transactions: transactions.map((transaction) => encoded(transaction, encoding)),
    system: systemIndexes(transactions),
  }));
}

/** The part of a bundle that an answer covers. */
export interface BundleSlice {
  /** Index in the bundle. */
  readonly first: number;
  readonly count: number;
  /** The receipts leave out the proofs up to this epoch. */
  readonly known?: number;
}

/** The limit for the repeated epoch proofs in one answer. Every receipt after the first repeats them. */
const epochsCharsMax = 16 << 20;

/** True if `count` receipts of this epoch fit into one answer. [WIRE-54] One receipt always fits. */
export function receiptsFit(epoch: Epoch, count: number, epochs: Pick<EpochChain, 'proofs'>, known = 0): boolean {
  const proofs = epochs.proofs.slice(known, epoch + 1); // with the epoch's end, if that is known
  return 2 * (count - 1) * proofs.reduce((bytes, proof) => bytes + proof.length, 0) <= epochsCharsMax;
}

/**
 * Returns the position of the transactions.
 * [PRF-1] The field `proof` has all that is proved: the outcomes, and unless `epochs` is null, a receipt for each.
 */
export function committedForm<Outcome = never>(
  delivered: Delivered,
  slice: BundleSlice,
  epochs: EpochChain | null,
  outcomes: Outcome[] = [],
) {
  const receipts = epochs === null ? [] : transactionReceipts(delivered, slice, epochs);
  const { first, count } = slice;
  const { bundle, receipt, maker } = delivered;
  const { header, hash } = maker.chain.block;
  const firstTransaction = receipt.firstTransaction + first;
  const positionAfter = positionsIn(maker.chain.block);
  return {
    status: 'committed' as const,
    bundle: toHex(bundle.digest),
    firstInBundle: first,
    height: header.height,
    time: header.time,
    blockHash: toHex(hash),
    firstTransaction,
    transactionCount: count,
    position: positionAfter(firstTransaction + count),
    positions: Array.from({ length: count }, (_, offset) => positionAfter(firstTransaction + offset + 1)),
    ...(receipts.length + outcomes.length > 0 && { proof: { kind: 'submission' as const, receipts, outcomes } }),
  };
}

/**
 * [WIRE-26] Returns the same as transactionReceipt in protocol/verify/verify.ts.
 * Reuses the block's tree, so each receipt costs O(log n).
 */
export function transactionReceipts(
  { bundle, receipt, maker }: Delivered,
  { first, count, known = 0 }: BundleSlice,
  epochs: EpochChain,
): TransactionReceipt[] {
  const { chain } = maker;
  const shared = receiptBase({ ...chain, headerBytes: chain.block.headerBytes }, { crypto, epochs }, known);
  return bundle.transactions.slice(first, first + count).map((transaction, offset) => {
    const index = receipt.firstTransaction + first + offset;
    return { ...shared, index, proof: maker.inclusionProof(index).map(toHex), transaction: toBase64(transaction) };
  });
}

/** The issuers and their lists, after this replica's last decided block. */
export const grantsForm = (replica: ReplicaPort) => ({
  epoch: replica.document.epoch,
  height: replica.explain().height,
  time: asMillis(nextBlockTime(replica)),
  issuers: replica.grants().map(({ issuer, serial, grants }) => ({
    issuer: toHex(issuer),
    serial,
    grants: [...grants].map(([client, { name = '', share, end }]) => ({
      client,
      name,
      share,
      end: end === NO_END ? null : end,
    })),
  })),
});

export const evidenceForm = ({ pieces, newViews }: Pick<EvidenceSource, 'pieces' | 'newViews'>) => ({
  evidence: pieces.map(({ id, culprit, name, conflict, bytes, keptAt }) => ({
    id,
    culprit: { replica: culprit, name },
    ...conflict,
    words: describeOffence(conflict),
    bytes,
    keptAt,
  })),
  newViews: newViews.map(({ id, view, bytes }) => ({ id, view, bytes })),
});
