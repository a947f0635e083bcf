// The answer about decided transactions: their positions, and their proofs.
//
// By default each proof is a complete file for `synod verify`. With `proofs=shared`, the shared parts come once
// (client/proofs/shared-proof.ts).
//
// A decided request must never look refused. So if the receipts are too large, or the node is short of memory, the
// answer leaves them out. Its field `omitted` then gives the reason, and the path at which any node has them.

import { positionFormatter } from '../../client/position.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native as crypto } from '../../crypto/native.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import type { EpochChain, TransactionReceipt } from '../../protocol/verify/verify.ts';
import { receiptBase } from '../../protocol/verify/verify-receipt.ts';
import type { DecidedBundle } from '../gateway/receipt-maker.ts';
import type { ProvedOutcomes } from './app-api.ts';

export interface WantedProofs {
  readonly epochs: EpochChain;
  readonly withReceipts: boolean;
  readonly isShared: boolean;
  /** Absent if no outcome is proved. */
  readonly outcomes?: ProvedOutcomes | undefined;
}

const OMISSIONS = {
  'too-large':
    'each receipt would repeat all epoch proofs; get the receipts at `location`, and next time give `proofs=shared` or `epoch`',
  busy: 'this node is short of memory; get the positions and receipts at `location`, and each outcome at /v1/outcomes/{hash}',
} as const;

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
export function doReceiptsFitInAnswer(
  epoch: Epoch,
  count: number,
  epochs: Pick<EpochChain, 'proofs'>,
  known = 0,
): boolean {
  const proofs = epochs.proofs.slice(known, epoch + 1); // with the epoch's end, if that is known
  return 2 * (count - 1) * proofs.reduce((bytes, proof) => bytes + proof.length, 0) <= epochsCharsMax;
}

/** Returns the positions of the transactions, and the wanted proofs. */
export function committedToJson(delivered: DecidedBundle, slice: BundleSlice, wanted: WantedProofs) {
  const { epochs, withReceipts, isShared, outcomes } = wanted;
  const { count, known = 0 } = slice;
  const summary = summaryToJson(delivered, slice);
  const { positionAfter } = textsOf(delivered);
  const positions = Array.from({ length: count }, (_, offset) => positionAfter(summary.firstTransaction + offset + 1));
  if (!withReceipts && outcomes === undefined) return { ...summary, positions };
  if (isShared) return { ...summary, positions, sharedProof: sharedProofToJson(delivered, slice, wanted) };

  const isTooLarge = withReceipts && !doReceiptsFitInAnswer(delivered.receipt.certificate.epoch, count, epochs, known);
  const receipts = withReceipts && !isTooLarge ? transactionReceipts(delivered, slice, epochs) : [];
  const files = outcomes?.toFiles(epochs.proofs.slice(known).map(toHex)) ?? [];

  // The field `proof` has all that is proved, and nothing else (PRF-1).
  const proof = { kind: 'submission' as const, receipts, outcomes: files };
  return {
    ...summary,
    positions,
    ...(receipts.length + files.length > 0 && { proof }),
    ...(isTooLarge && { omitted: omissionToJson('too-large', delivered, slice) }),
  };
}

/** Returns an answer whose size does not grow with the request, for a node that is short of memory. */
export const committedToShortJson = (delivered: DecidedBundle, slice: BundleSlice) => ({
  ...summaryToJson(delivered, slice),
  omitted: omissionToJson('busy', delivered, slice),
});

/** The parts that the answers to all requests of one bundle share. */
interface BundleTexts {
  readonly bundle: string;
  readonly blockHash: string;
  readonly positionAfter: (count: number) => string;
  /** The shared fields of the last receipt. They depend on the epochs that the user and the node know. */
  base?: { readonly known: number; readonly provedEpochs: number; readonly fields: ReceiptBase };
}

type ReceiptBase = ReturnType<typeof receiptBase>;

const textsByBundle = new WeakMap<DecidedBundle, BundleTexts>();

function textsOf(delivered: DecidedBundle): BundleTexts {
  let texts = textsByBundle.get(delivered);
  if (texts !== undefined) return texts;

  const { block } = delivered.maker.chain;
  texts = {
    bundle: toHex(delivered.bundle.digest),
    blockHash: toHex(block.hash),
    positionAfter: positionFormatter(block),
  };
  textsByBundle.set(delivered, texts);
  return texts;
}

function summaryToJson(delivered: DecidedBundle, { first, count }: BundleSlice) {
  const { receipt, maker } = delivered;
  const { bundle, blockHash, positionAfter } = textsOf(delivered);
  const { block } = maker.chain;
  const firstTransaction = receipt.firstTransaction + first;
  return {
    status: 'committed' as const,
    bundle,
    firstInBundle: first,
    height: block.header.height,
    time: block.header.time,
    blockHash,
    firstTransaction,
    transactionCount: count,
    position: positionAfter(firstTransaction + count),
  };
}

function omissionToJson(reason: keyof typeof OMISSIONS, { bundle, maker }: DecidedBundle, slice: BundleSlice) {
  const { first, count, known = 0 } = slice;
  const above = maker.chain.block.header.height - 1;
  const query = `first=${first}&count=${count}&above=${above}&epoch=${known}&proofs=shared`;
  return { reason, message: OMISSIONS[reason], location: `/v1/bundles/${toHex(bundle.digest)}?${query}` };
}

function sharedProofToJson(delivered: DecidedBundle, slice: BundleSlice, wanted: WantedProofs) {
  const { epochs, withReceipts, outcomes } = wanted;
  const base = withReceipts ? sharedReceiptFields(delivered, slice, epochs) : undefined;
  const coveredEpochs = (slice.known ?? 0) + (base?.epochs?.length ?? 0);
  return {
    receiptBase: base,
    receipts: withReceipts ? perTransactionFields(delivered, slice) : [],
    outcomePages: outcomes?.toPages() ?? [],
    epochs: outcomes ? epochs.proofs.slice(coveredEpochs).map(toHex) : [],
  };
}

/**
 * [WIRE-26] Returns the same as `buildTransactionReceipt` in protocol/verify/verify.ts.
 * Reuses the block's tree, so each receipt costs O(log n).
 */
export function transactionReceipts(
  delivered: DecidedBundle,
  slice: BundleSlice,
  epochs: EpochChain,
): TransactionReceipt[] {
  const shared = sharedReceiptFields(delivered, slice, epochs);
  return perTransactionFields(delivered, slice).map((own) => ({ ...shared, ...own }));
}

function sharedReceiptFields(delivered: DecidedBundle, { known = 0 }: BundleSlice, epochs: EpochChain): ReceiptBase {
  const texts = textsOf(delivered);
  const provedEpochs = epochs.proofs.length;
  if (texts.base?.known === known && texts.base.provedEpochs === provedEpochs) return texts.base.fields;

  const { chain } = delivered.maker;
  const fields = receiptBase({ ...chain, headerBytes: chain.block.headerBytes }, { crypto, epochs }, known);
  texts.base = { known, provedEpochs, fields };
  return fields;
}

function perTransactionFields({ bundle, receipt, maker }: DecidedBundle, { first, count }: BundleSlice) {
  return bundle.transactions.slice(first, first + count).map((transaction, offset) => {
    const index = receipt.firstTransaction + first + offset;
    return { index, proof: maker.inclusionProof(index).map(toHex), transaction: toBase64(transaction) };
  });
}
