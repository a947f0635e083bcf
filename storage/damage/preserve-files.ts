// [DMG-4] Keeps the files of a log that turns out to be damaged.
//
// The problem. The log notices damage only after its engine has opened. By then the engine has deleted the write-ahead
// log that it could read only in part, and every table that a truncated manifest no longer names. So each file gets a
// second name (a hard link) before the engine opens. That takes no space and almost no time.
//
// The names are in hidden folders of the log's directory, which may be a mount point:
//   .synod-opening        The second names. They go when the log has passed its checks. The empty folder stays for a
//                         while, so that the next start knows if this process has ended early.
//   .synod-damaged-TIME   The same folder, after the log has failed its checks. salvage.ts reads it.
//
// The segments need no engine, and stay in their place. So does a file with a name that no log has, because the hidden
// folders are deleted later.

import { existsSync, readdirSync } from 'node:fs';
import { link, mkdir, rename, rm, rmdir } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { StorageError } from '../errors.ts';
import { listFolderContent, syncDirectory } from '../files.ts';
import { findEngine, isBackend } from '../open.ts';
import { checkBeforeOpening, checkTables } from './check-files.ts';

const DAMAGED = '.synod-damaged-';
const ignoredFiles = /^(LOCK|LOG(\.old.*)?)$/;

const openingFolderOf = (directory: string): string => join(directory, '.synod-opening');

export const engineFile =
  /^(CURRENT|IDENTITY|LOCK|LOG(\.old(\.\d+)?)?|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|\d+\.(log|sst|ldb|dbtmp))$/;
const storeFile = /^((FORMAT|BACKEND)(\.partial)?|bodies-\d+)$/;

/** Returns the paths of all files that the log has written, except its segments. */
const listOwnFiles = (directory: string): string[] =>
  listFolderContent(directory)
    .flatMap((name) => (isBackend(name) ? readdirSync(join(directory, name)).map((each) => join(name, each)) : name))
    .filter((name) => engineFile.test(basename(name)) || storeFile.test(name));

/** Returns the paths of the files that hold a log's content except its segments, relative to its directory. */
export const logFilesIn = (directory: string): string[] =>
  listOwnFiles(directory)
    .filter((name) => !ignoredFiles.test(basename(name)))
    .sort();

/** Checks the tables of a log that is not open. @throws StorageError */
export async function assertTablesIntact(directory: string): Promise<void> {
  const steps = checkTables((await findEngine(directory))?.folder ?? directory);
  let step = await steps.next();
  while (!step.done) step = await steps.next();
  if (step.value !== null) throw new StorageError('storage-damaged', { kind: 'engine', why: step.value });
}

/** Checks the write-ahead log, the manifest and the tables of a log that is not open. @throws StorageError */
export async function assertFilesIntact(directory: string, { skipsTables } = { skipsTables: false }): Promise<void> {
  const engine = await findEngine(directory);
  const why = engine === undefined ? null : await checkBeforeOpening(engine);
  if (why !== null) throw new StorageError('storage-damaged', { kind: 'engine', why });
  if (!skipsTables) await assertTablesIntact(directory);
}

/**
 * Call this before the engine opens. LevelDB may abort the process on a damaged table, at every start. So if the log
 * `isSuspect`, or the last process has ended early, the tables are checked first.
 * Returns false if an earlier call has not been released. @throws StorageError
 */
export async function checkAndHardLinkFiles(directory: string, isSuspect: boolean): Promise<boolean> {
  const engine = existsSync(directory) ? await findEngine(directory) : undefined;
  if (engine === undefined) return true;

  await assertFilesIntact(directory, { skipsTables: !isSuspect && !existsSync(openingFolderOf(directory)) });

  const isFirst = listFolderContent(openingFolderOf(directory)).length === 0;
  // If the directory is not writable, the engine reports that.
  await hardLinkLogFiles(directory).catch(() => undefined);
  return isFirst;
}

async function hardLinkLogFiles(directory: string): Promise<void> {
  await mkdir(openingFolderOf(directory), { recursive: true, mode: 0o700 });
  // An earlier start may have made the name, and some file systems have no links.
  for (const name of logFilesIn(directory))
    await link(join(directory, name), join(openingFolderOf(directory), basename(name))).catch(() => undefined);
}

/** Removes the second names. If the engine `isStable`, the next start need not check the tables. */
export async function removeHardLinks(directory: string, isStable: boolean): Promise<void> {
  const folder = openingFolderOf(directory);
  for (const name of isStable ? ['.'] : listFolderContent(folder))
    await rm(join(folder, name), { recursive: true, force: true });
}

/**
 * Sets the files of a closed log aside, and leaves its segments. Returns their new folder.
 * After a crash, the call can be repeated.
 */
export async function setLogAside(directory: string): Promise<string> {
  const time = new Date().toISOString().replaceAll(':', '');
  const aside = join(directory, `${DAMAGED}${time}`);
  await hardLinkLogFiles(directory);
  await rename(openingFolderOf(directory), aside);

  for (const name of logFilesIn(directory))
    if (!existsSync(join(aside, basename(name)))) await rename(join(directory, name), join(aside, basename(name)));
  for (const folder of [aside, directory]) await syncDirectory(folder);

  for (const name of listOwnFiles(directory)) await rm(join(directory, name), { recursive: true });
  // The name of an engine's folder must become free, even if somebody has put other files into that folder.
  for (const name of listFolderContent(directory).filter(isBackend))
    await rmdir(join(directory, name)).catch(() =>
      rename(join(directory, name), join(directory, `${name}.aside-${time}`)),
    );
  return aside;
}

/** Returns the folders that `setLogAside` has made, the newest first. */
export const listDamagedCopies = (directory: string): string[] =>
  (existsSync(directory) ? readdirSync(directory) : [])
    .filter((name) => name.startsWith(DAMAGED))
    .map((name) => join(directory, name))
    .sort()
    .reverse();
