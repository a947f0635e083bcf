// The types of the messages between a client and a node's gateway, which is its WebSocket API. layouts.ts and
// client-payloads.ts encode them, and docs/reference/wire.md, "The client API", defines the bytes.
//
// A client submits bundles, follows the blocks, and asks queries. It need not trust the node
// about what is decided, because blocks, heads and receipts carry certificates. Other answers, such as an admission or
// "bundle not found", are only that node's claim.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Epoch, Hash, Height, ReplicaId, View, WallTime } from '../base/types.ts';
import type { EpochInclusion } from '../chain/block.ts';
import type { AdmissionCode, SignedBundle } from '../chain/bundle.ts';
import type { CheckpointProof, StateChunk } from './replica-messages.ts';

/** A signed bundle; the frame's signature is the bundle's. Answered by `admission`, and by `receipts` once decided. */
export interface Submit {
  readonly kind: 'submit';
  readonly bundle: SignedBundle;
}

/**
 * Requests a stream of blocks, endless or up to `to`. For back-pressure, the replica sends at most `credit` blocks
 * until more are granted. A connection has one stream, so a new follow replaces the old one.
 */
export interface Follow {
  readonly kind: 'follow';
  /** The first height, or 0 for the oldest block that the replica has. */
  readonly from: Height;
  /** The last height, or 0 for an endless stream. */
  readonly to: Height;
  readonly headersOnly: boolean;
  /** Blocks that may be sent before the next grant, 1 to 4096. */
  readonly credit: number;
}

export interface Credit {
  readonly kind: 'credit';
  readonly blocks: number;
}

/** Asks for `head`. */
export interface QueryHead {
  readonly kind: 'query-head';
}

/** Asks whether a bundle is decided. Answered by `receipts`, which is empty if the bundle is unknown. */
export interface QueryBundle {
  readonly kind: 'query-bundle';
  /** A random number from the client, 1 or more. An answer that repeats it was made after the request. */
  readonly question: number;
  readonly digest: Hash;
}

/** Asks for the epoch proofs from this epoch on; answered by `epochs`. */
export interface QueryEpochs {
  readonly kind: 'query-epochs';
  /** 1 or more. The proof of this epoch comes first. */
  readonly from: Epoch;
}

/** Asks for the newest stable checkpoint; answered by `checkpoint-here`. */
export interface QueryCheckpoint {
  readonly kind: 'query-checkpoint';
}

/** Asks for a chunk of the state at a checkpoint; answered by `state-here`. */
export interface QueryState {
  readonly kind: 'query-state';
  readonly height: Height;
  readonly chunk: number;
}

export type ClientMessage =
  | Submit
  | Follow
  | Credit
  | QueryHead
  | QueryBundle
  | QueryEpochs
  | QueryCheckpoint
  | QueryState
  | QueryExplain
  | QueryDetail
  | QueryApp
  | FollowApp
  | QueryProof
  | Challenge
  | QueryNotices
  | NoticesMessage;

/** The admission results of one turn of the replica's loop: 1 to 1024, under one signature. */
export interface Admissions {
  readonly kind: 'admissions';
  readonly admissions: readonly BundleAdmission[];
}

export interface BundleAdmission {
  readonly digest: Hash;
  readonly code: AdmissionCode | 'busy' | 'app-refused' | 'queued';
  /** The replica's height when it answered. */
  readonly height: Height;
}

/** A bundle's position, with everything that a third party needs to verify it. */
export interface WireReceipt {
  readonly digest: Hash;
  readonly headerBytes: Bytes;
  /** The following headers, up to and including the certified one. Empty if the block has its own certificate. */
  readonly links: readonly Bytes[];
  readonly certificate: Certificate;
  /** Index in the block of the bundle's first transaction. */
  readonly firstTransaction: number;
  readonly transactionCount: number;
  /** RFC 6962 range proof for these transactions under the block's transaction root (crypto/merkle.ts). */
  readonly proof: readonly Bytes[];
  /**
   * Proof that the block lies below the end of its epoch.
   * Null or absent if the replica knows no end, or if the block is the end itself.
   */
  readonly inclusion?: EpochInclusion | null | undefined;
}

/**
 * The query, and the blocks that the replica searched.
 * An answer without a receipt means that none of them holds the bundle.
 */
export interface QueryAnswer {
  readonly question: number;
  readonly digest: Hash;
  /** The searched range. An honest replica's `height` is decided. If `lowest` is greater, the replica has no blocks. */
  readonly lowest: Height;
  readonly height: Height;
}

export interface Receipts {
  readonly kind: 'receipts';
  /**
   * The answered query, with at most one receipt.
   * Null if the message pushes one or more receipts for submitted bundles.
   */
  readonly answer: QueryAnswer | null;
  readonly receipts: readonly WireReceipt[];
}

/** A block of a stream. Has no body if `headersOnly` was requested. */
export interface StreamedBlock {
  readonly headerBytes: Bytes;
  /** (payload, signature) of each bundle; null for headers only. */
  readonly bundles: readonly { readonly payload: Bytes; readonly signature: Bytes }[] | null;
  readonly certificate: Certificate | null;
  /** As in a receipt. Also proves the earlier blocks. */
  readonly inclusion?: EpochInclusion | null | undefined;
}

/** Consecutive blocks of the stream. If a block has no certificate, a later block's certificate covers it. */
export interface FollowBlocks {
  readonly kind: 'follow-blocks';
  readonly blocks: readonly StreamedBlock[];
}

/**
 * Ends the stream, with the reason and the lowest height that the replica still has. For `pruned`:
 * the lowest above the missing block.
 */
export interface FollowEnd {
  readonly kind: 'follow-end';
  readonly code: 'reached' | 'pruned' | 'draining';
  readonly lowest: Height;
}

/** The replica's head, certified. Sent on request, and to every client when the view changes. */
export interface Head {
  readonly kind: 'head';
  readonly epoch: Epoch;
  readonly view: View;
  readonly primary: ReplicaId;
  readonly height: Height;
  readonly lowest: Height;
  /**
   * [REC-11] True if the replica does not vote, because it has lost the record of its votes.
   * [RLY-2] At an observer, true if it is behind, or reaches no quorum of the members.
   */
  readonly quarantined: boolean;
  /** Null at height 0, and briefly while the head has no certificate of its own. */
  readonly certificate: Certificate | null;
  /** [BLK-11] The quorum's clock at this node. Null if the node has not learnt that clock yet. */
  readonly time: WallTime | null;
}

/**
 * Encoded proofs of consecutive epochs (protocol/verify/epoch-chain.ts).
 * The previous epoch is enough to verify each one.
 */
export interface Epochs {
  readonly kind: 'epochs';
  /** The requested epoch, whose proof comes first. */
  readonly from: Epoch;
  /** At most 64 proofs and 256 KiB in total. Empty if the replica knows no later epoch. */
  readonly proofs: readonly Bytes[];
}

/** The newest stable checkpoint and the header of its block. `proof` is null if there is none yet. */
export interface CheckpointHere {
  readonly kind: 'checkpoint-here';
  readonly proof: Omit<CheckpointProof, 'kind'> | null;
}

/**
 * A state chunk, with its inclusion proof under the checkpoint's digest.
 * `found` is null if the chunk is no longer stored.
 */
export interface StateHere {
  readonly kind: 'state-here';
  readonly height: Height;
  readonly chunk: number;
  readonly found: Pick<StateChunk, 'bytes' | 'proof'> | null;
}

/**
 * Asks for the statement at a height, for a snapshot at that height or above,
 * or for a part of the snapshot at that height.
 * For a batch of outcomes, `height` is the number of the outcome above the batch, or 0 for the newest ones.
 */
export interface QueryApp {
  readonly kind: 'query-app';
  readonly what: 'statement' | 'snapshot' | 'part' | 'outcomes';
  readonly height: Height;
  readonly part: number;
}

/**
 * Subscribes to the statements of `count` heights.
 * The node sends each as an `app-statement`, when it has executed that block.
 */
export interface FollowApp {
  readonly kind: 'follow-app';
  readonly from: Height;
  readonly count: number;
}

/**
 * The most statements that a node owes to one connection.
 * A subscriber reads only 128 frames after each request (CON-18).
 */
export const STATEMENTS_DUE_MAX = 96;

/** Asks the application, for this height or a later one. `app-here` has the answer with the statements of a quorum. */
export interface QueryProof {
  readonly kind: 'query-proof';
  /** In UTF-8. */
  readonly path: Bytes;
  readonly data: Bytes;
  readonly height: Height;
  /** 32 random bytes, for which the answer must be fresh. Null for a stale read. */
  readonly challenge: Bytes | null;
}

/** [FRESH-2] Asks a member for a `confirmation`. A node that cannot confirm sends nothing. */
export interface Challenge {
  readonly kind: 'challenge';
  /** The Merkle root of some readers' challenges. */
  readonly root: Hash;
}

/** The member's height for reads that began before it knew `root`. The frame's signature is the proof. */
export interface ConfirmationMessage {
  readonly kind: 'confirmation';
  readonly epoch: Epoch;
  readonly height: Height;
  readonly root: Hash;
}

/** A chunk of a snapshot may not fit into a frame, so it travels in two parts. */
export const APP_PART_BYTES = 1 << 19;

export interface QueryExplain {
  readonly kind: 'query-explain';
  /** 32 random bytes. The signed answer repeats them, so it cannot be replayed. */
  readonly nonce: Bytes;
}

/** Asks for something that is too large or too rare for the report; answered by `explain-here`. */
export interface QueryDetail {
  readonly kind: 'query-detail';
  readonly nonce: Bytes;
  /** In ASCII: a height, a digest in hex, or `incidents`. */
  readonly topic: Bytes;
}

export const REPORT_BYTES_MAX = 512 << 10;

export interface ExplainHere {
  readonly kind: 'explain-here';
  readonly nonce: Bytes;
  /** The node's report about itself, in JSON. */
  readonly report: Bytes;
}

/** Answers `query-app` and `query-proof`. Null if the node has no such thing. */
export interface AppHere {
  readonly kind: 'app-here';
  readonly found: Bytes | null;
}

/** A statement about the application's state. The frame's sender and signature are those of the statement. */
export interface AppStatement {
  readonly kind: 'app-statement';
  readonly epoch: Epoch;
  /** The hashes of the epoch's document, and of the block that the epoch starts from. */
  readonly epochHash: Hash;
  readonly epochStart: Hash;
  readonly height: Height;
  readonly time: WallTime;
  readonly blockHash: Hash;
  readonly hash: Hash;
}

/** [AUTH-24] Asks for the notices that the sender lacks; answered by `notices-here`. */
export interface QueryNotices {
  readonly kind: 'query-notices';
  /** The fingerprints of the sender's notices, one after the other. */
  readonly known: Bytes;
}

/** Passes on notices, which carry their own signatures. It has no answer. */
export interface NoticesMessage {
  readonly kind: 'notices';
  readonly notices: readonly Bytes[];
}

export interface NoticesHere {
  readonly kind: 'notices-here';
  readonly known: Bytes;
  readonly notices: readonly Bytes[];
}

export type GatewayMessage =
  | Admissions
  | Receipts
  | FollowBlocks
  | FollowEnd
  | Head
  | Epochs
  | CheckpointHere
  | StateHere
  | ExplainHere
  | AppHere
  | AppStatement
  | ConfirmationMessage
  | NoticesHere;

/**
 * [WIRE-18] True if the message needs no signature: it carries its own proof, or is a hint whose loss or forgery costs
 * only time. Signing a frame of blocks would take longer than all other work to send it.
 */
export function needsNoSignature(message: GatewayMessage): boolean {
  if (message.kind === 'receipts') return message.receipts.length > 0;
  if (message.kind === 'admissions') return message.admissions.every(({ code }) => code === 'pooled');
  return message.kind === 'follow-blocks';
}
