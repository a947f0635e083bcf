// One append-only file of block bodies. The file holds only their bytes: bulk.ts stores each body's location in the
// engine, and the block's header record has its checksum.
//
// Each append begins at a disk block boundary and is padded with zeros. So an append that a crash interrupts cannot
// damage a disk block that holds earlier bodies. Appends bypass the page cache if the system allows that: the data is
// not read soon, and copying it to the cache costs more than the rest of the write.

import { constants, type FileHandle, open, rm } from 'node:fs/promises';
import type { Bytes } from '../crypto/bytes.ts';
import { openStoredFile } from './stored-file.ts';

/** The alignment of offset, length and memory for direct I/O. No current disk needs more. */
const blockBytes = 4096;
/** Bytes written at once. */
const writeBufferBytes = 4 << 20;
/** Bytes read at once if bodies are adjacent. */
const spanBytesMax = 4 << 20;

/** The part of WebAssembly that is used here. Node's types do not declare it. */
declare const WebAssembly: {
  readonly Memory: new (pages: { initial: number; maximum: number }) => { readonly buffer: ArrayBuffer };
};

/** Returns a write buffer. In Node, only WebAssembly memory is guaranteed to be page-aligned. */
export function allocateWriteBuffer(): Bytes {
  const pages = writeBufferBytes / 65_536;
  return new Uint8Array(new WebAssembly.Memory({ initial: pages, maximum: pages }).buffer);
}

export class BodyFile {
  readonly number: number;
  readonly #handle: FileHandle;
  readonly #writeBuffer: Bytes;
  #bytes = 0;

  private constructor(number: number, handle: FileHandle, writeBuffer: Bytes) {
    this.number = number;
    this.#handle = handle;
    this.#writeBuffer = writeBuffer;
  }

  /** Creates a file, whose name is not durable yet. Throws system errors. */
  static async create(path: string, number: number, writeBuffer: Bytes): Promise<BodyFile> {
    const flags = constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL;
    const handle = (await tryOpenDirectIo(path, flags, writeBuffer)) ?? (await open(path, flags, 0o600));
    return new BodyFile(number, handle, writeBuffer);
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Appends the values durably, and returns the offset of the first.
   * After an error the content is unknown, so do not append again.
   */
  async append(values: readonly Bytes[]): Promise<number> {
    const start = this.#bytes;
    const writeBuffer = this.#writeBuffer;

    let filled = 0;
    for (const value of values)
      for (let from = 0; from < value.length;) {
        const piece = value.subarray(from, from + writeBuffer.length - filled);
        writeBuffer.set(piece, filled);
        from += piece.length;
        filled += piece.length;
        if (filled < writeBuffer.length) continue;
        await this.#flushBuffer(filled);
        filled = 0;
      }

    const end = Math.ceil(filled / blockBytes) * blockBytes;
    writeBuffer.fill(0, filled, end);
    await this.#flushBuffer(end);
    await this.#handle.datasync();
    return start;
  }

  close(): Promise<void> {
    return this.#handle.close();
  }

  async #flushBuffer(bytes: number): Promise<void> {
    for (let doneBytes = 0; doneBytes < bytes;) {
      const { bytesWritten } = await this.#handle.write(this.#writeBuffer, doneBytes, bytes - doneBytes, this.#bytes);
      doneBytes += bytesWritten;
      this.#bytes += bytesWritten;
    }
  }
}

/** Returns null if direct I/O is not supported. Some file systems report that at open, others at the first write. */
async function tryOpenDirectIo(path: string, flags: number, writeBuffer: Bytes): Promise<FileHandle | null> {
  // Some platforms lack this flag.
  const { O_DIRECT } = constants;
  if (O_DIRECT === undefined) return null;

  let handle: FileHandle | null = null;
  try {
    handle = await open(path, flags | O_DIRECT, 0o600);
    await handle.write(writeBuffer, 0, blockBytes, 0);
    return handle;
  } catch (error) {
    await handle?.close();
    const isRefused = error instanceof Error && 'code' in error && error.code === 'EINVAL';
    // The file may have been created despite the error.
    if (handle !== null || isRefused) await rm(path, { force: true });
    if (isRefused) return null;
    throw error;
  }
}

/** The location of a body in a file. */
export interface FileSpan {
  readonly at: number;
  readonly bytes: number;
}

/**
 * Returns the bodies at these locations, in order, or undefined if there is no such file. A truncated file gives short
 * bodies, and an unreadable sector gives zeros. The caller detects both by length and checksum. Throws system errors.
 */
export async function readFileSpans(path: string, parts: readonly FileSpan[]): Promise<readonly Bytes[] | undefined> {
  const file = await openStoredFile(path);
  if (file === undefined) return undefined;

  try {
    const out: Bytes[] = [];
    for (const span of mergeAdjacentSpans(parts, file.bytes)) {
      const bytes = await file.read(span.at, span.bytes);
      for (const part of span.parts) out.push(bytes.subarray(part.at - span.at, part.at - span.at + part.bytes));
    }
    return out;
  } finally {
    await file.close();
  }
}

interface Span extends FileSpan {
  readonly parts: readonly FileSpan[];
}

/** Joins adjacent parts into one read, and cuts them at the end of the file. */
function mergeAdjacentSpans(parts: readonly FileSpan[], size: number): readonly Span[] {
  const out: Span[] = [];
  for (const { at, bytes } of parts) {
    const part = { at: Math.min(at, size), bytes: Math.max(0, Math.min(bytes, size - at)) };
    const last = out.at(-1);

    const isAdjacent =
      last !== undefined && last.at + last.bytes === part.at && last.bytes + part.bytes <= spanBytesMax;
    if (isAdjacent) out[out.length - 1] = { at: last.at, bytes: last.bytes + part.bytes, parts: [...last.parts, part] };
    else out.push({ ...part, parts: [part] });
  }
  return out;
}
