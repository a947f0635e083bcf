// The users' RPC: JSON-RPC over HTTP and WebSocket, as geth serves it. Most calls go to geth unchanged.
//
// geth alone cannot stand behind a load balancer, because it knows neither the other nodes nor whether it is behind.
// geth also opens a namespace only as a whole, and `debug` can move the head.
// So this front makes these changes, and docs/applications/drivers.md lists every difference:
//   - `eth_sendRawTransaction` returns when every node can know the transaction (pool.ts).
//   - A pending nonce covers every transaction whose hash any node had returned before the question.
//   - Only the methods that cannot change geth are offered. An archive node offers traces too.
//   - The block `pending`, for which geth would execute its pool, means `latest`.
//   - Each connection of a user has its own connection to geth, and its own limits (shared/users.ts). It executes one
//     call at a time, since nobody pays for those. geth ends no call whose user has left, so a trace's time is capped.
//
// shared/pages.ts refuses foreign host names, and pages of other sites. geth's flags can allow further origins.
// shared/secrets.ts refuses callers without a secret.

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { createWebSocketStream, type VerifyClientCallbackAsync, type WebSocket, WebSocketServer } from 'ws';
import { type LocalOptions, SitePolicy } from '../../../hosting/contract/driver.ts';
import type { AppNode } from '../../ledger/index.ts';
import { checkPage } from '../shared/pages.ts';
import { SECRET_CHALLENGE } from '../shared/secrets.ts';
import { ConnectionWorkLimit, createSerialQueue, isReplaying, REPLAYING, serveUsers } from '../shared/users.ts';
import type { Ipc } from './geth.ts';
import { errorTail, GethError, type GethProcess, gethFlagValue, isArchive, toHexQuantity } from './geth.ts';
import type { PendingPool } from './pool.ts';

/** The first three are geth's own limits: for a request, a batch, and the answers to a batch. */
const LIMITS = { bytes: 5 << 20, batch: 1_000, answerBytes: 25_000_000, depth: 64, subscriptions: 256 };
/** The methods that sign would use a key of the node, and would pass the pool by. */
const OFFERED = /^(eth_(?!sign|resend$|sendTransaction$)|net_|web3_|txpool_)\w+$/;
const TRACES = /^debug_(trace(Transaction|Call|BlockByNumber|BlockByHash)|getRaw(Block|Header|Receipts|Transaction))$/;
const EXECUTES =
  /^(eth_(call|estimateGas|createAccessList|simulateV1|fillTransaction|getLogs|getFilterLogs)$|txpool_content$|debug_trace)/;
/** A trace's timeouts below ten seconds. Any other becomes that. */
const SHORT_TIMEOUT = /^(\d{1,4}[mun]s|\d(\.\d+)?s)$/;
const RECEIPT = { lookMs: 100, waitMs: 20_000, waitMsMax: 60_000 };

export interface FrontParts {
  readonly options: LocalOptions;
  readonly geth: GethProcess;
  readonly pool: PendingPool;
  readonly node: AppNode;
  /** Resolves when this node has executed all that was ordered before the call. */
  catchUp(): Promise<void>;
}

const resultTail = (result: unknown): string => JSON.stringify({ result }).slice(1);
/** `id` is JSON. */
const formatResponse = (id: string, tail: string): string => `{"jsonrpc":"2.0","id":${id},${tail}`;
const invalidRequestTail = (message = 'invalid request', code = -32_600): string =>
  errorTail(new GethError(message, code));
/** geth closes its socket after input that is nested too deeply. */
const isShallow = (value: unknown, depth = LIMITS.depth): boolean =>
  typeof value !== 'object' || (depth > 0 && Object.values(value ?? {}).every((each) => isShallow(each, depth - 1)));

/** Replaces the tag of the pending block. */
function replacePendingTag(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value === 'pending' ? 'latest' : value;
  return Array.isArray(value)
    ? value.map(replacePendingTag)
    : Object.fromEntries(Object.entries(value).map(([name, each]) => [name, replacePendingTag(each)]));
}

/** Returns the JSON of each call's id, with all digits of a number. `text` is valid JSON. */
function extractCallIds(text: string, calls: readonly Record<string, unknown>[]): string[] {
  const quoted = [JSON.parse(text.replace(/("id"\s*:\s*)(-?\d[\d.eE+-]*)/g, '$1"$2"'))].flat();
  return calls.map(({ id = null }, index) => (typeof id === 'number' ? quoted[index].id : JSON.stringify(id)));
}

/** True if this flag of geth matches the origin. The patterns are geth's. */
function isListedOrigin(options: LocalOptions, flag: 'http.corsdomain' | 'ws.origins', given: string): boolean {
  const origin = given.toLowerCase();
  const spellings = [origin, origin.replace(/^\w+:\/\//, '')].flatMap((each) => [each, each.replace(/:\d+$/, '')]);
  return (gethFlagValue(options, flag)?.toLowerCase().split(/ *, */) ?? []).some((pattern) => {
    if (flag === 'ws.origins') return pattern === '*' || spellings.includes(pattern);
    const [start = '', end] = pattern.split('*');
    return end === undefined ? origin === start : origin.startsWith(start) && origin.slice(start.length).endsWith(end);
  });
}

/** @throws the system's error if the port is taken */
export async function serveEvmRpc(parts: FrontParts): Promise<Server> {
  const { options, node } = parts;
  const { server, gate } = await serveUsers(
    options,
    node,
    (socket) => new Session(parts, socket).serveHttp,
    (origin) => isListedOrigin(options, 'http.corsdomain', origin),
  );

  const policy = new SitePolicy(options.host, options.names);
  const verifyClient: VerifyClientCallbackAsync = ({ req }, done) => {
    const refusal = checkPage(policy, req.headers, (origin) => isListedOrigin(options, 'ws.origins', origin));
    if (refusal !== null) return done(false, refusal.status, refusal.text);

    const missingSecret = gate.admit(req);
    if (missingSecret !== null) return done(false, 401, missingSecret, SECRET_CHALLENGE);
    done(true);
  };
  new WebSocketServer({ server, maxPayload: LIMITS.bytes, verifyClient })
    .on('connection', (web, { socket }) => new Session(parts, socket).serveWebSocket(web).catch(() => web.terminate()))
    .on('error', () => undefined);
  return server;
}

/** One connection of a user. Its connection to geth ends with it, and so do its subscriptions. */
class Session {
  readonly #parts: FrontParts;
  readonly #socket: Socket;
  readonly #runSerially = createSerialQueue();
  #geth: Ipc | undefined;
  #web: WebSocket | undefined;
  #subscriptions = 0;

  constructor(parts: FrontParts, socket: Socket) {
    this.#parts = parts;
    this.#socket = socket.on('close', () => this.#geth?.socket.destroy());
  }

  readonly serveHttp = async (request: IncomingMessage, response: ServerResponse): Promise<unknown> => {
    const { method, headers } = request;
    if (method !== 'POST') return response.writeHead(405).end();
    if (Number(headers['content-length']) > LIMITS.bytes) return response.writeHead(413, { connection: 'close' }).end();

    const chunks: Buffer[] = [];
    let left = LIMITS.bytes;
    for await (const chunk of request) {
      left -= chunk.length;
      if (left < 0) throw new RangeError('the request is too large');
      chunks.push(chunk);
    }

    return response
      .setHeader('content-type', 'application/json')
      .end(await this.#handleMessage(`${Buffer.concat(chunks)}`));
  };

  /** The stream pauses the socket while this loop waits. A call is open until its answer has left. */
  async serveWebSocket(web: WebSocket): Promise<void> {
    this.#web = web.on('error', () => undefined);
    const allowance = new ConnectionWorkLimit();
    for await (const message of createWebSocketStream(web, { readableObjectMode: true, highWaterMark: 1 }))
      await allowance.addAndWaitForRoom(this.#handleMessage(`${message}`).then(this.#send), message.length);
  }

  /** A user who does not read loses the connection. */
  readonly #send = async (text: string): Promise<void> => {
    if (this.#socket.writableLength > LIMITS.answerBytes) this.#socket.destroy();
    else if (text !== '') await new Promise((sent) => this.#web?.send(text, sent));
  };

  /** Returns the answer to one call or to a batch, whose calls run in turn as in geth. Never throws. */
  async #handleMessage(text: string): Promise<string> {
    let message: unknown;
    try {
      message = JSON.parse(text);
    } catch {
      return formatResponse('null', invalidRequestTail('parse error', -32_700));
    }

    const calls = [message].flat().map(Object);
    if (calls.length === 0) return formatResponse('null', invalidRequestTail('empty batch'));
    if (!isShallow(message)) return formatResponse('null', invalidRequestTail());
    const ids = extractCallIds(text, calls.slice(0, LIMITS.batch));
    if (calls.length > LIMITS.batch) return `[${formatResponse(ids[0]!, invalidRequestTail('batch too large'))}]`;

    const answers: Promise<string>[] = [];
    let bytes = 0;
    for (const [index, { id, method, params }] of calls.entries()) {
      const tail = this.#handleCall(method, params ?? [], bytes).catch((error) =>
        error instanceof GethError ? errorTail(error) : invalidRequestTail('internal error', -32_603),
      );
      const isNotification = id === undefined && typeof method === 'string';
      answers.push(tail.then((text) => (isNotification ? '' : formatResponse(ids[index]!, text))));
      // The transactions of a batch wait for the log together.
      if (method !== 'eth_sendRawTransaction') bytes += (await tail).length;
    }

    const all = (await Promise.all(answers)).filter(Boolean).join();
    return Array.isArray(message) && all !== '' ? `[${all}]` : all;
  }

  async #handleCall(method: unknown, params: unknown, answeredBytes: number): Promise<string> {
    const { node, pool, options } = this.#parts;
    if (isReplaying(node)) throw new GethError(REPLAYING);
    if (answeredBytes > LIMITS.answerBytes) return invalidRequestTail('response too large', -32_003);
    if (typeof method !== 'string' || this.#socket.destroyed) return invalidRequestTail();

    if (!OFFERED.test(method) && !(TRACES.test(method) && isArchive(options))) {
      const hint = TRACES.test(method) ? ': ask an archive node' : '';
      throw new GethError(`the method ${method} does not exist/is not available${hint}`, -32_601);
    }
    if (!Array.isArray(params)) return invalidRequestTail('non-array args', -32_602);

    const [first, second] = params;
    if (method === 'eth_sendRawTransaction') return resultTail(await pool.send(first));
    if (method === 'eth_sendRawTransactionSync') return this.#waitForReceipt(await pool.send(first), second);
    if (method === 'eth_getTransactionCount' && second === 'pending') return resultTail(await this.#nextNonce(first));
    if (method.endsWith('subscribe')) return this.#subscribe(method, params);

    if (method === 'eth_fillTransaction') Object(first).nonce ??= await this.#nextNonce(Object(first).from);
    // geth ignores the case of a field's name.
    for (const config of TRACES.test(method) ? params.filter((each) => typeof each === 'object') : [])
      for (const name in config) if (/^timeout$/i.test(name) && !SHORT_TIMEOUT.test(config[name])) config[name] = '10s';

    const request = () => this.#forwardToGeth(method, params.map(replacePendingTag));
    return EXECUTES.test(method) ? this.#runSerially(request) : request();
  }

  async #forwardToGeth(method: string, params: unknown[]): Promise<string> {
    if (this.#socket.destroyed) throw new GethError('the user has left');
    if (this.#geth?.socket.destroyed !== false) {
      this.#geth = this.#parts.geth.connect();
      // The answer with a subscription's id must leave before its first message.
      this.#geth.onNotice = (message) => setImmediate(this.#send, message);
      this.#geth.socket.on('close', () => this.#subscriptions > 0 && this.#web?.close());
    }
    return this.#geth.request(method, params);
  }

  async #nextNonce(address: unknown): Promise<string> {
    await this.#parts.catchUp();
    return toHexQuantity(await this.#parts.pool.nextNonce(address));
  }

  /** EIP-7966. */
  async #waitForReceipt(hash: string, timeoutMs: unknown): Promise<string> {
    const end = performance.now() + Math.min(Number(timeoutMs) || RECEIPT.waitMs, RECEIPT.waitMsMax);
    for (; performance.now() < end; await pause(RECEIPT.lookMs)) {
      const tail = await this.#forwardToGeth('eth_getTransactionReceipt', [hash]);
      if (tail.startsWith('"result":{')) return tail;
    }
    return JSON.stringify({ error: { code: 4, message: 'the transaction is still pending', data: hash } }).slice(1);
  }

  async #subscribe(method: string, params: unknown[]): Promise<string> {
    const change = method.endsWith('_unsubscribe') ? -1 : 1;
    if (this.#web === undefined) return invalidRequestTail('notifications not supported', -32_601);
    if (change > 0 && this.#subscriptions >= LIMITS.subscriptions)
      return invalidRequestTail('too many subscriptions', -32_005);

    const tail = await this.#forwardToGeth(method, params);
    if (tail.startsWith('"result"')) this.#subscriptions += change;
    return tail;
  }
}
