// The sign-state file as a whole: opened under its lock, read, and held against the key and the chain that it must belong to.
// guard.ts signs by it; the functions at the end mend it, and need no secret for that (docs/adr/0006-amnesia.md).

import { hash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import type { Epoch } from '../protocol/base/types.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import { GuardError } from './errors.ts';
import { assertAtHome, homeFileOf } from './home.ts';
import {
  decodeSignState,
  encodeSignState,
  firstState,
  hasSigned,
  isSealed,
  type SignState,
  type SignStateOwner,
  sealed,
  withoutLog,
} from './sign-state.ts';
import { SlotFile } from './slot-file.ts';

/** Undefined: there is no such file. The lock is held until `file` is closed. @throws GuardError */
export async function openSignState(
  path: string,
  { publicKey, chainId }: SignStateOwner,
): Promise<{ readonly file: SlotFile; readonly state: SignState } | undefined> {
  const opened = await SlotFile.open(path);
  if (opened === undefined) return undefined;
  const { file, content } = opened;
  try {
    const state = decodeSignState(content);
    if (state === undefined) throw new GuardError('guard-damaged', { path });
    if (!equalBytes(state.publicKey, publicKey) || !equalBytes(state.chainId, chainId))
      throw new GuardError('guard-wrong-owner', { path });
    return { file, state };
  } catch (error) {
    await file.close();
    throw error;
  }
}

/**
 * [REC-1] Makes a file in quarantine; one that is there is never replaced.
 * @param replaced the digest of the file that stood there until now (REC-12); null: there was none that is sound
 * @returns false: there is one already
 */
export function createQuarantined(
  path: string,
  owner: SignStateOwner,
  epoch: Epoch,
  replaced: Bytes | null = null,
): Promise<boolean> {
  return SlotFile.create(path, encodeSignState({ ...firstState(owner, epoch, true), replaced }));
}

const digestOf = (state: SignState): Bytes => hash('sha256', encodeSignState(state), 'buffer');

/** What an operator is told about a file that is sound. */
export interface SignStateSummary {
  readonly quarantined: boolean;
  /** [REC-20] It votes no more in this epoch. */
  readonly sealed: boolean;
  /** Whether the key has signed anything that binds. */
  readonly hasSigned: boolean;
  readonly view: number;
  readonly epoch: number;
  /** Where the log must be; sequence 0: any log will do. */
  readonly floor: LogPosition;
  /** Of the whole content: two files with the same digest remember the same. */
  readonly digest: Bytes;
}

/** Undefined: there is no file. @throws GuardError guard-damaged, guard-wrong-owner, guard-locked, guard-lock-unavailable */
export async function inspectSignState(path: string, owner: SignStateOwner): Promise<SignStateSummary | undefined> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return undefined;
  const { file, state } = opened;
  await file.close();
  const { quarantined, marks, floor } = state;
  const digest = digestOf(state);
  const abstained = { view: marks.abstainedView };
  return {
    quarantined,
    sealed: isSealed({ abstained }),
    hasSigned: hasSigned(state),
    view: marks.view,
    epoch: marks.epoch,
    floor,
    digest,
  };
}

/**
 * [REC-12] Ends a quarantine that was a mistake: the memory that it has replaced is written into the file in quarantine, in one write and under its
 * lock. While that file says "in quarantine", its key has signed nothing that binds, so the earlier memory is still the newest.
 * The log was written on meanwhile, so the votes that rested on it are given up, as after a lost log (REC-6).
 * @param aside files that may hold the earlier memory; the digest tells which one does
 * @returns false: the file is not in quarantine, or none of the others is what it has replaced; nothing has changed
 * @throws GuardError as `inspectSignState`; guard-missing; guard-copied: one of the two files is a copy
 */
export async function undoQuarantine({ path, owner }: SignStatePlace, aside: readonly string[]): Promise<boolean> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) throw new GuardError('guard-missing', { path });
  const { file, state } = opened;
  try {
    const { quarantined, replaced } = state;
    if (!quarantined || replaced === null) return false;
    await assertAtHome(path);
    for (const candidate of aside) {
      const earlier = await memoryIn(candidate, owner, replaced);
      if (earlier === null) continue;
      await file.write(encodeSignState(withoutLog(earlier)));
      return true;
    }
    return false;
  } finally {
    await file.close();
  }
}

/** Null: another memory, or nothing that can be read. @throws GuardError guard-copied, guard-locked: a process still signs by it */
async function memoryIn(path: string, owner: SignStateOwner, digest: Bytes): Promise<SignState | null> {
  let opened: Awaited<ReturnType<typeof openSignState>>;
  try {
    opened = await openSignState(path, owner);
  } catch (error) {
    if (error instanceof GuardError && (error.code === 'guard-damaged' || error.code === 'guard-wrong-owner'))
      return null;
    throw error;
  }
  if (opened === undefined) return null;
  const { file, state } = opened;
  try {
    if (!equalBytes(digestOf(state), digest)) return null;
    // Noted at its first start, or when it was replaced. Without the note nobody knows whether this is a copy.
    if (!existsSync(homeFileOf(path))) throw new GuardError('guard-copied', { path });
    await assertAtHome(path);
    return state;
  } finally {
    await file.close();
  }
}

/**
 * [REC-6] For a replica whose log is gone while its marks are here: the next log may begin from nothing. What the marks know of votes in
 * their view rested on that log, so no vote of that view, or below, is signed any more. `moveAside` runs first, under the locks of all its files: were
 * it the other way round, a crash between the two would leave a damaged log without the floor that shows it. A file that is not there has no floor.
 * @throws GuardError as `inspectSignState`; guard-missing: none of them is there
 */
export async function giveUpLog(files: readonly SignStatePlace[], moveAside: () => Promise<void>): Promise<void> {
  const opened: { readonly file: SlotFile; readonly state: SignState }[] = [];
  try {
    for (const { path, owner } of files) {
      const each = await openSignState(path, owner);
      if (each !== undefined) opened.push(each);
    }
    if (opened.length === 0) throw new GuardError('guard-missing', { path: files[0]?.path ?? '' });
    await moveAside();
    for (const { file, state } of opened) await file.write(encodeSignState(withoutLog(state)));
  } finally {
    for (const { file } of opened) await file.close();
  }
}

/**
 * [REC-20] Ends this epoch for the key, durably: whatever process opens the file later signs no vote there. Returns the highest prepared certificate that the
 * key has promised to remember. Null: it remembers none. May be called again.
 * @returns 'forgotten': the file is in quarantine, or there is none. Nothing has changed, and nothing is signed either
 * @throws GuardError as `inspectSignState`; guard-copied; guard-epoch-passed: the marks are of a later epoch
 */
export async function sealEpoch({ path, owner }: SignStatePlace, epoch: Epoch): Promise<Bytes | null | 'forgotten'> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return 'forgotten';
  const { file, state } = opened;
  try {
    if (state.quarantined) return 'forgotten';
    await assertAtHome(path);
    const { marks } = state;
    if (marks.epoch > epoch) throw new GuardError('guard-epoch-passed', { path, epoch, file: marks.epoch });
    const after = sealed(state, epoch);
    await file.write(encodeSignState(after));
    return after.lock;
  } finally {
    await file.close();
  }
}

export interface SignStatePlace {
  readonly path: string;
  readonly owner: SignStateOwner;
}
