// The names in a log's folder `segments`. A start reads only these names, and opens no file.
//
//   FROM-TO.segment    the blocks of those heights; if the log has pruned the first ones, the file may lack them
//   draft              the segment that is being written
//
// The other files are empty. Their names are notes that must be readable without the engine, also on a full volume:
//   FROM-TO.damaged    that segment has failed a check, and must be written again
//   FROM-TO.prunable   neither the chain, the application nor a restart needs that segment or any below it
//   FROM-TO.pruned     that segment and all below it were deleted while the engine was closed

import type { Gap } from '../../protocol/chain/gaps.ts';
import { SEGMENT_BLOCKS_MAX } from './format.ts';

/** Consecutive heights. Both ends are included. */
export type HeightRange = Gap;

export type FileKind = 'segment' | 'damaged' | 'prunable' | 'pruned';

export const DRAFT_NAME = 'draft';

const padHeight = (height: number): string => String(height).padStart(16, '0');

export const fileNameOf = ({ from, to }: HeightRange, kind: FileKind = 'segment'): string =>
  `${padHeight(from)}-${padHeight(to)}.${kind}`;

/** Returns the ranges of one kind of file, rising. Ignores a name that is impossible, or overlaps a lower one. */
export function parseFileNames(names: readonly string[], kind: FileKind = 'segment'): HeightRange[] {
  const pattern = new RegExp(`^\\d{16}-\\d{16}\\.${kind}$`);
  const ranges: HeightRange[] = [];
  for (const name of names.filter((each) => pattern.test(each)).sort()) {
    const from = Number(name.slice(0, 16));
    const to = Number(name.slice(17, 33));
    const isPossible = from <= to && to - from < SEGMENT_BLOCKS_MAX && Number.isSafeInteger(to);
    if (isPossible && from > (ranges.at(-1)?.to ?? 0)) ranges.push({ from, to });
  }
  return ranges;
}

/** Returns the parts of `ranges` that lie within `bounds`. */
export const intersect = (ranges: readonly HeightRange[], bounds: HeightRange): HeightRange[] =>
  ranges
    .map(({ from, to }) => ({ from: Math.max(from, bounds.from), to: Math.min(to, bounds.to) }))
    .filter(({ from, to }) => from <= to);

export const overlaps = (ranges: readonly HeightRange[], other: HeightRange): boolean =>
  ranges.some(({ from, to }) => from <= other.to && to >= other.from);

/** The engine's blocks are read and summed up in spans of this many heights. */
export const SPAN_HEIGHTS = 128;

/** Cuts a range at each multiple of SPAN_HEIGHTS. Returns the spans that have any of the `wanted` heights, rising. */
export function splitIntoSpans(range: HeightRange, wanted = range): HeightRange[] {
  const spans: HeightRange[] = [];
  for (const { from, to } of intersect([range], wanted))
    for (let start = from - (from % SPAN_HEIGHTS); start <= to; start += SPAN_HEIGHTS)
      spans.push({ from: Math.max(range.from, start), to: Math.min(range.to, start + SPAN_HEIGHTS - 1) });
  return spans;
}
