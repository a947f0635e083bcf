// [REC-51] The lock on a node's data folder. A node takes it before it reads any file but its config, and holds it
// until its process ends. So does every command that opens the node's log, or changes a key or a sign-state.
//
// The locks of the sign-state and of the engine are not enough. A node holds neither while it starts, between two
// roles, or while it replaces a damaged log. And a second process judges the log's files before it opens the engine.
//
// The lock is on the folder itself, and not on a file in it. So it needs no free space and no right to write, root
// leaves nothing behind, and no operator can delete it. Every path that leads to the folder leads to the same lock.
// The config's folder would not do, because several nodes may share it.
//
// A process may hold only those two other locks. So the holder of the folder's lock checks once that both are free.
//
// Example: a member starts, and waits for a silent peer before it opens its log. `synod node repair --new-key` finds
// the folder locked, and changes nothing. After a SIGKILL of the member, the same command works at once.

import { closeSync, constants, fstatSync, rmdirSync, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errnoOf } from '../../keys/errors.ts';
import { tryOpenLocked } from '../../keys/file-lock.ts';
import { SlotFile } from '../../keys/guard/slot-file.ts';
import { assertLogNotOpen } from '../../storage/convert.ts';
import { errorMessageOf, StorageError } from '../../storage/errors.ts';
import { syncDirectory } from '../../storage/files.ts';
import type { NodeConfig } from '../config.ts';
import { signStatePathOf } from './node-keys.ts';

export class FolderLock {
  readonly #folder: string;
  readonly #fd: number;
  /** The outermost folder that was created for this lock. */
  readonly #created: string | undefined;

  private constructor(folder: string, fd: number, created: string | undefined) {
    this.#folder = folder;
    this.#fd = fd;
    this.#created = created;
  }

  /** Creates the folder if it is missing. Returns `held` if another lock is on it, even one of this process. */
  static async tryTake(folder: string): Promise<FolderLock | 'held'> {
    const isMissing = statSync(folder, { throwIfNoEntry: false }) === undefined;
    const created = isMissing ? await createMissingFolder(folder) : undefined;
    const fd = await tryOpenLocked(folder, constants.O_RDONLY | constants.O_DIRECTORY);
    if (fd === 'held') return fd;

    const lock = new FolderLock(folder, fd, created);
    if (lock.isInPlace) return lock;
    // The last holder has removed the folder after we opened it.
    closeSync(fd);
    return 'held';
  }

  /** False if the folder was renamed, deleted or unmounted. The lock does not cover what the path leads to now. */
  get isInPlace(): boolean {
    const locked = fstatSync(this.#fd, { bigint: true });
    const named = statSync(this.#folder, { bigint: true, throwIfNoEntry: false });
    return named?.dev === locked.dev && named.ino === locked.ino;
  }

  /** Also removes the folders that `tryTake` has created, if they are empty. The original may still come back. */
  release(): void {
    try {
      const created = this.#created;
      for (let path = this.#folder; created !== undefined && path.startsWith(created); path = dirname(path))
        rmdirSync(path);
    } catch {
      // The folder has content now.
    }
    closeSync(this.#fd);
  }
}

/** Returns the outermost new folder. Undefined if another process was faster. */
async function createMissingFolder(directory: string): Promise<string | undefined> {
  try {
    const created = await mkdir(directory, { recursive: true, mode: 0o700 });
    if (created !== undefined) await syncDirectory(dirname(created));
    return created;
  } catch (error) {
    const reason = `it is missing, so its volume may not be mounted: ${errorMessageOf(error)}`;
    throw new StorageError('storage-not-writable', { directory, reason }, error);
  }
}

/** True if the error says that another process has the node's folder, its log or a sign-state. */
export const isLockedByOther = (error: unknown): boolean =>
  errnoOf(error) === 'storage-locked' || errnoOf(error) === 'guard-locked';

/** @throws StorageError storage-locked, storage-not-writable; GuardError guard-locked, guard-lock-unavailable */
export async function lockDataFolder(config: NodeConfig): Promise<FolderLock> {
  const lock = await FolderLock.tryTake(config.dataDir);
  if (lock === 'held') throw new StorageError('storage-locked', { directory: config.dataDir });

  try {
    await assertNoEarlierReleaseRuns(config);
    return lock;
  } catch (error) {
    lock.release();
    throw error;
  }
}

/** Holds the lock of the node's data folder while `use` runs. @throws what `lockDataFolder` throws */
export async function withFolderLock<Result>(config: NodeConfig, use: () => Promise<Result>): Promise<Result> {
  const lock = await lockDataFolder(config);
  try {
    return await use();
  } finally {
    lock.release();
  }
}

async function assertNoEarlierReleaseRuns(config: NodeConfig): Promise<void> {
  // The code that needs a file reports any other problem with it.
  const rethrowIfLocked = (error: unknown) => (isLockedByOther(error) ? Promise.reject(error) : undefined);

  await assertLogNotOpen(config.logDir).catch(rethrowIfLocked);
  for (const key of new Set([config.key, config.nextKey ?? config.key]))
    await (await SlotFile.open(signStatePathOf(config, key)).catch(rethrowIfLocked))?.file.close();
}
