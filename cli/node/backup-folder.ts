// Reads and validates the folder of a backup, for `backup`, `restore` and the `app` commands. backup.ts explains what a
// backup holds.
//
// The manifest, data/backup.json, lists the SHA-256 of the keys, the genesis document, the log and the snapshot. It
// detects damage, but not forgery, because nobody signs it. `openBackup` demands that every sign-state is in
// quarantine, so a plain copy of a node's directory is refused: it could vote twice. Links are refused too, because
// they could lead to any file of this host.

import { createHash, type Hash } from 'node:crypto';
import {
  createReadStream,
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  realpathSync,
  writeFileSync,
} from 'node:fs';
import { isAbsolute, join, relative, resolve, sep } from 'node:path';
import { z } from 'zod';
import { tryParseJsonAs } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import type { SavedState } from '../../daemon/app/saved-state.ts';
import { dataPaths } from '../../daemon/config.ts';
import { inspectSignState } from '../../keys/guard/sign-state-file.ts';
import { isAuxiliaryAt, isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { describeGaps } from '../../protocol/chain/gaps.ts';
import { type Genesis, NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import { listFolderContent } from '../../storage/files.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { fileNameOf, parseFileNames } from '../../storage/segments/names.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError } from '../shared/errors.ts';
import { loadNodeConfigAsOwner } from '../shared/network.ts';
import { CONFIG_FILE, DATA_DIRECTORY } from '../shared/network-files.ts';
import { loadNodeFiles, type NodeFiles } from '../shared/node-files.ts';
import { hashFile, segmentListSchema, segmentPath } from './backup-segments.ts';

/** In a backup's folder `data`, which holds no secret. */
export const MANIFEST_FILE = 'backup.json';
export const STATE_FOLDER = 'app';

const manifestSchema = z.object({
  chainId: z.string(),
  member: z.string().regex(NAME_PATTERN),
  /** Null without a log. `time` is that of the last block, and the `gaps` lie below `from`. */
  log: z
    .object({
      from: z.int(),
      to: z.int(),
      time: z.int().min(0).max(8e15).nullable(),
      gaps: z.array(z.object({ from: z.int(), to: z.int() })),
    })
    .nullable(),
  /** Absent in a backup of release 0.4, or without a log. */
  segments: segmentListSchema.optional(),
  /** By path, relative to `data`. The hash of `log` leaves the segments out. */
  sha256: z.record(z.string().regex(/^(\.\.\/)?\w[\w.-]*$/), z.string()),
});
export type Manifest = z.output<typeof manifestSchema>;

/** Returns null if the file is missing or damaged. */
export function readManifest(data: string): Manifest | null {
  const file = join(data, MANIFEST_FILE);
  return existsSync(file) ? tryParseJsonAs(manifestSchema, readFileSync(file, 'utf8')) : null;
}

export async function writeManifest(data: string, manifest: Omit<Manifest, 'sha256'>, paths: readonly string[]) {
  const sha256: Manifest['sha256'] = {};
  for (const path of paths) if (existsSync(join(data, path))) sha256[path] = await hashFileTree(join(data, path));
  saveManifest(data, { ...manifest, sha256 });
}

const saveManifest = (data: string, manifest: Manifest): void =>
  writeFileSync(join(data, MANIFEST_FILE), `${JSON.stringify(manifest, null, 2)}\n`);

/** Records that all segments of a new backup have passed `--check`. */
export function markSegmentsProved(data: string): void {
  const manifest = readManifest(data)!; // the check has read it
  for (const file of manifest.segments?.files ?? []) file.isProved = true;
  saveManifest(data, manifest);
}

async function hashFileTree(root: string): Promise<string> {
  const addToHash = async (hash: Hash, path: string): Promise<Hash> => {
    if (path === join(root, SEGMENTS_FOLDER)) return hash;
    hash.update(`${relative(root, path)}\n`);
    if (lstatSync(path).isDirectory())
      for (const name of listFolderContent(path).sort()) await addToHash(hash, join(path, name));
    else for await (const chunk of createReadStream(path)) hash.update(chunk);
    return hash;
  };
  return (await addToHash(createHash('sha256'), root)).digest('hex');
}

/**
 * Checks the files of a backup against the hashes in its manifest. `isWanted` selects the files to check.
 * @throws CommandError backup-damaged
 */
export async function verifyBackupFiles(data: string, isWanted = (_path: string) => true): Promise<void> {
  const manifest = readManifest(data);
  if (manifest === null) throw backupDamagedError(join(data, MANIFEST_FILE));
  for (const [name, digest] of Object.entries(manifest.sha256)) {
    const path = join(data, name);
    if (isWanted(name) && (!existsSync(path) || (await hashFileTree(path)) !== digest)) throw backupDamagedError(path);
  }
  if (!isWanted('log')) return;

  const logDir = join(data, 'log');
  const listed = manifest.segments?.files ?? [];
  for (const file of listed)
    if ((await hashFile(segmentPath(logDir, file))) !== file.sha256)
      throw backupDamagedError(segmentPath(logDir, file));

  // A node may take a file over by its name alone, so the backup must have none that no check has seen.
  const names = listFolderContent(join(logDir, SEGMENTS_FOLDER));
  const expected = new Set([
    ...parseFileNames(listed.map((file) => fileNameOf(file))).map((file) => fileNameOf(file)),
    ...parseFileNames(names, 'pruned').map((file) => fileNameOf(file, 'pruned')),
  ]);
  const unexpected = names.find((name) => !expected.has(name));
  if (unexpected !== undefined) throw backupDamagedError(join(logDir, SEGMENTS_FOLDER, unexpected));
}

/**
 * Returns the backups that `--keep` has written into a folder, the oldest first.
 * Numbers order them, since a clock may be wrong.
 */
export const listNumberedBackups = (folder: string): string[] =>
  listFolderContent(folder)
    .filter((name) => /^backup-\d{6}$/.test(name))
    .sort()
    .map((name) => resolve(folder, name));

/** Returns the newest complete backup in the folder, or the folder itself if it has none. */
export const findNewestBackup = (folder: string): string =>
  listNumberedBackups(folder).findLast((each) => existsSync(join(each, CONFIG_FILE))) ?? resolve(folder);

/**
 * [REC-7] Returns the files of a backup. Throws unless the directory is self-contained, and each key's sign-state is
 * in quarantine.
 */
export async function openBackup(from: string, loadNodeConfig = loadNodeConfigAsOwner): Promise<NodeFiles> {
  const files = await loadNodeFiles(join(from, CONFIG_FILE), loadNodeConfig);
  const { config, keys } = files;
  for (const path of [config.genesis, config.key, config.nextKey ?? config.key, config.dataDir])
    if (!isInsideDirectory(from, path)) throw notABackupError(`it names ${path}, which is not in it`);

  for (const { signState, owner } of keys) {
    const summary = isInsideDirectory(from, signState) ? await inspectSignState(signState, owner) : undefined;
    if (summary === undefined) throw notABackupError(`${signState} is missing`);
    if (!summary.quarantined)
      throw notABackupError(`${signState} is not from a backup: it may be older than what the key has signed`);
  }

  for (const folder of [from, config.dataDir]) requireNoLinks(folder);
  return files;
}

/**
 * Returns the verified folder `data` of any member's backup.
 * `path` is that folder, the backup, or a folder of numbered backups.
 */
export async function openBackupData(path: string, genesis: Genesis): Promise<string> {
  const inner = join(findNewestBackup(path), DATA_DIRECTORY);
  const data = existsSync(inner) ? inner : resolve(path);
  if (existsSync(join(data, MANIFEST_FILE))) requireNoLinks(data);

  const manifest = readManifest(data);
  if (!manifest?.log)
    throw notABackupError(`${path} has no log`, 'Give the folder `data` of a `synod backup --with-log`.');
  if (manifest.chainId !== toHex(genesis.chainId))
    throw notABackupError(`${path} is of another chain`, 'Give a backup of a member of this network.');
  await verifyBackupFiles(data, (name) => !name.startsWith('../'));
  return data;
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

/**
 * Throws if the directory has a link, which could lead to any file of this host. A subfolder is copied as a
 * whole, so its hidden entries count too.
 */
function requireNoLinks(directory: string, names = listFolderContent(directory)): void {
  for (const name of names) {
    const path = join(directory, name);
    const entry = lstatSync(path);
    if (entry.isDirectory()) requireNoLinks(path, readdirSync(path));
    else if (!entry.isFile()) throw notABackupError(`${path} is a link, or not a regular file`);
  }
}

/** True if the path exists and is inside the directory, after resolving symbolic links. */
export function isInsideDirectory(directory: string, path: string): boolean {
  if (!existsSync(path)) return false;
  const way = relative(realpathSync(directory), realpathSync(path));
  return !isAbsolute(way) && way.split(sep)[0] !== '..';
}

export function describeBlocks({ from, to, time, gaps }: NonNullable<Manifest['log']>): string {
  const last = time === null ? '' : `, the last of ${new Date(time).toISOString()}`;
  const blocks = from > to ? 'no block' : `blocks ${from} to ${to}${last}`;
  return gaps.length === 0 ? blocks : `${blocks}; below that, ${describeGaps(gaps)}`;
}

/** Returns the words that follow those for a saved state. */
export function describeOutcomes({ outcomes }: SavedState): string {
  if (outcomes === undefined) return '';
  return outcomes.oldest === 0 ? ', with all outcomes' : `, with all outcomes but the first ${outcomes.oldest}`;
}

const backupDamagedError = (path: string): CommandError =>
  new CommandError({
    code: 'backup-damaged',
    sentence: `${path} is missing, or not as \`synod backup\` wrote it`,
    remedy:
      'Copy the backup again, or take an older one. A command that opens its log changes it too; `restore --force` takes it as it is.',
  });

const notABackupError = (
  problem: string,
  remedy = 'Restore what `synod backup` wrote; or leave data/sign-state out, put the rest in its place and run `synod node repair CONFIG --readmit`.',
): CommandError =>
  new CommandError({ code: 'not-a-backup', sentence: `this is not what \`synod backup\` wrote: ${problem}`, remedy });
