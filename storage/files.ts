// Writes files and folders so that a crash leaves the old content or the new, never a mixture. The log, the daemon and
// the commands all use it. The end of the file has what the stores on disk share: the translation of engine errors, and
// the tracking of pending calls.
//
// A file is written as a draft beside it, synced, and renamed. Then its directory is synced, which makes the name
// durable.
//
// A folder cannot be renamed into place, because it may be a mount point. So its draft is a hidden folder inside it,
// and the draft's name is the state:
//   .synod-draft-*   Being written. It does not count, and the next draft deletes it.
//   .synod-next      Complete and synced. The old content is being deleted.
//   .synod-arriving  Complete and synced. Its entries are moving up into the folder.
//   .synod-leaving   No draft: the old content is moving in here, to be kept as .synod-aside-TIME.
//
// The rename that ends the first state is the commit point. Every later step can be repeated, so `finishPendingMoves`
// finishes whatever a crash has interrupted.
//
// Example: a restore is killed after it has moved two of five entries up. `finishPendingMoves` finds .synod-arriving,
// and moves the other three. Until then no reader takes the folder for complete, because config.json arrives last.

import { randomUUID } from 'node:crypto';
import { existsSync, readdirSync, realpathSync } from 'node:fs';
import { lchown, mkdir, open, readdir, rename, rm, rmdir, stat, unlink, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { classifySystemError, isSystemErrorOf, withoutFolders } from '../protocol/base/system-error.ts';
import { errorMessageOf, StorageError } from './errors.ts';

/** Creates the directory and its parents, with mode 0700. Throws `storage-not-writable`. */
export async function makeDirectory(directory: string): Promise<void> {
  try {
    const first = await mkdir(directory, { recursive: true, mode: 0o700 });
    // Without a sync, a power loss could remove the directory and the log in it.
    if (first !== undefined) await syncDirectory(dirname(first));
  } catch (error) {
    throw new StorageError('storage-not-writable', { directory, reason: errorMessageOf(error) }, error);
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

/**
 * Writes a file atomically and durably, with mode 0600.
 * Writes of one file share a draft, so they run in the order of the calls.
 */
export async function writeFileAtomically(
  path: string,
  content: Uint8Array,
  modified?: Date,
  mode = 0o600,
): Promise<void> {
  const key = resolve(path);
  const startWrite = () => replaceFile(path, content, mode, modified);
  const write = lastWrites.get(key)?.then(startWrite, startWrite) ?? startWrite();
  lastWrites.set(key, write);
  try {
    await write;
  } finally {
    if (lastWrites.get(key) === write) lastWrites.delete(key);
  }
}

/** Like `writeFileAtomically`, for a text that is not secret. Follows a symbolic link. */
export const replaceTextFile = (path: string, text: string): Promise<void> =>
  writeFileAtomically(existsSync(path) ? realpathSync(path) : path, Buffer.from(text), undefined, 0o666);

async function replaceFile(path: string, content: Uint8Array, mode: number, modified?: Date): Promise<void> {
  const draft = `${path}.partial`;
  // The draft of a crash may belong to another user.
  await rm(draft, { force: true });

  const file = await open(draft, 'wx', mode);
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

// The one way to fill a folder. The folder itself is never renamed, and nothing is written beside it: it may
// be a mount point or a link, and its parent may be read-only. So the draft is inside the folder, and one rename
// decides that the draft counts.

const HIDDEN_PREFIX = '.synod-';
const DRAFT = `${HIDDEN_PREFIX}draft-`;
/** A complete draft. The old content is being deleted. */
const NEXT = `${HIDDEN_PREFIX}next`;
/** A complete draft. Its entries are moving into the folder. */
const ARRIVING = `${HIDDEN_PREFIX}arriving`;
/** The content is moving into this folder, to be kept. */
const LEAVING = `${HIDDEN_PREFIX}leaving`;
/** Every reader needs one of these, so a folder in which they have not arrived is never taken for complete. */
const arriveLast = ['party.json', 'genesis.json', 'config.json'];

/**
 * Returns the names in a folder, without drafts, content that was set aside, and `lost+found`.
 * A missing folder has none.
 */
export const listFolderContent = (folder: string): string[] =>
  existsSync(folder)
    ? readdirSync(folder).filter((name) => name !== 'lost+found' && !name.startsWith(HIDDEN_PREFIX))
    : [];

/**
 * Fills a missing or empty folder, completely or not at all. Rejects with ENOTEMPTY if it has content.
 * `mode` is for a missing one.
 */
export async function fillFolderAtomically(
  folder: string,
  fill: (draft: string) => Promise<void>,
  mode = 0o700,
): Promise<void> {
  const isNew = !existsSync(folder);
  const draft = await createDraftFolder(folder, mode);
  try {
    // A second process that fills this folder deletes our draft, and `fill` might create a part of it again.
    const witness = join(draft, `${HIDDEN_PREFIX}witness`);
    await writeFile(witness, '');
    await fill(draft);
    await unlink(witness);

    await syncDraft(draft, folder);
    if (listFolderContent(folder).length > 0)
      throw Object.assign(new Error(`${folder} is not empty`), { code: 'ENOTEMPTY', syscall: 'rename', path: folder });
    await rename(draft, join(folder, ARRIVING));
  } catch (error) {
    await rm(draft, { recursive: true, force: true });
    if (isNew) await rmdir(folder).catch(() => undefined);
    throw error;
  }

  await finishPendingMoves(folder);
}

/** Returns an empty draft for the folder, and deletes earlier drafts. Creates the folder if it is missing. */
export async function createDraftFolder(folder: string, mode = 0o700): Promise<string> {
  const first = await mkdir(folder, { recursive: true, mode });
  if (first !== undefined) await syncDirectory(dirname(first));
  await finishPendingMoves(folder);
  await deleteDrafts(folder);

  const draft = join(folder, `${DRAFT}${randomUUID().slice(0, 8)}`);
  await mkdir(draft, { mode: 0o700 });
  return draft;
}

export async function deleteDrafts(folder: string): Promise<void> {
  for (const name of await readdir(folder))
    if (name.startsWith(DRAFT)) await rm(join(folder, name), { recursive: true, force: true });
}

/** Replaces the folder's content by that of a draft from `createDraftFolder`. */
export async function replaceWithDraft(folder: string, draft: string): Promise<void> {
  await syncDraft(draft, folder);
  await rename(draft, join(folder, NEXT));
  await finishPendingMoves(folder);
}

/** Empties the folder. Returns the hidden folder in it that keeps the old content. */
export async function setContentAside(folder: string): Promise<string> {
  await finishPendingMoves(folder);
  await mkdir(join(folder, LEAVING), { mode: 0o700 });
  return finishSettingAside(folder);
}

/** Empties the folder. The hidden folder `kept` in it gets the old content, unless it already has some. */
export async function setContentAsideOnce(folder: string, kept: string): Promise<void> {
  const aside = await setContentAside(folder);
  await (listFolderContent(kept).length === 0 ? rename(aside, kept) : rm(aside, { recursive: true }));
}

/**
 * Completes what a crash has interrupted.
 * Call this before you read a folder whose content is ever replaced or set aside.
 */
export async function finishPendingMoves(folder: string): Promise<void> {
  const next = join(folder, NEXT);
  const arriving = join(folder, ARRIVING);
  if (existsSync(join(folder, LEAVING))) await finishSettingAside(folder);

  if (existsSync(next)) {
    await syncDirectory(folder);
    for (const name of listFolderContent(folder)) await rm(join(folder, name), { recursive: true });
    await syncDirectory(folder);
    await rename(next, arriving);
  }

  if (!existsSync(arriving)) return;
  const names = (await readdir(arriving)).sort((a, b) => arriveLast.indexOf(a) - arriveLast.indexOf(b));
  await moveEntriesDurably(names, arriving, folder);
  await rmdir(arriving);
}

async function finishSettingAside(folder: string): Promise<string> {
  const aside = join(folder, `${HIDDEN_PREFIX}aside-${new Date().toISOString().replaceAll(':', '')}`);
  await moveEntriesDurably(listFolderContent(folder), folder, join(folder, LEAVING));
  await rename(join(folder, LEAVING), aside);
  await syncDirectory(folder);
  return aside;
}

async function moveEntriesDurably(names: readonly string[], from: string, to: string): Promise<void> {
  for (const path of [from, to]) await syncDirectory(path);
  for (const name of names) await rename(join(from, name), join(to, name));
  for (const path of [to, from]) await syncDirectory(path);
}

/** Makes a draft durable. If root wrote it, the folder's owner gets it. */
async function syncDraft(draft: string, folder: string): Promise<void> {
  const { uid, gid } = await stat(folder);
  const syncTree = async (at: string, kind: { isDirectory(): boolean; isFile(): boolean }): Promise<void> => {
    if (kind.isDirectory())
      for (const entry of await readdir(at, { withFileTypes: true })) await syncTree(join(at, entry.name), entry);
    if (process.getuid?.() === 0 && uid !== 0) await lchown(at, uid, gid);
    if (!kind.isDirectory() && !kind.isFile()) return;
    const handle = await open(at, 'r');
    await handle.sync().finally(() => handle.close());
  };

  await syncTree(draft, await stat(draft));
}

/** Returns the size of the files in a directory and below it, except the entry with the name `skipped`. */
export async function directoryBytes(directory: string, skipped?: string): Promise<number> {
  let total = 0;
  for (const name of await readdir(directory)) {
    // Files that are set aside must not count against `retainMiB`.
    if (name.startsWith(HIDDEN_PREFIX) || name === skipped) continue;
    // A compaction may delete a file between the listing and the stat.
    const stats = await stat(join(directory, name)).catch(() => undefined);
    if (stats?.isFile()) total += stats.size;
    // A converted log has its engine in a folder. Other folders, such as lost+found, may be unreadable.
    else if (stats?.isDirectory()) total += await directoryBytes(join(directory, name)).catch(() => 0);
  }
  return total;
}

/** The words of an engine for a damaged file. LevelDB's mapped files report a truncated table with the last pattern. */
const corruptionPattern = /corruption|truncated|checksum|\.(ldb|sst): invalid argument/i;

/** True if the error of a read shows that stored data is wrong or lost. */
const isDataDamaged = (error: unknown): boolean =>
  isSystemErrorOf(error, 'missing', 'unreadable') || corruptionPattern.test(withoutFolders(errorMessageOf(error)));

/** Translates the error of an engine that did not open. `lock` is true if the engine failed at its lock file. */
export function toOpenError(directory: string, error: unknown, lock: boolean): StorageError {
  const fields = { directory, reason: errorMessageOf(error) };
  if (isSystemErrorOf(error, 'denied', 'read-only', 'full'))
    return new StorageError('storage-not-writable', fields, error);

  // If the system names no other cause, another process has the lock.
  if (lock && classifySystemError(error) === undefined) return new StorageError('storage-locked', fields, error);
  if (!lock && isDataDamaged(error)) return new StorageError('storage-damaged', { kind: 'engine', ...fields }, error);
  return new StorageError('storage-open-failed', fields, error);
}

export function toReadError(error: unknown): StorageError {
  const reason = errorMessageOf(error);
  if (isDataDamaged(error)) return new StorageError('storage-damaged', { kind: 'engine', why: reason }, error);
  return new StorageError('storage-read-failed', { reason }, error);
}

export function toWriteError(error: unknown): StorageError {
  if (error instanceof StorageError) return error;

  // After a compaction has met a damaged table, the engine refuses all writes. A failed write or sync is not damage.
  const reason = errorMessageOf(error);
  const cause = withoutFolders(reason);
  const isOfStoredTable = /\.(ldb|sst)\b/.test(cause) && !/\b(appending|f?(data)?sync|closing)\b/i.test(cause);
  if (/corruption/i.test(cause) || (isOfStoredTable && isDataDamaged(error))) return toReadError(error);
  return new StorageError('storage-write-failed', { reason }, error);
}

/** The pending calls into an engine. The engine must stay open until they return. */
export class PendingCalls {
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
