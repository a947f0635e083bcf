// Code that both disk stores share: directories, translation of engine errors, and waiting for pending calls.

import { mkdir, open, readdir, rename, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { reasonOf, StorageError } from './errors.ts';

/** Creates the directory and its parents, with mode 0700. Throws `storage-not-writable`. */
export async function makeDirectory(directory: string): Promise<void> {
  try {
    const first = await mkdir(directory, { recursive: true, mode: 0o700 });
    // Without a sync, a power loss could remove the directory and the log in it.
    if (first !== undefined) await syncDirectory(dirname(first));
  } catch (error) {
    throw new StorageError('storage-not-writable', { directory, reason: reasonOf(error) }, error);
  }
}

export async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/** The last write that was requested for each file, until it ends. */
const lastWrites = new Map<string, Promise<void>>();

/** Writes a file atomically and durably, with mode 0600. Writes of one file share a draft, so they run in the order of the calls. */
export async function writeWhole(path: string, content: Uint8Array, modified?: Date): Promise<void> {
  const key = resolve(path);
  const run = () => replaceFile(path, content, modified);
  const write = lastWrites.get(key)?.then(run, run) ?? run();
  lastWrites.set(key, write);
  try {
    await write;
  } finally {
    if (lastWrites.get(key) === write) lastWrites.delete(key);
  }
}

async function replaceFile(path: string, content: Uint8Array, modified?: Date): Promise<void> {
  const draft = `${path}.partial`;
  const file = await open(draft, 'w', 0o600);
  try {
    await file.writeFile(content);
    if (modified !== undefined) await file.utimes(new Date(), modified);
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(draft, path);
  await syncDirectory(dirname(path));
}

export async function directoryBytes(directory: string): Promise<number> {
  let total = 0;
  for (const name of await readdir(directory)) {
    // A compaction may delete a file between the listing and the stat.
    const found = await stat(join(directory, name)).catch(() => undefined);
    if (found?.isFile()) total += found.size;
    // A converted log has its engine in a folder. Other folders, such as lost+found, may be unreadable.
    else if (found?.isDirectory()) total += await directoryBytes(join(directory, name)).catch(() => 0);
  }
  return total;
}

/** `lock`: the engine failed at its lock file. */
export function openError(directory: string, error: unknown, lock: boolean): StorageError {
  const reason = reasonOf(error);
  const fields = { directory, reason };
  if (lock) {
    const denied = /permission denied|read-only/i.test(reason);
    return new StorageError(denied ? 'storage-not-writable' : 'storage-locked', fields, error);
  }
  if (/permission denied|read-only file system|no space left/i.test(reason)) {
    return new StorageError('storage-not-writable', fields, error);
  }
  if (/corruption|no such file/i.test(reason)) {
    return new StorageError('storage-damaged', { kind: 'engine', ...fields }, error);
  }
  return new StorageError('storage-open-failed', fields, error);
}

export function readError(error: unknown): StorageError {
  const reason = reasonOf(error);
  // LevelDB's mapped files report a truncated table with the last pattern.
  if (/corruption|no such file|truncated|checksum|\.ldb: invalid argument/i.test(reason)) {
    return new StorageError('storage-damaged', { kind: 'engine', why: reason }, error);
  }
  return new StorageError('storage-read-failed', { reason }, error);
}

export function writeError(error: unknown): StorageError {
  if (error instanceof StorageError) return error;
  return new StorageError('storage-write-failed', { reason: reasonOf(error) }, error);
}

/** The pending calls into an engine. The engine must stay open until they return. */
export class UnderWay {
  readonly #calls = new Set<Promise<unknown>>();
  #closing: Promise<void> | undefined;

  /** Throws `storage-closed`. */
  assertOpen(): void {
    if (this.#closing !== undefined) throw new StorageError('storage-closed');
  }

  async track<T>(work: () => Promise<T>): Promise<T> {
    this.assertOpen();
    const promise = work();
    this.#calls.add(promise);
    try {
      return await promise;
    } finally {
      this.#calls.delete(promise);
    }
  }

  /** Tracks work that is not a single promise, until the returned function is called. */
  begin(): () => void {
    let end = (): void => {};
    const ended = new Promise<void>((resolve) => {
      end = resolve;
    });
    this.#calls.add(ended);
    return () => {
      this.#calls.delete(ended);
      end();
    };
  }

  /** Closes the engine once, after all pending calls. */
  close(closeEngine: () => Promise<void>): Promise<void> {
    this.#closing ??= (async () => {
      while (this.#calls.size > 0) await Promise.allSettled([...this.#calls]);
      await closeEngine();
    })();
    return this.#closing;
  }
}
