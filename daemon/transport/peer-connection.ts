// One channel to one peer: at most one live connection, dialled by either side, and the frames that wait for it.
//
// Both sides dial when they have no connection. So the channel works despite one side's restart, wrong address or
// one-way firewall. A channel is in one of three states: waiting for its next dial, dialling (`#attempt`), or connected
// (`#live`). The pause between dials grows while they fail.
//
// Two connections can therefore appear at once, and both sides must keep the same one:
//   - If each side dialled one, the connection that the lower replica id dialled stays.
//   - If one side dialled both, the newer one stays, because that side must have lost the older one.
//   - If the old connection stays, it is probed. So a dead connection does not block the next attempt.
// The side that dialled uses a connection only after the other side has sent WELCOME. A replaced connection is reported
// as a disconnect, because its last frames may be lost and the core must retransmit.
//
// Example: replica 1 has dialled replica 3, which then loses power, restarts and dials. Replica 1 still believes in its
// own connection, so it refuses the new one and probes the old one. The probe fails within about a second, and the next
// dial of either side succeeds.
//
// [EPO-23] A connection survives a change of either key. After its own epoch change, this side first
// announces its new key. If the peer must prove a new key, incoming frames are ignored and outgoing frames wait until
// the peer has done so.
//
// [REC-42] [REC-43] Each side also announces every epoch that it enters, and each incoming frame is passed on with the
// peer's epoch. A connection to another history is closed. The dials go on, so a peer that has rejoined connects again.

import { backoffMs, withJitter } from '../../client/net/backoff.ts';
import { keyHintFor } from '../../client/net/key-hint.ts';
import { isProxied } from '../../client/net/tls.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import { type EpochId, isOfOtherHistory } from '../../protocol/epoch/history.ts';
import { decodeFrame, kindInFrame } from '../../protocol/wire/frame.ts';
import type { Channel } from '../ports.ts';
import { type Credentials, runHandshake, type Session, takeNewEpochFrame, takeRekeyFrame } from './authenticate.ts';
import { type Connection, closeCode } from './connection.ts';
import type { TransportContext } from './context.ts';
import { type DialledSocket, type DialTls, dial, probeLargePacketLoss } from './dial.ts';

/**
 * The dialled side sends this first, to accept the connection. It is MessagePack's nil, which is never a valid frame.
 */
const WELCOME: Bytes = Uint8Array.of(0xc0);

/**
 * The numbers of both ends in the current epoch.
 * The same end is always lower, because members keep their order (EPO-22).
 */
export interface ConnectionEnds {
  readonly self: ReplicaId;
  readonly peer: ReplicaId;
}

export interface PeerConnectionParts {
  readonly context: TransportContext;
  readonly ends: ConnectionEnds;
  /** The peer's name, for the log. */
  readonly name: string;
  readonly channel: Channel;
  /** The peer's address. Absent: only the peer dials. */
  readonly url: string | undefined;
  readonly tls: DialTls;
  readonly credentials: () => Credentials;
  /** The peer's public key in the current epoch. */
  readonly key: Bytes;
  /** Returns how many more milliseconds the peer is refused, or 0. */
  readonly banRemainingMs: () => number;
  /** True if frames should be queued, not dropped, while there is no connection. */
  readonly shouldQueueWhileDown: () => boolean;
  /** `key` is set if the peer uses its key of a later epoch. `sentIn` is the epoch that the peer has named last. */
  readonly onFrame: (bytes: Bytes, key: Bytes | undefined, sentIn: EpochId | undefined) => void;
  readonly onSlowFrame: () => void;
  readonly isOverloaded: (channel: Channel) => boolean;
  /** Called for each connection that proves the peer's current key, and for the live one at each sweep. */
  readonly recordPeerProcess: (connection: Connection) => void;
  readonly onConnected: () => void;
  readonly onDisconnected: (code: string) => void;
  /** [REC-43] Called whenever a connection is closed because the peer is in another history, whichever side dialled. */
  readonly onOtherHistory: () => void;
  /** Called with the error or close code of each dial that leaves the channel without a connection. */
  readonly onDialFailed: (problem: string) => void;
}

/**
 * The keys that the other end has proved (EPO-23). `current`: the current one. `ahead`: also the next one.
 * `none`: neither.
 */
type ProvenKeys = 'current' | 'ahead' | 'none';

interface LiveConnection {
  readonly connection: Connection;
  readonly session: Session;
  readonly dialledBySelf: boolean;
  readonly since: number;
  provenKeys: ProvenKeys;
  /** When an epoch switch last changed `provenKeys`. */
  unprovenSince: number;
  /** The peer's key changes since the current epoch began here. */
  rekeys: number;
  /** The epochs that the peer has announced since the current epoch began here. */
  newEpochs: number;
}

/** A peer that is ahead by more key changes than this must repeat the handshake. */
const REKEYS_MAX = 8;
/** So must a peer that announces more epochs than this, because each one costs a signature check. */
const NEW_EPOCHS_MAX = 64;

const OTHER_HISTORY = 'other-history';

const isDuplicate = (code: string): boolean => /^(peer: )?duplicate$/.test(code);

interface DialAttempt {
  deadline: NodeJS.Timeout | undefined;
  /** Aborts the attempt silently. */
  abort: () => void;
  connection: Connection | undefined;
}

export class PeerConnection {
  readonly #parts: PeerConnectionParts;
  #ends: ConnectionEnds;
  readonly #context: TransportContext;
  readonly #queue: FrameQueue;
  /** The dials that were scheduled since the backoff was reset. */
  #dials = 0;
  #key: Bytes;
  #live: LiveConnection | undefined;
  /** The attempt that is under way. */
  #attempt: DialAttempt | undefined;
  #dialTimer: NodeJS.Timeout | undefined;
  #attachedAt = Number.NEGATIVE_INFINITY;
  #paused = false;
  #started = false;
  #closed = false;

  constructor(parts: PeerConnectionParts) {
    this.#parts = parts;
    this.#ends = parts.ends;
    this.#key = parts.key;
    this.#context = parts.context;
    const { options } = parts.context;
    const { queueFramesMax, queueBytesMax } = options[parts.channel];
    this.#queue = new FrameQueue({ framesMax: queueFramesMax, bytesMax: queueBytesMax });
  }

  get isUp(): boolean {
    return this.#live !== undefined && this.#live.provenKeys !== 'none';
  }

  /** True without a connection, or if a ping has waited for a whole interval. */
  isSilent(now: number): boolean {
    return this.#live === undefined || now - this.#live.connection.provenAt > 2 * this.#context.options.pingIntervalMs;
  }

  /** Tests the path on a separate connection. False if only the peer dials. */
  async probeLargePacketLoss(): Promise<boolean> {
    const { url, channel, tls, credentials } = this.#parts;
    const { options } = this.#context;
    if (url === undefined) return false;
    return probeLargePacketLoss({ url, channel, tls, options, keyHint: keyHintFor(this.#key, credentials()) });
  }

  /** The time that the last ping spent in queues, in ms. Undefined if the peer is silent. */
  get queueMs(): number | undefined {
    return this.isSilent(this.#context.now()) ? undefined : this.#live?.connection.queueMs;
  }

  get queuedFrames(): number {
    return this.#queue.size;
  }

  get queuedBytes(): number {
    return this.#queue.bytes + (this.#live?.connection.bufferedBytes ?? 0);
  }

  /** Begins to dial. */
  startDialling(): void {
    this.#started = true;
    this.#scheduleDial(this.#nextBackoffMs());
  }

  /**
   * [EPO-22] [EPO-23] Enters an epoch with new numbers and perhaps new keys, without calling the owner. `hasKeyChanged`
   * is true if either key has changed. A channel without a connection then dials at once.
   */
  enterEpoch(ends: ConnectionEnds, key: Bytes, hasKeyChanged: boolean): void {
    const isSameKey = equalBytes(this.#key, key);
    this.#ends = ends;
    this.#key = key;

    const live = this.#live;
    if (live === undefined) {
      if (!hasKeyChanged || !this.#started) return;
      this.#abortDial();
      this.#dials = 0;
      this.#scheduleDial(this.#nextBackoffMs());
      return;
    }

    live.rekeys = 0;
    live.newEpochs = 0;
    const { peer } = live.session.keys;
    const isAhead = isSameKey && live.provenKeys === 'ahead' && peer.epoch > this.#parts.credentials().epoch();
    if (equalBytes(peer.key, key)) live.provenKeys = 'current';
    else if (!isAhead && live.provenKeys !== 'none') {
      live.provenKeys = 'none';
      live.unprovenSince = this.#context.now();
    }

    this.#maybeAnnounceChanges(live);
    // Send the frames that waited for the peer's proof.
    this.#sendQueuedFrames();
  }

  /** Sends the frame at once if the socket has room. Otherwise queues the frame, or drops it. */
  send(frame: Bytes): void {
    const connection = this.#live?.connection;
    const canSendNow = connection !== undefined && this.isUp && this.#queue.size === 0 && connection.writable;
    if (canSendNow) return connection.send(frame);

    // A full queue makes room by dropping its oldest frames.
    const mayQueue = connection !== undefined || this.#parts.shouldQueueWhileDown();
    const droppedFrames = mayQueue ? this.#queue.push(frame) : 1;
    this.#context.metrics.frames[this.#parts.channel].dropped += droppedFrames;
  }

  /** Takes a connection that the peer dialled and authenticated with its current key. */
  onInboundConnection(connection: Connection, session: Session): void {
    this.#parts.recordPeerProcess(connection);
    if (this.#closed) return connection.close(closeCode.goingAway, 'going-away');
    if (this.#parts.banRemainingMs() > 0) return connection.close(closeCode.punished, 'peer-punished');
    if (this.#checkOtherHistory(session)) return connection.close(closeCode.handshake, OTHER_HISTORY);

    // If both sides have dialled, the lower id's connection stays. The probe finds out whether that one is dead.
    const { self, peer } = this.#ends;
    const hasOutbound = this.#live?.dialledBySelf === true;
    const keepsOutbound = hasOutbound && self < peer && this.isUp;
    if (keepsOutbound) {
      this.probeLiveness();
      return connection.close(closeCode.duplicate, 'duplicate');
    }

    // Every new connection makes the core retransmit, so limit how often a peer can cause that.
    const isTooSoon = !hasOutbound && this.#context.now() - this.#attachedAt < this.#context.options.connectionMsMin;
    if (isTooSoon || this.#parts.isOverloaded('vote')) return connection.close(closeCode.duplicate, 'too-soon');

    connection.send(WELCOME);
    this.#adoptConnection(connection, session, false);
  }

  /** [LIVE-2] Checks that the other end is alive. */
  probeLiveness(): void {
    this.#live?.connection.probeLiveness();
  }

  /**
   * [SHARE-2] Stops reading while the replica cannot take this peer's frames.
   * The kernel's buffers fill, and the rest waits at the sender.
   */
  #updateBackpressure(): void {
    const isOverloaded = !this.#closed && this.#parts.isOverloaded(this.#parts.channel);
    if (isOverloaded && !this.#paused) this.#context.metrics.count('synod_transport_overloads_total');
    this.#paused = isOverloaded;

    if (!isOverloaded) return this.#live?.connection.resumeReading('owner');
    this.#live?.connection.pauseReading('owner');
    setTimeout(() => this.#updateBackpressure(), this.#context.options.overloadPollMs).unref();
  }

  /** Called every sweepMs. Connections that came in are swept by the server. */
  checkLiveness(now: number): void {
    const live = this.#live;
    if (live?.provenKeys === 'current') this.#parts.recordPeerProcess(live.connection);

    // While reading is paused, the proof of the peer's new key may be in the unread data.
    const awaitsKeyProof = live?.provenKeys === 'none' && !this.#paused;
    if (awaitsKeyProof && now - live.unprovenSince > this.#context.options.rekeyMsMax)
      this.#refuseConnection(live, 'rekey-missing');

    // This replica may have entered an epoch since the peer announced its own.
    if (this.#live !== undefined) this.#maybeRefuseOtherHistory(this.#live);

    if (this.#live?.dialledBySelf === true) this.#live.connection.checkLiveness(now);
    this.#attempt?.connection?.checkLiveness(now);
  }

  /** Closes the connection, and dials again once the peer is not refused. */
  disconnectAndRedial(code: number, reason: string): void {
    this.#abortDial();
    const live = this.#live;
    live?.connection.close(code, reason);
    if (live === undefined) this.#scheduleDial(this.#nextBackoffMs());
    else this.#onConnectionLost(reason);
  }

  /** Forgets the frames that wait. */
  dropQueuedFrames(): void {
    this.#context.metrics.frames[this.#parts.channel].dropped += this.#queue.clear();
  }

  /** [EPO-24] Ignores all further frames, because the peer is no longer a member. The connection is closed later. */
  markPeerRemoved(): void {
    this.#closed = true;
    this.#abortDial();
    clearTimeout(this.#dialTimer);

    const live = this.#live;
    if (live === undefined) return;
    live.provenKeys = 'none';
    live.unprovenSince = this.#context.now();
    live.connection.onFrame = () => {};
  }

  close(code: number = closeCode.goingAway, reason = 'going-away'): void {
    this.#closed = true;
    this.disconnectAndRedial(code, reason);
    clearTimeout(this.#dialTimer);
  }

  #scheduleDial(delayMs: number): void {
    clearTimeout(this.#dialTimer);
    const { url } = this.#parts;
    const { self, peer } = this.#ends;
    if (this.#closed || url === undefined) return;
    // Without this delay both sides would dial at once, and one connection would be wasted.
    const tieBreakMs = self > peer ? this.#context.options.secondDialMs : 0;
    const waitMs = Math.max(delayMs + tieBreakMs, this.#parts.banRemainingMs());
    this.#dialTimer = setTimeout(() => this.#dial(url), waitMs);
  }

  /** Makes one attempt: opens a socket, runs the handshake, and waits for the peer's WELCOME. */
  #dial(url: string): void {
    const needsConnection = !this.#closed && this.#live === undefined && this.#attempt === undefined;
    if (!needsConnection) return;

    const context = this.#context;
    const { channel, tls, name: peer } = this.#parts;
    const credentials = this.#parts.credentials();
    context.metrics.count('synod_transport_dials_total', { channel });

    const attempt: DialAttempt = { deadline: undefined, abort: () => dialling.abort(), connection: undefined };
    this.#attempt = attempt;
    const onDialFailed = (why: string): void => {
      context.logger.debug({ peer, channel, why }, 'dial failed');
      this.#failDial(attempt, why);
    };

    // The attempt needs a deadline of its own, because the library's timeout begins again with every byte.
    attempt.deadline = setTimeout(() => {
      attempt.abort();
      onDialFailed('dial-timeout');
    }, context.options.handshakeMsMax);

    const startHandshake = ({ ws, socket }: DialledSocket): void => {
      const connection = context.createConnection({ ws, socket, traffic: channel });
      attempt.connection = connection;
      attempt.abort = () => connection.terminate('abandoned');

      runHandshake({
        connection,
        credentials,
        side: 'initiator',
        expected: this.#key,
        isBound: !isProxied(url),
        onAuthenticated: (_, session) => this.#awaitWelcome(attempt, connection, session),
        onRefused: (code) => this.#onDialRefused(attempt, code),
      });
    };

    const dialling = dial({
      url,
      channel,
      keyHint: keyHintFor(this.#key, credentials),
      tls,
      options: context.options,
      onOpen: startHandshake,
      onFailure: onDialFailed,
    });
  }

  #awaitWelcome(attempt: DialAttempt, connection: Connection, session: Session): void {
    connection.onClose = (code) => this.#onDialRefused(attempt, code);
    connection.onFrame = (frame) => {
      const isWelcome = frame.length === 1 && frame[0] === WELCOME[0];
      if (!isWelcome) return connection.close(closeCode.handshake, 'no-welcome');

      // A new epoch may have changed the peer's key since the handshake began.
      if (!equalBytes(session.keys.peer.key, this.#key)) return connection.close(closeCode.handshake, 'not-a-peer');
      if (this.#checkOtherHistory(session)) return connection.close(closeCode.handshake, OTHER_HISTORY);

      this.#clearDialAttempt(attempt);
      this.#onOutboundAccepted(connection, session);
    };
  }

  #onDialRefused(attempt: DialAttempt, code: string): void {
    if (this.#attempt === attempt && !isDuplicate(code))
      this.#context.reportRefusedHandshake(code, attempt.connection?.address ?? '', 'out', this.#parts.name);
    this.#failDial(attempt, code);
  }

  /** Ends a failed attempt. Dials again, unless the attempt was aborted, or the peer has connected meanwhile. */
  #failDial(attempt: DialAttempt, reason: string): void {
    const wasCurrent = this.#attempt === attempt;
    this.#clearDialAttempt(attempt);
    if (!wasCurrent || this.#live !== undefined) return;

    if (!isDuplicate(reason)) this.#parts.onDialFailed(reason);
    this.#scheduleDial(this.#nextBackoffMs());
  }

  #clearDialAttempt(attempt: DialAttempt): void {
    clearTimeout(attempt.deadline);
    if (this.#attempt === attempt) this.#attempt = undefined;
  }

  /** Takes a connection that this side has dialled, and that the peer has accepted. */
  #onOutboundAccepted(connection: Connection, session: Session): void {
    this.#parts.recordPeerProcess(connection);
    if (this.#closed || this.#parts.banRemainingMs() > 0) return connection.close(closeCode.goingAway, 'going-away');

    // If both sides have dialled, the lower id's connection stays.
    const { self, peer } = this.#ends;
    const keepsInbound = this.#live?.dialledBySelf === false && peer < self && this.isUp;
    if (keepsInbound) return connection.close(closeCode.duplicate, 'duplicate');

    this.#adoptConnection(connection, session, true);
  }

  #adoptConnection(connection: Connection, session: Session, dialledBySelf: boolean): void {
    const old = this.#live?.connection;
    // Frames on the old connection may be lost. Report a disconnect, so that the core retransmits.
    if (old !== undefined) {
      old.close(closeCode.duplicate, 'replaced');
      this.#onConnectionLost('replaced');
    }

    clearTimeout(this.#dialTimer);
    this.#attachedAt = this.#context.now();
    const since = this.#attachedAt;
    const live: LiveConnection = {
      connection,
      session,
      dialledBySelf,
      since,
      provenKeys: 'current',
      unprovenSince: since,
      rekeys: 0,
      newEpochs: 0,
    };
    this.#live = live;

    connection.onClose = (code) => {
      if (this.#live?.connection === connection) this.#onConnectionLost(code);
    };
    connection.onDrain = () => this.#sendQueuedFrames();
    connection.onFrame = (bytes) => this.#onFrame(live, bytes);
    connection.onSlowFrame = this.#parts.onSlowFrame;
    if (this.#paused) connection.pauseReading('owner');

    // This replica's key and epoch may have changed since the handshake began.
    this.#maybeAnnounceChanges(live);
    this.#parts.onConnected();
    this.#sendQueuedFrames();
  }

  // ---- incoming frames, and changes of keys and epochs --------------------------------------------------------------

  /** Passes a frame to the replica. Ignores the frame while the peer has not proved its current key. */
  #onFrame(live: LiveConnection, bytes: Bytes): void {
    const { keys, epochs } = live.session;
    const kind = kindInFrame(bytes);
    if (kind === 'rekey') this.#onRekeyFrame(live, bytes);
    else if (kind === 'new-epoch') this.#onNewEpochFrame(live, bytes);
    else if (live.provenKeys === 'current') this.#parts.onFrame(bytes, undefined, epochs.peer);
    else if (live.provenKeys === 'ahead') this.#parts.onFrame(bytes, keys.peer.key, epochs.peer);

    if (!this.#paused) this.#updateBackpressure();
  }

  /** [EPO-23] [REC-42] Announces this replica's new key and epoch. Queued frames go first: they belong to the old ones. */
  #maybeAnnounceChanges({ connection, session, provenKeys }: LiveConnection): void {
    const credentials = this.#parts.credentials();
    const frames = [takeRekeyFrame(session, credentials), takeNewEpochFrame(session, credentials)];
    if (frames.every((frame) => frame === null)) return;

    if (provenKeys === 'none') this.dropQueuedFrames();
    for (let old = this.#queue.shift(); old !== undefined; old = this.#queue.shift()) connection.send(old);
    for (const frame of frames) if (frame !== null) connection.send(frame);
  }

  /** [REC-42] Notes the epoch of the peer's later frames. */
  #onNewEpochFrame(live: LiveConnection, bytes: Bytes): void {
    const { keys, epochs } = live.session;
    const frame = decodeFrame(bytes);
    const refusal = 'refused' in frame ? frame : epochs.receive(frame, keys.peer.key);
    if (refusal !== null) return this.#refuseConnection(live, refusal.refused);

    live.newEpochs += 1;
    if (live.newEpochs > NEW_EPOCHS_MAX) return this.#refuseConnection(live, 'new-epochs-max');
    this.#maybeRefuseOtherHistory(live);
  }

  #maybeRefuseOtherHistory(live: LiveConnection): void {
    if (this.#checkOtherHistory(live.session)) this.#refuseConnection(live, OTHER_HISTORY);
  }

  /** [REC-43] Returns true if the peer's epoch is not in this replica's history, and then reports that. */
  #checkOtherHistory({ epochs }: Session): boolean {
    const { epoch: current, epochHashOf } = this.#parts.credentials();
    const isOther = isOfOtherHistory(epochs.peer, (epoch) => (epoch <= current() ? epochHashOf?.(epoch) : undefined));
    if (isOther) this.#parts.onOtherHistory();
    return isOther;
  }

  /** [EPO-23] Handles the peer's new key. Errors are not punished, because somebody else may hold the replaced key. */
  #onRekeyFrame(live: LiveConnection, bytes: Bytes): void {
    const wasUp = this.isUp;
    const frame = decodeFrame(bytes);
    const refusal = 'refused' in frame ? frame : live.session.keys.receive(frame);
    if (refusal !== null) return this.#refuseConnection(live, refusal.refused);

    const { key, epoch } = live.session.keys.peer;
    live.rekeys += 1;
    if (live.rekeys > REKEYS_MAX) return this.#refuseConnection(live, 'rekeys-max');

    if (equalBytes(key, this.#key)) {
      live.provenKeys = 'current';
      if (wasUp) return;
      this.#parts.onConnected();
      this.#sendQueuedFrames();
      return;
    }

    if (!wasUp) return;
    // The peer's key for the current epoch is fixed, so any other key must belong to a later epoch.
    if (epoch <= this.#parts.credentials().epoch()) return this.#refuseConnection(live, 'rekey-unexpected');
    live.provenKeys = 'ahead';
  }

  #refuseConnection({ connection, dialledBySelf }: LiveConnection, code: string): void {
    const direction = dialledBySelf ? 'out' : 'in';
    this.#context.reportRefusedHandshake(code, connection.address, direction, this.#parts.name);
    this.disconnectAndRedial(closeCode.handshake, code);
  }

  #onConnectionLost(code: string): void {
    const live = this.#live;
    if (live === undefined) return;

    this.#live = undefined;
    this.dropQueuedFrames();

    if (this.#context.now() - live.since >= this.#context.options.stableMs) this.#dials = 0;
    if (live.provenKeys !== 'none') this.#parts.onDisconnected(code);
    if (code !== 'replaced') this.#scheduleDial(this.#nextBackoffMs());
  }

  #sendQueuedFrames(): void {
    const connection = this.#live?.connection;
    if (connection === undefined || !this.isUp) return;
    while (connection.writable) {
      const frame = this.#queue.shift();
      if (frame === undefined) return;
      connection.send(frame);
    }
  }

  #abortDial(): void {
    const attempt = this.#attempt;
    this.#attempt = undefined;
    clearTimeout(attempt?.deadline);
    attempt?.abort();
  }

  /** Returns the pause before the next dial, and counts that dial. The first dial after a reset has no pause. */
  #nextBackoffMs(): number {
    const { options, random } = this.#context;
    const limits = { firstMs: options.backoffMsMin, maxMs: options.backoffMsMax };
    const earlierDials = this.#dials++;
    return earlierDials === 0 ? 0 : withJitter(backoffMs(limits, earlierDials - 1), random);
  }
}

/**
 * Frames of one channel that wait for room in the socket, limited in number and bytes. A full queue drops the oldest
 * frame. The peer needs the newest frames most, and the core retransmits important ones.
 */
export class FrameQueue {
  readonly #framesMax: number;
  readonly #bytesMax: number;
  /** The live part begins at #head; the dead part is cut off when it is the larger one. */
  #frames: (Bytes | undefined)[] = [];
  #head = 0;
  #bytes = 0;

  constructor(limits: { readonly framesMax: number; readonly bytesMax: number }) {
    this.#framesMax = limits.framesMax;
    this.#bytesMax = limits.bytesMax;
  }

  get size(): number {
    return this.#frames.length - this.#head;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Returns how many frames were dropped to keep the limits. A frame that alone exceeds them is dropped too. */
  push(frame: Bytes): number {
    this.#frames.push(frame);
    this.#bytes += frame.length;

    let dropped = 0;
    while (this.size > this.#framesMax || this.#bytes > this.#bytesMax) {
      this.shift();
      dropped += 1;
    }
    return dropped;
  }

  shift(): Bytes | undefined {
    const frame = this.#frames[this.#head];
    if (frame === undefined) return undefined;

    this.#frames[this.#head] = undefined;
    this.#head += 1;
    this.#bytes -= frame.length;

    if (this.#head > 64 && this.#head * 2 > this.#frames.length) {
      this.#frames = this.#frames.slice(this.#head);
      this.#head = 0;
    }
    return frame;
  }

  /** Empties the queue. Returns the number of dropped frames. */
  clear(): number {
    const dropped = this.size;
    this.#frames = [];
    this.#head = 0;
    this.#bytes = 0;
    return dropped;
  }
}
