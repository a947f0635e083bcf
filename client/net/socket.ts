// The client's transport under Node: a WebSocket over TLS, behind an interface so small that a browser's WebSocket
// (socket-web.ts) or a test can replace it. The socket moves whole messages, and knows nothing of the protocol.
// At a `ws://` address the node's TLS certificate is not checked. The handshake authenticates the node instead, and is
// bound to this TLS connection by the exporter that `open` reports.

import WebSocket from 'ws';
import { type Bytes, isBytes } from '../../crypto/bytes.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { FRAME_BYTES_MAX } from '../../protocol/chain/genesis.ts';
import { dialOptions } from './dial-options.ts';
import { HANDSHAKE_MS } from './dial-times.ts';
import { NODE_REASONS } from './setup-fault.ts';
import { directTls, isProxied, tlsChannelBinding, tlsUrl } from './tls.ts';

export interface SocketEvents {
  /**
   * `binding` is the TLS exporter (RFC 9266), if the node itself ends the socket's TLS.
   * Without it, queries are bound to the session.
   */
  open(binding?: Bytes | null): void;
  /** One whole message; the memory belongs to the receiver. */
  message(bytes: Bytes): void;
  /** A ping or a pong has arrived. A browser's socket does not report them. */
  pinged?(): void;
  /** Called once, as the last event, even if the connection never opened. */
  closed(reason: string): void;
}

export interface MessageSocket {
  /** Never throws; drops the message once the socket is closing. */
  send(bytes: Bytes): void;
  /** Bytes handed to `send` that have not left yet. */
  readonly bufferedBytes: number;
  /** Ends the connection now; `closed` follows. */
  close(): void;
}

/**
 * Opens a socket. Never throws: a bad address is reported through `events.closed`.
 * The key hint may be offered as an ALPN protocol, or ignored (NET-3).
 */
export type OpenSocket = (url: string, events: SocketEvents, keyHint?: string) => MessageSocket;

/**
 * [AUTH-9] The default transport. Dials with TLS, also at a `ws://` address, and never falls back to plain text.
 * Never throws: every failure is reported through `events.closed`.
 */
export const openWebSocket: OpenSocket = (url, events, keyHint) => {
  let ended = false;
  const reportClosed = (reason: string) => {
    if (ended) return;
    ended = true;
    events.closed(reason);
  };

  const closing = new AbortController();
  let socket: WebSocket;
  let binding: Bytes | null = null;
  try {
    const isDirect = !isProxied(url);
    socket = new WebSocket(tlsUrl(url), [], {
      ...(isDirect && directTls),
      ...(isDirect && keyHint !== undefined && { ALPNProtocols: ['http/1.1', keyHint] }),
      perMessageDeflate: false,
      maxPayload: FRAME_BYTES_MAX,
      followRedirects: false,
      ...dialOptions(closing.signal),
      handshakeTimeout: HANDSHAKE_MS,
      // A mask of zeros: masking guards against proxies that a script in a browser could deceive,
      // and costs a copy of every frame.
      generateMask: () => undefined,
      ...boundedReceiver,
    });
    socket.once('upgrade', (response) => {
      if (isDirect) binding = tlsChannelBinding(response.socket);
    });
  } catch (error) {
    queueMicrotask(() => reportClosed(error instanceof Error ? hidePasswordOf(url, error.message) : 'address'));
    return { send: () => undefined, bufferedBytes: 0, close: () => undefined };
  }

  socket.binaryType = 'nodebuffer';
  let reason = 'closed';
  socket.on('open', () => {
    if (!ended) events.open(binding);
  });
  socket.on('message', (data, isBinary) => {
    if (ended) return;
    // With this binaryType, data is never a list or an ArrayBuffer. The protocol has no text messages.
    if (isBinary && isBytes(data)) events.message(data);
    else socket.terminate();
  });
  for (const kind of ['ping', 'pong']) socket.on(kind, () => ended || events.pinged?.());
  socket.on('error', ({ message, code = '' }: NodeJS.ErrnoException) => {
    reason = message || code;
  });
  socket.on('close', (_, closeReason) =>
    reportClosed(NODE_REASONS.includes(String(closeReason)) ? String(closeReason) : reason),
  );

  // Frames that are sent in the same task share one write.
  let corked = false;
  return {
    send(bytes) {
      if (socket.readyState !== WebSocket.OPEN) return;
      if (!corked) {
        corked = true;
        const raw = rawSocketOf(socket);
        raw?.cork();
        queueMicrotask(() => {
          corked = false;
          raw?.uncork();
        });
      }
      socket.send(bytes, { binary: true, compress: false, fin: true });
    },
    get bufferedBytes() {
      return socket.bufferedAmount;
    },
    close() {
      // After a failure the lookup goes on, because the last good address may be out of date.
      if (!ended) closing.abort();
      if (socket.readyState === WebSocket.CONNECTING || socket.readyState === WebSocket.OPEN) socket.terminate();
    },
  };
};

/** Options of ws 8.23 that its type definitions do not know yet. */
const boundedReceiver: object = { maxFragments: 16, maxBufferedChunks: 1024 };

interface Corkable {
  cork(): void;
  uncork(): void;
}

/**
 * Returns the underlying socket, since ws has no cork. If it is missing, the only effect is one write for each frame.
 */
function rawSocketOf(socket: WebSocket): Corkable | undefined {
  // The cast reads an undocumented field of ws, so the field is checked before use.
  const raw = (socket as unknown as { _socket?: Partial<Corkable> })._socket;
  if (typeof raw?.cork !== 'function' || typeof raw.uncork !== 'function') return undefined;
  return { cork: () => raw.cork?.(), uncork: () => raw.uncork?.() };
}
