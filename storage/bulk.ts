// A layer around the engine that stores large write batches of block bodies in plain files. The log above sees an
// ordinary key-value store, and cannot tell where a body lies.
//
// The problem. An engine writes each value to its write-ahead log, to a table, and again to every merged table. For a
// node that catches up, this took almost half of the time (docs/explain/adr/0002-storage.md). A file takes each body
// once, but costs a second sync. So only a write batch with at least 2 MiB of bodies uses a file.
//
// On disk:
//   bodies-NNNNNNNNNN  bodies, one after another. A file gets no more after 8 MiB, or after a restart.
//   a location record  in the engine, under the body's key plus one byte: file number, offset and length
//   a file record      in the engine, for each file: the lowest and the highest height of its bodies
//
// A write batch with a file has two steps: append the bodies and sync the file, then write the engine's write batch
// with the locations. So a durable location never points to bytes that are not durable.
//
// After a crash between the two steps, the write batch has not happened. If the file was new, it has no file record,
// and is deleted as an orphan before the next file is created. Otherwise the file ends with bytes that nothing refers
// to.
//
// Deleting a body deletes only its location. A file is deleted later, as a whole, when no body of its heights is left.
// Sealing (segments/sealer.ts) soon moves the bodies on, so a log has only a few of these files.

import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, concat } from '../crypto/bytes.ts';
import { assert } from '../protocol/base/assert.ts';
import { LayoutReader, LayoutWriter } from '../protocol/base/layout.ts';
import { allocateWriteBuffer, BodyFile, type FileSpan, readFileSpans } from './body-file.ts';
import { directoryBytes, PendingCalls, syncDirectory, toReadError, toWriteError } from './files.ts';
import type { KeyValueStore, KvEntry, KvOp, KvRange } from './kv.ts';
import { addChecksum, BODY_KEY_BYTES, column, damageError, keys, verifyChecksum } from './layout.ts';
import { SEGMENTS_FOLDER, type SegmentFolder, segmentFolderOf } from './segments/folder.ts';

/** Bytes of bodies in one write batch that are worth a sync of their own. */
export const bulkBytesMin = 2 << 20;
/** A file of this size gets no more bodies. */
const fileBytesMax = 8 << 20;

/** Above every column of the log (layout.ts): one record for each file. */
const FILES = 0xff;
/** Appended to a body's key to form the key of its location, so that the two keys are adjacent. */
const LOCATION = Uint8Array.of(1);
/** Only nine digits are used, since the engine stores a file number in four bytes. */
const fileNamePattern = /^bodies-0(\d{9})$/;

interface BodyLocation extends FileSpan {
  readonly file: number;
}

/** The heights of the bodies in a file. */
interface Heights {
  readonly lowest: number;
  readonly highest: number;
}

interface BulkParts {
  readonly engine: KeyValueStore;
  readonly directory: string;
  /** Default: bulkBytesMin. */
  readonly bytesMin: number | undefined;
}

/**
 * Wraps the engine with files for bodies. On failure, closes the engine and throws `storage-damaged` or a read error.
 */
export async function wrapWithBodyFiles(parts: BulkParts): Promise<KeyValueStore> {
  const { engine, directory } = parts;
  try {
    const heightsByFile = new Map<number, Heights>();
    for await (const { key, value } of engine.range({ gte: Uint8Array.of(FILES), lt: fileKey(0xffffffff) })) {
      const { file, heights } = decodeFileRecord(key, value);
      heightsByFile.set(file, heights);
    }

    const filesOnDisk = (await readdir(directory)).flatMap((name) => fileNamePattern.exec(name)?.[1] ?? []).map(Number);
    const orphans = new Set(filesOnDisk.filter((file) => !heightsByFile.has(file)));
    return new BulkStore(parts, heightsByFile, orphans);
  } catch (error) {
    await engine.close();
    throw error;
  }
}

class BulkStore implements KeyValueStore {
  readonly name: string;
  readonly segments: SegmentFolder;
  readonly #engine: KeyValueStore;
  readonly #directory: string;
  readonly #bytesMin: number;
  /** Files that have a record in the engine, or get one with the current write batch. */
  readonly #heightsByFile: Map<number, Heights>;
  /** Unreferenced files of write batches that a crash interrupted. They are deleted before the next file is created. */
  readonly #orphans: Set<number>;
  /** Deleted files. The next write batch deletes their records. */
  #deletedFiles: number[] = [];
  /** The file for the next bodies; null if a new one is needed. Files from before this start are never appended to. */
  #currentFile: BodyFile | null = null;
  /** Allocated with the first file. */
  #writeBuffer: Bytes | null = null;
  #nextFileNumber: number;
  #writing = false;
  readonly #pendingCalls = new PendingCalls();

  constructor(parts: BulkParts, heightsByFile: Map<number, Heights>, orphans: Set<number>) {
    this.name = parts.engine.name;
    this.segments = segmentFolderOf(parts.directory);
    this.#engine = parts.engine;
    this.#directory = parts.directory;
    this.#bytesMin = parts.bytesMin ?? bulkBytesMin;
    this.#heightsByFile = heightsByFile;
    this.#orphans = orphans;
    this.#nextFileNumber = Math.max(0, ...heightsByFile.keys(), ...orphans) + 1;
  }

  async get(key: Bytes): Promise<Bytes | undefined> {
    return (await this.getMany([key]))[0];
  }

  /** A body never changes, and is either in the engine or in a file. So two reads are as consistent as one snapshot. */
  getMany(keys: readonly Bytes[]): Promise<readonly (Bytes | undefined)[]> {
    return this.#pendingCalls.track(async () => {
      const values = await this.#engine.getMany(keys);
      if (this.#heightsByFile.size === 0) return values;

      const missing = keys.filter((key, i) => values[i] === undefined && isBodyKey(key)).map(locationKey);
      if (missing.length === 0) return values;

      const locations = await this.#engine.getMany(missing);
      const bodies = await this.#readBodies(locations.map((value, i) => value && decodeLocation(missing[i]!, value)));
      const next = bodies.values();
      return values.map((value, i) => (value === undefined && isBodyKey(keys[i]!) ? next.next().value : value));
    });
  }

  async write(ops: readonly KvOp[]): Promise<void> {
    assert(!this.#writing, 'one batch in flight at a time');

    this.#writing = true;
    try {
      await this.#pendingCalls.track(() => this.#writeBatch(ops));
    } finally {
      this.#writing = false;
    }
  }

  async *range(range: KvRange): AsyncIterable<KvEntry> {
    for await (const { key, value } of this.#engine.range(range)) {
      if (!isLocationKey(key)) yield { key, value };
      else if (range.values === false) yield { key: bodyKey(key), value };
      else {
        const [body] = await this.#pendingCalls.track(() => this.#readBodies([decodeLocation(key, value)]));
        // The body may have been deleted since the range began.
        if (body !== undefined) yield { key: bodyKey(key), value: body };
      }
    }
  }

  async reclaim(gte: Bytes, lt: Bytes): Promise<void> {
    // The files go first, because a compaction needs free space.
    await this.#pendingCalls.track(() => this.#deleteUnusedFiles(lt[0] === column.body ? heightInKey(lt) : 0));
    await this.#engine.reclaim(gte, lt);
  }

  /** The files of bodies have no checksums of their own. The log checks each body. */
  async *checkFiles(): AsyncGenerator<void, string | null> {
    return this.#engine.checkFiles === undefined ? null : yield* this.#engine.checkFiles();
  }

  sizeBytes(): Promise<number> {
    return directoryBytes(this.#directory, SEGMENTS_FOLDER);
  }

  close(): Promise<void> {
    return this.#pendingCalls.close(async () => {
      await this.#closeCurrentFile();
      await this.#engine.close();
    });
  }

  async #writeBatch(ops: readonly KvOp[]): Promise<void> {
    const staleFileRecords = this.#deletedFiles.splice(0).map((file): KvOp => ({ type: 'del', key: fileKey(file) }));
    const bodies = ops.flatMap((op) => (op.type === 'put' && isBodyKey(op.key) ? [op] : []));
    const bodyBytes = bodies.reduce((sum, { value }) => sum + value.length, 0);

    // A file costs a second sync, so a small write batch keeps its bodies in the engine.
    if (bodyBytes === 0 || bodyBytes < this.#bytesMin) {
      await this.#engine.write([...this.#withLocationDeletes(ops), ...staleFileRecords]);
      return;
    }

    // The bodies must be durable before the engine refers to them.
    const { file, start } = await this.#appendBodies(bodies.map(({ value }) => value));

    // The engine gets the location of each body instead of its bytes.
    let at = start;
    let heights = this.#heightsByFile.get(file.number);
    const engineOps = this.#withLocationDeletes(ops, true).map((op) => {
      if (op.type === 'del' || !isBodyKey(op.key)) return op;
      const location = { file: file.number, at, bytes: op.value.length };
      at += op.value.length;
      heights = extendHeights(heights, heightInKey(op.key));
      return locationPutOp(op.key, location);
    });
    assert(heights !== undefined, 'a batch of bodies has a body');
    this.#heightsByFile.set(file.number, heights);

    // The file's record comes first: a file without a record is deleted as an orphan.
    await this.#engine.write([fileRecordPutOp(file.number, heights), ...engineOps, ...staleFileRecords]);
    if (file.bytes >= fileBytesMax) await this.#closeCurrentFile();
  }

  /** Adds the deletion of each deleted body's location, since the body may be in the engine or in a file. */
  #withLocationDeletes(ops: readonly KvOp[], always = this.#heightsByFile.size > 0): readonly KvOp[] {
    if (!always) return ops;
    return ops.flatMap((op) =>
      op.type === 'del' && isBodyKey(op.key) ? [op, { ...op, key: locationKey(op.key) }] : [op],
    );
  }

  /** Appends the bodies to the current file or a new one, and resolves when they are durable. */
  async #appendBodies(values: readonly Bytes[]): Promise<{ readonly file: BodyFile; readonly start: number }> {
    try {
      this.#currentFile ??= await this.#createBodyFile();
      return { file: this.#currentFile, start: await this.#currentFile.append(values) };
    } catch (error) {
      const file = this.#currentFile;
      await this.#closeCurrentFile().catch(() => {});
      // A disk that is full must not get fuller with every start.
      if (file !== null && !this.#heightsByFile.has(file.number)) await this.#unlink(file.number).catch(() => {});
      throw toWriteError(error);
    }
  }

  async #createBodyFile(): Promise<BodyFile> {
    for (const file of this.#orphans) {
      await this.#unlink(file);
      this.#orphans.delete(file);
    }

    // Each start begins a new file.
    // Without this call, a node that restarts often would keep files that retention has emptied.
    await this.#deleteUnusedFiles(0);

    const number = this.#nextFileNumber++;
    this.#writeBuffer ??= allocateWriteBuffer();
    const file = await BodyFile.create(this.#pathOf(number), number, this.#writeBuffer);

    try {
      await syncDirectory(this.#directory);
      return file;
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  async #closeCurrentFile(): Promise<void> {
    const file = this.#currentFile;
    this.#currentFile = null;
    await file?.close();
  }

  async #readBodies(locations: readonly (BodyLocation | undefined)[]): Promise<readonly (Bytes | undefined)[]> {
    const out: (Bytes | undefined)[] = locations.map(() => undefined);
    const files = new Map<number, number[]>();
    for (const [i, location] of locations.entries()) {
      if (location === undefined) continue;
      const group = files.get(location.file);
      if (group === undefined) files.set(location.file, [i]);
      else group.push(i);
    }

    for (const [file, group] of files) {
      const parts = group.map((i) => locations[i]!);
      const bodies = await readFileSpans(this.#pathOf(file), parts).catch((error: unknown) => {
        throw toReadError(error);
      });
      for (const [j, i] of group.entries()) out[i] = bodies?.[j];
    }
    return out;
  }

  /**
   * Deletes the files that have no body left, except the current one. Stops at the first file in use, but always tries
   * those below `height`. Iterates over the live map, since concurrent writes change the heights of the current file.
   */
  async #deleteUnusedFiles(height: number): Promise<void> {
    let isOldest = true;
    for (const [file, { lowest, highest }] of this.#heightsByFile) {
      if (!isOldest && highest >= height) continue;
      if (file === this.#currentFile?.number || (await this.#hasBodies(lowest, highest))) {
        isOldest = false;
        continue;
      }

      await this.#unlink(file);
      this.#heightsByFile.delete(file);
      this.#deletedFiles.push(file);
    }
  }

  async #hasBodies(lowest: number, highest: number): Promise<boolean> {
    const range = { gte: keys.at('body', lowest), lt: keys.at('body', highest + 1), values: false, limit: 1 };
    for await (const _ of this.#engine.range(range)) return true;
    return false;
  }

  #unlink(file: number): Promise<void> {
    return rm(this.#pathOf(file), { force: true });
  }

  #pathOf(file: number): string {
    return join(this.#directory, bodyFileName(file));
  }
}

export const bodyFileName = (file: number): string => `bodies-${String(file).padStart(10, '0')}`;

export function isBodyKey(key: Bytes): boolean {
  return key[0] === column.body && key.length === BODY_KEY_BYTES;
}

export function isLocationKey(key: Bytes): boolean {
  return key[0] === column.body && key.length === BODY_KEY_BYTES + LOCATION.length;
}

function locationKey(key: Bytes): Bytes {
  return concat(key, LOCATION);
}

export function bodyKey(key: Bytes): Bytes {
  return key.subarray(0, BODY_KEY_BYTES);
}

/** Returns the height in a body's key, or in the bound of a range of such keys. */
function heightInKey(key: Bytes): number {
  return key.length < 9 ? 0 : new LayoutReader(key.subarray(1)).u64();
}

function extendHeights(heights: Heights | undefined, height: number): Heights {
  if (heights === undefined) return { lowest: height, highest: height };
  return { lowest: Math.min(heights.lowest, height), highest: Math.max(heights.highest, height) };
}

function locationPutOp(body: Bytes, { file, at, bytes }: BodyLocation): KvOp {
  const key = locationKey(body);
  return { type: 'put', key, value: addChecksum(key, new LayoutWriter(12).u32(file).u32(at).u32(bytes).done()).value };
}

export function decodeLocation(key: Bytes, value: Bytes): BodyLocation {
  const payload = verifyChecksum(key, value);
  if (payload.length !== 12) throw damageError(bodyKey(key), 'length');
  const reader = new LayoutReader(payload);
  return { file: reader.u32(), at: reader.u32(), bytes: reader.u32() };
}

function fileKey(file: number): Bytes {
  return new LayoutWriter(5).u8(FILES).u32(file).done();
}

function fileRecordPutOp(file: number, { lowest, highest }: Heights): KvOp {
  const key = fileKey(file);
  return { type: 'put', key, value: addChecksum(key, new LayoutWriter(16).u64(lowest).u64(highest).done()).value };
}

function decodeFileRecord(key: Bytes, value: Bytes): { readonly file: number; readonly heights: Heights } {
  const payload = verifyChecksum(key, value);
  if (key.length !== 5 || payload.length !== 16) throw damageError(key, 'length');
  const reader = new LayoutReader(payload);
  const number = new LayoutReader(key.subarray(1));
  return { file: number.u32(), heights: { lowest: reader.u64(), highest: reader.u64() } };
}
