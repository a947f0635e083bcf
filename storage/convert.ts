// [DMG-12] Copies a log into another engine without loading the log's own engine. The copy is built like the repair of
// a damaged log (damage/rebuild.ts), from the engine's files, which are only read. So a RocksDB log can be used on a
// platform that has no binary of RocksDB.
//
// Unlike a repair, a copy may lose nothing: it must have the old head, every block and every promise.
//
// The copy lies in a temporary folder:
//   lock/    an empty LevelDB whose file LOCK is a link to the log's. Both engines lock that file in the same way.
//   files/   links to the log's files, and the index of damage/salvage.ts
//   log/     the new engine, and a link to the log's segments, which belong to neither engine
//
// A command that only reads uses the copy there. daemon/node/log-conversion.ts puts it in the log's place.

import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readdir, rename, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { toHex } from '../crypto/bytes.ts';
import { describeGaps, gapsWithout } from '../protocol/chain/gaps.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import { assertFilesIntact, engineFile, logFilesIn, setLogAside } from './damage/preserve-files.ts';
import { type RebuildContext, restoreDecided, restorePromises } from './damage/rebuild.ts';
import { openSalvage, type Salvage } from './damage/salvage.ts';
import type { Backend, EngineLocation } from './engine-location.ts';
import { StorageError } from './errors.ts';
import { syncDirectory } from './files.ts';
import { checkMeta, keys } from './layout.ts';
import { openClassic } from './leveldb.ts';
import { type LogStore, openLogStore } from './log-store.ts';
import { findEngine, isBackend, openStore, writeBackendFile, writeFormatFile } from './open.ts';
import { SEGMENTS_FOLDER } from './segments/folder.ts';
import { parseFileNames } from './segments/names.ts';

const COPY_PREFIX = '.synod-copy-';

export interface CopyOptions extends Omit<RebuildContext, 'epochs'> {
  readonly backend: Backend;
  /** The positions that the log must have reached, rising. */
  readonly floors: readonly LogPosition[];
  /** The temporary folder is made in this one. */
  readonly parent: string;
  /** Is called before the copy is built, when the copies of killed processes are deleted. Throws if it would not fit. */
  readonly requireRoom?: () => Promise<void>;
}

/** A closed log. */
export interface LogCopy {
  readonly directory: string;
  readonly backend: Backend;
  readonly position: LogPosition;
}

/**
 * Copies the log in `directory`, runs `use`, and deletes the copy. No other process can open the log meanwhile.
 * @throws StorageError: `storage-locked` if the log is in use; `storage-damaged` with the kind `engine` if a file
 * fails its checksum, and with the kind `copy` if the copy would lack anything
 */
export async function withLogCopy<Result>(
  directory: string,
  options: CopyOptions,
  use: (copy: LogCopy) => Promise<Result>,
): Promise<Result> {
  const engine = (await findEngine(directory))!; // the caller has found it
  const folder = await mkdtemp(join(options.parent, COPY_PREFIX));
  let lock: { close(): Promise<void> } | undefined;
  try {
    lock = await lockWithoutEngine(engine, join(folder, 'lock'));
    if (options.parent === directory) await deleteAbandonedCopies(directory, folder);
    await options.requireRoom?.();
    await assertFilesIntact(directory);

    await mkdir(join(folder, 'files'));
    for (const name of logFilesIn(directory).filter((each) => !isOfOtherEngine(directory, engine, each)))
      await symlink(resolve(directory, name), join(folder, 'files', basename(name)));
    await mkdir(join(folder, 'log'));
    await symlink(resolve(directory, SEGMENTS_FOLDER), join(folder, 'log', SEGMENTS_FOLDER));

    const position = await buildCopy(folder, options);
    return await use({ directory: join(folder, 'log'), backend: options.backend, position });
  } finally {
    await lock?.close();
    await rm(folder, { recursive: true, force: true });
  }
}

/** Deletes the copies that killed conversions have left in a log's directory. Call this only with the engine's lock. */
export async function deleteAbandonedCopies(directory: string, ownFolder = ''): Promise<void> {
  for (const name of await readdir(directory))
    if (name.startsWith(COPY_PREFIX) && name !== basename(ownFolder))
      await rm(join(directory, name), { recursive: true, force: true });
}

/** Changes nothing in the log, which may be damaged. @throws StorageError `storage-locked` if a process has it open */
export async function assertLogNotOpen(directory: string): Promise<void> {
  // The mark that names the engine may be damaged, so try each folder that an engine can have.
  const converted = (await readdir(directory).catch(() => [])).filter(isBackend);
  for (const name of ['.', ...converted]) await assertEngineNotOpen(directory, join(directory, name));
}

async function assertEngineNotOpen(directory: string, engineFolder: string): Promise<void> {
  if (!existsSync(join(engineFolder, 'LOCK'))) return;

  // A repair must also work if the folder for temporary files is read-only or full.
  const folder = await mkdtemp(join(tmpdir(), COPY_PREFIX)).catch(() => mkdtemp(join(directory, COPY_PREFIX)));
  try {
    await (await lockWithoutEngine({ folder: engineFolder }, join(folder, 'lock')))?.close();
  } catch (error) {
    // The command that uses the log reports any other problem.
    if (error instanceof StorageError && error.code === 'storage-locked') throw error;
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** Takes the lock that the engine would take. A log without the file has never been opened in this place. */
async function lockWithoutEngine({ folder: engineFolder }: Pick<EngineLocation, 'folder'>, folder: string) {
  const file = resolve(engineFolder, 'LOCK');
  if (!existsSync(file)) return undefined;

  await mkdir(folder);
  await symlink(file, join(folder, 'LOCK'));
  return openClassic(folder).catch((error) =>
    Promise.reject(error.code === 'storage-locked' ? new StorageError(error.code, { directory: engineFolder }) : error),
  );
}

/** True for a file that an interrupted conversion of release 0.5 has left. `path` is relative to the directory. */
function isOfOtherEngine(directory: string, { folder }: EngineLocation, path: string): boolean {
  const [name = ''] = path.split('/');
  return isBackend(name) ? join(directory, name) !== folder : folder !== directory && engineFile.test(name);
}

/** Returns the position of the new log. */
async function buildCopy(folder: string, options: CopyOptions): Promise<LogPosition> {
  const { crypto, genesis, backend } = options;
  const chain = { sha256: crypto.sha256, chainId: genesis.chainId };
  const salvage = await openSalvage(join(folder, 'files'), chain);
  try {
    for (const { value } of await salvage.readRecords(keys.meta)) checkMeta(value, chain.chainId, toHex);

    // Without files of bodies, one rename can move the whole engine.
    const kv = await openStore(join(folder, 'log'), { backend, bulkBytesMin: Number.POSITIVE_INFINITY });
    let log: LogStore | undefined;
    try {
      ({ log } = await openLogStore(kv, { ...chain, floor: null, retainBlocks: 'all', keepsSegments: true }));
      const notes = parseFileNames((await kv.segments?.list()) ?? [], 'pruned');
      await restoreEverything(log, salvage, options, notes.at(-1)?.to ?? 0);
      return log.position;
    } finally {
      await (log ?? kv).close();
    }
  } finally {
    await salvage.close();
  }
}

/**
 * Gives the log all blocks and promises of the salvage. Throws if one is missing.
 * @param prunedOffline the last height that was deleted while the engine was closed (SEG-6), or 0
 */
async function restoreEverything(
  log: LogStore,
  salvage: Salvage,
  options: CopyOptions,
  prunedOffline: number,
): Promise<void> {
  const lossError = (why: string) => new StorageError('storage-damaged', { kind: 'copy', why });
  await salvage.assertJournalHasFloor(options.floors[0]);
  const floors = options.floors.length > 0 ? options.floors : await salvage.readLastPosition();
  // Each recovery leaves a checkpoint, so none lies among the blocks that are applied here.
  await restoreDecided(log, salvage, { ...options, epochs: { recoveredAt: () => null } });
  // Nothing was ever written.
  if (floors.length === 0 && log.position.sequence === 0) return;

  const last = await salvage.readLastJournalEntry(floors);
  if (last === null) throw lossError('the last writes are missing');
  if (log.head !== last.head) throw lossError(`it ends at block ${log.head}, and not at ${last.head}`);

  const { lowest, gaps } = await salvage.readExtent();
  const pruned = { from: 0, to: Math.max(lowest - 1, prunedOffline) };
  const lost = [pruned, ...gaps].reduce(gapsWithout, log.gaps);
  if (lost.length > 0) throw lossError(describeGaps(lost));

  if ((await restorePromises(log, salvage, floors)) !== 'taken') throw lossError('an undecided record is missing');
}

/**
 * Puts a copy in the place of its log. Returns the folder that now has the old files.
 * After a crash, those files are what a repair needs (DMG-3).
 */
export async function replaceLogWithCopy(directory: string, copy: LogCopy): Promise<string> {
  const old = (await findEngine(directory))!; // it was copied
  for (const name of await readdir(directory))
    if (isOfOtherEngine(directory, old, name)) await rm(join(directory, name), { recursive: true });

  for (const name of [SEGMENTS_FOLDER, 'BACKEND', 'FORMAT']) await rm(join(copy.directory, name));
  await syncDirectory(copy.directory);

  const aside = await setLogAside(directory);
  const engine = { backend: copy.backend, folder: join(directory, copy.backend) };
  await writeFormatFile(directory);
  await rename(copy.directory, engine.folder);
  await writeBackendFile(directory, engine);
  return aside;
}
