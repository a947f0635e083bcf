// [DMG-17] The one reader of the files that a node has stored. It loses only the sectors that the disk cannot read.
//
// The problem. A disk reports a bad sector as an error of the read, and Node's `readFile` then gives no byte of the
// file, or silently ends before that sector. But the rest of the file may be the only copy of many blocks.
//
// So an unreadable sector reads as zeros here. All stored data has checksums, which then fail for that sector alone.
// A read error thus becomes ordinary damage, and needs no repair of its own. Every other system error is thrown.
//
// Zeros can also pass for a write that a power cut has interrupted. A caller that must tell the two apart looks at
// `unreadableSectors`, or chooses another `filler`.
//
// Example: the third of five sectors is bad. Linux cuts the first read short, but other file systems fail it as a
// whole. So after a failure each sector is tried alone, and the result has the sectors 1, 2, 4 and 5.

import { closeSync, fstatSync, openSync, read, readSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { promisify } from 'node:util';
import type { Bytes } from '../crypto/bytes.ts';
import { isSystemErrorOf } from '../protocol/base/system-error.ts';

/** The page cache reads no smaller unit. */
const SECTOR_BYTES = 4096;
const CHUNK_BYTES = 1 << 20;

const readDescriptor = promisify(read);

export interface StoredBytes {
  readonly bytes: Buffer;
  /** A file that the disk cannot even open has no bytes, and counts as infinitely many sectors. */
  readonly unreadableSectors: number;
}

interface ReadOptions {
  /** The byte that stands for each unreadable one. Default: 0. */
  readonly filler?: number;
}

export interface ReadableFile {
  readonly bytes: number;
  /** Returns fewer bytes only at the end of the file. An unreadable sector gives zeros, which fail their checksum. */
  read(at: number, bytes: number): Promise<Bytes>;
  close(): Promise<void>;
}

const LOST_FILE: StoredBytes = { bytes: Buffer.alloc(0), unreadableSectors: Number.POSITIVE_INFINITY };

/** The progress of reading one range. The caller makes the system calls, so that those can be synchronous or not. */
class RangeRead {
  readonly #buffer: Buffer;
  readonly #start: number;
  readonly #filler: number;
  #filled = 0;
  #end: number;
  #unreadableSectors = 0;
  #readsSingleSectors = false;

  constructor(at: number, bytes: number, { filler = 0 }: ReadOptions) {
    this.#buffer = Buffer.allocUnsafeSlow(bytes);
    this.#start = at;
    this.#end = bytes;
    this.#filler = filler;
  }

  get isDone(): boolean {
    return this.#filled === this.#end;
  }

  get nextCall(): [buffer: Buffer, offset: number, length: number, position: number] {
    const end = this.#readsSingleSectors ? this.#sectorEnd : this.#end;
    return [this.#buffer, this.#filled, end - this.#filled, this.#start + this.#filled];
  }

  get result(): StoredBytes {
    return { bytes: this.#buffer.subarray(0, this.#filled), unreadableSectors: this.#unreadableSectors };
  }

  get #sectorEnd(): number {
    return Math.min(this.#end, this.#filled + SECTOR_BYTES - ((this.#start + this.#filled) % SECTOR_BYTES));
  }

  onBytesRead(count: number): void {
    this.#filled += count;
    if (count === 0) this.#end = this.#filled;
  }

  /** Throws the error, unless it says that the disk has lost data. */
  onError(error: unknown): void {
    if (!isSystemErrorOf(error, 'unreadable')) throw error;

    // The first error does not say which sector is bad.
    if (this.#readsSingleSectors) {
      this.#buffer.fill(this.#filler, this.#filled, this.#sectorEnd);
      this.#filled = this.#sectorEnd;
      this.#unreadableSectors += 1;
    }
    this.#readsSingleSectors = true;
  }
}

/** Reads a range of an open file. Returns fewer bytes only at the end of the file. */
export async function readStoredRange(
  file: FileHandle | number,
  { at, bytes }: { readonly at: number; readonly bytes: number },
  options: ReadOptions = {},
): Promise<StoredBytes> {
  const range = new RangeRead(at, bytes, options);
  while (!range.isDone)
    await (typeof file === 'number' ? readDescriptor(file, ...range.nextCall) : file.read(...range.nextCall)).then(
      ({ bytesRead }) => range.onBytesRead(bytesRead),
      (error) => range.onError(error),
    );
  return range.result;
}

/** Reads a whole file. Throws if it is missing. */
export async function readStoredFile(path: string, options: ReadOptions = {}): Promise<StoredBytes> {
  let handle: FileHandle | undefined;
  try {
    handle = await open(path, 'r');
    return await readStoredRange(handle, { at: 0, bytes: (await handle.stat()).size }, options);
  } catch (error) {
    if (isSystemErrorOf(error, 'unreadable')) return LOST_FILE;
    throw error;
  } finally {
    await handle?.close();
  }
}

/** Like `readStoredFile`, for a small file. */
export function readStoredFileSync(path: string, options: ReadOptions = {}): StoredBytes {
  let fd: number | undefined;
  try {
    fd = openSync(path, 'r');
    const range = new RangeRead(0, fstatSync(fd).size, options);
    while (!range.isDone)
      try {
        range.onBytesRead(readSync(fd, ...range.nextCall));
      } catch (error) {
        range.onError(error);
      }
    return range.result;
  } catch (error) {
    if (isSystemErrorOf(error, 'unreadable')) return LOST_FILE;
    throw error;
  } finally {
    if (fd !== undefined) closeSync(fd);
  }
}

/** Like `readStoredFile`, but a missing file has no bytes. */
export const readOrEmpty = (path: string): Promise<StoredBytes> =>
  readStoredFile(path).catch((error) =>
    isSystemErrorOf(error, 'missing') ? { ...LOST_FILE, unreadableSectors: 0 } : Promise.reject(error),
  );

/** Opens a file for reads within its present size. Returns undefined if it is missing, or if the disk has lost it. */
export async function openStoredFile(path: string): Promise<ReadableFile | undefined> {
  let opened: FileHandle | undefined;
  try {
    opened = await open(path, 'r');
    const handle = opened;
    const { size } = await handle.stat();
    return {
      bytes: size,
      read: async (at, bytes) =>
        (await readStoredRange(handle, { at, bytes: Math.max(0, Math.min(bytes, size - at)) })).bytes,
      close: () => handle.close(),
    };
  } catch (error) {
    await opened?.close();
    if (isSystemErrorOf(error, 'missing', 'unreadable')) return undefined;
    throw error;
  }
}

/** Yields the first `bytes` bytes of an open file, for a copy or a hash. */
export async function* readStoredChunks(
  file: FileHandle | number,
  bytes: number,
  onUnreadable: () => void = () => {},
): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes; at += CHUNK_BYTES) {
    const chunk = await readStoredRange(file, { at, bytes: Math.min(CHUNK_BYTES, bytes - at) });
    if (chunk.unreadableSectors > 0) onUnreadable();
    yield chunk.bytes;
  }
}

/** Yields the bytes of a file of any size. Opens the file only when the first chunk is wanted. */
export async function* streamStoredFile(path: string): AsyncGenerator<Buffer> {
  const handle = await open(path, 'r');
  try {
    yield* readStoredChunks(handle, (await handle.stat()).size);
  } finally {
    await handle.close();
  }
}
