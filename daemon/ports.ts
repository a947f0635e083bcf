// The seams inside the daemon, as types: the loop (replica/replica.ts) knows neither sockets nor HTTP; the transport and the doors know
// nothing of the protocol. main.ts plugs them together.

import type { Bytes } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import type { Lane } from '../loop/kinds.ts';
import type { Certificate } from '../protocol/base/certificate.ts';
import type { Hash, Height, ReplicaId } from '../protocol/base/types.ts';
import type { AdmissionCode, SignedBundle } from '../protocol/chain/bundle.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import type { CoreEvent, EpochEnd, ReadRefusal } from '../protocol/core.ts';
import type { Proven } from '../protocol/engine/crash-proof.ts';
import type { EpochDocument } from '../protocol/epoch/document.ts';
import type { BundleExplanation, Explanation, HeightExplanation } from '../protocol/explanation.ts';
import type { LogStore } from '../storage/log-store.ts';

export type { Lane };

/** Authenticated links to the other replicas. Frames are whole, encoded and signed; delivery is at most once, in order per lane. */
export interface PeerTransport {
  /** Drops the frame, and counts it, where the peer is away or its queue is full: the core says again what matters. */
  send(to: ReplicaId, frame: Bytes, lane: Lane): void;
  broadcast(frame: Bytes, lane: Lane): void;
  /** The peer broke a rule that an honest one never breaks: end the connection, for a while. `isSigned`: false if only the connection says who it was. */
  punish(peer: ReplicaId, code: string, isSigned?: boolean): void;
  connectedPeers(): readonly ReplicaId[];
  close(): Promise<void>;
}

/** What the transport calls. Never throws, never blocks. */
export interface PeerEvents {
  /** A whole frame from an authenticated peer; `bytes` is the frame as received (within FRAME_BYTES_MAX), not yet decoded. */
  /** `key`: [EPO-23] it came under one that the peer has proved for a later epoch; whether that is its key then, the epochs say. */
  frame(from: ReplicaId, bytes: Bytes, key?: Bytes): void;
  connected(peer: ReplicaId): void;
  disconnected(peer: ReplicaId): void;
}

/** The replica as the doors (gateway.ts, http.ts) and the metrics see it. */
export interface ReplicaPort {
  readonly genesis: Genesis;
  /** Of the present epoch. */
  readonly document: EpochDocument;
  readonly self: ReplicaId;
  readonly crypto: Crypto;
  readonly log: LogStore;
  /** A checked bundle (decodeBundle and the client's signature); the verdict arrives through `admission`. False: the input queue is full, say busy. */
  submit(bundle: SignedBundle): boolean;
  /** Everything that anyone was told of before this call stands at or below it, and is decided here (CFT-RP-1); or why it cannot be had. In bounded time. */
  readPoint(): Promise<ReadPoint>;
  /** What the core says of itself, of a height and of a bundle (protocol/core.ts). */
  explain(): Explanation;
  explainHeight(height: Height): HeightExplanation;
  explainBundle(digest: Hash): BundleExplanation;
  /** How long the synced write that is under way has taken, in ms; 0: none is. */
  writingMs(): number;
  /** The last decided height, with a certificate that covers it once one is known. */
  head(): { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
  /** Returns the function that ends the subscription. */
  subscribe(events: ReplicaEvents): () => void;
  /** Stops taking bundles, gives what is in flight a moment, closes. Resolves when everything is on disk and closed. */
  drain(): Promise<void>;
}

export interface ReplicaEvents {
  /** Newly decided blocks, rising. Certificates as in core.ts: null where a later block covers it, nearly always of the same call. */
  decided?(blocks: readonly Proven[]): void;
  /** `bundle-invalid`: it was admitted in an earlier epoch, and no block of this one may hold it (EPO-15). */
  admission?(digest: Hash, code: AdmissionCode | 'bundle-invalid'): void;
  event?(event: CoreEvent): void;
  /** The process must end: a write failed, or an invariant broke. The cause has been logged. */
  fatal?(error: Error): void;
  /**
   * The epoch has ended: this replica does nothing more, and the next epoch begins with another (EPO-12), when `written` is true: all of this one is
   * durable. False: it has not come to that, and `fatal` says why.
   */
  ended?(end: EpochEnd, written: Promise<boolean>): void;
}

/** Figures that the parts report; telemetry/metrics.ts turns them into Prometheus series. All times in milliseconds. */
export interface Meter {
  count(name: string, labels?: Readonly<Record<string, string>>, by?: number): void;
  gauge(name: string, value: number, labels?: Readonly<Record<string, string>>): void;
  observe(name: string, value: number, labels?: Readonly<Record<string, string>>): void;
}

export interface Logger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

export type ReadPoint = { readonly height: Height } | { readonly refused: ReadRefusal };
