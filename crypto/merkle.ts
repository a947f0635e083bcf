// Merkle trees as in Certificate Transparency (RFC 6962 section 2.1, RFC 9162 section 2.1): roots, proofs and their
// verifiers, over any SHA-256. synod uses them for a block's transactions, the log of blocks, and state chunks.
// Portable.
//
// The RFC splits a tree of n leaves at the largest power of two below n. This file works level by level instead, which
// gives the same tree: pair the neighbours, and lift a last unpaired node unchanged. For five leaves:
//
//   a  b  c  d  e      The root is H(abcd, e).
//    ab    cd   e      The inclusion proof of c is [d, ab, e]: its siblings, from the leaf up.
//      abcd     e      The inclusion proof of e is [abcd], since a lifted node has no sibling.
//
// Builders get our own data, so a wrong index is a bug and throws. Verifiers get a peer's data: they return false, and
// never throw. A proof holds only for the given size and root. Both must come from one signed header or checkpoint,
// since a root alone does not fix the size.

import { type Bytes, equalBytes, isBytes } from './bytes.ts';
import { emptyRoot, HASH_BYTES, nodeHash } from './merkle-node.ts';
import type { Sha256 } from './provider.ts';

export { Frontier, type FrontierState } from './frontier.ts';
export { emptyRoot, HASH_BYTES, leafHash, nodeHash } from './merkle-node.ts';

/** Returns the root over these leaf hashes (MTH of RFC 9162 section 2.1.1). Costs one hash for each leaf. */
export function merkleRoot(sha256: Sha256, leafHashes: readonly Bytes[]): Bytes {
  let level = leafHashes;
  while (level.length > 1) level = hashParentLevel(sha256, level);
  return level[0] ?? emptyRoot(sha256);
}

/** PATH of RFC 9162 section 2.1.3.1: the siblings from the leaf up, at most 53. Throws unless 0 <= index < size. */
export function inclusionProof(sha256: Sha256, leafHashes: readonly Bytes[], index: number): Bytes[] {
  if (!Number.isSafeInteger(index) || index < 0 || index >= leafHashes.length)
    throw new RangeError('inclusionProof: index');

  const proof: Bytes[] = [];
  let at = index;
  for (let level = leafHashes; level.length > 1; level = hashParentLevel(sha256, level)) {
    const sibling = level[isOdd(at) ? at - 1 : at + 1];
    if (sibling !== undefined) proof.push(sibling);
    at = halveDown(at);
  }
  return proof;
}

export interface InclusionClaim {
  readonly sha256: Sha256;
  /** The leaf's hash, 32 bytes: leafHash of its data. */
  readonly leaf: Bytes;
  readonly index: number;
  /** Leaves of the tree, up to 2^53 - 1. */
  readonly size: number;
  readonly proof: readonly Bytes[];
  readonly root: Bytes;
}

/** True if the proof leads from this leaf, at this index, to the root (RFC 9162 section 2.1.3.2). Never throws. */
export function verifyInclusion({ sha256, leaf, index, size, proof, root }: InclusionClaim): boolean {
  if (!isCount(index) || !isCount(size) || index >= size) return false;
  if (!isHash(leaf) || !isHash(root) || !isHashList(proof)) return false;

  let hash = leaf;
  let at = index;
  let last = size - 1;
  let used = 0;
  for (; last > 0; at = halveDown(at), last = halveDown(last)) {
    if (at === last && !isOdd(at)) continue; // lifted, no sibling
    const sibling = proof[used++];
    if (sibling === undefined) return false;
    hash = isOdd(at) ? nodeHash(sha256, sibling, hash) : nodeHash(sha256, hash, sibling);
  }

  return used === proof.length && equalBytes(hash, root);
}

export interface RangeClaim {
  readonly sha256: Sha256;
  /** Leaf hashes of [start, start + leaves.length), at least one. */
  readonly leaves: readonly Bytes[];
  readonly start: number;
  /** Leaves of the tree, up to 2^53 - 1. */
  readonly size: number;
  readonly proof: readonly Bytes[];
  readonly root: Bytes;
}

/**
 * True if these leaves stand at `start` in the tree with this root. `MerkleTree.rangeProof` makes the proof. Costs one
 * hash for each leaf and each hash of the proof. Never throws.
 */
export function verifyRange({ sha256, leaves, start, size, proof, root }: RangeClaim): boolean {
  if (!isCount(start) || !isCount(size) || !isHash(root) || !isHashList(proof)) return false;
  if (!Array.isArray(leaves) || leaves.length === 0 || !leaves.every(isHash)) return false;
  if (start >= size || leaves.length > size - start) return false;

  let nextLeft = 0;
  // Right siblings follow the left ones, of which there is one per bit set in `start`: lo passes through all its bits.
  let nextRight = 0;
  for (let rest = start; rest > 0; rest = halveDown(rest)) nextRight += rest % 2;

  let level: readonly Bytes[] = leaves;
  let lo = start;
  for (let width = size; width > 1; width = halveUp(width)) {
    const nodes = [...level];
    const hi = lo + level.length;
    if (isOdd(lo)) {
      const sibling = proof[nextLeft++];
      if (sibling === undefined) return false;
      nodes.unshift(sibling);
    }
    if (isOdd(hi) && hi < width) {
      const sibling = proof[nextRight++];
      if (sibling === undefined) return false;
      nodes.push(sibling);
    }

    // Now the interval begins at an even node, so its own pairs are the tree's pairs.
    level = hashParentLevel(sha256, nodes);
    lo = halveDown(lo);
  }

  return nextRight === proof.length && equalBytes(level[0]!, root);
}

/** Returns the level above these nodes. */
export function hashParentLevel(sha256: Sha256, level: readonly Bytes[]): Bytes[] {
  const out: Bytes[] = [];
  for (let i = 0; i + 1 < level.length; i += 2) {
    const left = level[i]!;
    const right = level[i + 1]!;
    // A ledger's state is mostly empty chunks. A pair that equals the previous pair has the same parent.
    const isSame = i > 1 && equalBytes(left, level[i - 2]!) && equalBytes(right, level[i - 1]!);
    out.push(isSame ? out[out.length - 1]! : nodeHash(sha256, left, right));
  }
  if (isOdd(level.length)) out.push(level[level.length - 1]!);
  return out;
}

// No shifts and masks: they cut numbers to 32 bits, and a log may grow beyond.
const isOdd = (n: number) => n % 2 === 1;
export const halveDown = (n: number) => Math.floor(n / 2);
const halveUp = (n: number) => halveDown(n) + (n % 2);

const isCount = (n: unknown): n is number => Number.isSafeInteger(n) && Number(n) >= 0;
const isHash = (hash: unknown): hash is Bytes => isBytes(hash) && hash.length === HASH_BYTES;

/** No proof has more: two siblings for each of the 53 levels of the largest tree. */
const proofHashesMax = 2 * 53;
const isHashList = (list: unknown): list is readonly Bytes[] =>
  Array.isArray(list) && list.length <= proofHashesMax && list.every(isHash);
