// A stream of decided blocks, verified, in order, each once. `Client.follow` returns it.
//
// The stream reads from one node, its source, on a connection of its own. stream-verifier.ts verifies the blocks, so a
// source cannot forge one. But a source can withhold blocks, and silence looks like a quiet chain. The stream therefore
// watches the certified heads that the other replicas report to the client.
//
// The stream is in one of four states:
//   choosing    It has no source. It prefers a node that has not lied, then the best history, then a backup.
//   dialling    The connection to the source is not open yet.
//   reading     It has asked for blocks, and grants credit as the consumer takes them.
//   ended       It has reached `to`, the caller has left the loop, or there is an error.
// If the source withholds, lies or disconnects, the stream chooses another one, and continues at the next height.
// A source can also send true blocks just too often to count as silent. So while the consumer waits for blocks that are
// certified already, the nodes that offer those blocks take turns.
// A change of source drops a half-received frame, and the blocks that wait for their certificate. So if a source runs
// out of time, the next one gets twice as long (net/deadline.ts).
// During a long sync, frames pass through lookahead-queue.ts, while other threads verify their signatures.
//
// Invariants:
//   - Only verified blocks move the position, so a change of source neither skips nor repeats a block.
//   - The source may send only as many blocks as it has credit for, so a slow consumer does not fill the memory.
//     block-buffer.ts sizes the credit in bytes. If the blocks grow beyond it, the stream leaves the source, unblamed.
//   - One replica cannot end the stream: `pruned` and `read-refused` need f+1 replicas. A stream that reads only from
//     non-members has no such quorum, and takes their answers.
//
// Example: the stream has delivered block 70, and its source falls silent. Another replica reports a certificate for
// block 75. After `withholdMs` the stream distrusts the source, and asks another node for the blocks from 71 on.

import { asHash, asHeight, type Height, type ReplicaId } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { EpochChain, TrustedHead } from '../../protocol/verify/verify.ts';
import type { FollowBlocks, FollowEnd, GatewayMessage } from '../../protocol/wire/client-messages.ts';
import { CertificateLookahead } from '../certificate-lookahead.ts';
import { ClientError } from '../errors.ts';
import { backoffMs } from '../net/backoff.ts';
import type { ChainView } from '../net/chain-view.ts';
import { AdaptiveDeadline } from '../net/deadline.ts';
import type { ConnectionEvents, ReplicaConnection } from '../net/replica-connection.ts';
import type { Settings } from '../options.ts';
import { takeBytes } from '../take-bytes.ts';
import { BlockBuffer } from './block-buffer.ts';
import { LookaheadQueue } from './lookahead-queue.ts';
import { type FollowedBlock, StreamVerifier } from './stream-verifier.ts';

export interface FollowRequest {
  /**
   * `newest`: the highest certified block that is known now, and all after it. `oldest`: the first that is still kept.
   */
  readonly from?: 'oldest' | 'newest' | number;
  /** The last height wanted. If absent, the stream waits for new blocks forever. */
  readonly to?: number;
  readonly headersOnly?: boolean;
  /** The name of one of the client's `sources`. The stream then reads from no other node. */
  readonly source?: string;
  /** The caller's last block, which makes `from` optional: the stream continues it, or ends with `history-fork`. */
  readonly after?: { readonly height: number; readonly hash: Uint8Array; readonly epoch?: TrustedHead['epoch'] };
  /**
   * Called at the start, and at each change. `live`: a quorum of the members answers this client, so silence means a
   * quiet chain. `outage`: blocks may be missing. A client with only `sources` cannot know, and is always in an outage.
   */
  readonly onStatus?: (status: 'live' | 'outage') => void;
}

export interface FollowContext {
  readonly epochs: EpochChain;
  readonly settings: Settings;
  /** The most other threads that verify signatures. Default: as many as the machine allows. */
  readonly threadsMax?: number | undefined;
  readonly chain: ChainView;
  /** The client's own connections. Their heads show which replica to ask, and whether the stream is behind. */
  readonly connections: readonly ReplicaConnection[];
  /** Connections to nodes that are not members, which can also serve streams. */
  readonly sources: readonly ReplicaConnection[];
  /** Reports a block of an epoch that the client does not know, or has not entered yet. */
  readonly onNewerEpoch: (connection: ReplicaConnection | null) => void;
  /** Creates a separate connection to the same replica. */
  readonly createConnection: (to: ReplicaConnection, events: ConnectionEvents) => ReplicaConnection;
  /**
   * `onOtherMessage` passes on a message that is not for the stream. `onCertificate` reports a verified certificate.
   */
  readonly onOtherMessage: (connection: ReplicaConnection, message: GatewayMessage) => void;
  readonly onCertificate: () => void;
  /** Reports that this node's blocks have missed their deadline, and the next deadline in ms. */
  readonly onDeadlineMissed: (connection: ReplicaConnection, nextDeadlineMs: number) => void;
  readonly onStreamEnded: (stream: FollowStream) => void;
}

/** How often one replica may move its oldest block upwards before the stream has begun. */
const prunedAnswersMax = 8;
/** A source's turn ends when it has kept the consumer waiting for this many deadlines. */
const TURN_FACTOR = 4;
/** A large window is granted in parts of this many blocks, so that little of it lies unused. */
const GRANT_BLOCKS = 256;
/** With these codes, an honest node may be able to serve the stream later. */
const NOT_READY_CODES = ['inclusion-unproven', 'draining', 'catching-up'];

type Result = IteratorResult<FollowedBlock, undefined>;

/** Returns the height at which a stream begins. For `oldest`, the source may move it up later. */
function firstHeight(from: NonNullable<FollowRequest['from']>, head: Height): number {
  if (from === 'oldest') return 1;
  return from === 'newest' ? Math.max(1, head) : from;
}

/**
 * A stream of verified blocks, from `Client.follow`. Read it with `for await`.
 *
 * @example Print every transaction, and wait for new ones
 * ```ts
 * import type { Client } from 'synod-client';
 *
 * declare const client: Client; // from `connect`
 *
 * for await (const block of client.follow({ from: 'oldest' }))
 *   for (const bundle of block.bundles ?? [])
 *     for (const bytes of bundle.transactions) console.log(block.header.height, new TextDecoder().decode(bytes));
 * ```
 */
export class FollowStream implements AsyncIterableIterator<FollowedBlock, undefined> {
  readonly #context: FollowContext;
  readonly #startsAtOldest: boolean;
  readonly #to: Height;
  readonly #headersOnly: boolean;
  readonly #verifier: StreamVerifier;
  /** Proved blocks that the consumer has not taken. */
  readonly #buffer: BlockBuffer;
  /** The source's frames that are not verified yet. Their blocks still count as unused credit. */
  readonly #frames: LookaheadQueue;
  readonly #waitingConsumers: {
    readonly resolve: (result: Result) => void;
    readonly reject: (error: ClientError) => void;
  }[] = [];
  #source: ReplicaConnection | null = null;
  /** The client's own connection to the same replica as #source. */
  #sourceConnection: ReplicaConnection | null = null;
  /** True if the follow request was sent on the source's current connection. */
  #hasRequested = false;
  /** Blocks granted to the source that it has not sent. */
  #credit = 0;
  /** Replicas that failed since the last block; tried again when no other is left. */
  readonly #failedNodes = new Set<ReplicaId>();
  /** Replicas that have pruned the next height, each with its lowest remaining height. */
  readonly #prunedNodes = new Map<ReplicaId, Height>();
  /** Nodes that have refused this client's key since the last block, each with the time of its first refusal. */
  readonly #refusals = new Map<string, number>();
  #prunedAnswers = 0;
  /**
   * Counts the answers since the last block by which a node cannot serve the stream yet.
   * Each doubles the pause before all nodes are asked again.
   */
  #notReadyAnswers = 0;
  #prunedRounds = 0;
  #behindSince: number | null = null;
  /** [NET-8] The time for a dial, and for the next certificate. */
  readonly #deadline: AdaptiveDeadline;
  /** The period that the deadline will count as a turn. A stream at the head has no real turns: it keeps its source. */
  #period = { beganAt: performance.now(), longestWaitMs: 0 };
  /** How long the consumer has waited for this source, since the stream was last at the head. */
  #waitedMs = 0;
  #tickedAt = 0;
  /** When each node was last left. */
  readonly #leftAt = new WeakMap<ReplicaConnection, number>();
  #nextAttemptAt = 0;
  #dialledAt = 0;
  readonly #onStatus: FollowRequest['onStatus'];
  #status: 'live' | 'outage' | null = null;
  #end: ClientError | 'done' | null = null;

  /** @internal Only `Client.follow` creates a stream. */
  constructor(
    context: FollowContext,
    { after, from = after === undefined ? 0 : after.height + 1, to, headersOnly, onStatus }: FollowRequest,
  ) {
    this.#onStatus = onStatus;
    this.#context = context;
    this.#deadline = new AdaptiveDeadline(context.settings.withholdMs);

    const first = firstHeight(from, context.chain.height);
    const last = to ?? Number.MAX_SAFE_INTEGER;
    if (!Number.isSafeInteger(first) || first < 1) throw new ClientError('option-invalid', { option: 'from' });
    if (after !== undefined && (after.height !== first - 1 || after.hash?.length !== 32))
      throw new ClientError('option-invalid', { option: 'after' });
    if (!Number.isSafeInteger(last) || last < first) throw new ClientError('option-invalid', { option: 'to' });

    this.#startsAtOldest = from === 'oldest' && after === undefined;
    this.#to = asHeight(last);
    this.#headersOnly = headersOnly ?? false;
    this.#buffer = new BlockBuffer(context.settings.followBlocksMax);

    const lookahead = new CertificateLookahead(context.epochs, context.threadsMax);
    this.#frames = new LookaheadQueue(lookahead, (frame) => this.#verifyFrame(frame));
    this.#verifier = new StreamVerifier({
      seen: lookahead,
      epochs: context.epochs,
      from: asHeight(first),
      to: this.#to,
      headersOnly: this.#headersOnly,
      trusted: after && { ...after, height: asHeight(after.height), hash: asHash(takeBytes(after.hash, 'after')) },
    });

    this.tick(performance.now());
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /**
   * Waits for the next block.
   *
   * @throws {@link ClientError} `pruned`, `read-refused`, `history-fork`, `closed` or `rules-unknown`. The stream has
   *   then ended.
   */
  next(): Promise<Result> {
    const block = this.#buffer.shift();
    if (block !== undefined) {
      this.#maybeGrantCredit();
      return Promise.resolve({ done: false, value: block });
    }

    if (this.#end === 'done') return Promise.resolve({ done: true, value: undefined });
    if (this.#end !== null) {
      const error = this.#end;
      this.#end = 'done';
      return Promise.reject(error);
    }

    return new Promise((resolve, reject) => this.#waitingConsumers.push({ resolve, reject }));
  }

  /** Ends the stream. A `break` out of `for await` calls this. */
  return(): Promise<Result> {
    this.#buffer.clear();
    this.#endStream('done');
    return Promise.resolve({ done: true, value: undefined });
  }

  /**
   * Ends the stream with an error, after the buffered blocks.
   * @internal
   */
  fail(error: ClientError): void {
    this.#endStream(error);
  }

  /**
   * Handles a new epoch, in which members and their numbers may differ. The source may continue, since its blocks are
   * verified.
   * @internal
   */
  enterEpoch(): void {
    this.#failedNodes.clear();
    this.#prunedNodes.clear();
    this.#prunedRounds = 0;

    const member = this.#sourceConnection?.member ?? null;
    const isGone =
      this.#sourceConnection?.state === 'closed' ||
      (member !== null && this.#source?.tryUpdateMember(member) === false);
    if (isGone) this.#dropSource('not-a-member', 'keep');
  }

  /**
   * Chooses a source, or leaves one that is unreachable or withholds blocks. The client calls this every few
   * milliseconds.
   * @internal
   */
  tick(now: number): void {
    if (this.#end !== null) return;

    const { chain, settings } = this.#context;
    if (chain.height < this.#verifier.nextHeight) this.#waitedMs = 0;
    else if (this.#hasRequested && this.#waitingConsumers.length > 0) this.#waitedMs += now - this.#tickedAt;
    this.#tickedAt = now;

    this.#updateStatus();
    if (this.#verifier.isForked) return this.#endStream(this.#forkError());

    if (this.#source === null) {
      if (now >= this.#nextAttemptAt) this.#chooseSource(now);
      return;
    }

    const source = this.#source;
    source.tick(now, settings.headIntervalMs, settings.silenceMsMax * this.#deadline.factor);
    // The tick has ended a silent connection.
    if (source !== this.#source) return;

    // The replica accepts only the client's main connection, or went down before this one opened.
    // No event would report that. More time helps only a dial that has not failed.
    const hasFailed = source.lastCode !== null;
    const dialMsMax = hasFailed ? settings.withholdMs : this.#deadline.ms;
    if (source.state !== 'open' && now - this.#dialledAt > dialMsMax) {
      if (!hasFailed) this.#recordMissedDeadline();
      this.#dropSource('unreachable', 'keep');
      return;
    }

    // The source has credit and the next block is certified, but the source does not send it.
    const behind =
      this.#hasRequested &&
      this.#credit > 0 &&
      this.#frames.isEmpty &&
      chain.height >= this.#verifier.nextHeight &&
      this.#verifier.nextHeight <= this.#to;
    if (!behind) this.#behindSince = null;
    else if (this.#behindSince === null) this.#behindSince = now;
    else if (now - this.#behindSince > this.#deadline.ms) this.#dropLateSource('withholding', 'distrust');
  }

  /** Doubles the deadline, and begins a new period. */
  #recordMissedDeadline(): void {
    const { connections, sources } = this.#context;
    this.#deadline.recordMiss(connections.length + sources.length);
    this.#period = { beganAt: performance.now(), longestWaitMs: 0 };
  }

  /** Ends the wait for a certificate. After the length of a turn, tells the deadline the longest of these waits. */
  #recordCertificateWait(): void {
    const now = performance.now();
    const period = this.#period;
    period.longestWaitMs = Math.max(period.longestWaitMs, now - (this.#behindSince ?? now));
    this.#behindSince = null;
    if (now - period.beganAt <= TURN_FACTOR * this.#deadline.ms) return;

    this.#deadline.recordSuccess(period.longestWaitMs);
    this.#period = { beganAt: now, longestWaitMs: 0 };
  }

  /** Leaves a source whose blocks have not come in time. The next source gets more time. */
  #dropLateSource(code: string, judgement: 'keep' | 'distrust'): void {
    const connection = this.#sourceConnection;
    this.#recordMissedDeadline();
    this.#dropSource(code, judgement);
    if (connection !== null) this.#context.onDeadlineMissed(connection, this.#deadline.ms);
  }

  /** Handles the end of the source's connection. Silence is a missed deadline if blocks were due. */
  #onSourceDisconnected(code: string): void {
    if (!this.#verifyQueuedFrames()) return;
    if (code === 'silent' && this.#behindSince !== null) this.#dropLateSource(code, 'keep');
    else this.#dropSource(code, 'keep');
  }

  /** An open connection has a signed head from a moment ago, because a silent one is closed. */
  #updateStatus(): void {
    const { connections, chain } = this.#context;
    const status = connections.filter(({ open }) => open).length >= chain.quorums.quorum ? 'live' : 'outage';
    // The listener runs in a microtask, so that it cannot end the stream in the middle of a tick.
    if (status !== this.#status) queueMicrotask(() => this.#onStatus?.(status));
    this.#status = status;
  }

  /** Chooses a connected replica that was not tried yet. Prefers trusted ones, then their turn, then their history. */
  #chooseSource(now: number): void {
    const { connections, sources } = this.#context;
    const ready = [...connections, ...sources].filter((connection) => connection.open);
    const untried = ready.filter((connection) => !this.#failedNodes.has(connection.id));
    if (untried.length === 0) return this.#onAllNodesTried(ready, now);

    const historyRank = (connection: ReplicaConnection) =>
      this.#startsAtOldest ? (connection.claim?.lowest ?? 0) : -(connection.claim?.height ?? 0);
    const rotationRank = (each: ReplicaConnection) =>
      this.#offersNextBlock(each) ? (this.#leftAt.get(each) ?? 0) : Number.MAX_VALUE;
    // Backups first: the primary has enough to do.
    const primary = this.#context.chain.primary;
    untried.sort(
      (a, b) =>
        Number(b.trusted) - Number(a.trusted) ||
        rotationRank(a) - rotationRank(b) ||
        historyRank(a) - historyRank(b) ||
        Number(a.id === primary) - Number(b.id === primary),
    );
    const connection = untried[0];
    if (connection === undefined) return;

    if (this.#startsAtOldest && connection.claim !== null)
      this.#verifier.skipTo(asHeight(Math.max(1, connection.claim.lowest)));
    this.#sourceConnection = connection;
    this.#dialledAt = now;
    this.#waitedMs = 0;
    this.#behindSince = null;
    this.#prunedAnswers = 0;

    this.#source = this.#context.createConnection(connection, {
      onOpened: () => this.#maybeRequestBlocks(),
      onEnded: (_, code) => this.#onSourceDisconnected(code),
      onRefused: (_, code) => this.#dropSource(code, 'keep'),
      onSuspected: (_, code) => this.#dropSource(code, 'suspect'),
      onMessage: (_, message) => this.#onMessage(message),
      onNewerEpoch: () => this.#context.onNewerEpoch(connection),
    });
    this.#source.start();
  }

  /** Schedules the next round of attempts, or ends the stream if enough nodes refuse it or have pruned its block. */
  #onAllNodesTried(ready: readonly ReplicaConnection[], now: number): void {
    const { connections, chain, settings } = this.#context;
    this.#failedNodes.clear();
    const limits = { firstMs: settings.reconnectMs, maxMs: settings.reconnectMsMax };
    this.#nextAttemptAt = now + backoffMs(limits, this.#notReadyAnswers);

    if (this.#isReadRefused(now))
      return this.#endStream(new ClientError('read-refused', { replicas: [...this.#refusals.keys()] }));

    // Give up if f+1 replicas have pruned the block, and all others have failed twice.
    if (this.#prunedNodes.size < (connections.length === 0 ? 1 : chain.quorums.oneHonest)) return;
    this.#prunedRounds += 1;
    if (this.#prunedRounds < 2 && !ready.every(({ id }) => this.#prunedNodes.has(id))) return;

    const lowest = Math.min(...this.#prunedNodes.values());
    this.#endStream(new ClientError('pruned', { height: this.#verifier.nextHeight, lowest }));
  }

  /**
   * True if the stream has begun, and this node claims to have its next block. A distrusted node counts too: on a thin
   * link all honest nodes may have been late, and a slow liar would then keep the stream.
   */
  #offersNextBlock({ open, claim }: ReplicaConnection): boolean {
    const { hasProvedBlock, nextHeight } = this.#verifier;
    return hasProvedBlock && open && claim !== null && claim.lowest <= nextHeight && nextHeight <= claim.height;
  }

  get #isTurnOver(): boolean {
    const { connections, sources } = this.#context;
    if (this.#waitedMs <= TURN_FACTOR * this.#deadline.ms) return false;
    return [...connections, ...sources].some((each) => each !== this.#sourceConnection && this.#offersNextBlock(each));
  }

  /** True if f+1 replicas refuse this key, and the other nodes have had time to connect. */
  #isReadRefused(now: number): boolean {
    const { connections, sources, chain, settings } = this.#context;
    const refuses = ({ name }: ReplicaConnection) => this.#refusals.has(name);
    if (connections.length > 0 && connections.filter(refuses).length < chain.quorums.oneHonest) return false;
    return (
      [...connections, ...sources].every(refuses) || now - Math.min(...this.#refusals.values()) > settings.withholdMs
    );
  }

  /**
   * Closes the connection to the source, and chooses another. `judgement` says how the client treats that node from now
   * on.
   */
  #dropSource(code: string, judgement: 'keep' | 'distrust' | 'suspect'): void {
    const connection = this.#sourceConnection;
    const source = this.#source;
    if (source === null || connection === null) return;

    this.#source = null;
    this.#sourceConnection = null;
    this.#hasRequested = false;
    this.#credit = 0;
    this.#frames.clear();
    this.#verifier.restart();

    this.#failedNodes.add(connection.id);
    this.#leftAt.set(connection, performance.now());
    if (NOT_READY_CODES.includes(code)) this.#notReadyAnswers += 1;
    if (code !== 'read-refused') this.#refusals.delete(connection.name);
    else if (!this.#refusals.has(connection.name)) this.#refusals.set(connection.name, performance.now());
    source.close();

    // [VER-8] Every source would send the same proof.
    if (code === 'rules-unknown') return this.fail(new ClientError(code));
    if (judgement === 'suspect') connection.disconnectAsFaulty(code);
    if (judgement === 'distrust') connection.deprioritize(code);
    if (this.#end === null) this.#chooseSource(performance.now());
  }

  #isOfUnknownEpoch({ headerBytes }: FollowBlocks['blocks'][number]): boolean {
    const header = decodeHeader(headerBytes);
    return header !== undefined && header.epoch > this.#context.epochs.last.epoch;
  }

  /** Returns how many more blocks the source may be allowed to send. */
  #grantableCredit(): number {
    return this.#windowBlocks - this.#buffer.length - this.#credit - this.#verifier.unprovedCount;
  }

  get #windowBlocks(): number {
    return this.#buffer.windowBlocks(this.#context.chain.parameters.window);
  }

  #maybeRequestBlocks(): void {
    const room = this.#grantableCredit();
    if (this.#source?.state !== 'open' || room < 1) return;
    this.#hasRequested = true;
    this.#credit = room;
    const to = asHeight(this.#to === Number.MAX_SAFE_INTEGER ? 0 : this.#to);
    this.#source.send({
      kind: 'follow',
      from: this.#verifier.nextHeight,
      to,
      headersOnly: this.#headersOnly,
      credit: room,
    });
  }

  /** Grants credit after the consumer took a block: much at once, since every grant is a signed message. */
  #maybeGrantCredit(): void {
    if (this.#source?.state !== 'open' || this.#end !== null) return;
    if (!this.#hasRequested) {
      this.#maybeRequestBlocks();
      return;
    }

    // Many blocks may wait for one certificate. Then no consumer can make room, and only more blocks help.
    const isStarved = this.#credit === 0 && this.#buffer.length === 0;
    if (!isStarved && this.#grantableCredit() < Math.min(GRANT_BLOCKS, this.#windowBlocks / 2)) return;

    const blocks = Math.max(1, this.#grantableCredit());
    this.#credit += blocks;
    this.#source.send({ kind: 'credit', blocks });
  }

  #onMessage(message: GatewayMessage): void {
    const connection = this.#sourceConnection;
    if (connection === null || this.#end !== null) return;

    if (message.kind === 'follow-blocks') {
      if (this.#hasRequested) this.#frames.push(message);
    } else if (message.kind === 'follow-end') {
      if (this.#verifyQueuedFrames()) this.#onFollowEnd(connection, message);
    } else this.#context.onOtherMessage(connection, message);
  }

  /** Verifies the frames that came before the end of a source's stream. Returns false if that source is left by then. */
  #verifyQueuedFrames(): boolean {
    const source = this.#source;
    this.#frames.flush();
    return this.#source === source;
  }

  #verifyFrame(message: FollowBlocks): void {
    const connection = this.#sourceConnection;
    const firstUnproved = this.#verifier.nextHeight;
    for (const block of message.blocks) {
      const provedBlocks = this.#verifier.verifyBlock(block);
      if ('refused' in provedBlocks) {
        if (provedBlocks.refused === 'certificate-epoch' && this.#isOfUnknownEpoch(block)) {
          this.#context.onNewerEpoch(connection);
          this.#dropSource('epoch-unknown', 'keep');
          return;
        }
        if (provedBlocks.refused === 'history-fork') return this.#endStream(this.#forkError());
        if (provedBlocks.refused === 'inclusion-unproven') return this.#dropSourceWithoutProof();
        this.#dropSource(provedBlocks.refused, 'suspect');
        return;
      }

      if (provedBlocks.length > 0) {
        const certificate = block.certificate;
        if (certificate !== null) this.#context.chain.recordCertificate(certificate);
        this.#failedNodes.clear();
        this.#prunedNodes.clear();
        this.#prunedRounds = 0;
        this.#refusals.clear();
        this.#notReadyAnswers = 0;
        this.#recordCertificateWait();
      }

      this.#deliverBlocks(provedBlocks);
      if (this.#end !== null) return;
    }

    // Blocks above `to` are headers that prove it; they are sent without credit.
    const wanted = Math.min(message.blocks.length, this.#credit);
    this.#credit -= wanted;
    const hasExceededCredit = this.#credit === 0 && wanted < message.blocks.length;
    if (hasExceededCredit && this.#verifier.nextHeight + this.#verifier.unprovedCount <= this.#to) {
      this.#dropSource('follow-credit', 'suspect');
      return;
    }
    this.#context.onCertificate();

    // The blocks have outgrown their credit, which is not the source's fault. Only a new connection has no credit.
    if (this.#credit > 0 && this.#buffer.hasOverflowed(this.#context.chain.parameters.window))
      return this.#dropSource('buffer-full', 'keep');

    // A turn ends at a certificate, so that no certified run is fetched twice.
    const hasProved = this.#verifier.nextHeight > firstUnproved;
    if (hasProved && this.#isTurnOver) this.#dropSource('slow', 'keep');
    else this.#maybeGrantCredit();
  }

  /**
   * [EPO-28] Leaves the replica without suspicion.
   * It may not have seen the end of the epoch yet, and then cannot have the proof.
   */
  #dropSourceWithoutProof(): void {
    this.#dropSource('inclusion-unproven', 'keep');
  }

  #forkError(): ClientError {
    return new ClientError('history-fork', { height: this.#verifier.nextHeight - 1 });
  }

  #deliverBlocks(blocks: readonly FollowedBlock[]): void {
    for (const block of blocks) {
      this.#buffer.recordSize(block);
      const consumer = this.#waitingConsumers.shift();
      if (consumer === undefined) this.#buffer.push(block);
      else consumer.resolve({ done: false, value: block });
    }
    if (this.#verifier.nextHeight > this.#to) this.#endStream('done');
  }

  #onFollowEnd(connection: ReplicaConnection, { code, lowest }: FollowEnd): void {
    if (!this.#hasRequested) return;
    switch (code) {
      case 'reached':
        if (this.#verifier.lacksInclusionProof) return this.#dropSourceWithoutProof();
        // If that were true, the stream would have ended with its last block.
        this.#dropSource('follow-reached', 'suspect');
        return;
      case 'draining':
        this.#dropSource(code, 'keep');
        return;
      case 'pruned':
        if (lowest <= this.#verifier.nextHeight) {
          this.#dropSource('follow-pruned', 'suspect');
          return;
        }

        this.#prunedAnswers += 1;
        if (
          this.#startsAtOldest &&
          !this.#verifier.hasProvedBlock &&
          this.#prunedAnswers <= prunedAnswersMax &&
          !this.#isEarlierBlockOffered(lowest)
        ) {
          this.#verifier.skipTo(lowest);
          this.#credit = 0;
          this.#maybeRequestBlocks();
          return;
        }

        this.#prunedNodes.set(connection.id, lowest);
        this.#dropSource(code, 'keep');
        return;
    }
  }

  /**
   * True if a node that was not tried yet offers a block below this height.
   * One node's claim must not make the stream skip that block.
   */
  #isEarlierBlockOffered(below: Height): boolean {
    const { connections, sources } = this.#context;
    const others = [...connections, ...sources].filter(
      (connection) => connection !== this.#sourceConnection && !this.#failedNodes.has(connection.id),
    );
    return others.some(({ open, claim }) => open && claim !== null && claim.lowest < below);
  }

  #endStream(end: ClientError | 'done'): void {
    if (this.#end !== null) return;
    this.#end = end;

    const source = this.#source;
    this.#source = null;
    this.#frames.clear();
    source?.close();

    for (const { resolve, reject } of this.#waitingConsumers.splice(0)) {
      if (end === 'done') resolve({ done: true, value: undefined });
      else reject(end);
    }
    this.#context.onStreamEnded(this);
  }
}
