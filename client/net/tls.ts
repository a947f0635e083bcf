// How members, and clients under Node, reach a node by TLS. The address decides between two cases.
// At a `ws://` address the node itself ends TLS. Its certificate is not checked; synod's handshake proves the node's
// key, and signs the channel binding, which exposes a man in the middle. At a `wss://` address a proxy ends TLS, and
// its certificate is checked as a browser would check it.

import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { Bytes } from '../../crypto/bytes.ts';

/**
 * [NET-1] True if the address is that of a TLS proxy, whose certificate is checked.
 * Otherwise the node itself ends the TLS connection. Never throws.
 */
export const isProxied = (url: string): boolean =>
  URL.canParse(url) && ['wss:', 'https:'].includes(new URL(url).protocol);

/** A node's own certificate proves nothing. With one small key share, a key hint fits into the first packet. */
export const directTls = { rejectUnauthorized: false, minVersion: 'TLSv1.3', ecdhCurve: 'X25519' } as const;

/** Returns the address that dials the same host and port with TLS. */
export function tlsUrl(url: string): string {
  const { protocol, hostname, port, pathname, search } = new URL(url);
  return protocol === 'ws:' || protocol === 'http:' ? `wss://${hostname}:${port || 80}${pathname}${search}` : url;
}

/**
 * [NET-1] Returns the channel binding of RFC 9266: both ends of one TLS connection get the same, and nobody else.
 * Null: plain text, or closed.
 */
export function tlsChannelBinding(socket: Socket): Bytes | null {
  if (!(socket instanceof TLSSocket) || socket.destroyed) return null;
  return socket.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0));
}
