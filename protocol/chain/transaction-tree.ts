// Computes the header fields that describe a block's body: the Merkle root of its transactions, the body hash and the
// counts.
//
// Receipts need the same tree soon after the root, so the tree is cached. The key of the cache is the identity of the
// array of bundles, and the tree is freed with that array. So never change such an array after this file has seen it.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { MerkleTree, type Steps } from '../../crypto/tree.ts';
import { asHash } from '../base/types.ts';
import { type BodyMarks, bodyHash } from './block.ts';
import type { SignedBundle } from './bundle.ts';

/** Keyed by the list of bundles, which a value, its unfiltered block and their receipts share. */
const trees = new WeakMap<readonly SignedBundle[], MerkleTree>();

/** The tree of these bundles' transactions, in order; made once for one list. */
export function transactionTree(sha256: Sha256, bundles: readonly SignedBundle[]): MerkleTree {
  let tree = trees.get(bundles);
  if (tree === undefined) {
    tree = new MerkleTree(
      sha256,
      bundles.flatMap((bundle) => bundle.leaves),
    );
    trees.set(bundles, tree);
  }
  return tree;
}

/** Builds the tree in short steps, so that `transactionTree` finds it ready. */
export function* prepareTransactionTree(sha256: Sha256, bundles: readonly SignedBundle[]): Steps<void> {
  const leaves: Bytes[] = [];
  for (const bundle of bundles) {
    leaves.push(...bundle.leaves);
    yield stepCostOf(bundle);
  }
  trees.set(bundles, yield* MerkleTree.buildInSteps(sha256, leaves));
}

/** So many bytes take about as long to hash as one more call does. */
const BYTES_PER_HASH = 256;

/** Returns the cost of one pass over a bundle, as a step yields it. */
export const stepCostOf = ({ transactions, payload }: SignedBundle): number =>
  transactions.length + payload.length / BYTES_PER_HASH;

export function bodyMarks(sha256: Sha256, bundles: readonly SignedBundle[]): BodyMarks {
  const tree = transactionTree(sha256, bundles);
  return {
    transactionRoot: asHash(tree.root()),
    bodyHash: bodyHash(sha256, bundles),
    bundleCount: bundles.length,
    transactionCount: tree.size,
    payloadBytes: bundles.reduce((sum, bundle) => sum + bundle.payload.length, 0),
  };
}
