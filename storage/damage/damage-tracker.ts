// [DMG-3] [DMG-8] Finds the damage of an open log, and remembers which blocks it has cost.
//
// A damaged block becomes a gap, which peers fill. The list of those blocks is only in memory. Their records stay on
// the disk, so the next process finds the damage again. Damage in a segment never needs more than that, and a new copy
// of its file. Any other damage in the engine needs a new engine (rebuild.ts).
//
// Without the option `onDamage`, nobody would heal the log, so all damage is thrown.

import type { Bytes } from '../../crypto/bytes.ts';
import { type Extent, type Gap, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import { isDamage, StorageError } from '../errors.ts';
import type { KeyValueStore } from '../kv.ts';
import { keys } from '../layout.ts';
import type { LogOptions } from '../port.ts';
import type { ReaderContext, ReadLog } from '../reader.ts';
import type { SegmentCatalog } from '../segments/catalog.ts';
import { type HeightRange, intersect, overlaps } from '../segments/names.ts';
import { segmentDamageError } from '../segments/segment-file.ts';
import { checkBlocks, checkRecords } from './check-records.ts';

/** The columns that a block from a peer replaces. */
export const blockColumns = ['body', 'decided', 'header'] as const;

/**
 * Returns the heights of the blocks whose bytes or proofs are damaged, or null for other damage. A missing header or
 * decision means that a key has changed, and no write removes such a key.
 */
function damagedBlocksOf({ fields: { kind, why, height, to = height } }: StorageError): HeightRange | null {
  const hasWrongChecksum = why === 'checksum' && blockColumns.some((name) => name === kind);
  const isOfBlocks = kind === 'segment' || kind === 'body' || why === 'unprovable' || hasWrongChecksum;
  return isOfBlocks ? { from: Number(height), to: Number(to) } : null;
}

interface TrackerParts {
  readonly kv: KeyValueStore;
  readonly catalog: SegmentCatalog | undefined;
  readonly view: ReaderContext['view'] & { gaps: readonly Gap[] };
  readonly onDamage: LogOptions['onDamage'];
  readonly read: ReadLog;
  wakeSealer(): void;
}

export class DamageTracker {
  blocks: readonly Gap[] = [];
  readonly #parts: TrackerParts;
  /** The scrubber's passes in a row that have ended with damaged blocks in the engine. */
  #futilePasses = 0;

  constructor(parts: TrackerParts) {
    this.#parts = parts;
    if (parts.catalog !== undefined) parts.catalog.onDamagedTrailer = (file) => this.#reportDamagedFile(file);
    if (parts.onDamage !== undefined) this.#markMissingFiles();
  }

  /**
   * Reports the error of a read, and makes a gap of its blocks. Returns their first height. Throws the error if another
   * read would fail too.
   * @param extentBefore the log's extent when the read began
   */
  turnIntoGap(error: unknown, extentBefore: Extent): number {
    const { catalog, view, onDamage } = this.#parts;
    if (onDamage === undefined || !isDamage(error)) throw error;

    const heights = damagedBlocksOf(error);
    const isOfSegment = error.fields.kind === 'segment';
    const stored = { from: view.lowest, to: view.head };
    const lost = heights === null ? [] : intersect(isOfSegment ? intersect(view.sealed, heights) : [heights], stored);
    const isGap = isOfSegment || lost.length > 0;
    onDamage(error, isGap);
    if (heights === null || !isGap) throw error;

    // During the read, blocks of a segment may have been healed, pruned, or taken out of a gap for a new check.
    const hasNewLoss = extentBefore.gaps.reduce(gapsWithout, lost).length > 0;
    const hasExtentChanged = extentBefore.lowest !== view.lowest || extentBefore.gaps !== view.gaps;
    if (!hasNewLoss && !(isOfSegment && hasExtentChanged)) throw error;

    this.blocks = lost.reduce(withGap, this.blocks);
    view.gaps = lost.reduce(withGap, view.gaps);
    const file = isOfSegment && lost.length > 0 ? catalog?.fileAt(heights.from) : undefined;
    if (file !== undefined) void catalog?.markDamaged(file);
    return heights.from;
  }

  /** Checks the engine, and the segments that are known to be damaged. Yields after each short step. */
  async *scrubEngine(): AsyncGenerator<void> {
    const { catalog, view, onDamage, read } = this.#parts;
    const first = yield* this.#checkEngineFiles();
    if (first !== null && onDamage === undefined) throw first;
    // The damage is reported at once, because the engine may abort the process when it reads such a file.
    if (first !== null) onDamage?.(first, true);

    this.#markMissingFiles();
    catalog?.loadDamageMarkers(await catalog.folder.list());
    for (const file of [...(catalog?.damaged ?? [])]) yield* this.scrubSegment(file.from);
    for (const range of view.sealed.reduce(gapsWithout, [{ from: 1, to: view.head }])) yield* this.#checkBlocks(range);

    // The remaining checks would find the same blocks again, and ask for a new log. Peers get one pause to supply them.
    const hasDamagedBlocks = view.sealed.reduce(gapsWithout, this.blocks).length > 0;
    this.#futilePasses = hasDamagedBlocks ? this.#futilePasses + 1 : 0;
    if (this.#futilePasses === 1) return;

    for (let next: Bytes | null = keys.meta; next !== null; yield) {
      const from: Bytes = next;
      next = await read((reader) => checkRecords(reader, from));
    }

    // A flush or a repaired block may have replaced the damaged file.
    const remainingDamage = first && (yield* this.#checkEngineFiles());
    if (remainingDamage) await read(() => Promise.reject(remainingDamage));
  }

  /** Checks the first segment that ends at or above a height. Returns the next height, or null at the end. */
  async *scrubSegment(height: number): AsyncGenerator<void, number | null> {
    const { catalog, view, wakeSealer } = this.#parts;
    const file = catalog?.firstFileFrom(Math.max(height, view.lowest));
    if (catalog === undefined || file === undefined) return null;

    const isInUse = () => file.to >= view.lowest && overlaps(view.sealed, file);
    const isSound = !isInUse() || (yield* catalog.verify(file));
    if (!isInUse()) return file.to + 1;

    if (isSound) {
      // A sound file must also begin early enough, and link to the blocks on both sides.
      const first = Math.max(file.from, view.lowest);
      for (const from of [first - 1, file.to]) yield* this.#checkBlocks({ from, to: from + 1 }, false);
      yield* this.#checkBlocks({ from: file.to, to: file.to });
    } else {
      await catalog.closeFile(file);
      yield* this.#checkBlocks(file);
      if (isInUse()) this.#reportDamagedFile(file);
    }

    if (catalog.damaged.has(file)) wakeSealer();
    return file.to + 1;
  }

  /** [SEG-5] Makes a gap of the sealed heights that no file's name covers. */
  #markMissingFiles(): void {
    const { catalog, view } = this.#parts;
    const expected = view.gaps.reduce(gapsWithout, intersect(view.sealed, { from: view.lowest, to: view.head }));
    for (const missing of expected.flatMap((range) => catalog?.findUncovered(range) ?? []))
      this.turnIntoGap(segmentDamageError(missing, 'the file is missing'), view);
  }

  /** Reports a file that must be written again, even if none of its blocks is lost. */
  #reportDamagedFile(file: HeightRange): void {
    const { catalog, onDamage, wakeSealer } = this.#parts;
    const error = segmentDamageError(file, 'the file is truncated, changed or foreign', file);
    if (onDamage === undefined) throw error;

    onDamage(error, true);
    void catalog?.markDamaged(file).then(wakeSealer);
  }

  async *#checkBlocks({ from, to }: HeightRange, toCertificate = true): AsyncGenerator<void> {
    for (let next = from; next <= to; yield)
      next = await this.#parts.read((reader) => checkBlocks(reader, next, toCertificate, to));
  }

  async *#checkEngineFiles(): AsyncGenerator<void, StorageError | null> {
    const { kv } = this.#parts;
    const why = kv.checkFiles === undefined ? null : yield* kv.checkFiles();
    return why === null ? null : new StorageError('storage-damaged', { kind: 'engine', why });
  }
}
