// Copies a log while a node writes to it, without that node's help.
//
// A plain copy of a live LevelDB or RocksDB can be corrupt: a compaction may delete a file that the copied manifest
// still names. But both engines only append to their files, and delete a file only after their manifest has grown. So
// this file takes a consistent cut:
//   1. List the names of the files, and the size of each manifest.
//   2. Open every file and note its length. An open file stays readable, even if the engine deletes it.
//   3. List again. If a name or a manifest's size has changed, close everything and go back to step 1.
//   4. Copy each file up to the noted length. This step may take as long as it needs. An unreadable sector
//      becomes zeros. Those could pass for an interrupted write, so the check of the copy is told the file's name.
//
// The copy is what a crash at one moment would have left, and the log recovers from any crash. The files with the
// bodies of bundles are measured last. A body is durable before the database refers to it, so the copy has every body
// that it refers to.
//
// The cut only lists the segments, which never change. backup-segments.ts copies them one at a time.
//
// An iterator inside the node would be simpler, but would take the voting thread's time for the whole log.
//
// Example: a compaction merges 7.ldb into 9.ldb during step 2. The manifest grows, and step 3 starts again. If the
// compaction comes during step 4 instead, the copy still reads 7.ldb through its open descriptor.

import { closeSync, createWriteStream, fstatSync, openSync, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { setTimeout as pause } from 'node:timers/promises';
import { logFilesIn } from '../../storage/damage/preserve-files.ts';
import { StorageError } from '../../storage/errors.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { parseFileNames } from '../../storage/segments/names.ts';
import { readStoredChunks } from '../../storage/stored-file.ts';
import { isOwnName } from './backup-files.ts';

const TRIES_MAX = 200;
const RETRY_MS = 50;

/** An open file stays readable after its deletion. */
interface PinnedFile {
  readonly name: string;
  readonly fd: number;
  readonly bytes: number;
}

/** The log of one moment. The caller must close it. */
export interface PinnedLog {
  /** Without the segments. */
  readonly bytes: number;
  /** The names in the folder of segments. They include every file to which the cut refers. */
  readonly segmentNames: readonly string[];
  /** The segments ended at this height before the cut, so the head of a sound log is above it. */
  readonly sealedBefore: number;
  /** Copies all but the segments. Returns the names of the files that have an unreadable sector. */
  copyTo(directory: string): Promise<string[]>;
  close(): void;
}

export async function pinLog(directory: string): Promise<PinnedLog> {
  const segments = segmentFolderOf(directory);
  const namesBefore = await segments.list();

  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const files = tryPinFiles(directory);
    if (files !== null)
      return {
        bytes: files.reduce((sum, { bytes }) => sum + bytes, 0),
        segmentNames: [...new Set([...namesBefore, ...(await segments.list())])],
        sealedBefore: parseFileNames(namesBefore).at(-1)?.to ?? 0,
        copyTo: (to) => copyPinnedFiles(files, to),
        close: () => closeAll(files),
      };
    await pause(RETRY_MS);
  }
  throw new StorageError('storage-read-failed', { reason: `the files in ${directory} change too fast for a copy` });
}

const hasBodies = (name: string): boolean => name.startsWith('bodies-');

/** Returns null if the engine has changed its set of files meanwhile. */
function tryPinFiles(directory: string): PinnedFile[] | null {
  const listOwnFiles = () => logFilesIn(directory).filter((name) => isOwnName(join('log', name)));
  const fingerprintOf = (names: string[]) =>
    names.map((name) => (name.includes('MANIFEST') ? `${name} ${statSync(join(directory, name)).size}` : name)).join();

  const files: PinnedFile[] = [];
  try {
    const names = listOwnFiles();
    const before = fingerprintOf(names);
    // A body is durable before its reference, so the files of bodies are measured last.
    for (const name of [...names.filter((each) => !hasBodies(each)), ...names.filter(hasBodies)]) {
      const fd = openSync(join(directory, name), 'r');
      files.push({ name, fd, bytes: fstatSync(fd).size });
    }

    return fingerprintOf(listOwnFiles()) === before ? files.splice(0) : null;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw error;
  } finally {
    closeAll(files);
  }
}

async function copyPinnedFiles(files: readonly PinnedFile[], to: string): Promise<string[]> {
  const unreadable = new Set<string>();
  for (const { name, fd, bytes } of files) {
    await mkdir(dirname(join(to, name)), { recursive: true, mode: 0o700 });
    const chunks = readStoredChunks(fd, bytes, () => unreadable.add(name));
    await pipeline(chunks, createWriteStream(join(to, name), { mode: 0o600 }));
  }
  return [...unreadable];
}

function closeAll(files: readonly PinnedFile[]): void {
  for (const { fd } of files) closeSync(fd);
}
