// The HTTP API: a JSON interface for programs without the client SDK, with probes and metrics for operators. It has its
// own port, so that monitoring needs no access to the peers' port. A user need not trust the node's answers about the
// chain: blocks and receipts carry their proofs.
//
// This file has the servers, and everything that is the same for all routes. A request passes these steps:
//   1. Its connection needs a slot. If none is free, the connection that has been idle longest is closed.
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
//   - An error in a handler is logged and answered as `internal`. The client never sees its cause.
//
// Example: POST /v1/transactions goes to transactions.ts, which reads the body (body.ts) and parses it (submission.ts).
// The token's submitter (submitters.ts, submitter.ts) queues the request (request-queue.ts), and signs a bundle for
// several requests. When the block is decided, committed.ts makes the receipts.
//
// The GET routes are in deliver.ts, reads.ts and tiled-log.ts (the log), app-routes.ts (the application), status.ts,
// why.ts and events.ts (diagnosis), and page.ts (the console). parameters.ts and schemas.ts describe the input and
// output of the routes, and openapi.ts makes the OpenAPI document from them.

import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerOptions, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import querystring from 'node:querystring';
import type { Duplex } from 'node:stream';
import type { Bytes } from '../../crypto/bytes.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { Access } from '../access/access.ts';
import type { ReadKind, TimeAccount } from '../access/budget.ts';
import { type HttpListener, httpListenersOf, isExemptFromTls, type RoleSettings } from '../access/roles.ts';
import { ABANDONED, RequestScope } from '../access/scheduling.ts';
import type { TokenHolder } from '../access/tokens.ts';
import type { AppService } from '../app/app-service.ts';
import { toListenOptions } from '../config.ts';
import { AddressQuota } from '../gateway/address-quota.ts';
import type { ChainTime } from '../gateway/chain-time.ts';
import { runCatching } from '../gateway/failures.ts';
import type { Gateway } from '../gateway/gateway.ts';
import { type RequestKind, requestKinds } from '../inspect/why/service.ts';
import type { Meter, ReplicaPort } from '../ports.ts';
import type { EvidenceSource } from '../replica/evidence-store.ts';
import type { ReaderLags } from '../telemetry/reader-lag.ts';
import type { Reporter } from '../telemetry/reporter.ts';
import { classifyAppAnswer, HUNG_UP, kindOfQuery, SERVED, WITHDRAWN } from '../telemetry/service-meter.ts';
import { ACCEPTORS, Acceptors } from '../transport/acceptors.ts';
import { addressGroup } from '../transport/handshake-slots.ts';
import { discardBody } from './body.ts';
import { identifyCaller, isExplorerRoute } from './callers.ts';
import type { CertificateWatcher } from './certificate.ts';
import { DeliverRoute } from './deliver.ts';
import { EventStreams } from './events.ts';
import { bodySizeOf, type Exchange, isProblem, problemReply, type Reply, type Route, writeReply } from './exchange.ts';
import { HeightWaits } from './height-waits.ts';
import { createHttpsServer } from './https-server.ts';
import { ANSWER_PASSES, defaultHttpLimits, type HttpLimits, SHARE_FACTOR } from './limits.ts';
import { OriginPolicy, preflightReply } from './origin-policy.ts';
import { pageRoutes } from './page.ts';
import { parseQuery } from './parameters.ts';
import { httpProblem, type Problem, refusalBasisOf } from './problem.ts';
import { BlockRoutes } from './reads.ts';
import { ResponseMemory } from './response-memory.ts';
import { matchRoute } from './router.ts';
import { bindRoutes, type MetricsSource } from './routes.ts';
import { findNotReadyReason, LoopHealth, type NodeInfo } from './status.ts';
import { Submitters } from './submitters.ts';
import { TransactionsRoute } from './transactions.ts';
import { DiagnosisRoutes } from './why.ts';

/** Node's default. */
const BACKLOG_MIN = 511;
/** The deadline of a read, and of one that may ask to wait for a minute. */
const READ_MS = { usual: 20_000, feed: 70_000 };
/** In the metrics, as in nginx's log. */
const CLIENT_LEFT = 499;
const BUSY = httpProblem('busy', 'too many requests of this address or token wait', { retryAfterSeconds: 1 });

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
  readonly app?: AppService | undefined;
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
  readonly isLogDamaged?: () => boolean;
  /** Called for an internal error, which is not the request's fault. */
  readonly onError?: (error: unknown, route: string) => void;
}

export class HttpApi {
  readonly routes: readonly Route[];
  readonly #options: HttpApiOptions;
  readonly #limits: HttpLimits;
  readonly #allRoutes: readonly Route[];
  readonly #events: EventStreams;
  readonly #deliveries: DeliverRoute;
  readonly #heightWaits: HeightWaits;
  readonly #servers: ReadonlyMap<HttpListener, Server>;
  readonly #acceptors = new Acceptors();
  /** Each function writes one answer to a submission or a waiting reader. Oldest first. */
  readonly #pendingWrites: (() => void)[] = [];
  readonly #originPolicy: OriginPolicy;
  readonly #submitters: Submitters;
  readonly #health = new LoopHealth();
  /** Connections whose last request was answered, perhaps before its whole body arrived. */
  readonly #answeredSockets = new WeakSet<Duplex>();
  /** For each connection, the functions that end its open requests. */
  readonly #connections = new Map<Duplex, Set<() => void>>();
  /** Connections without a request, longest idle first. */
  readonly #idleSockets = new Set<Duplex>();
  /** Requests being answered, by address. */
  readonly #requestQuota: AddressQuota;
  /**
   * The memory of unsent answers.
   * Strangers may reach the first three, which must not take the room of the chain's users.
   */
  readonly #responseMemory: Readonly<Record<'public' | 'probe' | 'metrics' | 'chain', ResponseMemory>>;
  /** Open requests, without the first two of each connection. */
  #pipelined = 0;
  /** When a connection last found no free slot. */
  #fullAt = Number.NEGATIVE_INFINITY;
  #draining = false;
  #closing: Promise<void> | null = null;

  /** Resolves when the server listens. Rejects if it cannot bind the address. */
  static async listen(options: HttpApiOptions): Promise<HttpApi> {
    const api = new HttpApi(options);
    try {
      for (const [address, server] of api.#servers) {
        await once(server.listen({ ...toListenOptions(address), backlog: api.#backlog }), 'listening');
        server.on('error', (error) => options.onError?.(error, 'listener'));
      }
    } catch (error) {
      await api.close();
      throw error;
    }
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
      tracker,
      reads: new BlockRoutes({ replica, reader, tracker, epochs, heightWaits, time: options.time }),
      why: new DiagnosisRoutes({ replica, tracker, refusals, report, app }),
      transactions: new TransactionsRoute({
        app,
        submitters: this.#submitters,
        parameters: () => replica.document.parameters,
        memory: new AddressQuota(limits.bodiesBytesMax, SHARE_FACTOR),
        epochs,
      }),
      health: this.#health,
      certificate: options.certificate,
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
      if (this.#connections.size > ACCEPTORS && listener.serves.has('submit'))
        this.#acceptors.start(server, this.#backlog, (error) => this.#options.onError?.(error, 'listener'));
    });
    server.on('clientError', (error: NodeJS.ErrnoException, socket: Duplex) => {
      // If the request already has its answer, close the connection without a second one.
      if (this.#answeredSockets.has(socket)) socket.destroy();
      else refuseConnection(error, socket, Boolean(this.#connections.get(socket)?.size));
    });
    return server;
  }

  /** Returns a server for HTTP or HTTPS, each of whose connections takes a slot. */
  #createServer(listener: HttpListener, options: ServerOptions): Server {
    const { certificate, gateway, listen } = this.#options;
    const takeSlot = (socket: Socket) => this.#takeConnectionSlot(socket);
    if (!certificate || isExemptFromTls(listen, listener)) return createServer(options).on('connection', takeSlot);

    return createHttpsServer(options, {
      certificate,
      budget: gateway.budget,
      handshakeMsMax: this.#limits.requestMsMax,
      takeSlot,
      releaseSlot: (socket) => this.#releaseConnectionSlot(socket),
    });
  }

  get port(): number {
    const [main] = this.#servers.values();
    const address = main?.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  /** True if the connections have run out since this time, or if requests from this address wait for their turn. */
  wasCrowdedSince(time: number, address: string): boolean {
    const { budget } = this.#options.gateway;
    const isQueued = (purpose: 'http' | 'https') =>
      budget.accountOfAddress(addressGroup(address) ?? '', purpose).queuedSteps > 0;
    return this.#fullAt >= time || isQueued('http') || isQueued('https');
  }

  /** Refuses new submissions, and makes /readyz report that. Requests in flight are still answered. */
  drain(): void {
    this.#draining = true;
    this.#submitters.drain();
    this.#deliveries.drain();
    this.#heightWaits.drain();
  }

  /** Gives open requests a moment to finish, then closes. */
  close(): Promise<void> {
    this.drain();
    this.#events.close();

    // Unlike Node's `closeAllConnections`, this also ends unfinished TLS handshakes.
    const destroyAllSockets = () => {
      for (const socket of this.#connections.keys()) socket.destroy();
    };
    const closeServer = async (server: Server) => {
      const timer = setTimeout(destroyAllSockets, this.#limits.closeMsMax);
      const closed = new Promise((resolve) => server.close(resolve).closeIdleConnections());
      await Promise.all([closed, this.#acceptors.close()]);
      clearTimeout(timer);
    };

    this.#closing ??= Promise.all([...this.#servers.values()].map(closeServer)).then(() => this.#health.close());
    return this.#closing;
  }

  /** The limit for all ports together. */
  get #socketsMax(): number {
    return this.#limits.connectionsMax + this.#limits.probeConnectionsMax;
  }

  /** All users may connect at once, after a restart. The system may allow less (net.core.somaxconn). */
  get #backlog(): number {
    return Math.max(BACKLOG_MIN, this.#socketsMax);
  }

  #releaseConnectionSlot(socket: Duplex): void {
    this.#idleSockets.delete(socket);
    this.#connections.delete(socket);
    this.#options.meter.gauge('synod_http_connections', this.#connections.size);
  }

  #takeConnectionSlot(socket: Socket): void {
    if (this.#connections.size >= this.#limits.connectionsMax) this.#fullAt = performance.now();
    if (this.#connections.size >= this.#socketsMax) return void socket.destroy();
    const open = new Set<() => void>();
    this.#connections.set(socket, open);

    // Close an idle connection to make room.
    const [longest] = this.#idleSockets;
    if (this.#isFull && longest !== undefined) {
      this.#releaseConnectionSlot(longest);
      longest.destroy();
    }

    this.#idleSockets.add(socket);
    this.#options.meter.gauge('synod_http_connections', this.#connections.size);
    socket.once('close', () => {
      this.#releaseConnectionSlot(socket);
      // Node emits no `close` for a pipelined response that still waits for its turn.
      for (const endRequest of open) endRequest();
    });
  }

  /**
   * [HTTP-4] Returns a promise for the end of this response or of its connection.
   * Null if the connection takes no more requests.
   */
  #tryTrackRequest(socket: Socket, response: ServerResponse): Promise<void> | null {
    const open = this.#connections.get(socket);
    if (open === undefined || open.size >= this.#limits.pipelinedMax) return null;

    const pipelined = open.size < 2 ? 0 : 1;
    if (this.#pipelined + pipelined > this.#limits.pipelinedTotalMax) return null;
    this.#pipelined += pipelined;

    return new Promise((resolve) => {
      const endRequest = () => {
        if (open.delete(endRequest)) this.#pipelined -= pipelined;
        if (!socket.destroyed) this.#idleSockets.add(socket);
        resolve();
      };
      open.add(endRequest);
      response.once('close', endRequest);
    });
  }

  get #isFull(): boolean {
    return this.#connections.size > this.#limits.connectionsMax;
  }

  /** If the work fails, ends the connection, because a part of the answer may have left. */
  #runOrDisconnect({ req }: ServerResponse, work: () => unknown): void {
    runCatching(work, (error) => {
      this.#options.onError?.(error, 'none');
      req.socket.destroy();
    });
  }

  /** Answers one request, and counts it in the metrics. */
  async #handleRequest(listener: HttpListener, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const startedAt = performance.now();
    const { socket } = request;
    const gone = this.#tryTrackRequest(socket, response);
    if (gone === null) return void socket.destroy();

    // A body that nobody reads would keep up to 64 KiB for each waiting request.
    if (request.method !== 'POST') request.resume();
    this.#answeredSockets.delete(socket);
    this.#idleSockets.delete(socket);

    const matched = matchRoute(this.#allRoutes, request.method ?? '', request.url ?? '');
    const name = 'route' in matched ? matched.route.path : 'none';
    const address = addressGroup(socket.remoteAddress) ?? '';
    const owner = new RequestScope(socket);
    void gone.then(owner.cancel);
    const account = this.#options.gateway.budget.accountOfAddress(address, 'http').scopedTo(owner);

    let reply: Reply;
    let isAdmitted = true;
    try {
      const answer =
        'route' in matched
          ? await this.#authorizeAndServe(listener, matched.route, { request, owner, address, account, ...matched })
          : (this.#originPolicy.checkHostAndOrigin(request.headers) ?? preflightReply(request) ?? matched.problem);
      isAdmitted = !NOT_ADMITTED.includes(answer.status);
      reply = isProblem(answer) ? problemReply(this.#makeRetryableIfProvisional(answer), request.method) : answer;

      if (!('route' in matched) && isProblem(answer) && request.method === 'POST')
        this.#options.feed.service.recordRefusal(answer.code);
      if (!('route' in matched) && matched.allow !== null && reply.status === 405)
        reply = { ...reply, headers: { ...reply.headers, allow: matched.allow } };
    } catch (error) {
      // A read error or a bug. Log the cause, but do not show it to the client.
      this.#options.onError?.(error, name);
      reply = problemReply(
        { ...this.#makeRetryableIfProvisional(httpProblem('internal')), mayBeOrdered: true },
        request.method,
      );
    }

    for (const [name, value] of this.#originPolicy.corsHeaders(request)) response.setHeader(name, value);
    const discarded = reply.status >= 400 ? this.#maybeDiscardBody(request, account) : undefined;
    const isChargedRefusal = request.method === 'POST' ? reply.status >= 400 : !isAdmitted;
    if (isChargedRefusal) await this.#chargeForRefusal(request, account, 'surcharge');
    const route = 'route' in matched ? matched.route : ({ role: 'public' } as const);
    const status = this.#sendReply(response, reply, route, gone, discarded);

    const { meter } = this.#options;
    meter.count('synod_http_requests_total', { route: name, status: String(socket.destroyed ? CLIENT_LEFT : status) });
    meter.observe('synod_http_request_ms', performance.now() - startedAt, { route: name });
  }

  /**
   * [HTTP-16] Discards the rest of a refused request's body. Undefined if the body has arrived.
   * Meanwhile a new connection may displace this one.
   */
  #maybeDiscardBody(request: IncomingMessage, account: TimeAccount): Promise<boolean> | undefined {
    if (request.complete || request.socket.destroyed) return undefined;
    this.#idleSockets.add(request.socket);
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
  async #authorizeAndServe(
    listener: HttpListener,
    route: Route,
    { search, ...rest }: Omit<Exchange, 'query'> & { readonly search: string },
  ): Promise<Reply | Problem> {
    const authorize = () => this.#authorizeRequest(listener, route, rest.request);
    const kind = requestKindOf(route, rest.path);
    const { bearer, counted } = identifyCaller(this.#options, { route, kind, request: rest.request, authorize });

    try {
      const answer = isProblem(bearer)
        ? bearer
        : await this.#serveWithinLimits(
            route,
            { ...rest, bearer, counted, isRevoked: () => isProblem(authorize()) },
            search,
          );
      // A submission stays open until it is decided, also after a 202.
      if (isProblem(answer)) counted?.end(metricResultOf(answer, route));
      else if (route.method === 'GET') counted?.end(rest.request.socket.destroyed ? HUNG_UP : SERVED);
      return answer;
    } catch (error) {
      // Unlike a submission that is ordered late, this one has failed if it has waited long.
      const left = kind === 'receipt' ? WITHDRAWN : HUNG_UP;
      const unserved = rest.owner.isCancelled ? left : 'busy';
      counted?.end(error === ABANDONED ? unserved : 'internal');
      if (error !== ABANDONED) throw error;

      // Only a client that ignores `Retry-After` uses up this time account.
      await this.#chargeForRefusal(rest.request, rest.account.scopedTo(rest.owner, 'refusal'), 'charge');
      return BUSY;
    }
  }

  /** Returns the holder of the request's token, null if the request may pass without one, or a refusal. */
  #authorizeRequest(
    { serves }: HttpListener,
    { role }: Route,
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
    return result !== null && 'code' in result ? httpProblem(result.code, result.message) : result;
  }

  async #serveWithinLimits(route: Route, rest: Omit<Exchange, 'query'>, search: string): Promise<Reply | Problem> {
    const payer = rest.bearer ? this.#accountOfToken(rest.bearer.clientKey) : rest;
    // Probes are answered whatever else is going on.
    const isProbe = route.role === 'probe' || route.role === 'metrics';
    const isOverloaded = this.#isFull || !this.#requestQuota.hasRoom(payer.address);
    if (isOverloaded && !isProbe) return httpProblem('busy', 'too many requests at once', { retryAfterSeconds: 1 });

    const query = parseQuery(search, route.query);
    if (isProblem(query)) return query;
    const reading = readKindOf(route, rest.path);
    const exchange = { ...rest, query, address: payer.address, account: payer.account.scopedTo(rest.owner, reading) };

    if (route.role === 'probe') return await route.handle(exchange);
    // A scrape is expensive. Its own time account keeps it from waiting for the other debts of its address.
    if (route.role === 'metrics')
      return await this.#serveAndChargeRead(route, {
        ...exchange,
        account: this.#options.gateway.budget.accountOfAddress(rest.address, 'metrics').scopedTo(rest.owner),
      });

    this.#requestQuota.adjustUsage(payer.address, 1);
    try {
      if (reading === undefined) return await route.handle(exchange);
      return await rest.owner.withTimeout(
        route.isFeed ? READ_MS.feed : READ_MS.usual,
        this.#serveAndChargeRead(route, exchange, reading),
      );
    } finally {
      this.#requestQuota.adjustUsage(payer.address, -1);
    }
  }

  /** [BUD-3] Returns the time account of a token's key, which counts as an address of its own. */
  #accountOfToken(clientKey: string): Pick<Exchange, 'address' | 'account'> {
    const account = this.#options.gateway.budget.accountOfClient(clientKey, Buffer.from(clientKey, 'hex'), true);
    return { address: clientKey, account };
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
    if (account.queuedSteps > this.#socketsMax) socket.destroy();
    if (socket.destroyed) return;

    this.#idleSockets.add(socket);
    await account.runWhenSolvent(() => account[price](account.prices.frame)).catch(() => undefined);
  }

  /** [BUD-2] Answers a query when its address can pay for it. A feed first waits for a block, and then for its turn. */
  async #serveAndChargeRead(route: Route, exchange: Exchange, reading: ReadKind = 'read'): Promise<Reply | Problem> {
    const { account } = exchange;
    const chargeLookup = () => account.runWhenSolvent(() => account.surcharge(account.prices.lookup));
    if (reading !== 'feed') await chargeLookup();

    const answer = await route.handle(exchange);
    if (isProblem(answer) && reading === 'feed') await chargeLookup();
    if (!isProblem(answer))
      account[reading === 'feed' ? 'charge' : 'surcharge'](ANSWER_PASSES * answer.body.length * account.prices.byte);
    return answer;
  }

  /** Returns the status of the answer. */
  #sendReply(
    response: ServerResponse,
    full: Reply,
    { role, isFeed }: Pick<Route, 'role' | 'isFeed'>,
    gone: Promise<void>,
    discarded: Promise<boolean> | undefined,
  ): number {
    if (response.destroyed) return full.status;
    this.#answeredSockets.add(response.req.socket);

    const memory = this.#responseMemory[role === 'read' || role === 'submit' ? 'chain' : role];
    let reply = full;
    if (!memory.hasRoom(bodySizeOf(reply))) {
      const busy = httpProblem('busy', 'too many answers are being read', { retryAfterSeconds: 1, mayBeOrdered: true });
      reply = reply.lean?.() ?? problemReply(busy, response.req.method);
    }
    void gone.then(memory.reserve(bodySizeOf(reply)));

    const writeResponse = () =>
      this.#runOrDisconnect(response, () => {
        if (this.#closing !== null) response.setHeader('connection', 'close');
        writeReply(response, reply, discarded);
      });
    if (role !== 'submit' && !isFeed) writeResponse();
    else if (this.#pendingWrites.push(writeResponse) === 1) setImmediate(() => this.#writePendingReplies());
    return reply.status;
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
function requestKindOf({ path }: Route, parameters: Exchange['path']): RequestKind | undefined {
  const kind = requestKinds.find((each) => USER_ROUTES[each]?.test(path));
  // Unlike `decodeURIComponent`, this function does not throw.
  return kind === 'value' ? kindOfQuery(querystring.unescape(parameters.get('path') ?? '')) : kind;
}

/** [BUD-7] Returns the kind of reading whose time account pays for a request. Undefined for a submission. */
function readKindOf({ method, path, isFeed }: Route, parameters: Exchange['path']): ReadKind | undefined {
  if (method === 'POST') return undefined;
  const asked = parameters.get('path') ?? path;
  if (isFeed || /^(synod|\/v1)\/outcomes$/.test(asked)) return 'feed';
  return /^synod\/(time|fate|outcome)$|^\/v1\/(fates|outcomes|bundles)\//.test(asked) ? 'fate' : 'read';
}

/** A read for something that does not exist is no failure. */
function metricResultOf({ code, status, message }: Problem, route: Route): string {
  if (code === 'app-refused' || code === 'no-outcome') return classifyAppAnswer(message);
  if (route.method === 'POST' || status >= 500 || NOT_ADMITTED.includes(status)) return code;
  // A ledger whose position is pruned or foreign can read no further.
  if ((status === 409 || status === 410) && !isExplorerRoute(route)) return code;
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
