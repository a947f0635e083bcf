// Reads and validates the folder of a backup, for `backup`, `restore` and the `app` commands. backup.ts explains what a
// backup holds.
//
// The manifest, data/backup.json, lists all files, and the SHA-256 of their content. It detects damage and edits, but
// not forgery, because nobody signs it (backup-app.ts). A changed file is refused, unless it belongs to the log, which
// has checksums of its own and loses only the damaged blocks (lost-blocks.ts).
//
// `openBackup` demands that every sign-state is in quarantine, so a plain copy of a node's directory is refused: it
// could vote twice. Nothing here writes into a finished backup, or takes a lock in it (REC-40).

import { createHash, type Hash } from 'node:crypto';
import { existsSync, lstatSync, realpathSync, statSync } from 'node:fs';
import { isAbsolute, join, relative, resolve, sep } from 'node:path';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { dataPaths, fileBytesMax } from '../../daemon/config.ts';
import { CERTIFIED_FILE } from '../../hosting/execution/certified.ts';
import type { SavedState } from '../../hosting/execution/saved-state.ts';
import { inspectUnusedSignState } from '../../keys/guard/sign-state-file.ts';
import { isAuxiliaryAt, isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import { describeGaps, type Gap, gapsWithout, lowestContiguousHeight, withGap } from '../../protocol/chain/gaps.ts';
import { type Genesis, NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import { listFolderContent } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { fileNameOf, overlaps, parseFileNames } from '../../storage/segments/names.ts';
import { streamStoredFile } from '../../storage/stored-file.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { InputError, parseJsonText, readJsonFile, readTextFile, tryReadJsonFile } from '../shared/input-files.ts';
import { loadNodeConfigAsOwner } from '../shared/network.ts';
import { CONFIG_FILE, DATA_DIRECTORY, GENESIS_FILE, REPLICA_KEY_FILE, SCHEMA_FILE } from '../shared/network-files.ts';
import { loadNodeFiles, type NodeFiles } from '../shared/node-files.ts';
import { printNotice, quoteWord } from '../shared/output.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';
import { readKeptPartyFiles } from '../shared/party-record.ts';
import { isOwnName, listBackupEntries, notABackupError } from './backup-files.ts';
import { type BackupSegment, hashFile, segmentListSchema, segmentPath } from './backup-segments.ts';
import { describeLostBlocks, isSegmentDamaged, type SalvagedLog } from './lost-blocks.ts';

/** In a backup's folder `data`, which holds no secret. */
export const MANIFEST_FILE = 'backup.json';
export const STATE_FOLDER = 'app';

/** Enough for a million segments. */
const MANIFEST_BYTES_MAX = 1 << 28;
/** The entries of `data` that another member takes from a backup. */
const HISTORY = ['log', STATE_FOLDER, 'epochs', CERTIFIED_FILE];

/** A notice names at most this many foreign files. */
const NAMED_FILES_MAX = 10;

const rangesSchema = z.array(z.object({ from: z.int(), to: z.int() })).readonly();

const manifestSchema = z.object({
  chainId: z.string(),
  member: z.string().regex(NAME_PATTERN),
  /** Null without a log. `time` is that of the last block, and the `gaps` lie below `from`. */
  log: z
    .object({
      from: z.int(),
      to: z.int(),
      time: z.int().min(0).max(8e15).nullable(),
      gaps: rangesSchema,
      /** The first block, sound or lost. Absent up to release 0.5.1. */
      lowest: z.int().optional(),
      /** The blocks that damage has taken. They lie in the gaps, or above `to`. Absent up to release 0.5.1. */
      lost: rangesSchema.optional(),
    })
    .nullable(),
  /** Absent in a backup of release 0.4, or without a log. */
  segments: segmentListSchema.optional(),
  /** All files but the manifest and the segments, relative to `data`. Absent up to release 0.5.1. */
  files: z.array(z.string()).optional(),
  /** By path, relative to `data`. The hash of `log` leaves the segments out. */
  sha256: z.record(z.string().regex(/^(\.\.\/)?\w[\w.-]*$/), z.string()),
});
export type Manifest = z.output<typeof manifestSchema>;
export type BackedUpLog = NonNullable<Manifest['log']>;

export const hasManifest = (data: string): boolean => existsSync(join(data, MANIFEST_FILE));

/** Returns null if the file is missing or damaged. */
export function readManifest(data: string): Manifest | null {
  const file = join(data, MANIFEST_FILE);
  const isFile = hasManifest(data) && lstatSync(file).isFile();
  return (isFile && tryReadJsonFile(file, manifestSchema, MANIFEST_BYTES_MAX)) || null;
}

/** @throws CommandError backup-damaged, which says what is wrong with the manifest */
function requireManifest(data: string): Manifest {
  const file = join(data, MANIFEST_FILE);
  if (!hasManifest(data) || !lstatSync(file).isFile()) throw backupDamagedError(file);
  return readJsonFile(file, manifestSchema, MANIFEST_BYTES_MAX, (problem) => backupDamagedError(file, problem));
}

/** Returns the paths of the files that the manifest names, and its own. */
export function listManifestFiles({ files = [], segments }: Manifest): Set<string> {
  const ranges = parseFileNames((segments?.files ?? []).map((file) => fileNameOf(file)));
  return new Set([MANIFEST_FILE, ...files, ...ranges.map((file) => segmentPath('log', file))]);
}

/** Writes the manifest, with a hash for each of these files and folders. */
export async function writeManifest(data: string, manifest: Omit<Manifest, 'sha256'>, paths: readonly string[]) {
  const sha256: Manifest['sha256'] = {};
  for (const path of paths) if (existsSync(join(data, path))) sha256[path] = await hashFileTree(data, path);
  await saveManifest(data, { ...manifest, sha256 });
}

export const encodeBackupJson = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

const saveManifest = (data: string, manifest: Manifest): Promise<void> =>
  updateFile(join(data, MANIFEST_FILE), encodeBackupJson(manifest), PRIVATE);

/** Records that the sound segments of a new backup have passed `--check`. */
export async function markSegmentsProved(data: string): Promise<void> {
  const manifest = requireManifest(data);
  for (const file of manifest.segments?.files ?? []) file.isProved = !file.isDamaged;
  await saveManifest(data, manifest);
}

async function hashFileTree(data: string, root: string, isHashed = isOwnName): Promise<string> {
  const addToHash = async (hash: Hash, path: string): Promise<Hash> => {
    if (path === join(root, SEGMENTS_FOLDER) || !isHashed(path)) return hash;
    hash.update(`${relative(root, path)}\n`);
    if (lstatSync(join(data, path)).isDirectory())
      for (const name of listFolderContent(join(data, path)).sort()) await addToHash(hash, join(path, name));
    else for await (const chunk of streamStoredFile(join(data, path))) hash.update(chunk);
    return hash;
  };
  return (await addToHash(createHash('sha256'), root)).digest('hex');
}

/** The files of a backup's log that are missing, or do not have their hashes. */
export interface LogChanges {
  readonly isEngineChanged: boolean;
  readonly segments: readonly BackupSegment[];
}

export const NO_CHANGES: LogChanges = { isEngineChanged: false, segments: [] };

/**
 * [REC-40] Checks the files of a backup against its manifest, and reports foreign files. `withKeys` includes the files
 * beside `data`. A caller that uses the log must pass the result to `listLostBlocksOfBackup`.
 * @throws CommandError backup-damaged
 */
export async function verifyBackupFiles(data: string, { withKeys }: { withKeys: boolean }): Promise<LogChanges> {
  const { own, foreign } = listBackupEntries(data, { withKeys });
  if (foreign.length > 0) reportForeignFiles(foreign.map((path) => join(data, path)));

  const manifest = requireManifest(data);
  const unlisted = findUnlistedFile(manifest, own);
  if (unlisted !== undefined) throw unlistedFileError(join(data, unlisted));

  // Some files say something by their names alone, such as the revocation of a token.
  const missing = manifest.files?.find((path) => !path.startsWith('log/') && !existsSync(join(data, path)));
  if (withKeys && missing !== undefined) throw backupDamagedError(join(data, missing));

  // The party files have no hash. Reading them verifies their signatures, and reports damage.
  if (withKeys) readKeptPartyFiles(join(data, '..', GENESIS_FILE));

  let isEngineChanged = false;
  for (const path of Object.keys(manifest.sha256)) {
    const isUsed = withKeys || HISTORY.includes(path);
    if (!isUsed || (await hasListedHash(data, manifest, path)) || isReformattedConfig(data, manifest, path)) continue;
    assertNotResaved(data, manifest, path);
    // Without a list of the files, damage cannot be told from an added file.
    if (path !== 'log' || manifest.files === undefined) throw backupDamagedError(join(data, path));
    isEngineChanged = true;
  }

  const segments: BackupSegment[] = [];
  for (const file of manifest.segments?.files ?? [])
    if ((await hashFile(segmentPath(join(data, 'log'), file))) !== file.sha256) segments.push(file);
  return { isEngineChanged, segments };
}

function reportForeignFiles(paths: readonly string[]): void {
  const named = paths.slice(0, NAMED_FILES_MAX).map((path) => printableUpTo(1_000)(path));
  const more = paths.length > named.length ? ` and ${paths.length - named.length} more` : '';
  printNotice(`ignored, because \`synod backup\` writes no such file: ${named.join(', ')}${more}`);
}

/** A node takes a segment or a token over by its name alone, so the backup must have none that nobody has checked. */
function findUnlistedFile(manifest: Manifest, own: readonly string[]): string | undefined {
  const { files } = manifest;
  const listed = listManifestFiles(manifest);
  const mayBeInOlderBackup = (path: string) => !/^(log\/segments\/(?!.*\.pruned$)|tokens\/(?!revoked\.))/.test(path);
  return own.find((path) => !listed.has(path) && (files !== undefined || !mayBeInOlderBackup(path)));
}

/** True if the file or folder is as the manifest says. */
export async function hasListedHash(data: string, { sha256, files }: Manifest, path: string): Promise<boolean> {
  const matches = async (isHashed: typeof isOwnName) =>
    path in sha256 && sha256[path] === (await hashFileTree(data, path, isHashed).catch(ignoreLostFile));
  // Up to release 0.5.1, a backup also copied and hashed the foreign files in the node's log.
  return (await matches(isOwnName)) || (files === undefined && (await matches(() => true)));
}

/** True if the file's text has the listed hash, without a byte order mark, with LF, and after `restoreLayout`. */
function hasListedText(data: string, { sha256 }: Manifest, path: string, restoreLayout = (text: string) => text) {
  const file = join(data, path);
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) return false;
  try {
    const text = restoreLayout(readTextFile(file, fileBytesMax));
    return sha256[path] === createHash('sha256').update(`\n${text}`).digest('hex');
  } catch (error) {
    if (error instanceof InputError || isSystemErrorOf(error, 'unreadable')) return false;
    throw error;
  }
}

/** True if an editor has saved the config or its schema, and has changed no value. */
const isReformattedConfig = (data: string, manifest: Manifest, path: string): boolean =>
  [CONFIG_FILE, SCHEMA_FILE].some((name) => path === `../${name}`) &&
  hasListedText(data, manifest, path, (text) => encodeBackupJson(parseJsonText(text, path)));

/** Throws if a file that lacks its listed hash has only got another encoding or other line ends. */
function assertNotResaved(data: string, manifest: Manifest, path: string): void {
  if (!hasListedText(data, manifest, path)) return;
  throw new CommandError({
    code: 'backup-damaged',
    sentence: `${join(data, path)} was saved with a byte order mark, CR LF or UTF-16, but its bytes must stay the same`,
    remedy: 'Copy the backup again in binary mode, or save that file as UTF-8 with LF and without a byte order mark.',
  });
}

const ignoreLostFile = (error: unknown) =>
  isSystemErrorOf(error, 'missing', 'unreadable') ? null : Promise.reject(error);

/**
 * [DMG-13] Returns the blocks that were lost before the backup or since, and reports the changed files.
 * @throws CommandError backup-damaged if a changed file has no damage. Then the manifest is damaged, or the file was
 * replaced.
 */
export function listLostBlocksOfBackup(data: string, changes: LogChanges, salvaged: SalvagedLog): readonly Gap[] {
  const { to, lost: listed = [] } = readManifest(data)!.log!; // a backup without a log has no changes
  const { log, findings } = salvaged;
  const reportChange = (path: string, isDamaged: boolean) => {
    if (!isDamaged) throw backupDamagedError(path);
    printNotice(`${backupDamagedError(path).message}; its sound blocks are used [backup-damaged]`);
  };

  const hasDamagedEngine = log.head < to || findings.some(({ fields }) => fields.kind !== 'segment');
  if (changes.isEngineChanged) reportChange(join(data, 'log'), hasDamagedEngine);
  for (const file of changes.segments)
    reportChange(
      segmentPath(join(data, 'log'), file),
      isSegmentDamaged(file, findings) || overlaps(salvaged.lost, file),
    );

  const cutOff = log.head < to ? [{ from: log.head + 1, to }] : [];
  return [...salvaged.lost, ...cutOff].reduce(withGap, listed);
}

/**
 * Returns the backups that `--keep` has written into a folder, the oldest first.
 * Numbers order them, since a clock may be wrong.
 */
export const listNumberedBackups = (folder: string): string[] =>
  listFolderContent(folder)
    .filter(isNumberedBackup)
    .sort()
    .map((name) => resolve(folder, name));

/** True for a backup that was completed, even if it is damaged by now. The config is the last file to arrive. */
export const looksLikeBackup = (path: string): boolean =>
  existsSync(join(path, CONFIG_FILE)) &&
  (hasManifest(join(path, DATA_DIRECTORY)) || existsSync(join(path, REPLICA_KEY_FILE)));

/** Returns the newest complete backup in the folder, or the folder itself if it has none. */
export const findNewestBackup = (folder: string): string =>
  listNumberedBackups(folder).findLast(looksLikeBackup) ?? resolve(folder);

/** Like `findNewestBackup`, but throws if several nodes share the folder, because the newest may be another's. */
export function chooseBackup(folder: string): string {
  const newestByNode = new Map<string, string>();
  for (const path of listNumberedBackups(folder).filter(looksLikeBackup)) {
    const manifest = readManifest(join(path, DATA_DIRECTORY));
    if (manifest !== null) newestByNode.set(`${manifest.member} of the chain ${manifest.chainId}`, path);
  }
  if (newestByNode.size <= 1) return findNewestBackup(folder);

  throw usageError(`which backup? ${folder} has those of several nodes`, [
    'Give one of the newest:',
    ...[...newestByNode].map(([node, path]) => `${quoteWord(path)} for ${node}`),
  ]);
}

export const isNumberedBackup = (path: string): boolean => /(^|\/)backup-\d{6}$/.test(path);

/** Returns the folder `data` of the backup at this path, which may also be that folder itself. */
export function findBackupData(path: string): string {
  const inner = join(findNewestBackup(path), DATA_DIRECTORY);
  return existsSync(inner) ? inner : resolve(path);
}

/**
 * [REC-7] Returns the files of a backup. Throws unless the directory is self-contained, and each key's sign-state is
 * in quarantine.
 */
export async function openBackup(from: string, loadNodeConfig = loadNodeConfigAsOwner): Promise<NodeFiles> {
  const data = join(from, DATA_DIRECTORY);
  const manifest = readManifest(data);
  if (manifest !== null) {
    // Refuse links and pipes before any file is opened.
    listBackupEntries(data, { withKeys: true });
    // Other bytes of the genesis document are another chain, and a later error would blame the sign-state.
    const path = `../${GENESIS_FILE}`;
    if (!(await hasListedHash(data, manifest, path))) assertNotResaved(data, manifest, path);
  }

  const files = await loadNodeFiles(join(from, CONFIG_FILE), loadNodeConfig);
  const { config, keys } = files;
  const named = [config.genesis, config.key, config.nextKey ?? config.key];
  for (const path of [...named, config.dataDir])
    if (!isInsideDirectory(from, path)) throw notABackupError(`it names ${path}, which is not in it`);

  for (const { signState, owner } of keys) {
    const summary = isInsideDirectory(from, signState) ? await inspectUnusedSignState(signState, owner) : undefined;
    if (summary === undefined) throw notABackupError(`${signState} is missing`);
    if (!summary.quarantined)
      throw notABackupError(`${signState} is not from a backup: it may be older than what the key has signed`);
  }

  // The listing refuses links. A restore copies only own files, so the config must need no other.
  if (config.dataDir !== resolve(data)) throw notABackupError(`its data are in ${config.dataDir}`);
  const { own } = listBackupEntries(data, { withKeys: true });
  const foreign = named.find((path) => !own.includes(relative(data, path)));
  if (foreign !== undefined) throw notABackupError(`it names ${foreign}, which no backup has`);
  return files;
}

/**
 * Returns the verified folder `data` of any member's backup, and the changes of its log.
 * `path` is that folder, the backup, or a folder of numbered backups.
 */
export async function openBackupData(path: string, genesis: Genesis) {
  const data = findBackupData(path);
  const manifest = hasManifest(data) ? requireManifest(data) : null;
  if (!manifest?.log)
    throw notABackupError(`${path} has no log`, 'Give the folder `data` of a backup that has the log.');
  if (manifest.chainId !== toHex(genesis.chainId))
    throw notABackupError(`${path} is of another chain`, 'Give a backup of a member of this network.');
  return { dataDir: data, changes: await verifyBackupFiles(data, { withKeys: false }) };
}

/**
 * [CHP-10] True if this folder `data` is of an auxiliary: in the latest epoch that the backup knows, or in the epoch
 * of a head that it has skipped to.
 */
export function isAuxiliaryBackup(data: string, genesis: Genesis): boolean {
  const manifest = readManifest(data);
  if (manifest === null) return false;

  const { member, log } = manifest;
  const { epochsFile } = dataPaths(data);
  const { last, documents } = loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);
  const lacksHead = log !== null && log.from > log.to;
  return isAuxiliaryIn(last, member) || (lacksHead && isAuxiliaryAt(documents, member, log.to));
}

/** True if the path exists and is inside the directory, after resolving symbolic links. */
export function isInsideDirectory(directory: string, path: string): boolean {
  if (!existsSync(path)) return false;
  const way = relative(realpathSync(directory), realpathSync(path));
  return !isAbsolute(way) && way.split(sep)[0] !== '..';
}

/** Returns the heights of an open log, as a manifest states them. */
export const extentOf = (log: LogStore, lost: readonly Gap[]): Required<Omit<BackedUpLog, 'time'>> => ({
  from: lowestContiguousHeight(log),
  to: log.head,
  gaps: log.gaps,
  lowest: Math.min(log.lowest, lost[0]?.from ?? log.lowest),
  lost,
});

/** Returns the height from which the log would have every block, if its lost blocks came back. */
export const lowestHeightIfHealed = ({ from, gaps, lowest = from, lost = [] }: Omit<BackedUpLog, 'time'>): number =>
  lowestContiguousHeight({ lowest, gaps: lost.reduce(gapsWithout, gaps) });

export function describeBlocks(log: BackedUpLog): string {
  const { to, time, lost = [] } = log;
  const from = lowestHeightIfHealed(log);
  const gaps = lost.reduce(gapsWithout, log.gaps);
  const last = time === null ? '' : `, the last of ${new Date(time).toISOString()}`;
  return [
    from > to ? 'no block' : `blocks ${from} to ${to}${last}`,
    ...(gaps.length === 0 ? [] : [`below that, ${describeGaps(gaps)}`]),
    ...(lost.length === 0 ? [] : [describeLostBlocks(lost)]),
  ].join('; ');
}

/** Returns the words that follow those for a saved state. */
export function describeOutcomes({ outcomes }: SavedState): string {
  if (outcomes === undefined) return '';
  return outcomes.oldest === 0 ? ', with all outcomes' : `, with all outcomes but the first ${outcomes.oldest}`;
}

const backupDamagedError = (path: string, problem?: string): CommandError =>
  new CommandError({
    code: 'backup-damaged',
    sentence: `${path} is missing, or not as \`synod backup\` wrote it${problem === undefined ? '' : ` (${problem})`}`,
    remedy:
      'Copy the backup again, or take an older one. A command that opens its log changes it too; `restore --force` takes it as it is.',
  });

const unlistedFileError = (path: string): CommandError =>
  new CommandError({
    code: 'backup-damaged',
    sentence: `${path} was added after \`synod backup\`, and a node would use that file`,
    remedy: 'Move the file out of the backup. If a command has opened the log of this backup, take another copy.',
  });
