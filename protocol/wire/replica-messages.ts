// The types of all messages between replicas, with the meaning of each. codec.ts encodes them, and
// docs/reference/wire.md defines the bytes. The groups are: shared by all protocols, PBFT, Paxos, Raft, and reads. The
// names follow the papers.
//
// Two distinctions matter for safety, and the types enforce both:
//   - A pledge (`ReplicaPledge`) binds its sender, as a vote does. The vote guard signs it only after a durable write.
//   - A `SignedMessage` only claims a sender. A core accepts nothing but `Verified` messages, whose signatures and
//     certificates verify/verify-message.ts has checked.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Certificate, SignatureOf, VotePhase } from '../base/certificate.ts';
import type { Epoch, Hash, Height, ReplicaId, View, WallTime } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';

// ---- shared: mempool, heads, catch-up, checkpoints ------------------------------------------------------------------

/** Sent at every heartbeat and on connecting, so that replicas constantly compare heads (PBFT-CU-1). Not binding. */
export interface Status {
  readonly kind: 'status';
  readonly epoch: Epoch;
  readonly view: View;
  /** False while the sender is between views. */
  readonly active: boolean;
  /** The sender's last decided block. */
  readonly height: Height;
  readonly hash: Hash;
  /** The sender's last stable checkpoint; 0 before the first. */
  readonly stable: Height;
  /** The height from which the sender serves every block up to its head. */
  readonly lowest: Height;
  /** [BLK-9] The sender's wall time. */
  readonly time: WallTime;
  /** False while the sender signs no votes: in quarantine (REC-1). */
  readonly voting: boolean;
  /** [DISK-2] True if the sender's disk is nearly full. */
  readonly diskLow: boolean;
  /** [PBFT-VC-7] [CFT-S-1] True if the sender suspects the primary or leader of `view`. */
  readonly suspects: boolean;
  /** Absent if the sender has nothing to report, and in crash-fault mode. */
  readonly report?: LaneReport | undefined;
}

/** [LANE-1] The hash that names a batch, as 32 hex digits. */
export type BatchName = string;

/** [LANE-3] A PBFT member's news about batches, and its requests. */
export interface LaneReport {
  readonly held: readonly BatchName[];
  readonly passed: readonly BatchName[];
  readonly wanted: readonly BatchName[];
  /** [PACE-6] True if the sender's uplink was full lately. */
  readonly wasFull: boolean;
  /** [LANE-10] True if the other followers should relay the primary's compact blocks. */
  readonly lacksCompactBlocks: boolean;
  /** [PBFT-NV-5] The member that should send its new-view, or null. */
  readonly newViewFrom: ReplicaId | null;
}

/** [REQ-1] Bundles of the signer's users, each with its client's signature. Without bundles, a probe (LINK-3). */
export interface BundleBatch {
  readonly kind: 'batch';
  readonly epoch: Epoch;
  /** Sorts the signer's lane. 0 in crash-fault mode. */
  readonly number: number;
  /** [LINK-1] The number that the receiver acknowledges. 0 asks for no acknowledgement. */
  readonly flight: number;
  readonly bundles: readonly SignedBundle[];
}

/** [LINK-1] Says that the receiver's batches up to this flight have arrived. Not binding. */
export interface Ack {
  readonly kind: 'ack';
  readonly epoch: Epoch;
  readonly flight: number;
}

/** A catch-up request. */
export type FetchRequest = FetchBlock | FetchBlocks | FetchCheckpoint | FetchState;

/** Asks for decided blocks from..to, both included; answered by `blocks`, as many as fit. */
export interface FetchBlocks {
  readonly kind: 'fetch-blocks';
  readonly from: Height;
  readonly to: Height;
}

/** A decided block. If `certificate` is null, a later certificate in the same answer covers the block (BLK-7). */
export interface CertifiedBlock {
  readonly block: Block;
  readonly certificate: Certificate | null;
}

/**
 * Consecutive decided blocks in ascending order. Empty if the sender has none. The last block has a certificate, unless
 * the blocks up to the next certificate exceed one frame. In that case `tail` proves it with their headers.
 */
export interface Blocks {
  readonly kind: 'blocks';
  readonly blocks: readonly CertifiedBlock[];
  readonly tail: CertifiedTail | null;
}

/** Headers above a block, rising, up to and including the one that the certificate is for (BLK-7). */
export interface CertifiedTail {
  readonly links: readonly Bytes[];
  readonly certificate: Certificate;
}

/** Asks for one block by its hash, decided or not; answered by `block-data`. */
export interface FetchBlock {
  readonly kind: 'fetch-block';
  readonly height: Height;
  readonly hash: Hash;
}

export interface BlockData {
  readonly kind: 'block-data';
  readonly block: Block;
}

/** The content of a checkpoint. Replicas sign its text as a C2SP checkpoint note (verify/checkpoint-note.ts). */
export interface CheckpointContent {
  readonly epoch: Epoch;
  readonly height: Height;
  readonly hash: Hash;
  readonly logRoot: Hash;
  readonly memberSetHash: Hash;
  /** RFC 6962 root over the chunks of the replicated state (protocol/engine/chain-state.ts). */
  readonly stateDigest: Hash;
}

/** A stable checkpoint: a quorum of signatures over one content, by strictly ascending replica id. */
export interface CheckpointCertificate extends CheckpointContent {
  readonly signatures: readonly SignatureOf[];
}

export interface CheckpointVote extends CheckpointContent {
  readonly kind: 'checkpoint';
}

/** Asks for the receiver's last stable checkpoint; answered by `checkpoint-proof`. */
export interface FetchCheckpoint {
  readonly kind: 'fetch-checkpoint';
}

export interface CheckpointProof {
  readonly kind: 'checkpoint-proof';
  readonly checkpoint: CheckpointCertificate;
  /** The header whose hash the checkpoint signs. */
  readonly headerBytes: Bytes;
}

/** Asks for one chunk of the replicated state at a stable checkpoint; answered by `state-chunk`. */
export interface FetchState {
  readonly kind: 'fetch-state';
  readonly height: Height;
  readonly chunk: number;
}

/** One chunk with its RFC 6962 inclusion proof under the checkpoint's state digest; verified piece by piece. */
export interface StateChunk {
  readonly kind: 'state-chunk';
  readonly height: Height;
  readonly chunk: number;
  readonly bytes: Bytes;
  readonly proof: readonly Bytes[];
}

export type SharedMessage =
  | Status
  | BundleBatch
  | Ack
  | FetchBlocks
  | Blocks
  | FetchBlock
  | BlockData
  | CheckpointVote
  | FetchCheckpoint
  | CheckpointProof
  | FetchState
  | StateChunk;

// ---- PBFT (Castro and Liskov 1999, section 4) -----------------------------------------------------------------------

/** The primary's proposal. Its signature is the primary's own prepare over (epoch, view, height, hash). */
export interface PrePrepare {
  readonly kind: 'pre-prepare';
  readonly epoch: Epoch;
  readonly view: View;
  readonly block: Block;
  /** Only in a core's output. If set, the caller signs the proposal as usual, and sends its compact block instead. */
  readonly compactBlock?: Pick<CompactBlock, 'batches' | 'picks'>;
}

/** [LANE-7] A proposal that only names its bundles. It has the signature of the pre-prepare. */
export interface CompactBlock extends Pick<Block, 'header' | 'headerBytes' | 'hash'> {
  readonly kind: 'compact-block';
  readonly epoch: Epoch;
  readonly view: View;
  readonly batches: readonly BatchName[];
  /** For each bundle of the block: its index among the bundles of those batches, counted through all of them. */
  readonly picks: readonly number[];
}

/** Returns the compact block that travels in place of this message, or null if the message travels as it is. */
export function compactBlockOf(message: ReplicaMessage): CompactBlock | null {
  if (message.kind !== 'pre-prepare' || message.compactBlock === undefined) return null;
  const { epoch, view, block, compactBlock } = message;
  return {
    kind: 'compact-block',
    epoch,
    view,
    header: block.header,
    headerBytes: block.headerBytes,
    hash: block.hash,
    ...compactBlock,
  };
}

export interface Vote {
  readonly kind: 'prepare' | 'commit';
  readonly epoch: Epoch;
  readonly view: View;
  readonly height: Height;
  readonly hash: Hash;
}

/** "I have stopped voting below `view`", with the two certificates that a new view needs (PBFT-VC-2). */
export interface ViewChange {
  readonly kind: 'view-change';
  readonly epoch: Epoch;
  /** The view asked for. */
  readonly view: View;
  /** The highest commit certificate known to the sender; null before the first block. */
  readonly commit: Certificate | null;
  /** The highest prepared certificate the sender ever held, by view then height; null before the first. */
  readonly prepared: Certificate | null;
}

/**
 * A quorum of view-changes, as they were signed; everyone computes the base of the view from them alone (PBFT-NV-2).
 */
export interface NewView {
  readonly kind: 'new-view';
  readonly epoch: Epoch;
  readonly view: View;
  readonly viewChanges: readonly SignedMessage<ViewChange>[];
}

/**
 * Asks for the receiver's certificates, and for its copy of the sender's latest view-change;
 * answered by `standing` (REC-2).
 */
export interface FetchStanding {
  readonly kind: 'fetch-standing';
  readonly epoch: Epoch;
  /** 32 fresh bytes, because an answer to an older request may be stale. */
  readonly nonce: Bytes;
}

export interface StandingMessage {
  readonly kind: 'standing';
  readonly epoch: Epoch;
  /** The nonce of the request. */
  readonly nonce: Bytes;
  /**
   * The highest commit certificate, the latest prepared certificate and the last stable checkpoint.
   * Each is null if there is none.
   */
  readonly commit: Certificate | null;
  readonly prepared: Certificate | null;
  readonly stable: CheckpointCertificate | null;
  /** The requester's latest signed view-change that the sender holds, or null. */
  readonly asked: SignedMessage<ViewChange> | null;
}

/**
 * [ACC-5] [ACC-6] Votes of `signer` at one position, as they were signed. Two different ones are evidence. Not binding.
 */
export interface ShownVotes {
  readonly kind: 'shown-votes';
  readonly epoch: Epoch;
  readonly signer: ReplicaId;
  readonly phase: VotePhase;
  readonly view: View;
  readonly height: Height;
  /** One or two. */
  readonly votes: readonly { readonly hash: Hash; readonly signature: Bytes }[];
}

/** [PLACE-1] The sender's figures for the choice of a primary. Not binding. Answered by `echo`. */
export interface Distances {
  readonly kind: 'distances';
  readonly epoch: Epoch;
  /** 32 bytes that nobody else can predict. */
  readonly challenge: Bytes;
  /** The round trip to each member, by id. TRIP_MS_UNKNOWN if there is none. */
  readonly tripsMs: readonly number[];
  /** The transactions of the sender's users in about the last half minute. */
  readonly load: number;
  /** False if the sender's uplink or disk is full, or if its operator has lately made it give up the lead. */
  readonly mayLead: boolean;
}

export interface Echo {
  readonly kind: 'echo';
  readonly epoch: Epoch;
  readonly challenge: Bytes;
}

export type PbftMessage =
  | SharedMessage
  | PrePrepare
  | CompactBlock
  | Vote
  | ViewChange
  | NewView
  | FetchStanding
  | StandingMessage
  | ShownVotes
  | Distances
  | Echo;

/** The messages that bind a PBFT replica. Each is sent only after its records are durable. */
export type PbftPledge = Vote | CheckpointVote | ViewChange | NewView;

// ---- Paxos (Lamport, Paxos Made Simple, 2001, section 2.2) ----------------------------------------------------------

/** Phase 1a: "promise me to accept nothing below `ballot`". Covers all slots above the sender's decided height. */
export interface PaxosPrepare {
  readonly kind: 'paxos-prepare';
  readonly epoch: Epoch;
  /** Above 0. Ballot b belongs to member b mod n, and only that member may use it. */
  readonly ballot: View;
}

/** A value that an acceptor has accepted, by the hash of its unchained header (crash/value.ts). */
export interface AcceptedValue {
  readonly slot: Height;
  /** In Fast Paxos, the round: twice the ballot, plus one if the value was accepted in the classic round. */
  readonly ballot: View;
  readonly hash: Hash;
}

/**
 * Phase 1b: the promise, with the highest-numbered proposal that the acceptor has accepted in each slot above
 * `decided`.
 */
export interface PaxosPromise {
  readonly kind: 'promise';
  readonly epoch: Epoch;
  readonly ballot: View;
  /** Every slot up to here is decided at the acceptor: nothing may be proposed there. */
  readonly decided: Height;
  /** By strictly rising slot, at most 256. */
  readonly accepted: readonly AcceptedValue[];
  /** Cheap Paxos: the latest working set that the acceptor knows. Null if there is none yet. */
  readonly working: WorkingSet | null;
}

/** Phase 2a: "accept this value in the slot that its height names". */
export interface Accept {
  readonly kind: 'accept';
  readonly epoch: Epoch;
  readonly ballot: View;
  readonly value: Block;
}

/** Phase 2b: sent to every learner. */
export interface AcceptedMessage {
  readonly kind: 'accepted';
  readonly epoch: Epoch;
  readonly ballot: View;
  /** By strictly rising slot, 1 to 64. */
  readonly positions: readonly { readonly slot: Height; readonly hash: Hash }[];
}

/** Cheap Paxos: the mains that decide together in this ballot, above `cutoff`. Each holds all blocks up to `cutoff`. */
export interface WorkingSet {
  readonly ballot: View;
  readonly cutoff: Height;
  /** At least one id, in strictly ascending order. */
  readonly members: readonly ReplicaId[];
}

/** From the ballot's owner: "record this working set" (CHP-3). */
export interface Configure extends WorkingSet {
  readonly kind: 'configure';
  readonly epoch: Epoch;
}

/** "I have recorded the working set of this ballot." */
export interface Configured {
  readonly kind: 'configured';
  readonly epoch: Epoch;
  readonly ballot: View;
}

/**
 * Fast Paxos, the "any" message (section 3.3):
 * from this slot on an acceptor may accept what any proposer sends it, in this ballot.
 */
export interface OpenRound {
  readonly kind: 'open-round';
  readonly epoch: Epoch;
  readonly ballot: View;
  readonly from: Height;
}

/** A proposer's value, sent directly to the acceptors in an open ballot. */
export interface FastAccept {
  readonly kind: 'fast-accept';
  readonly epoch: Epoch;
  readonly ballot: View;
  readonly value: Block;
}

/** Phase 2b of a ballot's fast round: sent to every learner. */
export interface FastAccepted {
  readonly kind: 'fast-accepted';
  readonly epoch: Epoch;
  readonly ballot: View;
  /** By strictly rising slot, 1 to 64. */
  readonly positions: readonly { readonly slot: Height; readonly hash: Hash }[];
}

/** "I have promised this higher ballot": tells a proposer that its ballot is outdated (section 2.3). Not binding. */
export interface Reject {
  readonly kind: 'reject';
  readonly epoch: Epoch;
  readonly ballot: View;
}

/** From the ballot's owner, which has stopped leading: "start an election now" (CFT-H-2). */
export interface TakeOver {
  readonly kind: 'take-over';
  readonly epoch: Epoch;
  readonly ballot: View;
}

/** An `accept` or `fast-accept` whose value was sent before (LINK-11). */
export interface AcceptAgain {
  readonly kind: 'accept-again';
  readonly epoch: Epoch;
  readonly ballot: View;
  readonly slot: Height;
  readonly hash: Hash;
  readonly fast: boolean;
}

/** The answer to an `accept-again` whose value has not arrived. */
export interface ValueMissing {
  readonly kind: 'value-missing';
  readonly epoch: Epoch;
  readonly slot: Height;
  readonly hash: Hash;
}

export type PaxosMessage =
  | SharedMessage
  | PaxosPrepare
  | PaxosPromise
  | Accept
  | AcceptedMessage
  | Reject
  | TakeOver
  | AcceptAgain
  | ValueMissing
  | Configure
  | Configured
  | OpenRound
  | FastAccept
  | FastAccepted;
/** The messages that bind a Paxos replica. */
export type PaxosPledge = PaxosPromise | AcceptedMessage | Configured | FastAccepted | CheckpointVote;

// ---- Raft (Ongaro and Ousterhout, 2014, figure 2) -------------------------------------------------------------------

export interface RequestVote {
  readonly kind: 'request-vote';
  readonly epoch: Epoch;
  readonly term: View;
  /** The candidate's log: RAFT-E-3. */
  readonly decided: Height;
  readonly last: Height;
  /** 0 if every entry is decided. */
  readonly lastTerm: View;
}

/** A granted vote. To deny a vote, a replica sends `raft-reject` or nothing. */
export interface RaftVote {
  readonly kind: 'vote';
  readonly epoch: Epoch;
  readonly term: View;
  readonly candidate: ReplicaId;
}

/** At most one entry after (`prev`, `prevTerm`), and the leader's decided height. */
export interface AppendEntries {
  readonly kind: 'append-entries';
  readonly epoch: Epoch;
  readonly term: View;
  readonly prev: Height;
  /** 0 if no longer known. Then only a follower that has decided `prev` can accept the entry. */
  readonly prevTerm: View;
  readonly decided: Height;
  readonly entry: { readonly term: View; readonly value: Block } | null;
}

/** The sender's durable log matches the leader's up to `match`. */
export interface Appended {
  readonly kind: 'appended';
  readonly epoch: Epoch;
  readonly term: View;
  readonly match: Height;
}

/** "My term is higher", or "my log lacks the previous entry and ends at `last`". Not binding. */
export interface RaftReject {
  readonly kind: 'raft-reject';
  readonly epoch: Epoch;
  readonly term: View;
  readonly last: Height;
}

/**
 * From the term's leader, which has stopped leading:
 * "start an election now" (Ongaro's dissertation, section 3.10; CFT-H-2).
 */
export interface TimeoutNow {
  readonly kind: 'timeout-now';
  readonly epoch: Epoch;
  readonly term: View;
}

export type RaftMessage = SharedMessage | RequestVote | RaftVote | AppendEntries | Appended | RaftReject | TimeoutNow;
/** The messages that bind a Raft replica. */
export type RaftPledge = RaftVote | Appended | CheckpointVote;

// ---- reads in crash-fault mode (crash/reads.ts) ---------------------------------------------------------------------

/**
 * From the ballot's owner to all: "have you promised a higher ballot?" From another replica to the owner:
 * "what is the read point?"
 */
export interface ReadQuery {
  readonly kind: 'read-query';
  readonly epoch: Epoch;
  readonly ballot: View;
  /** The sender's round number, which the answer repeats. */
  readonly round: number;
}

/**
 * To the owner: "I have promised no higher ballot, and I have helped to decide nothing above `height`". From the owner:
 * the read point. Binding only through a lease.
 */
export interface ReadReply {
  readonly kind: 'read-reply';
  readonly epoch: Epoch;
  readonly ballot: View;
  readonly round: number;
  readonly height: Height;
}

export type ReadMessage = ReadQuery | ReadReply;

/**
 * All messages between replicas, and the binding ones among them.
 * The daemon, the guard and the simulator use these types.
 */
export type ReplicaMessage = PbftMessage | PaxosMessage | RaftMessage | ReadMessage;
export type ReplicaPledge = PbftPledge | PaxosPledge | RaftPledge;

// ---- signed and verified --------------------------------------------------------------------------------------------

/** A message with its signed bytes. Signatures are checked over these bytes, never over a re-encoding. */
export interface SignedMessage<M> {
  readonly sender: ReplicaId;
  readonly message: M;
  readonly payload: Bytes;
  /** 64 bytes; what it covers depends on the kind (docs/reference/wire.md). */
  readonly signature: Bytes;
}

declare const verified: unique symbol;
/** Exported so that type declarations can name it. */
export interface VerifiedAs<Kind> {
  readonly kind: Kind;
  readonly [verified]: true;
}
/**
 * Well formed, signed by `sender`, and every certificate inside it valid. Made only by verify/verify.ts and for a
 * replica's own messages. It repeats the kind of its message,
 * because TypeScript narrows a union only by a direct field.
 */
export type Verified<M> = M extends { readonly kind: infer Kind } ? SignedMessage<M> & VerifiedAs<Kind> : never;
/** Marks a message as verified. Only for messages that verify/verify.ts has checked, and for a replica's own. */
export function asVerified<M extends ReplicaMessage>(signed: SignedMessage<M>): Verified<M> {
  const { sender, message, payload, signature } = signed;
  const { kind } = message;
  // Avoid a copy if possible, because the simulator recognises a message by object identity.
  return (
    'kind' in signed && signed.kind === kind ? signed : { sender, message, payload, signature, kind }
  ) as Verified<M>;
}
