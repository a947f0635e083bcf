// The users' RPC: JSON-RPC over HTTP and WebSocket, as geth serves it. Most calls go to geth unchanged.
//
// geth alone cannot stand behind a load balancer, because it knows neither the other nodes nor whether it is behind.
// geth also opens a namespace only as a whole, and `debug` can move the head.
// So this front makes five changes:
//   - A node that is behind answers every call with status 503, and so does `GET /`, for the balancer's check.
//   - `eth_sendRawTransaction` returns when every node can know the transaction (pool.ts).
//   - A pending nonce covers every transaction whose hash any node had returned before the question.
//   - Only the methods that cannot change geth are offered. An archive node offers traces too.
//   - Few calls execute code at a time, since nobody pays for those, and connections take turns. For the same reason
//     the block `pending`, for which geth would execute its pool, means `latest`.
//
// There is no check of the Host header, which would refuse every proxy. A page that a browser has loaded from a foreign
// site, also by DNS rebinding, is refused by its Origin header instead.

import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { availableParallelism } from 'node:os';
import { setTimeout as pause } from 'node:timers/promises';
import { type WebSocket, WebSocketServer } from 'ws';
import type { LocalOptions } from '../shared/setup.ts';
import { errorTail, flagOf, GethError, type GethProcess, isArchive, quantity } from './geth.ts';
import type { PendingPool } from './pool.ts';

/** geth's own limits for a request, a batch, and the answers to a batch. `openBytes` is for all requests together. */
const LIMITS = {
  bytes: 5 << 20,
  batch: 1_000,
  answerBytes: 25_000_000,
  openBytes: 24 << 20,
  calls: 8_192,
  depth: 64,
  subscriptions: 256,
};
/** The methods that sign would use a key of the node, and would pass the pool by. */
const OFFERED = /^(eth_(?!sign|resend$|sendTransaction$)|net_|web3_|txpool_)\w+$/;
const TRACES = /^debug_(trace(Transaction|Call|BlockByNumber|BlockByHash)|getRaw(Block|Header|Receipts|Transaction))$/;
const EXECUTES =
  /^(eth_(call|estimateGas|createAccessList|simulateV1|fillTransaction|getLogs|getFilterLogs)$|txpool_content$|debug_trace)/;
const SMALL_BYTES = 16 << 10;
const RECEIPT = { lookMs: 100, waitMs: 20_000, waitMsMax: 60_000 };
const BEHIND = 'this node is behind the network: ask another node, or try again';

export interface FrontParts {
  readonly options: LocalOptions;
  readonly geth: GethProcess;
  readonly pool: PendingPool;
  isBehind(): boolean;
  /** Resolves when this node has executed all that was ordered before the call. */
  catchUp(): Promise<void>;
}

/** One connection of a user. Only a WebSocket has a `socket`, and subscriptions. */
interface Session {
  readonly socket?: WebSocket;
  readonly subscriptions: Set<string>;
  isGone(): boolean;
  /** The end of the connection's last call that executes code. */
  turn?: Promise<unknown>;
}

const BUSY = new GethError('this node has too many calls: try again', -32_005);
const resultTail = (result: unknown): string => JSON.stringify({ result }).slice(1);
const answerTo = (id: unknown, tail: string): string => `{"jsonrpc":"2.0","id":${JSON.stringify(id ?? null)},${tail}`;
/** geth closes its socket after input that is nested too deeply. */
const isShallow = (value: unknown, depth = LIMITS.depth): boolean =>
  typeof value !== 'object' || (depth > 0 && Object.values(value ?? {}).every((each) => isShallow(each, depth - 1)));

/** Replaces the tag of the pending block. */
function settled(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value === 'pending' ? 'latest' : value;
  return Array.isArray(value)
    ? value.map(settled)
    : Object.fromEntries(Object.entries(value).map(([name, each]) => [name, settled(each)]));
}

export class Front {
  readonly #parts: FrontParts;
  #calls = 0;
  #openBytes = 0;
  /** The ends of the queues in which calls that execute code wait. */
  readonly #queues = Array.from({ length: Math.ceil(availableParallelism() / 2) }, (): Promise<unknown> => pause(0));

  constructor(parts: FrontParts) {
    this.#parts = parts;
  }

  /** @throws the system's error if the port is taken */
  async listen(): Promise<void> {
    const server = createServer((request, response) => this.#serve(request, response).catch(() => request.destroy()));
    const verifyClient = ({ req }: { req: IncomingMessage }) => this.#allows(req, 'ws.origins');
    const sockets = new WebSocketServer({ server, maxPayload: LIMITS.bytes, verifyClient });
    sockets.on('connection', (socket) => this.#converse(socket)).on('error', () => undefined);
    // A balancer must be the one that closes an idle connection.
    server.keepAliveTimeout = 120_000;
    // A request counts as open from its header on.
    server.requestTimeout = server.headersTimeout;
    await once(server.listen(this.#parts.options.port, this.#parts.options.host), 'listening');
  }

  /** Programs send no origin, and a wallet's is that of a browser extension. */
  #allows({ headers: { origin } }: IncomingMessage, flag: string): boolean {
    const allowed = flagOf(this.#parts.options, flag)?.split(',') ?? [];
    return origin === undefined || /^\w+-extension:/.test(origin) || allowed.includes('*') || allowed.includes(origin);
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { method, headers } = request;
    if (!this.#allows(request, 'http.corsdomain'))
      return response.writeHead(403).end("geth's flag --http.corsdomain does not name this origin\n");
    if (headers.origin !== undefined)
      response.setHeader('access-control-allow-origin', headers.origin).setHeader('access-control-allow-headers', '*');
    if (method === 'OPTIONS') return response.writeHead(204).end();
    const isBehind = this.#parts.isBehind();
    if (method !== 'POST') return response.writeHead(isBehind ? 503 : 200).end(isBehind ? `${BEHIND}\n` : 'ready\n');
    // Without a length, a request counts as the largest.
    const bytes = Number(headers['content-length'] ?? LIMITS.bytes);
    if (bytes > LIMITS.bytes) return response.writeHead(413, { connection: 'close' }).end();
    const session = { subscriptions: new Set<string>(), isGone: () => request.socket.destroyed };
    const answer = await this.#within(bytes, async () => {
      const chunks: Buffer[] = [];
      let left = bytes;
      for await (const chunk of request) {
        left -= chunk.length;
        if (left < 0) throw new RangeError('the request is too large');
        chunks.push(chunk);
      }
      return this.#answer(Buffer.concat(chunks).toString(), session, isBehind);
    });
    return response.writeHead(isBehind ? 503 : 200, { 'content-type': 'application/json' }).end(answer);
  }

  #converse(socket: WebSocket): void {
    const session = { socket, subscriptions: new Set<string>(), isGone: () => socket.readyState !== socket.OPEN };
    socket.on('error', () => undefined);
    socket.on('message', async (data: Buffer) =>
      send(socket, await this.#within(data.length, () => this.#answer(`${data}`, session, this.#parts.isBehind()))),
    );
    socket.on('close', () => {
      for (const id of session.subscriptions) void this.#unsubscribe(id, session);
    });
  }

  /** Bounds the memory of all requests that have no answer yet. A large one may use only half, so small ones go on. */
  async #within(bytes: number, work: () => Promise<string>): Promise<string> {
    const room = bytes > SMALL_BYTES ? LIMITS.openBytes / 2 : LIMITS.openBytes;
    if (this.#openBytes + bytes > room) return answerTo(null, errorTail(BUSY));
    this.#openBytes += bytes;
    return work().finally(() => {
      this.#openBytes -= bytes;
    });
  }

  /** Returns the answer to one call or to a batch, whose calls run in turn as in geth. Never throws. */
  async #answer(text: string, session: Session, isBehind: boolean): Promise<string> {
    let message: unknown;
    try {
      message = JSON.parse(text);
    } catch {
      return answerTo(null, errorTail(new GethError('parse error', -32_700)));
    }
    const calls: unknown[] = [message].flat();
    if (calls.length === 0 || calls.length > LIMITS.batch || !isShallow(message))
      return answerTo(null, errorTail(new GethError('invalid request', -32_600)));
    const answers: Promise<string>[] = [];
    let bytes = 0;
    for (const { id, method, params = [] } of calls.map(Object)) {
      const refusal = (isBehind && BEHIND) || (bytes > LIMITS.answerBytes && 'response too large');
      const tail = refusal ? Promise.resolve(errorTail(new GethError(refusal))) : this.#call(method, params, session);
      answers.push(tail.then((text) => answerTo(id, text)));
      // The transactions of a batch wait for the log together.
      if (method !== 'eth_sendRawTransaction') bytes += (await tail).length;
    }
    const all = await Promise.all(answers);
    return Array.isArray(message) ? `[${all.join()}]` : all.join();
  }

  async #call(method: unknown, params: unknown, session: Session): Promise<string> {
    try {
      if (++this.#calls > LIMITS.calls) throw BUSY;
      if (typeof method !== 'string' || !Array.isArray(params ?? [])) throw new GethError('invalid request', -32_600);
      return await this.#dispatch(method, (params ?? []) as unknown[], session); // checked above
    } catch (error) {
      return errorTail(error instanceof GethError ? error : new GethError('internal error', -32_603));
    } finally {
      this.#calls -= 1;
    }
  }

  async #dispatch(method: string, params: unknown[], session: Session): Promise<string> {
    const { geth, pool, options } = this.#parts;
    const [first, second] = params;
    if (!OFFERED.test(method) && !(TRACES.test(method) && isArchive(options))) {
      const hint = TRACES.test(method) ? ': ask an archive node' : '';
      throw new GethError(`the method ${method} does not exist/is not available${hint}`, -32_601);
    }
    if (method === 'eth_sendRawTransaction') return resultTail(await pool.send(first));
    if (method === 'eth_sendRawTransactionSync') return this.#receiptOf(await pool.send(first), second);
    if (method === 'eth_getTransactionCount' && second === 'pending') return resultTail(await this.#nextNonce(first));
    if (method.endsWith('_subscribe')) return this.#subscribe(method, params, session);
    if (method.endsWith('_unsubscribe')) return this.#unsubscribe(String(first), session);
    if (method === 'eth_fillTransaction') Object(first).nonce ??= await this.#nextNonce(Object(first).from);
    const request = async () => (session.isGone() ? errorTail(BUSY) : geth.users.request(method, params.map(settled)));
    if (!EXECUTES.test(method)) return request();
    // A connection has one call in the queues at a time.
    const answer = Promise.resolve(session.turn).then(() => {
      const queued = this.#queues.shift()!.then(request); // pushed back at once
      this.#queues.push(queued);
      return queued;
    });
    session.turn = answer;
    return answer;
  }

  async #nextNonce(address: unknown): Promise<string> {
    await this.#parts.catchUp();
    return quantity(await this.#parts.pool.nextNonce(address));
  }

  /** EIP-7966. */
  async #receiptOf(hash: string, timeoutMs: unknown): Promise<string> {
    const end = performance.now() + Math.min(Number(timeoutMs) || RECEIPT.waitMs, RECEIPT.waitMsMax);
    for (; performance.now() < end; await pause(RECEIPT.lookMs)) {
      const tail = await this.#parts.geth.users.request('eth_getTransactionReceipt', [hash]);
      if (tail.startsWith('"result":{')) return tail;
    }
    return JSON.stringify({ error: { code: 4, message: 'the transaction is still pending', data: hash } }).slice(1);
  }

  async #subscribe(method: string, params: unknown[], session: Session): Promise<string> {
    const { socket, subscriptions } = session;
    if (socket === undefined) throw new GethError('notifications not supported', -32_601);
    if (subscriptions.size >= LIMITS.subscriptions) throw new GethError('too many subscriptions', -32_005);
    const { users } = this.#parts.geth;
    const tail = await users.request(method, params);
    const { result: id } = JSON.parse(`{${tail}`);
    if (id === undefined) return tail;
    subscriptions.add(id);
    // An empty message says that geth has forgotten the subscription.
    users.subscribers.set(id, (message) => (message === '' ? socket.close() : send(socket, message)));
    if (session.isGone()) await this.#unsubscribe(id, session);
    return tail;
  }

  async #unsubscribe(id: string, session: Session): Promise<string> {
    const { users } = this.#parts.geth;
    if (!session.subscriptions.delete(id)) throw new GethError('subscription not found');
    users.subscribers.delete(id);
    return users.request('eth_unsubscribe', [id]);
  }
}

/** A user who does not read loses the connection. */
function send(socket: WebSocket, text: string): void {
  if (socket.bufferedAmount > LIMITS.answerBytes) socket.terminate();
  else socket.send(text);
}
