// The data with which a core explains itself to `synod why`, /readyz, the dashboard and the metrics.
//
// A core reports only facts: its height, its view, and each `Wait`, which names the missing messages and their senders.
// daemon/inspect/why/ turns the facts into a diagnosis. The common fields use PBFT's words, so a leader is a primary,
// and its ballot is a view. Under Raft a view is term * n + leader. `ConsensusView` has the state of Paxos and Raft in
// their own words. All times are on the core's monotonic clock: subtract them from `Explanation.at`.

import type { Bytes } from '../crypto/bytes.ts';
import type { Protocol } from './base/modes.ts';
import type { Epoch, Hash, Height, Millis, ReplicaId, View } from './base/types.ts';

/** A replica's status and waits, as data. daemon/inspect/why/ turns them into a diagnosis. */
export interface Explanation {
  /** When the core last took a step: ages are counted from here. */
  readonly at: Millis;
  readonly epoch: Epoch;
  readonly view: View;
  readonly primary: ReplicaId;
  readonly self: ReplicaId;
  readonly phase: (typeof phases)[number];
  readonly height: Height;
  readonly hash: Hash;
  readonly stable: Height;
  /** The highest height that a certificate proves, or that enough peers claim to include an honest one. */
  readonly highestSeen: Height;
  readonly mempool: { readonly bundles: number; readonly bytes: number };
  /** Blocks accepted and not yet decided. */
  readonly inFlight: number;
  readonly waits: readonly Wait[];
  /** [WHY-28] Under PBFT: the first batches that have held up a block for half a view timeout. Absent if there are none. */
  readonly batches?: readonly AwaitedBatch[] | undefined;
  /** View changes begun since the start, except those of a move (PLACE-4). */
  readonly viewChanges: number;
  /** The view timeout with its back-off, and without. */
  readonly timeoutMs: number;
  readonly baseTimeoutMs: number;
  /** How many replicas make a quorum, and how many blocks may be in flight. */
  readonly quorum: number;
  readonly window: number;
  /** The progress of catch-up; null if there is none. It is normal to be one block behind for a moment. */
  readonly catchUp: CatchUpView | null;
  /** Null for an observer, which dates no blocks. */
  readonly clock: ClockView | null;
  /** The primary's speed. Null at the primary itself, and between views. */
  readonly pace: PaceView | null;
  /** Absent in crash-fault mode, and at an observer. */
  readonly distance?: DistanceView | undefined;
  readonly stalls: StallsView;
  /** Members against which this replica holds evidence, by ascending id. */
  readonly proven: readonly ReplicaId[];
  /**
   * [DISK-2] Members whose disks are low, by rising id.
   * With more than `lowMax`, only control and grant transactions are ordered.
   */
  readonly disks: { readonly low: readonly ReplicaId[]; readonly lowMax: number };
  /** All other replicas, by rising id. */
  readonly peers: readonly PeerView[];
  /** Absent under PBFT, at an observer, and in a report of release 0.5. */
  readonly consensus?: ConsensusView | undefined;
}

export const consensusRoles = ['proposer', 'acceptor', 'learner'] as const;
/** The last three are the states of a proposer of Basic Paxos, which has no leader. */
export const consensusStates = ['leader', 'follower', 'candidate', 'idle', 'preparing', 'proposing'] as const;

/** [WHY-29] A replica's state under Paxos or Raft. */
export interface ConsensusView {
  readonly protocol: Protocol;
  /** The roles that this replica plays now. Under Raft the leader is the proposer. */
  readonly roles: readonly (typeof consensusRoles)[number][];
  readonly state: (typeof consensusStates)[number];
  /** This replica, or the leader that it has heard within a view timeout. Null if there is none. */
  readonly leader: ReplicaId | null;
  /** Paxos: the highest ballot that the acceptor has promised; 0 if none. */
  readonly promised?: number | undefined;
  /** Raft: `currentTerm` and `votedFor`. */
  readonly term?: number | undefined;
  readonly votedFor?: ReplicaId | null | undefined;
  /** The highest slot with an accepted or decided value. Under Raft, the last index of the log. */
  readonly accepted: Height;
  /** This replica knows that all slots up to here are chosen. Under Raft, the commit index. */
  readonly decided: Height;
  /** The time since the last decision at this replica, or since its start. */
  readonly decidedMsAgo: number;
  readonly suspectsLeader: boolean;
  /** The members that suspect this replica's leader, which may include this replica and that leader. */
  readonly suspectedBy: readonly ReplicaId[];
  readonly lastStepDown: StepDownView | null;
  /** Cheap Paxos: the latest working set that this replica has recorded. Null before the first one. */
  readonly workingSet?: { readonly ballot: number; readonly members: readonly ReplicaId[] } | null | undefined;
  /** Fast Paxos. `collisions` counts the slots that this replica has settled as the leader after a collision. */
  readonly fastRound?: { readonly isOpen: boolean; readonly collisions: number } | undefined;
}

/**
 * Why a leader has stopped leading (crash/step-down.ts). If members give different reasons, the earlier one here
 * says more. For example, a paused leader is `silent` to its followers, and later finds itself `superseded`.
 */
export const stepDownReasons = [
  'transferred',
  'suspected',
  'no-majority',
  /** The leader lacks blocks or values that others have. */
  'behind',
  /** Cheap Paxos: the leader's own acceptance is late, and it cannot leave itself out of the working set. */
  'own-write-late',
  /** A follower has heard nothing from the leader for a view timeout. */
  'silent',
  /** The leader has seen a higher ballot or term. */
  'superseded',
  /** A follower has read in the leader's status that it no longer leads. */
  'resigned',
  /** A follower has heard another leader. */
  'replaced',
] as const;
export type StepDownReason = (typeof stepDownReasons)[number];

/** The end of a leadership, as one replica has seen it. */
export interface StepDownView {
  readonly leader: ReplicaId;
  readonly view: View;
  /** A `StepDownReason`. The report of a later release may have another code. */
  readonly reason: string;
  readonly msAgo: number;
}

/** The time in blocks (engine/wall-clock.ts). */
export interface ClockView {
  /**
   * How far this replica's wall clock is ahead of the others', in ms; negative if behind.
   * Null if fewer than a quorum report.
   */
  readonly offMs: number | null;
  /**
   * How far the chain's time is ahead of the clocks, in ms, because they were once ahead.
   * 0 if within the allowed drift.
   */
  readonly chainAheadMs: number;
  /** The allowed drift of a clock. */
  readonly driftMsMax: number;
  /** Set if the next block gets no vote because its time is `offMs` ahead of the clocks (negative: behind). */
  readonly misdated: { readonly height: Height; readonly offMs: number } | null;
}

/** [PACE-2] A follower's delay counter of the primary. */
export interface PaceView {
  /**
   * The time for which the primary was late, less half of the other time,
   * and the limit at which this replica suspects it.
   */
  readonly lateMs: number;
  readonly lateMsMax: number;
  /** How long a bundle or block may wait for its decision. */
  readonly allowedMs: number;
  /** Since when a bundle or block waits, as of the last step. Null if none does. */
  readonly owedSince: Millis | null;
}

/** [PLACE-2] How far the members are, and what follows from that. */
export interface DistanceView {
  /** The shortest round trip to each member, by id. Null for a peer that is silent or not measured yet. */
  readonly tripsMs: readonly (number | null)[];
  /** The time that the network alone needs for a receipt at this member. Null without a measured quorum. */
  readonly receiptMs: number | null;
  /** The member to which the lead will move, if the figures stay as they are. */
  readonly betterPrimary: ReplicaId | null;
}

/** This replica's own stalls. */
export interface StallsView {
  /** The end and length of the last stall of each kind. Null if there was none since the start. */
  readonly loop: { readonly at: Millis; readonly ms: number } | null;
  readonly disk: { readonly at: Millis; readonly ms: number } | null;
  /** Totals since the start. */
  readonly loopMs: number;
  readonly diskMs: number;
}

export interface CatchUpView {
  /** When this replica fell behind, or last received a block or state chunk. */
  readonly since: Millis;
  readonly what: 'blocks' | 'checkpoint' | 'state';
  /** Peers that were asked and have not answered yet. */
  readonly asked: readonly ReplicaId[];
  /** Peers that gave no useful answer, and are skipped for a while. */
  readonly skipped: readonly ReplicaId[];
  /** How many chunks of the checkpoint's state have arrived. */
  readonly chunks: { readonly have: number; readonly need: number } | null;
}

/** Phases and waits are lists, because metrics have a series for each value and parsers accept no others. */
export const phases = ['idle', 'ordering', 'view-change', 'catching-up', 'quarantine'] as const;
export const waitKinds = [
  'pre-prepare',
  'prepare',
  'commit',
  'view-change',
  'new-view',
  'block',
  'checkpoint',
  'heartbeat',
  /** This replica's own mark that it leads the view. */
  'lead',
  /**
   * In quarantine: first the peers' answers,
   * then a block at this height that a quorum of others has prepared and decided.
   */
  'standing',
  'readmission',
  /** Crash-fault mode: a majority must report that it has no leader before an election starts. */
  'leader',
  /** In an election: a Paxos proposer needs promises, and a Raft candidate needs votes. */
  'promise',
  'vote',
  /** Basic Paxos, which has no leader: promises for one slot. */
  'phase-1',
  /** Cheap Paxos: enough members must record the leader's working set before anything new is ordered (CHP-3). */
  'noted',
  /** Cheap Paxos: a majority has promised, but a member of the latest working set must promise too (CHP-2). */
  'working-set',
] as const;

/** One thing that is being waited for. */
export interface Wait {
  readonly what: (typeof waitKinds)[number];
  readonly height: Height;
  readonly view: View;
  readonly have: number;
  readonly need: number;
  /** Replicas whose message is missing. If this replica is listed, its vote waits for its own disk. */
  readonly missing: readonly ReplicaId[];
  /** Those of `missing` that have voted for another block at this height, in the same view. Absent: none. */
  readonly otherwise?: readonly ReplicaId[];
  readonly since: Millis;
}

export const AWAITED_BATCHES_MAX = 8;

/** A batch without which the block at `height` gets too few votes, or is not proposed. */
export interface AwaitedBatch {
  /** 16 bytes in hex (LANE-1). */
  readonly name: string;
  readonly height: Height;
  /** The member that has signed the batch. Null if this replica lacks the batch. */
  readonly owner: ReplicaId | null;
  /** This replica, or the peers that want the batch. Empty if the batch is here, but has not spread enough (LANE-7). */
  readonly lacking: readonly ReplicaId[];
  readonly since: Millis;
}

export interface PeerView {
  readonly replica: ReplicaId;
  readonly connected: boolean;
  /** From the peer's last status; 0 before the first. */
  readonly height: Height;
  readonly view: View;
  /** The time and kind of the last message from the peer. Null if there was none. */
  readonly heardAt: Millis | null;
  readonly heard: string | null;
  /** Null: not counted, in crash-fault mode. */
  readonly votes: TurnoutView | null;
}

/** How many of a member's votes reach this replica (engine/turnout.ts). */
export interface TurnoutView {
  /** For how many of the last `of` sampled heights the member's prepare and commit arrived, even if late. */
  readonly heard: number;
  readonly of: number;
  /** Since when the member has not voted, or reports that it cannot. Null if it seems to vote. */
  readonly silentSince: Millis | null;
}

/** The progress of a height at this replica, in the current view. */
export interface HeightExplanation {
  readonly height: Height;
  /**
   * 'committed': a commit certificate covers the height, but its block or a lower one is missing. 'pruned': decided and
   * since deleted. For a decided height, ask the log: the core keeps neither its hash nor its votes.
   */
  readonly stage: 'unknown' | 'proposed' | 'prepared' | 'committed' | 'decided' | 'pruned';
  readonly view: View;
  /**
   * The blocks proposed or voted for at this height; several only if a replica is faulty.
   * Empty once the height is decided.
   */
  readonly candidates: readonly CandidateBlock[];
}

export interface CandidateBlock {
  readonly hash: Hash;
  /** The block is here, and part of the chain that this replica votes for. */
  readonly accepted: boolean;
  /** Null if only votes have arrived. */
  readonly block: { readonly proposer: ReplicaId; readonly bundles: number; readonly transactions: number } | null;
  /** The voters, by ascending id. The primary's proposal counts as its prepare. */
  readonly prepares: readonly ReplicaId[];
  readonly commits: readonly ReplicaId[];
  /** When this replica accepted it, and when it saw it prepared; null: not yet. */
  readonly acceptedAt: Millis | null;
  readonly preparedAt: Millis | null;
}

/** The status of an undecided bundle. */
export interface BundleExplanation {
  /** The bundle's digest, even if the query named a transaction. Null if the bundle is unknown. */
  readonly digest: Hash | null;
  /** If the query named a transaction, its index in the bundle. */
  readonly transaction: number | null;
  /** The undecided block that holds it. */
  readonly height: Height | null;
  readonly mempool: PooledBundleView | null;
}

export interface PooledBundleView {
  readonly since: Millis;
  /** The number of older bundles that also wait. */
  readonly ahead: number;
  readonly session: number;
  readonly sequence: number;
  /** The sequence number that the session needs next. Lower numbers are ordered first. */
  readonly nextSequence: number;
  readonly validUntil: Height;
  /** When the bundle left in a batch: for all members under PBFT, and otherwise for the leader. Null if it has not. */
  readonly forwardedAt: Millis | null;
}

export const POOLED_CONTROLS_MAX = 2;

export interface MempoolExplanation {
  /** The wait of the oldest bundle that could be ordered. Null if there is none. */
  readonly oldestMs: number | null;
  /** That bundle's digest. */
  readonly oldest: Hash | null;
  /** The oldest control transactions. */
  readonly controls: readonly Bytes[];
}

/** [LINK-5] The load of this replica's uplink. */
export interface UplinkLoad {
  /** True if bundles wait here for room on the uplink. */
  readonly isFull: boolean;
  /** True under PBFT if the uplink was full within 20 view timeouts. */
  readonly wasFull: boolean;
  /** The payload bytes of pooled bundles that have not been sent yet. */
  readonly waitingBytes: number;
  /** The payload bytes that leave in a second while the uplink is full, each counted once. At least 1. */
  readonly bytesPerSecond: number;
  /** The size of a bundle that keeps the queue short. Larger bundles work, but delay votes. */
  readonly bundleBytes: number;
  /** [LINK-4] How late this replica's event loop usually is. */
  readonly lagMs: number;
}
