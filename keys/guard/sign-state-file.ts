// Opens the sign-state file for guard.ts: locks it, reads it, and checks that it belongs to this key and chain. The
// other functions create, inspect and repair the file for the commands of operators, and need no secret key.
//
// No repair lets a key contradict a vote that it may have signed (docs/explain/adr/0006-amnesia.md):
//   the file is lost          A new file starts in quarantine.
//   that was a mistake        The earlier content returns, but only if its digest is the one that the quarantine
//                             replaced.
//   the log is lost           The marks stay, and the key gives up the view whose votes depended on the log.
//   the epoch is to be ended  For a recovery by operators, the epoch is frozen: the key never votes in it again.
//
// Undoing a quarantine is safe, because the guard signs nothing binding in quarantine. Both files must be the originals
// (REC-8), since a copy would look valid for ever. The log has changed meanwhile, so the key gives up its view, as
// after a lost log.
//
// A lost log needs no quarantine, because the marks and the lock are all that a view-change needs. Only the undecided
// chain of the current view is lost. The next view-change carries the lock, and every later vote is at an unused
// position (REC-6).
//
// Each change is one write under the file's lock. So it is atomic, and fails with `guard-locked` while the replica
// runs.

import { hash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { asEpoch, type Epoch } from '../../protocol/base/types.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import { GuardError } from '../errors.ts';
import { identityNotePathOf, pinOrCheckFileIdentity } from './file-identity.ts';
import {
  decodeSignState,
  encodeSignState,
  hasSigned,
  initialSignState,
  isBoundToChain,
  isFrozen,
  lastEnteredEpoch,
  NO_CHAIN,
  type SignState,
  type SignStateOwner,
  stateAfterLogLoss,
  withFrozenEpoch,
} from './sign-state.ts';
import { SlotFile } from './slot-file.ts';
import { decodeSlotFile, UNREADABLE_AS_INVALID } from './slots.ts';

/** Returns undefined if there is no such file. The lock is held until `file` is closed. @throws GuardError */
export async function openSignState(
  path: string,
  owner: SignStateOwner,
): Promise<{ readonly file: SlotFile; readonly state: SignState } | undefined> {
  const opened = await SlotFile.open(path);
  if (opened === undefined) return undefined;

  const { file, content } = opened;
  try {
    return { file, state: decodeOwnState(content, { path, owner }) };
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** @throws GuardError guard-damaged, guard-wrong-owner */
function decodeOwnState(content: Bytes | undefined, { path, owner }: SignStateLocation): SignState {
  const state = content && decodeSignState(content);
  if (state === undefined) throw new GuardError('guard-damaged', { path });

  const isOfOtherChain = isBoundToChain(state) && !equalBytes(state.chainId, owner.chainId);
  if (!equalBytes(state.publicKey, owner.publicKey) || isOfOtherChain)
    throw new GuardError('guard-wrong-owner', { path });
  return state;
}

/**
 * [REC-1] Creates a file in quarantine. Never replaces an existing file.
 * @param replaced the digest of the previous file (REC-12); null if that was missing or damaged
 * @returns false if the file already exists
 */
export function createQuarantinedSignState(
  path: string,
  owner: SignStateOwner,
  epoch: Epoch,
  replaced: Bytes | null = null,
): Promise<boolean> {
  return SlotFile.create(path, encodeSignState({ ...initialSignState(owner, epoch, true), replaced }));
}

/** [FND-4] Creates an empty file that belongs to no chain yet. This is safe only for a key that was just generated. */
export async function createUnboundSignState(path: string, publicKey: Bytes): Promise<void> {
  await SlotFile.create(path, encodeSignState(initialSignState({ publicKey, chainId: NO_CHAIN }, asEpoch(0), false)));
  // Without the note, two copies of the new directory could both start.
  await pinOrCheckFileIdentity(path);
}

/**
 * [FND-4] Binds an unbound file to the owner's chain, in one write under its lock.
 * @param hasRun true if the replica has run before, so that an unbound file must be an old copy
 * @returns false, without a change, if the file is missing or already bound to this chain
 * @throws GuardError as `inspectSignState`; guard-copied
 */
export async function bindSignState({ path, owner }: SignStateLocation, hasRun: boolean): Promise<boolean> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return false;

  const { file, state } = opened;
  try {
    if (isBoundToChain(state)) return false;
    if (hasRun) throw new GuardError('guard-copied', { path });
    await pinOrCheckFileIdentity(path);

    await file.write(encodeSignState({ ...state, chainId: owner.chainId }));
    return true;
  } finally {
    await file.close();
  }
}

const digestOf = (state: SignState): Bytes => hash('sha256', encodeSignState(state), 'buffer');

/** A summary of an intact file, for operators. */
export interface SignStateSummary {
  /** [FND-4] False for a founder's file from before the first start. */
  readonly bound: boolean;
  readonly quarantined: boolean;
  /** [REC-20] True if the key no longer votes in this epoch. */
  readonly frozen: boolean;
  /** True if the key has signed anything binding. */
  readonly hasSigned: boolean;
  readonly view: number;
  readonly epoch: number;
  /** [REC-46] The last epoch in which the key can have voted. Below `epoch` if only a freeze has led there. */
  readonly enteredEpoch: number;
  /** The position that the log must have reached. Sequence 0 accepts any log. */
  readonly floor: LogPosition;
  /** The digest of the whole content. */
  readonly digest: Bytes;
}

/**
 * Returns undefined if there is no file.
 * @throws GuardError guard-damaged, guard-wrong-owner, guard-locked, guard-lock-unavailable
 */
export async function inspectSignState(path: string, owner: SignStateOwner): Promise<SignStateSummary | undefined> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return undefined;

  await opened.file.close();
  return summarize(opened.state);
}

/**
 * Like `inspectSignState`, for a file that no process writes, such as a backup's. Takes no lock, and so needs no right
 * to write.
 */
export async function inspectUnusedSignState(path: string, owner: SignStateOwner) {
  if (!existsSync(path)) return undefined;
  const { bytes } = await readStoredFile(path, UNREADABLE_AS_INVALID);
  return summarize(decodeOwnState(decodeSlotFile(bytes)?.content, { path, owner }));
}

function summarize(state: SignState): SignStateSummary {
  const { quarantined, marks, floor } = state;
  const digest = digestOf(state);
  const abstained = { view: marks.abstainedView };
  return {
    bound: isBoundToChain(state),
    quarantined,
    frozen: isFrozen({ abstained }),
    hasSigned: hasSigned(state),
    view: marks.view,
    epoch: marks.epoch,
    enteredEpoch: lastEnteredEpoch(state),
    floor,
    digest,
  };
}

/**
 * [REC-12] Ends a mistaken quarantine: writes the replaced state back into the quarantined file, in one write and under
 * its lock. A key in quarantine signs nothing binding, so the earlier state is still the newest. The log has changed
 * meanwhile, so the votes that depended on it are given up, as after a lost log (REC-6).
 * @param aside files that may hold the earlier state; the digest identifies the right one
 * @returns false, without a change, if the file is not in quarantine or no other file holds the replaced state
 * @throws GuardError as `inspectSignState`; guard-missing; guard-copied if one of the two files is a copy
 */
export async function undoQuarantine({ path, owner }: SignStateLocation, aside: readonly string[]): Promise<boolean> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) throw new GuardError('guard-missing', { path });

  const { file, state } = opened;
  try {
    const { quarantined, replaced } = state;
    if (!quarantined || replaced === null) return false;
    await pinOrCheckFileIdentity(path);

    for (const candidate of aside) {
      const earlier = await readStateWithDigest(candidate, owner, replaced);
      if (earlier === null) continue;
      await file.write(encodeSignState(stateAfterLogLoss(earlier)));
      return true;
    }
    return false;
  } finally {
    await file.close();
  }
}

/**
 * Returns the file's state, or null if it is unreadable or has another digest.
 * @throws GuardError guard-copied, guard-locked (still in use)
 */
async function readStateWithDigest(path: string, owner: SignStateOwner, digest: Bytes): Promise<SignState | null> {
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

    // The note was written at the first start, or when the file was replaced. Without it, the file may be a copy.
    if (!existsSync(identityNotePathOf(path))) throw new GuardError('guard-copied', { path });
    await pinOrCheckFileIdentity(path);
    return state;
  } finally {
    await file.close();
  }
}

/**
 * [REC-6] Lets a replica that has lost its log, but not its marks, start with an empty log. The votes of the marked
 * view depended on the old log, so the key signs no more votes at or below that view. `moveAside` runs first, under the
 * locks of all files. In the other order, a crash could leave a damaged log without the floor that reveals the damage.
 * Missing files have no floor and are skipped.
 * @throws GuardError as `inspectSignState`; guard-missing if none of the files exists
 */
export async function recordLogLoss(
  files: readonly SignStateLocation[],
  moveAside: () => Promise<void>,
): Promise<void> {
  const opened: { readonly file: SlotFile; readonly state: SignState }[] = [];
  try {
    for (const { path, owner } of files) {
      const each = await openSignState(path, owner);
      if (each !== undefined) opened.push(each);
    }
    if (opened.length === 0) throw new GuardError('guard-missing', { path: files[0]?.path ?? '' });

    await moveAside();
    for (const { file, state } of opened) await file.write(encodeSignState(stateAfterLogLoss(state)));
  } finally {
    for (const { file } of opened) await file.close();
  }
}

/**
 * [REC-20] Ends this epoch for the key, durably: no later process signs a vote in it. May be called again.
 * @returns the highest prepared certificate that the file holds, or null if it holds none. 'forgotten' if the file is
 * missing or in quarantine: then nothing changes, and the key cannot vote anyway
 * @throws GuardError as `inspectSignState`; guard-copied; guard-epoch-passed if the marks belong to a later epoch
 */
export async function freezeEpoch(
  { path, owner }: SignStateLocation,
  epoch: Epoch,
): Promise<Bytes | null | 'forgotten'> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return 'forgotten';

  const { file, state } = opened;
  try {
    if (state.quarantined) return 'forgotten';
    await pinOrCheckFileIdentity(path);

    const { marks } = state;
    if (marks.epoch > epoch) throw new GuardError('guard-epoch-passed', { path, epoch, file: marks.epoch });

    const frozenState = withFrozenEpoch(state, epoch);
    await file.write(encodeSignState(frozenState));
    return frozenState.lock;
  } finally {
    await file.close();
  }
}

/**
 * [REC-46] If only a freeze has moved the key beyond this epoch, freezes the key in this epoch instead. The key can then
 * vote in another history of the later epochs. Otherwise changes nothing.
 * @throws GuardError as `inspectSignState`; guard-copied
 */
export async function moveFreezeBack({ path, owner }: SignStateLocation, epoch: Epoch): Promise<void> {
  const opened = await openSignState(path, owner);
  if (opened === undefined) return;

  const { file, state } = opened;
  try {
    if (state.marks.epoch <= epoch || lastEnteredEpoch(state) > epoch) return;
    await pinOrCheckFileIdentity(path);
    await file.write(encodeSignState(withFrozenEpoch(state, epoch)));
  } finally {
    await file.close();
  }
}

export interface SignStateLocation {
  readonly path: string;
  readonly owner: SignStateOwner;
}
