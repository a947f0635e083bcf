// The transport: authenticated WebSocket connections to the other members, and one port on which members and clients
// arrive. This file is the `PeerTransport` (ports.ts) that the replica's loop sends through. It knows members and
// frames, and nothing of consensus.
//
// Each peer has two channels, `vote` and `bulk`, on separate TCP connections. So a block never delays a vote, in our
// queues or in the kernel's. A peer counts as connected while its vote channel is up.
//
// The contract with the replica:
//   - A frame is delivered only from a connection that has proved the member's key. It comes with the epoch in which
//     it was sent, and a member of another history is not connected.
//   - Delivery is at most once, and in order within a channel. `send` never blocks: without a connection or room,
//     frames are dropped. The core is notified of every new vote channel, and then retransmits what matters.
//   - If the replica cannot take a peer's frames, the channel is not read, and the frames wait at the sender.
//   - A peer that breaks the protocol is refused for a time that doubles with each offence (`Penalty`).
//
// The transport outlives an epoch change. `enterEpoch` renumbers the peers and keeps their connections.
// Handshakes with new members wait for `applyPeerChanges`, so that they do not delay the first block of the epoch.
//
// Example: node-2 loses power. Its vote channel answers no ping for six seconds and is closed, and the core gets
// `onDisconnected`. The bulk channel is probed at once, and closed too. Both channels dial with growing pauses until
// node-2 is back.
//
// The files of this folder:
//   server.ts           accepts connections; handshake-slots.ts and client-slots.ts decide who stays
//                       (connections-by-address.ts)
//   dial.ts             opens a connection; failure.ts finds out why that fails
//   authenticate.ts     runs the handshake on either side; processes.ts notices two processes with one key
//   connection.ts       one WebSocket with its limits and pings (frame-meter.ts, options.ts)
//   peer-connection.ts  one channel to one peer, across reconnections
//   client.ts           a client's connection, as the gateway gets it
//   context.ts          what all these parts share, with log.ts and traffic-counters.ts
//   acceptors.ts and minor-gc.ts work around Node, for the HTTP API and for streams of blocks

import { randomBytes } from 'node:crypto';
import { backoffMs } from '../../client/net/backoff.ts';
import { isProxied } from '../../client/net/tls.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { printable } from '../../protocol/base/printable.ts';
import type { Member, ReplicaId } from '../../protocol/base/types.ts';
import type { EpochId } from '../../protocol/epoch/history.ts';
import { TimeBudget } from '../access/budget.ts';
import type { Duplicate } from '../inspect/why/duplicates.ts';
import type { Report } from '../inspect/why/schema.ts';
import type { Channel, Logger, Meter, PeerEvents, PeerTransport } from '../ports.ts';
import type { Credentials } from './authenticate.ts';
import type { ClientSocket, ClientSocketEvents } from './client.ts';
import { type Connection, closeCode } from './connection.ts';
import { TransportContext } from './context.ts';
import type { DialTls } from './dial.ts';
import { FailureDiagnoser } from './failure.ts';
import { channels, defaultOptions, type TransportOptions } from './options.ts';
import { type ConnectionEnds, PeerConnection } from './peer-connection.ts';
import { createStampedNonceSource, ProcessTracker } from './processes.ts';
import { type InboundPeerConnection, type ListenOptions, SocketServer } from './server.ts';

export interface PenaltyLimits {
  readonly punishMsMin: number;
  readonly punishMsMax: number;
  readonly punishForgetMs: number;
}

/**
 * Computes how long to refuse a peer that broke the protocol. A penalty expires, because the operator may have repaired
 * the peer. It grows with each further offence.
 */
export class Penalty {
  readonly #limits: PenaltyLimits;
  #strikes = 0;
  #until = Number.NEGATIVE_INFINITY;

  constructor(limits: PenaltyLimits) {
    this.#limits = limits;
  }

  /** Records an offence. Returns how many milliseconds from now the peer is refused. */
  recordOffence(now: number): number {
    const { punishMsMin, punishMsMax, punishForgetMs } = this.#limits;
    if (now - this.#until > punishForgetMs) this.#strikes = 0;
    // Frames that were in flight at the first offence do not count as new offences.
    if (now < this.#until) return this.#until - now;

    const length = backoffMs({ firstMs: punishMsMin, maxMs: punishMsMax }, this.#strikes);
    this.#strikes += 1;
    this.#until = now + length;
    return length;
  }

  /** Returns how many more milliseconds the peer is refused, or 0. */
  remainingMs(now: number): number {
    return Math.max(0, this.#until - now);
  }
}

/** The settings for one epoch. */
export interface TransportEpoch {
  /** Null for an observer, which has no peers and serves only clients. */
  readonly self: ReplicaId | null;
  readonly credentials: Omit<Credentials, 'newNonce'>;
  /** The ws:// or wss:// addresses of the other members. A member without one must dial this replica. */
  readonly peers: ReadonlyMap<ReplicaId, string>;
}

export interface TransportConfig extends TransportEpoch {
  readonly listen: ListenOptions;
  readonly tls?: DialTls;
  /** Pays for the handshakes of strangers. Default: a budget of the transport's own. */
  readonly budget?: TimeBudget;
  readonly events: PeerEvents;
  /** A client has proved its key. Absent: clients are refused. */
  readonly onClient?: (socket: ClientSocket) => ClientSocketEvents;
  /** True if this node's HTTP API listens on the port. Absent: it listens on none. */
  readonly holdsHttpPort?: (port: number) => boolean;
  /**
   * [SHARE-2] While this returns true, the peer's channel is not read.
   * For the vote channel, its new connections are refused too.
   */
  readonly isOverloaded: (peer: ReplicaId, channel: Channel) => boolean;
  readonly meter: Meter;
  readonly logger: Logger;
  readonly options?: Partial<TransportOptions>;
  /** A monotonic clock, in milliseconds. Default: performance.now. */
  readonly now?: () => number;
  /** Returns a number in [0, 1), for jitter and ping payloads. Default: the system's random source. */
  readonly random?: () => number;
}

interface Peer {
  /** The peer's number and key in the current epoch. */
  id: ReplicaId;
  key: Bytes;
  readonly name: string;
  readonly url: string | undefined;
  readonly connections: Readonly<Record<Channel, PeerConnection>>;
  readonly failure: FailureDiagnoser;
  /** Belongs to the key: a new key starts without a penalty. */
  penalty: Penalty;
  processes: ProcessTracker;
  /** The addresses of processes that share the key, as of the last sweep. */
  duplicates: readonly string[];
}

export class Transport implements PeerTransport {
  /** [REC-23] True once a recovery is known that this node has not accepted. That explains every missing peer. */
  lacksRecovery = false;
  readonly #config: TransportConfig;
  readonly #context: TransportContext;
  readonly #nonce = createStampedNonceSource();
  readonly #peers = new Map<ReplicaId, Peer>();
  /** [EPO-24] Peers that joined or left at the last switch, until `applyPeerChanges` handles them. */
  #joinedPeers: readonly Peer[] = [];
  #removedPeers: readonly Peer[] = [];
  #credentials: Credentials;
  #server: SocketServer | undefined;
  #peerChangeTimer: NodeJS.Timeout | undefined;
  #sweepTimer: NodeJS.Timeout | undefined;
  #closed = false;

  /** Listens and begins to dial. Rejects if the port is unavailable. */
  static async open(config: TransportConfig): Promise<Transport> {
    const transport = new Transport(config);
    await transport.#listenAndDial();
    return transport;
  }

  private constructor(config: TransportConfig) {
    this.#config = config;
    const { meter, logger, now = () => performance.now(), random = systemRandom } = config;
    this.#context = new TransportContext({
      options: { ...defaultOptions, ...config.options },
      meter,
      logger,
      now,
      random,
    });
    this.#credentials = this.#credentialsOf(config);
    this.#fillPeerTable(config, [], true);
  }

  /** The port it listens on. */
  get port(): number {
    return this.#server?.port ?? 0;
  }

  send(to: ReplicaId, frame: Bytes, channel: Channel): void {
    const peer = this.#peers.get(to);
    if (peer !== undefined) peer.connections[channel].send(frame);
  }

  /** Sends the same bytes to every peer. The frame is not copied, because its WebSocket mask is zero (dial.ts). */
  broadcast(frame: Bytes, channel: Channel): void {
    for (const peer of this.#peers.values()) peer.connections[channel].send(frame);
  }

  banPeer(id: ReplicaId, code: string, isSigned = true): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;

    // Behind a proxy, somebody else may have put unsigned bytes into the connection, so only reconnect [NET-2].
    const mayBeInjected =
      !isSigned && (this.#config.listen.behindProxy === true || (peer.url !== undefined && isProxied(peer.url)));
    if (mayBeInjected) {
      for (const channel of channels) peer.connections[channel].disconnectAndRedial(closeCode.protocol, code);
      return;
    }

    const forMs = peer.penalty.recordOffence(this.#context.now());
    this.#context.metrics.count('synod_transport_punished_total', { peer: peer.name });
    this.#context.logger.warn({ peer: peer.name, code: printable(code), forMs }, 'peer punished');

    // Send the code, so that the peer's operator finds it in their log.
    for (const channel of channels) peer.connections[channel].disconnectAndRedial(closeCode.punished, code);
  }

  duplicateProcesses(): Duplicate[] {
    return [...this.#peers.values()]
      .filter(({ duplicates }) => duplicates.length > 0)
      .map(({ id, duplicates }) => ({ replica: id, addresses: [...duplicates] }));
  }

  connectionFailures(): NonNullable<Report['failures']> {
    return [...this.#peers.values()].flatMap(({ id, failure: { reason } }) =>
      reason ? { replica: id, ...reason } : [],
    );
  }

  /** Returns all bytes ever sent to peers, and the shortest queue to any answering peer in ms, or 0 without one. */
  outboundStats(): { readonly bytes: number; readonly queueMs: number } {
    const { vote, bulk } = this.#context.metrics.frames;
    const queues = [...this.#peers.values()].flatMap(({ connections }) => connections.bulk.queueMs ?? []);
    return { bytes: vote.bytesOutTotal + bulk.bytesOutTotal, queueMs: queues.length > 0 ? Math.min(...queues) : 0 };
  }

  connectedPeers(): readonly ReplicaId[] {
    return [...this.#peers.values()].filter((peer) => peer.connections.vote.isUp).map((peer) => peer.id);
  }

  /**
   * [EPO-22] [EPO-23] Enters the next epoch. Members with unchanged addresses keep their connections under their new
   * numbers. New keys are proved on those connections. Former members are ignored from now on.
   * [EPO-24] New members wait for `applyPeerChanges`.
   */
  enterEpoch(epoch: TransportEpoch): void {
    if (this.#closed) return;

    const stillJoining = this.#joinedPeers;
    this.#disconnectRemovedPeers();
    const isSameKey = equalBytes(this.#credentials.key, epoch.credentials.key);
    this.#credentials = this.#credentialsOf(epoch);

    const before = [...this.#peers.values()];
    this.#peers.clear();
    const retainedPeers = this.#fillPeerTable(epoch, before, isSameKey);
    this.#removedPeers = before.filter((peer) => !retainedPeers.has(peer));
    for (const { connections } of this.#removedPeers)
      for (const channel of channels) connections[channel].markPeerRemoved();
    this.#joinedPeers = [...this.#peers.values()].filter(
      (peer) => !retainedPeers.has(peer) || stillJoining.includes(peer),
    );
    clearTimeout(this.#peerChangeTimer);

    // If a member's address has changed, connect now, because a quorum may need that member.
    const hasMemberMoved = this.#joinedPeers.some(({ name }) => before.some((peer) => peer.name === name));
    if (hasMemberMoved) return this.applyPeerChanges();

    this.#server?.postponeHandshakes();
    // Incoming connections would time out if they waited longer.
    this.#peerChangeTimer = setTimeout(() => this.applyPeerChanges(), this.#context.options.handshakeMsMax / 2);
  }

  /** [EPO-24] Connects to the members that joined at the last switch, and disconnects those that left. */
  applyPeerChanges(): void {
    clearTimeout(this.#peerChangeTimer);
    if (this.#closed) return;
    this.#disconnectRemovedPeers();

    const joinedPeers = this.#joinedPeers;
    this.#joinedPeers = [];
    for (const { connections } of joinedPeers) for (const channel of channels) connections[channel].startDialling();
    this.#server?.resumeHandshakes();
  }

  #disconnectRemovedPeers(): void {
    for (const { connections } of this.#removedPeers)
      for (const channel of channels) connections[channel].close(closeCode.handshake, 'not-a-peer');
    this.#removedPeers = [];
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;

    clearInterval(this.#sweepTimer);
    clearTimeout(this.#peerChangeTimer);

    this.#disconnectRemovedPeers();
    for (const peer of this.#peers.values()) for (const channel of channels) peer.connections[channel].close();
    await this.#server?.close();
    this.#context.metrics.flush();
  }

  async #listenAndDial(): Promise<void> {
    const { listen, onClient, holdsHttpPort, budget = new TimeBudget({ isBusy: () => false }) } = this.#config;
    this.#server = await SocketServer.listen({
      context: this.#context,
      listen,
      budget,
      holdsHttpPort,
      credentials: () => this.#credentials,
      onPeer: (arrival) => this.#onInboundConnection(arrival),
      ...(onClient === undefined ? {} : { onClient }),
    });

    this.#sweepTimer = setInterval(() => this.#runPeriodicChecks(), this.#context.options.sweepMs);
    for (const peer of this.#peers.values()) for (const channel of channels) peer.connections[channel].startDialling();
  }

  /** Fills the table of peers for an epoch. Returns the peers of `before` that keep their connections. */
  #fillPeerTable(
    { self, credentials, peers }: TransportEpoch,
    before: readonly Peer[],
    isSameKey: boolean,
  ): ReadonlySet<Peer> {
    const retainedPeers = new Set<Peer>();
    if (self === null) return retainedPeers;
    for (const member of credentials.members()) {
      const { id, name, publicKey } = member;
      if (id === self) continue;

      const ends = { self, peer: id };
      const url = peers.get(id);
      const known = before.find((peer) => peer.name === name && peer.url === url);
      this.#peers.set(id, known ?? this.#createPeer(ends, member, url));
      if (known === undefined) continue;

      const hasKeyChanged = !isSameKey || !equalBytes(known.key, publicKey);
      if (!equalBytes(known.key, publicKey)) Object.assign(known, this.#freshKeyState());
      known.id = id;
      known.key = publicKey;
      for (const channel of channels) known.connections[channel].enterEpoch(ends, publicKey, hasKeyChanged);
      retainedPeers.add(known);
    }
    return retainedPeers;
  }

  #createPeer(ends: ConnectionEnds, { name, publicKey: key }: Member, url: string | undefined): Peer {
    const { events, isOverloaded, tls = {} } = this.#config;
    const common = {
      context: this.#context,
      ends,
      name,
      recordPeerProcess: (connection: Connection) => peer.processes.recordSighting(connection, this.#context.now()),
      key,
      url,
      tls,
      credentials: () => this.#credentials,
      banRemainingMs: () => peer.penalty.remainingMs(this.#context.now()),
      onFrame: (bytes: Bytes, key?: Bytes, sentIn?: EpochId) => events.onFrame(peer.id, bytes, key, sentIn),
      onOtherHistory: () => failure.recordOtherHistory(),
      onSlowFrame: () => events.onSlowFrame?.(peer.id),
      isOverloaded: (channel: Channel) => isOverloaded(peer.id, channel),
    };

    const vote = new PeerConnection({
      ...common,
      channel: 'vote',
      shouldQueueWhileDown: () => false,
      onDialFailed: (problem) => failure.recordDialResult(problem),
      onConnected: () => {
        failure.recordDialResult(null);
        this.#context.logger.info({ peer: name }, 'peer connected');
        events.onConnected(peer.id);
      },
      onDisconnected: (code) => {
        this.#context.metrics.count('synod_transport_disconnects_total', { peer: name });
        if (code === 'peer: going-away') this.#context.metrics.count('synod_transport_shutdowns_total');
        this.#context.logger.info({ peer: name, code: printable(code) }, 'peer disconnected');

        bulk.dropQueuedFrames();
        // Probe the bulk channel: the same cause has often broken it too, unnoticed by either side [LIVE-2].
        bulk.probeLiveness();

        // Another peer may have this number by now.
        if (this.#peers.get(peer.id) === peer) events.onDisconnected(peer.id);
      },
    });

    const bulk = new PeerConnection({
      ...common,
      channel: 'bulk',
      // The peer is connected, so this channel should follow soon.
      shouldQueueWhileDown: () => vote.isUp,
      onDialFailed: (problem) => vote.isUp && failure.recordDialResult(problem),
      onConnected: () => vote.isUp && failure.recordDialResult(null),
      onDisconnected: () => vote.probeLiveness(),
    });

    const failure: FailureDiagnoser = new FailureDiagnoser(this.#context, name, () => bulk.probeLargePacketLoss());
    const peer: Peer = {
      id: ends.peer,
      key,
      name,
      url,
      connections: { vote, bulk },
      failure,
      ...this.#freshKeyState(),
    };
    return peer;
  }

  #credentialsOf({ credentials }: TransportEpoch): Credentials {
    const onPeerIdentified: Credentials['onPeerIdentified'] = (end) =>
      end.role === 'replica' && this.#findPeerByKey(end.key)?.failure.recordPeerBuild(end);
    return { ...credentials, newNonce: this.#nonce, onPeerIdentified };
  }

  #findPeerByKey(key: Bytes): Peer | undefined {
    return [...this.#peers.values()].find((peer) => equalBytes(peer.key, key));
  }

  #updateFailureReason({ url, failure, connections: { vote, bulk } }: Peer, now: number): void {
    const addressProblem = url === undefined && !vote.isUp ? 'no-address' : null;
    const known = this.lacksRecovery ? 'recovery-unknown' : addressProblem;
    failure.updateReason(now, known, vote.isUp && (vote.isSilent(now) || bulk.isSilent(now)));
  }

  #freshKeyState(): Pick<Peer, 'penalty' | 'processes' | 'duplicates'> {
    return { penalty: new Penalty(this.#context.options), processes: new ProcessTracker(), duplicates: [] };
  }

  #reportDuplicateProcesses(peer: Peer, now: number): void {
    const addresses = peer.processes.findConcurrentAddresses(now);
    if (addresses.length > 0 && peer.duplicates.length === 0)
      this.#context.logger.error(
        { peer: peer.name, code: 'duplicate-process', addresses },
        'two processes use one key',
      );
    peer.duplicates = addresses;
    this.#context.metrics.gauge('synod_peer_duplicate', Number(addresses.length > 0), { peer: peer.name });
  }

  #onInboundConnection({ channel, connection, session }: InboundPeerConnection): void {
    const peer = this.#findPeerByKey(session.keys.peer.key);
    if (peer === undefined) {
      connection.close(closeCode.handshake, 'not-a-peer');
      return;
    }
    peer.connections[channel].onInboundConnection(connection, session);
  }

  #runPeriodicChecks(): void {
    const { metrics, now } = this.#context;
    const time = now();
    this.#server?.runPeriodicChecks(time);
    for (const peer of this.#peers.values())
      for (const channel of channels) peer.connections[channel].checkLiveness(time);

    for (const peer of this.#peers.values()) this.#reportDuplicateProcesses(peer, time);
    for (const peer of this.#peers.values()) this.#updateFailureReason(peer, time);

    metrics.gauge('synod_transport_peers_connected', this.connectedPeers().length);
    for (const { name, connections } of this.#peers.values()) {
      for (const channel of channels) {
        const labels = { peer: name, channel };
        metrics.gauge('synod_transport_queue_frames', connections[channel].queuedFrames, labels);
        metrics.gauge('synod_transport_queue_bytes', connections[channel].queuedBytes, labels);
      }
    }

    metrics.flush();
  }
}

const systemRandom = (): number => randomBytes(6).readUIntBE(0, 6) / 2 ** 48;
