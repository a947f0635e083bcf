// The compact form of an append-only Merkle tree (RFC 9162 section 2.1): the roots of its complete subtrees, largest
// first. A replica needs nothing else to add a block to the log tree and to compute the new root. Portable.
//
// There is one subtree for each bit that is set in the size, and appending is binary addition. For example, 11 leaves
// (binary 1011) have subtrees of 8, 2 and 1. The twelfth leaf merges with the 1, and the result merges with the 2,
// which leaves subtrees of 8 and 4.

import { type Bytes, isBytes } from './bytes.ts';
import { emptyRoot, HASH_BYTES, nodeHash } from './merkle-node.ts';
import type { Sha256 } from './provider.ts';

export interface FrontierState {
  /** Leaves, 0 to 2^53 - 1. */
  readonly size: number;
  /** Roots of the complete subtrees, largest (leftmost) first: as many as size has bits set, 53 at most. */
  readonly hashes: readonly Bytes[];
}

/**
 * Returns the frontier of the leaves from `start` on, given the frontier of all leaves. `start` must be a multiple of a
 * power of two that is at least the number of these leaves.
 */
export function frontierFrom({ size, hashes }: FrontierState, start: number): FrontierState {
  const rest = size - start;
  return { size: rest, hashes: hashes.slice(hashes.length - bitsSet(rest)) };
}

/** Returns the number of set bits, which is the number of hashes in a frontier of size n. */
export function bitsSet(n: number): number {
  let count = 0;
  for (let rest = n; rest > 0; rest = Math.floor(rest / 2)) count += rest % 2;
  return count;
}

export class Frontier {
  readonly #sha256: Sha256;
  #size: number;
  readonly #hashes: Bytes[];

  private constructor(sha256: Sha256, size: number, hashes: Bytes[]) {
    this.#sha256 = sha256;
    this.#size = size;
    this.#hashes = hashes;
  }

  static empty(sha256: Sha256): Frontier {
    return new Frontier(sha256, 0, []);
  }

  /**
   * Restores a frontier from state() or from a peer. Returns undefined if it is malformed.
   * Check root() to know that it is correct.
   */
  static restore(sha256: Sha256, { size, hashes }: FrontierState): Frontier | undefined {
    if (!Number.isSafeInteger(size) || size < 0 || !Array.isArray(hashes)) return undefined;
    if (hashes.length !== bitsSet(size)) return undefined;
    if (!hashes.every((hash) => isBytes(hash) && hash.length === HASH_BYTES)) return undefined;

    // Copies: a view into a received frame would keep all of it in memory.
    return new Frontier(
      sha256,
      size,
      hashes.map((hash) => Uint8Array.from(hash)),
    );
  }

  /** Leaves so far; grows by one per append. */
  get size(): number {
    return this.#size;
  }

  /** Adds a leaf by its leafHash, which is kept and must not change: about one hash on average, 53 at most. */
  append(leafHash: Bytes): void {
    if (leafHash.length !== HASH_BYTES) throw new RangeError('Frontier.append: not a hash');
    if (this.#size >= Number.MAX_SAFE_INTEGER) throw new RangeError('Frontier.append: full');

    let hash = leafHash;
    // Each trailing set bit means a complete subtree of the same size on the left: binary addition with carry.
    for (let rest = this.#size; rest % 2 === 1; rest = (rest - 1) / 2)
      hash = nodeHash(this.#sha256, this.#hashes.pop()!, hash);

    this.#hashes.push(hash);
    this.#size += 1;
    if (this.#hashes.length > 53) throw new Error('Frontier: more subtrees than bits');
  }

  /** The root of the tree so far, that of merkleRoot over all leaves: 52 hashes at most. */
  root(): Bytes {
    let root = this.#hashes.at(-1);
    if (root === undefined) return emptyRoot(this.#sha256);
    for (let i = this.#hashes.length - 2; i >= 0; i--) root = nodeHash(this.#sha256, this.#hashes[i]!, root);
    return root;
  }

  /** Unaffected by later appends. */
  state(): FrontierState {
    return { size: this.#size, hashes: [...this.#hashes] };
  }

  /** An independent copy: append to it to try a block without committing to it. */
  clone(): Frontier {
    return new Frontier(this.#sha256, this.#size, [...this.#hashes]);
  }
}
