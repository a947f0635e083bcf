// The HTTP server of both drivers, and what one connection of a user may take.
//
// A limit that all users share is one that a single user can fill. So each connection has its own small limits, and
// beyond them the server stops reading from that connection. Only the number of connections is common, and the
// balancer limits it for each address (docs/applications/run-a-driver.md).
//
// `GET /` gives the balancer the node's own readiness, without a secret. A node that is not ready still answers calls,
// because an old receipt is true also without a quorum. It refuses calls only while it replays blocks that it may have
// shown before.

import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { finished } from 'node:stream/promises';
import { type LocalOptions, SitePolicy } from '../../../hosting/contract/driver.ts';
import type { AppNode } from '../../ledger/index.ts';
import { checkPage } from './pages.ts';
import { RpcGate, SECRET_CHALLENGE } from './secrets.ts';

const CONNECTIONS_MAX = 2_000;
/** A connection takes no further work while it has this much. So one larger piece always fits. */
const OPEN = { count: 32, bytes: 128 << 10 };

export const REPLAYING = 'this node is behind, and replays its blocks: ask another node, or try again';
export const isReplaying = (node: AppNode): boolean => node.whyNotReady?.() === 'replaying';

/** The open work of one connection. */
export class ConnectionWorkLimit {
  readonly #open = new Set<Promise<unknown>>();
  #bytes = 0;

  /** Counts the work until it ends. Resolves when the connection may bring more. The work must not reject. */
  async addAndWaitForRoom(work: Promise<unknown>, bytes: number): Promise<void> {
    const ended = work.then(() => {
      this.#open.delete(ended);
      this.#bytes -= bytes;
    });
    this.#open.add(ended);
    this.#bytes += bytes;
    while (this.#open.size >= OPEN.count || this.#bytes >= OPEN.bytes) await Promise.race(this.#open);
  }
}

/** Returns a function that runs one piece of work after another. */
export function createSerialQueue() {
  let last: Promise<unknown> = Promise.resolve();
  return <Result>(work: () => Promise<Result>): Promise<Result> => {
    const result = last.then(work);
    last = result.then(Boolean, Boolean);
    return result;
  };
}

type Serve = (request: IncomingMessage, response: ServerResponse) => Promise<unknown>;

/**
 * Calls `createHandler` for each connection, and its result for one request at a time. Refuses callers without a
 * secret, and pages of other sites unless `isListedOrigin` names them. The returned gate is for WebSockets.
 *
 * @throws if the port is taken, or the file of secrets is unusable
 */
export async function serveUsers(
  options: LocalOptions,
  node: AppNode,
  createHandler: (socket: Socket) => Serve,
  isListedOrigin?: (origin: string) => boolean,
) {
  const { host, port, names } = options;
  const gate = new RpcGate(options, node);
  const policy = new SitePolicy(host, names);
  const users = new WeakMap<Socket, { serve: Serve; inTurn: ReturnType<typeof createSerialQueue>; waiting: number }>();
  // A balancer must be the one that closes an idle connection.
  const server: Server = createServer({ keepAliveTimeout: 120_000, requestTimeout: 60_000 }, (request, response) => {
    const { socket, method, headers } = request;
    const refusal = checkPage(policy, headers, isListedOrigin);
    if (refusal !== null) return void response.writeHead(refusal.status, { connection: 'close' }).end(refusal.text);
    if (headers.origin !== undefined)
      response
        .setHeader('access-control-allow-origin', headers.origin)
        .setHeader('access-control-allow-headers', '*, authorization');
    if (method === 'OPTIONS') return void response.writeHead(204).end();

    const missingSecret = gate.admit(request);
    const code = node.whyNotReady?.();
    if (method === 'GET' && request.url === '/')
      return void response.writeHead(code ? 503 : 200).end(`${code ?? 'ready'}\n`);
    if (missingSecret !== null)
      return void response.writeHead(401, { ...SECRET_CHALLENGE, connection: 'close' }).end(missingSecret);

    const user = users.get(socket) ?? { serve: createHandler(socket), inTurn: createSerialQueue(), waiting: 0 };
    users.set(socket, user);
    // Node reads pipelined requests without a limit.
    if (++user.waiting > OPEN.count) return void socket.destroy();

    if (isReplaying(node)) response.statusCode = 503;
    const answer = async () => socket.destroyed || Promise.all([user.serve(request, response), finished(response)]);
    user.inTurn(answer).then(
      () => user.waiting--,
      () => socket.destroy(),
    );
  });

  server.maxConnections = CONNECTIONS_MAX;
  await once(server.listen(port, host), 'listening');
  return { server, gate };
}
