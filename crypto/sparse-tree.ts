// Builds proofs in an append-only Merkle tree of which only the leaves and a few frontiers are stored. The log uses it
// to prove any block under any later root (storage/log-tree.ts), without writing inner nodes for each block. Portable.
//
// A frontier (frontier.ts) holds the roots of a tree's complete subtrees. It is stored at the sizes 63, 127, 191 and so
// on. Every hash in a proof is the root of a complete subtree, or of the tree's right edge. To compute one, take the
// last stored frontier inside its range, drop the subtrees left of the range, and append the remaining leaves.
//
// Example: the root of leaves [128, 256). The frontier of size 255 has subtrees of 128, 64, 32, 16, 8, 4, 2 and 1
// leaves. Drop the first, and append leaf 255. That reads one frontier and one leaf, instead of 128 leaves. This is why
// the sizes are one less than a multiple of 64: at size 256 the subtrees have merged, and their roots are gone.
//
// The proofs are those of merkle.ts and tree.ts, byte for byte. If a needed leaf or frontier is missing, the result is
// null.

import type { Bytes } from './bytes.ts';
import type { BoundedCache } from './cache.ts';
import { Frontier, type FrontierState, frontierFrom } from './frontier.ts';
import { merkleRoot, type RangeClaim } from './merkle.ts';
import { nodeHash } from './merkle-node.ts';
import type { Sha256 } from './provider.ts';

/**
 * The frontier is kept each time that the size is one less than a multiple of this power of two:
 * the next leaf completes large subtrees.
 */
export const FRONTIER_INTERVAL = 64;

/** Returns the largest size up to this one whose frontier is kept, or -1. */
export const lastStoredFrontierSize = (size: number): number => size - ((size + 1) % FRONTIER_INTERVAL);

/** Whether the frontier of a tree of this size is kept. */
export const isFrontierKept = (size: number): boolean => lastStoredFrontierSize(size) === size;

export interface SparseTree {
  readonly sha256: Sha256;
  /**
   * The frontier that was kept last when the tree had at most `size` leaves; that of the empty tree if there is none.
   */
  frontier(size: number): Promise<FrontierState>;
  /** The hashes of the leaves [start, end). Fewer if one of them is missing. */
  leaves(start: number, end: number): Promise<readonly Bytes[]>;
  /** A cache of subtree roots. Proofs of nearby leaves share most of their large subtrees. */
  readonly roots: Roots;
}

export type Roots = Pick<BoundedCache<Bytes>, 'get' | 'set'>;

/** Leaves [start, end). */
interface Range {
  readonly start: number;
  readonly end: number;
}

/**
 * As inclusionProof of merkle.ts, in the tree of the first `size` leaves. Null if a frontier or a leaf is missing.
 * Reads O(log size) frontiers and at most O(log size) + 3 * FRONTIER_INTERVAL leaves.
 */
export async function sparseInclusionProof(
  tree: SparseTree,
  { index, size }: { readonly index: number; readonly size: number },
): Promise<Bytes[] | null> {
  const before = await tree.frontier(index);
  const nearEnd = Math.min(size, index + FRONTIER_INTERVAL - (index % FRONTIER_INTERVAL));
  const near = await readLeaves(tree, { start: before.size, end: nearEnd });
  const frontier = Frontier.restore(tree.sha256, before);
  if (near === null || frontier === undefined) return null;

  for (const leaf of near.slice(0, index - before.size)) frontier.append(leaf);
  // The subtrees to the left of a leaf are the frontier of the tree that ends before it.
  const left = [...frontier.state().hashes];
  const proof = siblingRanges(index, size).map(({ start, end }) => {
    if (end <= index) return left.pop()!; // one for each bit set in `index`
    if (end > nearEnd) return subtreeRoot(tree, { start, end });
    return merkleRoot(tree.sha256, near.slice(start - before.size, end - before.size));
  });

  const hashes = await Promise.all(proof);
  return hashes.every((hash) => hash !== null) ? hashes : null;
}

/** As `rangeProof` of tree.ts, in the tree of the first `size` leaves. Null if a frontier or a leaf is missing. */
export async function sparseRangeProof(tree: SparseTree, { start, end }: Range, size: number): Promise<Bytes[] | null> {
  const before = await tree.frontier(start);
  const left = Frontier.restore(tree.sha256, before);
  const near = await readLeaves(tree, { start: before.size, end: start });
  if (left === undefined || near === null) return null;

  for (const leaf of near) left.append(leaf);
  const siblings = siblingRanges(end - 1, size).filter((sibling) => sibling.start >= end);
  const right = await Promise.all(siblings.map((sibling) => subtreeRoot(tree, sibling)));
  return right.every((hash) => hash !== null) ? [...left.state().hashes.toReversed(), ...right] : null;
}

/**
 * Given the proof of a range, returns a function that gives the proof of any leaves [start, end) in it.
 * Throws if the proof has the wrong length.
 */
export function rangeProver({
  sha256,
  leaves,
  start,
  size,
  proof,
}: Omit<RangeClaim, 'root'>): (start: number, end: number) => Bytes[] {
  const siblingsAround = (first: number, last: number) => [
    ...siblingRanges(first, size).filter((sibling) => sibling.end <= first),
    ...siblingRanges(last, size).filter((sibling) => sibling.start > last),
  ];
  const given = siblingsAround(start, start + leaves.length - 1);
  if (given.length !== proof.length || !(start + leaves.length <= size)) throw new RangeError('no proof of this range');

  // The sum of its ends identifies a subtree, except on the right edge. There, the start alone does.
  const subtreeKey = (from: number, to: number) => (to === size ? -1 - from : from + to);
  const roots = new Map(given.map((each, at) => [subtreeKey(each.start, each.end), proof[at]!]));
  const rootOfRange = (from: number, to: number): Bytes => {
    const known = roots.get(subtreeKey(from, to));
    if (known !== undefined) return known;
    if (to - from === 1) return leaves[from - start]!;

    const middle = from + 2 ** (Math.ceil(Math.log2(to - from)) - 1);
    const root = nodeHash(sha256, rootOfRange(from, middle), rootOfRange(middle, to));
    roots.set(subtreeKey(from, to), root);
    return root;
  };
  return (first, end) => siblingsAround(first, end - 1).map((each) => rootOfRange(each.start, each.end));
}

/** The leaves below each hash of an inclusion proof, from the leaf up. */
function siblingRanges(index: number, size: number): readonly Range[] {
  const siblings: Range[] = [];
  for (let width = 1; width < size; width *= 2) {
    const at = Math.floor(index / width);
    const start = (at % 2 === 1 ? at - 1 : at + 1) * width;
    if (start < size) siblings.push({ start, end: Math.min(start + width, size) });
  }
  return siblings;
}

/** The root over leaves that are a subtree, or the tree's right edge. */
export async function subtreeRoot(tree: SparseTree, { start, end }: Range): Promise<Bytes | null> {
  const key = `${start}-${end}`;
  const before = tree.roots.get(key);
  if (before !== undefined) return before;

  const storedFrontier = await tree.frontier(end - 1);
  const known = storedFrontier.size > start ? frontierFrom(storedFrontier, start) : { size: 0, hashes: [] };
  const frontier = Frontier.restore(tree.sha256, known);
  const leaves = await readLeaves(tree, { start: start + known.size, end });
  if (frontier === undefined || leaves === null) return null;

  for (const leaf of leaves) frontier.append(leaf);
  const root = frontier.root();
  tree.roots.set(key, root);
  return root;
}

/**
 * Returns all leaves of the range, or null.
 * A range above two intervals is not read, since it means that a frontier is missing.
 */
async function readLeaves(tree: SparseTree, { start, end }: Range): Promise<readonly Bytes[] | null> {
  if (end - start > 2 * FRONTIER_INTERVAL) return null;
  const leaves = await tree.leaves(start, end);
  return leaves.length === end - start ? leaves : null;
}
