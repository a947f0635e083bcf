// [DMG-14] Decides which numbered backups `synod backup --keep n` deletes, and which the next one builds on.
//
// Other nodes and other programs may use the same folder. So a backup is this node's only if its manifest is sound and
// names this chain and this member, and if it has one of the member's keys. Even then, only the files that the manifest
// lists are deleted. No link is followed.
//
// The newest n complete backups stay, and a backup without the log is not complete. But if the newest backup has a gap,
// or ends below an older one, the older one may hold the only copy of those blocks. So for each such block, the newest
// backup that has the block stays too. That backup goes when a newer one has the block, or the node has pruned it.
//
// Example: with `--keep 2`, block 9,000 is lost between the backups 4 and 5. After backup 7, the folder has the
// backups 4, 6 and 7.

import { lstatSync, mkdirSync, rmdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { dataPaths } from '../../daemon/config.ts';
import { errnoOf } from '../../keys/errors.ts';
import { type Gap, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import { deleteDrafts, finishPendingMoves, syncDirectory } from '../../storage/files.ts';
import { intersect } from '../../storage/segments/names.ts';
import { tryReadJsonFile } from '../shared/input-files.ts';
import { tryInspectKeyFile } from '../shared/key-files.ts';
import { CONFIG_FILE, DATA_DIRECTORY, REPLICA_KEY_FILE } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { printNotice } from '../shared/output.ts';
import { createFile } from '../shared/output-files.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';
import { integerParser } from '../shared/values.ts';
import { classifyBackupEntries } from './backup-files.ts';
import {
  type BackedUpLog,
  hasManifest,
  listManifestFiles,
  listNumberedBackups,
  looksLikeBackup,
  MANIFEST_FILE,
  type Manifest,
  readManifest,
} from './backup-folder.ts';
import type { EarlierBackups } from './backup-segments.ts';
import { publicKeysOf } from './signed-states.ts';

/** While a numbered backup is being written, this file in its folder has the writer's public key. */
const WRITER_FILE = '.synod-writer';
const CONFIG_PATH = `../${CONFIG_FILE}`;
const KEY_PATH = `../${REPLICA_KEY_FILE}`;

export interface OwnBackup {
  readonly path: string;
  readonly manifest: Manifest;
}

const isRealDirectory = (path: string): boolean => lstatSync(path, { throwIfNoEntry: false })?.isDirectory() === true;

/** Returns this node's numbered backups, the oldest first. */
export function listOwnBackups(out: string, files: NodeFiles): OwnBackup[] {
  const { member } = files.config;
  // Two observers may have one name, so the key counts too.
  const pastKeys = loadNodeEpochs(files)
    .documents.flatMap(({ members }) => members)
    .flatMap(({ name, publicKey }) => (name === member ? toHex(publicKey) : []));
  const keys = new Set([...publicKeysOf(files.keys), ...pastKeys]);

  return listNumberedBackups(out).flatMap((path) => {
    const data = join(path, DATA_DIRECTORY);
    const manifest = readManifest(data);
    if (manifest?.member !== member || manifest.chainId !== toHex(files.genesis.chainId)) return [];

    const key = join(path, REPLICA_KEY_FILE);
    const hasNoLink = [path, data].every(isRealDirectory) && lstatSync(key, { throwIfNoEntry: false })?.isFile();
    return hasNoLink && keys.has(tryInspectKeyFile(key)?.publicKey ?? '') ? { path, manifest } : [];
  });
}

/** [DMG-18] Chooses the backup to which a new one links. With `--keep 1`, the last one is deleted anyway. */
export function findEarlierBackups(out: string, keep: number, files: NodeFiles): EarlierBackups {
  const all = listOwnBackups(out, files)
    .map(surveyBackup)
    .flatMap(({ path, manifest: { segments }, isComplete }) =>
      segments === undefined ? [] : { ...segments, logDir: dataPaths(join(path, DATA_DIRECTORY)).logDir, isComplete },
    )
    .reverse();
  const separate = keep === 1 ? undefined : all.find(({ isComplete }) => isComplete);
  return { all, separate, linked: all.find((backup) => backup !== separate) };
}

const missingBlocksOf = ({ gaps, lost = [], to }: BackedUpLog): readonly Gap[] =>
  [...lost, { from: to + 1, to: Number.POSITIVE_INFINITY }].reduce(withGap, gaps);

/** Returns those of the `wanted` blocks that the backup has. An older manifest does not name its lowest block. */
function storedBlocksOf(log: BackedUpLog, wanted: readonly Gap[]): readonly Gap[] {
  const lowest = log.lowest ?? (log.gaps.length === 0 ? log.from : 1);
  return missingBlocksOf(log).reduce(gapsWithout, intersect(wanted, { from: lowest, to: log.to }));
}

/** Deletes this node's old backups in the folder. Returns the backups that stay only for missing blocks. */
export function deleteOldBackups(out: string, keep: number, files: NodeFiles): string[] {
  const own = listOwnBackups(out, files).map(surveyBackup);
  const complete = own.filter(({ isComplete }) => isComplete);
  const oldestKept = complete.at(-keep);
  const old = oldestKept === undefined ? [] : own.slice(0, own.indexOf(oldestKept));

  const newestLog = complete.at(-1)?.manifest.log;
  let wanted = newestLog ? missingBlocksOf(newestLog) : [];
  const spared: string[] = [];
  for (const backup of own.toReversed()) {
    const { path, manifest, isComplete } = backup;
    const stored = manifest.log ? storedBlocksOf(manifest.log, wanted) : [];
    if (isComplete) wanted = stored.reduce(gapsWithout, wanted);
    if (!old.includes(backup)) continue;

    if (stored.length > 0) spared.push(path);
    else if (!deleteBackup(backup)) printNotice(`${path} is deleted, except for files that synod has not written`);
  }
  return spared;
}

/** Finds the files and folders of a backup that `synod backup` has written. An older manifest lists only some. */
function surveyBackup(backup: OwnBackup) {
  const { own, folders } = classifyBackupEntries(join(backup.path, DATA_DIRECTORY), { withKeys: true });
  const listed = listManifestFiles(backup.manifest);
  const written = new Set(own.filter((path) => backup.manifest.files === undefined || listed.has(path)));
  const isComplete = backup.manifest.log !== null && [CONFIG_PATH, ...listed].every((path) => written.has(path));
  return { ...backup, written, folders, isComplete };
}

/** Returns false if other files keep the folder from being deleted. */
function deleteBackup({ path, written, folders }: ReturnType<typeof surveyBackup>): boolean {
  const data = join(path, DATA_DIRECTORY);
  // After a crash, the rest does not count as a backup, but can still be proved to be ours.
  const last = [KEY_PATH, MANIFEST_FILE];
  const ordered = [CONFIG_PATH, ...[...written].filter((each) => !last.includes(each)), ...last];
  for (const file of ordered) if (written.has(file)) rmSync(join(data, file), { force: true });

  for (const folder of [...folders.toReversed(), '.']) tryDeleteEmptyFolder(join(data, folder));
  return tryDeleteEmptyFolder(path);
}

function tryDeleteEmptyFolder(path: string): boolean {
  try {
    rmdirSync(path);
    return true;
  } catch {
    return false;
  }
}

/** Runs `write` with an empty folder for the next numbered backup, which no other node takes meanwhile. */
export async function withNextBackupFolder(
  out: string,
  files: NodeFiles,
  write: (folder: string) => Promise<string>,
): Promise<string> {
  const writer = publicKeysOf(files.keys)[0] ?? files.config.member;
  const first = mkdirSync(out, { recursive: true, mode: 0o700 });
  if (first !== undefined) await syncDirectory(dirname(first));

  // A killed command of this node may have left a draft, which is as large as a backup.
  for (const folder of listNumberedBackups(out))
    if (readWriter(folder) === writer && isRealDirectory(folder)) {
      await finishPendingMoves(folder);
      await deleteDrafts(folder);
      releaseFolder(folder);
    }

  const last = listNumberedBackups(out).findLast(
    (path) => looksLikeBackup(path) || hasManifest(join(path, DATA_DIRECTORY)),
  );
  let number = last === undefined ? 1 : integerParser(0)(last.slice(-6)) + 1;
  const folderOf = (): string => join(out, `backup-${String(number).padStart(6, '0')}`);
  while (!tryClaimFolder(folderOf(), writer)) number++;

  await syncDirectory(out);
  return write(folderOf()).finally(() => releaseFolder(folderOf()));
}

const readWriter = (folder: string): string | undefined =>
  tryReadJsonFile(join(folder, WRITER_FILE), z.string(), 1_024);

/** Returns false if the name is taken. */
function tryClaimFolder(folder: string, writer: string): boolean {
  try {
    mkdirSync(folder, { mode: 0o700 });
  } catch (error) {
    if (errnoOf(error) === 'EEXIST') return false;
    throw error;
  }

  try {
    createFile(join(folder, WRITER_FILE), JSON.stringify(writer));
    return true;
  } catch (error) {
    rmSync(folder, { recursive: true });
    throw error;
  }
}

function releaseFolder(folder: string): void {
  rmSync(join(folder, WRITER_FILE), { force: true });
  tryDeleteEmptyFolder(folder);
}
