// The connection to one replica: opened, authenticated on both sides, kept alive, and opened again with growing pauses.
//
//   closed -> connecting -> handshake -> open
//   Any failure leads to `waiting`, and after a pause to `connecting` again. Only `close` leads back to `closed`.
//
// While the connection is open, it asks for the replica's head at intervals. The answers show that the replica lives,
// and measure the round trip. A replica that sends what no honest one sends is suspected: its connection ends, and the
// client uses it last for a while. Suspicion only changes the order of preference, so a wrong one costs no safety.
//
// Invariants:
//   - A message is passed on only if it proves itself, or if the expected key has signed its frame. Blocks and receipts
//     carry certificates, and a check of their frames would cost more than all their other processing.
//   - If an epoch gives the member a new key, signed messages are ignored until the other end has proved that key.
//   - Each socket has a new `serial`. The pipeline records on which serials it has sent a bundle, so after a reconnect
//     it sees that the replica may lack the bundle.
//
// Example: a replica restarts. The socket closes, and the client dials again after at most 50 ms, then 100 ms, and so
// on, up to 5 seconds. After the handshake the connection has a new serial, and the pipeline retransmits its bundles.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { asReplicaId, type Height, type Member, type ReplicaId, type View } from '../../protocol/base/types.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { type GatewayMessage, type Head, needsNoSignature } from '../../protocol/wire/client-messages.ts';
import {
  decodeFrame,
  decodeMessage,
  type Frame,
  frameSigningBytes,
  isGatewayKind,
  isRefusal,
  MEMBERS_MAX,
} from '../../protocol/wire/codec.ts';
import type { Settings } from '../options.ts';
import { randomBytes } from '../runtime.ts';
import { ClientAuthenticator, type Query } from './authenticator.ts';
import { backoffMs, withJitter } from './backoff.ts';
import { HANDSHAKE_MS } from './dial-times.ts';
import { keyHintFor } from './key-hint.ts';
import type { MessageSocket, SocketEvents } from './socket.ts';

export type ConnectionState = 'connecting' | 'handshake' | 'open' | 'waiting' | 'closed';

export interface ConnectionEvents {
  onOpened(connection: ReplicaConnection): void;
  /** An open connection has ended. */
  onEnded(connection: ReplicaConnection, code: string): void;
  /** The connection never opened: the node is not the expected replica, or belongs to another chain. */
  onRefused(connection: ReplicaConnection, code: string): void;
  onSuspected(connection: ReplicaConnection, code: string): void;
  onMessage(connection: ReplicaConnection, message: GatewayMessage): void;
  /** The node reports a later epoch, or is not the expected member. It may have new epoch proofs. */
  onNewerEpoch(connection: ReplicaConnection): void;
}

export interface ReplicaStatus {
  readonly name: string;
  readonly url: string;
  readonly state: ConnectionState;
  readonly suspected: boolean;
  /** As reported by the replica on the current connection. */
  readonly claimedHeight: Height | null;
  readonly claimedView: View | null;
  readonly lowest: Height | null;
  /** True if the replica reports that it does not vote, because it has lost the record of its votes. */
  readonly quarantined: boolean | null;
  /** Measured with the last query for the head. Null before the first answer. */
  readonly roundTripMs: number | null;
  /** Why the last connection ended. */
  readonly lastCode: string | null;
}

export interface ConnectionOptions {
  /** Called at each use, since the epoch changes. */
  readonly currentEpoch: () => EpochDocument;
  readonly settings: Settings;
  readonly crypto: Crypto;
  /** If absent, each connection uses a temporary key. */
  readonly signer: ClientSigner | undefined;
  /** The member that must answer. Null for a source, whose `name` is only a label. */
  readonly member: Member | null;
  /** The key that must answer if `member` is null. Default: any. */
  readonly publicKey?: Bytes | undefined;
  readonly name: string;
  readonly url: string;
  readonly events: ConnectionEvents;
}

/** The time that the other end has to prove the member's new key. */
const rekeyMsMax = 2_000;

/** Key changes allowed on one connection within one epoch. */
const rekeysMax = 8;

/** A busy moment can make one round trip long, so a replica counts as far only after this many. */
const farTrips = 3;

/** A refused handshake will hardly succeed at once, so it doubles the next pause this many more times. */
const refusalDoublings = 3;

const noKey = new Uint8Array(0);

let lastSerial = 0;
let nonMemberCount = 0;

export class ReplicaConnection {
  readonly name: string;
  readonly url: string;
  readonly #options: ConnectionOptions;
  #member: Member | null;
  /**
   * The key to trust: the member's key in the current epoch,
   * or the key that a non-member has proved on this connection.
   */
  #key: Bytes | null;
  readonly #nonMemberId: ReplicaId;
  #state: ConnectionState = 'closed';
  #socket: MessageSocket | null = null;
  #authenticator: ClientAuthenticator | null = null;
  /** [EPO-23] When the client began to wait for a proof of #key. Null if the key is proved. */
  #unprovedSince: number | null = null;
  /** Key changes since the connection or the epoch began. */
  #rekeys = 0;
  #serial = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** Attempts since the last successful connection. */
  #attempts = 0;
  #suspectedUntil = Number.NEGATIVE_INFINITY;
  #claim: Head | null = null;
  #claimedAt = 0;
  #headQueriedAt: number | null = null;
  #lastAskedAt = Number.NEGATIVE_INFINITY;
  /** When blocks last arrived. The head waits behind them, so they show that the replica lives. */
  #streamedAt = Number.NEGATIVE_INFINITY;
  #roundTripMs: number | null = null;
  /** The round trips on the current connection. */
  #trips = { count: 0, shortestMs: Number.POSITIVE_INFINITY };
  #lastCode: string | null = null;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#member = options.member;
    this.#key = options.member?.publicKey ?? null;
    this.name = options.name;
    this.url = options.url;
    nonMemberCount += 1;
    this.#nonMemberId = asReplicaId(MEMBERS_MAX + nonMemberCount);
  }

  /** The member's number in the current epoch. A non-member gets a number that no member has. */
  get id(): ReplicaId {
    return this.#member?.id ?? this.#nonMemberId;
  }
  get member(): Member | null {
    return this.#member;
  }
  /** The key that must answer. Undefined for a source whose key the caller did not give. */
  get expected(): Bytes | undefined {
    return this.#member?.publicKey ?? this.#options.publicKey;
  }
  /**
   * [EPO-22] [EPO-23] Updates the member's number and key for the next epoch. An open connection continues as soon as
   * the other end has proved that key. Returns true if this object can still be used.
   */
  tryUpdateMember(member: Member): boolean {
    const isSameKey = equalBytes(this.#key ?? noKey, member.publicKey);
    if (!isSameKey && this.#state !== 'open') return false;

    this.#member = member;
    this.#key = member.publicKey;
    this.#rekeys = 0;
    if (!isSameKey) this.#recheckPeerKey();
    return true;
  }

  get state(): ConnectionState {
    return this.#state;
  }
  /** Rises with each new socket, and is unique in this process. */
  get serial(): number {
    return this.#serial;
  }
  get open(): boolean {
    return this.#state === 'open' && this.#unprovedSince === null;
  }
  get suspected(): boolean {
    return performance.now() < this.#suspectedUntil;
  }
  /** True if the connection is open and the replica has not lied recently. */
  get trusted(): boolean {
    return this.open && !this.suspected;
  }
  /** The head that the replica last reported on the current connection. Only its certificate can be verified. */
  get claim(): Head | null {
    return this.#claim;
  }
  /** The time in that head, plus the head's age, in ms since 1970. Null if the replica has told no time. */
  get claimedTime(): number | null {
    const time = this.#claim?.time ?? null;
    return time === null ? null : time + performance.now() - this.#claimedAt;
  }
  get roundTripMs(): number | null {
    return this.#roundTripMs;
  }
  /** The shortest round trip on the current connection. Null while more must be measured. */
  get distanceMs(): number | null {
    const { count, shortestMs } = this.#trips;
    return count >= farTrips || shortestMs <= this.#options.settings.nearMs ? shortestMs : null;
  }
  /** Why the last connection ended or was refused. */
  get lastCode(): string | null {
    return this.#lastCode;
  }
  get status(): ReplicaStatus {
    const { name, url, state, suspected, claim, roundTripMs, lastCode } = this;
    return {
      name,
      url: hidePasswordOf(url),
      state,
      suspected,
      claimedHeight: claim?.height ?? null,
      claimedView: claim?.view ?? null,
      lowest: claim?.lowest ?? null,
      quarantined: claim?.quarantined ?? null,
      roundTripMs,
      lastCode,
    };
  }
  get unsentBytes(): number {
    return this.#socket?.bufferedBytes ?? 0;
  }

  start(): void {
    if (this.#state === 'closed') this.#dial();
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#state = 'closed';
    this.#discardSocket();
  }

  /** Gives the replica the lowest priority for a while. Keeps the connection, since the replica may only be slow. */
  deprioritize(code: string): void {
    const { settings, events } = this.#options;
    this.#suspectedUntil = performance.now() + settings.suspicionMs;
    events.onSuspected(this, code);
  }

  /** Distrusts the replica and ends the connection. For behaviour that an honest replica never shows. */
  disconnectAsFaulty(code: string): void {
    this.deprioritize(code);
    this.disconnect(code);
  }

  /** Ends the present connection; the next one is tried after a pause. */
  disconnect(code: string): void {
    if (this.#state === 'closed' || this.#state === 'waiting') return;

    const wasOpen = this.#state === 'open';
    this.#lastCode = code;
    this.#discardSocket();
    this.#scheduleReconnect();
    if (wasOpen) this.#options.events.onEnded(this, code);
  }

  /** Signs and sends a message. A submit has its own signature and uses sendFrame. */
  send(message: Query): void {
    this.#authenticator?.send(message);
  }

  sendFrame(frame: Bytes): void {
    this.#socket?.send(frame);
  }

  /** Asks for the head, unless such a query is still unanswered. */
  queryHead(now: number): void {
    if (!this.open || this.#headQueriedAt !== null) return;
    this.#headQueriedAt = now;
    this.#lastAskedAt = now;
    this.send({ kind: 'query-head' });
  }

  /** Called every few milliseconds. Polls the head, and ends a silent connection. */
  tick(now: number, headIntervalMs: number, silenceMsMax = this.#options.settings.silenceMsMax): void {
    if (this.#unprovedSince !== null && now - this.#unprovedSince > rekeyMsMax) return this.disconnect('rekey-missing');
    if (!this.open) return;

    if (this.#headQueriedAt !== null && now - Math.max(this.#headQueriedAt, this.#streamedAt) > silenceMsMax) {
      this.disconnect('silent');
      return;
    }
    if (now >= this.#lastAskedAt + headIntervalMs || this.distanceMs === null) this.queryHead(now);
  }

  #dial(): void {
    const { settings, currentEpoch, crypto, signer } = this.#options;
    this.#state = 'connecting';
    lastSerial += 1;
    const serial = lastSerial;
    this.#serial = serial;

    // Ignore the events of an abandoned socket.
    const ifCurrentSocket = (then: () => void) => {
      if (this.#serial === serial && this.#state !== 'closed' && this.#state !== 'waiting') then();
    };

    this.#timer = setTimeout(() => this.#failConnection('handshake-timeout'), HANDSHAKE_MS);
    const events: SocketEvents = {
      open: (binding = null) =>
        ifCurrentSocket(() => {
          this.#state = 'handshake';
          const send = (frame: Bytes) => this.sendFrame(frame);
          this.#authenticator = new ClientAuthenticator({
            crypto,
            document: currentEpoch(),
            signer,
            expected: this.expected ?? null,
            binding,
            send,
          });
        }),
      message: (bytes) => ifCurrentSocket(() => this.#onFrame(bytes)),
      closed: (reason) => ifCurrentSocket(() => this.disconnect(reason === '' ? 'closed' : reason)),
    };

    this.#socket = settings.openSocket(this.url, events, this.#makeKeyHint());
  }

  /**
   * [NET-3] Returns a key hint if an earlier attempt has ended.
   * The first attempt has none, because a key hint shows the client's key to the path.
   */
  #makeKeyHint(): string | undefined {
    const { signer } = this.#options;
    if (this.#attempts === 0 || signer === undefined || this.expected === undefined) return undefined;
    const signStatement = (kind: string, payload: Bytes) => signer.signStatement(kind, payload);
    return keyHintFor(this.expected, { key: signer.publicKey, newNonce: () => randomBytes(32), signStatement });
  }

  #onFrame(bytes: Bytes): void {
    const frame = decodeFrame(bytes);
    if (isRefusal(frame)) {
      this.#failConnection(frame.refused);
      return;
    }

    if (this.#authenticator?.keys === null) {
      this.#onHandshakeFrame(this.#authenticator, frame);
      return;
    }
    if (frame.kind === 'rekey') return this.#onRekey(frame);

    const { currentEpoch, crypto } = this.#options;
    if (!equalBytes(frame.sender, this.#authenticator?.keys?.peer.key ?? noKey)) {
      this.disconnectAsFaulty('frame-sender');
      return;
    }
    // A kind of a later version, or one that is not for clients.
    if (!isGatewayKind(frame.kind)) {
      this.disconnectAsFaulty('frame-kind');
      return;
    }

    // Blocks of a stream may belong to earlier epochs. The follower checks the limits of those epochs.
    const message = decodeMessage(frame, { sha256: crypto.sha256, parameters: storedParameters });
    if (isRefusal(message)) {
      this.disconnectAsFaulty(message.refused);
      return;
    }
    if (!isGatewayMessage(message)) {
      this.disconnectAsFaulty('frame-kind');
      return;
    }

    // [EPO-23] Until the member's key is proved, accept only epoch proofs and other messages that need no signature.
    if (!this.open && message.kind !== 'epochs' && !needsNoSignature(message)) return;
    if (!needsNoSignature(message) && !this.#hasValidSignature(frame)) {
      this.disconnect('frame-signature');
      return;
    }

    if (message.kind === 'follow-blocks') this.#streamedAt = performance.now();
    if (message.kind === 'head') {
      if (this.#headQueriedAt !== null) this.#recordRoundTrip(performance.now() - this.#headQueriedAt);
      this.#headQueriedAt = null;
      this.#claim = message;
      this.#claimedAt = performance.now();
      if (message.epoch > currentEpoch().epoch) this.#options.events.onNewerEpoch(this);
    }

    this.#options.events.onMessage(this, message);
  }

  #recordRoundTrip(ms: number): void {
    this.#roundTripMs = ms;
    this.#trips = { count: this.#trips.count + 1, shortestMs: Math.min(this.#trips.shortestMs, ms) };
  }

  #hasValidSignature({ kind, payload, signature, sender }: Frame): boolean {
    const { crypto, currentEpoch } = this.#options;
    return crypto.verify(sender, frameSigningBytes(currentEpoch().chainId, kind, payload), signature);
  }

  /**
   * [EPO-23] Handles the proof of a new key. Only the epoch proofs, which follow, show that the key is the member's.
   */
  #onRekey(frame: Frame): void {
    // Do not suspect the member: somebody else may hold its replaced key.
    const refusal = this.#authenticator?.keys?.receive(frame) ?? null;
    if (refusal !== null) return this.disconnect(refusal.refused);

    this.#rekeys += 1;
    if (this.#rekeys > rekeysMax) return this.disconnect('rekeys-max');

    // A non-member may use any key that it proves.
    if (this.#member === null) this.#key = this.#authenticator?.keys?.peer.key ?? null;
    this.#recheckPeerKey();
  }

  /** Compares the expected key with the proved key, after one of them has changed. */
  #recheckPeerKey(): void {
    const wasOpen = this.open;
    const isProved = equalBytes(this.#authenticator?.keys?.peer.key ?? noKey, this.#key ?? noKey);
    this.#unprovedSince = isProved ? null : (this.#unprovedSince ?? performance.now());
    if (!isProved || wasOpen) return;

    // Answers that arrived meanwhile may have been dropped.
    this.#headQueriedAt = null;
    this.queryHead(performance.now());
  }

  #onHandshakeFrame(caller: ClientAuthenticator, frame: Frame): void {
    const step = caller.onHandshakeFrame(frame);
    if ('refused' in step) {
      this.#failConnection(step.refused);
      // The member may have a new key, or another node may have its address.
      if (step.refused === 'handshake-unexpected-peer') this.#options.events.onNewerEpoch(this);
      return;
    }
    if (step.peer === null) return;

    this.#key = step.peer.key;
    clearTimeout(this.#timer);
    this.#state = 'open';
    this.#attempts = 0;
    this.#lastCode = null;

    this.#options.events.onOpened(this);
    this.queryHead(performance.now());
    if (step.peer.epoch > this.#options.currentEpoch().epoch) this.#options.events.onNewerEpoch(this);
  }

  /** Ends the connection. If it was not open yet, reports a refusal and pauses longer. */
  #failConnection(code: string): void {
    const refused = this.#state !== 'open';
    if (refused) this.#attempts += refusalDoublings;
    this.disconnect(code);
    if (refused) this.#options.events.onRefused(this, code);
  }

  #discardSocket(): void {
    clearTimeout(this.#timer);
    const socket = this.#socket;
    this.#socket = null;
    this.#authenticator = null;
    this.#unprovedSince = null;
    this.#rekeys = 0;
    this.#claim = null;
    this.#trips = { count: 0, shortestMs: Number.POSITIVE_INFINITY };
    this.#headQueriedAt = null;
    this.#lastAskedAt = Number.NEGATIVE_INFINITY;
    socket?.close();
  }

  #scheduleReconnect(): void {
    const { reconnectMs, reconnectMsMax } = this.#options.settings;
    this.#state = 'waiting';
    const pause = backoffMs({ firstMs: reconnectMs, maxMs: reconnectMsMax }, this.#attempts);
    this.#attempts += 1;
    this.#timer = setTimeout(() => this.#dial(), withJitter(this.suspected ? reconnectMsMax : pause));
  }
}

function isGatewayMessage(message: { readonly kind: string }): message is GatewayMessage {
  return (
    message.kind === 'admissions' ||
    message.kind === 'receipts' ||
    message.kind === 'follow-blocks' ||
    message.kind === 'follow-end' ||
    message.kind === 'epochs' ||
    message.kind === 'checkpoint-here' ||
    message.kind === 'state-here' ||
    message.kind === 'head'
  );
}
