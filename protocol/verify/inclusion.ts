// Verifies an inclusion proof: that a block is an ancestor of the block that ended its epoch. In an epoch that has
// ended, a certificate alone proves nothing, because the old keys may have been stolen since (a long-range attack). But
// the epoch's last header holds the log root over all blocks, and the epoch chain fixes that header.
//
// A log leaf cannot name the hash of its own block, because the block's header holds the root over that leaf. The leaf
// of the next block does: it names its parent. So the proof for block 70 shows the leaf of block 71, and its path to
// the root.

import { equalBytes } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Hash, Height } from '../base/types.ts';
import { type EpochInclusion, LOG_LEAF_BYTES, parentInLogLeaf } from '../chain/block.ts';

/** The block that ended an epoch. */
export interface EndBlock {
  readonly height: Height;
  readonly hash: Hash;
  /** The root in the block's header, over one leaf for each block from height 1 to `height`. */
  readonly logRoot: Hash;
  /** [REC-22] The hash of the recovery that ended the epoch here. Absent if the members ended it. */
  readonly recovery?: Hash | undefined;
}

/**
 * [EPO-28] True if the block is proven to be the epoch's last block or its ancestor. Never throws on untrusted input.
 */
export function isIncluded(
  sha256: Sha256,
  { height, hash }: { readonly height: Height; readonly hash: Hash },
  inclusion: EpochInclusion | null,
  end: EndBlock,
): boolean {
  if (height >= end.height) return height === end.height && equalBytes(hash, end.hash);
  if (inclusion === null || inclusion.nextLeaf.length !== LOG_LEAF_BYTES) return false;
  if (!equalBytes(parentInLogLeaf(inclusion.nextLeaf), hash)) return false;

  // Block h + 1 is the leaf with index h.
  const claim = { leaf: leafHash(sha256, inclusion.nextLeaf), index: height, size: end.height };
  return verifyInclusion({ sha256, ...claim, proof: inclusion.path, root: end.logRoot });
}

/** [PRF-6] Returns the inclusion proof if it puts the block below a known end of its epoch. Otherwise returns null. */
export function checkedInclusion(
  sha256: Sha256,
  block: { readonly height: Height; readonly hash: Hash },
  inclusion: EpochInclusion | null | undefined,
  end: EndBlock | null | undefined,
): EpochInclusion | null {
  if (!inclusion || !end || block.height >= end.height) return null;
  return isIncluded(sha256, block, inclusion, end) ? inclusion : null;
}
