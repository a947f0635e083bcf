// The content of the sign-state file, in which the vote guard remembers what a key may have signed, and its encoding.
// slots.ts puts the bytes on disk and detects damage.
//
// The layout is big-endian, and has these parts in order: a layout number, the public key, the chain id, the epoch, the
// floor that the log must reach, the marks (marks.ts), and the lock (the highest prepared certificate). A view-change
// to retransmit, or the digest of a replaced file, may follow.
//
// Every write holds the whole content, so a start replays nothing. The size is bounded by `contentBytesMax`. A
// quarantine has layout numbers of its own instead of a flag: a program that does not know them refuses the file, and
// so cannot vote.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from '../../protocol/base/assert.ts';
import { LayoutReader, LayoutWriter } from '../../protocol/base/layout.ts';
import {
  asEpoch,
  asHash,
  asHeight,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type View,
} from '../../protocol/base/types.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import {
  type CheckpointMark,
  checkpointsMax,
  emptyMarks,
  type HeightMarks,
  heightsMax,
  type Marks,
  type ViewMark,
} from './marks.ts';

/** The prepared certificate of 128 replicas is 86 signatures of 68 bytes and its position. */
export const lockBytesMax = 16 * 1024;

export interface SignState {
  /** The owner of the marks. 32 bytes each. */
  readonly publicKey: Bytes;
  readonly chainId: Hash;
  readonly marks: Marks;
  /** The log must reach this position when it is opened. */
  readonly floor: LogPosition;
  /** Opaque to this folder; at most `lockBytesMax`. Null: never set. */
  readonly lock: Bytes | null;
  /**
   * True if the key's signatures from before this file are unknown.
   * The key signs nothing binding until it is readmitted (REC-1).
   */
  readonly quarantined: boolean;
  /** [REC-12] SHA-256 of the content that a quarantine has replaced, 32 bytes. Null if that was missing or damaged. */
  readonly replaced: Bytes | null;
}

/** The expected owner of a file. 32 bytes each. */
export type SignStateOwner = Pick<SignState, 'publicKey' | 'chainId'>;

/** The chain id in a founder's sign-state before its first start. No document has this hash. */
export const NO_CHAIN = asHash(new Uint8Array(32));

export const isBoundToChain = ({ chainId }: SignStateOwner): boolean => chainId.some((byte) => byte !== 0);

const noFloor: LogPosition = { sequence: 0, hash: new Uint8Array(32) };

/**
 * [REC-1] Returns the first state for a key that has never signed or, if `quarantined`, whose signatures are unknown.
 */
export function initialSignState(
  { publicKey, chainId }: SignStateOwner,
  epoch: Epoch,
  quarantined: boolean,
): SignState {
  const marks = emptyMarks(epoch, asView(0));
  return { publicKey, chainId, marks, floor: noFloor, lock: null, quarantined, replaced: null };
}

/**
 * [REC-6] Returns a state that accepts an empty log.
 * Gives up voting at or below the marked view, which depended on the old log.
 */
export function stateAfterLogLoss(state: SignState): SignState {
  const { view, abstainedView, request } = state.marks;
  // If the key has only requested the view, no vote in it depended on the log. The request stays valid.
  const givenUp = asView(Math.max(request === null ? view : view - 1, abstainedView ?? 0));
  const marks = hasSigned(state) ? { ...state.marks, abstainedView: givenUp } : state.marks;
  return { ...state, marks, floor: noFloor };
}

/** The abstained view of a frozen epoch. No core reaches this view. */
export const FROZEN_VIEW = asView(Number.MAX_SAFE_INTEGER);

/**
 * [REC-20] Returns a state that signs nothing binding in this epoch.
 * The marks stay, and a later epoch begins without the freeze.
 *
 * [REC-46] If the key is not in this epoch, it has no view there. The view then records the last epoch that the key has
 * entered, as the distance to `FROZEN_VIEW`. Older releases read such a state as an ordinary frozen one.
 */
export function withFrozenEpoch(state: SignState, epoch: Epoch): SignState {
  if (epoch === state.marks.epoch) return { ...state, marks: { ...state.marks, abstainedView: FROZEN_VIEW } };

  const entered = lastEnteredEpoch(state);
  assert(entered <= epoch, 'a key never returns below an epoch in which it may have voted');
  const { marks, ...rest } = stateForNewEpoch(state, epoch);
  return { ...rest, marks: { ...marks, view: asView(FROZEN_VIEW - entered), abstainedView: FROZEN_VIEW } };
}

/** [REC-46] Returns the last epoch in which the key can have voted. A freeze alone does not enter an epoch. */
export function lastEnteredEpoch({ marks }: SignState): Epoch {
  const { epoch, view, abstainedView, led, viewChange, newView, votes } = marks;
  const hasMark = votes.size > 0 || [led, viewChange, newView].some((mark) => mark !== null);
  return abstainedView === FROZEN_VIEW && !hasMark ? asEpoch(Math.min(epoch, FROZEN_VIEW - view)) : epoch;
}

export const isFrozen = ({ abstained }: { readonly abstained: { readonly view: View | null } }): boolean =>
  abstained.view === FROZEN_VIEW;

/** True if this state shows that the key has signed anything binding. */
export function hasSigned({ marks, lock, floor }: SignState): boolean {
  const { view, led, votes, viewChange, newView, checkpoints, heightFloor } = marks;
  const hasMark = [led, viewChange, newView, lock].some((mark) => mark !== null);
  return hasMark || view > 0 || votes.size > 0 || checkpoints.length > 0 || heightFloor > 0 || floor.sequence > 0;
}

/** Identifies the layout of the marks that follow. Another layout gets another number. */
const MARKS_PBFT = 1;
/** The same layout; a program that does not know what a quarantine is refuses the file instead of voting. */
const MARKS_PBFT_QUARANTINED = 2;
/** The same layout, followed by the request (GRD-18). Older programs do not know it. */
const MARKS_PBFT_ASKING = 3;
/** The quarantine layout, followed by the digest of the replaced content (REC-12). */
const MARKS_PBFT_REPLACING = 4;
const FIXED_BYTES = 1 + 32 + 32 + 8 + (8 + 32) + 8 + (1 + 8) + (1 + 8) + 8 + 8 + 2 * (1 + 8 + 32) + 1 + 2 + 1 + 4;
const CHECKPOINT_BYTES = 8 + 32;
const voteBytes = { empty: 8 + 1, hash: 32 };

const votesBytesMax = heightsMax * (voteBytes.empty + 2 * voteBytes.hash);

/** The maximum length of the content. */
export const contentBytesMax = FIXED_BYTES + checkpointsMax * CHECKPOINT_BYTES + votesBytesMax + lockBytesMax;

/**
 * True if the request fits. It uses the space of the absent votes and of a shorter lock:
 * for 128 replicas it has two large certificates.
 */
export function fitsInSlot({ marks: { request }, lock }: Pick<SignState, 'marks' | 'lock'>): boolean {
  return request === null || 4 + request.length + (lock?.length ?? 0) <= votesBytesMax + lockBytesMax;
}

const FLAG_PREPARE = 1;
const FLAG_COMMIT = 2;
/** Prepare and commit name one hash, as they nearly always do: it is written once. */
const FLAG_SHARED_HASH = 4;

function layoutNumberOf({ quarantined, replaced, marks: { request } }: SignState): number {
  if (quarantined) return replaced === null ? MARKS_PBFT_QUARANTINED : MARKS_PBFT_REPLACING;
  return request === null ? MARKS_PBFT : MARKS_PBFT_ASKING;
}

export function encodeSignState(state: SignState): Bytes {
  const { publicKey, chainId, marks, floor, lock, quarantined } = state;
  assert(lock === null || lock.length <= lockBytesMax, 'the lock fits into its slot');
  const votes = encodeVotes(marks.votes);
  const { request } = marks;
  assert(request === null || !quarantined, 'a replica in quarantine asks for nothing');

  const requestBytes = request === null ? 0 : 4 + request.length;
  // The digest is dropped when the quarantine ends.
  const replaced = quarantined ? state.replaced : null;
  const tailBytes = requestBytes + (replaced?.length ?? 0);
  const size =
    FIXED_BYTES + marks.checkpoints.length * CHECKPOINT_BYTES + votes.length + (lock?.length ?? 0) + tailBytes;

  const out = new LayoutWriter(size)
    .u8(layoutNumberOf(state))
    .bytes(publicKey, 32)
    .bytes(chainId, 32)
    .u64(marks.epoch)
    .u64(floor.sequence)
    .bytes(floor.hash, 32)
    .u64(marks.view);
  writeView(out, marks.led);
  writeView(out, marks.abstainedView);
  out.u64(marks.abstainedHeight).u64(marks.heightFloor);
  writeViewMark(out, marks.viewChange);
  writeViewMark(out, marks.newView);

  out.u8(marks.checkpoints.length);
  for (const { height, digest } of marks.checkpoints) out.u64(height).bytes(digest, 32);

  out
    .u8(marks.votes.size >> 8)
    .u8(marks.votes.size & 0xff)
    .bytes(votes, votes.length);

  out.u8(lock === null ? 0 : 1).u32(lock?.length ?? 0);
  if (lock !== null) out.bytes(lock, lock.length);

  if (request !== null) out.u32(request.length).bytes(request, request.length);
  if (replaced !== null) out.bytes(replaced, 32);
  return out.done();
}

/** Returns undefined if the layout is unknown. The digest was right, so another version wrote the file. */
export function decodeSignState(content: Bytes): SignState | undefined {
  try {
    const state = readSignState(new LayoutReader(Uint8Array.from(content)));
    // Re-encoding reveals leftover bytes. Reading past the end throws.
    return state !== undefined && encodeSignState(state).length === content.length ? state : undefined;
  } catch {
    return undefined;
  }
}

function readSignState(input: LayoutReader): SignState | undefined {
  const layout = input.u8();
  if (layout < MARKS_PBFT || layout > MARKS_PBFT_REPLACING) return undefined;

  const publicKey = input.bytes(32);
  const chainId = asHash(input.bytes(32));
  const epoch = asEpoch(input.u64());
  const floor = { sequence: input.u64(), hash: input.bytes(32) };

  const view = asView(input.u64());
  const led = readView(input);
  const abstainedView = readView(input);
  const abstainedHeight = asHeight(input.u64());
  const heightFloor = asHeight(input.u64());
  const viewChange = readViewMark(input);
  const newView = readViewMark(input);

  const checkpoints: CheckpointMark[] = [];
  for (let left = input.u8(); left > 0; left--) {
    checkpoints.push({ height: asHeight(input.u64()), digest: input.bytes(32) });
  }

  const votes = new Map<Height, HeightMarks>();
  for (let left = input.u8() * 256 + input.u8(); left > 0; left--) {
    const height = asHeight(input.u64());
    votes.set(height, readHeightMarks(input));
  }

  const hasLock = input.u8() === 1;
  const lockLength = input.u32();
  const lockBytes = input.bytes(lockLength);
  // At the end of the input, `bytes` returns less and does not throw.
  if (lockBytes.length !== lockLength) return undefined;

  const requestLength = layout === MARKS_PBFT_ASKING ? input.u32() : null;
  const request = requestLength === null ? null : input.bytes(requestLength);
  if (request !== null && request.length !== requestLength) return undefined;

  const marks = {
    epoch,
    view,
    led,
    abstainedView,
    abstainedHeight,
    heightFloor,
    votes,
    viewChange,
    newView,
    request,
    checkpoints,
  };

  const replaced = layout === MARKS_PBFT_REPLACING ? input.bytes(32) : null;
  const quarantined = layout === MARKS_PBFT_QUARANTINED || replaced !== null;
  return { publicKey, chainId, marks, floor, lock: hasLock ? lockBytes : null, quarantined, replaced };
}

function readHeightMarks(input: LayoutReader): HeightMarks {
  const flags = input.u8();
  const prepare = (flags & FLAG_PREPARE) === 0 ? null : input.bytes(32);
  if ((flags & FLAG_SHARED_HASH) !== 0) return { prepare, commit: prepare };
  return { prepare, commit: (flags & FLAG_COMMIT) === 0 ? null : input.bytes(32) };
}

/**
 * Writes directly to memory, since this part is the longest and every vote waits for it.
 * That was measured to take 5 us less than LayoutWriter.
 */
function encodeVotes(votes: ReadonlyMap<Height, HeightMarks>): Bytes {
  const length = votes.size * (voteBytes.empty + 2 * voteBytes.hash);
  // Buffer's pool saves an allocation, but browsers have none.
  const out = globalThis.Buffer?.allocUnsafe(length) ?? new Uint8Array(length);
  const view = new DataView(out.buffer, out.byteOffset, length);

  let at = 0;
  for (const [height, { prepare, commit }] of votes) {
    // Compare by identity: marks.ts shares one array for equal hashes.
    const shared = prepare !== null && prepare === commit;
    view.setUint32(at, Math.floor(height / 0x1_0000_0000));
    view.setUint32(at + 4, height >>> 0);
    out[at + 8] =
      (prepare === null ? 0 : FLAG_PREPARE) | (commit === null ? 0 : FLAG_COMMIT) | (shared ? FLAG_SHARED_HASH : 0);
    at += voteBytes.empty;

    if (prepare !== null) {
      out.set(prepare, at);
      at += voteBytes.hash;
    }
    if (commit !== null && !shared) {
      out.set(commit, at);
      at += voteBytes.hash;
    }
  }

  return out.subarray(0, at);
}

function writeView(out: LayoutWriter, view: View | null): void {
  out.u8(view === null ? 0 : 1).u64(view ?? 0);
}

function readView(input: LayoutReader): View | null {
  const present = input.u8() === 1;
  const view = asView(input.u64());
  return present ? view : null;
}

const noDigest = new Uint8Array(32);

function writeViewMark(out: LayoutWriter, mark: ViewMark | null): void {
  writeView(out, mark?.view ?? null);
  out.bytes(mark?.digest ?? noDigest, 32);
}

function readViewMark(input: LayoutReader): ViewMark | null {
  const view = readView(input);
  const digest = input.bytes(32);
  return view === null ? null : { view, digest };
}

/**
 * [GRD-10] Views restart with each epoch. Checkpoints and the abstained height stay, since heights continue.
 *
 * A recovery may begin the next epoch at a height at which the key has signed a checkpoint. The key must sign that
 * epoch's first checkpoint, or an auxiliary could never enter it. So the checkpoints end with a frozen epoch. Each names
 * its epoch, so two of different epochs are not evidence against the key.
 */
export function stateForNewEpoch(state: SignState, epoch: Epoch): SignState {
  const { abstainedView, abstainedHeight } = state.marks;
  const checkpoints = abstainedView === FROZEN_VIEW ? [] : state.marks.checkpoints;
  return { ...state, marks: { ...emptyMarks(epoch, asView(0)), checkpoints, abstainedHeight }, lock: null };
}
