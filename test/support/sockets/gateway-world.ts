// Fixtures for the client API: a scripted replica, a client that sends raw frames, and the gateway and HTTP API on real
// sockets. No fixed sleeps: every wait is for an event, with a deadline.

import { randomBytes } from 'node:crypto';
import { WebSocket } from 'ws';
import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Access } from '../../../daemon/access/access.ts';
import { isBug } from '../../../daemon/gateway/failures.ts';
import { RefusalFinality, type UnavailableBlocks } from '../../../daemon/gateway/finality.ts';
import { Gateway, type GatewayOptions } from '../../../daemon/gateway/gateway.ts';
import type { GatewayLimits } from '../../../daemon/gateway/limits.ts';
import type { CertificateWatcher } from '../../../daemon/http/certificate.ts';
import { HttpApi, type HttpListen } from '../../../daemon/http/http-api.ts';
import type { HttpLimits } from '../../../daemon/http/limits.ts';
import { IncidentTracker } from '../../../daemon/inspect/reports/incidents.ts';
import type { Report } from '../../../daemon/inspect/why/schema.ts';
import type { AdmissionResult, ReadPoint, ReplicaEvents, ReplicaPort } from '../../../daemon/ports.ts';
import type { EvidenceSource } from '../../../daemon/replica/evidence-store.ts';
import { Metrics } from '../../../daemon/telemetry/metrics.ts';
import { Reporter } from '../../../daemon/telemetry/reporter.ts';
import type { ClientSocket } from '../../../daemon/transport/client.ts';
import { Transport } from '../../../daemon/transport/peers.ts';
import type { ClientSigner } from '../../../keys/client-key.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView, type Hash, type Height } from '../../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../../protocol/chain/block.ts';
import { bundleSigningBytes, type SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis, Parameters } from '../../../protocol/chain/genesis.ts';
import type { Grant } from '../../../protocol/chain/grant.ts';
import type { CoreEvent, Decided, EpochEnd } from '../../../protocol/core.ts';
import type { Proven } from '../../../protocol/engine/crash-proof.ts';
import { activeGrantAt, type Grants } from '../../../protocol/engine/grants.ts';
import type { BundleExplanation, Explanation, HeightExplanation, UplinkLoad } from '../../../protocol/explanation.ts';
import { EpochChain, type EpochDocument, genesisEpoch } from '../../../protocol/verify/verify.ts';
import {
  type BundleAdmission,
  type GatewayMessage,
  needsNoSignature,
  type StreamedBlock,
} from '../../../protocol/wire/client-messages.ts';
import {
  decodeFrame,
  decodeMessage,
  encodeCertificate,
  encodeCheckpointCertificate,
  encodeCheckpointContent,
  encodeFrame,
  encodeStoredBlock,
  type Frame,
  frameSigningBytes,
  isGatewayKind,
  type Kind,
  type Message,
} from '../../../protocol/wire/codec.ts';
import { Handshake } from '../../../protocol/wire/handshake.ts';
import { type LogStore, openLogStore } from '../../../storage/log-store.ts';
import { eventually } from '../eventually.ts';
import { MemoryDisk } from '../memory-disk.ts';
import type { MemoryVolume } from '../memory-segments.ts';
import * as fixture from '../wire/fixtures.ts';
import { genesisWith } from '../wire/fixtures.ts';

const { chainId, epoch, members, parameters, replicas, sha256, wire, text, keyOf, filled } = fixture;
type TestKey = fixture.TestKey;

// Generous, so that a busy machine does not fail the tests.
export const deadlineMs = 30_000;
const genesis: Genesis = { ...genesisWith(), name: 'apis' };
export const genesisDocument = text('{"synod":1,"name":"apis"}\n');
export const apiKey = keyOf(filled(0x77));
export const context = { genesis, crypto: native };

/** Blocks its waiters until it is opened. */
export class Gate {
  open: () => void = () => undefined;
  readonly opened = new Promise<void>((resolve) => {
    this.open = resolve;
  });
}

export const turn = () => new Promise<void>((resolve) => setImmediate(resolve));

// ---- a replica that decides what it is told -------------------------------------------------------------------------

export class FakeReplica implements ReplicaPort {
  readonly genesis: Genesis;
  document: EpochDocument;
  readonly self = asReplicaId(1);
  readonly crypto = native;
  readonly log: LogStore;
  /** The disk of `log`. */
  readonly disk: MemoryDisk;
  readonly submitted: SignedBundle[] = [];
  readonly blocks: Decided[] = [];
  /** The result of submit, and the verdict; undefined: no verdict comes. */
  takes = true;
  verdict: (bundle: SignedBundle) => AdmissionResult | undefined = () => 'pooled';
  lists: Grants = [];
  explanation: Explanation;
  unproposed: HeightExplanation = { height: asHeight(0), stage: 'unknown', view: asView(0), candidates: [] };
  nowhere: BundleExplanation = { digest: null, transaction: null, height: null, mempool: null };
  readonly #subscribers = new Set<ReplicaEvents>();
  #head: { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
  #writes: Promise<unknown> = Promise.resolve();

  /** With a volume, `sealAll` moves each block into a segment of its own. */
  static async open(changes: Partial<Parameters> = {}, volume?: MemoryVolume): Promise<FakeReplica> {
    const options = { sha256, chainId, floor: null, retainBlocks: 'all', recentBytesMax: 1 << 20 } as const;
    const disk = new MemoryDisk();
    const { log } = await openLogStore(volume?.open() ?? disk.open(), {
      ...options,
      ...(volume && { segmentBytes: 1, onDamage: () => {} }),
    });
    return new FakeReplica(log, disk, changes);
  }

  private constructor(log: LogStore, disk: MemoryDisk, changes: Partial<Parameters>) {
    this.log = log;
    this.disk = disk;
    this.genesis = { ...genesis, initial: { ...genesis.initial, parameters: { ...parameters, ...changes } } };
    this.document = genesisEpoch(sha256, this.genesis);
    this.#head = { ...this.document.start, certificate: null };
    this.explanation = fixture.calm(this.self);
  }

  chainTime = () => 0;
  quorumTime = (): number | null => Date.now();

  grants(): Grants {
    return this.lists;
  }

  grantOf(key: Uint8Array): Grant | null {
    return activeGrantAt(this.grants(), key, Date.now());
  }

  submit(bundle: SignedBundle): boolean {
    if (!this.takes) return false;
    this.submitted.push(bundle);
    setImmediate(() => {
      const code = this.verdict(bundle);
      if (code !== undefined) this.admit(bundle.digest, code);
    });
    return true;
  }

  point: ReadPoint = { refused: 'reads-unsupported' };
  readPoint = () => Promise.resolve(this.point);

  admit(digest: Hash, code: AdmissionResult): void {
    for (const events of this.#subscribers) events.onAdmission?.(digest, code);
  }

  endEpoch(end: EpochEnd): void {
    for (const events of this.#subscribers) events.onEpochEnded?.(end, Promise.resolve(true));
  }

  emit(event: CoreEvent): void {
    for (const events of this.#subscribers) events.onCoreEvent?.(event);
  }

  explain(): Explanation {
    return { ...this.explanation, height: this.#head.height, hash: this.#head.hash };
  }

  explainHeight = (height: Height) => ({ ...this.unproposed, height });
  explainBundle = () => this.nowhere;
  currentWriteMs = () => 0;
  load: UplinkLoad = {
    isFull: false,
    wasFull: false,
    waitingBytes: 0,
    bytesPerSecond: 1 << 30,
    bundleBytes: 1 << 20,
    lagMs: 0,
  };
  uplinkLoad = () => this.load;

  head() {
    return this.#head;
  }

  subscribe(events: ReplicaEvents): () => void {
    this.#subscribers.add(events);
    return () => this.#subscribers.delete(events);
  }

  async drain(): Promise<void> {
    await this.#writes;
  }

  /**
   * Decides a block for each list; only the indexes in `certified` get a certificate. As in the loop, blocks are
   * announced before they are durable.
   */
  decide(
    lists: readonly (readonly SignedBundle[])[],
    certified: (index: number) => boolean = () => true,
  ): Promise<void> {
    const decided: Decided[] = [];
    for (const [index, bundles] of lists.entries()) {
      const below = decided.at(-1)?.block ?? { header: { height: this.#head.height }, hash: this.#head.hash };
      const block = fixture.block(bundles, { height: below.header.height + 1, parent: below.hash });
      const own = certified(index) || index === lists.length - 1;
      decided.push({ block, certificate: own ? fixture.certificate(block) : null });
    }
    const last = decided.at(-1)!;
    this.#head = { height: last.block.header.height, hash: last.block.hash, certificate: last.certificate };
    this.blocks.push(...decided);
    this.#writes = this.#writes.then(turn).then(() => this.log.write(decided.flatMap(recordsOf)));
    for (const events of this.#subscribers) events.onDecided?.(decided as Proven[]);
    return this.#writes.then(() => undefined);
  }

  /** Writes a checkpoint at the head, and seals the blocks below it. */
  async sealAll(): Promise<void> {
    const { block } = this.blocks.at(-1)!;
    const content = encodeCheckpointContent(fixture.positionOf(block));
    const certificate = encodeCheckpointCertificate(fixture.checkpoint(block));
    await this.log.write([{ type: 'checkpoint', height: block.header.height, content, certificate }]);
    await this.log.seal();
  }

  /** As if a checkpoint had been taken from peers: nothing at or below this height is here. */
  async resetTo(height: number): Promise<void> {
    const block = fixture.block([bundleOf(height)], { height });
    const checkpoint = fixture.checkpoint(block);
    const content = encodeCheckpointContent(fixture.positionOf(block));
    const certificate = encodeCheckpointCertificate(checkpoint);
    const header = block.headerBytes;
    await this.log.write([{ type: 'reset-to-checkpoint', height: asHeight(height), header, content, certificate }]);
    this.#head = { height: asHeight(height), hash: block.hash, certificate: null };
  }
}

function recordsOf({ block, certificate }: Decided) {
  const { hash, bundles } = block;
  const { height } = block.header;
  return [
    { type: 'block', height, hash, bytes: encodeStoredBlock(block) },
    {
      type: 'decided',
      height,
      hash,
      certificate: certificate && encodeCertificate(certificate),
      bundles: bundles.map(({ digest }) => digest),
    },
  ] as const;
}

let sequences = 0;
/** Returns a unique bundle. */
export function bundleOf(
  label: number | string = 'b',
  options: { readonly count?: number; readonly bytes?: number; readonly key?: TestKey } = {},
) {
  const { count = 2, bytes = 0, key = fixture.client } = options;
  sequences += 1;
  const list = Array.from({ length: count }, (_, i) =>
    Buffer.concat([text(`${label}.${sequences}.${i}`), randomBytes(bytes)]),
  );
  return fixture.bundle(sequences, list, key);
}

// ---- a client of bare frames ----------------------------------------------------------------------------------------

export class GatewayClient {
  readonly messages: GatewayMessage[] = [];
  readonly key: TestKey;
  readonly ws: WebSocket;
  /** The answers `queued`, which are not in `messages`. */
  readonly queued: BundleAdmission[] = [];
  closedWith: string | null = null;
  #taken = 0;
  #verdicts: BundleAdmission[] = [];

  static async connect(port: number, key: TestKey = fixture.client): Promise<GatewayClient> {
    const ws = new WebSocket(`ws://127.0.0.1:${port}/client`, { perMessageDeflate: false });
    const client = new GatewayClient(ws, key);
    const handshake = new Handshake({
      crypto: native,
      chainId,
      epoch,
      members,
      side: 'initiator',
      role: 'client',
      key: key.publicKey,
      nonce: randomBytes(32),
      expected: replicas[1]!.publicKey,
    });
    let up = false;
    const say = (messages: readonly Message[]) => {
      for (const message of messages) client.send(message);
    };
    ws.on('open', () => say(handshake.start()));
    ws.on('message', (data: Buffer) => {
      const frame = decodeFrame(data);
      if ('refused' in frame) throw new Error(frame.refused);
      if (up) client.#took(frame);
      else {
        const step = handshake.receive(frame);
        if ('refused' in step) throw new Error(step.refused);
        say(step.send);
        up = step.peer !== null;
      }
    });
    await eventually('the handshake is done', () => up);
    return client;
  }

  private constructor(ws: WebSocket, key: TestKey) {
    this.ws = ws;
    this.key = key;
    ws.on('error', () => undefined);
    ws.on('close', (_code, reason) => {
      this.closedWith = reason.toString();
    });
  }

  send(message: Message): void {
    this.raw(encodeFrame(fixture.frameOf(message, this.key)));
  }

  submit(bundle: SignedBundle): void {
    const { payload, signature, client } = bundle;
    this.raw(encodeFrame({ kind: 'submit', payload, signature, sender: client }));
  }

  raw(bytes: Bytes): void {
    this.ws.send(bytes);
  }

  /** Returns the next message of this kind, and skips others. */
  async next<K extends GatewayMessage['kind']>(kind: K): Promise<Extract<GatewayMessage, { kind: K }>> {
    const isIt = (message: GatewayMessage): message is Extract<GatewayMessage, { kind: K }> => message.kind === kind;
    return eventually(`a message ${kind} has arrived`, () => {
      while (this.#taken < this.messages.length) {
        const message = this.messages[this.#taken++]!;
        if (isIt(message)) return message;
      }
      if (this.closedWith !== null) throw new Error(`closed: ${this.closedWith}`);
      return undefined;
    });
  }

  async admission(): Promise<BundleAdmission> {
    if (this.#verdicts.length === 0) this.#verdicts = [...(await this.next('admissions')).admissions];
    return this.#verdicts.shift()!;
  }

  async closed(): Promise<string> {
    await eventually('the connection has ended', () => this.closedWith !== null);
    return this.closedWith!;
  }

  /** Blocks of streams so far, in order. */
  get blocks(): StreamedBlock[] {
    return this.messages.flatMap((message) => (message.kind === 'follow-blocks' ? message.blocks : []));
  }

  /** Waits until everything sent before was answered: frames of one connection are taken in order. */
  async settled(): Promise<void> {
    this.send({ kind: 'query-head' });
    await this.next('head');
  }

  #took(frame: Frame): void {
    const { kind, payload, sender, signature } = frame;
    const message = decodeMessage(frame, wire);
    if ('refused' in message || !isGatewayKind(kind)) throw new Error(`the API sent ${JSON.stringify(message)}`);
    if (!equalBytes(sender, replicas[1]!.publicKey)) throw new Error('another sender');
    const said = message as GatewayMessage; // the kind was checked
    // [WIRE-18]
    if (needsNoSignature(said)) {
      if (signature.some((byte) => byte !== 0)) throw new Error('signed for nobody');
    } else if (!native.verify(sender, frameSigningBytes(chainId, kind, payload), signature))
      throw new Error('a bad signature');
    if (said.kind === 'admissions') {
      this.queued.push(...said.admissions.filter(({ code }) => code === 'queued'));
      const admissions = said.admissions.filter(({ code }) => code !== 'queued');
      if (admissions.length > 0) this.messages.push({ ...said, admissions });
    } else this.messages.push(said);
  }
}

// ---- all of it together ---------------------------------------------------------------------------------------------

export interface World {
  readonly replica: FakeReplica;
  readonly metrics: Metrics;
  readonly feed: Reporter;
  readonly gateway: Gateway;
  readonly transport: Transport;
  readonly http: HttpApi;
  readonly url: string;
  /** The failed answers. A bug that is still here at the end fails the test. */
  readonly errors: unknown[];
  /** The server's end of each client connection, in order. */
  readonly sockets: ClientSocket[];
  client(key?: TestKey): Promise<GatewayClient>;
}

interface WorldOptions {
  readonly certificate?: CertificateWatcher;
  /** Default: no other node has the blocks of any gap. */
  readonly unavailableBlocks?: UnavailableBlocks;
  /** Replaces parts of the report that decides whether a refusal is final. */
  readonly trouble?: () => Partial<Report>;
  readonly app?: GatewayOptions['app'];
  readonly detail?: GatewayOptions['detail'];
  readonly access?: Pick<Access, 'authorize'>;
  readonly mayRead?: GatewayOptions['mayRead'];
  readonly isAuxiliaryAt?: GatewayOptions['isAuxiliaryAt'];
  readonly evidence?: EvidenceSource;
  /** The clock of the gateway and its budget. */
  readonly now?: () => number;
  /** The epochs that the gateway knows. */
  readonly epochs?: GatewayOptions['epochs'];
  readonly gateway?: Partial<GatewayLimits>;
  readonly http?: Partial<HttpLimits>;
  readonly listen?: Partial<HttpListen>;
  readonly parameters?: Partial<Parameters>;
  readonly lacksRecovery?: () => boolean;
  /** Gives the log a folder for segments. */
  readonly volume?: MemoryVolume;
}

const httpSigner: ClientSigner = {
  publicKey: apiKey.publicKey,
  signBundle: (digest) => apiKey.sign(bundleSigningBytes(chainId, digest)),
  signStatement: () => filled(0, 64),
};

export async function world(test: { teardown(done: () => unknown): void }, options: WorldOptions = {}): Promise<World> {
  const replica = await FakeReplica.open(options.parameters, options.volume);
  const metrics = new Metrics();
  metrics.attachReplica(replica, 'node-1');
  const self = replicas[1]!;
  // The cast: only kinds of frames get here.
  const signStatement = (kind: string, payload: Bytes) => self.sign(frameSigningBytes(chainId, kind as Kind, payload));
  const epochs = new EpochChain({ genesis, crypto: native });
  // As in a node, the HTTP API knows the same ends as the gateway.
  if (options.epochs) epochs.endBlockOf = options.epochs.endBlockOf.bind(options.epochs);
  const silent = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
  const feed = new Reporter({
    incidents: new IncidentTracker('node-1', { at: Date.now(), incidents: [] }, () => {}),
    replica,
    epochs,
    name: 'node-1',
    version: '0.1.0',
    meter: metrics,
    logger: silent,
    key: SecretKey.generate,
    urlOf: () => undefined,
  });
  const errors: unknown[] = [];
  const gateway = new Gateway({
    onError: (error) => errors.push(error),
    report: () => feed.encodedReport(),
    app: options.app,
    isAuxiliaryAt: options.isAuxiliaryAt ?? (() => false),
    finality: new RefusalFinality({
      log: replica.log,
      unavailableBlocks: options.unavailableBlocks ?? replica.log,
      report: () => ({ ...feed.report(), ...options.trouble?.() }),
    }),
    replica,
    meter: metrics,
    publicKey: () => self.publicKey,
    signStatement,
    ...(options.lacksRecovery && { lacksRecovery: options.lacksRecovery }),
    ...(options.mayRead && { mayRead: options.mayRead }),
    ...(options.detail && { detail: options.detail }),
    ...(options.now && { now: options.now }),
    ...(options.gateway && { limits: options.gateway }),
    ...(options.epochs && { epochs: options.epochs }),
  });
  const sockets: ClientSocket[] = [];
  const transport = await Transport.open({
    self: replica.self,
    credentials: {
      crypto: native,
      chainId,
      epoch: () => epoch,
      members: () => members,
      key: self.publicKey,
      signStatement,
    },
    listen: { host: '127.0.0.1', port: 0 },
    peers: new Map(),
    events: { onFrame: () => {}, onConnected: () => {}, onDisconnected: () => {} },
    onClient: (socket) => {
      sockets.push(socket);
      return gateway.acceptClient(socket);
    },
    isOverloaded: () => false,
    meter: metrics,
    logger: silent,
  });
  const http = await HttpApi.listen({
    ...(options.access && { access: { findTokenWait: () => undefined, ...options.access } as Access }),
    listen: { host: '127.0.0.1', port: 0, ...options.listen },
    replica,
    gateway,
    meter: metrics,
    metrics,
    genesisDocument,
    epochs,
    feed,
    node: { version: '0.1.0', startedAt: 1 },
    signer: httpSigner,
    certificate: options.certificate,
    onError: (error) => errors.push(error),
    ...(options.evidence && { evidence: options.evidence }),
    ...(options.http && { limits: options.http }),
  });
  const clients: GatewayClient[] = [];
  test.teardown(async () => {
    for (const { ws } of clients) ws.terminate();
    gateway.close();
    await Promise.all([http.close(), transport.close()]);
    await replica.drain();
    await replica.log.close();
    metrics.close();
    if (errors.some(isBug)) throw errors.find(isBug);
  });
  return {
    replica,
    metrics,
    feed,
    gateway,
    transport,
    http,
    url: `${options.certificate ? 'https' : 'http'}://127.0.0.1:${http.port}`,
    errors,
    sockets,
    client: async (key) => {
      const client = await GatewayClient.connect(transport.port, key);
      clients.push(client);
      return client;
    },
  };
}

/**
 * Consecutive heights from `from`, each naming the one before, with the bodies that were decided;
 * certificates cover the tail.
 */
export function checkStream(
  blocks: readonly StreamedBlock[],
  decided: readonly Decided[],
  from: number,
): string | null {
  let expected = from;
  for (const { headerBytes, bundles, certificate } of blocks) {
    const header = decodeHeader(headerBytes);
    const truth = decided.find(({ block }) => block.header.height === expected);
    if (header?.height !== expected || truth === undefined) return `height ${header?.height} instead of ${expected}`;
    if (!equalBytes(headerBytes, truth.block.headerBytes)) return `another block ${expected}`;
    const body = truth.block.bundles;
    if (
      bundles !== null &&
      !same(
        bundles.map(({ payload }) => payload),
        body.map(({ payload }) => payload),
      )
    )
      return `another body ${expected}`;
    if (certificate !== null && !equalBytes(certificate.hash, blockHash(sha256, headerBytes)))
      return `another certificate ${expected}`;
    expected += 1;
  }
  return null;
}

export function same(a: readonly Bytes[], b: readonly Bytes[]): boolean {
  return a.length === b.length && a.every((bytes, i) => Buffer.compare(bytes, b[i]!) === 0);
}
