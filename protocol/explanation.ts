// The data with which a core explains itself to `synod why`, /readyz, the dashboard and the metrics.

import type { Epoch, Hash, Height, Millis, ReplicaId, View } from './base/types.ts';

/** Where a replica stands and what it waits for, in data; daemon/why/ makes a diagnosis and words from it. */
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
  /** The highest height that a certificate proves, or that more peers claim than can all be lying. */
  readonly highestSeen: Height;
  readonly pool: { readonly bundles: number; readonly bytes: number };
  /** Blocks accepted and not yet decided. */
  readonly inFlight: number;
  readonly waits: readonly Wait[];
  /** View changes begun since the start. */
  readonly viewChanges: number;
  /** The view timeout with its back-off, and without. */
  readonly timeoutMs: number;
  readonly baseTimeoutMs: number;
  /** How many replicas make a quorum, and how many blocks may be in flight. */
  readonly quorum: number;
  readonly window: number;
  /** What a replica asks for that is behind others; null: nothing. Usually others are ahead by a block for a moment only. */
  readonly catchUp: CatchUpView | null;
  /** Null: an observer, which dates no block. */
  readonly clock: ClockView | null;
  /** How fast the primary works; null where this replica is the primary, or between views. */
  readonly pace: PaceView | null;
  readonly stalls: StallsView;
  /** [WHY-9] Members that have signed two statements which contradict each other, by rising id. The proof is in this replica's hands. */
  readonly proven: readonly ReplicaId[];
  /** [DISK-2] Members whose disks are low, by rising id. With more than `lowMax`, only control transactions are ordered. */
  readonly disks: { readonly low: readonly ReplicaId[]; readonly lowMax: number };
  /** All other replicas, by rising id. */
  readonly peers: readonly PeerView[];
}

/** The time in blocks (engine/wall-clock.ts). */
export interface ClockView {
  /** How far this replica's wall clock is ahead of the others', in ms; negative: behind them. Null: fewer than a quorum are heard. */
  readonly offMs: number | null;
  /** How far the chain is ahead of the clocks, in ms: it was ordered while they were. 0: not by more than the drift. */
  readonly chainAheadMs: number;
  /** By so much a clock may differ. */
  readonly driftMsMax: number;
  /** The next block is here and not voted for, for its time is so far ahead of the clocks, in ms; negative: behind them. Null: none is. */
  readonly misdated: { readonly height: Height; readonly offMs: number } | null;
}

export interface PaceView {
  /** Of the time of this view in which something was owed or in flight: the share in which the primary was not late. 0 to 100. */
  readonly percent: number;
  /** How late it has been, in ms, less what was forgiven; and with how much it is given up. */
  readonly lateMs: number;
  readonly lateMsMax: number;
  /** How long it may take to propose what it was given, in ms. */
  readonly allowedMs: number;
  /** From acceptance to decision, on average, in ms; null: not measured yet. */
  readonly roundMs: number | null;
  /** Since when a bundle waits that it could propose, as of the last step; null: none does. */
  readonly owedSince: Millis | null;
}

/** What this replica itself was held up by. */
export interface StallsView {
  /** In this view, in ms, less what was forgotten; and with how much a primary hands over. */
  readonly ms: number;
  readonly msMax: number;
  /** The last of each kind: when it ended, and how long it was; null: none in this life. */
  readonly loop: { readonly at: Millis; readonly ms: number } | null;
  readonly disk: { readonly at: Millis; readonly ms: number } | null;
  /** In all, of this life, in ms. */
  readonly loopMs: number;
  readonly diskMs: number;
}

export interface CatchUpView {
  /** When it last gained a block or a piece of the state, or fell behind. */
  readonly since: Millis;
  readonly what: 'blocks' | 'checkpoint' | 'state';
  /** Who was asked and has not answered yet. */
  readonly asked: readonly ReplicaId[];
  /** Who answered nothing of use, and is left out for a while. */
  readonly passedOver: readonly ReplicaId[];
  /** Of the state at a checkpoint, how many chunks are here. */
  readonly chunks: { readonly have: number; readonly need: number } | null;
}

/** What a replica may be at, and wait for: lists, since metrics have a series for each and a reader from outside takes no others. */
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
  /** In quarantine: answers of peers, then a block at this height that a quorum of others has prepared and decided. */
  'standing',
  'readmission',
  /** Where members are trusted. It hears no leader: how many say so, as a majority must before anyone runs. */
  'leader',
  /** It runs: what a proposer of Paxos needs to lead its ballot, and a candidate of Raft its term. */
  'promise',
  'vote',
  /** Basic Paxos: promises for one slot, for nobody leads. */
  'phase-1',
  /** Cheap Paxos, of a leader: its working set is not noted by all who must before anything new is ordered (CHP-3). */
  'noted',
  /** Cheap Paxos: a majority promises, and no member of the latest working set, one of which must (CHP-2). */
  'working-set',
] as const;

/** One thing that is being waited for. */
export interface Wait {
  readonly what: (typeof waitKinds)[number];
  readonly height: Height;
  readonly view: View;
  readonly have: number;
  readonly need: number;
  /** Who has not said what is missing. This replica itself: its vote waits for its own disk. */
  readonly missing: readonly ReplicaId[];
  /** [WHY-9] Those of `missing` that have voted for another block at this height, in the same view. Absent: none. */
  readonly otherwise?: readonly ReplicaId[];
  readonly since: Millis;
}

export interface PeerView {
  readonly replica: ReplicaId;
  readonly connected: boolean;
  /** As its last status said; 0 before the first. */
  readonly height: Height;
  readonly view: View;
  /** When this replica last heard from it, and what; null: never. */
  readonly heardAt: Millis | null;
  readonly heard: string | null;
  /** Null: not counted, in crash-fault mode. */
  readonly votes: TurnoutView | null;
}

/** [WHY-8] How a member votes, as this replica hears it (engine/turnout.ts). */
export interface TurnoutView {
  /** Of the last `of` places that were looked at, the number for which its prepare and its commit were heard, late ones included. */
  readonly heard: number;
  readonly of: number;
  /** Since when it does not vote, or says that it cannot; null: it votes, as far as is known. */
  readonly silentSince: Millis | null;
}

/** How far a height has come, at this replica and in its view. */
export interface HeightExplanation {
  readonly height: Height;
  /**
   * Committed: a commit certificate covers it, and the block, or one below it, is not here. Pruned: decided, and its block is kept no more.
   * Of what is decided the log has more to say: the core keeps neither its hash nor its votes.
   */
  readonly stage: 'unknown' | 'proposed' | 'prepared' | 'committed' | 'decided' | 'pruned';
  readonly view: View;
  /** What was proposed or voted for at this height; more than one only where a replica is faulty. Empty once it is decided. */
  readonly candidates: readonly Candidate[];
}

export interface Candidate {
  readonly hash: Hash;
  /** The block is here, and part of the chain that this replica votes for. */
  readonly accepted: boolean;
  /** Null: only votes for it are here. */
  readonly block: { readonly proposer: ReplicaId; readonly bundles: number; readonly transactions: number } | null;
  /** Who has voted for it, by rising id, the primary's proposal included. */
  readonly prepares: readonly ReplicaId[];
  readonly commits: readonly ReplicaId[];
  /** When this replica accepted it, and when it saw it prepared; null: not yet. */
  readonly acceptedAt: Millis | null;
  readonly preparedAt: Millis | null;
}

/** Where a bundle stands above the decided blocks. */
export interface BundleExplanation {
  /** Its own digest, also where it was asked for by a transaction's; null: unknown here. */
  readonly digest: Hash | null;
  /** Its place in the bundle, where it was asked for by a transaction's digest. */
  readonly transaction: number | null;
  /** The undecided block that holds it. */
  readonly height: Height | null;
  readonly pool: Pooled | null;
}

export interface Pooled {
  readonly since: Millis;
  /** Bundles that came before it and wait as well. */
  readonly ahead: number;
  readonly session: number;
  readonly sequence: number;
  /** What its session needs next: a lower sequence is waited for first. */
  readonly nextSequence: number;
  readonly validUntil: Height;
  /** When it was last handed on to the primary; null: never, or this replica is the primary. */
  readonly forwardedAt: Millis | null;
}
