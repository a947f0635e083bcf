// The listener: one port for members and clients, with or without TLS. After the handshake it passes members to
// peers.ts, and clients to the gateway.
//
// Anybody can reach this port, and a handshake costs the node more than it costs the caller. Members must get through
// even during a flood. So each expensive step is charged to a time account (access/budget.ts), and an incoming
// connection goes through these steps:
//   1. TCP. The socket gets a slot for its handshake, and a deadline (handshake-slots.ts).
//   2. The first bytes. They may carry a key hint, signed by a member or another known key. A member's hint moves the
//      socket to a reserved slot, and makes all further steps free.
//   3. TLS, if the first byte asks for it. The step waits until the hinted key's time account, or else the address's,
//      can pay.
//   4. The WebSocket upgrade. The URL path chooses a channel or the client API. This step is charged, but never waits,
//      because a known key may be behind the same address as a flood.
//   5. The handshake (authenticate.ts). The key that the caller claims chooses the time account to wait for. A known
//      key pays only after its proof, so nobody else can spend its share.
//   6. The proved role must fit the path. A client also needs a connection slot (client-slots.ts).
//
// A key hint only gives priority; the handshake alone authenticates. The nonces of recent hints are remembered, so a
// copied hint gives nothing.
//
// Checking a key hint costs about as much as accepting the socket. A false claim of a known key in step 5 costs the
// node at most two signature operations, which is less than the socket has cost.
//
// Example: a stranger floods the port with TLS handshakes. Its address soon owes too much, and its sockets wait at step
// 3 until they are displaced or time out. A restarted member at the same address sends its key hint, and connects
// without waiting.

import { createServer, type Server as HttpServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createTcpServer, type Socket, type Server as TcpServer } from 'node:net';
import type { Duplex } from 'node:stream';
import { createServer as createTlsServer, type Server as TlsServer } from 'node:tls';
import { type WebSocket, WebSocketServer } from 'ws';
import { KEY_HINT_MARK, keyHintPayload } from '../../client/net/key-hint.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { findVerifiedSponsor } from '../../keys/reader-pass.ts';
import { makeTlsIdentity } from '../../keys/tls-identity.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import type { RemoteEnd } from '../../protocol/wire/handshake.ts';
import type { TimeAccount, TimeBudget } from '../access/budget.ts';
import { toListenOptions } from '../config.ts';
import type { Channel } from '../ports.ts';
import { type Credentials, runHandshake, type Session, takeRekeyFrame } from './authenticate.ts';
import { attachClientSocket, type ClientSocket, type ClientSocketEvents } from './client.ts';
import { ClientSlots, type SlotClient } from './client-slots.ts';
import { type Connection, closeCode } from './connection.ts';
import type { TransportContext } from './context.ts';
import { PROXY_HEADER } from './dial.ts';
import { addressGroup, HandshakeSlots } from './handshake-slots.ts';

export interface ListenOptions {
  readonly host: string;
  /** 0: any free one, see Server.port. */
  readonly port: number;
  /** [NET-1] True if members come through a TLS proxy, so that their handshakes cannot be bound. Default: false. */
  readonly behindProxy?: boolean | undefined;
  /** PEM. Default: a newly generated key and certificate. Authentication never depends on them. */
  readonly tls?: { readonly key: string; readonly cert: string };
}

/** A replica's connection after the handshake. */
export interface InboundPeerConnection {
  readonly channel: Channel;
  readonly connection: Connection;
  /** Has the member's key from the start of the handshake. That key may no longer belong to the member. */
  readonly session: Session;
}

export interface ServerParts {
  readonly context: TransportContext;
  readonly listen: ListenOptions;
  readonly budget: TimeBudget;
  readonly credentials: () => Credentials;
  readonly onPeer: (arrival: InboundPeerConnection) => void;
  /** Absent: clients are refused. */
  readonly onClient?: (socket: ClientSocket) => ClientSocketEvents;
  readonly holdsHttpPort?: ((port: number) => boolean) | undefined;
}

/** The URL paths. Each role may use only its own. */
const paths: ReadonlyMap<string, Channel | 'client'> = new Map([
  ['/peer/vote', 'vote'],
  ['/peer/bulk', 'bulk'],
  ['/client', 'client'],
  ['/', 'client'],
]);

/** The first byte of a TLS connection (RFC 8446, section 5.1). */
const TLS_HANDSHAKE = 0x16;

interface UpgradeRequest {
  readonly socket: Socket;
  readonly path: Channel | 'client';
  readonly isBound: boolean;
}

interface Client extends SlotClient {
  readonly connection: Connection;
  /** Returns the bytes of whole frames that wait to be handled or sent. */
  waitingBytes(): number;
}

export class SocketServer {
  readonly #parts: ServerParts;
  readonly #context: TransportContext;
  /** Only this one listens. It hands each socket to one of the next two, by its first byte. */
  readonly #tcp: TcpServer;
  readonly #tls: TlsServer;
  readonly #http: HttpServer;
  readonly #keyHints: KeyHints;
  readonly #ws: WebSocketServer;
  readonly #handshakeSlots: HandshakeSlots;
  readonly #connections = new Set<Connection>();
  readonly #clientSlots: ClientSlots<Client>;
  #closing = false;
  /** Postponed handshakes. Null while handshakes run at once. */
  #postponed: (() => void)[] | null = null;

  /** Resolves when the server listens. Rejects if it cannot bind the address. */
  static async listen(parts: ServerParts): Promise<SocketServer> {
    const server = new SocketServer(parts);
    await new Promise<void>((resolve, reject) => {
      server.#tcp.once('error', reject);
      server.#tcp.listen(toListenOptions(parts.listen), () => {
        server.#tcp.off('error', reject);
        server.#tcp.on('error', (error) => parts.context.logger.error({ problem: error.message }, 'listener'));
        resolve();
      });
    });
    return server;
  }

  private constructor(parts: ServerParts) {
    this.#parts = parts;
    this.#context = parts.context;
    const { options, metrics } = parts.context;
    this.#handshakeSlots = new HandshakeSlots(options, (code) =>
      metrics.count('synod_transport_connections_refused_total', { code }),
    );
    this.#keyHints = new KeyHints((key) => parts.budget.isKnownKey(key));
    this.#clientSlots = new ClientSlots(options);

    this.#http = createServer({ maxHeaderSize: options.headerBytesMax }, sendUpgradeRequired);
    this.#tls = createTlsServer({ ...(parts.listen.tls ?? makeTlsIdentity()), minVersion: 'TLSv1.3' }, (socket) =>
      this.#http.emit('connection', socket),
    );
    this.#tcp = createTcpServer({ noDelay: true }, (socket) => this.#acceptSocket(socket));
    this.#http.on('clientError', (_error, socket) => socket.destroy());
    this.#http.on('upgrade', (request, socket, head) => this.#onUpgradeRequest(request, socket, head));

    const limits = {
      maxPayload: options.messageBytesMax,
      maxFragments: options.messageFragmentsMax,
      maxBufferedChunks: options.messageChunksMax,
      closeTimeout: options.closeMsMax,
    };
    this.#ws = new WebSocketServer({ noServer: true, perMessageDeflate: false, clientTracking: false, ...limits });
  }

  get port(): number {
    const address = this.#tcp.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  get clients(): number {
    return this.#clientSlots.all.size;
  }

  /** Called every sweepMs. */
  runPeriodicChecks(now: number): void {
    this.#handshakeSlots.closeTimedOut(now);
    for (const connection of this.#connections) connection.checkLiveness(now);
    this.#clientSlots.updateRanks(now);

    const { clientUnfinishedBytesMax, clientWaitingBytesMax } = this.#context.options;
    this.#evictOverMemoryLimit(
      ({ connection }) => connection.unfinishedBytes,
      clientUnfinishedBytesMax,
      'clients-unfinished-max',
    );
    this.#evictOverMemoryLimit((client) => client.waitingBytes(), clientWaitingBytesMax, 'clients-waiting-max');

    const { metrics } = this.#context;
    metrics.gauge('synod_transport_connections', this.#handshakeSlots.openSockets);
    metrics.gauge('synod_transport_connections_unauthenticated', this.#handshakeSlots.unauthenticated);
    metrics.gauge('synod_transport_clients', this.clients);
  }

  /** [EPO-24] Postpones the handshakes of incoming replicas until `resumeHandshakes`. */
  postponeHandshakes(): void {
    this.#postponed ??= [];
  }

  resumeHandshakes(): void {
    const postponed = this.#postponed ?? [];
    this.#postponed = null;
    for (const startHandshake of postponed) startHandshake();
  }

  /** Closes all connections, and waits at most closeMsMax. */
  async close(): Promise<void> {
    if (this.#closing) return;
    this.#closing = true;

    const closed = new Promise<void>((resolve) => this.#tcp.close(() => resolve()));
    for (const connection of this.#connections) connection.close(closeCode.goingAway, 'going-away');

    const timer = setTimeout(() => this.#handshakeSlots.destroyAll(), this.#context.options.closeMsMax);
    await closed;
    clearTimeout(timer);
  }

  /** [NET-7] Closes the clients that use most memory, until the sum of all clients is within the limit. */
  #evictOverMemoryLimit(bytesOf: (client: Client) => number, bytesMax: number, code: string): void {
    const clients = [...this.#clientSlots.all];
    let bytes = clients.reduce((sum, client) => sum + bytesOf(client), 0);
    if (bytes <= bytesMax) return;

    for (const client of clients.sort((a, b) => bytesOf(b) - bytesOf(a))) {
      if (bytes <= bytesMax) return;
      bytes -= bytesOf(client);
      client.connection.terminate(code);
    }
  }

  #acceptSocket(socket: Socket): void {
    const { context, credentials, budget } = this.#parts;
    socket.on('error', () => socket.destroy());
    this.#handshakeSlots.add(socket, context.now());

    socket.once('data', (first: Buffer) => {
      socket.pause().unshift(first);
      const caller = this.#keyHints.identifyCaller(first, credentials(), context.now());
      if (caller?.member !== undefined) this.#handshakeSlots.reserveMemberSlot(socket, caller.member);

      const account = caller === null ? this.#accountOf(socket, 'strangers') : budget.accountOfClient('', caller.key);
      if (first[0] === TLS_HANDSHAKE)
        return this.#chargeThenRun(socket, account, budget.prices.tls, () => this.#tls.emit('connection', socket));

      this.#http.emit('connection', socket);
      socket.resume();
    });
  }

  #accountOf(socket: Socket, purpose: 'handshakes' | 'strangers'): TimeAccount {
    return this.#parts.budget.accountOfAddress(addressGroup(socket.remoteAddress) ?? '', purpose);
  }

  /**
   * [BUD-2] Takes a step of a handshake when the time account can pay for it.
   * A member that has sent its key hint pays nothing.
   */
  #chargeThenRun(socket: Socket, account: TimeAccount, micros: number, step: () => void): void {
    if (this.#handshakeSlots.hasReservedSlot(socket)) return step();
    const chargeAndRun = () => {
      if (socket.destroyed) return;
      account.surcharge(micros);
      step();
    };
    if (!account.deferIfOverdrawn(chargeAndRun)) chargeAndRun();
  }

  #onUpgradeRequest(request: IncomingMessage, stream: Duplex, head: Buffer): void {
    stream.on('error', () => stream.destroy());

    // This is the socket that the HTTP server accepted: a net.Socket, or the TLSSocket over it.
    const socket = request.socket;
    const [pathname = '', query = ''] = (request.url ?? '').split('?', 2);
    const path = paths.get(pathname);
    // [AUTH-18] With this query, a command asks whether the server at that HTTP port is this node.
    const httpPort = /^holds=(\d+)$/.exec(query)?.[1];
    const lacksPort = httpPort !== undefined && !this.#parts.holdsHttpPort?.(Number(httpPort));
    if (path === undefined || this.#closing || lacksPort) {
      stream.end(
        `HTTP/1.1 ${path === undefined ? '404 Not Found' : '503 Service Unavailable'}\r\nConnection: close\r\n\r\n`,
      );
      stream.once('finish', () => stream.destroy());
      return;
    }

    const { listen, budget } = this.#parts;
    const isProxied = listen.behindProxy === true && (PROXY_HEADER in request.headers || !('encrypted' in socket));
    const call = { socket, path, isBound: path === 'client' ? 'encrypted' in socket : !isProxied };
    this.#chargeThenRun(socket, this.#accountOf(socket, 'handshakes'), budget.prices.upgrade, () =>
      this.#ws.handleUpgrade(request, stream, head, (ws) => this.#onWebSocketOpen(ws, call)),
    );
  }

  #onWebSocketOpen(ws: WebSocket, call: UpgradeRequest): void {
    const { socket, path } = call;
    const { context } = this.#parts;
    const connection = context.createConnection({ ws, socket, traffic: path });
    this.#connections.add(connection);
    ws.once('close', () => this.#connections.delete(connection));

    const { unauthenticatedMax } = context.options;
    if (this.#postponed === null || this.#postponed.length >= unauthenticatedMax || path === 'client')
      return this.#startHandshake(connection, call);

    connection.pauseReading('owner');
    this.#postponed.push(() => {
      this.#startHandshake(connection, call);
      connection.resumeReading('owner');
    });
  }

  #startHandshake(connection: Connection, { socket, path, isBound }: UpgradeRequest): void {
    const { context, credentials, budget } = this.#parts;
    if (!connection.isOpen) return;

    runHandshake({
      connection,
      credentials: credentials(),
      side: 'responder',
      expected: null,
      isBound,
      // Anybody can claim a known key, so that key pays only once it is proved.
      whenAdmitted: (key, proceed) => {
        if (budget.isKnownKey(key))
          return this.#chargeThenRun(socket, budget.accountOfClient(connection.host, key), 0, proceed);
        this.#chargeThenRun(socket, this.#accountOf(socket, 'strangers'), budget.prices.handshake, proceed);
      },
      onAuthenticated: (peer, session) => {
        if (budget.isKnownKey(peer.key) && !this.#handshakeSlots.hasReservedSlot(socket))
          budget.accountOfClient(connection.host, peer.key).surcharge(budget.prices.upgrade + budget.prices.handshake);
        this.#onAuthenticated(connection, peer, session, path);
        if (connection.isOpen) this.#handshakeSlots.releaseSlot(socket);
      },
      onRefused: (code) =>
        code === 'peer: packet-test' || context.reportRefusedHandshake(code, connection.address, 'in'),
    });
  }

  #onAuthenticated(connection: Connection, peer: RemoteEnd, session: Session, path: Channel | 'client'): void {
    const { role } = peer;
    if (role === 'replica' && path !== 'client') {
      this.#parts.onPeer({ channel: path, connection, session });
      return;
    }

    if (role === 'client' && path === 'client') {
      this.#admitClient(connection, peer, session);
      return;
    }

    connection.close(closeCode.handshake, 'role-path');
    this.#context.reportRefusedHandshake('role-path', connection.address, 'in');
  }

  /** [AUTH-12] Returns the key whose rights and budget a client uses: its own, or that of its sponsor. */
  #resolveReaderKey({ key, passes }: RemoteEnd, host: string): Bytes {
    const { credentials, budget } = this.#parts;
    if (passes === undefined || budget.isKnownKey(key)) return key;
    budget.accountOfAddress(host, 'strangers').surcharge(budget.prices.key + budget.prices.frame);
    return findVerifiedSponsor(credentials(), key, passes, (each) => budget.isKnownKey(each)) ?? key;
  }

  #admitClient(connection: Connection, peer: RemoteEnd, session: Session): void {
    const readsAs = this.#resolveReaderKey(peer, connection.host);
    const { onClient, context, credentials, budget } = this.#parts;

    let events: ClientSocketEvents | undefined;
    const isNamed = budget.isNamedInConfig(budget.payerOf(peer.key, readsAs));
    const isGrantValid = () => budget.isKnownKey(budget.payerOf(peer.key, readsAs));
    const client = {
      connection,
      host: connection.host,
      isNamed,
      grant: isGrantValid() ? { key: Buffer.from(readsAs).toString('hex'), isValid: isGrantValid } : undefined,
      since: context.now(),
      servedCount: () => events?.servedCount ?? 0,
      waitingBytes: () => connection.bufferedBytes + (events?.queuedBytes ?? 0),
    };

    const evictee = onClient === undefined ? client : this.#clientSlots.add(client);
    if (evictee !== null) context.metrics.count('synod_transport_connections_refused_total', { code: 'clients-max' });
    if (onClient === undefined || evictee === client) return connection.close(closeCode.overloaded, 'clients-max');
    evictee?.connection.terminate('clients-max');

    events = attachClientSocket({
      connection,
      peer,
      readsAs,
      bufferedBytesMax: context.options.client.socketBytesMax,
      takePendingRekey: () => takeRekeyFrame(session, credentials()),
      onClient,
      onClose: () => this.#clientSlots.delete(client),
    });
  }
}

function sendUpgradeRequired(_request: IncomingMessage, response: ServerResponse): void {
  const body = 'Upgrade Required\n';
  response.writeHead(426, { connection: 'close', upgrade: 'websocket', 'content-length': body.length });
  response.end(body);
}

// ---- the key hint in the first bytes of a connection (client/net/key-hint.ts) ---------------------------------------

/** Key, nonce and signature: 128 bytes in base64url. */
const KEY_HINT_LETTERS = 171;
/** An honest member dials two channels, with pauses. Beyond this it waits like a stranger. */
const KEY_HINTS_PER_SECOND_MAX = 16;
const NONCES_MAX = 4096;

export class KeyHints {
  readonly #isKnownKey: (key: Bytes) => boolean;
  readonly #nonces = new BoundedCache<true>(NONCES_MAX);
  /** By key in hex, in `#second`. */
  readonly #counts = new Map<string, number>();
  #second = 0;

  /** `isKnown` is true for the keys that may send a key hint, besides those of members. */
  constructor(isKnown: (key: Bytes) => boolean = () => false) {
    this.#isKnownKey = isKnown;
  }

  /**
   * [NET-3] Returns the key whose fresh key hint is in these bytes, and its member's name, or null.
   * Checks one signature at most.
   */
  identifyCaller(
    first: Buffer,
    { crypto, chainId, key, members }: Pick<Credentials, 'crypto' | 'chainId' | 'key' | 'members'>,
    now: number,
  ): { key: Bytes; member: string | undefined } | null {
    const at = first.indexOf(KEY_HINT_MARK) + KEY_HINT_MARK.length;
    if (at < KEY_HINT_MARK.length) return null;

    const keyHint = Buffer.from(first.toString('latin1', at, at + KEY_HINT_LETTERS), 'base64url');
    const sender = keyHint.subarray(0, 32);
    const nonce = keyHint.subarray(32, 64);
    const signature = keyHint.subarray(64);
    if (signature.length !== 64 || this.#nonces.get(toHex(nonce))) return null;

    const member = members().find(({ publicKey }) => equalBytes(publicKey, sender))?.name;
    if (member === undefined && !this.#isKnownKey(sender)) return null;

    const second = Math.floor(now / 1_000);
    if (second !== this.#second) this.#counts.clear();
    this.#second = second;
    const count = this.#counts.get(toHex(sender)) ?? 0;
    if (count >= KEY_HINTS_PER_SECOND_MAX) return null;

    if (!crypto.verify(sender, frameSigningBytes(chainId, 'hello', keyHintPayload(key, nonce)), signature)) return null;
    this.#nonces.set(toHex(nonce), true);
    this.#counts.set(toHex(sender), count + 1);
    return { key: sender, member };
  }
}
