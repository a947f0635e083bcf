// The network between the replicas. Each direction between two nodes is a link of its own. A link can delay, lose,
// duplicate, corrupt and hold messages, and keeps their order only on request. Corruption flips a bit of the encoded
// frame, which then goes through the real decoder. A host's uplink may have a limited rate (uplink.ts).
//
// `faults` sets the behaviour of all links, and the injector adds a `Weather` to single links. A cut is checked when a
// message arrives, so it also destroys the messages in flight. Each link has its own random stream, so a fault on one
// link changes no draw on another.

import type { Bytes } from '../../../crypto/bytes.ts';
import { type Channel, channelOf } from '../../../daemon/loop/kinds.ts';
import { SLOW_FRAME_MS } from '../../../protocol/base/bounds.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { ReplicaMessage, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import { Random, STREAM, seedOf } from '../random.ts';
import type { EventQueue } from './timeline.ts';
import { Uplink, wireBytes } from './uplink.ts';

/** The behaviour of every link. Faults of single links add to it. */
export interface Faults {
  /** Message delay in milliseconds, at least 1. */
  readonly delayMs: readonly [number, number];
  readonly loss: number;
  readonly repeat: number;
  /** How long a synced write takes, in milliseconds; the log and the guard each draw their own. */
  readonly writeMs: readonly [number, number];
  /** Whether each link keeps its order. Default: no. */
  readonly inOrder?: boolean;
}
export const calm: Faults = { delayMs: [1, 5], loss: 0, repeat: 0, writeMs: [1, 3] };

/** Lets a test drop, alter or duplicate a replica's messages. */
export type Tamper = (from: ReplicaId, to: ReplicaId, message: ReplicaMessage) => ReplicaMessage | null;

/** The combined effect of all faults on one direction of a link. */
export interface Weather {
  readonly cut: boolean;
  /** Messages are held until the fault ends. */
  readonly clogged: boolean;
  readonly loss: number;
  readonly repeat: number;
  /** The share of messages that get one bit flipped. */
  readonly corrupt: number;
  /** The mean of an additional exponential delay; 0: none. */
  readonly delayMs: number;
  readonly reorder: boolean;
  /** A message that is much larger than a vote is lost, as on a path with a wrong MTU. */
  readonly narrow: boolean;
}
export const fair: Weather = {
  cut: false,
  clogged: false,
  loss: 0,
  repeat: 0,
  corrupt: 0,
  delayMs: 0,
  reorder: false,
  narrow: false,
};

/** Messages in flight per link. Further messages are lost, as from a full send queue. */
export const CONNECTION_MESSAGES_MAX = 4096;

/** The largest payload that passes a narrow path: a vote or a status does, a header does not. */
const NARROW_BYTES_MAX = 200;

interface SimConnection {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly random: Random;
  weather: Weather;
  held: SignedMessage<ReplicaMessage>[];
  /** Messages in flight or held. */
  count: number;
  /** The arrival time of the last message. If the link keeps its order, the next one arrives no earlier. */
  lastAt: number;
  /** Until this time a message that a fault has delayed holds up all later ones. */
  blockedUntil: number;
  /** Like `lastAt`, for each channel. Behind a limited uplink, a channel keeps its order. */
  readonly channels: Record<Channel, { lastAt: number }>;
}

export interface Receiver {
  arrive(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void;
  arriveBytes(from: ReplicaId, to: ReplicaId, bytes: Bytes): void;
  /** [CFT-S-5] A slow frame is still arriving. */
  arrivePartly?(from: ReplicaId, to: ReplicaId): void;
  frameOf(signed: SignedMessage<ReplicaMessage>): Bytes;
  isUp(id: ReplicaId): boolean;
}

/** Sees frames, and changes none. */
export interface NetworkTap {
  /** A replica has sent the frame. Injected frames do not count. */
  sent?(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void;
  /** The frame is about to arrive, possibly with a flipped bit. */
  arrived?(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>, isIntact: boolean): void;
}

export class SimNetwork {
  faults: Faults = calm;
  /** The time from one node to another, in whole ms. `faults.delayMs` adds to it. */
  distanceMs: (from: number, to: number) => number = () => 0;
  /** Sets of replicas that reach each other. Null if there is no partition. */
  partition: readonly (readonly number[])[] | null = null;
  /** Messages that were sent, repeated ones included. */
  messages = 0;
  /** Lost because a link was full. */
  overflowed = 0;
  /** If set, receives each departing message with its delay. */
  watch: ((from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>, ms: number) => void) | null = null;
  readonly taps: NetworkTap[] = [];
  /** If set, returns true for each frame that an adversary takes off the network. It may `carry` the frame later. */
  intercepts: ((from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>) => boolean) | null = null;
  /** By node number. */
  readonly uplinks: readonly Uplink[];
  readonly #timeline: EventQueue;
  readonly #connections: readonly (readonly SimConnection[])[];
  readonly #receiver: Receiver;

  constructor({ n, seed, timeline, receiver }: { n: number; seed: number; timeline: EventQueue; receiver: Receiver }) {
    this.#timeline = timeline;
    this.#receiver = receiver;
    const ids = Array.from({ length: n }, (_, id) => id as ReplicaId); // indices in the member list
    this.uplinks = ids.map(() => new Uplink(timeline));
    this.#connections = ids.map((from) =>
      ids.map((to) => ({
        from,
        to,
        // Separate random numbers: removing a fault on one link changes no draw on another.
        random: new Random(seedOf(seed, STREAM.links, from, to)),
        weather: fair,
        held: [],
        count: 0,
        lastAt: 0,
        blockedUntil: 0,
        channels: { vote: { lastAt: 0 }, bulk: { lastAt: 0 } },
      })),
    );
  }

  /** The longest round trip between two nodes, without queues and weather. */
  get longestTripMs(): number {
    return this.longestTripMsAmong([...this.#connections.keys()]);
  }

  /** Returns the longest round trip between two of these nodes, without queues and weather. */
  longestTripMsAmong(nodes: readonly number[]): number {
    const delays = this.#linksAmong(nodes).map(({ from, to }) => this.distanceMs(from, to));
    return 2 * (Math.max(0, ...delays) + this.faults.delayMs[1]);
  }

  /** Returns the largest mean delay that the weather adds to a link between two of these nodes; 0 if it adds none. */
  slowestDelayMs(nodes: readonly number[]): number {
    return Math.max(0, ...this.#linksAmong(nodes).map(({ weather }) => weather.delayMs));
  }

  /** True if a link between two of these nodes is no longer slow, but a delayed message still holds it up. */
  isDraining(nodes: readonly number[]): boolean {
    const { now } = this.#timeline;
    return this.#linksAmong(nodes).some(({ weather, blockedUntil }) => weather.delayMs === 0 && now < blockedUntil);
  }

  /** Until this time a message that a fault has delayed holds up some link. */
  get blockedUntil(): number {
    return Math.max(...this.#connections.flat().map(({ blockedUntil }) => blockedUntil));
  }

  #linksAmong(nodes: readonly number[]): SimConnection[] {
    return nodes.flatMap((from) => nodes.filter((to) => to !== from).map((to) => this.#connections[from]![to]!));
  }

  /** Returns a line for each uplink, with its meter. */
  describeUplinks(): string[] {
    return this.uplinks.map((uplink, id) => `uplink of node-${id}: ${uplink.describe()}`);
  }

  /** Sets a link's faults. If it is no longer clogged, sends the held messages. */
  setWeather(from: number, to: number, weather: Weather): void {
    const connection = this.#connections[from]![to]!;
    connection.weather = weather;
    if (weather.clogged || connection.held.length === 0) return;
    const held = connection.held;
    connection.held = [];
    connection.count -= held.length;
    for (const signed of held) this.#carry(connection, signed);
  }

  /** Drops the messages that wait in the sockets between two hosts. */
  close(a: number, b: number): void {
    for (const connection of [this.#connections[a]![b]!, this.#connections[b]![a]!])
      for (const channel of Object.values(connection.channels))
        connection.count -= this.uplinks[connection.from]!.close(channel);
  }

  /** True if a fault cuts either direction, so that a connection cannot last. */
  isSevered(a: number, b: number): boolean {
    return this.#connections[a]![b]!.weather.cut || this.#connections[b]![a]!.weather.cut;
  }

  isCut(from: number, to: number): boolean {
    if (this.#connections[from]![to]!.weather.cut) return true;
    return this.partition !== null && !this.partition.some((side) => side.includes(from) && side.includes(to));
  }

  /** Sends a message, which the link may lose or duplicate. */
  send(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    const connection = this.#connections[from]![to]!;
    const { random, weather } = connection;
    const { loss, repeat } = this.faults;
    for (const tap of this.taps) tap.sent?.(from, to, signed);
    if (this.intercepts?.(from, to, signed)) return;
    if (weather.narrow && signed.payload.length > NARROW_BYTES_MAX) return;
    if ((loss > 0 && random.chance(loss)) || (weather.loss > 0 && random.chance(weather.loss))) return;
    this.#carry(connection, signed);
    if ((repeat > 0 && random.chance(repeat)) || (weather.repeat > 0 && random.chance(weather.repeat)))
      this.#carry(connection, signed);
  }

  /** Sends without random loss or duplication. For messages that a test injects. */
  carry(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    this.#carry(this.#connections[from]![to]!, signed);
  }

  #carry(connection: SimConnection, signed: SignedMessage<ReplicaMessage>): void {
    this.messages += 1;
    if (connection.count >= CONNECTION_MESSAGES_MAX) {
      this.overflowed += 1;
      return;
    }
    connection.count += 1;
    const { from, to, weather } = connection;
    if (weather.clogged) {
      connection.held.push(signed);
      return;
    }
    const uplink = this.uplinks[from]!;
    if (!uplink.isLimited) return this.#travel(connection, signed, 0, null);
    // TCP spends no bandwidth on a peer that does not answer.
    if (this.isCut(from, to) || !this.#receiver.isUp(to)) {
      connection.count -= 1;
      return;
    }
    const channel = connection.channels[channelOf(signed.message.kind)];
    const leaves = (ms: number) => this.#travel(connection, signed, ms, channel);
    const advances = this.#slowFrameReporter(connection);
    uplink.send(channel, { kind: signed.message.kind, bytes: wireBytes(signed.payload.length), leaves, advances });
  }

  /** Returns a function that tells the receiver of one frame's progress, as often as the daemon's transport does. */
  #slowFrameReporter({ from, to }: SimConnection): () => void {
    let dueAt: number | undefined;
    return () => {
      const { now } = this.#timeline;
      dueAt ??= now + SLOW_FRAME_MS;
      if (now < dueAt || this.isCut(from, to)) return;
      dueAt = now + SLOW_FRAME_MS;
      this.#receiver.arrivePartly?.(from, to);
    };
  }

  /** Delivers a message that leaves its host in `ms`. `channel` is null if the uplink has no limit. */
  #travel(
    connection: SimConnection,
    signed: SignedMessage<ReplicaMessage>,
    ms: number,
    channel: { lastAt: number } | null,
  ): void {
    const { random, weather } = connection;
    const [low, high] = this.faults.delayMs;
    let at = this.#timeline.now + ms + this.distanceMs(connection.from, connection.to) + random.between(low, high);
    if (weather.delayMs > 0) at += random.exponential(weather.delayMs);
    const line = this.faults.inOrder === true ? connection : channel;
    if (line !== null && !weather.reorder) {
      at = Math.max(at, line.lastAt);
      line.lastAt = at;
      if (weather.delayMs > 0) connection.blockedUntil = Math.max(connection.blockedUntil, at);
    }
    this.watch?.(connection.from, connection.to, signed, at - this.#timeline.now);
    const flip = weather.corrupt > 0 && random.chance(weather.corrupt) ? random.next() : null;
    this.#timeline.after(at - this.#timeline.now, () => {
      connection.count -= 1;
      if (this.isCut(connection.from, connection.to)) return;
      for (const tap of this.taps) tap.arrived?.(connection.from, connection.to, signed, flip === null);
      if (flip === null) this.#receiver.arrive(connection.from, connection.to, signed);
      else this.#receiver.arriveBytes(connection.from, connection.to, oneBitOff(this.#receiver.frameOf(signed), flip));
    });
  }
}

function oneBitOff(bytes: Bytes, where: number): Bytes {
  const changed = Uint8Array.from(bytes);
  const bit = Math.floor(where * bytes.length * 8);
  changed[bit >> 3]! ^= 1 << (bit & 7);
  return changed;
}
