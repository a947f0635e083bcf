// Describes which heights a log holds. A log lacks old blocks that were pruned, and it may have gaps. A gap arises when
// a replica that is far behind takes a checkpoint from its peers, and so moves its head past blocks that it never had
// (LOG-10).
//
// For example, a replica at height 100 takes the checkpoint at 640. It keeps blocks 1 to 100, has the gap 101 to 640,
// and continues with 641. It may fill the gap later. The functions here are pure, and return new lists.

import { asHeight, type Height } from '../base/types.ts';

/** Decided blocks that a log should hold and lacks. Both ends are included. */
export interface Gap {
  readonly from: number;
  readonly to: number;
}

/** A log holds the blocks from `lowest` to its head, except those in `gaps`. */
export interface Extent {
  readonly lowest: number;
  /** Rising, with at least one stored block between any two. */
  readonly gaps: readonly Gap[];
}

export const gapAt = (gaps: readonly Gap[], height: number): Gap | undefined =>
  gaps.find(({ from, to }) => from <= height && height <= to);

/** Returns the first height from `height` on that is neither pruned nor in a gap. */
export function nextStoredHeight({ lowest, gaps }: Extent, height: number): Height {
  const from = Math.max(lowest, height);
  return asHeight((gapAt(gaps, from)?.to ?? from - 1) + 1);
}

/** True if the block is pruned or in a gap. */
export const isBlockMissing = (extent: Extent, height: number): boolean => nextStoredHeight(extent, height) > height;

/** Returns the height from which no block is missing up to the head. */
export const lowestContiguousHeight = ({ lowest, gaps }: Extent): Height =>
  asHeight(Math.max(lowest, (gaps.at(-1)?.to ?? 0) + 1));

/** Adds a gap, and joins it with those that it touches. */
export function withGap(gaps: readonly Gap[], { from, to }: Gap): readonly Gap[] {
  const joined = { from: gapAt(gaps, from - 1)?.from ?? from, to: gapAt(gaps, to + 1)?.to ?? to };
  return [...gaps.filter((gap) => gap.to < joined.from), joined, ...gaps.filter((gap) => gap.from > joined.to)];
}

/** Takes these heights out of the gaps, because they were filled or are no longer wanted. */
export function gapsWithout(gaps: readonly Gap[], { from, to }: Gap): readonly Gap[] {
  const parts = gaps.flatMap((gap) => [
    { from: gap.from, to: Math.min(gap.to, from - 1) },
    { from: Math.max(gap.from, to + 1), to: gap.to },
  ]);
  return parts.filter((part) => part.from <= part.to);
}

export const describeGaps = (gaps: readonly Gap[]): string =>
  `blocks ${gaps.map(({ from, to }) => `${from} to ${to}`).join(', ')} are missing`;

/** Says why a log lacks this block. */
export function describeMissingBlock({ lowest, gaps }: Extent, height: number): string {
  const gap = gapAt(gaps, height);
  return gap === undefined ? `the lowest stored block is ${lowest}` : `${describeGaps([gap])} here`;
}
