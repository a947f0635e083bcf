// [LOG-23] Finds the oldest blocks that do not fit into `retainMiB`. The rule is the same for an open log and a closed
// one (segments/offline-pruning.ts): add up the sizes from the newest block downwards, and cut at the limit.
//
// A segment counts with the size of its file, and goes as a whole. A block in the engine counts with the bytes that it
// will take in a segment. The size of the engine's files is of no use, because they also hold deleted blocks, copies
// of sealed ones, and an index. A compaction or a migration will free that space, so it must not cost a segment.
// Only if the log can write no segment at all, the engine's keys and index are there to stay, and count too.
//
// Example: the limit is 100 MiB. The blocks in the engine have 20 MiB, and each of four segments has 32 MiB. The two
// oldest segments go, however many blocks they have, and although the engine's files may have 60 MiB.

import { gapsWithout } from '../protocol/chain/gaps.ts';
import { type BlockSize, type ReaderContext, type ReadLog, readBlockSizes } from './reader.ts';
import { type HeightRange, splitIntoSpans } from './segments/names.ts';

/** The engine has a body, a header, a decision and a list for each block, and an index entry for each bundle. */
const RECORDS_PER_BLOCK = 4;
/** A record's key and checksum, and the engine's own bytes for the record. */
const RECORD_OVERHEAD_BYTES = 56;

/** Returns the newest of these rising parts that does not fit, and the room that the newer parts have left. */
export async function findNewestExcess<Part>(
  parts: readonly Part[],
  bytesMax: number,
  sizeOf: (part: Part) => number | Promise<number>,
): Promise<{ readonly part: Part; readonly bytesLeft: number } | undefined> {
  let bytesLeft = bytesMax;
  for (const part of parts.toReversed()) {
    const bytes = await sizeOf(part);
    if (bytes > bytesLeft) return { part, bytesLeft };
    bytesLeft -= bytes;
  }
  return undefined;
}

/** The sum of the sizes of consecutive blocks. */
type SpanSize = HeightRange & Omit<BlockSize, 'height'>;

const sumSizes = (span: HeightRange, blocks: readonly BlockSize[]): SpanSize => ({
  ...span,
  bytes: blocks.reduce((sum, { bytes }) => sum + bytes, 0),
  bundles: blocks.reduce((sum, { bundles }) => sum + bundles, 0),
});

export class LogSizeLimit {
  readonly #log: Pick<ReaderContext, 'view' | 'catalog'>;
  readonly #read: ReadLog;
  /** The spans of the last measurement, by first height. So each block in the engine is read about once. */
  #spanSizes = new Map<number, SpanSize>();

  constructor(log: Pick<ReaderContext, 'view' | 'catalog'>, read: ReadLog) {
    this.#log = log;
    this.#read = read;
  }

  /** Returns the lowest height from which the blocks take at most `bytesMax`, or 0 if all blocks fit. */
  async findLowestWithin(bytesMax: number, { canSeal }: { canSeal: boolean }): Promise<number> {
    const { catalog } = this.#log;
    const files = new Set(catalog?.files);
    const overheadBytes = canSeal || files.size > 0 ? 0 : RECORD_OVERHEAD_BYTES;
    const bytesOf = ({ from, to, bytes, bundles }: SpanSize) =>
      bytes + overheadBytes * (RECORDS_PER_BLOCK * (to - from + 1) + bundles);

    const measured = new Map<number, SpanSize>();
    const parts = [...files, ...this.#listUnsealedSpans()].sort((a, b) => a.from - b.from);
    const excess = await findNewestExcess(parts, bytesMax, async (part) => {
      if (catalog !== undefined && files.has(part)) return catalog.sizeOf(part);
      const size = await this.#measureSpan(part);
      if (size !== undefined) measured.set(part.from, size);
      return size === undefined ? 0 : bytesOf(size);
    });
    this.#spanSizes = measured;

    if (excess === undefined) return 0;
    if (files.has(excess.part)) return excess.part.to + 1;

    // The engine deletes single blocks.
    const blocks = await this.#read((reader) => readBlockSizes(reader, excess.part));
    const excessBlock = await findNewestExcess(blocks, excess.bytesLeft, ({ height, ...size }) =>
      bytesOf({ from: height, to: height, ...size }),
    );
    return excessBlock === undefined ? excess.part.from : excessBlock.part.height + 1;
  }

  /** Returns the stored blocks that no file covers. */
  #listUnsealedSpans(): HeightRange[] {
    const { view, catalog } = this.#log;
    return view.gaps
      .reduce(gapsWithout, [{ from: view.lowest, to: view.head }])
      .flatMap((range) => catalog?.findUncovered(range) ?? range)
      .flatMap((range) => splitIntoSpans(range));
  }

  /** Returns undefined if a block of the span was pruned meanwhile, or has turned out to be damaged. */
  async #measureSpan(span: HeightRange): Promise<SpanSize | undefined> {
    const known = this.#spanSizes.get(span.from);
    if (known?.to === span.to) return known;

    const blocks = await this.#read((reader) => readBlockSizes(reader, span));
    return blocks.length === 0 ? undefined : sumSizes(span, blocks);
  }
}
