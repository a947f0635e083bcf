// The gateway is the server of the client API, the WebSocket protocol that the SDK speaks. It takes authenticated
// connections from the transport, and serves them from the replica and its log. Clients submit bundles, get receipts,
// follow the chain and ask queries.
//
// Any key can connect, and the same thread must keep voting. So the gateway keeps three rules:
//   - Work for a client is charged to its time account (access/budget.ts), and every queue has a limit (limits.ts).
//   - A slow client delays only itself. The gateway stops reading from it, and finally disconnects it.
//   - The gateway orders nothing and stores nothing. A client verifies every receipt and block, and may retry at any
//     replica.
//
// This file builds the parts that all connections share. A bundle passes them in this order:
//   1. client-connection.ts queues the frame, and round-robin.ts decides when the frame is handled.
//   2. The connection checks the room (address-quota.ts), the signature and the grant (write-access.ts). Then it asks
//      the application (app-gate.ts).
//   3. The connection registers with receipt-tracker.ts, and gives the bundle to the replica's mempool. While
//      the uplink is full, the bundle first waits in uplink-queue.ts.
//   4. When the block is decided, the tracker makes the receipt (receipt-maker.ts). send-queue.ts collects the answers,
//      and frame-signer.ts makes frames of them.
//
// A follower's stream (follow-stream.ts) gets its frames from follow-source.ts, which reads recent-blocks.ts or
// log-reader.ts. The HTTP API shares the budget, the tracker, the log reader and the uplink queue.
//
// A gateway is open, then draining, then closed. While it drains, it answers new bundles with `busy` and ends the
// streams, but bundles in flight still get their receipts. The gateway outlives epochs: `enterEpoch` sends the epoch
// proof to every client before anything that the new members sign.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { asHeight, asWallTime, type Epoch } from '../../protocol/base/types.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type {
  CheckpointHere,
  Epochs,
  QueryCheckpoint,
  QueryState,
  StateHere,
} from '../../protocol/wire/client-messages.ts';
import { EPOCH_PROOFS_BYTES_MAX, EPOCH_PROOFS_MAX, type WireContext } from '../../protocol/wire/codec.ts';
import type { Reader } from '../access/access.ts';
import { type TimeAccount, TimeBudget } from '../access/budget.ts';
import type { Notices } from '../access/notices.ts';
import { FetchServer } from '../loop/fetch-server.ts';
import type { Meter, ReplicaPort } from '../ports.ts';
import type { ServiceMeter } from '../telemetry/service-meter.ts';
import type { ClientSocket, ClientSocketEvents } from '../transport/client.ts';
import { AddressQuota } from './address-quota.ts';
import type { AppGate } from './app-gate.ts';
import type { ChainTime } from './chain-time.ts';
import { ClientConnection, type ClientConnectionParts } from './client-connection.ts';
import type { OnFailure } from './failures.ts';
import type { RefusalFinality } from './finality.ts';
import { FollowSource } from './follow-source.ts';
import { createFrameSigner, type FrameSigner, type SignStatement } from './frame-signer.ts';
import type { GatewayParts } from './gateway-parts.ts';
import { defaultGatewayLimits, type GatewayLimits } from './limits.ts';
import { LogReader } from './log-reader.ts';
import { ReceiptTracker } from './receipt-tracker.ts';
import { RecentRefusals } from './recent-refusals.ts';
import { RoundRobin } from './round-robin.ts';
import { UplinkQueue } from './uplink-queue.ts';

export interface GatewayOptions {
  readonly replica: ReplicaPort;
  readonly app?: AppGate | undefined;
  readonly time?: ChainTime;
  readonly meter: Meter;
  /** Called if an answer has failed (failures.ts). */
  readonly onError: OnFailure;
  readonly service?: ServiceMeter;
  /** The keys of this node's users, in hex. */
  readonly ownKeys?: ReadonlySet<string>;
  /** This replica's own key and the guard's function for statements (keys/). */
  readonly publicKey: () => Bytes;
  readonly signStatement: SignStatement;
  /** Returns the node's report about itself. Default: empty. */
  readonly report?: () => Bytes;
  /** Returns the answer to `query-detail`, as a value for JSON. Default: null. */
  readonly detail?: (topic: string, account: TimeAccount) => Promise<unknown>;
  /** All known epochs. Default: only the first. */
  readonly epochs?: Pick<EpochChain, 'proofs' | 'endBlockOf'> & Partial<Pick<EpochChain, 'documents'>>;
  /** Keys of the clients that the operator has named, in hex. */
  readonly named?: ReadonlySet<string>;
  /** [REC-54] Default: never. */
  readonly lacksRecovery?: () => boolean;
  /** Default: every key may read. */
  readonly mayRead?: (reader: Reader) => boolean;
  /** Default: no client waits. */
  readonly findReaderWait?: GatewayParts['findReaderWait'];
  /** Default: the node has none, and takes none. */
  readonly notices?: Notices;
  /** True if this node is an auxiliary in the epoch that goes on from this height. Default: never. */
  readonly isAuxiliaryAt?: (height: number) => boolean;
  /** Default: every refusal is final. */
  readonly finality?: RefusalFinality;
  readonly limits?: Partial<GatewayLimits>;
  /** A monotonic clock, in milliseconds. Default: performance.now. */
  readonly now?: () => number;
}

/** A replica counts as busy for this long after a decision, or after the start of a view change. */
const BUSY_MS = 2_000;
/** The time in a head is rounded down to this step, so that a quiet chain needs few signatures. */
const HEAD_TIME_MS = 250;

export class Gateway {
  /** Shared with the transport and the HTTP API. */
  readonly budget: TimeBudget;
  /** Shared with the HTTP API. */
  readonly tracker: ReceiptTracker;
  readonly refusals: RecentRefusals;
  readonly reader: LogReader;
  readonly finality: RefusalFinality | undefined;
  readonly recentBlocks: FollowSource['cache'];
  readonly uplink: UplinkQueue;
  readonly now: () => number;
  readonly #parts: ClientConnectionParts;
  readonly #connections = new Set<ClientConnection>();
  readonly #meter: Meter;
  readonly #unsubscribe: () => void;
  readonly #signer: FrameSigner;
  readonly #fetchServer: FetchServer;
  readonly #replica: ReplicaPort;
  #streams = 0;
  #draining = false;
  #headDue = false;
  #busyUntil = 0;
  /** The last head that was signed, and all that it depends on. */
  #signedHead: { readonly cacheKey: string; readonly frame: Bytes } | null = null;
  readonly #publicKey: () => Bytes;

  constructor(options: GatewayOptions) {
    const { replica, meter, onError, publicKey, signStatement, now = () => performance.now() } = options;
    const limits = { ...defaultGatewayLimits, ...options.limits };
    const { sha256 } = replica.crypto;
    const stored: WireContext = { sha256, parameters: storedParameters };

    this.#replica = replica;
    this.#meter = meter;
    this.uplink = new UplinkQueue(replica);
    this.now = now;
    this.finality = options.finality;
    this.#publicKey = publicKey;

    const shareOf = (key: Bytes) => options.replica.grantOf(key)?.share;
    const isKnown = (key: Bytes) => {
      const { members, issuers = [] } = replica.document;
      return (
        members.some(({ publicKey }) => equalBytes(publicKey, key)) || issuers.some((each) => equalBytes(each, key))
      );
    };
    const isBusy = () => now() < this.#busyUntil;
    const isClosed = () => replica.document.issuers !== undefined;
    const isObserver = replica.memberReachability !== undefined;
    const idleMs = isObserver ? () => performance.eventLoopUtilization().idle : undefined;
    const { named, notices } = options;
    const isOutdated = (sponsor: Bytes, reader: Bytes) => notices?.isOutdated(sponsor, reader) === true;
    this.budget = new TimeBudget({ isBusy, idleMs, isClosed, isKnown, isOutdated, named, shareOf, now });

    this.#signer = createFrameSigner({ publicKey, signStatement });
    this.#fetchServer = new FetchServer({
      log: replica.log,
      sha256,
      wire: stored,
      isAuxiliaryAt: options.isAuxiliaryAt,
    });
    this.reader = new LogReader({ log: replica.log, sha256, epochs: options.epochs });

    // The tracker subscribes first, so that it sees each block before the streams send it.
    this.tracker = new ReceiptTracker({
      replica,
      reader: this.reader,
      epochs: () => options.epochs?.documents ?? [],
      meter,
      onError,
      waitingBundlesMax: limits.waitingBundlesMax,
    });
    this.refusals = new RecentRefusals(replica);

    const source = new FollowSource({
      ...limits,
      reader: this.reader,
      signer: this.#signer,
      head: () => replica.head().height,
    });
    this.recentBlocks = source.cache;
    this.#parts = this.#buildConnectionParts(options, limits, source);

    this.#unsubscribe = replica.subscribe({
      onDecided: (blocks) => {
        this.#busyUntil = now() + BUSY_MS;
        source.cacheBlocks(blocks);
        for (const connection of this.#connections) connection.onNewBlocks();
      },
      onCoreEvent: (event) => {
        if (event.type === 'view-change-started') this.#busyUntil = now() + BUSY_MS;
        if (event.type === 'view-entered') this.#announceHead();
      },
    });
  }

  /** Returns all that a client's connection may use. */
  #buildConnectionParts(options: GatewayOptions, limits: GatewayLimits, source: FollowSource): ClientConnectionParts {
    const { replica, meter, onError } = options;
    const { now } = this;

    return {
      app: options.app,
      service: options.service,
      ownKeys: options.ownKeys,
      time: options.time,
      finality: options.finality,
      latestMembers: () => (options.epochs?.documents?.at(-1) ?? replica.document).members,
      isAuxiliaryAt: options.isAuxiliaryAt ?? (() => false),
      lacksRecovery: options.lacksRecovery,
      mayRead: options.mayRead ?? (() => true),
      findReaderWait: options.findReaderWait,
      notices: options.notices,
      encodedReport: options.report ?? (() => new Uint8Array()),
      replica,
      limits,
      meter,
      onError,
      // Uses the parameters of the current epoch.
      get wire() {
        return { sha256: replica.crypto.sha256, parameters: replica.document.parameters };
      },
      tracker: this.tracker,
      signer: this.#signer,
      followSource: source,
      budget: this.budget,
      mempoolQuota: new AddressQuota(limits.mempoolRoom),
      roundRobin: new RoundRobin({ turnMsMax: limits.turnMsMax, now }),
      uplink: this.uplink,
      now,
      isDraining: () => this.#draining,
      bundleLimitPerConnection: () =>
        this.tracker.size < limits.waitingBundlesMax / 2
          ? limits.waitingBundlesMax
          : Math.max(1, Math.floor(limits.waitingBundlesMax / this.#connections.size)),
      answerStateQuery: async (question, asker) =>
        this.#signer.signFrame(await this.#answerStateQuery(question, asker)),
      answerDetailQuery: async ({ nonce, topic: bytes }, account) => {
        const topic = Buffer.from(bytes).toString('latin1');
        const report = Buffer.from(JSON.stringify({ topic, detail: (await options.detail?.(topic, account)) ?? null }));
        return this.#signer.signFrame({ kind: 'explain-here', nonce, report });
      },
      epochsFrame: (from) => this.#signer.signFrame(epochProofsFrom(from, options.epochs?.proofs ?? [])),
      headFrame: () => this.#signedHeadFrame(),
      onConnectionClosed: (connection) => {
        this.#connections.delete(connection);
        meter.gauge('synod_client_connections', this.#connections.size);
      },
      adjustStreamCount: (change) => {
        this.#streams += change;
        meter.gauge('synod_follow_streams', this.#streams);
      },
    };
  }

  get connections(): number {
    return this.#connections.size;
  }

  /** [EPO-22] Announces a new epoch to all clients, and wakes their streams. */
  enterEpoch(epoch: Epoch): void {
    this.#parts.followSource.onNewEpoch();
    // Send the epoch proof before anything that the new members sign, so that no client has to ask for it [WIRE-35].
    this.#sendToAll(() => this.#parts.epochsFrame(epoch));
    this.#announceHead();
    for (const connection of this.#connections) connection.onNewBlocks();
  }

  /** Takes over an authenticated client connection. Above the limit, closes it with a code. */
  acceptClient(socket: ClientSocket): ClientSocketEvents {
    const connection = new ClientConnection(socket, this.#parts);
    if (this.#draining || this.#connections.size >= this.#parts.limits.connectionsMax) {
      connection.close(this.#draining ? 'draining' : 'clients-too-many');
      return connection;
    }

    this.#connections.add(connection);
    this.#meter.gauge('synod_client_connections', this.#connections.size);
    return connection;
  }

  /** Refuses new bundles and ends the streams. Bundles in flight still get their receipts. */
  drain(): void {
    this.#draining = true;
    for (const connection of this.#connections) connection.runOrDisconnect(() => connection.drain());
  }

  /** Call this after the replica has drained. */
  close(): void {
    this.#draining = true;
    this.#unsubscribe();
    for (const connection of [...this.#connections]) connection.close('draining');
    this.tracker.close();
    this.refusals.close();
  }

  /** Tells all clients where to send next, at most once per turn. */
  #announceHead(): void {
    if (this.#headDue || this.#connections.size === 0) return;
    this.#headDue = true;
    setImmediate(() => {
      this.#headDue = false;
      this.#sendToAll(() => this.#signedHeadFrame());
    });
  }

  #sendToAll(buildFrame: () => Bytes): void {
    let frame: Bytes | undefined;
    for (const connection of [...this.#connections])
      connection.runOrDisconnect(() => {
        frame ??= buildFrame();
        connection.send(frame);
      });
  }

  /** [EPO-20] Gives the same answers as peers get (daemon/loop/fetch-server.ts). */
  async #answerStateQuery(question: QueryCheckpoint | QueryState, asker: string): Promise<CheckpointHere | StateHere> {
    if (question.kind === 'query-checkpoint') {
      const proof = await this.#fetchServer.answer({ kind: 'fetch-checkpoint' }, asker);
      return { kind: 'checkpoint-here', proof: proof?.kind === 'checkpoint-proof' ? proof : null };
    }

    const { height, chunk } = question;
    const answer = await this.#fetchServer.answer({ kind: 'fetch-state', height, chunk }, asker);
    return { kind: 'state-here', height, chunk, found: answer?.kind === 'state-chunk' ? answer : null };
  }

  /** Returns the signed head of this replica. One signature serves all clients until the head or its time moves. */
  #signedHeadFrame(): Bytes {
    const { epoch, view, primary, phase } = this.#replica.explain();
    const { height, certificate: known } = this.#replica.head();
    // The replica may know a certificate of a lower block only; it proves nothing of this height.
    const certificate = known?.height === height ? known : null;
    const lowest = asHeight(Math.min(this.reader.extent.lowest, height + 1));

    // An observer sets this flag if it cannot pass bundles straight on to the members [RLY-2].
    const reach = this.#replica.memberReachability?.();
    const quarantined = reach ? reach.have < reach.need || phase === 'catching-up' : phase === 'quarantine';

    const now = this.#replica.quorumTime();
    const time = now === null ? null : asWallTime(now - (now % HEAD_TIME_MS));
    const head = { kind: 'head', epoch, view, primary, height, lowest, quarantined, time } as const;

    const facts = [...Object.values(head), certificate === null, toHex(this.#publicKey())].join();
    if (this.#signedHead?.cacheKey !== facts)
      this.#signedHead = { cacheKey: facts, frame: this.#signer.signFrame({ ...head, certificate }) };
    return this.#signedHead.frame;
  }
}

/** [WIRE-35] Returns as many epoch proofs as fit into one answer. The first always fits. */
function epochProofsFrom(from: Epoch, known: readonly Bytes[]): Epochs {
  const proofs: Bytes[] = [];
  let bytes = 0;
  for (const proof of known.slice(from - 1, from - 1 + EPOCH_PROOFS_MAX)) {
    bytes += proof.length;
    if (bytes > EPOCH_PROOFS_BYTES_MAX) break;
    proofs.push(proof);
  }
  return { kind: 'epochs', from, proofs };
}
