// [REC-40] The names that a backup can have, and the one way to copy a file into or out of a backup.
//
// A backup travels over other people's systems, which add files of their own, such as `.DS_Store`, `Thumbs.db` or
// `@eaDir`. So each entry is one of three kinds:
//   own       It has a name of the table below. The manifest must list it (backup-folder.ts).
//   foreign   It has any other name. It is reported, but never opened, hashed or restored. A folder counts as a whole.
//   a link    It is refused, because it could lead to any file of this host. So is a device or a pipe.
//
// All paths here are relative to the backup's folder `data`, as in the manifest.

import { readdirSync } from 'node:fs';
import { mkdir, stat, utimes } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { listFolderContent } from '../../storage/files.ts';
import { streamStoredFile } from '../../storage/stored-file.ts';
import { CommandError } from '../shared/errors.ts';
import { DATA_DIRECTORY } from '../shared/network-files.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';

/** Beside the keys, because the folder `data` may be given to other members, and a salt is a secret (AUTH-15). */
export const HELD_TOKENS_FILE = 'held-tokens.json';

/** The names in the backups of all releases, and those beside them that a node would use, such as a token's file. */
const OWN_NAMES = [
  /^\.\.\/(config\.json|config\.schema\.json|genesis(\.parties)?\.json|recoveries|client\.key|held-tokens\.json)$/,
  /^\.\.\/(replica|next)\.key(\.sign-state)?$/,
  /^(backup\.json|sign-state|epochs|app-certified\.json|tokens-(held|lost|restored))$/,
  /^tokens(\/(revoked\.[0-9a-f]{64}|[a-z0-9-]{1,32}))?$/,
  /^evidence(\/[\w-]+\.witness)?$/,
  /^app(\/(snapshot\.json|\d+))?$/,
  /^log(\/(FORMAT|BACKEND|bodies-\d+|rocksdb|classic-level))?$/,
  /^log\/((rocksdb|classic-level)\/)?(CURRENT|IDENTITY|LOCK|LOG(\.old(\.\d+)?)?|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|\d+\.(log|sst|ldb|dbtmp))$/,
  /^log\/segments(\/(draft|\d{16}-\d{16}\.(segment|damaged|prunable|pruned)))?$/,
];

export const isOwnName = (path: string): boolean => OWN_NAMES.some((pattern) => pattern.test(path));

export interface BackupEntries {
  /** The own files, without folders. */
  readonly own: readonly string[];
  /** The own folders, each before those in it. */
  readonly folders: readonly string[];
  readonly foreign: readonly string[];
  readonly links: readonly string[];
}

/**
 * Lists the folder `data`, and `withKeys` also the files beside it.
 * @throws CommandError not-a-backup for a link
 */
export function listBackupEntries(data: string, options: { readonly withKeys: boolean }): BackupEntries {
  const entries = classifyBackupEntries(data, options);
  const [link] = entries.links;
  if (link === undefined) return entries;
  throw notABackupError(`${join(data, link)} is a link, or not a regular file`, 'Move it out of the backup.');
}

/** Like `listBackupEntries`, but refuses nothing. */
export function classifyBackupEntries(data: string, { withKeys }: { readonly withKeys: boolean }): BackupEntries {
  const own: string[] = [];
  const folders: string[] = [];
  const foreign: string[] = [];
  const links: string[] = [];
  const listFolder = (folder: string): void => {
    const content = new Set(listFolderContent(join(data, folder)));
    for (const entry of readdirSync(join(data, folder), { withFileTypes: true })) {
      const path = join(folder, entry.name);
      const isLink = !entry.isDirectory() && !entry.isFile();
      if (isLink) links.push(path);
      if (isLink || !content.has(entry.name) || path === join('..', DATA_DIRECTORY)) continue;

      if (!isOwnName(path)) foreign.push(path);
      else if (entry.isFile()) own.push(path);
      else {
        folders.push(path);
        listFolder(path);
      }
    }
  };

  for (const folder of withKeys ? ['..', '.'] : ['.']) listFolder(folder);
  return { own: own.sort(), folders, foreign: foreign.sort(), links };
}

/**
 * Copies a file with its time. The copy is private and writable, whatever modes the medium shows, and shares no disk
 * block with the source. An unreadable sector becomes zeros, which fail their checksum later.
 */
export async function copyReadableBytes(source: string, target: string): Promise<void> {
  const { atime, mtime } = await stat(source);
  await mkdir(dirname(target), { recursive: true, mode: 0o700 });
  await updateFile(target, streamStoredFile(source), PRIVATE);
  await utimes(target, atime, mtime);
}

/** Copies the own files of one folder in `data`, such as `log`, into the folder `to`. */
export async function copyOwnFolder(data: string, folder: string, to: string): Promise<void> {
  for (const path of listBackupEntries(data, { withKeys: false }).own)
    if (path.startsWith(`${folder}/`)) await copyReadableBytes(join(data, path), join(to, path.slice(folder.length)));
}

export const notABackupError = (
  problem: string,
  remedy = 'Restore what `synod backup` wrote; or leave data/sign-state out, put the rest in its place and run `synod node repair CONFIG --readmit`.',
): CommandError =>
  new CommandError({ code: 'not-a-backup', sentence: `this is not what \`synod backup\` wrote: ${problem}`, remedy });
