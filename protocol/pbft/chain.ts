// The two ways in which a block joins the accepted chain in the normal case: a follower accepts a proposal, or the
// primary builds one. Both validate the block against the chain state here, so their callers need not be right about
// its content. voting.ts then appends the block, and votes for it.

import { assert } from '../base/assert.ts';
import type { WallTime } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { BlockProblem, Extension } from '../engine/chain-state.ts';
import type { PbftState } from './state.ts';
import { appendAcceptedBlock, pledgePrepare, removeProposal } from './voting.ts';

/**
 * [PBFT-PP-2] Validates a proposed block, and accepts it at the tip.
 * Returns the rule that the block breaks, or null if the block is accepted.
 */
export function acceptBlock(s: PbftState, block: Block): BlockProblem | null {
  removeProposal(s, block.header.height);

  const extension = s.chainState.extend(s.chain, block);
  if ('refused' in extension) return extension.refused;

  accept(s, extension, { broadcast: true });
  return null;
}

/**
 * [PBFT-PP-6] At the leading primary: builds the next block from the valid candidates, and accepts it.
 * Returns null if no candidate is valid, or if the block would be too large.
 */
export function proposeBlock(s: PbftState, candidates: readonly SignedBundle[], time: WallTime): Block | null {
  assert(s.view.leading, 'the guard has recorded that this replica leads the view');

  const extension = s.chainState.build(s.chain, { bundles: candidates, time, proposer: s.self });
  if (extension === null || s.chainState.isTooLarge(extension.block.header)) return null; // BLK-12

  // The proposal is the primary's prepare, so the prepare is not broadcast.
  accept(s, extension, { broadcast: false });
  return extension.block;
}

/** [PBFT-P-1] Appends a validated block, and pledges its prepare. */
export function accept(s: PbftState, extension: Extension, options: { readonly broadcast: boolean }): void {
  appendAcceptedBlock(s, extension);
  pledgePrepare(s, extension.block.header.height, options);
}
