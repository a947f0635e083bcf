// The HTTP API: a JSON interface for programs without the client SDK, with probes and metrics for operators. It has its
// own port, so that monitoring needs no access to the peers' port. A user need not trust the node's answers about the
// chain: blocks and receipts carry their proofs.
//
// This file has the servers, and everything that is the same for all routes. A request passes these steps:
//   1. Its connection needs a slot (connection-slots.ts).
//      With `http.tls`, the handshake follows (https-server.ts).
//   2. router.ts finds the route in the table of routes.ts, and origin-policy.ts refuses pages of other sites.
//   3. The port must serve the route's role, and the role may need a token (access/access.ts).
//   4. The address, or the token, needs room for one more open request, and time in its budget (access/budget.ts).
//   5. The route's handler returns a reply (exchange.ts) or a problem (problem.ts).
//   6. The reply needs room among the unsent answers. Otherwise it is shortened, or replaced by `busy`.
//   7. After a refusal, the rest of the request's body is discarded, so that its sender reads the refusal (body.ts).
//
// Invariants:
//   - The memory of requests, bodies and answers is bounded for all connections together (limits.ts).
//   - Probes skip step 4 and have spare connections. So a flood of users does not make a supervisor restart a healthy
//     node.
//   - A request owns its work, which ends with its connection or its deadline (access/scheduling.ts).
//   - The ports close only after the open submissions have their answers.
//   - An error in a handler is logged and answered as `internal`. The client never sees its cause.
//
// Example: POST /v1/transactions goes to transactions.ts, which reads the body (body.ts) and parses it (submission.ts).
// The token's submitter (submitters.ts, submitter.ts) queues the request (request-queue.ts), and signs a bundle for
// several requests. When the block is decided, committed.ts makes the receipts.
//
// The GET routes are in deliver.ts, reads.ts and tiled-log.ts (the log), app-api.ts (the application), status.ts,
// why.ts and events.ts (diagnosis), and page.ts (the console). parameters.ts and schemas.ts describe the input and
// output of the routes, and openapi.ts makes the OpenAPI document from them.

import { createServer, type IncomingMessage, type Server, type ServerOptions, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import querystring from 'node:querystring';
import type { Duplex } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';
import type { Bytes } from '../../crypto/bytes.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { Access, TokenRefusal } from '../access/access.ts';
import type { ReadKind, TimeAccount } from '../access/budget.ts';
import { type HttpListener, httpListenersOf, isExemptFromTls, type RoleSettings } from '../access/roles.ts';
import { ABANDONED, RequestScope } from '../access/scheduling.ts';
import type { TokenHolder } from '../access/tokens.ts';
import { AddressQuota } from '../gateway/address-quota.ts';
import type { ChainTime } from '../gateway/chain-time.ts';
import { isBug, runCatching } from '../gateway/failures.ts';
import type { Gateway } from '../gateway/gateway.ts';
import { type RequestKind, requestKinds } from '../inspect/why/service.ts';
import type { Meter, ReplicaPort } from '../ports.ts';
import type { EvidenceSource } from '../replica/evidence-store.ts';
import type { ReaderLags } from '../telemetry/reader-lag.ts';
import type { Reporter } from '../telemetry/reporter.ts';
import {
  classifyAppAnswer,
  HUNG_UP,
  kindOfQuery,
  type OpenRequest,
  SERVED,
  WITHDRAWN,
} from '../telemetry/service-meter.ts';
import { ACCEPTORS, Acceptors } from '../transport/acceptors.ts';
import { addressGroup } from '../transport/handshake-slots.ts';
import type { AppApi } from './app-api.ts';
import { discardBody } from './body.ts';
import { identifyCaller } from './callers.ts';
import type { CertificateWatcher } from './certificate.ts';
import { ConnectionSlots } from './connection-slots.ts';
import { DeliverRoute } from './deliver.ts';
import { EventStreams } from './events.ts';
import {
  type ApiRoute,
  bodySizeOf,
  type Exchange,
  isAboutChain,
  isProblem,
  type LaterResult,
  problemReply,
  type Reply,
  type RouteResult,
  writeReply,
} from './exchange.ts';
import { HeightWaits } from './height-waits.ts';
import { createHttpsServer } from './https-server.ts';
import { ANSWER_PASSES, defaultHttpLimits, type HttpLimits, SHARE_FACTOR } from './limits.ts';
import { OriginPolicy, preflightReply } from './origin-policy.ts';
import { pageRoutes } from './page.ts';
import { parseQuery } from './parameters.ts';
import { PortBinder } from './port-binder.ts';
import { httpProblem, type Problem, refusalBasisOf } from './problem.ts';
import { BlockRoutes } from './reads.ts';
import { ResponseMemory } from './response-memory.ts';
import { matchRoute, type RouteMatch } from './router.ts';
import { bindRoutes, type MetricsSource } from './routes.ts';
import { findNotReadyReason, LoopHealth, type NodeInfo } from './status.ts';
import { Submitters } from './submitters.ts';
import { DiagnosisRoutes } from './why.ts';

/** Node's default. */
const BACKLOG_MIN = 511;
/** The deadline of a read, and of one that may ask to wait for a minute. */
const READ_MS = { usual: 20_000, feed: 70_000 };
/** How often a closing API looks whether its submissions are answered. */
const CLOSING_CHECK_MS = 10;
/** In the metrics, as in nginx's log. */
const CLIENT_LEFT = 499;
const BUSY = httpProblem('busy', 'too many requests of this address or token wait', { retryAfterSeconds: 1 });
const HOST_FAULT = httpProblem('damaged', "this node's disk or system has failed; ask again, or ask another node", {
  retryAfterSeconds: 1,
});
const CLOCK_AHEAD = httpProblem(
  'damaged',
  "the token has expired only by this node's clock, which is ahead; ask another node",
  { retryAfterSeconds: 1 },
);
const NO_ROOM = httpProblem('busy', 'too many answers are being read', { retryAfterSeconds: 1, mayBeOrdered: true });

/** The routes that serve users. A submission also asks for its outcome (transactions.ts). */
const USER_ROUTES: Partial<Record<RequestKind, RegExp>> = {
  receipt: /^\/v1\/transactions/,
  fate: /^\/v1\/(fates|outcomes|results)/,
  value: /^\/v1\/(query|proofs|list)/,
  block: /^\/v1\/(blocks|bundles|deliver|receipts|read-point|log\/tile)/,
};

/** The statuses with which a request is refused before its route sees it. Each may have cost the lookup of a token. */
const NOT_ADMITTED = [401, 403, 421];

export interface HttpListen {
  readonly host: string;
  /** 0: any free one, see HttpApi.port. */
  readonly port: number;
  /** Other host names of this node (HTTP-1). */
  readonly names?: readonly string[];
  /** How long a connection may wait for its next request. */
  readonly keepAliveSeconds?: number;
  /** How long a bundle of this API may be ordered. */
  readonly expirySeconds?: number;
  readonly roles?: RoleSettings | undefined;
}

export interface HttpApiOptions {
  readonly listen: HttpListen;
  /** Default: plain HTTP. */
  readonly certificate?: CertificateWatcher | undefined;
  /** Default: no role needs a token. */
  readonly access?: Access;
  readonly replica: ReplicaPort;
  /** The HTTP API shares the gateway's tracker and log reader. */
  readonly gateway: Gateway;
  readonly app?: AppApi | undefined;
  readonly meter: Meter;
  readonly metrics: MetricsSource;
  readonly genesisDocument: Bytes;
  /** All known epochs. New ones are added to this chain. */
  readonly epochs: EpochChain;
  readonly node: NodeInfo;
  readonly feed: Reporter;
  /** Default: no lag is measured. */
  readonly readerLags?: ReaderLags;
  /** Signs the bundles of requests without a token. */
  readonly signer: ClientSigner;
  readonly time?: ChainTime;
  /** Default: none is kept. */
  readonly evidence?: EvidenceSource;
  readonly limits?: Partial<HttpLimits>;
  /** [REC-54] Default: never. */
  readonly lacksRecovery?: () => boolean;
  readonly isLogDamaged?: () => boolean;
  /** Called for an internal error, which is not the request's fault. */
  readonly onError?: (error: unknown, route: string) => void;
}

type MatchedRoute = Extract<RouteMatch<RouteResult | LaterResult>, { route: unknown }>;

/** A request, from its arrival until its response or its connection closes. */
interface Call {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly startedAt: number;
  readonly owner: RequestScope;
  /** The client's address; for IPv6, its /64. */
  readonly address: string;
  /** Absent if the request fits no route. */
  route?: ApiRoute;
  counted?: OpenRequest | undefined;
  /** True if the request was refused before its route saw it. That may have cost the lookup of a token. */
  isUnauthorized?: boolean;
  /** The address or the token whose quota of open requests counts this one. */
  quotaHolder?: string | undefined;
  /** Releases the memory of the answer. */
  releaseAnswer?: () => void;
  isClosed?: true;
}

export class HttpApi {
  readonly routes: readonly ApiRoute[];
  readonly ports: PortBinder;
  readonly #options: HttpApiOptions;
  readonly #limits: HttpLimits;
  readonly #allRoutes: readonly ApiRoute[];
  readonly #events: EventStreams;
  readonly #deliveries: DeliverRoute;
  readonly #heightWaits: HeightWaits;
  readonly #servers: ReadonlyMap<HttpListener, Server>;
  readonly #slots: ConnectionSlots;
  readonly #acceptors = new Acceptors();
  /** Each function writes one answer to a submission or a waiting reader. Oldest first. */
  readonly #pendingWrites: (() => void)[] = [];
  readonly #originPolicy: OriginPolicy;
  readonly #submitters: Submitters;
  readonly #health = new LoopHealth();
  /** Connections whose last request was answered, perhaps before its whole body arrived. */
  readonly #answeredSockets = new WeakSet<Duplex>();
  /** The POST requests whose answers are not sent yet. */
  readonly #openSubmissions = new Set<Call>();
  /** Requests being answered, by address. */
  readonly #requestQuota: AddressQuota;
  /**
   * The memory of unsent answers.
   * Strangers may reach the first three, which must not take the room of the chain's users.
   */
  readonly #responseMemory: Readonly<Record<'public' | 'probe' | 'metrics' | 'chain', ResponseMemory>>;
  #draining = false;
  #closing: Promise<void> | null = null;

  /** Resolves after the first attempt to bind each port. `ports` goes on trying those that have failed. */
  static async listen(options: HttpApiOptions): Promise<HttpApi> {
    const api = new HttpApi(options);
    await api.ports.start(api.#backlog, (error) => options.onError?.(error, 'listener'));
    return api;
  }

  private constructor(options: HttpApiOptions) {
    const { replica, gateway, signer, metrics, node, genesisDocument, epochs, app } = options;
    const { host, names = [], keepAliveSeconds, expirySeconds } = options.listen;
    const keepAlive = keepAliveSeconds === undefined ? {} : { keepAliveMsMax: keepAliveSeconds * 1000 };
    const limits = { ...defaultHttpLimits, ...keepAlive, ...options.limits };

    this.#originPolicy = new OriginPolicy(host, names);
    this.#options = options;
    this.#limits = limits;
    this.#slots = new ConnectionSlots(limits, options.meter);
    const newResponseMemory = () => new ResponseMemory(this.#limits.answersBytesMax);
    this.#responseMemory = {
      public: newResponseMemory(),
      probe: newResponseMemory(),
      metrics: newResponseMemory(),
      chain: newResponseMemory(),
    };

    const { tracker, refusals, reader, uplink, now } = gateway;
    const shares = new AddressQuota(limits.queuedBytesMax, SHARE_FACTOR);
    this.#submitters = new Submitters({ replica, tracker, uplink, signer, memoryQuota: shares, now, expirySeconds });
    replica.subscribe({ onEpochEnded: () => this.#submitters.onEpochEnded() });

    const report = () => ({ ...options.feed.report(), draining: this.#draining });
    this.#requestQuota = new AddressQuota(Math.min(limits.requestsMax, limits.connectionsMax), SHARE_FACTOR);
    this.#events = new EventStreams(options.feed, (error) => options.onError?.(error, '/v1/events'));
    const isReady = () => findNotReadyReason(report(), replica.document) === null;
    const heightWaits = new HeightWaits({ replica, finality: gateway.finality, limits });
    this.#heightWaits = heightWaits;
    this.#deliveries = new DeliverRoute({
      replica,
      reader,
      recent: gateway.recentBlocks,
      finality: gateway.finality,
      heightWaits,
      epochs,
      lags: options.readerLags,
      findTokenHolder: ({ request }) => options.access?.findTokenHolder(request.headers.authorization) ?? null,
      isReady,
    });

    this.routes = bindRoutes({
      deliveries: this.#deliveries,
      events: this.#events,
      app,
      replica,
      reads: new BlockRoutes({ replica, reader, tracker, epochs, heightWaits, time: options.time }),
      why: new DiagnosisRoutes({ replica, tracker, refusals, report, app }),
      transactions: {
        app,
        submitters: this.#submitters,
        parameters: () => replica.document.parameters,
        memory: new AddressQuota(limits.bodiesBytesMax, SHARE_FACTOR),
        epochs,
        onError: (error) => options.onError?.(error, '/v1/transactions'),
      },
      health: this.#health,
      certificate: options.certificate,
      lacksUserPort: () => this.ports.lacksUserPort,
      metrics,
      node,
      evidence: options.evidence,
      genesisDocument,
      epochs,
      report,
      reporter: options.feed,
    });

    this.#allRoutes = [...this.routes, ...pageRoutes()];
    this.#servers = new Map(httpListenersOf(options.listen).map((listener) => [listener, this.#setUpServer(listener)]));
    this.ports = new PortBinder(this.#servers);
  }

  #setUpServer(listener: HttpListener): Server {
    const limits = this.#limits;
    const server = this.#createServer(listener, {
      maxHeaderSize: limits.headerBytesMax,
      headersTimeout: limits.headersMsMax,
      requestTimeout: limits.requestMsMax,
      keepAliveTimeout: limits.keepAliveMsMax,
      connectionsCheckingInterval: limits.checkMs,
      requireHostHeader: true,
      insecureHTTPParser: false,
      noDelay: true,
    });
    server.setTimeout(limits.idleMsMax);

    server.on('request', (request, response) =>
      this.#runOrDisconnect(response, () => this.#handleRequest(listener, request, response)),
    );
    server.on('connection', () => {
      // A node with few users never needs the further acceptors.
      if (this.#slots.size > ACCEPTORS && listener.serves.has('submit'))
        this.#acceptors.start(server, this.#backlog, (error) => this.#options.onError?.(error, 'listener'));
    });
    server.on('clientError', (error: NodeJS.ErrnoException, socket: Duplex) => {
      // If the request already has its answer, close the connection without a second one.
      if (this.#answeredSockets.has(socket)) socket.destroy();
      else refuseConnection(error, socket, this.#slots.countOpenRequests(socket) > 0);
    });
    return server;
  }

  /** Returns a server for HTTP or HTTPS, each of whose connections takes a slot. */
  #createServer(listener: HttpListener, options: ServerOptions): Server {
    const { certificate, gateway, listen } = this.#options;
    const takeSlot = (socket: Socket) => this.#slots.takeSlot(socket);
    if (!certificate || isExemptFromTls(listen, listener)) return createServer(options).on('connection', takeSlot);

    return createHttpsServer(options, {
      certificate,
      budget: gateway.budget,
      handshakeMsMax: this.#limits.requestMsMax,
      takeSlot,
      releaseSlot: (socket) => this.#slots.releaseSlot(socket),
    });
  }

  get port(): number {
    const [main] = this.#servers.values();
    const address = main?.address();
    return typeof address === 'object' && address !== null ? address.port : this.#options.listen.port;
  }

  /** True if the connections have run out since this time, or if requests from this address wait for their turn. */
  wasCrowdedSince(time: number, address: string): boolean {
    const { budget } = this.#options.gateway;
    const isQueued = (purpose: 'http' | 'https') =>
      budget.accountOfAddress(addressGroup(address) ?? '', purpose).queuedSteps > 0;
    return this.#slots.wasFullSince(time) || isQueued('http') || isQueued('https');
  }

  /** Refuses new submissions, and makes /readyz report that. Requests in flight are still answered. */
  drain(): void {
    this.#draining = true;
    this.#submitters.drain();
    this.#deliveries.drain();
    this.#heightWaits.drain();
  }

  /** Answers the open submissions, gives the other requests a moment to finish, and closes. */
  close(): Promise<void> {
    this.drain();
    this.ports.close();
    this.#events.close();
    this.#closing ??= this.#answerOpenSubmissions().then(() => this.#closeServers());
    return this.#closing;
  }

  /** [HTTP-18] Lets the open submissions finish for a moment, and then ends their waits, so that each has an answer. */
  async #answerOpenSubmissions(): Promise<void> {
    const calls = [...this.#openSubmissions];
    const deadline = performance.now() + this.#limits.closeMsMax;
    while (calls.some(({ isClosed }) => !isClosed) && performance.now() < deadline) await pause(CLOSING_CHECK_MS);

    for (const { response, owner } of this.#openSubmissions) this.#runOrDisconnect(response, owner.cancel);
  }

  async #closeServers(): Promise<void> {
    const closeServer = async (server: Server) => {
      const timer = setTimeout(() => this.#slots.destroyAll(), this.#limits.closeMsMax);
      const closed = new Promise((resolve) => server.close(resolve).closeIdleConnections());
      await Promise.all([closed, this.#acceptors.close()]);
      clearTimeout(timer);
    };

    await Promise.all([...this.#servers.values()].map(closeServer));
    this.#health.close();
  }

  /** All users may connect at once, after a restart. The system may allow less (net.core.somaxconn). */
  get #backlog(): number {
    return Math.max(BACKLOG_MIN, this.#slots.socketsMax);
  }

  /** [HTTP-4] Counts a request until its response or its connection closes. Null if the connection takes no more. */
  #tryOpenCall(request: IncomingMessage, response: ServerResponse): Call | null {
    const { socket } = request;
    const endRequest = this.#slots.tryOpenRequest(socket, () => {
      call.isClosed = true;
      this.#openSubmissions.delete(call);
      call.releaseAnswer?.();
      this.#runOrDisconnect(response, call.owner.cancel);
    });
    if (endRequest === null) return null;

    const address = addressGroup(socket.remoteAddress) ?? '';
    const call: Call = { request, response, address, owner: new RequestScope(socket), startedAt: performance.now() };
    if (request.method === 'POST') this.#openSubmissions.add(call);
    response.on('close', endRequest);
    return call;
  }

  /** If the work fails, ends the connection, because a part of the answer may have left. */
  #runOrDisconnect({ req }: ServerResponse, work: () => unknown): void {
    runCatching(work, (error) => {
      this.#options.onError?.(error, 'none');
      req.socket.destroy();
    });
  }

  #handleRequest(listener: HttpListener, request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    const call = this.#tryOpenCall(request, response);
    if (call === null) return void socket.destroy();

    // A body that nobody reads would keep up to 64 KiB for each waiting request.
    if (request.method !== 'POST') request.resume();
    this.#answeredSockets.delete(socket);
    this.#slots.markBusy(socket);

    // [AUTH-28] A returning node may not know yet that this token has ended.
    const wait = this.#options.access?.findTokenWait(request.headers.authorization);
    if (wait === undefined) this.#serveCall(listener, call);
    else void wait.then(() => call.isClosed || this.#serveCall(listener, call));
  }

  #serveCall(listener: HttpListener, call: Call): void {
    const { response } = call;
    const respond = (answer: Reply | Problem) => this.#runOrDisconnect(response, () => this.#respond(call, answer));
    const fail = (error: unknown) => this.#runOrDisconnect(response, () => this.#respondToFailure(call, error));
    try {
      const result = this.#routeAndServe(listener, call);
      if ('start' in result) result.start({ respond, fail });
      // Even a ready answer waits for a microtask. By then, the parser has read a body that came with the headers.
      else Promise.resolve(result).then(respond, fail);
    } catch (error) {
      queueMicrotask(() => fail(error));
    }
  }

  #routeAndServe(listener: HttpListener, call: Call): RouteResult | LaterResult {
    const { request, response } = call;
    const matched = matchRoute(this.#allRoutes, request.method ?? '', request.url ?? '');
    if ('route' in matched) {
      call.route = matched.route;
      return this.#authorizeAndServe(listener, call, matched);
    }

    const answer = this.#originPolicy.checkHostAndOrigin(request.headers) ?? preflightReply(request) ?? matched.problem;
    if (isProblem(answer) && request.method === 'POST') this.#options.feed.service.recordRefusal(answer.code);
    if (answer.status === 405 && matched.allow !== null) response.setHeader('allow', matched.allow);
    return answer;
  }

  /** Counts the answer for the request's user, and sends it. */
  #respond(call: Call, answer: Reply | Problem): void | Promise<void> {
    const { request, route, counted } = call;
    this.#releaseRequestQuota(call);
    if (isProblem(answer)) {
      // A signed submission has paid already, and stays open in the metrics until it is decided.
      if (answer.location !== undefined) return this.#sendReply(call, problemReply(answer));

      if (route) counted?.end(metricResultOf(answer, route));
      return this.#chargeAndSend(call, problemReply(this.#makeRetryableIfProvisional(answer), request.method));
    }

    // A submission has paid for its reply, and stays open until it is decided, also after a 202.
    if (route?.method === 'POST') return this.#sendReply(call, answer);

    if (route) counted?.end(request.socket.destroyed ? HUNG_UP : SERVED);
    return this.#chargeAndSend(call, answer);
  }

  async #respondToFailure(call: Call, error: unknown): Promise<void> {
    const { request, route, counted, owner } = call;
    this.#releaseRequestQuota(call);
    if (error !== ABANDONED) {
      // [FINAL-1] A fault of the disk or the system, or a bug. Log the cause, but do not show it to the client.
      counted?.end('internal');
      this.#options.onError?.(error, route?.path ?? 'none');
      const problem = {
        ...this.#makeRetryableIfProvisional(isBug(error) ? httpProblem('internal') : HOST_FAULT),
        mayBeOrdered: true,
      };
      return await this.#chargeAndSend(call, problemReply(problem, request.method));
    }

    // Unlike a submission that is ordered late, this one has failed if it has waited long.
    const left = route?.method === 'POST' ? WITHDRAWN : HUNG_UP;
    counted?.end(owner.isCancelled ? left : 'busy');

    // Only a client that ignores `Retry-After` uses up this time account.
    await this.#chargeForRefusal(request, this.#accountOfAddress(call, 'refusal'), 'charge');
    await this.#respond(call, BUSY);
  }

  #releaseRequestQuota(call: Call): void {
    if (call.quotaHolder !== undefined) this.#requestQuota.adjustUsage(call.quotaHolder, -1);
    call.quotaHolder = undefined;
  }

  /** Sends the reply. A refusal that costs the surcharge first waits until its address can pay. */
  #chargeAndSend(call: Call, reply: Reply): void | Promise<void> {
    if (reply.status < 400) return this.#sendReply(call, reply);

    const { request } = call;
    const account = this.#accountOfAddress(call);
    const discarded = this.#maybeDiscardBody(request, account);
    const isCharged = request.method === 'POST' || call.isUnauthorized || NOT_ADMITTED.includes(reply.status);
    if (!isCharged) return this.#sendReply(call, reply, discarded);
    return this.#chargeForRefusal(request, account, 'surcharge').then(() => this.#sendReply(call, reply, discarded));
  }

  /**
   * [HTTP-16] Discards the rest of a refused request's body. Undefined if the body has arrived.
   * Meanwhile a new connection may displace this one.
   */
  #maybeDiscardBody(request: IncomingMessage, account: TimeAccount): Promise<boolean> | undefined {
    if (request.complete || request.socket.destroyed) return undefined;
    this.#slots.markIdle(request.socket);
    return discardBody(request, this.#limits.discardedBytesMax, account);
  }

  /** [FINAL-1] Returns the problem if it is final, and otherwise one that invites a retry. */
  #makeRetryableIfProvisional(refusal: Problem): Problem {
    const isAboutLog = /^((block|bundle|position|tile)-(pruned|not-found)|bundle-expired|internal)$/.test(refusal.code);
    if (isAboutLog && this.#options.isLogDamaged?.())
      return httpProblem('damaged', undefined, { retryAfterSeconds: 1 });

    const basis = refusalBasisOf(refusal);
    const cause = basis && this.#options.gateway.finality?.reasonToRetry(basis);
    if (!cause) return refusal;

    const message = `this node is not up to date, so ask again; its answer so far is ${refusal.code}: ${refusal.message}`;
    return { ...refusal, ...httpProblem(cause, message, { retryAfterSeconds: 1 }) };
  }

  /** Every check of a request for a route belongs in here, so that its refusal is counted. */
  #authorizeAndServe(listener: HttpListener, call: Call, { route, path, search }: MatchedRoute) {
    const { request, owner } = call;
    const authorize = () => this.#authorizeRequest(listener, route, request);
    const kind = requestKindOf(route, path);
    const { bearer, counted, findRefusal } = identifyCaller(this.#options, { route, kind, request, authorize });
    call.counted = counted;
    call.isUnauthorized = isProblem(bearer);
    if (isProblem(bearer)) return bearer;
    if (this.#options.lacksRecovery?.() && isAboutChain(route))
      return httpProblem('recovery-missing', undefined, { retryAfterSeconds: 1 });

    // [BUD-3] A token's key counts as an address of its own. Probes are answered whatever else is going on.
    const address = bearer?.clientKey ?? call.address;
    const isProbe = route.role === 'probe' || route.role === 'metrics';
    const isOverloaded = this.#slots.isFull || !this.#requestQuota.hasRoom(address);
    if (isOverloaded && !isProbe) return httpProblem('busy', 'too many requests at once', { retryAfterSeconds: 1 });

    const query = parseQuery(search, route.query);
    if (isProblem(query)) return query;

    const reading = route.role === 'metrics' ? undefined : readKindOf(route, path);
    const account = this.#accountOfPayer(route, call.address, bearer).scopedTo(owner, reading);
    const exchange = { request, path, query, address, account, bearer, findRefusal, counted, owner };
    if (route.role === 'probe') return route.handle(exchange);
    if (route.role === 'metrics') return this.#serveAndChargeRead(route, exchange);

    call.quotaHolder = address;
    this.#requestQuota.adjustUsage(address, 1);
    if (reading === undefined) return route.handle(exchange);
    const limitMs = route.isFeed ? READ_MS.feed : READ_MS.usual;
    return owner.withTimeout(limitMs, this.#serveAndChargeRead(route, exchange, reading));
  }

  /** Returns the holder of the request's token, null if the request may pass without one, or a refusal. */
  #authorizeRequest(
    { serves }: HttpListener,
    { role, path }: ApiRoute,
    { headers }: IncomingMessage,
  ): TokenHolder | Problem | null {
    const misdirected = this.#originPolicy.checkHostAndOrigin(headers);
    if (misdirected !== null) return misdirected;

    if (!serves.has(role))
      return httpProblem(
        'role-not-served',
        `the role ${role} is off, or has another port: see http.roles in the config file`,
      );

    const result = this.#options.access?.authorize(role, headers.authorization) ?? null;
    return result !== null && 'code' in result ? this.#toProblem(result, path) : result;
  }

  /** [AUTH-23] Returns the answer for a refused token, and logs a fault of this node. */
  #toProblem({ code, message, expiredAt, error }: TokenRefusal, route: string): Problem {
    if (error !== undefined) this.#options.onError?.(error, route);
    if (code === 'damaged') return httpProblem(code, message, { retryAfterSeconds: 1 });
    if (expiredAt === undefined) return httpProblem(code, message);

    const { replica } = this.#options;
    const leftMs = expiredAt - (replica.quorumTime() ?? expiredAt);
    return leftMs > replica.document.parameters.timeDriftMsMax ? CLOCK_AHEAD : httpProblem(code, message);
  }

  #accountOfPayer({ role }: ApiRoute, address: string, bearer: TokenHolder | null): TimeAccount {
    const { budget } = this.#options.gateway;
    // A scrape is expensive. Its own time account keeps it from waiting for the other debts of its address.
    if (role === 'metrics') return budget.accountOfAddress(address, 'metrics');
    if (bearer === null) return budget.accountOfAddress(address, 'http');
    return budget.accountOfToken(bearer.clientKey);
  }

  /** Returns the time account that pays for a refusal, whichever token the request has. */
  #accountOfAddress({ address, owner }: Call, reading?: ReadKind): TimeAccount {
    return this.#options.gateway.budget.accountOfAddress(address, 'http').scopedTo(owner, reading);
  }

  /**
   * [BUD-6] Holds a refusal back until its address can pay for it. Meanwhile a new connection may displace this one.
   */
  async #chargeForRefusal(
    request: IncomingMessage,
    account: TimeAccount,
    price: 'charge' | 'surcharge',
  ): Promise<void> {
    const { socket } = request.resume();
    // With more waiting steps than connections, the client sends without waiting for answers.
    if (account.queuedSteps > this.#slots.socketsMax) socket.destroy();
    if (socket.destroyed) return;

    this.#slots.markIdle(socket);
    await account.runWhenSolvent(() => account[price](account.prices.frame)).catch(() => undefined);
  }

  /** [BUD-2] Answers a query when its address can pay for it. A feed first waits for a block, and then for its turn. */
  async #serveAndChargeRead(route: ApiRoute, exchange: Exchange, reading: ReadKind = 'read'): Promise<Reply | Problem> {
    const { account } = exchange;
    const chargeLookup = () => account.runWhenSolvent(() => account.surcharge(account.prices.lookup));
    if (reading !== 'feed') await chargeLookup();

    const answer = await route.handle(exchange);
    assert(!('start' in answer), 'only a submission answers by a callback');
    if (isProblem(answer) && reading === 'feed') await chargeLookup();
    if (!isProblem(answer))
      account[reading === 'feed' ? 'charge' : 'surcharge'](ANSWER_PASSES * answer.body.length * account.prices.byte);
    return answer;
  }

  /** Sends the reply, unless the client has left, and counts the request in the metrics. */
  #sendReply(call: Call, full: Reply, discarded?: Promise<boolean>): void {
    const { request, response, route } = call;
    const isGone = call.isClosed || response.destroyed;
    const reply = isGone ? full : this.#reserveAnswer(call, full);

    const { meter } = this.#options;
    const name = route?.path ?? 'none';
    const status = request.socket.destroyed ? CLIENT_LEFT : reply.status;
    meter.count('synod_http_requests_total', { route: name, status: String(status) });
    meter.observe('synod_http_request_ms', performance.now() - call.startedAt, { route: name });
    if (isGone) return;

    this.#answeredSockets.add(request.socket);
    const writeResponse = () =>
      this.#runOrDisconnect(response, () => {
        for (const [name, value] of this.#originPolicy.corsHeaders(request)) response.setHeader(name, value);
        // Closing after this answer would cut off the answers to pipelined requests.
        const isOnlyRequest = this.#slots.countOpenRequests(request.socket) === 1;
        if (this.#closing !== null && isOnlyRequest) response.setHeader('connection', 'close');
        writeReply(response, reply, discarded);
      });
    if (route?.role !== 'submit' && !route?.isFeed) writeResponse();
    else if (this.#pendingWrites.push(writeResponse) === 1) setImmediate(() => this.#writePendingReplies());
  }

  /** [HTTP-5] Reserves memory for the reply until the call closes. Returns a shorter reply if there is no room. */
  #reserveAnswer(call: Call, full: Reply): Reply {
    const role = call.route?.role ?? 'public';
    const memory = this.#responseMemory[role === 'read' || role === 'submit' ? 'chain' : role];
    const reply = memory.hasRoom(bodySizeOf(full))
      ? full
      : (full.lean?.() ?? problemReply(NO_ROOM, call.request.method));
    call.releaseAnswer = memory.reserve(bodySizeOf(reply));
    return reply;
  }

  /**
   * Writes some of the due answers in each turn.
   * One block can answer thousands of submissions, and votes must not wait for them all.
   */
  #writePendingReplies(): void {
    for (const writeResponse of this.#pendingWrites.splice(0, this.#limits.answersPerTurnMax)) writeResponse();
    if (this.#pendingWrites.length > 0) setImmediate(() => this.#writePendingReplies());
  }
}

/** Returns what a request asks for, or undefined if its route serves operators. */
function requestKindOf({ path }: ApiRoute, parameters: Exchange['path']): RequestKind | undefined {
  const kind = requestKinds.find((each) => USER_ROUTES[each]?.test(path));
  // Unlike `decodeURIComponent`, this function does not throw.
  return kind === 'value' ? kindOfQuery(querystring.unescape(parameters.get('path') ?? '')) : kind;
}

/** [BUD-7] Returns the kind of reading whose time account pays for a request. Undefined for a submission. */
function readKindOf({ method, path, isFeed }: ApiRoute, parameters: Exchange['path']): ReadKind | undefined {
  if (method === 'POST') return undefined;
  const asked = parameters.get('path') ?? path;
  if (isFeed || /^(synod|\/v1)\/outcomes$/.test(asked)) return 'feed';
  return /^synod\/(time|fate|outcome)$|^\/v1\/(fates|outcomes|bundles)\//.test(asked) ? 'fate' : 'read';
}

/** A read for something that does not exist is no failure. */
function metricResultOf({ code, status, message }: Problem, route: ApiRoute): string {
  if (code === 'app-refused' || code === 'no-outcome') return classifyAppAnswer(message);
  if (route.method === 'POST' || status >= 500 || NOT_ADMITTED.includes(status)) return code;
  // A ledger whose position is pruned or foreign can read no further.
  if (status === 409 || status === 410) return route.isFeed ? code : WITHDRAWN;
  return status === 404 || code === 'search-incomplete' ? WITHDRAWN : 'bad-request';
}

function connectionProblem({ code }: NodeJS.ErrnoException): Problem {
  if (code === 'HPE_HEADER_OVERFLOW') return httpProblem('headers-too-large');
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') return httpProblem('request-timeout');
  return httpProblem('request-malformed', 'this is not an HTTP request');
}

/** Answers a parse error or a timeout. Node has no response object then, so this writes raw HTTP. */
function refuseConnection(error: NodeJS.ErrnoException, socket: Duplex, hasOpenRequest: boolean): void {
  if (!socket.writable || error.code === 'ECONNRESET') {
    socket.destroy();
    return;
  }

  const refused = connectionProblem(error);
  // The client takes this for the answer to its oldest open request.
  const { status, body } = problemReply({ ...refused, mayBeOrdered: hasOpenRequest });
  socket.end(
    `HTTP/1.1 ${status} ${refused.code}\r\ncontent-type: application/json\r\ncontent-length: ${Buffer.byteLength(String(body))}\r\nconnection: close\r\n\r\n${String(body)}`,
    () => socket.destroy(),
  );
}
