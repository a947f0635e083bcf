// Opens a log's directory with the right engine. A new directory gets RocksDB if its tested binary loads
// (rocks-binary.ts), and LevelDB otherwise. Only convert.ts changes the engine later.
//
// The two engines name their files alike, so each would take the other's files for its own, and corrupt them. An engine
// also rewrites files as soon as it opens. So two small files are read before any engine starts: BACKEND names the
// engine, and FORMAT the log's format. Both are durable before a new engine writes its first file.

import { existsSync } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { wrapWithBodyFiles } from './bulk.ts';
import type { Backend, EngineLocation } from './engine-location.ts';
import { errorMessageOf, StorageError } from './errors.ts';
import { makeDirectory, writeFileAtomically } from './files.ts';
import type { KeyValueStore } from './kv.ts';
import { checkFormat, FORMAT_VERSION } from './layout.ts';
import { openClassic } from './leveldb.ts';
import { openRocks } from './rocks.ts';
import { tryLoadRocks } from './rocks-binary.ts';
import { readStoredFile } from './stored-file.ts';

export interface StoreOptions {
  /** The engine for a new directory. If an existing directory has another engine, opening fails. */
  readonly backend?: Backend;
  /** Gets a sentence with the reason, if a new directory gets LevelDB because RocksDB is not available. */
  readonly onFallback?: (warning: string) => void;
  /** Bodies go to separate files if one write batch has this many bytes of them (bulk.ts). Default: 2 MiB. */
  readonly bulkBytesMin?: number;
}

/** The file that names the engine. A slash after the name says that the engine has its own folder. */
const BACKEND_FILE = 'BACKEND';

/**
 * The file that names the log's format.
 * An engine rewrites files when it opens, so the number inside the log comes too late.
 */
const FORMAT = 'FORMAT';

/**
 * Opens or creates the directory, mode 0700. Throws `storage-backend-unavailable` if this Node cannot load the
 * directory's engine. Also throws the engine's own errors.
 */
export async function openStore(directory: string, options: StoreOptions = {}): Promise<KeyValueStore> {
  await makeDirectory(directory);
  const position = await findEngine(directory);
  const existingBackend = position?.backend;
  const { backend } = options;
  if (existingBackend !== undefined && backend !== undefined && backend !== existingBackend)
    throw new StorageError('storage-open-failed', {
      directory,
      reason: `it was made by ${existingBackend}, not by ${backend}`,
    });

  const chosen = existingBackend ?? backend ?? (await chooseDefaultBackend(options));
  await assertBackendAvailable(directory, chosen);
  const wanted = position ?? { backend: chosen, folder: directory };
  const raiseFormat = () => writeFormatFile(directory);

  if (position === undefined) await raiseFormat();
  // The mark is written before the engine starts, so that not even a power cut leaves files of an unknown engine.
  if (!(await listDirectory(directory)).includes(BACKEND_FILE)) await writeBackendFile(directory, wanted);

  const engine = await openEngine(wanted);
  return Object.assign(await wrapWithBodyFiles({ engine, directory, bytesMin: options.bulkBytesMin }), { raiseFormat });
}

const openEngine = ({ backend, folder }: EngineLocation): Promise<KeyValueStore> =>
  backend === 'rocksdb' ? openRocks(folder) : openClassic(folder);

/**
 * Returns undefined if the directory has no engine yet.
 * Throws `storage-damaged` if its mark and its files contradict each other.
 */
export async function findEngine(directory: string): Promise<EngineLocation | undefined> {
  const damageError = (why: string) => new StorageError('storage-damaged', { kind: 'engine', directory, why });
  const names = await listDirectory(directory);
  if (names.includes(FORMAT)) await checkFormatFile(directory);

  if (!names.includes(BACKEND_FILE)) {
    if (names.some(isBackend)) throw damageError(`${BACKEND_FILE} is missing`);
    // RocksDB's directory has IDENTITY from its beginning on.
    const backend =
      detectBackend(names) ?? (names.some((name) => /^MANIFEST-/.test(name)) ? 'classic-level' : undefined);
    return backend && { backend, folder: directory };
  }

  const text = (await readText(directory, BACKEND_FILE)).trim();
  const markDescription = `${BACKEND_FILE} ${text.includes('\0') ? 'is unreadable' : `says ${JSON.stringify(text.slice(0, 40))}`}`;
  const backend = text.replace(/\/$/, '');
  if (!isBackend(backend)) throw damageError(markDescription);
  if (backend !== text && !names.includes(backend)) throw damageError(`${markDescription}, and that folder is missing`);

  const folder = backend === text ? directory : join(directory, backend);
  const files = await listDirectory(folder);
  // Without this file, an engine would begin a new database, and delete the tables.
  if (!files.includes('CURRENT') && files.some((name) => /\.(ldb|sst)$/.test(name)))
    throw damageError('CURRENT is missing');

  const byFiles = detectBackend(files);
  if (byFiles !== undefined && byFiles !== backend) throw damageError(`${markDescription}, the files ${byFiles}`);
  return { backend, folder };
}

/**
 * Refuses a log of another format before any file is changed.
 * Opening a database replays and rewrites its files, so the format is also in a plain file.
 * The number stands twice, so that a flipped bit does not pass for another format. If the file is damaged, the log's
 * meta record decides.
 */
async function checkFormatFile(directory: string): Promise<void> {
  const match = /^(\d+)( \1)?\n$/.exec(await readText(directory, FORMAT));
  if (match !== null) checkFormat(Number(match[1]));
}

export const isBackend = (name: string): name is Backend => name === 'rocksdb' || name === 'classic-level';

const listDirectory = (directory: string): Promise<string[]> => withStorageError(directory, () => readdir(directory));

/** Identifies the engine by file names that only it uses. Returns undefined if there is no such file. */
function detectBackend(names: readonly string[]): Backend | undefined {
  if (names.some((name) => /^(OPTIONS-\d+|IDENTITY|\d+\.sst)$/.test(name))) return 'rocksdb';
  return names.some((name) => /^\d+\.ldb$/.test(name)) ? 'classic-level' : undefined;
}

/** Names the directory's engine, atomically and durably. */
export async function writeBackendFile(directory: string, { backend, folder }: EngineLocation): Promise<void> {
  await writeLine(directory, BACKEND_FILE, `${backend}${folder === directory ? '' : '/'}`);
}

/** Names this version's format, atomically and durably. */
export const writeFormatFile = (directory: string): Promise<void> =>
  writeLine(directory, FORMAT, `${FORMAT_VERSION} ${FORMAT_VERSION}`);

const readText = (directory: string, name: string): Promise<string> =>
  withStorageError(directory, async () => String((await readStoredFile(join(directory, name))).bytes));

const writeLine = (directory: string, name: string, line: string): Promise<void> =>
  withStorageError(directory, () => writeFileAtomically(join(directory, name), Buffer.from(`${line}\n`)));

async function withStorageError<T>(directory: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw new StorageError('storage-not-writable', { directory, reason: errorMessageOf(error) }, error);
  }
}

/** Returns the engine for a new log. */
export async function chooseDefaultBackend({ onFallback }: StoreOptions = {}): Promise<Backend> {
  const reason = await tryLoadRocks({ testedOnly: true });
  if (reason === undefined) return 'rocksdb';

  onFallback?.(`the new log uses LevelDB, and not RocksDB: ${reason}`);
  return 'classic-level';
}

/** Returns why this Node cannot load the engine of a log. Undefined if it can, or if the engine is not known. */
export async function findUnavailableEngine(directory: string): Promise<string | undefined> {
  // `openStore` reports a damaged mark.
  const engine = existsSync(directory) ? await findEngine(directory).catch(() => undefined) : undefined;
  return engine?.backend === 'rocksdb' ? tryLoadRocks({ testedOnly: false }) : undefined;
}

/** Throws `storage-backend-unavailable` if this Node cannot load the engine. */
export async function assertBackendAvailable(directory: string, backend: Backend): Promise<void> {
  const reason = backend === 'rocksdb' ? await tryLoadRocks({ testedOnly: false }) : undefined;
  if (reason !== undefined) throw new StorageError('storage-backend-unavailable', { backend, directory, reason });
}
