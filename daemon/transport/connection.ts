// One incoming or outgoing WebSocket connection, to a peer or a client. The `ws` library parses the frames. This class
// adds the defences against a dead or hostile other end (the numbers are in options.ts):
//
//   the other end                                     the connection
//   sends too many frames or bytes in a second        is not read until that second is over
//   sends text, or too many control frames            is closed
//   sends a large message before it is authenticated  is closed
//   trickles a message (slow loris)                   is closed
//   neither answers pings nor reads our backlog       is closed
//
// No deadline has a timer of its own: the owner calls `checkLiveness` four times a second.
//
// Invariants:
//   - The other end is never blamed for this side's delay. If this process stalls or pauses reading, the deadlines
//     move.
//   - A ping has an unpredictable payload, so its pong proves that the other end has read all earlier data.
//   - [NET-9] A client's pong gets time for the data ahead of its ping. Kernels and proxies hide megabytes from this
//     process, and a client on a thin link needs minutes to read those.
//   - Reading can be paused for several reasons at once, and resumes when the last reason is gone.
//   - `onClose` is called exactly once, and no frame is delivered after this side has closed.
//
// Example: a peer on a thin link has megabytes of blocks to read, and our ping waits behind them. No pong comes, but
// each sweep sees that more of the backlog has left. So the connection stays open.

import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { WebSocket } from 'ws';
import { tlsChannelBinding } from '../../client/net/tls.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { SLOW_FRAME_MS } from '../../protocol/base/bounds.ts';
import { printable } from '../../protocol/base/printable.ts';
import { FrameMeter } from './frame-meter.ts';
import { addressGroup } from './handshake-slots.ts';
import type { ConnectionLimits, TransportOptions } from './options.ts';
import type { FrameCounters } from './traffic-counters.ts';

/**
 * WebSocket close codes: RFC 6455 section 7.4.1, and ours from 4000 on. The reason is always the stable code in words.
 */
export const closeCode = {
  goingAway: 1001,
  protocol: 1002,
  unsupported: 1003,
  policy: 1008,
  tooLarge: 1009,
  overloaded: 1013,
  handshake: 4001,
  duplicate: 4002,
  punished: 4003,
} as const;

/**
 * A scrap is a small piece that ends no frame.
 * Nobody is charged for a frame until it ends, and each piece costs a read.
 */
const SCRAP_BYTES_MAX = 1024;
const SCRAPS_PER_SECOND_MAX = 4096;
/** This much is still read after this side has closed. Each frame or piece counts as at least SCRAP_BYTES_MAX. */
const LATE_BYTES_MAX = 4 << 20;
/** [NET-9] The data ahead of a ping adds at most this many times `silenceMsMax`, so a dead client still goes. */
const EXTRA_SILENCES_MAX = 16;

export interface ConnectionParts {
  readonly ws: WebSocket;
  readonly socket: Socket;
  readonly options: TransportOptions;
  readonly limits: ConnectionLimits;
  readonly flow: FrameCounters;
  readonly flusher: WriteCoalescer;
  readonly now: () => number;
  readonly random: () => number;
}

/** Why reading is paused: the budget for this second is spent, or the owner asked for it. */
export type ReadPause = 'budget' | 'owner';

export class Connection {
  /** The remote address, for display. */
  readonly address: string;
  /** The IPv4 address or IPv6 network of the other end. */
  readonly host: string;
  readonly ip: string;
  /** Identifies the process at the other end, after the handshake (processes.ts). */
  stamp = '';
  /** When the last answered ping was sent, or else when the connection was opened. */
  provenAt: number;
  /** How much longer the last answered ping took than the fastest one, in ms. */
  queueMs = 0;
  onFrame: (bytes: Bytes) => void = () => {};
  /** [CFT-S-5] Called once in SLOW_FRAME_MS while bytes of one frame keep arriving. */
  onSlowFrame: () => void = () => {};
  /**
   * Called exactly once. The code is ours if this side closed. Otherwise it is `closed`, or `peer: ` and the other
   * side's reason.
   */
  onClose: (code: string) => void = () => {};
  /** The socket has room again after `bufferedBytes` was beyond its limit. */
  onDrain: () => void = () => {};

  readonly #ws: WebSocket;
  readonly #socket: Socket;
  readonly #options: TransportOptions;
  readonly #flusher: WriteCoalescer;
  readonly #now: () => number;
  readonly #random: () => number;
  readonly #frameMeter = new FrameMeter();
  readonly #limits: ConnectionLimits;
  readonly #counters: FrameCounters;
  #slowFrameReportedAt = 0;
  #isOpen = true;
  #isUnauthenticated = true;
  #closeReason: string | undefined;
  readonly #pauseReasons = new Set<ReadPause>();
  /** The write coalescer's count of turns when this socket was corked. */
  #corkedIn = -1;

  #second = 0;
  #framesThisSecond = 0;
  #bytesThisSecond = 0;
  #controlAtSecond = 0;
  #scrapsThisSecond = 0;
  /** True if the chunk that is being read has ended a frame. */
  #isFrameEnded = false;
  #lateBytes = 0;

  /** Bytes ever handed to the socket by send. */
  #sentBytes = 0;
  /** As of the last sweep. */
  #flushedBytes = 0;
  #backlogged = false;
  /** The payload of the unanswered ping, or empty. */
  #pendingPing = '';
  #pingedAt: number;
  /** The value of #sentBytes at the last ping, and at the last ping that was answered. */
  #pingedBytes = 0;
  #provenBytes = 0;
  #fastestPingMs = Number.POSITIVE_INFINITY;
  #aliveAt: number;
  #sweptAt: number;
  #probeUntil: number | undefined;

  constructor({ ws, socket, options, limits, flow, flusher, now, random }: ConnectionParts) {
    this.#ws = ws;
    this.#socket = socket;
    this.#options = options;
    this.#limits = limits;
    this.#counters = flow;
    this.#flusher = flusher;
    this.#now = now;
    this.#random = random;
    this.provenAt = this.#pingedAt = this.#aliveAt = this.#sweptAt = now();

    this.address = `${socket.remoteAddress ?? '?'}:${socket.remotePort ?? 0}`;
    this.ip = socket.remoteAddress?.replace(/^::ffff:/, '') ?? '?';
    this.host = addressGroup(socket.remoteAddress) ?? '';

    ws.on('message', (data, isBinary) => this.#onMessage(data, isBinary));
    ws.on('pong', (data) => this.#onPong(data));
    ws.on('error', (error) => this.#onSocketError(error));
    ws.on('close', (_code, reason) => this.#onSocketClosed(reason));
    socket.on('data', (chunk: Buffer) => this.#onSocketData(chunk));
    socket.on('drain', () => this.onDrain());
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Bytes that this process has not sent yet. */
  get bufferedBytes(): number {
    return this.#socket.writableLength;
  }

  /** True if the socket's buffer is below the channel's limit. */
  get writable(): boolean {
    return this.#isOpen && this.#socket.writableLength < this.#limits.socketBytesMax;
  }

  /** Bytes received of an incomplete message. */
  get unfinishedBytes(): number {
    return this.#frameMeter.messageBytes;
  }

  tlsBinding(): Bytes | null {
    return tlsChannelBinding(this.#socket);
  }

  /** Allows large messages, now that the other end has proved its key. */
  markAuthenticated(): void {
    this.#isUnauthenticated = false;
  }

  /** Never refuses. The caller must check `writable` first, or limit `bufferedBytes` itself. */
  send(frame: Bytes): void {
    if (!this.#isOpen) return;

    if (this.#corkedIn !== this.#flusher.turn) {
      this.#corkedIn = this.#flusher.turn;
      this.#flusher.cork(this.#socket);
    }

    this.#sentBytes += frame.length;
    this.#counters.countSent(frame);
    this.#ws.send(frame, binary);
  }

  pauseReading(reason: ReadPause): void {
    if (this.#pauseReasons.size === 0) this.#ws.pause();
    this.#pauseReasons.add(reason);
  }

  resumeReading(reason: ReadPause): void {
    if (!this.#pauseReasons.delete(reason) || this.#pauseReasons.size > 0) return;

    const now = this.#now();
    this.#frameMeter.restartMessageTimer(now);
    this.#aliveAt = now;
    this.#ws.resume();
  }

  /** Sends a close frame with a code and a reason, and ignores further input. */
  close(code: number, reason: string): void {
    if (!this.#isOpen) return;
    this.#markClosed(reason);
    // ws throws if the reason is longer than 123 bytes.
    this.#ws.close(code, printable(reason));
  }

  /** Closes without a close frame, for a dead or abusive peer. */
  terminate(reason: string): void {
    if (!this.#isOpen) return;
    this.#markClosed(reason);
    this.#ws.terminate();
  }

  /** Checks that the other end is alive. If no answer comes within probeMsMax, the sweep closes the connection. */
  probeLiveness(): void {
    if (!this.#isOpen || this.#probeUntil !== undefined) return;
    const now = this.#now();
    this.#probeUntil = now + this.#options.probeMsMax;
    if (this.#pendingPing === '') this.#sendPing(now);
  }

  /** Sends a ping if one is due, and closes a dead or slow connection. Called every sweepMs. */
  checkLiveness(now: number): void {
    if (!this.#isOpen) return;
    this.#discountOwnStall(now);

    const isPingDue = this.#pendingPing === '' && now - this.#pingedAt >= this.#options.pingIntervalMs;
    if (isPingDue) this.#sendPing(now);

    this.#trackSendBacklog(now);
    this.#enforceDeadlines(now);
  }

  /** If this process has stalled, it has not read the latest data yet. The other end then gets that much more time. */
  #discountOwnStall(now: number): void {
    const stalledMs = now - this.#sweptAt - this.#options.sweepMs;
    this.#sweptAt = now;
    if (stalledMs <= this.#options.sweepMs) return;

    this.#aliveAt += stalledMs;
    this.#frameMeter.restartMessageTimer(now);
    if (this.#probeUntil !== undefined) this.#probeUntil += stalledMs;
  }

  /** Counts the other end as alive while it reads our backlog, even if the ping is still queued. */
  #trackSendBacklog(now: number): void {
    const bufferedBytes = this.#socket.writableLength;
    const flushedBytes = this.#sentBytes - bufferedBytes;

    // Only a backlog from the last sweep counts, because the kernel accepts some data without any reader.
    const isReadingBacklog = bufferedBytes > 0 && this.#backlogged && flushedBytes > this.#flushedBytes;
    if (isReadingBacklog) this.#markAlive(now);

    this.#backlogged = bufferedBytes > 0;
    this.#flushedBytes = Math.max(flushedBytes, this.#flushedBytes);
  }

  #enforceDeadlines(now: number): void {
    const silentMs = now - this.#aliveAt;

    // While this side does not read, the pong may be in the unread data. So judge the other end only by its reading.
    if (this.#pauseReasons.size > 0) {
      if (!this.#backlogged) this.#markAlive(now);
      else if (silentMs > this.#limits.silenceMsMax) this.terminate('reader-stalled');
      return;
    }

    const isProbeOverdue = this.#probeUntil !== undefined && now > this.#probeUntil;
    if (isProbeOverdue) return this.terminate('probe-unanswered');
    if (silentMs > this.#pongMsMax) return this.terminate('silent');

    const { ingressBytesPerSecondMin, ingressGraceMs } = this.#options;
    if (this.#frameMeter.isMessageTooSlow(now, ingressBytesPerSecondMin, ingressGraceMs))
      this.terminate('ingress-too-slow');
  }

  /** [NET-9] The time for a pong, which comes only after the other end has read the data ahead of the ping. */
  get #pongMsMax(): number {
    const { silenceMsMax, bytesPerSilence = Number.POSITIVE_INFINITY } = this.#limits;
    const aheadBytes = this.#pingedBytes - this.#provenBytes;
    return silenceMsMax * (1 + Math.min(aheadBytes / bytesPerSilence, EXTRA_SILENCES_MAX));
  }

  #onMessage(data: unknown, isBinary: boolean): void {
    this.#isFrameEnded = true;
    if (!this.#isOpen) return this.#countBytesAfterClose(0);

    if (!isBinary) return this.close(closeCode.unsupported, 'text-refused');
    // The `ws` library hands out Buffers under its default binaryType, which nobody changes.
    if (!Buffer.isBuffer(data)) return this.terminate('message-type');

    this.#counters.framesIn += 1;
    this.#counters.bytesIn += data.length;
    this.#framesThisSecond += 1;
    this.#bytesThisSecond += data.length;

    this.onFrame(copyIfSmallSlice(data));
  }

  /** Applies the limits on incoming data. Called after the parser has seen the same bytes. */
  #onSocketData(chunk: Buffer): void {
    if (!this.#isOpen) return this.#countBytesAfterClose(chunk.length);

    const now = this.#now();
    this.#frameMeter.push(chunk, now);
    this.#maybeResetRateCounters(now);

    const isScrap = !this.#isFrameEnded && chunk.length < SCRAP_BYTES_MAX;
    if (isScrap) this.#scrapsThisSecond += 1;
    this.#isFrameEnded = false;

    const controlFramesThisSecond = this.#frameMeter.controlFrames - this.#controlAtSecond;
    if (controlFramesThisSecond > this.#options.controlFramesPerSecondMax) return this.terminate('control-flood');

    const exceedsHandshakeSize =
      this.#isUnauthenticated && this.#frameMeter.messageBytes > this.#options.handshakeMessageBytesMax;
    if (exceedsHandshakeSize) return this.terminate('message-too-large');

    this.#maybeReportSlowFrame(now);
    this.#maybeThrottleReading(now);
  }

  #maybeReportSlowFrame(now: number): void {
    if (Math.min(this.#frameMeter.messageAgeMs(now), now - this.#slowFrameReportedAt) < SLOW_FRAME_MS) return;
    this.#slowFrameReportedAt = now;
    this.onSlowFrame();
  }

  #maybeResetRateCounters(now: number): void {
    const second = Math.floor(now / 1000);
    if (second === this.#second) return;

    this.#second = second;
    this.#framesThisSecond = this.#bytesThisSecond = this.#scrapsThisSecond = 0;
    this.#controlAtSecond = this.#frameMeter.controlFrames;
  }

  /** If the other end has exceeded a rate limit, stops reading until this second is over. */
  #maybeThrottleReading(now: number): void {
    const { ingressFramesPerSecondMax, ingressBytesPerSecondMax } = this.#limits;
    const isFlood =
      this.#framesThisSecond > ingressFramesPerSecondMax ||
      this.#bytesThisSecond > ingressBytesPerSecondMax ||
      this.#scrapsThisSecond > SCRAPS_PER_SECOND_MAX;
    if (!isFlood || this.#pauseReasons.has('budget')) return;

    this.#counters.throttled += 1;
    this.pauseReading('budget');
    const restOfSecondMs = (this.#second + 1) * 1000 - now;
    setTimeout(() => this.resumeReading('budget'), restOfSecondMs).unref();
  }

  /** Ends the closing handshake early if the other end keeps sending. */
  #countBytesAfterClose(bytes: number): void {
    this.#lateBytes += Math.max(bytes, SCRAP_BYTES_MAX);
    if (this.#lateBytes > LATE_BYTES_MAX) this.#ws.terminate();
  }

  /** Extends the wait for a pong, after another sign of activity. */
  #markAlive(now: number): void {
    this.#aliveAt = now;
    if (this.#probeUntil !== undefined) this.#probeUntil = now + this.#options.probeMsMax;
  }

  #sendPing(now: number): void {
    this.#pingedAt = now;
    this.#pingedBytes = this.#sentBytes;
    // The payload is unpredictable, so a pong proves that the peer has read all earlier data.
    this.#pendingPing = Math.floor(this.#random() * 2 ** 48).toString(36);
    this.#ws.ping(this.#pendingPing);
  }

  #onPong(data: Buffer): void {
    const answersLastPing =
      this.#pendingPing !== '' && data.length <= 16 && data.toString('latin1') === this.#pendingPing;
    if (!answersLastPing) return;

    this.#pendingPing = '';
    this.provenAt = this.#pingedAt;
    this.#provenBytes = this.#pingedBytes;
    this.#aliveAt = this.#now();
    this.#probeUntil = undefined;

    const roundTripMs = this.#aliveAt - this.#pingedAt;
    this.#fastestPingMs = Math.min(this.#fastestPingMs, roundTripMs);
    this.queueMs = roundTripMs - this.#fastestPingMs;
  }

  /** The library refused the input, or the socket failed. `close` follows. */
  #onSocketError(error: Error & { readonly code?: string }): void {
    if (this.#isOpen) this.#markClosed(wsRefusals[error.code ?? ''] ?? 'socket-error');
  }

  #markClosed(code: string): void {
    this.#isOpen = false;
    this.#closeReason = code;
  }

  #onSocketClosed(reason: Buffer): void {
    const code = this.#closeReason ?? (reason.length > 0 ? `peer: ${printable(reason.toString('latin1'))}` : 'closed');
    this.#isOpen = false;
    this.onClose(code);
    this.onFrame = this.onSlowFrame = this.onClose = this.onDrain = () => {};
  }
}

const binary = { binary: true, compress: false, fin: true } as const;

/** Maps the errors of ws to our codes. */
const wsRefusals: Readonly<Record<string, string>> = {
  WS_ERR_UNSUPPORTED_MESSAGE_LENGTH: 'message-too-large',
  WS_ERR_UNSUPPORTED_DATA_PAYLOAD_LENGTH: 'message-too-large',
  WS_ERR_TOO_MANY_BUFFERED_PARTS: 'message-parts',
  WS_ERR_INVALID_OPCODE: 'websocket-malformed',
  WS_ERR_INVALID_UTF8: 'websocket-malformed',
  WS_ERR_INVALID_CLOSE_CODE: 'websocket-malformed',
  WS_ERR_INVALID_CONTROL_PAYLOAD_LENGTH: 'websocket-malformed',
  WS_ERR_EXPECTED_FIN: 'websocket-malformed',
  WS_ERR_EXPECTED_MASK: 'websocket-malformed',
  WS_ERR_UNEXPECTED_MASK: 'websocket-malformed',
  WS_ERR_UNEXPECTED_RSV_1: 'websocket-malformed',
  WS_ERR_UNEXPECTED_RSV_2_3: 'websocket-malformed',
};

/**
 * Copies a small frame, so that a stored vote does not keep a read buffer of up to 64 KiB alive. Buffer's pool of 8 KiB
 * limits the waste. Measured on Node 20.20 with 200 bytes: 0.2 us, against 0.7 us for a separate allocation.
 */
function copyIfSmallSlice(data: Buffer): Bytes {
  return data.length * 2 < data.buffer.byteLength ? Buffer.from(data) : data;
}

/**
 * Corks sockets, so that the frames of one event loop turn share one system call. With 64 frames of 200 bytes per turn,
 * the sender takes 3.4 us without corking, and 0.9 us with it (Node 20.20).
 */
export class WriteCoalescer {
  /** Changes with every flush: a socket is corked once per turn. */
  turn = 0;
  #corked: Duplex[] = [];
  readonly #flush = (): void => {
    const corked = this.#corked;
    this.#corked = [];
    this.turn += 1;
    for (const socket of corked) socket.uncork();
  };

  /** The socket writes nothing until this turn is over. Once per socket and turn. */
  cork(socket: Duplex): void {
    socket.cork();
    if (this.#corked.push(socket) === 1) process.nextTick(this.#flush);
  }
}
