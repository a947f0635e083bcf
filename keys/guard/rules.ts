// The vote guard as a state machine: no file, no key, no clock. If a signature is allowed, it returns the bytes to
// sign. guard.ts runs it over the sign-state file, and the simulator runs the same code over a simulated disk.
//
// marks.ts says which pledges contradict each other. This file adds time: a pledge may be signed only when its mark is
// durable (GRD-1). A pledge passes through three states:
//   remembered  `recordPledges` has checked it, and has changed `content`. The change gets a number.
//   in a write  `beginWrite` has returned a content that includes the change.
//   signable    `onWriteDurable` has reported that write as durable. Only now does `authorizePledge` return the bytes.
//
// Three counters track this, with `#durableChanges` <= `#changesInWrite` <= `#changes`. A change that is made after
// `beginWrite` is not part of that write, and waits for the next one.
//
// Example: vote X is remembered as change 5, and a write begins. Vote Y is remembered as change 6. The write ends, so X
// is signable. Y is still refused with `guard-not-promised`, because a crash now would lose its mark.
//
// Two things stay in memory only. The list of signable pledges is lost in a restart, so a pledge must be remembered
// again, which checks it against the marks. The proposals of a led view are lost too, so a restart burns that view: the
// key never votes in it again (GRD-7).
//
// A key in quarantine has lost its marks, and records no pledge until it is readmitted.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { assert } from '../../protocol/base/assert.ts';
import { GUARDED_HEIGHTS_MAX } from '../../protocol/base/bounds.ts';
import { decidedSigningBytes, type VotePosition, voteSigningBytes } from '../../protocol/base/certificate.ts';
import { asHash, asView, type Epoch, type Height, type View } from '../../protocol/base/types.ts';
import { bundleSigningBytes } from '../../protocol/chain/bundle.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { type NoOpCause, noOpAt } from '../../protocol/engine/no-op.ts';
import { encodeBundlePayload } from '../../protocol/wire/encode-bundle.ts';
import type { ReplicaPledge } from '../../protocol/wire/replica-messages.ts';
import { GuardRefusal } from '../errors.ts';
import { checkedStatementBytes } from '../statement.ts';
import {
  assertEpoch,
  assertUnsignedInteger,
  assertVotable,
  checkVoteAgainstMarks,
  MarksDraft,
  markedVotesOf,
  positionName,
  SignedDecisions,
  SignedProposals,
  type ViewMark,
} from './marks.ts';
import { type PledgeLayouts, signingDataOf } from './pledges.ts';
import { fitsInSlot, lockBytesMax, type SignState, stateForNewEpoch } from './sign-state.ts';

/**
 * A pledge with its encoded message. Prepares, commits and checkpoints ignore the payload;
 * other pledges are signed over it.
 */
export interface PledgePayload {
  readonly pledge: ReplicaPledge;
  readonly payload: Bytes;
}

export interface PledgeBatch<P extends PledgePayload = PledgePayload> {
  /** In the core's order: a commit may come before the view-change that ends its view, but not after it. */
  readonly pledges: readonly P[];
  /** The highest prepared certificate, opaque, at most `lockBytesMax` bytes; null: unchanged. */
  readonly lock: Bytes | null;
  /** The log's last position confirmed durable before this batch. Never decreases. */
  readonly log: LogPosition;
  /** The highest height that the log holds as decided at `log`. Votes up to it are given up (GRD-5). Default: none. */
  readonly decided?: Height;
}

/** A proposal: its signature is the primary's prepare vote. */
export type ProposalPosition = Omit<VotePosition, 'phase'>;

/** The guard's memory, for recovery. Never needed to decide whether to sign. */
export interface GuardState {
  readonly epoch: Epoch;
  /** The highest view of any mark: the core must not start below it. */
  readonly view: View;
  /** The highest view this key has led; null: none. */
  readonly led: View | null;
  /** No vote is signed at or below this view in this incarnation; null: no such view. */
  readonly burned: View | null;
  /** Nothing is signed at or below these, ever (GRD-12); null and 0: no such position. */
  readonly abstained: { readonly view: View | null; readonly height: Height };
  /** True if the key's earlier signatures are unknown. No pledge is signed until `readmit`. */
  readonly quarantined: boolean;
  readonly lock: Bytes | null;
  readonly floor: LogPosition;
  readonly viewChange: ViewMark | null;
  readonly newView: ViewMark | null;
  /**
   * The payload of the view-change for `view` (GRD-18).
   * Null if there is none, or if the key has signed anything else in that view.
   */
  readonly request: Bytes | null;
  /** Votes of `view`, by rising height. */
  readonly marks: readonly Omit<VotePosition, 'epoch'>[];
}

/** If the log is this many batches ahead of the floor, the floor is written even without another change. */
export const floorLagMax = 64;

/** The maximum number of signable pledges, unless one batch has more. Older ones are dropped, and then refused. */
const recordedPledgesMax = 4 * GUARDED_HEIGHTS_MAX;

interface RecordedPledge {
  readonly digest: Bytes;
  readonly signingBytes: Bytes;
  /** The number of the state change that records the pledge. */
  readonly change: number;
}

type MarkedPledge = readonly [positionName: string, pledge: Omit<RecordedPledge, 'change'>];

/** A position to give up: nothing is signed at or below either. */
export interface AbstentionBound {
  readonly view: View;
  readonly height: Height;
}

export class VoteGuard {
  readonly #layouts: PledgeLayouts;
  /** Ahead of the disk while a write is under way. Replaced, never changed in place. */
  #state: SignState;
  /** [GRD-7] The highest view led before the start, or abstained from. Only rises. */
  #burnedView: number;
  #proposals = new SignedProposals();
  /**
   * The pledges remembered since the start, by position.
   * Older ones must be remembered again, which checks them against the marks.
   */
  readonly #recordedPledges = new Map<string, RecordedPledge>();
  readonly #signedDecisions = new SignedDecisions();
  /** Counts changes of `#state`: how many there were, and how many are durable. */
  #changes = 1;
  #durableChanges = 0;
  /** The number of changes in the latest write, and that write's floor. */
  #changesInWrite = 0;
  #floorInWrite: LogPosition;
  /** The floor on disk. */
  #floor: LogPosition;
  /** The change that recorded the lead of `#proposals.view`. */
  #leadChange = 0;

  /** `state` is the file's content. Its last write may not have been synced, so the first write is due at once. */
  constructor(layouts: PledgeLayouts, state: SignState) {
    this.#layouts = layouts;
    this.#state = state;
    this.#floor = state.floor;
    this.#floorInWrite = state.floor;
    this.#burnedView = initialBurnedView(state);
  }

  /** All that this guard knows, durable or not. */
  get content(): SignState {
    return this.#state;
  }

  get state(): GuardState {
    return toGuardState(this.#state, this.#burnedView);
  }

  /** Returns the `state` that `beginEpoch` would produce. Changes nothing. */
  previewStateIn(epoch: Epoch): GuardState {
    const state = stateForNewEpoch(this.#state, epoch);
    return toGuardState(state, initialBurnedView(state));
  }

  /** The position that the log must reach at the next start, as the file on disk has it. */
  get floor(): LogPosition {
    return this.#floor;
  }

  // ---- durability -------------------------------------------------------------------------------------------------

  /** True if something has changed since the latest write began. */
  get isWriteDue(): boolean {
    return this.#changesInWrite !== this.#changes;
  }

  /**
   * Returns what to write. One write at a time: call `onWriteDurable` when it is durable, before the next one begins.
   */
  beginWrite(): SignState {
    assert(this.#changesInWrite === this.#durableChanges, 'writes of the guard never overlap');
    this.#changesInWrite = this.#changes;
    this.#floorInWrite = this.#state.floor;
    return this.#state;
  }

  /** [GRD-1] Reports that the latest write is durable, with all changes made before it began. */
  onWriteDurable(): void {
    this.#durableChanges = this.#changesInWrite;
    this.#floor = this.#floorInWrite;
  }

  // ---- pledges and proposals --------------------------------------------------------------------------------------

  /**
   * [GRD-1] Checks the pledges and marks them, all or none. Each becomes signable when a write has made its mark
   * durable. At least the last `keep` pledges stay signable.
   * @throws GuardRefusal, and then nothing is marked
   */
  recordPledges({ pledges, lock, log, decided }: PledgeBatch, keep = pledges.length): void {
    this.#assertNotQuarantined();
    const floor = this.#checkedLogFloor(log);
    if (lock !== null && lock.length > lockBytesMax)
      throw new GuardRefusal('guard-lock-too-large', { bytes: lock.length });

    // Every check runs on a draft, so that a refusal leaves the marks unchanged.
    const draft = this.#newMarksDraft();
    if (decided !== undefined) draft.forgetVotesUpTo(decided);
    const marked = this.#markPledges(draft, pledges);
    if (!fitsInSlot({ marks: draft.marks, lock: lock ?? this.#state.lock }))
      throw new GuardRefusal('guard-lock-too-large');

    this.#adoptDraft(draft, lock, floor);

    for (const [key, { digest, signingBytes }] of marked)
      this.#keepSignable(key, { digest, signingBytes, change: this.#changes });
    while (this.#recordedPledges.size > Math.max(recordedPledgesMax, keep))
      this.#recordedPledges.delete(this.#recordedPledges.keys().next().value!); // not empty
  }

  /** [GRD-1] Marks each pledge in the draft. Returns what to sign, by the name of its position. @throws GuardRefusal */
  #markPledges(draft: MarksDraft, pledges: readonly PledgePayload[]): MarkedPledge[] {
    const marked: MarkedPledge[] = [];
    for (const { pledge, payload } of pledges) {
      const { position, signingBytes, of } = signingDataOf(pledge, payload, this.#layouts);
      try {
        draft.markPosition(position);
      } catch (error) {
        if (position.kind === 'prepare' || position.kind === 'commit') this.#burnViewOnConflict(position.view, error);
        throw error;
      }

      marked.push([positionName(position, of), { digest: new Uint8Array(position.digest), signingBytes }]);
    }

    return marked;
  }

  /** [GRD-1] Makes an accepted batch part of the state, and counts a change if the batch needs a write. */
  #adoptDraft(draft: MarksDraft, lock: Bytes | null, floor: LogPosition): void {
    const hasNewMarks = draft.marks !== this.#state.marks;
    const isLockNew = lock !== null && (this.#state.lock === null || !equalBytes(lock, this.#state.lock));

    // The floor needs an occasional write of its own, since it protects the log records on which earlier pledges
    // depend. The first one is due at once: with a floor of 0, a lost log would look like a new one (GRD-19).
    const isFloorFar = floor.sequence - this.#floor.sequence >= (this.#floor.sequence === 0 ? 1 : floorLagMax);
    if (hasNewMarks || isLockNew || isFloorFar) this.#changes += 1;

    // The fields are listed because spreading a copy takes V8's slow path, and this runs for every vote.
    const { publicKey, chainId, quarantined, replaced } = this.#state;
    const nextLock = isLockNew ? new Uint8Array(lock) : this.#state.lock;
    this.#state = { publicKey, chainId, marks: draft.marks, floor, lock: nextLock, quarantined, replaced };
  }

  /**
   * Remembers and returns the pledges that the rules allow. A refused pledge changes nothing, but may burn its view
   * (GRD-17). The lock is kept in any case. @throws GuardRefusal guard-lock-too-large
   */
  recordAllowedPledges<P extends PledgePayload>(
    batch: PledgeBatch<P>,
    onRefused: (pledge: P, refusal: GuardRefusal) => void,
    keep = batch.pledges.length,
  ): readonly P[] {
    const { pledges, lock } = batch;
    if (pledges.length === 0 && lock === null) return [];

    try {
      this.recordPledges(batch, keep);
      return pledges;
    } catch (error) {
      if (!(error instanceof GuardRefusal) || pledges.length === 0) throw error;
      if (pledges.length === 1 && lock === null) {
        onRefused(pledges[0]!, error);
        return [];
      }
    }

    // Some part of the batch was refused. Store the lock alone, and then try the pledges one by one.
    if (lock !== null) this.recordPledges({ ...batch, pledges: [] });
    return pledges.filter(
      (pledge) => this.recordAllowedPledges({ ...batch, pledges: [pledge], lock: null }, onRefused, keep).length > 0,
    );
  }

  /**
   * [GRD-17] Refuses all further votes in the view after a conflict. A core that contradicts a mark has forgotten what
   * it accepted in this view. A vote also covers the blocks below it,
   * so even a vote at a free height could contradict the forgotten ones.
   */
  #burnViewOnConflict(view: View, error: unknown): void {
    if (error instanceof GuardRefusal && error.code === 'guard-conflict')
      this.#burnedView = Math.max(this.#burnedView, view);
  }

  /**
   * Returns the bytes to sign. May be repeated: the same pledge has the same bytes.
   * @throws GuardRefusal guard-not-promised unless exactly this pledge was remembered since the start, and is durable
   */
  authorizePledge(pledge: ReplicaPledge, payload: Bytes): Bytes {
    const { position, signingBytes, of } = signingDataOf(pledge, payload, this.#layouts);
    const promised = this.#recordedPledges.get(positionName(position, of));

    const isPromised =
      promised !== undefined &&
      promised.change <= this.#durableChanges &&
      equalBytes(promised.digest, position.digest) &&
      equalBytes(promised.signingBytes, signingBytes);
    if (!isPromised) throw new GuardRefusal('guard-not-promised', { kind: position.kind });

    return promised.signingBytes;
  }

  /**
   * [GRD-6] Allows proposals in `view`, from when this change is durable until the next restart. @throws GuardRefusal
   */
  recordLead(view: View): void {
    this.#assertNotQuarantined();
    const draft = this.#newMarksDraft();
    draft.markLead(view);

    if (this.#proposals.view !== view) {
      this.#changes += 1;
      this.#leadChange = this.#changes;
      this.#proposals.startView(view);
      this.#state = { ...this.#state, marks: draft.marks };
    }
  }

  /**
   * True if this replica leads `view` once that is durable. False if the view has passed, or was led before the start.
   */
  tryRecordLead(view: View, onRefused: (refusal: GuardRefusal) => void): boolean {
    try {
      this.recordLead(view);
      return true;
    } catch (error) {
      if (!(error instanceof GuardRefusal)) throw error;
      onRefused(error);
      return false;
    }
  }

  /**
   * Returns the bytes to sign. A proposal needs no mark, because its view is burned at the next start.
   * @throws GuardRefusal
   */
  authorizeProposal({ epoch, view, height, hash }: ProposalPosition): Bytes {
    const { marks } = this.#state;
    assertEpoch(marks, epoch);
    assertVotable(marks, { burned: this.#burnedView, proposals: this.#proposals }, view);

    const isLeadDurable = this.#proposals.view === view && this.#leadChange <= this.#durableChanges;
    if (!isLeadDurable) throw new GuardRefusal('guard-not-leading', { view });

    try {
      checkVoteAgainstMarks(marks, 'prepare', view, height, hash);
      this.#proposals.assertNoConflict(view, height, hash);
    } catch (error) {
      // A proposal is its primary's prepare, so a conflict burns the view here too. Otherwise the next proposal would
      // cover the conflicting block (PBFT-PP-5).
      this.#burnViewOnConflict(view, error);
      throw error;
    }

    this.#proposals.assertHeightRises(view, height);
    this.#proposals.add(height, hash);

    const position = { phase: 'prepare', epoch, view, height, hash } as const;
    return voteSigningBytes(this.#layouts.chainId, position);
  }

  /** [GRD-20] Returns the bytes to sign. @throws GuardRefusal guard-conflict */
  authorizeDecision({ epoch, height, hash }: Omit<ProposalPosition, 'view'>): Bytes {
    assertEpoch(this.#state.marks, epoch);
    this.#signedDecisions.record(height, hash);
    return decidedSigningBytes(this.#layouts.chainId, { epoch, height, hash });
  }

  /**
   * Returns the bytes to sign for a non-binding message. @throws GuardRefusal guard-binding-kind, guard-unknown-kind
   */
  authorizeStatement(kind: string, payload: Bytes): Bytes {
    return checkedStatementBytes(this.#layouts.frameSigningBytes, kind, payload);
  }

  /** [GRANT-11] Builds the bundle itself, so that no caller can get another bundle signed. */
  noOpSigningBytes(height: Height, publicKey: Bytes, cause?: NoOpCause): Bytes {
    const payload = encodeBundlePayload(noOpAt(height, publicKey, cause));
    return bundleSigningBytes(this.#layouts.chainId, asHash(native.sha256(payload)));
  }

  // ---- abstaining -------------------------------------------------------------------------------------------------

  /**
   * [GRD-12] Gives up signing at or below this view and this height, for good. Remembered pledges stop being signable.
   */
  abstain({ view, height }: AbstentionBound): void {
    this.#applyAbstention((draft) => draft.abstain(view, height), view, {});
  }

  /**
   * [REC-4] Ends a quarantine: abstains up to this view and height, and stores the lock.
   * @throws GuardRefusal guard-lock-too-large
   */
  readmit({ view, height, lock }: AbstentionBound & { readonly lock: Bytes }): void {
    if (lock.length > lockBytesMax) throw new GuardRefusal('guard-lock-too-large', { bytes: lock.length });
    this.#applyAbstention((draft) => draft.readmit(view, height), view, {
      lock: new Uint8Array(lock),
      quarantined: false,
    });
  }

  /** [REC-14] Ends the quarantine in an epoch that began after the loss of memory, so that nothing is given up. */
  endQuarantine(): void {
    this.#changes += 1;
    this.#state = { ...this.#state, quarantined: false };
  }

  #applyAbstention(
    updateDraft: (draft: MarksDraft) => void,
    view: View,
    changes: Partial<Pick<SignState, 'lock' | 'quarantined'>>,
  ): void {
    const draft = this.#newMarksDraft();
    updateDraft(draft);

    this.#burnedView = Math.max(this.#burnedView, view);
    this.#recordedPledges.clear();
    this.#changes += 1;
    this.#state = { ...this.#state, ...changes, marks: draft.marks };
  }

  /** [GRD-10] Moves to a later epoch, in which views begin at 0 again. Keeps the marks of checkpoints. */
  beginEpoch(epoch: Epoch): void {
    assert(epoch > this.#state.marks.epoch, 'epochs of the guard rise');
    this.#state = stateForNewEpoch(this.#state, epoch);
    this.#burnedView = initialBurnedView(this.#state);
    this.#proposals = new SignedProposals();
    this.#recordedPledges.clear();
    this.#changes += 1;
  }

  /** Replaces the floor after a repair of the log. This is the only way in which a running guard lowers it. */
  resetFloor(log: LogPosition): void {
    this.#changes += 1;
    this.#state = { ...this.#state, floor: copyLogPosition(log) };
  }

  #newMarksDraft(): MarksDraft {
    return new MarksDraft(this.#state.marks, { burned: this.#burnedView, proposals: this.#proposals });
  }

  #keepSignable(key: string, promised: RecordedPledge): void {
    // Delete first, so that the map keeps the order in which the pledges were remembered.
    this.#recordedPledges.delete(key);
    this.#recordedPledges.set(key, promised);
  }

  /**
   * [GRD-13] Returns the new floor.
   * Earlier signatures depend on the log up to the floor, so a shorter log must be repaired first.
   */
  #checkedLogFloor(log: LogPosition): LogPosition {
    const { floor } = this.#state;
    if (log.sequence === floor.sequence && equalBytes(log.hash, floor.hash)) return floor;
    if (log.sequence <= floor.sequence) {
      throw new GuardRefusal('guard-log-behind', { sequence: log.sequence, floor: floor.sequence });
    }
    return copyLogPosition(log);
  }

  /**
   * [REC-1] Refuses pledges, leads and so proposals during a quarantine. Statements are non-binding and stay allowed.
   */
  #assertNotQuarantined(): void {
    if (this.#state.quarantined) throw new GuardRefusal('guard-quarantined');
  }
}

/** [GRD-7] Returns the view at or below which a newly opened guard signs no vote. */
const initialBurnedView = ({ marks }: SignState): number => Math.max(marks.led ?? -1, marks.abstainedView ?? -1);

const toGuardState = ({ marks, floor, lock, quarantined }: SignState, burned: number): GuardState => ({
  epoch: marks.epoch,
  view: marks.view,
  led: marks.led,
  burned: burned < 0 ? null : asView(burned),
  abstained: { view: marks.abstainedView, height: marks.abstainedHeight },
  quarantined,
  lock,
  floor,
  viewChange: marks.viewChange,
  newView: marks.newView,
  request: marks.request,
  marks: markedVotesOf(marks),
});

function copyLogPosition({ sequence, hash }: LogPosition): LogPosition {
  assertUnsignedInteger(sequence, 'sequence');
  assert(hash.length === 32, 'a log position has a hash of 32 bytes');
  return { sequence, hash: new Uint8Array(hash) };
}
