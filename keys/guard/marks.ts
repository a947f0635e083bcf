// The marks record what a replica's key may have signed, and this file has the rules for adding one. It is pure: no
// file, no key. rules.ts decides when a mark is durable enough to sign.
//
// A pledge has a position, and a key signs only one digest at each position (Castro and Liskov 1999, section 4):
//   prepare, commit        one block hash for each view, height and phase
//   view-change, new-view  one payload for each view. A Raft vote uses the same mark: one candidate for each term.
//   checkpoint             one digest for each height, at rising heights
//   ballot, term           Paxos and Raft mark only the highest number, and nothing is signed below it
//
// The marks must fit into a small file, so they cannot list everything. The invariant is: a position whose mark is
// dropped is refused from then on. A higher view drops the votes of the lower view, and closes that view. A decided
// height drops its votes, and raises `heightFloor`. In doubt every rule refuses, because a refused vote costs only
// time.
//
// Example: the marks hold a prepare for block A in view 2 at height 9. The same prepare is allowed again, and a prepare
// for block B there is a `guard-conflict`. A view-change for view 3 then drops the mark. From now on every vote of view
// 2 is refused with `guard-view-passed`, also the one for A.
//
// A protocol with a new kind of position adds a field to `Marks`, a case to `markPosition`, and its bytes to
// sign-state.ts.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { assert, unreachable } from '../../protocol/base/assert.ts';
import { GUARDED_HEIGHTS_MAX } from '../../protocol/base/bounds.ts';
import type { VotePhase, VotePosition } from '../../protocol/base/certificate.ts';
import {
  asHeight,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type ReplicaId,
  type View,
} from '../../protocol/base/types.ts';
import { GuardRefusal } from '../errors.ts';

/** Heights of one view that are remembered. Beyond it the floor rises (GRD-5). */
export const heightsMax = GUARDED_HEIGHTS_MAX;
export const checkpointsMax = 8;

/** The position of a pledge, and the digest of its content. A key signs only one digest at each position. */
export type PledgePosition =
  | {
      readonly kind: VotePhase;
      readonly epoch: Epoch;
      readonly view: View;
      readonly height: Height;
      readonly digest: Bytes;
    }
  | { readonly kind: 'checkpoint'; readonly epoch: Epoch; readonly height: Height; readonly digest: Bytes }
  | {
      readonly kind: 'view-change' | 'new-view';
      readonly epoch: Epoch;
      readonly view: View;
      readonly digest: Bytes;
      readonly payload: Bytes;
    }
  /** Raft: this key's vote in a term. The digest encodes the candidate's number. */
  | { readonly kind: 'vote'; readonly epoch: Epoch; readonly view: View; readonly digest: Bytes }
  /**
   * Paxos: a ballot, whose number names its one owner; Raft: an append in a term, which has one leader.
   * The digest is PROMISED.
   */
  | {
      readonly kind: BallotKind;
      readonly epoch: Epoch;
      readonly view: View;
      readonly digest: Bytes;
    };

type ViewPosition = Extract<PledgePosition, { readonly kind: 'view-change' | 'new-view' | 'vote' }>;

/** Pledges that mark only their ballot or term (GRD-19). */
export type BallotKind = 'promise' | 'accepted' | 'configured' | 'fast-accepted' | 'appended';

/** A ballot belongs to one proposer, so all promises for it share one digest. */
export const PROMISED: Bytes = new Uint8Array(32);

/** Returns the digest that identifies a vote's candidate. */
export const candidateDigest = (candidate: ReplicaId): Bytes => new Uint8Array(32).fill(candidate + 1);

/** The hashes voted for at one height of the highest view; null: no vote of that phase. */
export type HeightMarks = Readonly<Record<VotePhase, Bytes | null>>;

export interface ViewMark {
  readonly view: View;
  /** SHA-256 of the payload. */
  readonly digest: Bytes;
}

export interface CheckpointMark {
  readonly height: Height;
  /** SHA-256 of the signed text. */
  readonly digest: Bytes;
}

export interface Marks {
  /** The epoch of the views and heights below. Checkpoints may be older. */
  readonly epoch: Epoch;
  /** The highest view of any mark. Only rises; votes below it are refused for ever. */
  readonly view: View;
  /** The highest view this key has led; null: none. Only rises. */
  readonly led: View | null;
  /**
   * Nothing is signed at or below this view (null: no such view) or at or below this height (0: no such height).
   * Only rise.
   */
  readonly abstainedView: View | null;
  readonly abstainedHeight: Height;
  /** Votes of `view` at or below this height are no longer remembered. Rises within a view. */
  readonly heightFloor: Height;
  /** Votes of `view`, in no particular order, at most `heightsMax`. */
  readonly votes: ReadonlyMap<Height, HeightMarks>;
  /** The highest of each; null: none. */
  readonly viewChange: ViewMark | null;
  readonly newView: ViewMark | null;
  /**
   * The payload of the view-change for `view`. If the log loses it, the replica retransmits it instead of asking for
   * yet another view (GRD-18). Null after the first vote, lead or new-view in `view`.
   */
  readonly request: Bytes | null;
  /** By rising height, at most `checkpointsMax`. */
  readonly checkpoints: readonly CheckpointMark[];
}

/** State beside the marks that lasts only until the process restarts. */
export interface Incarnation {
  /** No vote at or below this view; -1: none is burned. */
  readonly burned: number;
  /** The proposals signed without a mark since the start. */
  readonly proposals: SignedProposals;
}

export function emptyMarks(epoch: Epoch, view: View): Marks {
  return {
    epoch,
    view,
    led: null,
    abstainedView: null,
    abstainedHeight: asHeight(0),
    heightFloor: asHeight(0),
    votes: new Map(),
    viewChange: null,
    newView: null,
    request: null,
    checkpoints: [],
  };
}

/**
 * A copy of the marks for trying a batch.
 * If one pledge is refused, the copy is dropped and nothing has changed (GRD-1).
 */
export class MarksDraft {
  #marks: Marks;
  readonly #incarnation: Incarnation;
  #votesCopied = false;
  #votes: Map<Height, HeightMarks> = new Map();

  constructor(marks: Marks, incarnation: Incarnation) {
    this.#marks = marks;
    this.#incarnation = incarnation;
  }

  get marks(): Marks {
    return this.#marks;
  }

  /** Marks the position, unless it is already marked with the same digest. Copies the digest. @throws GuardRefusal */
  markPosition(position: PledgePosition): void {
    assertEpoch(this.#marks, position.epoch);
    assert(position.digest.length === 32, 'a position is taken for a digest of 32 bytes');
    if ('view' in position) assertUnsignedInteger(position.view, 'view');
    if ('height' in position) assertUnsignedInteger(position.height, 'height');

    switch (position.kind) {
      case 'prepare':
      case 'commit':
        this.#markVote(position.kind, position.view, position.height, position.digest);
        break;
      case 'checkpoint':
        this.#markCheckpoint(position.height, position.digest);
        break;
      case 'view-change':
        this.#markViewMessage('viewChange', position, position.payload);
        break;
      // [GRD-19] A Raft vote uses the view-change mark: one per term, in rising order.
      // The log records the candidate (RAFT-E-2).
      case 'vote':
        this.#markViewMessage('viewChange', position, null);
        break;
      case 'new-view':
        this.#markViewMessage('newView', position, null);
        break;
      case 'promise':
      case 'accepted':
      case 'configured':
      case 'fast-accepted':
      case 'appended':
        this.#markBallot(position.kind, position.view);
        break;
      default:
        unreachable(position);
    }
  }

  /** [GRD-6] Records that this key leads the view. The next start burns the view. @throws GuardRefusal */
  markLead(view: View): void {
    assertUnsignedInteger(view, 'view');
    assertVotable(this.#marks, this.#incarnation, view);

    this.#raiseView(view);
    if (this.#marks.led !== view) this.#marks = { ...this.#marks, led: view, request: null };
  }

  /** [GRD-12] Gives up every position at or below the view or the height. */
  abstain(view: View, height: Height): void {
    assertUnsignedInteger(view, 'view');
    assertUnsignedInteger(height, 'height');

    const { abstainedView, abstainedHeight } = this.#marks;
    this.#marks = {
      ...this.#marks,
      abstainedView: abstainedView === null || view > abstainedView ? view : abstainedView,
      abstainedHeight: height > abstainedHeight ? height : abstainedHeight,
    };
  }

  /** [REC-4] Like `abstain`, and also forbids a view-change for the next view: a forgotten one may be in transit. */
  readmit(view: View, height: Height): void {
    this.abstain(view, height);

    const entered = asView(view + 1);
    if (entered <= this.#marks.view) return;
    this.#raiseView(entered);
    this.#marks = { ...this.#marks, viewChange: { view: entered, digest: new Uint8Array(32) } };
  }

  #markVote(phase: VotePhase, view: View, height: Height, digest: Bytes): void {
    assertVotable(this.#marks, this.#incarnation, view);

    // Check the marks first: a prepare that contradicts a mark must count as a conflict, and burn the view (GRD-17).
    if (checkVoteAgainstMarks(this.#marks, phase, view, height, digest) === 'held') return;
    if (phase === 'prepare') this.#incarnation.proposals.assertNoConflict(view, height, digest);

    this.#raiseView(view);
    this.#copyVotes();
    if (this.#marks.request !== null) this.#marks = { ...this.#marks, request: null };

    const marked = this.#votes.get(height) ?? { prepare: null, commit: null };
    const other = phase === 'prepare' ? marked.commit : marked.prepare;
    // If both phases have the same hash, share one array, so that sign-state.ts writes it once.
    const storedHash = other !== null && equalBytes(other, digest) ? other : new Uint8Array(digest);
    this.#votes.set(
      height,
      phase === 'prepare' ? { ...marked, prepare: storedHash } : { ...marked, commit: storedHash },
    );
    this.#dropLowestHeights();
  }

  /**
   * [GRD-5] Drops the marks of heights that the log holds as decided, and refuses further votes there. So a write
   * contains only the window. Ballots and terms have no such marks, so they cause no write here (GRD-19).
   */
  forgetVotesUpTo(decided: Height): void {
    if (decided <= this.#marks.heightFloor || this.#marks.votes.size === 0) return;

    this.#copyVotes();
    for (const height of this.#votes.keys()) if (height <= decided) this.#votes.delete(height);
    this.#marks = { ...this.#marks, heightFloor: decided };
  }

  #copyVotes(): void {
    if (this.#votesCopied) return;
    this.#votes = new Map(this.#marks.votes);
    this.#votesCopied = true;
    this.#marks = { ...this.#marks, votes: this.#votes };
  }

  /** [GRD-5] Bounds the marks. Votes at dropped heights are refused. */
  #dropLowestHeights(): void {
    while (this.#votes.size > heightsMax) {
      let lowest = Number.POSITIVE_INFINITY;
      for (const height of this.#votes.keys()) if (height < lowest) lowest = height;
      this.#votes.delete(asHeight(lowest));
      this.#marks = { ...this.#marks, heightFloor: asHeight(lowest) };
    }
  }

  /**
   * [GRD-8] Allows one digest per height, in rising order.
   * A lower height is signed again only if its mark is still held.
   */
  #markCheckpoint(height: Height, digest: Bytes): void {
    const { checkpoints, abstainedHeight } = this.#marks;
    const marked = checkpoints.find((mark) => mark.height === height);
    if (marked !== undefined && !equalBytes(marked.digest, digest))
      throw new GuardRefusal('guard-conflict', { kind: 'checkpoint', height });

    const highest = checkpoints.at(-1)?.height ?? -1;
    const isPassed = height <= abstainedHeight || (marked === undefined && height <= highest);
    if (isPassed) throw new GuardRefusal('guard-height-passed', { kind: 'checkpoint', height });

    if (marked !== undefined) return;
    const extended = [...checkpoints, { height, digest: new Uint8Array(digest) }];
    this.#marks = { ...this.#marks, checkpoints: extended.slice(-checkpointsMax) };
  }

  /**
   * [GRD-9] [GRD-18] Allows one payload per view. Below the highest marked view, allows only the payload that is
   * already marked.
   * @param request the payload to retransmit after a restart (GRD-18)
   */
  #markViewMessage(field: 'viewChange' | 'newView', { kind, view, digest }: ViewPosition, request: Bytes | null): void {
    const existing = this.#marks[field];
    const { abstainedView } = this.#marks;
    if (abstainedView !== null && view <= abstainedView) throw new GuardRefusal('guard-view-burned', { kind, view });

    if (existing !== null && existing.view === view) {
      if (equalBytes(existing.digest, digest)) return;
      throw new GuardRefusal('guard-conflict', { kind, view });
    }

    if (view < this.#marks.view) throw new GuardRefusal('guard-view-passed', { kind, view, marked: this.#marks.view });

    this.#raiseView(view);
    const requestCopy = request === null ? null : new Uint8Array(request);
    this.#marks = { ...this.#marks, [field]: { view, digest: new Uint8Array(digest) }, request: requestCopy };
  }

  /**
   * [GRD-19] Refuses ballots below the highest marked one. Only the log holds the accepted values, so only the first
   * acceptance of a ballot needs a write here.
   */
  #markBallot(kind: BallotKind, view: View): void {
    const { abstainedView } = this.#marks;
    if (abstainedView !== null && view <= abstainedView) throw new GuardRefusal('guard-view-burned', { kind, view });
    if (view < this.#marks.view) throw new GuardRefusal('guard-view-passed', { kind, view, marked: this.#marks.view });
    this.#raiseView(view);
  }

  /** [GRD-3] Keeps votes only for the highest view, since votes below it are refused. */
  #raiseView(view: View): void {
    assert(view >= this.#marks.view, 'the view of the marks only rises');
    if (view === this.#marks.view) return;

    this.#votes = new Map();
    this.#votesCopied = true;
    this.#marks = { ...this.#marks, view, heightFloor: asHeight(0), votes: this.#votes, request: null };
  }
}

/**
 * [GRD-7] The proposals signed without a mark, in the view that this process leads.
 * A restart loses them and burns the view.
 */
export class SignedProposals {
  #view: View | null = null;
  #lowest = Number.POSITIVE_INFINITY;
  #highest = -1;
  readonly #hashes = new Map<Height, Bytes>();

  /** The view this incarnation may propose in; null: none. */
  get view(): View | null {
    return this.#view;
  }

  startView(view: View): void {
    if (this.#view === view) return;

    this.#view = view;
    this.#lowest = Number.POSITIVE_INFINITY;
    this.#highest = -1;
    this.#hashes.clear();
  }

  /**
   * Checks that a prepare in the led view matches the proposal. Heights below the first proposal are free: the primary
   * prepares the view's base like every replica (PBFT-NV-3), often after proposing on top. @throws GuardRefusal
   */
  assertNoConflict(view: View, height: Height, hash: Bytes): void {
    if (view !== this.#view) return;

    const proposed = this.#hashes.get(height);
    if (proposed !== undefined && !equalBytes(proposed, hash))
      throw new GuardRefusal('guard-conflict', { kind: 'proposal', view, height });

    // The hash at a height among the proposals may have been evicted, so a prepare there could contradict it.
    const isAmongProposals = height >= this.#lowest && height <= this.#highest;
    if (proposed === undefined && isAmongProposals)
      throw new GuardRefusal('guard-height-passed', { kind: 'proposal', view, height });
  }

  /** Checks that a new proposal is above all others. @throws GuardRefusal */
  assertHeightRises(view: View, height: Height): void {
    if (view === this.#view && !this.#hashes.has(height) && height <= this.#highest)
      throw new GuardRefusal('guard-height-passed', { kind: 'proposal', view, height });
  }

  /** Call after `assertNoConflict` and `assertHeightRises`. Copies the hash. */
  add(height: Height, hash: Bytes): void {
    if (this.#hashes.has(height)) return;
    assert(height > this.#highest, 'the heights of proposals rise');

    this.#lowest = Math.min(this.#lowest, height);
    this.#highest = height;
    this.#hashes.set(height, new Uint8Array(hash));

    // Heights are inserted in rising order, so the first key is the lowest. Dropped heights are refused.
    for (const lowest of this.#hashes.keys()) {
      if (this.#hashes.size <= heightsMax) break;
      this.#hashes.delete(lowest);
    }
  }
}

/** [GRD-20] The blocks that this replica has signed as decided since its start: one for each recent height. */
export class SignedDecisions {
  readonly #hashes = new Map<Height, Bytes>();

  /**
   * Records that this block is signed as decided. Copies the hash.
   * @throws GuardRefusal guard-conflict if another block was signed for this height
   */
  record(height: Height, hash: Bytes): void {
    const signed = this.#hashes.get(height);
    if (signed !== undefined && !equalBytes(signed, hash))
      throw new GuardRefusal('guard-conflict', { kind: 'decided', height });
    if (signed === undefined) this.#hashes.set(height, new Uint8Array(hash));

    for (const oldest of this.#hashes.keys()) {
      if (this.#hashes.size <= heightsMax) break;
      this.#hashes.delete(oldest);
    }
  }
}

/**
 * Returns a name for the position, without the digest. If a position allows several pledges, `of` distinguishes them.
 */
export function positionName(position: PledgePosition, of: Bytes | undefined): string {
  switch (position.kind) {
    case 'prepare':
    case 'commit':
      return `${position.kind} ${position.view} ${position.height}`;
    case 'checkpoint':
      return `${position.kind} ${position.height}`;
    case 'view-change':
    case 'new-view':
    case 'promise':
    case 'accepted':
    case 'configured':
    case 'fast-accepted':
    case 'vote':
    case 'appended':
      return `${position.kind} ${position.view}${of === undefined ? '' : ` ${toHex(of)}`}`;
  }
}

/** Asserts that the file can hold this number. */
export function assertUnsignedInteger(value: number, what: string): void {
  assert(Number.isSafeInteger(value) && value >= 0, `a ${what} is an integer from 0 to 2^53 - 1`);
}

/** [GRD-10] Views and heights are valid only within one epoch. @throws GuardRefusal */
export function assertEpoch(marks: Marks, epoch: Epoch): void {
  if (epoch !== marks.epoch) throw new GuardRefusal('guard-wrong-epoch', { epoch, opened: marks.epoch });
}

/** [GRD-4] No vote below the highest view, [GRD-7] nor in a view led before the start. @throws GuardRefusal */
export function assertVotable(marks: Marks, { burned }: Incarnation, view: View): void {
  if (view <= burned) throw new GuardRefusal('guard-view-burned', { view, burned });
  if (view < marks.view) throw new GuardRefusal('guard-view-passed', { view, marked: marks.view });
}

/**
 * [GRD-2] Allows one hash per view, height and phase.
 * At or below the floor, allows only votes that are still marked. @throws GuardRefusal
 */
export function checkVoteAgainstMarks(
  marks: Marks,
  phase: VotePhase,
  view: View,
  height: Height,
  hash: Bytes,
): 'free' | 'held' {
  const fields = { kind: phase, view, height };
  if (height <= marks.abstainedHeight) throw new GuardRefusal('guard-height-passed', fields);
  if (view !== marks.view) return 'free';

  const marked = marks.votes.get(height)?.[phase] ?? null;
  if (marked !== null) {
    if (equalBytes(marked, hash)) return 'held';
    throw new GuardRefusal('guard-conflict', fields);
  }

  if (height <= marks.heightFloor) throw new GuardRefusal('guard-height-passed', fields);
  return 'free';
}

/** Returns the marked votes as positions, by rising height. */
export function markedVotesOf({ view, votes }: Marks): Omit<VotePosition, 'epoch'>[] {
  const marks: Omit<VotePosition, 'epoch'>[] = [];
  for (const [height, marked] of [...votes].sort(([a], [b]) => a - b)) {
    for (const phase of ['prepare', 'commit'] as const) {
      const hash = marked[phase];
      // The marks of votes are the hashes of blocks; the brand was lost on the way through the file.
      if (hash !== null) marks.push({ phase, view, height, hash: hash as Hash });
    }
  }

  return marks;
}
