// The I/O of the sign-state file: it is created whole, locked, read once, and then written one generation at a time.
// slots.ts has the format, and explains why a torn write is harmless.
//
// Every vote waits for `write`, so a write is one synced overwrite of blocks that are already allocated. It needs no
// rename and no sync of a directory. The lock (../file-lock.ts) lasts until the file is closed.

import { close, constants, fdatasync, fsync, write } from 'node:fs';
import { promisify } from 'node:util';
import type { Bytes } from '../../crypto/bytes.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import { readStoredRange } from '../../storage/stored-file.ts';
import { errnoOf, GuardError } from '../errors.ts';
import { createFileExclusively } from '../exclusive-file.ts';
import { tryOpenLocked } from '../file-lock.ts';
import { decodeSlotFile, encodeSlot, FILE_BYTES, slotOffsetOf, UNREADABLE_AS_INVALID } from './slots.ts';

const closeAsync = promisify(close);
const fsyncAsync = promisify(fsync);

/**
 * On Linux, O_DSYNC writes and syncs in one system call and one trip to the thread pool. Measured on ext4: a fifth less
 * time than two calls. Elsewhere (macOS) the flag guarantees less than Node's fdatasync, so two calls are used.
 */
const isSyncedByFlag = process.platform === 'linux';
const openFlags = constants.O_RDWR | (isSyncedByFlag ? constants.O_DSYNC : 0);

export class SlotFile {
  readonly #fd: number;
  #generation: number;

  private constructor(fd: number, generation: number) {
    this.#fd = fd;
    this.#generation = generation;
  }

  /**
   * Returns undefined if there is no such file. @throws GuardError guard-locked, guard-lock-unavailable, guard-damaged
   */
  static async open(path: string): Promise<{ readonly file: SlotFile; readonly content: Bytes } | undefined> {
    const fd = await tryOpenLocked(path, openFlags).catch((error) => {
      // A missing `flock` command is no missing sign-state.
      if (error instanceof GuardError) throw error;
      if (isSystemErrorOf(error, 'missing')) return undefined;
      throw isSystemErrorOf(error, 'unreadable') ? new GuardError('guard-damaged', { path }, error) : error;
    });
    if (fd === undefined) return undefined;
    if (fd === 'held') throw new GuardError('guard-locked', { path });

    try {
      // Read only under the lock, since another process may have been writing until now. Sync first: a killed process
      // may have left a generation only in memory, and the next write overwrites the one before it.
      await fsyncAsync(fd);

      // One byte more shows a longer file.
      const { bytes } = await readStoredRange(fd, { at: 0, bytes: FILE_BYTES + 1 }, UNREADABLE_AS_INVALID);
      const newest = decodeSlotFile(bytes);
      if (newest === undefined) throw new GuardError('guard-damaged', { path });
      return { file: new SlotFile(fd, newest.number), content: newest.content };
    } catch (error) {
      await closeAsync(fd);
      throw error;
    }
  }

  /** Creates the file atomically. Returns false, and replaces nothing, if the file already exists. */
  static async create(path: string, content: Bytes): Promise<boolean> {
    // Zeros are written, not left as a hole, so that later writes find their blocks allocated.
    const image = Buffer.alloc(FILE_BYTES);
    image.set(encodeSlot({ number: 1, content }), slotOffsetOf(1));

    try {
      await createFileExclusively(path, image);
    } catch (error) {
      if (errnoOf(error) === 'EEXIST') return false;
      throw error;
    }
    return true;
  }

  /** Resolves when the content is durable. One at a time; after a rejection the file must not be written again. */
  write(content: Bytes): Promise<void> {
    this.#generation += 1;
    const slot = encodeSlot({ number: this.#generation, content });
    return writeDurably(this.#fd, slot, slotOffsetOf(this.#generation));
  }

  /** Also releases the lock. */
  close(): Promise<void> {
    return closeAsync(this.#fd);
  }
}

/** Uses callbacks, since every vote waits for this. A short write into allocated blocks means a failing disk. */
function writeDurably(fd: number, bytes: Bytes, at: number): Promise<void> {
  return new Promise((resolve, reject) => {
    write(fd, bytes, 0, bytes.length, at, (error, written) => {
      if (error !== null) reject(error);
      else if (written !== bytes.length) reject(new Error(`short write: ${written} of ${bytes.length} bytes`));
      else if (isSyncedByFlag) resolve();
      else fdatasync(fd, (failed) => (failed === null ? resolve() : reject(failed)));
    });
  });
}
