// The interfaces between the daemon's parts. Read this file first in daemon/, which puts sockets, files and timers
// around the deterministic code of protocol/ and daemon/loop/.
//
//   members ◀──▶ transport/ ◀── PeerTransport, PeerEvents ──▶ replica/ ──▶ daemon/loop/ ──▶ the core
//                    │                                           ▲
//   SDK clients ◀────┴──▶ gateway/ ──┐                           │
//   HTTP users ◀────────▶ http/ ─────┼─ ReplicaPort, ReplicaEvents
//   the application ◀─▶ hosting/ ────┤
//   operators ◀────────── telemetry/ ┘
//
// replica/ knows neither sockets nor HTTP. The transport and the APIs know nothing of the consensus protocol. node/
// builds the parts and connects them, and access/ decides who may use the APIs and how much. An observer implements
// `ReplicaPort` too, so the same APIs serve it.
//
// All parts share one thread with the votes. So a callback of these interfaces must not block, and no queue behind them
// grows without a limit: `send` drops a frame, and `submit` returns false.
//
// Example: the gateway gives a client's bundle to `submit`, and gets `onAdmission` when the mempool has it.
// The replica exchanges frames with its peers through `send` and `onFrame`. Then all subscribers get `onDecided`:
// the gateway makes the receipt, and the application executes the block.

import type { Bytes } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import type { Certificate } from '../protocol/base/certificate.ts';
import type { Hash, Height, ReplicaId } from '../protocol/base/types.ts';
import type { AdmissionCode, SignedBundle } from '../protocol/chain/bundle.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import type { Grant } from '../protocol/chain/grant.ts';
import type { CoreEvent, EpochEnd, ReadRefusal } from '../protocol/core.ts';
import type { Proven } from '../protocol/engine/crash-proof.ts';
import type { Grants } from '../protocol/engine/grants.ts';
import type { EpochDocument } from '../protocol/epoch/document.ts';
import type { EpochId } from '../protocol/epoch/history.ts';
import type {
  BundleExplanation,
  Explanation,
  HeightExplanation,
  MempoolExplanation,
  UplinkLoad,
} from '../protocol/explanation.ts';
import type { LogStore } from '../storage/log-store.ts';
import type { Channel } from './loop/kinds.ts';
import type { SeriesName } from './telemetry/series.ts';

export type { Channel };

/**
 * Authenticated connections to the peers. Frames are whole, encoded and signed.
 * Delivery is at most once, in order per channel.
 */
export interface PeerTransport {
  /**
   * If the peer is disconnected or its queue is full, a frame is dropped and counted.
   * The core retransmits important messages.
   */
  send(to: ReplicaId, frame: Bytes, channel: Channel): void;
  broadcast(frame: Bytes, channel: Channel): void;
  /**
   * Disconnects a peer for a while, because it broke the protocol.
   * `isSigned` is false if only the connection identifies the sender.
   */
  banPeer(peer: ReplicaId, code: string, isSigned?: boolean): void;
  connectedPeers(): readonly ReplicaId[];
  close(): Promise<void>;
}

/** The transport's callbacks. They must not throw or block. */
export interface PeerEvents {
  /**
   * Called with a whole frame from an authenticated peer, within FRAME_BYTES_MAX and not yet decoded.
   * [EPO-23] `key` is set if the peer used a key that it proved for a later epoch. That epoch's document must
   * confirm the key.
   * [REC-42] `sentIn` is the peer's epoch when it sent the frame, unless the peer's hello has no epoch hash.
   */
  onFrame(from: ReplicaId, bytes: Bytes, key?: Bytes, sentIn?: EpochId): void;
  /** [CFT-S-5] Called once in SLOW_FRAME_MS while bytes of one frame keep arriving. */
  onSlowFrame?(from: ReplicaId): void;
  onConnected(peer: ReplicaId): void;
  onDisconnected(peer: ReplicaId): void;
}

/** The replica as the gateway, the HTTP API and the metrics see it. */
export interface ReplicaPort {
  readonly genesis: Genesis;
  /** The document of the current epoch. */
  readonly document: EpochDocument;
  readonly self: ReplicaId;
  readonly crypto: Crypto;
  readonly log: LogStore;
  /**
   * Takes a decoded bundle with a verified signature. The verdict arrives through `onAdmission`.
   * False if the queue is full, or if an observer is cut off or behind: answer `busy`.
   */
  submit(bundle: SignedBundle, own?: OwnBundle): boolean;
  /**
   * Resolves in bounded time to a refusal,
   * or to a height decided here that covers every result reported before this call (CFT-RP-1).
   */
  readPoint(): Promise<ReadPoint>;
  /** Like `readPoint`, but under PBFT gives this member's part in a read (FRESH-1). Absent at an observer. */
  readHeight?(): Promise<ReadPoint>;
  /** The core's reports on itself, a height and a bundle (protocol/core.ts). */
  explain(): Explanation;
  explainHeight(height: Height): HeightExplanation;
  explainBundle(digest: Hash): BundleExplanation;
  /** Returns the grants after the last decided block, by issuer. Empty on an open chain. */
  grants(): Grants;
  /**
   * Returns the key's grant, unless it has ended by the time of the next block.
   * Always null on an open chain, which has no `document.issuers`.
   */
  grantOf(key: Bytes): Grant | null;
  /** Returns the time of the last decided block, in ms. */
  chainTime(): number;
  /** Returns the quorum's clock in ms since 1970, or null until this node has learnt it (quorum-clock.ts). */
  quorumTime(): number | null;
  /** Absent at an observer. */
  explainMempool?(): MempoolExplanation;
  /** [LINK-5] At an observer, describes the relay's send window. */
  uplinkLoad?(): UplinkLoad;
  /** [RLY-2] Returns how many members answer this observer. Absent at a member. */
  memberReachability?(): MemberReachability;
  /** True while the members refuse this observer's key. Absent at a member. */
  isReadRefused?(): boolean;
  /** Returns the peers that keep asking for more than their share. Absent at an observer. */
  throttledPeers?(): ReplicaId[];
  /** Returns the evidence for this replica's report. Absent at an observer. */
  evidence?(): Bytes[];
  /** True if this replica's uplink stays full. Absent at an observer. */
  isUplinkFull?(): boolean;
  /** Returns how long the current synced write has taken, or 0 if there is none. */
  currentWriteMs(): number;
  /** The last decided height, with a certificate that covers it once one is known. */
  head(): { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
  /** Returns the function that ends the subscription. */
  subscribe(events: ReplicaEvents): () => void;
  /**
   * Refuses new bundles, waits briefly for those in flight, and closes. Resolves when everything is on disk and closed.
   */
  drain(): Promise<void>;
}

/**
 * `busy` and `app-refused`: an observer has given up a bundle that it has sent, and that may still be ordered (RLY-4).
 */
export type AdmissionResult = AdmissionCode | 'busy' | 'app-refused';

/** [RLY-5] Describes a bundle that this node has signed. It is the only open bundle of its session. */
export interface OwnBundle {
  /** True if one of its requests has `wait=accepted`. */
  readonly awaitsAcceptance: boolean;
}

/** `have` of the `of` members answer an observer, and `need` make a quorum. */
export interface MemberReachability {
  readonly have: number;
  readonly need: number;
  readonly of: number;
  /** True if too few members answer, and no source can pass bundles on either. */
  readonly isCutOff: boolean;
}

export interface ReplicaEvents {
  /**
   * Newly decided blocks, in order.
   * A certificate is null if a later block covers it, nearly always in the same call (core.ts).
   */
  onDecided?(blocks: readonly Proven[]): void;
  /** The verdict on a submitted bundle. */
  onAdmission?(digest: Hash, code: AdmissionResult): void;
  /** An event of the core, such as a view change. */
  onCoreEvent?(event: CoreEvent): void;
  /** The process must end: a write failed, or an invariant broke. The cause has been logged. */
  onFatalError?(error: Error): void;
  /**
   * The epoch has ended, and this replica does nothing more. `written` resolves to true when the whole epoch is
   * durable; then the next replica may begin (EPO-12). If it resolves to false, `onFatalError` gives the reason.
   */
  onEpochEnded?(end: EpochEnd, written: Promise<boolean>): void;
}

/** Figures that the parts report; telemetry/metrics.ts turns them into Prometheus series. All times in milliseconds. */
export interface Meter {
  count(name: SeriesName<'counter'>, labels?: Readonly<Record<string, string>>, by?: number): void;
  gauge(name: SeriesName<'gauge'>, value: number, labels?: Readonly<Record<string, string>>): void;
  observe(name: SeriesName<'histogram'>, value: number, labels?: Readonly<Record<string, string>>): void;
}

export interface Logger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
  /** Returns a logger with a level of its own. */
  child?(fields: object, options: { level: 'error' }): Logger;
}

export type ReadPoint = { readonly height: Height } | { readonly refused: ReadRefusal };
