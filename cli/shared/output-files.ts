// The one writer of the commands. A test forbids Node's own calls for writing in the rest of cli/.
//
// A command plans each output before any other work, and writes it at the end:
//
//   const receiptFile = planOutput('--receipt', path, { kind: PROOF, overwrite });   // refuses, or changes nothing
//   const receipt = await client.submit(transaction);                               // cannot be undone
//   await receiptFile.write(JSON.stringify(receipt));
//
// The plan refuses a name that exists, and a folder that is missing or takes no file. With `--overwrite`, the plan
// accepts an earlier output of the same kind, and nothing else: no typo can replace a key.
// The content goes to a hidden draft, which gets its name only when it is complete and synced. So a failed command
// leaves no empty or partial file, and a file that has appeared since the plan is not replaced either.

import { randomUUID } from 'node:crypto';
import {
  closeSync,
  existsSync,
  fchmodSync,
  lstatSync,
  openSync,
  rmSync,
  type Stats,
  statSync,
  writeFileSync,
} from 'node:fs';
import { type FileHandle, open, rename, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Option } from 'commander';
import { errnoOf } from '../../keys/errors.ts';
import { publishFileExclusively } from '../../keys/exclusive-file.ts';
import { syncDirectory } from '../../storage/files.ts';
import { CommandError } from './errors.ts';
import { resolveLinks } from './links.ts';

/** Only the owner may read the file. */
export const PRIVATE = 0o600;
/** The umask decides who may read the file. */
export const PUBLIC = 0o666;

export type FileContent = string | Uint8Array | AsyncIterable<Uint8Array>;

/** A kind of output, such as a chain file. */
export interface OutputKind {
  /** With its article, such as "a chain file". */
  readonly name: string;
  /** True if the regular file at this path is an output of this kind. */
  matches(path: string): boolean;
}

export interface OutputFile {
  readonly path: string;
  /** Writes all of the content, or nothing. If an iterable throws, the error passes on. */
  write(content: FileContent, mode: typeof PRIVATE | typeof PUBLIC): Promise<void>;
}

/** What a command that has the option `--overwrite` may replace. */
interface Replacing {
  readonly kind: OutputKind;
  readonly overwrite: boolean | undefined;
}

export const overwriteOption = (kind: OutputKind) =>
  new Option('--overwrite', `replace the file if it exists and is ${kind.name}`);

/** Returns the writer of the file that this flag names. Throws unless the file can be written without a loss. */
export function planOutput(flag: string, path: string, replacing?: Replacing): OutputFile;
export function planOutput(flag: string, path: string | undefined, replacing?: Replacing): OutputFile | undefined;
export function planOutput(flag: string, path: string | undefined, replacing?: Replacing): OutputFile | undefined {
  if (path === undefined) return undefined;

  requireFolder(flag, path);
  const resolved = resolveLinks(path);
  const existing = statSync(path, { throwIfNoEntry: false }) ?? lstatSync(path, { throwIfNoEntry: false });
  // A pipe or a terminal, such as /dev/stdout, holds nothing that could be lost.
  if (existing?.isFIFO() || existing?.isCharacterDevice())
    return { path, write: (content) => writeFile(path, content) };

  const isEarlierOutput = existing?.isFile() === true && replacing?.kind.matches(path) === true;
  if (existing !== undefined && !(isEarlierOutput && replacing.overwrite))
    throw outputExistsError(flag, path, replacing, isEarlierOutput);

  // A link keeps leading to the file.
  requireWritableFolder(flag, path, dirname(resolved));
  const publish = existing === undefined ? publishFileExclusively : rename;
  return {
    path,
    write: (content, mode) =>
      writeThroughDraft(resolved, content, mode, publish).catch((error: unknown) => {
        throw errnoOf(error) === 'EEXIST' ? outputExistsError(flag, path) : error;
      }),
  };
}

/**
 * Replaces the content of a file that the command has read and owns, such as a change that it has signed.
 * The file keeps its mode, and under sudo its owner. A link keeps leading to the file.
 * A missing file is created with `modeIfNew`.
 */
export async function updateFile(path: string, content: FileContent, modeIfNew: number = PUBLIC): Promise<void> {
  const target = existsSync(path) ? resolveLinks(path) : join(resolveLinks(dirname(path)), basename(path));
  // If a link has appeared meanwhile, it is replaced, and gives the file neither an owner nor a mode.
  const replaced = lstatSync(target, { throwIfNoEntry: false });
  if (!replaced?.isFile()) return writeThroughDraft(target, content, modeIfNew, rename);
  await writeThroughDraft(target, content, replaced.mode & 0o777, rename, replaced);
}

/**
 * Creates a file in a folder that the command has made itself, such as a draft. Throws EEXIST if it exists.
 * A mode other than `PUBLIC` and `PRIVATE` holds whatever the umask is.
 */
export function createFile(path: string, content: string | Uint8Array, mode: number = PUBLIC): void {
  const fd = openSync(path, 'wx', mode);
  try {
    if (mode !== PUBLIC && mode !== PRIVATE) fchmodSync(fd, mode);
    writeFileSync(fd, content);
  } finally {
    closeSync(fd);
  }
}

const draftPathIn = (folder: string): string => join(folder, `.synod-${randomUUID()}.partial`);

const END_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
const openDrafts = new Set<string>();

function removeOpenDrafts(): void {
  for (const draft of openDrafts) rmSync(draft, { force: true });
}

/** A signal ends a process without the event `exit`. If the command handles the signal, the command decides. */
function endWithoutDrafts(signal: NodeJS.Signals): void {
  if (process.listenerCount(signal) > 1) return;
  removeOpenDrafts();
  process.off(signal, endWithoutDrafts);
  process.kill(process.pid, signal);
}

/** Has the draft removed if the process ends. Returns the function that cancels this. */
function removeAtEnd(draft: string): () => void {
  if (openDrafts.size === 0) {
    process.on('exit', removeOpenDrafts);
    // Run first, because a listener of `once` is no longer counted when it has run.
    for (const signal of END_SIGNALS) process.prependListener(signal, endWithoutDrafts);
  }
  openDrafts.add(draft);

  return () => {
    openDrafts.delete(draft);
    if (openDrafts.size > 0) return;
    process.off('exit', removeOpenDrafts);
    for (const signal of END_SIGNALS) process.off(signal, endWithoutDrafts);
  };
}

async function writeThroughDraft(
  path: string,
  content: FileContent,
  mode: number,
  publish: (draft: string, path: string) => Promise<void>,
  replaced?: Stats,
): Promise<void> {
  const draft = draftPathIn(dirname(path));
  const cancelRemoval = removeAtEnd(draft);
  try {
    const file = await open(draft, 'wx', mode);
    try {
      if (replaced !== undefined) await copyAccessRights(replaced, file);
      await writeFile(file, content);
      await file.sync();
    } finally {
      await file.close();
    }
    await publish(draft, path);
  } finally {
    rmSync(draft, { force: true });
    cancelRemoval();
  }

  await syncDirectory(dirname(path));
}

async function copyAccessRights({ mode, uid, gid }: Stats, file: FileHandle): Promise<void> {
  await file.chmod(mode & 0o777);
  // Some volumes let not even root give a file away. The content matters more than the owner.
  if (process.geteuid?.() === 0) await file.chown(uid, gid).catch(() => {});
}

function requireFolder(flag: string, path: string): void {
  const namesFile = path !== '' && !path.endsWith('/');
  if (namesFile && existsSync(`${dirname(path)}/.`)) return;
  throw new CommandError({
    code: 'output-unusable',
    sentence: `${flag} ${path}: ${namesFile ? `there is no folder ${dirname(path)}` : 'this names no file'}`,
    remedy: 'Nothing was done. Give the path of a file in a folder that exists.',
  });
}

/** Only a trial tells whether a folder takes a file: its mode does not show a read-only volume or a quota. */
function requireWritableFolder(flag: string, path: string, folder: string): void {
  const trial = draftPathIn(folder);
  try {
    createFile(trial, '\n', PRIVATE);
  } catch (error) {
    throw new CommandError({
      code: 'output-unusable',
      sentence: `${flag} ${path}: no file can be written in ${folder} (${errnoOf(error)})`,
      remedy: "Nothing was done. Check the folder's owner, mode and free space, or give another path.",
    });
  } finally {
    if (existsSync(trial)) rmSync(trial);
  }
}

function outputExistsError(flag: string, path: string, replacing?: Replacing, isEarlierOutput = false): CommandError {
  const isOtherKind = replacing?.overwrite === true && !isEarlierOutput;
  return new CommandError({
    code: 'output-exists',
    sentence: `${flag} ${path}: the file already exists${isOtherKind ? `, and is not ${replacing.kind.name}` : ''}`,
    remedy: isEarlierOutput ? 'Give a new path, or add --overwrite.' : 'Give a new path.',
  });
}
