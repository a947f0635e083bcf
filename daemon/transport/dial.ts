// Opens one connection to another replica, up to the point where the handshake can begin: TCP, TLS and the WebSocket
// upgrade. peer-connection.ts decides when to dial.
//
// A member always dials with TLS, even for a ws:// address. On a direct connection the certificate is not checked,
// because the handshake signs the TLS session with the members' keys. A wss:// address means a proxy, whose certificate
// is checked as usual. The caller's signed key hint travels in the ALPN list, or in a header if there is a proxy.
//
// `probeLargePacketLoss` dials only to test the path for a wrong MTU.

import type { IncomingMessage } from 'node:http';
import { WebSocket } from 'ws';
import { dialOptions } from '../../client/net/dial-options.ts';
import { directTls, isProxied, tlsUrl } from '../../client/net/tls.ts';
import { printable } from '../../protocol/base/printable.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { Channel } from '../ports.ts';
import { closeCode } from './connection.ts';
import type { TransportOptions } from './options.ts';

/** How peers are reached over wss://. */
export interface DialTls {
  /** PEM. Default: the system's authorities. */
  readonly ca?: string;
  /**
   * Default true. The handshake proves the peer's key either way;
   * TLS adds privacy, and only if the certificate is checked.
   */
  readonly rejectUnauthorized?: boolean;
}

export interface DialledSocket {
  readonly ws: WebSocket;
  readonly socket: IncomingMessage['socket'];
}

export interface PendingDial {
  /** Gives up; `onFailure` is not called any more. */
  abort(): void;
}

interface DialTarget {
  /** The peer's address, ws:// or wss://. Both are dialled with TLS. */
  readonly url: string;
  readonly channel: Channel;
  readonly keyHint: string;
  readonly tls: DialTls;
  readonly options: TransportOptions;
}

export interface DialOptions extends DialTarget {
  readonly onOpen: (dialled: DialledSocket) => void;
  /** Called at most once, with a readable reason. No callback follows. */
  readonly onFailure: (why: string) => void;
}

/** A member that dials through a proxy sends its key hint in this header. */
export const PROXY_HEADER = 'synod-proxied';

/** [EPO-40] Begins to dial. Never throws: every failure, also of a bad address, goes to `onFailure` after the call. */
export function dial({ onOpen, onFailure, ...target }: DialOptions): PendingDial {
  let settled = false;
  const failDial = (why: string): void => {
    if (settled) return;
    settled = true;
    onFailure(why);
  };

  let ws: WebSocket;
  try {
    ws = createWebSocket(target);
  } catch (error) {
    queueMicrotask(() => failDial(printable(errorMessageOf(error))));
    return {
      abort(): void {
        settled = true;
      },
    };
  }

  let socket: DialledSocket['socket'] | undefined;
  ws.once('upgrade', (response) => {
    socket = response.socket;
  });
  ws.once('open', () => {
    if (settled || socket === undefined) return ws.terminate();
    settled = true;
    ws.off('error', onError);
    ws.off('close', onClose);
    onOpen({ ws, socket });
  });

  // If all addresses of a name fail, the error has no message.
  const onError = ({ message, code = '' }: NodeJS.ErrnoException): void => failDial(printable(message || code));
  const onClose = (): void => failDial('closed');
  ws.on('error', onError);
  ws.on('close', onClose);

  return {
    abort(): void {
      if (settled) return;
      settled = true;
      ws.terminate();
    },
  };
}

/** @throws if the URL parser, the library or Node refuses the address */
function createWebSocket({ url, channel, keyHint, tls, options }: DialTarget): WebSocket {
  const limits = {
    perMessageDeflate: false,
    followRedirects: false,
    ...dialOptions(),
    handshakeTimeout: options.handshakeMsMax,
    maxPayload: options.messageBytesMax,
    maxFragments: options.messageFragmentsMax,
    maxBufferedChunks: options.messageChunksMax,
    maxHeaderSize: options.headerBytesMax,
    closeTimeout: options.closeMsMax,
    // RFC 6455 requires unpredictable masks, so that browsers cannot attack proxies with chosen bytes. Between replicas
    // a zero mask is enough, and saves a copy of a broadcast frame for each peer.
    generateMask: (mask: Buffer) => mask.fill(0),
  };

  const routeOptions = isProxied(url)
    ? { ...tls, headers: { [PROXY_HEADER]: keyHint } }
    : { ...directTls, ALPNProtocols: ['http/1.1', keyHint] };
  return new WebSocket(tlsUrl(channelUrl(url, channel)), { ...limits, ...routeOptions });
}

function channelUrl(base: string, channel: Channel): string {
  const url = new URL(base);
  url.pathname = `${url.pathname.replace(/\/$/, '')}/peer/${channel}`;
  return url.href;
}

/** With their pongs, these fill whole packets in both directions. Each has the largest payload of a control frame. */
const TEST_PINGS = 32;
const TEST_PAYLOAD = Buffer.alloc(125);

/**
 * True if a new connection opens, and then loses a burst of 4 KiB. No backlog waits in front of this burst,
 * and a slow opening extends its time. So a full or thin uplink passes the test.
 */
export function probeLargePacketLoss(target: DialTarget): Promise<boolean> {
  const began = performance.now();
  return new Promise((resolve) => {
    const onOpen = ({ ws, socket }: DialledSocket): void => {
      const finishProbe = (isLost: boolean): void => {
        clearTimeout(deadline);
        ws.close(closeCode.goingAway, 'packet-test');
        resolve(isLost);
      };

      // The peer ends a connection without a handshake after `handshakeMsMax`, and that proves nothing.
      const waitMs = Math.max(target.options.handshakeMsMax / 2, 4 * (performance.now() - began));
      clearTimeout(deadline);
      deadline = setTimeout(finishProbe, waitMs, true).unref();

      let pongs = 0;
      ws.on('pong', () => ++pongs === TEST_PINGS && finishProbe(false));
      for (const event of ['message', 'error', 'close']) ws.on(event, () => finishProbe(false));

      socket.cork();
      for (let i = 0; i < TEST_PINGS; i++) ws.ping(TEST_PAYLOAD);
      socket.uncork();
    };

    const dialling = dial({ ...target, onOpen, onFailure: () => resolve(false) });
    let deadline = setTimeout(() => {
      dialling.abort();
      resolve(false);
    }, target.options.handshakeMsMax).unref();
  });
}
