// A Merkle tree that keeps all its levels in memory. A replica builds one over each block's transactions, for the root
// in the header and then for the receipts of all bundles. Together they cost one hash per leaf, whereas merkle.ts would
// hash the tree again for each proof. The roots and proofs are those of merkle.ts (RFC 6962, section 2.1).
//
// A large tree can be built in short steps, so that it does not block the event loop. Portable.

import type { Bytes } from './bytes.ts';
import { emptyRoot, HASH_BYTES } from './merkle-node.ts';
import type { Sha256 } from './provider.ts';

/** The hash input of an inner node: the prefix and both children. */
const PAIR_BYTES = 1 + 2 * HASH_BYTES;
const STEP_NODES = 256;

/** Work that its caller may interrupt. Each step yields its cost, counted in hashes of a few bytes. */
export type Steps<Result> = Generator<number, Result, void>;

interface Level {
  readonly size: number;
  /** The nodes, stored in pairs as hash inputs. So hashing copies nothing, and a tree needs only a few objects. */
  readonly pairs: Uint8Array;
}

export class MerkleTree {
  readonly #sha256: Sha256;
  /** From the leaves to the root; the last level has one node. */
  readonly #levels: Level[] = [];

  constructor(sha256: Sha256, leafHashes: readonly Bytes[]) {
    this.#sha256 = sha256;
    Array.from(this.#buildLevels(leafHashes));
  }

  /** Builds the same tree in short steps. */
  static *buildInSteps(sha256: Sha256, leafHashes: readonly Bytes[]): Steps<MerkleTree> {
    const tree = new MerkleTree(sha256, []);
    tree.#levels.pop();
    yield* tree.#buildLevels(leafHashes);
    return tree;
  }

  *#buildLevels(leafHashes: readonly Bytes[]): Steps<void> {
    let level = leafLevel(leafHashes);
    this.#levels.push(level);
    while (level.size > 1) {
      const above = emptyLevel(Math.ceil(level.size / 2));
      for (let from = 0; from < above.size; from += STEP_NODES) yield fillParents(this.#sha256, level, above, from);
      this.#levels.push(above);
      level = above;
    }
  }

  get size(): number {
    return this.#levels[0]!.size; // there is always one
  }

  root(): Bytes {
    return this.size === 0 ? emptyRoot(this.#sha256) : nodeHashAt(this.#levels.at(-1)!, 0);
  }

  /** The hash of a leaf. */
  leaf(index: number): Bytes {
    return nodeHashAt(this.#levels[0]!, index); // there is always one
  }

  /**
   * Proof that the leaves [start, end) are those of the tree: at most 2 log2(size) hashes.
   *
   * Order, for other implementations: keep the half-open interval [lo, hi) of nodes, first [start, end), and the number
   * n of nodes of the level, first the tree's size. While n > 1: if lo is odd, node lo - 1 is appended to `left`; if hi
   * is odd and hi < n, node hi is appended to `right`; then lo = floor(lo / 2), hi = ceil(hi / 2), n = ceil(n / 2). The
   * proof is `left` followed by `right`, each from the leaves up. Throws unless 0 <= start < end <= size.
   */
  rangeProof(start: number, end: number): Bytes[] {
    if (!Number.isSafeInteger(start) || start < 0 || start >= end || end > this.size)
      throw new RangeError('MerkleTree: a range inside the tree');

    const left: Bytes[] = [];
    const right: Bytes[] = [];
    let lo = start;
    let hi = end;
    for (const level of this.#levels) {
      if (level.size === 1) break;
      if (lo % 2 === 1) left.push(nodeHashAt(level, lo - 1));
      if (hi % 2 === 1 && hi < level.size) right.push(nodeHashAt(level, hi));
      lo = Math.floor(lo / 2);
      hi = Math.ceil(hi / 2);
    }
    return [...left, ...right];
  }

  /** As inclusionProof of merkle.ts: the siblings of one leaf, from the leaf up. */
  inclusionProof(index: number): Bytes[] {
    if (!Number.isSafeInteger(index) || index < 0 || index >= this.size)
      throw new RangeError('MerkleTree: a leaf of the tree');

    const proof: Bytes[] = [];
    let at = index;
    for (const level of this.#levels) {
      const sibling = at % 2 === 1 ? at - 1 : at + 1;
      if (sibling < level.size) proof.push(nodeHashAt(level, sibling));
      at = Math.floor(at / 2);
    }
    return proof;
  }
}

function emptyLevel(size: number): Level {
  const pairs = new Uint8Array(Math.ceil(size / 2) * PAIR_BYTES);
  for (let at = 0; at < pairs.length; at += PAIR_BYTES) pairs[at] = 1;
  return { size, pairs };
}

function byteOffsetOf(index: number): number {
  return Math.floor(index / 2) * PAIR_BYTES + 1 + (index % 2) * HASH_BYTES;
}

/** Returns a copy, so that a proof does not keep the tree in memory. */
function nodeHashAt({ pairs }: Level, index: number): Bytes {
  const at = byteOffsetOf(index);
  return pairs.slice(at, at + HASH_BYTES);
}

function leafLevel(leafHashes: readonly Bytes[]): Level {
  const level = emptyLevel(leafHashes.length);
  for (const [i, hash] of leafHashes.entries()) {
    if (hash.length !== HASH_BYTES) throw new RangeError('MerkleTree: not a hash');
    level.pairs.set(hash, byteOffsetOf(i));
  }
  return level;
}

/** Fills one step's nodes of the level above, and returns their number. */
function fillParents(sha256: Sha256, { size, pairs }: Level, above: Level, from: number): number {
  const to = Math.min(above.size, from + STEP_NODES);
  for (let i = from; i < to; i++) {
    const pair = pairs.subarray(i * PAIR_BYTES, (i + 1) * PAIR_BYTES);
    // A last unpaired node is lifted unchanged.
    above.pairs.set(2 * i + 1 < size ? sha256(pair) : pair.subarray(1, 1 + HASH_BYTES), byteOffsetOf(i));
  }
  return to - from;
}
