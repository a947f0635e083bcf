// Opens one connection to another replica, up to the point where the handshake can begin: TCP, TLS and the WebSocket
// upgrade. peer-connection.ts decides when to dial.
//
// A member always dials with TLS, even for a ws:// address. On a direct connection the certificate is not checked,
// because the handshake signs the TLS session with the members' keys. A wss:// address means a proxy, whose certificate
// is checked as usual. The caller's signed key hint travels in the ALPN list, or in a header if there is a proxy.
//
// `losesLargePackets` dials only to test the path for a wrong MTU.

import type { IncomingMessage } from 'node:http';
import { WebSocket } from 'ws';
import { dialOptions } from '../../client/net/dial-options.ts';
import { directTls, isProxied, tlsUrl } from '../../client/net/tls.ts';
import { printable } from '../../protocol/base/printable.ts';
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

export interface Dialled {
  readonly ws: WebSocket;
  readonly socket: IncomingMessage['socket'];
}

export interface Dialling {
  /** Gives up; `failed` is not called any more. */
  abort(): void;
}

export interface DialOptions {
  /** ws:// or wss://, with the channel's path. Both are dialled with TLS. */
  readonly url: string;
  readonly keyHint: string;
  readonly tls: DialTls;
  readonly options: TransportOptions;
  readonly opened: (dialled: Dialled) => void;
  /** Called at most once, with a readable reason. No callback follows. */
  readonly failed: (why: string) => void;
}

/** A member that dials through a proxy sends its key hint in this header. */
export const PROXY_HEADER = 'synod-proxied';

export function dial({ url, keyHint, tls, options, opened, failed }: DialOptions): Dialling {
  let settled = false;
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

  const way = isProxied(url)
    ? { ...tls, headers: { [PROXY_HEADER]: keyHint } }
    : { ...directTls, ALPNProtocols: ['http/1.1', keyHint] };
  const ws = new WebSocket(tlsUrl(url), { ...limits, ...way });

  const fail = (why: string): void => {
    if (settled) return;
    settled = true;
    failed(why);
  };

  let socket: Dialled['socket'] | undefined;
  ws.once('upgrade', (response) => {
    socket = response.socket;
  });
  ws.once('open', () => {
    if (settled || socket === undefined) return ws.terminate();
    settled = true;
    ws.off('error', onError);
    ws.off('close', onClose);
    opened({ ws, socket });
  });

  // If all addresses of a name fail, the error has no message.
  const onError = ({ message, code = '' }: NodeJS.ErrnoException): void => fail(printable(message || code));
  const onClose = (): void => fail('closed');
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

/** With their pongs, these fill whole packets in both directions. Each has the largest payload of a control frame. */
const TEST_PINGS = 32;
const TEST_PAYLOAD = Buffer.alloc(125);

/**
 * True if a new connection opens, and then loses a burst of 4 KiB. No backlog waits in front of this burst,
 * and a slow opening extends its time. So a full or thin uplink passes the test.
 */
export function losesLargePackets(target: Omit<DialOptions, 'opened' | 'failed'>): Promise<boolean> {
  const began = performance.now();
  return new Promise((resolve) => {
    const opened = ({ ws, socket }: Dialled): void => {
      const end = (isLost: boolean): void => {
        clearTimeout(deadline);
        ws.close(closeCode.goingAway, 'packet-test');
        resolve(isLost);
      };

      // The peer ends a connection without a handshake after `handshakeMsMax`, and that proves nothing.
      const waitMs = Math.max(target.options.handshakeMsMax / 2, 4 * (performance.now() - began));
      clearTimeout(deadline);
      deadline = setTimeout(end, waitMs, true).unref();

      let pongs = 0;
      ws.on('pong', () => ++pongs === TEST_PINGS && end(false));
      for (const event of ['message', 'error', 'close']) ws.on(event, () => end(false));

      socket.cork();
      for (let i = 0; i < TEST_PINGS; i++) ws.ping(TEST_PAYLOAD);
      socket.uncork();
    };

    const dialling = dial({ ...target, opened, failed: () => resolve(false) });
    let deadline = setTimeout(() => {
      dialling.abort();
      resolve(false);
    }, target.options.handshakeMsMax).unref();
  });
}
