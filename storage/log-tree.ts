// Reads proofs from the log tree: the Merkle tree with one leaf for each decided block, whose root is in every header.
// The proofs serve receipts from ended epochs, and the tiles that transparency log clients read.
//
// The log does not store the tree's inner nodes. It stores a frontier (crypto/frontier.ts) about every 64 blocks, and
// each leaf follows from a header. crypto/sparse-tree.ts computes the other nodes from those. So adding a block costs
// almost nothing, and a proof costs a few small reads. Block h is the leaf with index h - 1.
//
// Any block may end an epoch, so the log must be able to prove any block under any later root.
// For that reason, the headers below the lowest block stay, back to the last frontier.
// In a segment, a frontier lies in the record of the next block.

import type { Bytes } from '../crypto/bytes.ts';
import { bitsSet, Frontier, type FrontierState } from '../crypto/frontier.ts';
import { leafHash } from '../crypto/merkle.ts';
import {
  FRONTIER_INTERVAL,
  isFrontierKept,
  lastStoredFrontierSize,
  type Roots,
  type SparseTree,
  sparseInclusionProof,
  subtreeRoot,
} from '../crypto/sparse-tree.ts';
import { asHash, asHeight, type Height } from '../protocol/base/types.ts';
import { type BlockHeader, decodeHeader, type EpochInclusion, logLeafData } from '../protocol/chain/block.ts';
import { gapsWithout, isBlockMissing } from '../protocol/chain/gaps.ts';
import type { StoredBlock } from '../protocol/chain/log-records.ts';
import { isDamage } from './errors.ts';
import { damageError, decodeHeaderRecord, keys, parseKey, verifyChecksum } from './layout.ts';
import { type ReaderContext, readDecidedRange, splitByLocation } from './reader.ts';
import { type HeightRange, intersect } from './segments/names.ts';
import type { SealedHead } from './segments/segment-file.ts';

/**
 * Returns the first height whose header is still needed below `lowest`.
 * The frontier before that height is needed too.
 */
export const firstNeededHeader = (lowest: number): number => lowest - (lowest % FRONTIER_INTERVAL);

/**
 * Returns the proof that the block at `height` is under the log root of the block at `end`.
 * Undefined if a needed block is missing.
 */
export async function readInclusionProof(
  context: ReaderContext,
  roots: Roots,
  height: Height,
  end: Height,
): Promise<EpochInclusion | undefined> {
  if (isBlockMissing(context.view, height) || height >= end || end > context.view.head) return undefined;

  // Block h + 1 is the leaf with index h.
  const next = asHeight(height + 1);
  const [{ blocks }, path] = await Promise.all([
    readDecidedRange(context, { from: next, to: next, bytesMax: 0, headersOnly: true }),
    sparseInclusionProof(sparseTreeOf(context, roots), { index: height, size: end }),
  ]);

  const header = blocks[0] === undefined ? undefined : decodeHeader(blocks[0].bytes.header);
  return header === undefined || path === null ? undefined : { nextLeaf: logLeafData(header), path: path.map(asHash) };
}

/** The number of hashes in a full tile (c2sp.org/tlog-tiles). */
export const TILE_WIDTH = 256;

export interface Tile {
  /** `entries` stands for the data of the leaves whose hashes are at level 0. */
  readonly level: number | 'entries';
  readonly index: number;
  readonly width: number;
}

export type TileRead = readonly Bytes[] | 'undecided' | 'pruned';

/**
 * [WIRE-50] Returns the hashes or entries of a tile.
 * Each needs the header of its last block, and above level 0 one frontier.
 */
export async function readTile(context: ReaderContext, roots: Roots, { level, index, width }: Tile): Promise<TileRead> {
  const span = level === 'entries' ? 1 : TILE_WIDTH ** level;
  const start = index * TILE_WIDTH * span;
  const end = start + width * span;

  if (end > context.view.head) return 'undecided';
  // The headers below `lowest` may still await their deletion.
  if (start + span < context.view.lowest) return 'pruned';

  const tree = sparseTreeOf(context, roots);
  if (span === 1) {
    const leaves = await (level === 'entries' ? readLeaves(context, start, end) : tree.leaves(start, end));
    return leaves.length === width ? leaves : 'pruned';
  }

  const hashes: Bytes[] = [];
  // One read at a time, so that the log's writes never queue behind a tile.
  for (let at = start; at < end; at += span) {
    const hash = await subtreeRoot(tree, { start: at, end: at + span });
    if (hash === null) return 'pruned';
    hashes.push(hash);
  }
  return hashes;
}

/**
 * [LOG-18] Returns the frontiers that become known if these blocks fill a gap. That includes those of stored blocks
 * above them, which were filled in earlier. Returns none if the block before them is missing, or has no frontier.
 */
export async function computeFrontiersAfterFill(
  context: ReaderContext,
  blocks: readonly StoredBlock[],
): Promise<FrontierState[]> {
  const { sha256 } = context;
  const headers = blocks.map(({ bytes }) => decodeHeader(bytes.header)!); // the caller has verified the blocks
  const start = headers[0]!.height - 1; // never empty
  const frontier = await computeFrontier(context, start);
  if (frontier === null) return [];

  const frontiers: FrontierState[] = [];
  const appendLeaves = (leaves: readonly Bytes[]) => {
    for (const data of leaves) {
      frontier.append(leafHash(sha256, data));
      if (isFrontierKept(frontier.size)) frontiers.push(frontier.state());
    }
  };

  // A damaged block may have taken this frontier with it.
  if (isFrontierKept(start)) frontiers.push(frontier.state());
  appendLeaves(headers.map(logLeafData));

  for (;;) {
    const due = lastStoredFrontierSize(frontier.size + FRONTIER_INTERVAL);
    if (due > context.view.head || (await readFrontier(context, due)).size === due) return frontiers;
    appendLeaves(await readLeaves(context, frontier.size, due));
    if (frontier.size < due) return frontiers;
  }
}

/** Returns the frontier of the tree with this many leaves. Null if no stored frontier is near enough. */
export async function computeFrontier(context: ReaderContext, size: number): Promise<Frontier | null> {
  const { sha256 } = context;
  const frontier = Frontier.restore(sha256, await readFrontier(context, size))!; // the read has checked its length
  if (size - frontier.size > FRONTIER_INTERVAL) return null;

  for (const data of await readLeaves(context, frontier.size, size)) frontier.append(leafHash(sha256, data));
  return frontier.size === size ? frontier : null;
}

/** Returns the engine's keys of the frontiers that the sealed records of these heights hold too. */
export async function findSealedFrontiers(context: ReaderContext, { from, to }: HeightRange): Promise<Bytes[]> {
  const duplicates: Bytes[] = [];
  for await (const { key } of context.kv.range({ gte: keys.tree(from - 1), lt: keys.tree(to), values: false })) {
    const size = parseKey(key)?.number ?? 0;
    if ((await readSealedFrontier(context, size, size)) !== undefined) duplicates.push(key);
  }
  return duplicates;
}

function sparseTreeOf(context: ReaderContext, roots: Roots): SparseTree {
  const { sha256 } = context;
  return {
    sha256,
    roots,
    frontier: (size) => readFrontier(context, size),
    leaves: async (start, end) => (await readLeaves(context, start, end)).map((data) => leafHash(sha256, data)),
  };
}

/** Returns the largest stored frontier with at most `size` leaves, or a smaller one if none is near. */
async function readFrontier(context: ReaderContext, size: number): Promise<FrontierState> {
  const exact = await readSealedFrontier(context, size, size);
  if (exact !== undefined) return exact;

  // Above a gap the nearest frontier is that of the checkpoint, which may have any size (LOG-10).
  let nearest: FrontierState = { size: 0, hashes: [] };
  const range = { gte: keys.start('tree'), lt: keys.tree(size + 1), reverse: true, limit: 1 };
  for await (const entry of context.kv.range(range)) nearest = decodeFrontierRecord(entry.key, entry.value);

  const sizeMin = Math.max(nearest.size + 1, size - FRONTIER_INTERVAL);
  return (await readSealedFrontier(context, sizeMin, size)) ?? nearest;
}

async function readSealedFrontier(context: ReaderContext, sizeMin: number, sizeMax: number) {
  const heads = await readSealedHeads(context, { from: sizeMin + 1, to: sizeMax + 1 });
  const head = heads.findLast(({ frontier }) => frontier.length > 0);
  return head && splitFrontier(head.height - 1, head.frontier);
}

/** Returns the sealed blocks among these heights, without the damaged ones. A file may still have pruned blocks. */
async function readSealedHeads({ catalog, view }: ReaderContext, heights: HeightRange): Promise<SealedHead[]> {
  if (catalog === undefined) return [];
  const sealed = view.gaps.reduce(gapsWithout, intersect(view.sealed, heights));
  const pruned = { from: 0, to: view.lowest - 1 };

  const heads: SealedHead[] = [];
  for (const part of [...intersect(sealed, pruned), ...gapsWithout(sealed, pruned)]) {
    try {
      heads.push(...(await catalog.readHeads(part)));
    } catch (error) {
      if (!isDamage(error) || part.to > pruned.to) throw error;
    }
  }
  return heads;
}

function decodeFrontierRecord(key: Bytes, value: Bytes): FrontierState {
  const size = parseKey(key)?.number ?? 0;
  const bytes = verifyChecksum(key, value);
  if (bytes.length !== 32 * bitsSet(size)) throw damageError(key, 'length');
  return splitFrontier(size, bytes);
}

function splitFrontier(size: number, bytes: Bytes): FrontierState {
  return { size, hashes: Array.from({ length: bytes.length / 32 }, (_, i) => bytes.subarray(32 * i, 32 * (i + 1))) };
}

/** Returns the data of leaves [start, end) from the headers of decided blocks. Stops at the first missing header. */
async function readLeaves(context: ReaderContext, start: number, end: number): Promise<readonly Bytes[]> {
  const leaves: Bytes[] = [];
  if (start >= end) return leaves;

  for await (const header of readHeaders(context, { from: start + 1, to: end })) {
    // A decided height has only one stored header.
    if (header.height !== start + 1 + leaves.length) break;
    leaves.push(logLeafData(header));
  }
  return leaves;
}

async function* readHeaders(context: ReaderContext, heights: HeightRange): AsyncGenerator<BlockHeader> {
  for (const { catalog, from, to } of splitByLocation(context, heights)) {
    if (catalog !== undefined) {
      for (const { header } of await readSealedHeads(context, { from, to })) yield decodeHeader(header)!; // checked
      continue;
    }

    const range = { gte: keys.at('header', from), lt: keys.at('header', to + 1) };
    for await (const { key, value } of context.kv.range(range)) {
      const header = decodeHeader(decodeHeaderRecord(key, value).header);
      if (header === undefined) throw damageError(key, 'layout');
      yield header;
    }
  }
}
