// The few calls that segments need of a file system. Tests replace them with a folder that can lose power.

import { open, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import { makeDirectory, syncDirectory } from '../files.ts';
import { openStoredFile, type ReadableFile } from '../stored-file.ts';
import { measureVolume, UNMEASURED_VOLUME } from '../volume.ts';

/** The name of the folder, in the log's directory. */
export const SEGMENTS_FOLDER = 'segments';

export interface WritableFile {
  append(parts: readonly Bytes[]): Promise<void>;
  sync(): Promise<void>;
  close(): Promise<void>;
}

/** Every call may throw a system error. A change of names is durable only after `sync`. */
export interface SegmentFolder {
  list(): Promise<string[]>;
  /** Returns undefined if the file does not exist, or if the disk has lost it. */
  open(name: string): Promise<ReadableFile | undefined>;
  /** Creates the file, or empties it. */
  create(name: string): Promise<WritableFile>;
  rename(from: string, to: string): Promise<void>;
  remove(name: string): Promise<void>;
  sync(): Promise<void>;
  /** Returns 0 if the file does not exist. */
  sizeOf(name: string): Promise<number>;
  /** Returns the size of the volume and its free space, in bytes. Both are infinite if the system does not tell. */
  measureVolume(): Promise<{ readonly total: number; readonly free: number }>;
}

const ignoreMissing = (error: unknown) => (isSystemErrorOf(error, 'missing') ? undefined : Promise.reject(error));

const ignoreMissingOrLost = (error: unknown) =>
  isSystemErrorOf(error, 'unreadable') ? undefined : ignoreMissing(error);

/** Returns the segment folder of a log on disk. The first file creates the folder. */
export function segmentFolderOf(logDirectory: string): SegmentFolder {
  const folder = join(logDirectory, SEGMENTS_FOLDER);
  return {
    list: async () => (await readdir(folder).catch(ignoreMissing)) ?? [],
    open: (name) => openStoredFile(join(folder, name)),
    create: (name) => makeDirectory(folder).then(() => openWritable(join(folder, name))),
    rename: (from, to) => rename(join(folder, from), join(folder, to)),
    remove: (name) => rm(join(folder, name), { force: true }),
    sync: () => syncDirectory(folder),
    sizeOf: async (name) => (await stat(join(folder, name)).catch(ignoreMissingOrLost))?.size ?? 0,
    measureVolume: () => measureVolume(logDirectory).catch(() => UNMEASURED_VOLUME),
  };
}

/** Returns a view of the folder whose changes all fail. A log survives that: it only seals and notes nothing. */
export function withoutWrites(folder: SegmentFolder): SegmentFolder {
  const refuse = () => Promise.reject(new Error('these segments are only read'));
  return { ...folder, create: refuse, rename: refuse, remove: refuse, sync: refuse };
}

async function openWritable(path: string): Promise<WritableFile> {
  const handle = await open(path, 'w', 0o600);
  return {
    async append(parts) {
      const { bytesWritten } = await handle.writev([...parts]);
      // A short write reports no reason. The attempt to write the rest does.
      const isShort = bytesWritten < parts.reduce((sum, part) => sum + part.length, 0);
      if (isShort) await handle.writeFile(Buffer.concat(parts).subarray(bytesWritten));
    },
    sync: () => handle.sync(),
    close: () => handle.close(),
  };
}
