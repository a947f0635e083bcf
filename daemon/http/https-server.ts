// Makes a server of the HTTP API that speaks TLS. certificate.ts supplies the key pair.
//
// Node's HTTPS server begins every handshake at once, and shows a connection to its owner only afterwards. A stranger
// could then use up the node's open files and processor time. So a connection takes three steps here [HTTP-12]:
//   1. It takes a slot, as an idle connection that a newer one may displace.
//   2. When its first bytes have arrived, it waits until its address can pay for a handshake (access/budget.ts).
//   3. After the handshake, the TLS socket takes over the slot of the TCP socket.

import type { ServerOptions } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { Socket } from 'node:net';
import type { TimeBudget } from '../access/budget.ts';
import { RequestScope } from '../access/scheduling.ts';
import { addressGroup } from '../transport/handshake-slots.ts';
import type { CertificateWatcher } from './certificate.ts';
import { serverOptionsOf } from './key-pair.ts';

export interface HttpsParts {
  readonly certificate: CertificateWatcher;
  readonly budget: TimeBudget;
  /** From accepting a connection to the end of its handshake. */
  readonly handshakeMsMax: number;
  /** Destroys the socket if no slot is free. */
  takeSlot(socket: Socket): void;
  releaseSlot(socket: Socket): void;
}

/** Node has no public link from a TLS socket to its TCP socket, but both have the same addresses. */
const endpointsOf = (socket: Socket): string => `${socket.localAddress} ${socket.remoteAddress} ${socket.remotePort}`;

export function createHttpsServer(options: ServerOptions, parts: HttpsParts): Server {
  const { certificate, budget } = parts;
  // Without a pair, the server answers every handshake with an alert (HTTP-14).
  const server = createServer({ ...options, ...(certificate.pair && serverOptionsOf(certificate.pair)) });
  certificate.subscribe((pair) => server.setSecureContext(serverOptionsOf(pair)));

  const nodeListeners = server.listeners('connection');
  const startHandshake = (socket: Socket) => {
    for (const listener of nodeListeners) listener.call(server, socket);
  };
  /** The function that ends each unfinished handshake. The slots bound their number. */
  const handshakes = new Map<string, () => void>();

  server.removeAllListeners('connection').on('connection', (socket: Socket) => {
    parts.takeSlot(socket.on('error', () => socket.destroy()));
    if (socket.destroyed) return;

    const endpoints = endpointsOf(socket);
    const owner = new RequestScope(socket);
    const deadline = setTimeout(() => socket.destroy(), parts.handshakeMsMax);
    const endHandshake = () => {
      if (handshakes.get(endpoints) === endHandshake) handshakes.delete(endpoints);
      clearTimeout(deadline);
      owner.cancel();
      parts.releaseSlot(socket);
    };
    handshakes.set(endpoints, endHandshake);
    socket.once('close', endHandshake);

    socket.once('readable', () => {
      // A balancer's health check closes its connection without sending anything.
      if (socket.readableLength === 0) return void socket.destroy();

      const account = budget.accountOfAddress(addressGroup(socket.remoteAddress) ?? '', 'https').scopedTo(owner);
      const payAndStart = () => {
        // The plain price, because all users behind a balancer reconnect from one address after a restart.
        account.charge(account.prices.tls);
        if (!socket.destroyed) startHandshake(socket);
      };
      account.runWhenSolvent(payAndStart).catch(() => socket.destroy());
    });
  });

  server.prependListener('secureConnection', (socket) => {
    handshakes.get(endpointsOf(socket))?.();
    parts.takeSlot(socket);
  });
  // Without a handshake, no HTTP answer can be sent.
  return server.prependListener('tlsClientError', (_, socket) => socket.destroy());
}
