// Encodes and decodes blocks, for the wire and for the log (docs/reference/wire.md, "Blocks"). A block is [header,
// body], and a body is [[bundle payload, signature], ...].
//
// Votes sign only the hash of the header. So `decodeBlockParts` returns a block only if the header commits to exactly
// this body, and code that holds a decoded block need not compare the two again. The checks run from cheap to
// expensive: sizes, the body hash, the form of each bundle, and last the Merkle root. Signatures are not checked here.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { Frontier } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { asHash } from '../base/types.ts';
import { type Block, type BlockHeader, blockHash, bodyHash, decodeHeader, HEADER_BYTES } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import type { BlockBytes } from '../chain/log-records.ts';
import { asPlainBytes, copyBytes, isSameMemory } from './bytes.ts';
import { arrayHeaderSize, Cursor, encodedBinSize, Writer } from './cursor.ts';
import { type BundleBytes, decodeBundleInPlace, type WireContext } from './encode-bundle.ts';
import type { Fields } from './fields.ts';
import type { Kind } from './kinds.ts';
import { isRefusal, refuse, type StoredKind, type WireCode, type WireRefusal } from './refusal.ts';

/** Returns the exact length of `encodeBody(bundles)`. */
export function encodedBodySize(bundles: readonly BundleBytes[]): number {
  let size = arrayHeaderSize(bundles.length);
  for (const { payload } of bundles) size += bundleItemBytes(payload.length);
  return size;
}

/**
 * Returns the bytes that one bundle adds to a body or a `batch`, without the list header.
 * Used to keep frames within their limit.
 */
export function bundleItemBytes(payloadBytes: number): number {
  return 1 + encodedBinSize(payloadBytes) + encodedBinSize(64);
}

/** Returns a block's size inside a payload. */
export function blockBytesOnWire(block: Block): number {
  return 1 + encodedBinSize(HEADER_BYTES) + encodedBodySize(block.bundles);
}

export function encodeBody(bundles: readonly BundleBytes[]): Bytes {
  return writeBody(new Writer(encodedBodySize(bundles)), bundles).done();
}

/**
 * Returns the body of decoded bundles. If they are views into an encoded body, as in a stream's frame, returns those
 * verified bytes without a copy. Otherwise encodes the bundles.
 */
export function reuseOrEncodeBody(bundles: readonly BundleBytes[]): Bytes {
  return findEnclosingBody(bundles) ?? encodeBody(bundles);
}

function findEnclosingBody(bundles: readonly BundleBytes[]): Bytes | undefined {
  const last = bundles.at(-1)?.signature;
  if (last === undefined) return undefined;

  const size = encodedBodySize(bundles);
  const start = last.byteOffset + last.length - size;
  if (start < 0) return undefined;

  const body = new Uint8Array(last.buffer, start, size);
  const items = splitBody(body, bundles.length);
  if (isRefusal(items) || items.length !== bundles.length) return undefined;
  const isSameBundle = (item: BundleBytes, i: number) =>
    isSameMemory(item.payload, bundles[i]!.payload) && isSameMemory(item.signature, bundles[i]!.signature);
  return items.every(isSameBundle) ? body : undefined;
}

export function writeBody(writer: Writer, bundles: readonly BundleBytes[]): Writer {
  writer.array(bundles.length);
  for (const { payload, signature } of bundles) writer.array(2).bin(payload).bin(signature);
  return writer;
}

export function writeBlock(writer: Writer, block: Block): Writer {
  return writeBody(writer.array(2).bin(block.headerBytes), block.bundles);
}

/**
 * Decodes the block of a `decided` or `accepted` log entry.
 * Checks it like a peer's block, because the disk is not trusted either.
 */
export function decodeStoredBlock({ header, body }: BlockBytes, context: WireContext): Block | WireRefusal {
  const items = splitBody(asPlainBytes(body), context.parameters.blockBundlesMax);
  return isRefusal(items) ? items : decodeBlockParts(header, items, context, 'block');
}

export function encodeStoredBlock(block: Block): BlockBytes {
  return { header: block.headerBytes, body: encodeBody(block.bundles) };
}

/** Returns the bundles of a body as bytes. Hashes nothing. */
export function splitBody(body: Bytes, bundlesMax: number): readonly BundleBytes[] | WireRefusal {
  const cursor = new Cursor(body);
  const count = cursor.readArrayLength();
  if (count > bundlesMax) return refuse('field-out-of-range', 'body', 'bundles');

  const items: BundleBytes[] = [];
  for (let i = 0; i < count; i++) {
    const fields = cursor.readArrayLength();
    const payload = cursor.readBytes();
    const signature = cursor.readBytes();
    if (fields !== 2 || payload === undefined || signature?.length !== 64)
      return refuse('payload-malformed', 'body', 'bundles');
    items.push({ payload, signature });
  }
  return cursor.isFullyRead() ? items : refuse('payload-malformed', 'body');
}

/** The two fields of a block inside a payload, not yet decoded. */
export interface BlockParts {
  readonly header: Bytes;
  readonly bundles: readonly BundleBytes[];
}

export function readBlockParts(fields: Fields, bundlesMax: number): BlockParts {
  return { header: fields.bytes('header', HEADER_BYTES, HEADER_BYTES), bundles: readBundleItems(fields, bundlesMax) };
}

export function readBundleItems(fields: Fields, max: number): readonly BundleBytes[] {
  return fields.tuples('bundles', { max }, 2, readBundleItem);
}

export function readBundleItem(item: Fields): BundleBytes {
  return {
    payload: item.bytes('payload', 1, Number.MAX_SAFE_INTEGER),
    signature: item.bytes('signature', 64, 64),
  };
}

/**
 * [WIRE-10] Returns the block if the header commits to exactly this body: counts, sizes, body hash and transaction
 * root. Other code checks the chain, the views and the signatures. The root of a crash-fault value is trusted
 * (CFT-V-4). The bundles are views into the input, and the header is a copy.
 * An item that is already a decoded bundle is taken as it is.
 */
export function decodeBlockParts(
  headerPart: Bytes,
  items: readonly (BundleBytes | SignedBundle)[],
  context: WireContext,
  kind: Kind | StoredKind,
): Block | WireRefusal {
  const { sha256, parameters } = context;
  const headerBytes = copyBytes(headerPart);
  const header = decodeHeader(headerBytes);
  if (header === undefined) return refuse('payload-malformed', kind, 'block.header');
  const sizeProblem = findSizeProblem(header, items, parameters);
  if (sizeProblem !== undefined) return refuse(sizeProblem.code, kind, sizeProblem.field);

  // Check the body hash first, so that a forged body costs no leaf hashes.
  const digests = items.map((item) =>
    'digest' in item ? item : { digest: asHash(sha256(item.payload)), signature: item.signature },
  );
  if (!equalBytes(bodyHash(sha256, digests), header.bodyHash)) return refuse('block-body-mismatch', kind, 'bodyHash');

  const bundles: SignedBundle[] = [];
  let transactions = 0;
  for (const [index, item] of items.entries()) {
    const bundle = 'digest' in item ? item : decodeBundleInPlace(item, digests[index]!.digest, context);
    if (isRefusal(bundle)) return { ...bundle, kind, field: `block.bundles.${bundle.field}` };
    bundles.push(bundle);
    transactions += bundle.transactions.length;
    if (transactions > header.transactionCount) return refuse('block-body-mismatch', kind, 'transactionCount');
  }
  if (transactions !== header.transactionCount) return refuse('block-body-mismatch', kind, 'transactionCount');

  // The Merkle root costs the most. In crash-fault mode the proposer's root is trusted (CFT-V-4).
  const isRootTrusted = valueKinds.has(kind);
  if (!isRootTrusted && !equalBytes(transactionRoot(sha256, bundles), header.transactionRoot))
    return refuse('block-body-mismatch', kind, 'transactionRoot');
  if (header.transactionTotal < header.transactionCount)
    return refuse('field-out-of-range', kind, 'block.header.transactionTotal');
  return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
}

/**
 * [CFT-V-4] Only trusted members send these kinds, in frames under their own key.
 * The proposer computed the root from the same body.
 */
const valueKinds: ReadonlySet<Kind | StoredKind> = new Set(['accept', 'fast-accept', 'append-entries'] as const);

/** Returns the Merkle root of the transactions. Uses a frontier, so that the tree is not kept in memory. */
function transactionRoot(sha256: Sha256, bundles: readonly SignedBundle[]): Bytes {
  const tree = Frontier.empty(sha256);
  for (const bundle of bundles) for (const leaf of bundle.leaves) tree.append(leaf);
  return tree.root();
}

/** Checks the sizes against the header and the limits, before anything is hashed. */
function findSizeProblem(
  header: BlockHeader,
  items: readonly BundleBytes[],
  parameters: Parameters,
): { readonly code: WireCode; readonly field: string } | undefined {
  const { blockBundlesMax, blockBytesMax, bundleBytesMax } = parameters;
  // Each transaction costs a leaf hash, so their number is limited apart from their bytes (BLK-8).
  if (header.transactionCount > blockTransactionsMax(parameters))
    return { code: 'field-out-of-range', field: 'block.transactionCount' };
  if (items.length > blockBundlesMax) return { code: 'field-out-of-range', field: 'block.bundles' };
  if (items.length !== header.bundleCount) return { code: 'block-body-mismatch', field: 'bundleCount' };

  let bytes = 0;
  for (const { payload } of items) {
    if (payload.length > bundleBytesMax) return { code: 'bundle-too-large', field: 'block.bundles.payload' };
    bytes += payload.length;
  }
  if (bytes > blockBytesMax) return { code: 'field-out-of-range', field: 'block.payloadBytes' };
  if (bytes !== header.payloadBytes) return { code: 'block-body-mismatch', field: 'payloadBytes' };
  return undefined;
}
