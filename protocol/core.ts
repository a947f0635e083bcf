// Read this file first. It is the whole contract between a consensus protocol and the rest of the program.
// docs/reference/glossary.md explains the terms, and tags such as EPO-12 name rules in docs/reference/spec.md.
//
// A core is one protocol (PBFT, Paxos or Raft) as a deterministic state machine. `step(inputs, now)` returns a `Ready`:
// the work that the caller must do. A core has no sockets, files, clock, randomness or keys, so the same inputs give
// the same Readys, bit for bit. That is why the daemon, the simulator, the flight recorder and `synod why` all run the
// same code.
//
// Clients sign their transactions in bundles. A bundle waits in the mempool until a block holds it. An epoch is a
// stretch of the chain with fixed members and parameters, and each epoch has its own core.
//
// A pledge is a message that binds this replica, such as a vote. A replica that forgot a pledge in a crash could
// contradict itself. So the vote guard, which signs pledges, first records them on disk.
//
// The caller's duties for every Ready (daemon/loop/ does them for the daemon and the simulator):
//   1. Send `send` and `resend` at any time. Nothing in `send` binds this replica, and `resend` is already durable.
//      Answer a `fetch-block` to this replica itself from the log, with a `message` input.
//      Answer each request in `serve` from the log, and then return an `answered` input.
//   2. Write `records` to the log in one synced write. Make the guard record `pledges`, `lock`, `lead` and `readmit`
//      durably.
//   3. Only when both writes are durable: sign each pledge, send it, and return it to the core as an `own` input. The
//      core counts its own vote only then. Also return `lead` as a `leading` input, and `readmit` as `readmitted`.
//   4. Pass `deliver` to the application, in order. These blocks are decided and never change. In crash-fault mode they
//      have no certificate. Before any other duty, add this replica's signature to `deliver` and `records` instead
//      (engine/crash-proof.ts).
//   5. Call `step` again no later than `wakeAt`, even if nothing has arrived.
//   6. If `ended` is set, this core is finished. Make its records durable, but sign none of its pledges. Start the core
//      of the next epoch from `successor`, or from the log after a crash (EPO-12).
//   7. If `step` throws, stop the process: an invariant is broken, and continuing could break agreement. A single
//      faulty peer cannot make `step` throw.
//
// Example: a PBFT follower receives a valid proposal. The Ready has the block in `records`, and a prepare in `pledges`.
// The caller writes both, signs and sends the prepare, and passes it to a later step as `own`. If the process crashes
// before the writes are durable, no peer has seen the vote, so the replica has nothing to contradict.
//
// The folders, each of which uses only those above it:
//
//   base/, chain/, wire/   basic types and quorums; blocks and bundles; the encoding of messages
//   epoch/, verify/        reconfiguration; the checks of signatures, certificates and proofs
//   engine/                the parts that all protocols share: mempool, chain state, checkpoints, catch-up
//   recording/             keyframes of a core, and the format of the flight recorder
//   shell.ts               the base class of all cores, which joins the parts of engine/
//   pbft/                  the Byzantine protocol; begin with pbft/pbft.ts
//   crash/                 the base of the crash-fault protocols; begin with crash/core.ts
//   paxos/, raft/          begin with paxos/basic.ts and raft/raft.ts

import type { Bytes } from '../crypto/bytes.ts';
import type { Certificate } from './base/certificate.ts';
import type { Hash, Height, Millis, ReplicaId, View } from './base/types.ts';
import type { Block } from './chain/block.ts';
import type { AdmissionCode, SignedBundle } from './chain/bundle.ts';
import type { LogRecord } from './chain/log-records.ts';
import type { ChainState } from './engine/chain-state.ts';
import type { Grants } from './engine/grants.ts';
import type { EpochDocument } from './epoch/document.ts';
import type {
  BundleExplanation,
  Explanation,
  HeightExplanation,
  MempoolExplanation,
  StepDownReason,
  UplinkLoad,
} from './explanation.ts';
import type { EpochProof } from './verify/epoch-proof.ts';
import type { FetchRequest, ReplicaMessage, ReplicaPledge, Verified } from './wire/replica-messages.ts';

/**
 * [SHARE-1] Called before a step takes a message. The returned function is called afterwards, so the caller can time
 * each message. `isRequested` is true if the message brings data that the core has asked for and still lacks.
 * The observer must not call the core, and has no effect on the step.
 */
export type StepObserver = (signed: Verified<ReplicaMessage>, isRequested: boolean) => () => void;

/**
 * [CHP-9] Where an auxiliary's live mains are: all in its epoch (`here`), some in a later one (`split`), or all in a
 * later one (`ahead`). `silent`: no main is live.
 */
export type MainsPosition = 'here' | 'split' | 'ahead' | 'silent';

export interface Core {
  // ---- running ------------------------------------------------------------------------------------------------------

  /**
   * Processes the inputs in order, and returns what the caller must do. `now` must never decrease between calls.
   * Throws InvariantViolation on a bug. Reports invalid messages from peers in `Ready.refusals`.
   */
  step(inputs: readonly Input[], now: Millis, observer?: StepObserver): Ready;

  /** If the last step threw, the evidence that it had found and could not return. Otherwise empty. */
  readonly unreportedEvidence: readonly Evidence[];

  // ---- changing the epoch -------------------------------------------------------------------------------------------

  /**
   * [EPO-12] The chain state as of this core's last records, only for the core of the next epoch.
   * Null until the epoch has ended.
   */
  readonly successor: ChainState | null;

  /**
   * [EPO-15] [PBFT-VC-8] Takes over waiting times, suspicions and clocks from the core of the previous epoch.
   * Call it before the first step.
   */
  inheritFrom(previous: Core): void;

  // ---- scheduling messages before a step ----------------------------------------------------------------------------

  /**
   * True if the message is worth the cost of verifying its signatures. A late vote often is not.
   * `others` are the senders of equal messages that are already verified and queued for the next step.
   */
  isWorthVerifying(message: ReplicaMessage, sender: ReplicaId, others?: ReadonlySet<ReplicaId>): boolean;

  /**
   * [LOOP-1] True if a peer's message, or this replica's own pledge, can change anything and so needs a step now.
   * `others` are the senders of equal messages that the core has not counted yet.
   * If this returns false, the caller may postpone the message, unverified, until the next step.
   * If the method is absent, postpone nothing.
   */
  needsStepNow?(message: ReplicaMessage, sender: ReplicaId, others: ReadonlySet<ReplicaId>): boolean;

  /**
   * The primary of the last view that this replica has entered or asked for.
   * Absent in crash-fault mode, which trusts every peer and so has no shares (daemon/loop/shares.ts).
   */
  readonly primary?: ReplicaId;

  /**
   * [SHARE-1] Returns, for each peer, how many of its batches have waited here for longer than the view timeout.
   * Every step visits those batches. Absent in crash-fault mode.
   */
  countOldBatches?(): ReadonlyMap<ReplicaId, number>;

  // ---- reading the state --------------------------------------------------------------------------------------------

  /** [SES-11] If the session table is full, the decided height, for which the caller submits a no-op. Else null. */
  readonly noOpHeight: Height | null;

  /** [CHP-9] Null or absent, unless this replica is an auxiliary of Cheap Paxos. */
  readonly mainsPosition?: MainsPosition | null;

  /** The time of the last decided block, in ms. */
  readonly chainTime: number;

  /** [BLK-9] The quorum's clock minus `now`, in ms. Null if fewer than a quorum of clocks are known. */
  readonly quorumAheadMs: number | null;

  /** Returns the bundle if it waits in the mempool. */
  findInMempool(digest: Hash): SignedBundle | undefined;

  /** [LINK-5] Returns the load of this replica's uplink. Takes constant time, so the APIs may ask for each request. */
  uplinkLoad(): UplinkLoad;

  /** Returns the grants after the last decided block. */
  grants(): Grants;

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  /**
   * Returns the replica's status for `synod why`, /readyz, the dashboard and the metrics.
   * The explain methods change nothing.
   */
  explain(): Explanation;

  /** Returns the progress of one height at this replica, and its voters. */
  explainHeight(height: Height): HeightExplanation;

  /**
   * Returns the status of an undecided bundle.
   * `digest` is the bundle's digest, or the SHA-256 of one of its transactions.
   */
  explainBundle(digest: Hash): BundleExplanation;

  /** Returns what waits in the mempool, for the console. */
  explainMempool(): MempoolExplanation;

  /**
   * Returns the core's whole state as bytes (recording/keyframe.ts), and changes nothing.
   * The same state gives the same bytes, and a restored core behaves exactly like this one.
   * A keyframe includes the mempool (up to 64 MiB) and the sessions (up to 72 MiB), and takes a few milliseconds per
   * megabyte. If the keyframe would exceed `bytesMax`, returns null as early as possible.
   */
  encodeKeyframe(): Bytes;
  encodeKeyframe(bytesMax: number): Bytes | null;
}

export type Input =
  /**
   * A message from another replica. The caller has verified its signatures and certificates (verify/verify.ts).
   * `via` is the peer that has relayed the message, if that is not its signer.
   */
  | { readonly type: 'message'; readonly signed: Verified<ReplicaMessage>; readonly via?: ReplicaId }
  /** [BUDGET-3] The answer to a request in `Ready.serve` has left, with a payload of `bytes`; 0 if there was none. */
  | { readonly type: 'answered'; readonly peer: ReplicaId; readonly bytes: number }
  /** This replica's own pledge, now durable and signed (duty 3). */
  | { readonly type: 'own'; readonly signed: Verified<ReplicaPledge> }
  /** A bundle that a client submitted to this replica. The caller has checked its format and signature. */
  | { readonly type: 'bundle'; readonly bundle: SignedBundle }
  /**
   * The guard refused to sign this pledge, because it contradicts an earlier one that the core has forgotten.
   * The pledge was not sent, and this replica votes no more in that view.
   */
  | { readonly type: 'refused'; readonly pledge: ReplicaPledge }
  /**
   * An authenticated connection to a peer has opened. The core retransmits what the peer may have missed.
   * `secret` is 32 bytes that no peer can guess.
   * Without it, a PBFT core measures no distances, and never moves the lead (PLACE-1).
   */
  | { readonly type: 'connected'; readonly peer: ReplicaId; readonly secret?: Bytes }
  /** The connection has closed. This is only a hint, never a reason to distrust the peer. */
  | { readonly type: 'disconnected'; readonly peer: ReplicaId }
  /** The height from which the log serves every decided block. The core reports it in status messages. */
  | { readonly type: 'retained'; readonly lowest: Height }
  /** Whether this replica's disk is nearly full. The core reports it in status messages. */
  | { readonly type: 'disk'; readonly isLow: boolean }
  /** `Ready.lead` is durable. This replica may propose in `view` until it restarts. */
  | { readonly type: 'leading'; readonly view: View }
  /** If this replica leads, it transfers leadership: on command, or before a planned stop (CFT-H-1, STALL-2). */
  | { readonly type: 'transfer-leadership' }
  /** `Ready.readmit` is durable, so the quarantine is over. */
  | { readonly type: 'readmitted'; readonly view: View; readonly height: Height }
  /**
   * A client begins a read (crash/reads.ts, pbft/reads.ts), and gets one answer in `Ready.reads`.
   * `id` must be unique among pending reads.
   */
  | { readonly type: 'read'; readonly id: number }
  /**
   * [LINK-4] The longest delay of this replica's event loop in a usual heartbeat, in ms; initially 0.
   * Report larger changes.
   */
  | { readonly type: 'lag'; readonly ms: number }
  /**
   * [CFT-S-5] More bytes of a frame have arrived from this peer, and that frame has been arriving for SLOW_FRAME_MS.
   * Report it at most once in that time, and only in crash-fault mode.
   */
  | { readonly type: 'receiving'; readonly peer: ReplicaId }
  /** This replica has stalled. Report a stall while it lasts, and count each millisecond only once. */
  | Stall
  /** [STALL-1] The primary, and peers beyond their share, have lately caused `ms` of work. That is not a stall. */
  | { readonly type: 'imposed-work'; readonly ms: number }
  /**
   * The wall clock minus `now`, in ms; initially 0. Report every change.
   * `now` drives the timers and never jumps. The wall clock dates blocks, and jumps when it is set.
   */
  | { readonly type: 'wall'; readonly aheadMs: number };

/**
 * A delay of `ms` (at least 1) for which no peer is to blame.
 * 'loop': a long turn, garbage collection or the machine blocked the event loop, so messages were received late.
 * 'disk': a synced write was slow.
 */
export interface Stall {
  readonly type: 'stalled';
  readonly what: 'loop' | 'disk';
  readonly ms: number;
}

export interface Ready {
  // ---- to persist, and only then to sign (duties 2 and 3)
  /** Records to append to the log, in this order and in one synced write. */
  readonly records: readonly LogRecord[];
  /** Unsigned messages to send after the write. Only the guard can sign them, once it has recorded them. */
  readonly pledges: readonly OutgoingPledge[];
  /**
   * The highest prepared certificate, if it changed.
   * The guard stores it beside its votes, so that it survives the loss of the log.
   */
  readonly lock: Certificate | null;
  /** Set when this replica becomes the primary of a view. The guard must record the view before the first proposal. */
  readonly lead: View | null;
  /**
   * Set once, when a replica in quarantine may vote again. First the guard must store `prepared` like a `lock`,
   * and record that it will never sign a vote at or below this view or height.
   */
  readonly readmit: { readonly view: View; readonly height: Height; readonly prepared: Certificate } | null;

  // ---- to send at any time (duty 1)
  /** Messages that may be sent at once. The type excludes pledges, so no vote can leave before the write. */
  readonly send: readonly Outgoing<Exclude<ReplicaMessage, ReplicaPledge>>[];
  /** Messages to retransmit. Their signers have already made them durable, so they may be sent at any time. */
  readonly resend: readonly { readonly to: Audience; readonly signed: Verified<ReplicaMessage> }[];
  /** Catch-up requests for which the budget has room. A peer's next request waits for the `answered` input. */
  readonly serve: readonly ServeRequest[];

  // ---- for the application (duty 4), and for clients
  /** Newly decided blocks, in ascending height without gaps. */
  readonly deliver: readonly Decided[];
  /** The answer to each submitted bundle, and to each pooled bundle that can no longer be ordered. */
  readonly admissions: readonly Admission[];
  /** Answers to `read` inputs. If the epoch ends before a read is answered, the caller must ask the next core. */
  readonly reads: readonly ReadAnswer[];

  // ---- for the operator
  /** Messages from peers that the core refused. The caller counts them and may close the connection. */
  readonly refusals: readonly PeerRefusal[];
  /** Proofs of misbehaviour: pairs of contradicting statements, signed with the same key. */
  readonly evidence: readonly Evidence[];
  /** Events to show to the operator. */
  readonly events: readonly CoreEvent[];

  // ---- the next step (duties 5 and 6)
  /** Set if the last block of `deliver` ends the epoch (EPO-12). This is then the core's last Ready. */
  readonly ended: EpochEnd | null;
  /** The deadline for the next call of `step`. */
  readonly wakeAt: Millis;
}

/** A peer's catch-up request, which the caller answers from the log. */
export interface ServeRequest {
  readonly to: ReplicaId;
  readonly request: FetchRequest;
  /** A range of blocks ends after this many bytes, or after its first block. */
  readonly bytesMax: number;
}

export interface EpochEnd {
  readonly next: EpochDocument;
  /**
   * The epoch proof: proves `next` to anyone who knows the old epoch.
   * In crash-fault mode engine/crash-proof.ts adds its certificate.
   */
  readonly proof: Omit<EpochProof, 'certificate'> & Pick<Decided, 'certificate'>;
  /** The bundles left in the mempool, in order. Pass them to the next core. */
  readonly waiting: readonly SignedBundle[];
  /** [REC-14] If set, the quarantine is over in the next epoch. Tell the guard once it has entered that epoch. */
  readonly endsQuarantine?: true;
}

/** A pledge with its recipients. */
export interface OutgoingPledge {
  readonly pledge: ReplicaPledge;
  /**
   * If false, sign the pledge but do not send it.
   * For example, a primary's prepare has already left as its proposal's signature (PBFT-PP-5).
   */
  readonly broadcast: boolean;
  /** The recipients. Default: all other replicas. */
  readonly to?: Audience | undefined;
}

/** The recipients of a message, which is signed once for all of them. A list can leave out auxiliaries (CHP-1). */
export type Audience = ReplicaId | 'all' | readonly ReplicaId[];

export interface Outgoing<Message> {
  readonly to: Audience;
  readonly message: Message;
}

export interface Decided {
  readonly block: Block;
  /**
   * Null if the certificate of a later block in the same Ready covers this one (LOG-22).
   * Also null in crash-fault mode (duty 4).
   */
  readonly certificate: Certificate | null;
}

/** The mempool's answer to one bundle. */
export interface Admission {
  readonly digest: Hash;
  readonly code: AdmissionCode;
}

/**
 * This replica has decided `height`. In crash-fault mode it covers everything that any replica acknowledged before the
 * read began (CFT-RP-1). Under PBFT only the highest answer of a quorum does (FRESH-1).
 */
export type ReadAnswer = { readonly id: number } & ({ readonly height: Height } | { readonly refused: ReadRefusal });

/** Stable codes; docs/reference/errors.md says what each means. */
export type ReadRefusal = 'reads-unsupported' | 'reads-full' | 'read-unconfirmed';

export interface PeerRefusal {
  readonly from: ReplicaId;
  /** A stable kebab-case code: one for each rule of docs/reference/spec.md that a peer can break. */
  readonly code: string;
  readonly kind: string;
}

export interface Evidence {
  readonly culprit: ReplicaId;
  readonly first: Verified<ReplicaMessage>;
  readonly second: Verified<ReplicaMessage>;
}

export type CoreEvent =
  | { readonly type: 'view-change-started'; readonly view: View; readonly reason: string }
  | { readonly type: 'view-entered'; readonly view: View; readonly primary: ReplicaId }
  /** This replica is transferring leadership. The lead may pass other members on its way (PLACE-4). */
  | { readonly type: 'transferring-leadership'; readonly to: ReplicaId }
  /** Crash-fault mode: this replica has stopped leading this view. */
  | { readonly type: 'stepped-down'; readonly view: View; readonly reason: StepDownReason }
  | { readonly type: 'prepared'; readonly view: View; readonly height: Height }
  | { readonly type: 'checkpoint-stable'; readonly height: Height }
  /** The state of a certified checkpoint was fetched from peers. `deliver` continues above this height. */
  | { readonly type: 'checkpoint-installed'; readonly height: Height }
  | { readonly type: 'catching-up'; readonly from: Height; readonly to: Height }
  | { readonly type: 'caught-up'; readonly height: Height }
  /**
   * In quarantine: enough peers have answered. A block above `height` must be decided before this replica votes again.
   */
  | { readonly type: 'quarantine-bounded'; readonly height: Height }
  /** The quarantine is over. This replica never votes at or below this view of the epoch, or this height. */
  | { readonly type: 'readmitted'; readonly view: View; readonly height: Height };
