// [LOG-22] The one rule for what a log may hold: only blocks that it can prove.
//
// A block needs no certificate of its own, because the headers up to a later certified block prove it too (BLK-7). But
// a proof has room for only 64 such headers. So true blocks are not enough: a peer that leaves certificates out could
// fill a log with blocks that nobody can be shown.
//
// A *certified run* is a certified block, with the uncertified blocks right below it. Blocks enter a log in whole runs
// of at most 65 blocks. Runs from different sources then join in any order, and a crash between two writes is safe.
//
// The log enforces the rule for every writer (storage/apply.ts). The verifiers apply the rule to a peer's answer, so a
// node refuses that peer before its chain state moves. If a stored block loses its proof, the log reports damage.
//
// Example: the blocks 1 to 100 have certificates at 10 and 90. The blocks 11 to 25 are too far below block 90, and
// nothing proves the blocks 91 to 100.

import { ACCEPTED_MAX } from '../base/bounds.ts';

/** The most blocks that one certificate proves: its own block, and one for each header of a proof. */
export const CERTIFIED_RUN_MAX = ACCEPTED_MAX + 1;

interface MaybeCertified {
  readonly certificate: object | null;
}

/** Returns those of the consecutive `blocks` that no certificate proves, in order. `above` follow them, as proof. */
export function unprovableBlocks<Entry extends MaybeCertified>(
  blocks: readonly Entry[],
  above: readonly MaybeCertified[] = [],
): Entry[] {
  const unproved: Entry[] = [];
  let certifiedAt = Number.POSITIVE_INFINITY;
  for (let at = blocks.length + above.length - 1; at >= 0; at--) {
    const block = blocks[at];
    if ((block ?? above[at - blocks.length])?.certificate) certifiedAt = at;
    if (block !== undefined && certifiedAt - at >= CERTIFIED_RUN_MAX) unproved.push(block);
  }
  return unproved.reverse();
}

/** Returns the blocks that an answer does not prove. A tail without links cannot replace a block's own certificate. */
export function unprovableBlocksIn<Entry extends MaybeCertified>({
  blocks,
  tail,
}: {
  readonly blocks: readonly Entry[];
  readonly tail: (MaybeCertified & { readonly links: readonly unknown[] }) | null;
}): Entry[] {
  const above = tail?.links.map((_, at) => (at === tail.links.length - 1 ? tail : { certificate: null }));
  return unprovableBlocks(blocks, above);
}
