// The vocabulary of a diagnosis: every cause that can block a replica or a network, and the actions that remove them.
// diagnosis.ts and network.ts find the causes, and words.ts describes them.
//
// Causes and actions are sent as JSON, so their codes and fields are stable (docs/reference/causes.md).

import type { Height, Millis, ReplicaId, View } from '../../../protocol/base/types.ts';
import type { Reason, ReasonCode } from './connection-failures.ts';
import type { Damage, DamagePart } from './damage.ts';
import type { AppTrouble, PauseReason, Report } from './schema.ts';

/**
 * `who`: the members concerned, by ascending id. `since`: null if unknown. Codes are stable (docs/reference/causes.md).
 */
export type Cause = ReplicaCause | NetworkCause;

/** Causes that one replica can detect alone. */
export type ReplicaCause =
  | CauseBase<'draining'>
  /** Two processes use this member's key at once. `addresses` are their IP addresses. */
  | (CauseBase<'duplicate-process'> & { readonly addresses: readonly string[] })
  /** These peers ask for more than their share of this replica's time. */
  | CauseBase<'throttled'>
  /** The uplinks of these members stay full. This limits the rate, and is no fault. */
  | CauseBase<'uplink-full'>
  /** This member's uplink carries `mbit` Mbit/s, which is well below the chain's `uplinkMbit`. */
  | (CauseBase<'uplink-slow'> & NonNullable<Report['slowUplink']>)
  /** A part of this node's stored data is damaged. */
  | (CauseBase<'damaged'> & Damage)
  | (CauseBase<'application'> & AppTrouble)
  /** A block or a query waits `ms` for the application. */
  | (CauseBase<'app-slow'> & { readonly ms: number })
  /** No quorum has lately signed this node's state. */
  | CauseBase<'unproved'>
  /**
   * The log outgrows its limits, because the application needs all blocks,
   * or those above its durable `height`.
   */
  | (CauseBase<'log-pinned'> & { readonly stage: 'whole' | 'durable'; readonly height: number })
  /**
   * The application hashes differ, first seen at `height`. `groups`: the members with equal hashes, the
   * largest first. `who`: the members outside the largest group, or all if there is a tie. `without`:
   * the members that run no application.
   */
  | (CauseBase<'app-split'> & {
      readonly height: number;
      readonly groups: readonly (readonly ReplicaId[])[];
      readonly without: readonly ReplicaId[];
      readonly need: number;
    })
  /**
   * This replica (`who`) does not vote, because it may have forgotten votes (REC-1). Standing: `have` of `need` peers
   * have answered, and `from` have not. Readmission: a block at `height` or above must be decided. View:
   * the others must enter `view`.
   */
  | (CauseBase<'quarantine'> & {
      readonly stage: 'standing' | 'readmission' | 'view';
      readonly height: Height;
      readonly view: View;
      readonly have: number;
      readonly need: number;
      readonly from: readonly ReplicaId[];
    })
  /** Too few members answer for a quorum. `who`: the silent ones. */
  | (CauseBase<'no-quorum'> & QuorumCount)
  /** [RLY-2] This observer (`who`) reaches too few members, and no source that reaches them. */
  | (CauseBase<'observer-cut-off'> & QuorumCount)
  /**
   * No view is active. `who` is empty at first. Asked: too few request the view. Opening: its primary (`who`) has not
   * opened it. In crash-fault mode: Leader: `have` replicas hear no leader; `who` is this replica, if others hear one.
   * Promise, vote: an election is running. Noted: the leader's working set is not noted yet. In the remaining stages
   * `who` are reachable members that have not acted.
   */
  | (CauseBase<'view-change'> &
      QuorumCount & { readonly view: View; readonly stage: ElectionStage | 'asked' | 'opening' })
  /**
   * Cheap Paxos: a new leader needs a promise from one member of the latest working set, `who` (CHP-2). `from`: its
   * reachable members that have not promised; empty if all are down.
   */
  | (CauseBase<'working-set'> & { readonly from: readonly ReplicaId[] })
  /** This replica (`who`) is behind and makes progress. `from`: the peers that it has asked. */
  | (CauseBase<'catching-up'> & CatchUpProgress)
  /** This replica (`who`) is behind and has made no progress for a while. `from`: reachable peers that are ahead. */
  | (CauseBase<'behind'> & CatchUpProgress)
  /** This replica (`who`) lacks a certified block. `from`: the reachable signers. */
  | (CauseBase<'block-missing'> & { readonly height: Height; readonly from: readonly ReplicaId[] })
  /**
   * The block at `height` waits for a batch. Lacking: `who` lack that batch. Spreading: `who` have it, but too few
   * members have passed it. `owner` has signed the batch, and need not be at fault. `ownerClaimedBy`: the only members
   * that name this owner, if they are too few for a fact.
   */
  | (CauseBase<'batch-missing'> & {
      readonly stage: 'lacking' | 'spreading';
      readonly batch: string;
      readonly height: Height;
      readonly primary: ReplicaId;
      readonly owner: ReplicaId | null;
      readonly ownerClaimedBy?: readonly ReplicaId[];
    })
  /** This replica (`who`) cannot send its votes in time, because a synced write takes `ms`. */
  | (CauseBase<'disk-slow'> & { readonly ms: number })
  /** These members say that their disks are nearly full. Up to `lowMax` of them are only a warning. */
  | (CauseBase<'disk-low'> & { readonly lowMax: number })
  /**
   * The wall clock of this replica (`who`) is `offMs` ahead (negative: behind).
   * The other clocks date the blocks meanwhile (BLK-9).
   */
  | (CauseBase<'clock-off'> & { readonly offMs: number })
  /**
   * The next block's time is `offMs` ahead of the clocks (negative: behind), so it gets no votes. `who`: the primary.
   */
  | (CauseBase<'proposal-misdated'> & { readonly height: Height; readonly offMs: number })
  /** An accepted block is short of votes; who: those that answer and have not voted. */
  | (CauseBase<'votes-missing'> &
      QuorumCount & { readonly height: Height; readonly phase: 'prepare' | 'promise' | 'commit' })
  /** Bundles wait and nothing is proposed; who: the primary. */
  | (CauseBase<'proposal-missing'> & { readonly height: Height; readonly bundles: number })
  /** The window is used up until a checkpoint is signed by a quorum; who: those that answer and have not signed it. */
  | (CauseBase<'checkpoint-missing'> & QuorumCount & { readonly height: Height })
  | (CauseBase<'primary-silent'> & { readonly view: View })
  /** The primary (`who`) is often late (PACE-2). At `lateMsMax` this replica suspects it. */
  | (CauseBase<'primary-slow'> & {
      readonly view: View;
      readonly lateMs: number;
      readonly lateMsMax: number;
    })
  /**
   * Crash-fault mode: the members `from` suspect the leader (`who`), which may be among them. `need` others can make it
   * step down. Deciding: blocks are still decided. Stuck: none is.
   */
  | (CauseBase<'leader-suspected'> & {
      readonly stage: 'deciding' | 'stuck';
      readonly view: View;
      readonly from: readonly ReplicaId[];
      readonly need: number;
    })
  /** The event loop or disk of this replica (`who`) stalled. `since`: the end of the stall. */
  | (CauseBase<'stalled'> & { readonly what: 'loop' | 'disk'; readonly ms: number })
  /**
   * The primary (`who`) has proposed two blocks for one height. `from`:
   * the peers that vote for the other block.
   */
  | (CauseBase<'two-proposals'> & { readonly height: Height; readonly from: readonly ReplicaId[] })
  /**
   * These have signed two statements that contradict each other. The proof is kept, and they are still members.
   */
  | CauseBase<'proven-faulty'>
  /** These members answer, but their votes do not arrive. */
  | CauseBase<'not-voting'>
  /** Both replicas reach a quorum, but not each other, or only with small frames. */
  | (CauseBase<'link-down'> & { readonly pairs: readonly (readonly [ReplicaId, ReplicaId])[] })
  /** A quorum answers without these. */
  | (CauseBase<'member-away'> & QuorumCount);

/** The kinds of Wait in an election. */
type ElectionStage = 'leader' | 'promise' | 'vote' | 'noted';

/** Causes that appear only when several replicas are asked. */
export type NetworkCause =
  /** The replica gives no report, but its peers receive its messages. */
  | CauseBase<'recording-missing'>
  /** These replicas run but reach no quorum. The others continue without them. */
  | (CauseBase<'cut-off'> & QuorumCount)
  /** Enough replicas run, but no quorum of them is connected. */
  | (CauseBase<'split'> & QuorumCount & { readonly groups: readonly (readonly ReplicaId[])[] })
  /** These replicas ask for a view that too few others want, and do not vote meanwhile. */
  | (CauseBase<'asks-alone'> & { readonly view: View })
  /** These members run other code than most, and the chain does not say which is right. */
  | CauseBase<'app-code'>
  /** These members run no application, and the others are too few to certify a state. */
  | (CauseBase<'app-missing'> & QuorumCount)
  /** These members report no trouble, but their signatures of the state do not arrive. */
  | CauseBase<'not-signing'>
  /** None of those that were asked answers. */
  | CauseBase<'unreachable'>;

export type CauseCode = Cause['code'];

interface CauseBase<Code extends string> {
  readonly code: Code;
  readonly who: readonly ReplicaId[];
  readonly since: Millis | null;
  /** Only for a cause about connections. */
  readonly reasons?: readonly Reason[];
}

/** `have` out of `of` members are reachable, have voted or have asked; `need` are required. */
export interface QuorumCount {
  readonly have: number;
  readonly need: number;
  readonly of: number;
}

interface CatchUpProgress {
  readonly height: Height;
  readonly to: Height;
  readonly from: readonly ReplicaId[];
  readonly chunks: { readonly have: number; readonly need: number } | null;
}

/** A cause with the replicas that report it. */
export interface ReportedCause {
  readonly cause: Cause;
  /** The reporting replicas; empty if the cause follows from all answers together. */
  readonly by: readonly ReplicaId[];
  /** [WHY-15] True if the cause blames others, and too few replicas report it. */
  readonly isClaim?: boolean;
}

export const actionCodes = [
  'start',
  'connect',
  'code',
  'start-app',
  'look',
  'disk',
  'free',
  'clock',
  'replace',
  'stop',
  'widen',
  'uplink',
  'rebuild',
  'compare',
  'set-aside',
  'export',
  'repair',
  'store',
  'run',
  'submit',
  'wait',
] as const;
export type ActionCode = (typeof actionCodes)[number];

/** The smallest fix, applied to any `count` of `who`. `wait`: the problem resolves itself. */
export interface Action {
  readonly code: ActionCode;
  readonly who: readonly ReplicaId[];
  readonly count: number;
  readonly reason?: ReasonCode;
  /** With `look`, for a suspected leader. */
  readonly leaderIs?: 'deciding' | 'stuck';
  /** With `repair`. */
  readonly part?: DamagePart;
  /** With `code`. */
  readonly about?: PauseReason | 'stopped' | 'unnamed' | 'skip';
  /** With `skip`: the hash, in hex. */
  readonly transaction?: string;
}
