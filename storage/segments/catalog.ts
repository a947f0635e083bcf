// The segment files of one log: which exist, which are damaged, and which are open. sealer.ts explains the design.
//
// The catalog knows the files by their names (names.ts). It opens a file for the first read, and keeps the few most
// recently used ones open. A file that is replaced or deleted stays open until its last read has ended.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Height } from '../../protocol/base/types.ts';
import { StorageError } from '../errors.ts';
import { PendingCalls, toReadError } from '../files.ts';
import type { SegmentFolder } from './folder.ts';
import { DRAFT_NAME, fileNameOf, type HeightRange, intersect, parseFileNames } from './names.ts';
import { type SealedHead, type SegmentChain, SegmentFile, segmentDamageError, verifySegment } from './segment-file.ts';

const OPEN_FILES_MAX = 8;

/** A search that goes up begins with the oldest blocks. */
export type SearchDirection = 'up' | 'down';

/** The heights of one step of a search, and the number of their files. */
export type SearchPart = HeightRange & { readonly segments: number };

interface OpenSegment {
  /** Undefined if the file is missing. */
  readonly file: Promise<SegmentFile | undefined>;
  readonly reads: PendingCalls;
}

/** Creates an empty file, whose name is a note. */
export async function createMarkerFile(folder: SegmentFolder, name: string): Promise<void> {
  await (await folder.create(name)).close();
  await folder.sync();
}

export class SegmentCatalog {
  readonly folder: SegmentFolder;
  readonly chain: SegmentChain;
  /** [SEG-6] The segments that were deleted while the engine was closed. */
  readonly pruned: HeightRange[];
  /** The files that must be written again. */
  readonly damaged = new Set<HeightRange>();
  /** Called if a read has had to compute a trailer. May throw, and then the read fails. */
  onDamagedTrailer: (file: HeightRange) => void = () => {};
  /** Rising. A file keeps its object for as long as it keeps its name. */
  readonly #files: HeightRange[];
  /** The least recently used file comes first. */
  readonly #openSegments = new Map<HeightRange, OpenSegment>();
  readonly #sizes = new WeakMap<HeightRange, number>();
  #prunable: HeightRange | undefined;
  #isClosed = false;

  constructor(folder: SegmentFolder, names: readonly string[], chain: SegmentChain) {
    this.folder = folder;
    this.chain = chain;
    this.#files = parseFileNames(names);
    this.pruned = parseFileNames(names, 'pruned');
    this.#prunable = parseFileNames(names, 'prunable')[0];
    this.loadDamageMarkers(names);
  }

  get files(): readonly HeightRange[] {
    return this.#files;
  }

  /** Returns the position in `files` of the first file that ends at or above this height. */
  firstIndexFrom(height: number): number {
    let low = 0;
    let high = this.#files.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#files[middle]!.to < height) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Returns the first file that ends at or above this height. */
  firstFileFrom(height: number): HeightRange | undefined {
    return this.#files[this.firstIndexFrom(height)];
  }

  fileAt(height: number): HeightRange | undefined {
    const file = this.firstFileFrom(height);
    return file !== undefined && file.from <= height ? file : undefined;
  }

  /** Returns the parts of these heights that no file covers. */
  findUncovered({ from, to }: HeightRange): HeightRange[] {
    const uncovered: HeightRange[] = [];
    for (let next = from, i = this.firstIndexFrom(from); next <= to; i++) {
      const file = this.#files[i] ?? { from: to + 1, to };
      if (file.from > next) uncovered.push({ from: next, to: Math.min(to, file.from - 1) });
      next = file.to + 1;
    }
    return uncovered;
  }

  /** Returns the part at which a search of `heights` begins, with at most `segmentsMax` files, and their number. */
  limitToFiles({ from, to }: HeightRange, segmentsMax: number, direction: SearchDirection): SearchPart {
    const first = this.firstIndexFrom(from);
    const end = this.firstIndexFrom(to) + (this.fileAt(to) === undefined ? 0 : 1);
    if (end - first <= segmentsMax) return { from, to, segments: Math.max(0, end - first) };

    // The range has more files than that, so both positions exist.
    return direction === 'up'
      ? { from, to: this.#files[first + segmentsMax - 1]!.to, segments: segmentsMax }
      : { from: this.#files[end - segmentsMax]!.from, to, segments: segmentsMax };
  }

  async readHeads(heights: HeightRange): Promise<SealedHead[]> {
    const heads: SealedHead[] = [];
    for (const { file, part } of this.#splitByFile(heights))
      heads.push(...(await this.#withFile(file, (segment) => segment.readHeads(part))));
    return heads;
  }

  /** Returns the bodies of consecutive blocks. */
  async readBodies(heads: readonly SealedHead[]): Promise<Bytes[]> {
    const from = heads[0]!.height; // never empty
    const bodies: Bytes[] = [];
    for (const { file, part } of this.#splitByFile({ from, to: from + heads.length - 1 })) {
      const wanted = heads.slice(part.from - from, part.to - from + 1);
      bodies.push(...(await this.#withFile(file, (segment) => segment.readBodies(wanted))));
    }
    return bodies;
  }

  /** Searches the newest file first. */
  async findBundle(digest: Bytes, heights: HeightRange): Promise<Height | undefined> {
    for (const { file, part } of this.#splitByFile(heights).reverse()) {
      const height = await this.#withFile(file, (segment) => segment.findBundle(digest, part));
      if (height !== undefined) return height;
    }
    return undefined;
  }

  /** Checks a file as it is on the disk now, and yields after each short step. Returns true if it is sound. */
  async *verify(file: HeightRange, name = fileNameOf(file)): AsyncGenerator<void, boolean> {
    const opened = await this.folder.open(name);
    try {
      return opened !== undefined && (yield* verifySegment(opened, file, this.chain));
    } finally {
      await opened?.close();
    }
  }

  /** Gives the synced draft its name, durably. The draft replaces a file of the same heights. */
  async publishDraft(range: HeightRange): Promise<void> {
    await this.folder.rename(DRAFT_NAME, fileNameOf(range));
    const replaced = this.fileAt(range.from);
    if (replaced === undefined) this.#files.splice(this.firstIndexFrom(range.from), 0, range);
    else await this.closeFile(replaced);

    await this.folder.sync();
    if (replaced !== undefined) await this.#clearDamage(replaced);
  }

  async remove(file: HeightRange): Promise<void> {
    await this.#clearDamage(file);
    await this.folder.remove(fileNameOf(file));
    this.#files.splice(this.firstIndexFrom(file.from), 1);
    // The damage may have been reported again meanwhile.
    this.damaged.delete(file);
    await this.closeFile(file);
  }

  /** Never rejects: if the note cannot be written, the next process finds the damage again. */
  async markDamaged(file: HeightRange): Promise<void> {
    if (this.damaged.has(file) || this.fileAt(file.from) !== file) return;
    this.damaged.add(file);
    await createMarkerFile(this.folder, fileNameOf(file, 'damaged')).catch(() => undefined);
  }

  /** Takes over the notes that an earlier process or a backup has left among these names. */
  loadDamageMarkers(names: readonly string[]): void {
    for (const { from, to } of parseFileNames(names, 'damaged')) {
      const file = this.fileAt(from);
      if (file?.from === from && file.to === to) this.damaged.add(file);
    }
  }

  /** True if the note `prunable` names the last file below this height. */
  isMarkedPrunable(below: number): boolean {
    return this.#prunable?.to === this.#files[this.firstIndexFrom(below) - 1]?.to;
  }

  /** [SEG-6] Notes that the files below this height may be deleted while the engine is closed. */
  async markPrunable(below: number): Promise<void> {
    if (this.isMarkedPrunable(below)) return;
    const last = this.#files[this.firstIndexFrom(below) - 1];
    const [oldName, newName] = [this.#prunable, last].map((file) => file && fileNameOf(file, 'prunable'));

    // A rename never leaves the folder without a note, even if the volume is full.
    const hasOldNote = oldName !== undefined && (await this.#exists(oldName));
    if (hasOldNote) await (newName === undefined ? this.folder.remove(oldName) : this.folder.rename(oldName, newName));
    else if (newName !== undefined) await (await this.folder.create(newName)).close();
    this.#prunable = last;
    await this.folder.sync();
  }

  /** Returns the size of a file in bytes, or 0 if it is missing. */
  async sizeOf(file: HeightRange): Promise<number> {
    const bytes = this.#sizes.get(file) ?? (await this.folder.sizeOf(fileNameOf(file)));
    this.#sizes.set(file, bytes);
    return bytes;
  }

  /** The first call reads the size of every file. It ends early with `storage-closed`, so that it delays no repair. */
  async sizeBytes(): Promise<number> {
    let total = 0;
    for (const file of [...this.#files]) {
      if (this.#isClosed) throw new StorageError('storage-closed');
      total += this.#sizes.get(file) ?? (await this.sizeOf(file));
    }
    return total;
  }

  /** Closes a file after its reads, so that the next read sees the disk anew. Never rejects. */
  closeFile(file: HeightRange): Promise<void> {
    this.#sizes.delete(file);
    return this.#closeHandle(file);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#openSegments.keys()].map((file) => this.closeFile(file)));
  }

  async #closeHandle(file: HeightRange): Promise<void> {
    const open = this.#openSegments.get(file);
    this.#openSegments.delete(file);
    await open?.reads.close(async () => (await open.file)?.close()).catch(() => undefined);
  }

  async #exists(name: string): Promise<boolean> {
    const file = await this.folder.open(name);
    await file?.close();
    return file !== undefined;
  }

  async #clearDamage(file: HeightRange): Promise<void> {
    if (!this.damaged.has(file)) return;
    await this.folder.remove(fileNameOf(file, 'damaged'));
    this.damaged.delete(file);
  }

  /** Throws `storage-damaged` if no file has some of the heights. */
  #splitByFile(heights: HeightRange): { readonly file: HeightRange; readonly part: HeightRange }[] {
    const [uncovered] = this.findUncovered(heights);
    if (uncovered !== undefined) throw segmentDamageError(uncovered, 'the file is missing');
    return this.#files
      .slice(this.firstIndexFrom(heights.from), this.firstIndexFrom(heights.to) + 1)
      .flatMap((file) => intersect([file], heights).map((part) => ({ file, part })));
  }

  async #withFile<Result>(file: HeightRange, read: (segment: SegmentFile) => Promise<Result>): Promise<Result> {
    const open = this.#openSegments.get(file) ?? { file: this.#openFile(file), reads: new PendingCalls() };
    this.#openSegments.delete(file);
    this.#openSegments.set(file, open);
    for (const oldest of [...this.#openSegments.keys()].slice(0, -OPEN_FILES_MAX)) void this.#closeHandle(oldest);

    try {
      return await open.reads.track(async () => {
        const segment = await open.file;
        if (segment === undefined) throw segmentDamageError(file, 'the file is missing', file);
        return read(segment);
      });
    } catch (error) {
      if (error instanceof StorageError) throw error;
      // A system error may pass, so the next read opens the file again.
      void this.closeFile(file);
      throw toReadError(error);
    }
  }

  async #openFile(file: HeightRange): Promise<SegmentFile | undefined> {
    const opened = await this.folder.open(fileNameOf(file));
    return opened && new SegmentFile(opened, file, this.chain, () => this.onDamagedTrailer(file));
  }
}
