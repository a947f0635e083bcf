// Replaces socket.ts in a browser ("browser" in package.json), with the browser's own WebSocket.
// A browser gives no access to TLS, so this socket reports no channel binding, sends no key hint, and sees no pings.

import { FRAME_BYTES_MAX } from '../../protocol/chain/genesis.ts';
import { HANDSHAKE_MS } from './dial-times.ts';
import { NODE_REASONS } from './setup-fault.ts';
import type { OpenSocket } from './socket.ts';

export const openWebSocket: OpenSocket = (url, events) => {
  let socket: WebSocket;
  try {
    socket = new WebSocket(url);
  } catch {
    // A browser's message quotes the URL, with its password.
    queueMicrotask(() => events.closed('the browser refuses this address'));
    return { send: () => undefined, bufferedBytes: 0, close: () => undefined };
  }

  let ended = false;
  // Do not wait for the closing handshake, since a faulty replica may never answer.
  const closeAndReport = (reason: string) => {
    if (ended) return;
    ended = true;
    clearTimeout(timer);
    socket.close();
    queueMicrotask(() => events.closed(reason));
  };
  const timer = setTimeout(() => closeAndReport('the handshake timed out'), HANDSHAKE_MS);

  socket.binaryType = 'arraybuffer';
  socket.onopen = () => {
    clearTimeout(timer);
    if (!ended) events.open();
  };
  socket.onmessage = ({ data }) => {
    if (ended) return;
    if (typeof data !== 'string' && data.byteLength <= FRAME_BYTES_MAX) events.message(new Uint8Array(data));
    else closeAndReport('the message is not a frame');
  };
  socket.onclose = ({ reason }) => closeAndReport(NODE_REASONS.includes(reason) ? reason : 'closed');

  return {
    send(bytes) {
      if (socket.readyState === WebSocket.OPEN) socket.send(bytes);
    },
    get bufferedBytes() {
      return socket.bufferedAmount;
    },
    close: () => closeAndReport('closed'),
  };
};
