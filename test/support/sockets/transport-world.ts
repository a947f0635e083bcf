// Transports on real sockets that record all they receive, and strangers that send them raw frames.

import { createHash, createPrivateKey, createPublicKey, type KeyObject, randomBytes, sign } from 'node:crypto';
import type { Socket } from 'node:net';
import { WebSocket } from 'ws';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { TimeBudget } from '../../../daemon/access/budget.ts';
import type { Credentials } from '../../../daemon/transport/authenticate.ts';
import type { ClientSocket, ClientSocketEvents } from '../../../daemon/transport/client.ts';
import type { TransportOptions } from '../../../daemon/transport/options.ts';
import { Transport, type TransportEpoch } from '../../../daemon/transport/peers.ts';
import { asEpoch, asHash, asReplicaId, type Hash, type Member, type ReplicaId } from '../../../protocol/base/types.ts';
import type { EpochId } from '../../../protocol/epoch/history.ts';
import { decodeFrame, encodeFrame, frameSigningBytes } from '../../../protocol/wire/frame.ts';
import {
  encodeHandshakePayload,
  Handshake,
  type HandshakeMessage,
  type PeerRole,
  type RemoteEnd,
} from '../../../protocol/wire/handshake.ts';
import { addWitness, eventually } from '../eventually.ts';

// ---- a world of four members ----------------------------------------------------------------------------------------

export interface Key {
  readonly secret: KeyObject;
  readonly publicKey: Bytes;
}

export function keyOf(name: string): Key {
  const seed = createHash('sha256').update(name).digest();
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), seed]);
  const secret = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  const publicKey = createPublicKey(secret).export({ format: 'der', type: 'spki' }).subarray(-32);
  return { secret, publicKey: new Uint8Array(publicKey) };
}

export const chainId = asHash(new Uint8Array(32).fill(7));
export const zero = asReplicaId(0);
export const one = asReplicaId(1);
export const two = asReplicaId(2);
export const three = asReplicaId(3);
export const memberKeys = new Map([zero, one, two, three].map((id) => [id, keyOf(`member ${id}`)]));
export const members: readonly Member[] = [...memberKeys].map(([id, { publicKey }]) => ({
  id,
  name: `r${id}`,
  publicKey,
}));
export const memberKey = (id: ReplicaId): Key => memberKeys.get(id)!;

export const signer =
  ({ secret }: Key, chain: Hash = chainId) =>
  (kind: string, payload: Bytes): Bytes =>
    // Cast: only handshake kinds get here.
    new Uint8Array(sign(null, frameSigningBytes(chain, kind as 'hello', payload), secret));

/** Records all that a node receives, and reports it if a wait fails. */
export class Node {
  readonly frames: {
    readonly from: ReplicaId;
    readonly bytes: Bytes;
    readonly key?: Bytes | undefined;
    readonly sentIn?: EpochId | undefined;
  }[] = [];
  readonly events: string[] = [];
  readonly logs: string[] = [];
  readonly counts = new Map<string, number>();
  readonly gauges = new Map<string, number>();
  readonly clients: { readonly socket: ClientSocket; readonly frames: Bytes[]; closed: boolean }[] = [];
  readonly #removeWitness = addWitness({
    report: () => [`heard: ${this.events.join(', ')}`, ...this.logs.slice(-5)].join('\n  '),
  });
  onFrame: (from: ReplicaId, bytes: Bytes) => void = () => {};
  overloaded = false;
  transport!: Transport;

  static async open(
    self: ReplicaId,
    peers: readonly (readonly [ReplicaId, port: number | string])[] = [],
    more: {
      readonly options?: Partial<TransportOptions>;
      readonly port?: number;
      readonly budget?: TimeBudget;
      /** Default: true, so that a Stranger can play a member in plain text. */
      readonly behindProxy?: boolean;
      readonly epoch?: number;
      /** Default: none. */
      readonly epochHashOf?: Credentials['epochHashOf'];
      readonly chain?: Hash;
      readonly key?: Key;
      readonly tls?: { readonly key: string; readonly cert: string };
      /**
       * Peers are dialled over wss://, and their certificates checked against this; empty:
       * against the system's authorities.
       */
      readonly ca?: string;
    } = {},
  ): Promise<Node> {
    const node = new Node();
    const { options = {}, port = 0, epoch = 0, chain = chainId, key = memberKey(self), tls, ca } = more;
    const log = (level: string) => (fields: Readonly<Record<string, unknown>>, message: string) => {
      node.logs.push(`${level} ${message} ${JSON.stringify(fields)}`);
    };
    node.transport = await Transport.open({
      self,
      credentials: {
        crypto: native,
        chainId: chain,
        epoch: () => asEpoch(epoch),
        ...(more.epochHashOf && { epochHashOf: more.epochHashOf }),
        members: () => members,
        key: key.publicKey,
        signStatement: signer(key, chain),
      },
      ...(more.budget && { budget: more.budget }),
      listen: { host: '127.0.0.1', port, behindProxy: more.behindProxy ?? true, ...(tls === undefined ? {} : { tls }) },
      peers: new Map(peers.map(([id, at]) => [id, `${ca === undefined ? 'ws' : 'wss'}://127.0.0.1:${at}`])),
      ...(ca === undefined || ca === '' ? {} : { tls: { ca } }),
      events: {
        onFrame: (from, bytes, key, sentIn) => {
          node.frames.push({ from, bytes, key, ...(sentIn && { sentIn }) });
          node.onFrame(from, bytes);
        },
        onConnected: (peer) => void node.events.push(`connected ${peer}`),
        onDisconnected: (peer) => void node.events.push(`disconnected ${peer}`),
      },
      onClient: (socket) => node.#client(socket),
      isOverloaded: (_, channel) => channel === 'bulk' && node.overloaded,
      meter: {
        count: (name, labels = {}, by = 1) => {
          const id = [name, ...Object.values(labels)].join(' ');
          node.counts.set(id, (node.counts.get(id) ?? 0) + by);
        },
        gauge: (name, value, labels = {}) => {
          node.gauges.set([name, ...Object.values(labels)].join(' '), value);
        },
        observe: () => {},
      },
      logger: { debug: log('debug'), info: log('info'), warn: log('warn'), error: log('error') },
      options: { sweepMs: 50, ...options },
    });
    return node;
  }

  get port(): number {
    return this.transport.port;
  }

  count(name: string): number {
    return this.counts.get(name) ?? 0;
  }

  seen(event: string): number {
    return this.events.filter((each) => each === event).length;
  }

  close(): Promise<void> {
    this.#removeWitness();
    return this.transport.close();
  }

  /** Enters the next epoch, with a grace period for members that join or leave. */
  enter(epoch: TransportEpoch): void {
    this.transport.enterEpoch(epoch);
    this.transport.applyPeerChanges();
  }

  #client(socket: ClientSocket): ClientSocketEvents {
    const client = { socket, frames: [] as Bytes[], closed: false };
    this.clients.push(client);
    return {
      onFrame: (bytes) => {
        client.frames.push(bytes);
      },
      onDrain: () => {},
      onClose: () => {
        client.closed = true;
      },
    };
  }
}

/** A connected pair; 0 dials 1. */
export async function pair(options: Partial<TransportOptions> = {}): Promise<readonly [Node, Node]> {
  const b = await Node.open(one, [], { options });
  const a = await Node.open(zero, [[one, b.port]], { options });
  await Promise.all([
    eventually('member 1 is connected', () => a.seen('connected 1') > 0),
    eventually('member 0 is connected', () => b.seen('connected 0') > 0),
  ]);
  return [a, b];
}

export function frame(number: number, size = 200): Bytes {
  const bytes = new Uint8Array(size);
  new DataView(bytes.buffer).setUint32(0, number);
  return bytes;
}

export const numberOf = (bytes: Bytes): number => new DataView(bytes.buffer, bytes.byteOffset).getUint32(0);

/** Checks the connection by sending votes in both directions. */
export async function alive(a: Node, b: Node): Promise<void> {
  const mark = Math.floor(Math.random() * 2 ** 32);
  b.onFrame = (from, bytes) => b.transport.send(from, bytes, 'vote');
  a.transport.send(one, frame(mark), 'vote');
  await eventually('the echo has arrived', () => a.frames.some(({ bytes }) => numberOf(bytes) === mark));
  b.onFrame = () => {};
}

// ---- strangers

export interface Ended {
  readonly code: number;
  readonly reason: string;
}

/** A raw WebSocket peer that records every frame sent and received. */
export class Stranger {
  readonly ws: WebSocket;
  readonly got: Bytes[] = [];
  readonly sent: Bytes[] = [];
  readonly ended: Promise<Ended>;
  #waiting: ((bytes: Bytes) => void) | undefined;
  #taken = 0;

  constructor(
    port: number,
    path: string,
    options: { readonly localAddress?: string; readonly autoPong?: boolean } = {},
  ) {
    this.ws = new WebSocket(`ws://127.0.0.1:${port}${path}`, { perMessageDeflate: false, ...options });
    this.ws.on('error', () => {});
    this.ws.on('message', (data: Buffer) => {
      this.got.push(new Uint8Array(data));
      const waiting = this.#waiting;
      this.#waiting = undefined;
      waiting?.(this.#next()!);
    });
    this.ended = new Promise((resolve) => {
      this.ws.on('close', (code, reason) => resolve({ code, reason: reason.toString() }));
    });
  }

  get socket(): Socket {
    // Cast: the tests need the naked socket to send what ws never would.
    return (this.ws as unknown as { readonly _socket: Socket })._socket;
  }

  open(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.ws.once('open', resolve);
      this.ws.once('close', () => reject(new Error('never opened')));
    });
  }

  send(bytes: Bytes): void {
    this.sent.push(bytes);
    this.ws.send(bytes);
  }

  /** The next message, or undefined once the connection has ended. */
  async receive(): Promise<Bytes | undefined> {
    const next = this.#next();
    if (next !== undefined) return next;
    const message = new Promise<Bytes>((resolve) => {
      this.#waiting = resolve;
    });
    const bytes = await Promise.race([message, this.ended]);
    this.#waiting = undefined;
    return bytes instanceof Uint8Array ? bytes : undefined;
  }

  #next(): Bytes | undefined {
    const next = this.got[this.#taken];
    if (next !== undefined) this.#taken += 1;
    return next;
  }
}

export interface Claim {
  readonly key: Key;
  readonly role?: PeerRole;
  readonly chain?: Hash;
  readonly epoch?: number;
  /** The sender named in the frames. Default: the key. */
  readonly sender?: Bytes;
  readonly expected?: Bytes;
}

export const signFrame = (
  message: HandshakeMessage,
  { key, sender = key.publicKey, chain = chainId }: Claim,
): Bytes => {
  const payload = encodeHandshakePayload(message);
  return encodeFrame({ kind: message.kind, payload, sender, signature: signer(key, chain)(message.kind, payload) });
};

export function handshakeOf(
  claim: Claim,
  side: 'initiator' | 'responder' = 'initiator',
  known: readonly Member[] = members,
): Handshake {
  const { key, role = 'replica', chain = chainId, epoch = 0, sender = key.publicKey, expected = null } = claim;
  const base = { crypto: native, chainId: chain, epoch: asEpoch(epoch), members: known, role, key: sender };
  return new Handshake({ ...base, side, nonce: new Uint8Array(randomBytes(32)), expected });
}

/** Performs a handshake that is honest except for `claim`. Returns when it succeeds or fails. */
export async function shake(stranger: Stranger, claim: Claim, known = members): Promise<RemoteEnd | undefined> {
  await stranger.open();
  const handshake = handshakeOf(claim, 'initiator', known);
  for (const message of handshake.start()) stranger.send(signFrame(message, claim));
  for (;;) {
    const bytes = await stranger.receive();
    if (bytes === undefined) return undefined;
    const decoded = decodeFrame(bytes);
    if ('refused' in decoded) throw new Error(decoded.refused);
    const step = handshake.receive(decoded);
    if ('refused' in step) throw new Error(step.refused);
    for (const message of step.send) stranger.send(signFrame(message, claim));
    if (step.peer !== null) return step.peer;
  }
}

export async function client(
  node: Node,
  name = 'client',
  options: { readonly autoPong?: boolean } = {},
): Promise<Stranger> {
  const stranger = new Stranger(node.port, '/client', options);
  const before = node.clients.length;
  await shake(stranger, { key: keyOf(name), role: 'client' });
  await eventually('the client is connected', () => node.clients.length > before);
  return stranger;
}
