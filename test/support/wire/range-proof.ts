// A range proof straight from the leaves: the reference that `MerkleTree.rangeProof` is compared with.

import type { Bytes } from '../../../crypto/bytes.ts';
import { halveDown, hashParentLevel } from '../../../crypto/merkle.ts';
import type { Sha256 } from '../../../crypto/provider.ts';

export function rangeProof(sha256: Sha256, leafHashes: readonly Bytes[], start: number, end: number): Bytes[] {
  const left: Bytes[] = [];
  const right: Bytes[] = [];
  let lo = start;
  let hi = end;
  for (let level = leafHashes; level.length > 1; level = hashParentLevel(sha256, level)) {
    if (lo % 2 === 1) left.push(level[lo - 1]!);
    if (hi % 2 === 1 && hi < level.length) right.push(level[hi]!);
    lo = halveDown(lo);
    hi = halveDown(hi + 1);
  }
  return [...left, ...right];
}
