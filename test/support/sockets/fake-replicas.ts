// Fake replicas for tests of the SDK, with real sockets, handshakes, keys and certificates.

import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import type { WebSocket, WebSocketServer } from 'ws';
import { type Client, ClientError, type ClientOptions, connect, type FollowedBlock } from '../../../client/index.ts';
import { tlsChannelBinding } from '../../../client/net/tls.ts';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHeight, asReplicaId, asView, type ReplicaId } from '../../../protocol/base/types.ts';
import { type Block, memberSetHash } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { genesisBlock } from '../../../protocol/engine/chain-state.ts';
import { signingBytes } from '../../../protocol/verify/verify.ts';
import type * as api from '../../../protocol/wire/client-messages.ts';
import { decodeFrame, decodeMessage, encodeFrame, encodePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import { Handshake, type HandshakeMessage } from '../../../protocol/wire/handshake.ts';
import {
  block,
  bundle,
  certificate,
  chainId,
  filled,
  genesisWith,
  keyOf,
  members,
  must,
  parameters,
  receipt,
  replicas as replicaKeys,
  sha256,
  type TestKey,
  text,
} from '../wire/fixtures.ts';
import { tlsWebSocketServer } from './sockets.ts';

export const genesis: Genesis = {
  ...genesisWith({ parameters: { ...parameters, viewTimeoutMs: 50, heartbeatMs: 10 } }),
  name: 'test',
};
export const seed = filled(0x65);
const genesisHash = genesisBlock({
  sha256,
  genesis,
  memberSetHash: memberSetHash(sha256, asEpoch(0), members),
}).hash;

// ---- fake replicas

/** The decided blocks and waiting bundles, which all honest replicas share. */
export class Log {
  readonly blocks: Block[] = [];
  readonly mempool: SignedBundle[] = [];
  readonly positions = new Map<string, { readonly block: Block; readonly index: number }>();
  readonly #sessions = new Map<string, number>();
  /** If false, bundles wait for `order`. */
  automatic = true;
  /** If true, a bundle behind a gap waits (LINK-40). Otherwise it is refused, as by a primary without room. */
  keepsEarly = false;
  readonly #early = new Map<string, SignedBundle>();
  view = 0;
  /** Heights whose certificate is left to the next block. */
  uncertified: (height: number) => boolean = () => false;
  readonly onBlock = new Set<() => void>();

  get height(): number {
    return this.blocks.length;
  }

  admit(bundle: SignedBundle): api.BundleAdmission['code'] {
    if (this.positions.has(toHex(bundle.digest))) return 'known';
    if (this.mempool.some(({ digest }) => equalBytes(digest, bundle.digest))) return 'known';
    const session = `${toHex(bundle.client)}.${bundle.session}`;
    const waiting = this.mempool.filter((each) => `${toHex(each.client)}.${each.session}` === session).length;
    const last = (this.#sessions.get(session) ?? 0) + waiting;
    if (bundle.sequence <= last) return 'sequence-passed';
    if (bundle.sequence > last + 1) {
      if (this.keepsEarly) this.#early.set(`${session}.${bundle.sequence}`, bundle);
      return this.keepsEarly ? 'pooled' : 'sequence-gap';
    }
    if (bundle.validUntil <= this.height) return 'expired';
    this.mempool.push(bundle);
    if (this.automatic && this.mempool.length === 1) setImmediate(() => this.order());
    const follower = this.#early.get(`${session}.${bundle.sequence + 1}`);
    if (follower !== undefined) this.admit(follower);
    return 'pooled';
  }

  order(bundles: readonly SignedBundle[] = this.mempool.splice(0)): void {
    if (bundles.length === 0) return;
    for (const { client, session, sequence } of bundles) this.#sessions.set(`${toHex(client)}.${session}`, sequence);
    const parent = this.blocks.at(-1)?.hash ?? genesisHash;
    const made = block(bundles, { height: this.height + 1, parent });
    for (const [index, { digest }] of bundles.entries()) this.positions.set(toHex(digest), { block: made, index });
    this.blocks.push(made);
    for (const tell of this.onBlock) tell();
  }

  /** Appends blocks with another client's bundles. */
  grow(count: number): void {
    for (let i = 0; i < count; i++) this.order([foreignBundle(this.height + 1)]);
  }

  receiptOf(digest: Bytes): api.WireReceipt | undefined {
    const position = this.positions.get(toHex(digest));
    return position && receipt(position.block, position.index);
  }
}

export const foreignKey = keyOf(filled(0x77));
export const foreignBundle = (sequence: number) =>
  bundle(sequence, [text(`foreign ${sequence}.0`), text(`foreign ${sequence}.1`)], foreignKey);

/** One client connection of a replica. */
class Api {
  readonly socket: WebSocket;
  readonly replica: Replica;
  readonly handshake: Handshake;
  authenticated = false;
  follow: { next: number; to: number; headersOnly: boolean; credit: number; sent: number } | null = null;
  /** Bundles this client waits for. */
  readonly waiting = new Set<string>();
  /** Stays connected, but sends nothing more. */
  silent = false;

  constructor(socket: WebSocket, replica: Replica, binding: Bytes | null) {
    this.socket = socket;
    this.replica = replica;
    this.handshake = new Handshake({
      crypto: native,
      chainId,
      epoch: asEpoch(0),
      members: replica.rogue
        ? members.map((m, i) => (i === replica.id ? { ...m, publicKey: replica.key.publicKey } : m))
        : members,
      side: 'responder',
      role: 'replica',
      key: replica.key.publicKey,
      nonce: globalThis.crypto.getRandomValues(new Uint8Array(32)),
      expected: null,
      binding,
    });
    this.handshake.start();
    socket.on('message', (data) => this.#received(data as Buffer));
    if (replica.greetsAfterMs > 0) {
      socket.pause();
      setTimeout(() => socket.resume(), replica.greetsAfterMs);
    }
    socket.on('error', () => socket.terminate());
  }

  #received(data: Buffer): void {
    const frame = decodeFrame(data);
    if (isRefusal(frame)) throw new Error(`the client sent a bad frame: ${frame.refused}`);
    if (!this.authenticated) {
      if (!this.replica.greets) return;
      const step = this.handshake.receive(frame);
      if ('refused' in step) return this.socket.close();
      for (const message of step.send) this.send(message);
      if (step.peer !== null) {
        this.authenticated = true;
        this.replica.apis.add(this);
        this.socket.on('close', () => this.replica.apis.delete(this));
      }
      return;
    }
    const message = must(decodeMessage(frame, { sha256, parameters: genesis.initial.parameters }));
    const bytes = message.kind === 'submit' ? null : signingBytes(chainId, message as never, frame.payload);
    if (bytes !== null && !native.verify(frame.sender, bytes, frame.signature)) throw new Error('an unsigned request');
    this.replica.hear(this, message as api.ClientMessage);
  }

  send(message: api.GatewayMessage | HandshakeMessage): void {
    if (this.silent) return;
    const payload = encodePayload(message);
    const { key } = this.replica;
    const signature = key.sign(signingBytes(chainId, message as never, payload));
    this.socket.send(encodeFrame({ kind: message.kind, payload, sender: key.publicKey, signature }));
  }

  admissions(...admissions: readonly api.BundleAdmission[]): void {
    this.send({ kind: 'admissions', admissions });
  }

  admission(bundle: SignedBundle, code: api.BundleAdmission['code']): void {
    this.admissions({ digest: bundle.digest, code, height: asHeight(this.replica.log.height) });
  }

  pump(): void {
    const { log } = this.replica;
    const stream = this.follow;
    if (stream === null || this.replica.withholdsAbove < stream.next) return;
    while (stream.next <= log.height && stream.next <= this.replica.withholdsAbove) {
      const beyond = stream.to !== 0 && stream.next > stream.to;
      const proved = stream.next === 1 || !log.uncertified(stream.next - 1);
      if (beyond && proved) break;
      if (!beyond && stream.credit === 0) return;
      const made = log.blocks[stream.next - 1]!;
      const whole: api.StreamedBlock = {
        headerBytes: made.headerBytes,
        bundles:
          stream.headersOnly || beyond ? null : made.bundles.map(({ payload, signature }) => ({ payload, signature })),
        certificate: log.uncertified(stream.next) ? null : certificate(made),
      };
      stream.next += 1;
      if (!beyond) stream.credit -= 1;
      stream.sent += 1;
      this.send({ kind: 'follow-blocks', blocks: [this.replica.changesBlock(whole, made)] });
      if (stream.next > this.replica.silentAbove && !this.silent) {
        this.silent = true;
        this.replica.fellSilent += 1;
      }
    }
    if (stream.to !== 0 && stream.next > stream.to) {
      this.follow = null;
      this.send({ kind: 'follow-end', code: 'reached', lowest: asHeight(this.replica.lowest) });
    }
  }
}

/** An honest replica; tests replace single answers. */
export class Replica {
  readonly id: ReplicaId;
  readonly log: Log;
  readonly key: TestKey;
  readonly rogue: boolean;
  readonly apis = new Set<Api>();
  readonly heard: api.ClientMessage[] = [];
  readonly submitted: SignedBundle[] = [];
  #server: WebSocketServer | null = null;
  #port = 0;
  lowest = 1;
  withholdsAbove = Number.POSITIVE_INFINITY;
  /** A stream's connection sends nothing after the block of this height. */
  silentAbove = Number.POSITIVE_INFINITY;
  fellSilent = 0;
  /** If false, the replica does not answer handshakes. */
  greets = true;
  greetsAfterMs = 0;
  changesBlock: (block: api.StreamedBlock, made: Block) => api.StreamedBlock = (same) => same;
  changesReceipt: (receipt: api.WireReceipt, bundle: SignedBundle | undefined) => api.WireReceipt = (same) => same;
  /** If false, the replica withholds the receipts of decided bundles. */
  answers = true;
  onSubmit: (api: Api, bundle: SignedBundle) => void = (api, bundle) => this.admit(api, bundle);
  onHead: (api: Api) => void = (api) => api.send(this.head());
  onQuery: (api: Api, query: api.QueryBundle) => void = (api, query) => {
    const found = this.log.receiptOf(query.digest);
    if (found === undefined) return this.deny(api, query);
    const receipts = [this.changesReceipt(found, undefined)];
    api.send({ kind: 'receipts', answer: this.answerTo(query), receipts });
  };

  constructor(id: number, log: Log, key: TestKey = replicaKeys[id]!) {
    this.id = asReplicaId(id);
    this.log = log;
    this.key = key;
    this.rogue = key !== replicaKeys[id];
    log.onBlock.add(() => this.decided());
  }

  get url(): string {
    return `ws://127.0.0.1:${this.#port}`;
  }
  get name(): string {
    return members[this.id]!.name;
  }

  async start(): Promise<void> {
    const server = tlsWebSocketServer(this.#port);
    server.on('connection', (socket, request) => new Api(socket, this, tlsChannelBinding(request.socket)));
    await once(server, 'listening');
    this.#port = (server.address() as AddressInfo).port;
    this.#server = server;
  }

  dropAll(): void {
    for (const socket of this.#server?.clients ?? []) socket.terminate();
  }

  async stop(): Promise<void> {
    const server = this.#server;
    this.#server = null;
    if (server === null) return;
    for (const socket of server.clients) socket.terminate();
    await new Promise<void>((resolve) => server.close(() => resolve()));
  }

  head(): api.Head {
    const { log } = this;
    const tip = log.blocks.at(-1);
    return {
      kind: 'head',
      epoch: asEpoch(0),
      view: asView(log.view),
      primary: asReplicaId(log.view % 4),
      height: asHeight(log.height),
      lowest: asHeight(this.lowest),
      quarantined: false,
      time: null,
      certificate: tip === undefined || log.uncertified(log.height) ? null : certificate(tip, 'commit', log.view),
    };
  }

  answerTo({ question, digest }: api.QueryBundle): api.QueryAnswer {
    return { question, digest, lowest: asHeight(this.lowest), height: asHeight(this.log.height) };
  }

  deny(api: Api, query: api.QueryBundle, changes: Partial<api.QueryAnswer> = {}): void {
    api.send({ kind: 'receipts', answer: { ...this.answerTo(query), ...changes }, receipts: [] });
  }

  hear(api: Api, message: api.ClientMessage): void {
    this.heard.push(message);
    switch (message.kind) {
      case 'submit':
        this.submitted.push(message.bundle);
        return this.onSubmit(api, message.bundle);
      case 'query-head':
        return this.onHead(api);
      case 'query-bundle':
        return this.onQuery(api, message);
      case 'follow': {
        const { from, to, headersOnly, credit } = message;
        if (from < this.lowest) return api.send({ kind: 'follow-end', code: 'pruned', lowest: asHeight(this.lowest) });
        api.follow = { next: from, to, headersOnly, credit, sent: 0 };
        return api.pump();
      }
      case 'credit':
        if (api.follow !== null) api.follow.credit += message.blocks;
        return api.pump();
    }
  }

  admit(api: Api, bundle: SignedBundle): void {
    const code = this.log.admit(bundle);
    api.admission(bundle, code);
    if (code !== 'pooled' && code !== 'known') return;
    api.waiting.add(toHex(bundle.digest));
    this.tell(api);
  }

  tell(api: Api): void {
    if (!this.answers) return;
    const ready: api.WireReceipt[] = [];
    for (const digest of api.waiting) {
      const position = this.log.positions.get(digest);
      if (position === undefined) continue;
      api.waiting.delete(digest);
      const bundle = position.block.bundles[position.index]!;
      ready.push(this.changesReceipt(receipt(position.block, position.index), bundle));
    }
    if (ready.length > 0) api.send({ kind: 'receipts', answer: null, receipts: ready });
  }

  decided(): void {
    for (const api of this.apis) {
      this.tell(api);
      api.pump();
    }
  }
}

interface Cluster {
  readonly log: Log;
  readonly replicas: readonly Replica[];
  /** Everything that the client reported, as `name replica code`. */
  readonly events: string[];
  connect(options?: ClientOptions): Promise<Client>;
}

export const quick: ClientOptions = {
  reconnectMs: 5,
  reconnectMsMax: 20,
  headIntervalMs: 20,
  // Long, so that a slow machine is not taken for a silent replica; the tests of silence set their own.
  retryMs: 60_000,
  escalateMs: 60_000,
  nearMs: 60_000,
  withholdMs: 60_000,
  connectTimeoutMs: 20_000,
};

export async function cluster(
  test: { teardown(end: () => unknown): void },
  keys: Readonly<Record<number, TestKey>> = {},
): Promise<Cluster> {
  const log = new Log();
  const replicas = [0, 1, 2, 3].map((id) => new Replica(id, log, keys[id]));
  await Promise.all(replicas.map((replica) => replica.start()));
  test.teardown(() => Promise.all(replicas.map((replica) => replica.stop())));
  const events: string[] = [];
  return {
    log,
    replicas,
    events,
    async connect(options = {}) {
      const addresses = replicas.map(({ name, url }) => ({ name, url }));
      const client = await connect({ genesis, replicas: addresses, key: seed, options: { ...quick, ...options } });
      test.teardown(() => client.close());
      for (const name of ['connected', 'disconnected', 'refused', 'suspected'] as const)
        client.on(name, (event) => events.push(`${name} ${event.replica}${'code' in event ? ` ${event.code}` : ''}`));
      client.on('view', ({ view }) => events.push(`view ${view}`));
      client.on('session', () => events.push('session'));
      return client;
    },
  };
}

export async function codeOf(promise: Promise<unknown>): Promise<string> {
  try {
    await promise;
    return 'no error';
  } catch (error) {
    return error instanceof ClientError ? error.code : String(error);
  }
}

export const textOf = (bytes: Bytes) => new TextDecoder().decode(bytes);
export const logOf = (log: Log) =>
  log.blocks.flatMap((made) => made.bundles.flatMap((each) => each.transactions.map(textOf)));
export const mine = (log: Log) => logOf(log).filter((each) => !each.startsWith('foreign'));

export async function take(
  stream: AsyncIterable<FollowedBlock>,
  count = Number.POSITIVE_INFINITY,
): Promise<FollowedBlock[]> {
  const blocks: FollowedBlock[] = [];
  for await (const each of stream) {
    blocks.push(each);
    if (blocks.length >= count) break;
  }
  return blocks;
}
export const heights = (blocks: readonly FollowedBlock[]) => blocks.map(({ header }) => Number(header.height));
export const range = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, i) => from + i);
