// Sockets for tests of the client API:
// a server that speaks TLS as a node does, a browser's socket, and a host that relays calls.

import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { type AddressInfo, createServer as createTcpServer } from 'node:net';
import { WebSocket, WebSocketServer } from 'ws';
import type { OpenSocket } from '../../../client/net/socket.ts';
import { directTls, tlsUrl } from '../../../client/net/tls.ts';
import { makeTlsIdentity } from '../../../keys/tls-identity.ts';
import { decodeFrame, type Frame } from '../../../protocol/wire/frame.ts';
import { must } from '../wire/fixtures.ts';

const identity = makeTlsIdentity();

export function tlsWebSocketServer(port: number): WebSocketServer {
  const server = createHttpsServer(identity).listen(port, '127.0.0.1');
  return new WebSocketServer({ server, perMessageDeflate: false }).once('close', () => server.close());
}

/** As in a browser: no TLS at a `ws://` address, and no exporter. */
export const browserSocket: OpenSocket = (url, events) => {
  const ws = new WebSocket(url)
    .on('error', () => {})
    .on('open', () => events.open())
    .on('message', (data: Buffer) => events.message(data))
    .on('close', (_, reason) => events.closed(String(reason)));
  return { send: (bytes) => ws.send(bytes), bufferedBytes: 0, close: () => ws.terminate() };
};

export interface Call {
  /** The frames of the caller, and those of the called node. */
  readonly up: Buffer[];
  readonly down: Buffer[];
  /** Stays open after the caller has left. */
  readonly far: WebSocket;
  /** Resolves to the reason. */
  readonly closed: Promise<string>;
}

export const framesOf = (list: readonly Buffer[]): Frame[] => list.map((bytes) => must(decodeFrame(bytes)));

/** Takes calls with and without TLS, and passes their frames on to `to` in the same way. */
export class Relay {
  to: string;
  url = '';
  readonly calls: Call[] = [];

  private constructor(to: string) {
    this.to = to;
  }

  static async open(t: { teardown(done: () => unknown): void }, to: string): Promise<Relay> {
    const relay = new Relay(to);
    const plain = createHttpServer();
    const secure = createHttpsServer(identity);
    for (const server of [plain, secure])
      new WebSocketServer({ server }).on('connection', (near) => relay.#pass(near, server === secure));
    const listener = createTcpServer((socket) => {
      t.teardown(() => socket.destroy());
      socket.on('error', () => {});
      socket.once('data', (first: Buffer) => {
        socket.pause().unshift(first);
        (first[0] === 0x16 ? secure : plain).emit('connection', socket);
        if (first[0] !== 0x16) socket.resume();
      });
    }).listen(0, '127.0.0.1');
    await once(listener, 'listening');
    relay.url = `ws://127.0.0.1:${(listener.address() as AddressInfo).port}`;
    t.teardown(() => {
      listener.close();
      for (const { far } of relay.calls) far.terminate();
    });
    return relay;
  }

  #pass(near: WebSocket, isTls: boolean): void {
    const far = new WebSocket(isTls ? tlsUrl(this.to) : this.to, directTls).on('error', () => {});
    const opened = new Promise((resolve) => far.once('open', resolve));
    const closed = new Promise<string>((resolve) => far.once('close', (_, reason) => resolve(String(reason))));
    const call: Call = { up: [], down: [], far, closed };
    this.calls.push(call);
    near.on('error', () => {});
    near.on('message', (data: Buffer) => {
      call.up.push(data);
      void opened.then(() => far.send(data));
    });
    far.on('message', (data: Buffer) => {
      call.down.push(data);
      near.send(data);
    });
    void closed.then((reason) => near.close(1008, reason));
  }
}
