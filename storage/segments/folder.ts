// The few calls that segments need of a file system. Tests replace them with a folder that can lose power.

import { type FileHandle, open, readdir, rename, rm, stat, statfs } from 'node:fs/promises';
import { constants } from 'node:os';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';
import { makeDirectory, syncDirectory } from '../files.ts';

/** The name of the folder, in the log's directory. */
export const SEGMENTS_FOLDER = 'segments';

export interface ReadableFile {
  readonly bytes: number;
  /** Returns fewer bytes only at the end of the file. An unreadable sector gives zeros, which fail their checksum. */
  read(at: number, bytes: number): Promise<Bytes>;
  close(): Promise<void>;
}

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

const SECTOR_BYTES = 4096;

const hasCode = (error: unknown, code: string): boolean =>
  error instanceof Error && 'code' in error && error.code === code;

const ignoreMissing = (error: unknown) => (hasCode(error, 'ENOENT') ? undefined : Promise.reject(error));

/** Linux reports damaged structures of a file system with this number, for which Node has no name. */
const EUCLEAN = 117;

/** True if the disk or the file system has lost the data. */
const isDataLossError = (error: unknown): boolean =>
  hasCode(error, 'EIO') ||
  (error instanceof Error && 'errno' in error && [constants.errno.EBADMSG, EUCLEAN].includes(-Number(error.errno)));

const ignoreMissingOrLost = (error: unknown) => (isDataLossError(error) ? undefined : ignoreMissing(error));

/** Returns the segment folder of a log on disk. The first file creates the folder. */
export function segmentFolderOf(logDirectory: string): SegmentFolder {
  const folder = join(logDirectory, SEGMENTS_FOLDER);
  return {
    list: async () => (await readdir(folder).catch(ignoreMissing)) ?? [],
    open: (name) => openReadable(join(folder, name)).catch(ignoreMissingOrLost),
    create: (name) => makeDirectory(folder).then(() => openWritable(join(folder, name))),
    rename: (from, to) => rename(join(folder, from), join(folder, to)),
    remove: (name) => rm(join(folder, name), { force: true }),
    sync: () => syncDirectory(folder),
    sizeOf: async (name) => (await stat(join(folder, name)).catch(ignoreMissingOrLost))?.size ?? 0,
    async measureVolume() {
      const volume = await statfs(logDirectory).catch(() => undefined);
      if (!volume?.blocks) return { total: Number.POSITIVE_INFINITY, free: Number.POSITIVE_INFINITY };
      return { total: volume.blocks * volume.bsize, free: volume.bavail * volume.bsize };
    },
  };
}

/** Returns a view of the folder whose changes all fail. A log survives that: it only seals and notes nothing. */
export function withoutWrites(folder: SegmentFolder): SegmentFolder {
  const refuse = () => Promise.reject(new Error('these segments are only read'));
  return { ...folder, create: refuse, rename: refuse, remove: refuse, sync: refuse };
}

export async function openReadable(path: string): Promise<ReadableFile> {
  const handle = await open(path, 'r');
  try {
    const { size } = await handle.stat();
    return {
      bytes: size,
      read: (at, bytes) => readAt(handle, at, Math.max(0, Math.min(bytes, size - at))),
      close: () => handle.close(),
    };
  } catch (error) {
    await handle.close();
    throw error;
  }
}

async function readAt(handle: FileHandle, at: number, bytes: number): Promise<Bytes> {
  const buffer = Buffer.allocUnsafeSlow(bytes);
  let filled = 0;
  while (filled < bytes) {
    try {
      const { bytesRead } = await handle.read(buffer, filled, bytes - filled, at + filled);
      if (bytesRead === 0) break;
      filled += bytesRead;
    } catch (error) {
      if (!isDataLossError(error)) throw error;
      const sectorEnd = Math.min(bytes, filled + SECTOR_BYTES - ((at + filled) % SECTOR_BYTES));
      buffer.fill(0, filled, sectorEnd);
      filled = sectorEnd;
    }
  }
  return buffer.subarray(0, filled);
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
