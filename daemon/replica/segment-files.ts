// The flight recorder's folder: one file for each segment, named by its number, such as `0000000042.flight`.
// recorder.ts writes through these interfaces, and node/disk.ts deletes through them when space is short.
//
// Nothing is synced. Data in the kernel survives a killed process, and surviving a power loss is not worth delaying
// every vote.

import { type FileHandle, mkdir, open, readdir, stat, unlink } from 'node:fs/promises';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';

export interface RecordingFile {
  /** Appends all parts, in order. */
  append(parts: readonly Bytes[]): Promise<void>;
  close(): Promise<void>;
}

/** The folder operations that a recorder needs. Tests use this to simulate a full disk. */
export interface RecordingFolder {
  /** Returns the segments by rising number. Ignores other files. */
  list(): Promise<readonly { readonly number: number; readonly bytes: number }[]>;
  /** Creates an empty file. Fails if it exists. */
  create(number: number): Promise<RecordingFile>;
  remove(number: number): Promise<void>;
}

const NAME = /^(\d{10})\.flight$/;
export const segmentName = (number: number): string => `${String(number).padStart(10, '0')}.flight`;
/** Returns null if this is not the name of a segment. */
export const segmentNumber = (name: string): number | null => {
  const digits = NAME.exec(name)?.[1];
  return digits === undefined ? null : Number(digits);
};

/** The directory is created with the first segment. */
export function recordingFolderAt(directory: string): RecordingFolder {
  return {
    async list() {
      const names = await readdir(directory).catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'ENOENT') return [];
        throw error;
      });

      const found: { number: number; bytes: number }[] = [];
      for (const name of names) {
        const number = segmentNumber(name);
        if (number !== null) found.push({ number, bytes: (await stat(join(directory, name))).size });
      }
      return found.sort((a, b) => a.number - b.number);
    },
    async create(number) {
      await mkdir(directory, { recursive: true, mode: 0o700 });
      const file = await open(join(directory, segmentName(number)), 'ax', 0o600);
      return { append: (parts) => appendAll(file, parts), close: () => file.close() };
    },
    remove: (number) => unlink(join(directory, segmentName(number))),
  };
}

async function appendAll(file: FileHandle, parts: readonly Bytes[]): Promise<void> {
  let { bytesWritten: done } = await file.writev(parts);
  for (const part of parts) {
    // A nearly full disk may write only a part. The next write then reports the error.
    if (done < part.length) await file.appendFile(part.subarray(done));
    done = Math.max(0, done - part.length);
  }
}
