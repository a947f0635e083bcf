// Detects a sign-state file that was copied or restored from a backup. Such a file is valid but old: it lacks the
// latest votes, so the replica could contradict them. Its bytes do not show that.
//
// So the first start records the file's birth time and inode in a note beside it. A copy of the directory includes the
// note, but the copied file has a new identity, and is refused with `guard-copied`. This is a safety net, not a proof:
// a disk that is cloned or rolled back as a whole keeps both numbers.

import { chmod, rm, stat } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { readStoredFile } from '../../storage/stored-file.ts';
import { errnoOf, GuardError } from '../errors.ts';
import { createFileExclusively } from '../exclusive-file.ts';

/** The note is beside the file, so that a copy of the directory includes it. */
export const identityNotePathOf = (path: string): string => `${path}.home`;

const bytesMax = 256;
/** Longer than one step of the kernel's clock for file times. */
const clockTickMs = 20;

/**
 * [REC-8] Records the file's identity, or checks that it is unchanged. The caller holds the file's lock.
 * @throws GuardError guard-copied if the file was copied or restored
 */
export async function pinOrCheckFileIdentity(path: string): Promise<void> {
  const notePath = identityNotePathOf(path);
  const actual = await readFileIdentity(path);
  const recorded = await readIdentityNote(notePath);
  if (recorded === undefined) return writeIdentityNote(notePath, actual);

  // Prefer the birth time, in nanoseconds. Inodes are reused, and some file systems assign new ones at each mount.
  const [inode, born] = recorded.trim().split(' ');
  const hasBirthTimes = born !== '0' && actual.born !== '0';
  const isSameFile = hasBirthTimes ? born === actual.born : inode === actual.inode;
  if (!isSameFile) throw new GuardError('guard-copied', { path });
}

/**
 * [REC-8] Accepts this file as the original; the operator guarantees that no newer one exists.
 * Needs the file's lock, or a stopped replica.
 */
export async function acceptFileAsOriginal(path: string): Promise<void> {
  await rm(identityNotePathOf(path), { force: true });
  await writeIdentityNote(identityNotePathOf(path), await readFileIdentity(path));
}

interface FileIdentity {
  readonly inode: string;
  /** Nanoseconds since 1970; 0: not known. */
  readonly born: string;
}

async function readFileIdentity(path: string): Promise<FileIdentity> {
  const first = await stat(path, { bigint: true });

  // Equal times may mean that the file system has no birth times. But a new file or copy has equal times too, and may
  // reuse the original's inode. A harmless change, one tick later, tells the two cases apart.
  if (first.birthtimeNs === first.ctimeNs) {
    await sleep(clockTickMs);
    await chmod(path, Number(first.mode) & 0o7777).catch(() => undefined); // if this fails, the inode decides
  }

  const { ino, birthtimeNs, ctimeNs } = await stat(path, { bigint: true });
  // A file system without birth times reports the time of the last change instead, which moves with every write.
  return { inode: String(ino), born: birthtimeNs === ctimeNs ? '0' : String(birthtimeNs) };
}

async function readIdentityNote(notePath: string): Promise<string | undefined> {
  try {
    const text = String((await readStoredFile(notePath)).bytes);
    return text.length > bytesMax ? '' : text;
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return undefined;
    throw error;
  }
}

const writeIdentityNote = (notePath: string, { inode, born }: FileIdentity): Promise<void> =>
  createFileExclusively(notePath, `${inode} ${born}\n`);
