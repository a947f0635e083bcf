// Reads blocks for log-store.ts and recover.ts, from memory if they are recent. A read from disk verifies the checksums
// of header and body, and the header's hash (LOG-2). A range also verifies each block's parent.
//
// Reads take no lock, so retention may delete a block during a read. The writer raises `view.lowest` before it deletes.
// So if a key is missing, the reader looks at `view.lowest` again: below it the block was pruned, and otherwise the log
// is damaged.
//
// Sealed blocks come from their segment files. A read may go on in the place that it has chosen, even if the block is
// sealed meanwhile, because the sealer deletes nothing before that read has ended.

import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import type { Sha256 } from '../crypto/provider.ts';
import { asHeight, type Hash, type Height } from '../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../protocol/chain/block.ts';
import { type Extent, gapAt, gapsWithout, isBlockMissing } from '../protocol/chain/gaps.ts';
import type { BlockBytes, StoredBlock } from '../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX, unprovableBlocks } from '../protocol/chain/provable.ts';
import type { BundleLists } from './bundle-lists.ts';
import type { KeyValueStore } from './kv.ts';
import {
  bodyHashIn,
  checksum,
  damageError,
  decodeDecided,
  decodeHeaderRecord,
  decodeHeight,
  type HeaderRecord,
  keys,
  verifyChecksum,
} from './layout.ts';
import type { RecentBlocks } from './recent.ts';
import type { SearchDirection, SearchPart, SegmentCatalog } from './segments/catalog.ts';
import { DIGEST_BYTES, hasDigest, sealedBytesOf } from './segments/format.ts';
import { type HeightRange, intersect } from './segments/names.ts';
import { type SealedHead, segmentDamageError } from './segments/segment-file.ts';

export interface StoredHeader {
  readonly height: Height;
  readonly hash: Hash;
  readonly header: Bytes;
  readonly certificate: Bytes | null;
}

export interface DecidedRangeQuery {
  readonly from: Height;
  /** Included. */
  readonly to: Height;
  /** Limits the bytes of headers, bodies and certificates. The first block is returned even if it is larger. */
  readonly bytesMax: number;
  /** The range ends with the block that brings the number of its transactions to this many. */
  readonly enoughTransactions?: number;
  /** Bodies stay empty and do not count. */
  readonly headersOnly?: boolean;
  /** End at a block with a certificate, or carry headers up to one. A block without a proof is damage. */
  readonly toCertificate?: boolean;
}

export interface DecidedRange {
  /** Consecutive from `from`. Empty if `from` is not stored. Ends before a gap. */
  readonly blocks: readonly StoredBlock[];
  /**
   * With `toCertificate`, if no block within the budget has a certificate:
   * the following headers, up to the first certified one.
   */
  readonly proof: readonly StoredHeader[];
}

export interface BlockSize {
  readonly height: number;
  /** The bytes that the block takes in a segment. */
  readonly bytes: number;
  readonly bundles: number;
}

/** Both limits are at least 1. */
export interface SearchLimits {
  readonly direction: SearchDirection;
  readonly segmentsMax: number;
  /** Limits the blocks that are not sealed. */
  readonly engineBlocksMax: number;
}

/** Called with the lists of digests that a search has had to read from the engine. */
export type OnListsRead = (lists: readonly Bytes[]) => void;

interface BundleQuery {
  readonly digest: Hash;
  readonly heights: HeightRange;
  readonly lists: BundleLists;
  readonly onListsRead: OnListsRead | undefined;
}

/** Headers looked up at once: few at first, since a few large blocks fill an answer, then twice as many each time. */
const windowHeightsMin = 4;
const windowHeightsMax = 64;

const noBody = new Uint8Array(0);

/** A decided block without its body. `block` is set if the whole block is in memory. */
interface DecidedEntry extends StoredHeader {
  readonly record: HeaderRecord | undefined;
  readonly block: StoredBlock | undefined;
  /** Set if the block was found in a segment. */
  readonly sealed?: SealedHead;
}

export interface ReaderContext {
  readonly kv: KeyValueStore;
  readonly sha256: Sha256;
  readonly recent: RecentBlocks;
  /** Undefined if the store has no folder for segments. */
  readonly catalog?: SegmentCatalog | undefined;
  /** The durable range. Readers never see the data of a write in flight, which may still be lost. */
  readonly view: Extent & { readonly head: number; readonly sealed: readonly HeightRange[] };
}

/** Runs a read of the open log, which reports the damage that the read meets. */
export type ReadLog = <Result>(read: (reader: ReaderContext) => Promise<Result>) => Promise<Result>;

/**
 * Splits heights into rising parts. A sealed part has the `catalog` that reads it, and the others are in the engine.
 */
export function splitByLocation({ view, catalog }: ReaderContext, heights: HeightRange) {
  const sealed = intersect(view.sealed, heights);
  return [
    ...sealed.map((part) => ({ ...part, catalog })),
    ...sealed.reduce(gapsWithout, [heights]).map((part) => ({ ...part, catalog: undefined })),
  ].sort((a, b) => a.from - b.from);
}

export async function readDecided(context: ReaderContext, height: Height): Promise<StoredBlock | undefined> {
  const [entry] = await readEntries(context, height, height);
  return entry === undefined ? undefined : (await loadBodies(context, [entry]))[0];
}

export async function readDecidedRange(context: ReaderContext, query: DecidedRangeQuery): Promise<DecidedRange> {
  const headersOnly = query.headersOnly === true;
  const entries = await readEntriesWithinBudget(context, query, headersOnly);

  let proof: readonly DecidedEntry[] = [];
  if (query.toCertificate === true && entries.length > 0) {
    // The answer ends at its last certified block. If it has none, the following headers prove its blocks.
    const lastCertified = entries.findLastIndex((entry) => entry.certificate !== null);
    if (lastCertified >= 0) entries.length = lastCertified + 1;
    else proof = await readHeadersToCertificate(context, entries.at(-1)!);

    // A block without a proof is damage, unless the log has dropped that block during the read (LOG-22).
    const unproven = unprovableBlocks(entries, proof).at(-1);
    if (unproven !== undefined && isBlockMissing(context.view, unproven.height)) return { blocks: [], proof: [] };
    if (unproven !== undefined) throw damageError(keys.decided(unproven.height), 'unprovable');
  }

  const blocks = headersOnly ? entries.map(toBlockWithoutBody) : await loadBodies(context, entries);
  // If a block was pruned during the read, the answer ends before it.
  const isTruncated = blocks.length < entries.length;
  return { blocks, proof: isTruncated ? [] : proof.map(toStoredHeader) };
}

/** Returns the size of each of these decided blocks, or none if one is missing. Reads no body. */
export async function readBlockSizes(context: ReaderContext, { from, to }: HeightRange): Promise<BlockSize[]> {
  return (await readEntries(context, from, to)).map((entry) => {
    const bundles = decodeHeader(entry.header)!.bundleCount; // a checked header
    const certificateBytes = entry.certificate?.length ?? 0;
    const bytes = sealedBytesOf({ certificateBytes, bundles, bodyBytes: bodyBytesOf(entry) });
    return { height: entry.height, bytes, bundles };
  });
}

/** A block's bytes by height and hash, decided or not. */
export async function readBlock(context: ReaderContext, height: Height, hash: Hash): Promise<BlockBytes | undefined> {
  const cached = context.recent.get(height);
  if (cached !== undefined && equalBytes(cached.hash, hash)) return cached.bytes;

  if (gapAt(context.view.sealed, height) !== undefined) {
    // A peer pays for the bytes of its answer, so a wrong hash must not cost the read of a body.
    const [entry] = await readEntries(context, height, height);
    if (entry === undefined || !equalBytes(entry.hash, hash)) return undefined;
    return (await loadBodies(context, [entry]))[0]?.bytes;
  }

  const headerKey = keys.header(height, hash);
  const header = await context.kv.get(headerKey);
  if (header === undefined) return undefined;
  const record = decodeAndVerifyHeader(context, height, hash, header);

  const bodyKey = keys.body(height, bodyHashIn(record.header));
  const body = await context.kv.get(bodyKey);
  // The block was pruned except for its header, or dropped during the read.
  if (body === undefined && (isBlockMissing(context.view, height) || (await context.kv.get(headerKey)) === undefined))
    return undefined;
  return { header: record.header, body: verifyBody(bodyKey, record, body) };
}

/** Returns the joined digests of the bundles, for each of these consecutive blocks. */
export async function readBundleDigests(context: ReaderContext, blocks: readonly StoredBlock[]): Promise<Bytes[]> {
  const first = blocks[0]!.height; // never empty
  const lists: Bytes[] = [];
  for (const { catalog, from, to } of splitByLocation(context, { from: first, to: first + blocks.length - 1 })) {
    if (catalog !== undefined) {
      for (const { digests } of await catalog.readHeads({ from, to })) lists.push(digests);
      continue;
    }

    for (const [i, list] of (await readStoredLists(context, { from, to })).entries()) {
      checkListLength(context, blocks[from - first + i]!.bytes.header, list); // one block for each height
      lists.push(list);
    }
  }
  return lists;
}

/** Returns the engine's list of digests for each of these heights. A missing list is empty. */
async function readStoredLists({ kv }: ReaderContext, { from, to }: HeightRange): Promise<Bytes[]> {
  const values = await kv.getMany(Array.from({ length: to - from + 1 }, (_, i) => keys.bundles(from + i)));
  return values.map((value, i) => (value === undefined ? noBody : verifyChecksum(keys.bundles(from + i), value)));
}

/** Throws `storage-damaged` if the list lacks a bundle that the checked header counts, unless the block is pruned. */
function checkListLength({ view }: ReaderContext, header: Bytes, list: Bytes): void {
  const { height, bundleCount } = decodeHeader(header)!;
  const isShort = list.length < DIGEST_BYTES * bundleCount;
  if (isShort && height >= view.lowest) throw damageError(keys.bundles(height), 'missing');
}

/** Like `readStoredLists`, but a lost list is damage. A block without bundles has no list, so its header is read. */
async function readCheckedLists(context: ReaderContext, heights: HeightRange): Promise<Bytes[]> {
  const lists = await readStoredLists(context, heights);
  for (const [i, list] of lists.entries()) {
    if (list.length > 0) continue;
    const [entry] = await readEngineEntries(context, { from: heights.from + i, to: heights.from + i });
    if (entry !== undefined) checkListLength(context, entry.header, list);
  }
  return lists;
}

/** Returns the ranges of decided blocks that readers take from the engine, rising. */
const rangesInEngine = ({ lowest, head, gaps, sealed }: ReaderContext['view']): readonly HeightRange[] =>
  lowest > head ? [] : [...gaps, ...sealed].reduce(gapsWithout, [{ from: lowest, to: head }]);

/** Returns the part at which a search of `heights` begins, as far as it is within these limits. */
export function limitSearch({ view, catalog }: ReaderContext, heights: HeightRange, limits: SearchLimits): SearchPart {
  const { direction, segmentsMax } = limits;
  const inEngine = intersect(rangesInEngine(view), heights);

  let part = heights;
  let blocksLeft = limits.engineBlocksMax;
  for (const { from, to } of direction === 'up' ? inEngine : inEngine.reverse()) {
    blocksLeft -= to - from + 1;
    if (blocksLeft >= 0) continue;
    part = direction === 'up' ? { ...heights, to: to + blocksLeft } : { ...heights, from: from - blocksLeft };
    break;
  }

  return catalog?.limitToFiles(part, segmentsMax, direction) ?? { ...part, segments: 0 };
}

/**
 * [SEG-4] Returns the height of a bundle. Asks the engine's index first. Without an entry there, searches the lists
 * and the segments that have any of `heights`.
 */
export async function findBundle(context: ReaderContext, search: BundleQuery): Promise<Height | undefined> {
  const { catalog, view } = context;
  const { digest, heights, lists, onListsRead } = search;
  // A block that is not sealed now stays in the engine until this read has ended.
  const inEngine = rangesInEngine(view);
  const stored = intersect([{ from: view.lowest, to: view.head }], heights);
  const inSegments = view.gaps.reduce(gapsWithout, stored).flatMap((range) => intersect(view.sealed, range));

  const readLists = async (span: HeightRange) => {
    const read = await readCheckedLists(context, span);
    onListsRead?.(read);
    return read;
  };

  let height = await findBundleInIndex(context, digest);
  for (const range of inEngine.toReversed()) height ??= await lists.findBundle(digest, range, heights, readLists);
  for (const range of inSegments.toReversed()) height ??= await catalog?.findBundle(digest, range);

  // The caller takes every block outside the log's gaps as searched, also one that was healed during this read.
  const pruned = { from: 0, to: view.lowest - 1 };
  const healed = [pruned, ...inEngine, ...inSegments, ...view.gaps].reduce(gapsWithout, stored);
  if (height === undefined && healed.length > 0) return findBundle(context, search);

  return height === undefined || isBlockMissing(view, height) || height > view.head ? undefined : height;
}

/**
 * Returns the height in the engine's index, if that block's list of bundles confirms it. No other check reads an entry
 * for a sealed bundle, so a forged backup could have a false one.
 */
async function findBundleInIndex({ kv, view }: ReaderContext, digest: Hash): Promise<Height | undefined> {
  const viewBefore = { ...view };
  const entry = await kv.get(keys.bundle(digest));
  if (entry === undefined) return undefined;

  const height = decodeHeight(keys.bundle(digest), entry);
  const list = await kv.get(keys.bundles(height));
  if (list !== undefined && hasDigest(verifyChecksum(keys.bundles(height), list), digest)) return height;

  const isInEngine = [viewBefore, view].every(
    (each) => height <= each.head && !isBlockMissing(each, height) && gapAt(each.sealed, height) === undefined,
  );
  if (isInEngine) throw damageError(keys.bundles(height), 'index');
  return undefined;
}

async function readEntriesWithinBudget(
  context: ReaderContext,
  query: DecidedRangeQuery,
  headersOnly: boolean,
): Promise<DecidedEntry[]> {
  const entries: DecidedEntry[] = [];
  const to = Math.min(query.to, lastContiguousHeight(context, query.from));
  let bytes = 0;
  let transactionsLeft = query.enoughTransactions;
  let windowHeights = windowHeightsMin;

  for (let at: number = query.from; at <= to;) {
    const end = Math.min(to, at + windowHeights - 1);
    const window = await readEntries(context, at, end);
    for (const entry of window) {
      bytes += entry.header.length + (headersOnly ? 0 : bodyBytesOf(entry)) + (entry.certificate?.length ?? 0);
      if (bytes > query.bytesMax && entries.length > 0) return entries;
      checkParent(context, entries.at(-1), entry);
      entries.push(entry);

      if (transactionsLeft === undefined) continue;
      transactionsLeft -= decodeHeader(entry.header)!.transactionCount; // a checked header
      if (transactionsLeft <= 0) return entries;
    }

    const isIncomplete = window.length < end - at + 1;
    if (isIncomplete) return entries;
    at = end + 1;
    windowHeights = Math.min(2 * windowHeights, windowHeightsMax);
  }
  return entries;
}

function bodyBytesOf({ block, record, sealed }: DecidedEntry): number {
  return block?.bytes.body.length ?? (record ?? sealed)?.bodyBytes ?? 0;
}

async function readHeadersToCertificate(context: ReaderContext, after: DecidedEntry): Promise<readonly DecidedEntry[]> {
  const to = Math.min(lastContiguousHeight(context, after.height), after.height + CERTIFIED_RUN_MAX - 1);
  const headers = await readEntries(context, after.height + 1, to);
  const end = headers.findIndex((entry) => entry.certificate !== null);
  if (end < 0) return [];

  const proof = headers.slice(0, end + 1);
  for (const [i, entry] of proof.entries()) checkParent(context, i === 0 ? after : proof[i - 1], entry);
  return proof;
}

/**
 * Returns the last height of the stored blocks that follow each other from `from` on.
 * Less than `from` if that block is missing.
 */
function lastContiguousHeight({ view }: ReaderContext, from: number): number {
  if (isBlockMissing(view, from)) return from - 1;
  return Math.min(view.head, (view.gaps.find((gap) => gap.from > from)?.from ?? Number.POSITIVE_INFINITY) - 1);
}

/**
 * Returns decided entries and headers from..to, from memory if possible.
 * Returns none if the first ones were pruned meanwhile.
 */
async function readEntries(context: ReaderContext, from: number, to: number): Promise<readonly DecidedEntry[]> {
  if (to > lastContiguousHeight(context, from)) return [];

  const entries: DecidedEntry[] = [];
  for (const { catalog, ...part } of splitByLocation(context, { from, to })) {
    const blocks = catalog
      ? (await catalog.readHeads(part)).map(entryFromSegment)
      : await readEngineEntries(context, part);
    if (blocks.length === 0) return [];
    entries.push(...blocks);
  }
  return entries;
}

async function readEngineEntries(context: ReaderContext, { from, to }: HeightRange): Promise<readonly DecidedEntry[]> {
  const { kv, recent, view } = context;
  const entries: (DecidedEntry | undefined)[] = [];
  const uncached: number[] = [];
  for (let height = from; height <= to; height++) {
    const block = recent.get(height);
    entries.push(block === undefined ? undefined : entryFromCache(block));
    if (block === undefined) uncached.push(height);
  }

  if (uncached.length > 0) {
    // The decisions are read first, because the key of a header includes the decided hash.
    const values = await kv.getMany(uncached.map((height) => keys.decided(height)));
    const decisions = uncached.map((height, i) => {
      const key = keys.decided(height);
      const value = values[i];
      if (value !== undefined) return decodeDecided(key, value);
      if (height < view.lowest) return undefined;
      throw damageError(key, 'missing');
    });

    const headers = await kv.getMany(uncached.map((height, i) => keys.header(height, decisions[i]?.hash ?? noBody)));
    for (const [i, height] of uncached.entries()) {
      const decision = decisions[i];
      if (decision === undefined) return [];
      const { hash, certificate } = decision;

      // A missing header is damage, unless the block was pruned between the two reads.
      const value = headers[i];
      if (value === undefined && height < view.lowest) return [];
      if (value === undefined) throw damageError(keys.header(height, hash), 'missing');

      const record = decodeAndVerifyHeader(context, height, hash, value);
      const { header } = record;
      entries[height - from] = { height: asHeight(height), hash, header, certificate, record, block: undefined };
    }
  }

  return entries.filter((entry) => entry !== undefined);
}

/** Returns none if a block was pruned meanwhile. */
async function loadBodies(context: ReaderContext, entries: readonly DecidedEntry[]): Promise<readonly StoredBlock[]> {
  const runs: SealedHead[][] = [];
  for (const { sealed } of entries) {
    if (sealed === undefined) continue;
    const run = runs.at(-1);
    if (run?.at(-1)?.height === sealed.height - 1) run.push(sealed);
    else runs.push([sealed]);
  }

  const inEngine = entries.filter(({ sealed }) => sealed === undefined);
  const blocks = [...(await loadEngineBodies(context, inEngine))];
  if (blocks.length < inEngine.length) return [];

  for (const run of runs) {
    const bodies = await context.catalog!.readBodies(run); // the catalog has found them
    for (const [i, { height, hash, certificate, header }] of run.entries())
      blocks.push({ height, hash, certificate, bytes: { header, body: bodies[i]! } });
  }
  return blocks.sort((a, b) => a.height - b.height);
}

async function loadEngineBodies(
  context: ReaderContext,
  entries: readonly DecidedEntry[],
): Promise<readonly StoredBlock[]> {
  const uncached = entries.filter(({ block }) => block === undefined);
  const bodyKeys = uncached.map(({ height, header }) => keys.body(height, bodyHashIn(header)));
  const bodies = await context.kv.getMany(bodyKeys);
  const byHeight = new Map(uncached.map(({ height }, i) => [height, { key: bodyKeys[i]!, value: bodies[i] }] as const));

  const blocks: StoredBlock[] = [];
  for (const { height, hash, header, certificate, record, block } of entries) {
    if (block !== undefined) blocks.push(block);
    if (block !== undefined || record === undefined) continue;

    const { key, value } = byHeight.get(height)!; // the map has every uncached block
    const wasPruned = value === undefined && height < context.view.lowest;
    if (wasPruned) return [];
    blocks.push({ height, hash, certificate, bytes: { header, body: verifyBody(key, record, value) } });
  }
  return blocks;
}

function decodeAndVerifyHeader(context: ReaderContext, height: number, hash: Bytes, value: Bytes): HeaderRecord {
  const key = keys.header(height, hash);
  const record = decodeHeaderRecord(key, value);
  if (!equalBytes(blockHash(context.sha256, record.header), hash)) throw damageError(key, 'hash');
  return record;
}

function verifyBody(key: Bytes, record: HeaderRecord, body: Bytes | undefined): Bytes {
  if (body === undefined) throw damageError(key, 'missing');
  if (body.length !== record.bodyBytes) throw damageError(key, 'length');
  if (checksum(key, body) !== record.bodyCrc) throw damageError(key, 'checksum');
  return body;
}

/** Throws `storage-damaged` unless `after` names `before` as its parent. */
function checkParent(context: ReaderContext, before: StoredHeader | undefined, after: StoredHeader): void {
  if (before === undefined) return;
  const header = decodeHeader(after.header);
  const linked = header !== undefined && header.height === before.height + 1 && equalBytes(header.parent, before.hash);
  if (linked) return;

  // Both records have their checksums, so a whole file may be of another history. Peers must settle which one.
  const files = [before, after]
    .filter(({ height }) => gapAt(context.view.sealed, height) !== undefined)
    .flatMap(({ height }) => context.catalog?.fileAt(height) ?? []);
  const [lower, upper = lower] = files;
  if (lower === undefined || upper === undefined) throw damageError(keys.header(after.height, after.hash), 'parent');
  throw segmentDamageError({ from: lower.from, to: upper.to }, `block ${after.height} has another parent`, lower);
}

function entryFromCache(block: StoredBlock): DecidedEntry {
  const { height, hash, certificate } = block;
  return { height, hash, header: block.bytes.header, certificate, record: undefined, block };
}

function entryFromSegment(sealed: SealedHead): DecidedEntry {
  const { height, hash, header, certificate } = sealed;
  return { height, hash, header, certificate, record: undefined, block: undefined, sealed };
}

function toBlockWithoutBody({ height, hash, header, certificate }: DecidedEntry): StoredBlock {
  return { height, hash, certificate, bytes: { header, body: noBody } };
}

function toStoredHeader({ height, hash, header, certificate }: DecidedEntry): StoredHeader {
  return { height, hash, header, certificate };
}
