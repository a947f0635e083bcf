// Drives the loop (daemon/loop/loop.ts) with real sockets, timers and files. In production, only this class steps a
// core. One `Replica` lives for one epoch; node/current-replica.ts hides that from the APIs.
//
// The core and the loop have no I/O, so that the simulator can run the same code. This folder supplies what they lack:
//   frames.ts             the inbox for the frames of peers, with its metrics
//   persist-then-send.ts  writes the log and the vote guard, then signs and sends
//   clock.ts              the time; loop-lag.ts measures stalls, and stopwatch.ts the work for a peer
//   evidence-store.ts     stores evidence
//   recorder.ts           the flight recorder, on the files of segment-files.ts
//   no-op.ts              submits no-ops
//
// Frames, bundles and finished writes only queue an input. All input from one pass of the event loop shares one turn:
// one step of the core. A timer causes a turn if nothing arrives before the core's `wakeAt`. Requests of peers that are
// behind are served from the log, without the core.
//
// A replica runs from `start` until one of three things happens:
//   - Its epoch ends. It takes no more turns, and `stopAndTakeInputs` returns the unused input for the next replica.
//   - It drains. It refuses new bundles, transfers leadership if it leads, finishes its writes and stops.
//   - A write fails or the core throws. It stops at once and sends nothing more, because going on could break
//     agreement. The subscribers receive `onFatalError`, and the process must end.
//
// Example: a proposal and a status message arrive in one pass of the event loop. One turn verifies both and steps the
// core, which asks for a record and a prepare. When the write is durable, the prepare is signed and sent, and becomes
// an input of the next turn. docs/explain/architecture.md follows a whole transaction.

import { randomBytes } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Guard } from '../../keys/guard/guard.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isAuxiliaryIn, isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { asMillis, type Hash, type Height, type Millis, type ReplicaId } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import type {
  Admission,
  Core,
  EpochEnd,
  Input,
  ReadAnswer,
  Ready,
  ServeRequest,
  Stall,
  StepObserver,
} from '../../protocol/core.ts';
import type { BlockSigner, Proven } from '../../protocol/engine/crash-proof.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochId } from '../../protocol/epoch/history.ts';
import type { VerifyContext } from '../../protocol/verify/verify.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { StorageError } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { FetchServer } from '../loop/fetch-server.ts';
import { type Channel, type FetchAnswer, type FetchRequest, proposedHeightOf } from '../loop/kinds.ts';
import { LOOP_LIMITS } from '../loop/limits.ts';
import { Loop, type UnprocessedInputs } from '../loop/loop.ts';
import { runReads, withStepTiming } from '../loop/read-steps.ts';
import { PeerShares, SHARE_LIMITS, SHARE_PRICES } from '../loop/shares.ts';
import type { Logger, Meter, PeerEvents, PeerTransport, ReadPoint, ReplicaEvents } from '../ports.ts';
import type { Clock } from './clock.ts';
import { logLineOf } from './event-log.ts';
import type { EvidenceStore } from './evidence-store.ts';
import { createFrameInbox, type FrameInbox } from './frames.ts';
import { LoopLag } from './loop-lag.ts';
import { ReplicaOutput } from './persist-then-send.ts';
import type { StepRecorder } from './recorder.ts';
import { processorPart, stopwatch } from './stopwatch.ts';
import { UplinkWatch } from './uplink-watch.ts';

/** How often a drain or a transfer of leadership checks whether it has finished. */
const CHECK_MS = 10;
/** A transfer of leadership is given up after this many view timeouts. */
const TRANSFER_TIMEOUTS_MAX = 4;

export interface ReplicaParts {
  readonly core: Core;
  readonly genesis: Genesis;
  readonly self: ReplicaId;
  readonly crypto: Crypto;
  readonly verify: VerifyContext;
  readonly log: LogStore;
  readonly guard: Guard;
  readonly clock: Clock;
  /** [DMG-7] Called when a batch is durable in the log. */
  readonly written?: (() => void) | undefined;
  /** [DISK-5] Called before each write. Throws if the files have gone. */
  readonly assertFilesInPlace?: () => void;
  readonly isDiskLow?: () => boolean;
  readonly meter: Meter;
  readonly logger: Logger;
  readonly evidence: Pick<EvidenceStore, 'storeEvidence' | 'storeNewViews'>;
  /** Null if recording is off. */
  readonly recorder: StepRecorder | null;
  /** [CFT-PR-1] Set in crash-fault mode, in which this replica's signature is the proof of a block. */
  readonly blockSigner?: BlockSigner | undefined;
  /** The head that was recovered. */
  readonly head: { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
}

/** The parts that others may read. daemon/node/current-replica.ts presents them to the APIs. */
interface ReplicaView extends Pick<ReplicaParts, 'genesis' | 'self' | 'crypto' | 'log' | 'clock'> {
  readonly core: Pick<
    Core,
    | 'explain'
    | 'explainHeight'
    | 'explainBundle'
    | 'explainMempool'
    | 'uplinkLoad'
    | 'grants'
    | 'noOpHeight'
    | 'chainTime'
    | 'quorumAheadMs'
  >;
}

export class Replica implements PeerEvents {
  readonly view: ReplicaView;
  readonly document: EpochDocument;
  readonly #parts: ReplicaParts;
  readonly #fetchServer: FetchServer;
  readonly #output: ReplicaOutput;
  #transport: PeerTransport | null = null;

  readonly #inbox: FrameInbox;
  readonly #shares: PeerShares | undefined;
  /** The peers that were last reported as throttled, and when. */
  #reported = { peers: [] as readonly ReplicaId[], at: Number.NEGATIVE_INFINITY };
  readonly #uplinkWatch: UplinkWatch;
  readonly #loop: Loop<Bytes>;
  #turn: NodeJS.Immediate | null = null;
  #wakeTimer: NodeJS.Timeout | null = null;
  #wakeTimerAt: Millis = asMillis(0);
  #stopped = false;
  #draining = false;
  /** True if this replica is transferring leadership before it stops. */
  #isTransferring = false;
  #fatal: Error | null = null;
  readonly #subscribers = new Set<ReplicaEvents>();
  #head: { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
  readonly #phaseMeter: PhaseMeter;
  readonly #loopLag: LoopLag;
  readonly #reads = new ReadTracker();

  constructor(parts: ReplicaParts) {
    this.#parts = parts;
    this.view = parts;
    this.document = parts.verify.document;
    this.#head = parts.head;

    const imposedWorkMs = () => this.#shares?.imposedWorkMs ?? 0;
    this.#output = new ReplicaOutput({
      ...parts,
      document: parts.verify.document,
      imposedWorkMs,
      returnToCore: (inputs) => this.#loop.enqueueFromPersister(inputs),
      onWriteFailed: (error) => this.#stopOnFatalError(error),
    });

    const { core, verify, meter, self, log, blockSigner, clock } = parts;
    const faultyMax = quorumsOf(verify.document).f;
    const now = () => performance.now();
    const hasShares = core.primary !== undefined;
    this.#shares = hasShares ? new PeerShares({ core, self, faultyMax, now, stopwatch, processorPart }) : undefined;
    this.#uplinkWatch = new UplinkWatch(core);

    this.#inbox = createFrameInbox({
      core,
      shares: this.#shares,
      now,
      verify,
      meter,
      onRefused: (from, code, kind) => this.#onRefused(from, code, kind, 'frame'),
    });

    this.#loop = new Loop({
      self,
      inbox: this.#inbox,
      log,
      blockSigner,
      isDiskLow: parts.isDiskLow,
      wallAheadMs: () => clock.wallAheadMs(),
      drainStalls: (lateMs) => this.#drainStalls(lateMs),
      step: (inputs, now, observer) => this.#stepAndRecord(inputs, now, observer),
      deliver: (blocks) => this.#deliverBlocks(blocks),
      persistThenSend: (ready) => this.#output.persistThenSend(ready),
      serveRequest: (serving, done) => void this.#serveRequest(serving).then(done),
      fetchFromOwnLog: (request, take) => void this.#fetchFromOwnLog(request).then(take),
      scheduleTurn: () => this.#scheduleTurn(),
    });

    this.#phaseMeter = new PhaseMeter(meter);
    this.#loopLag = new LoopLag(verify.document.parameters.heartbeatMs, { imposedWorkMs });
    const { sha256 } = parts.crypto;
    this.#fetchServer = new FetchServer({
      log: parts.log,
      sha256,
      wire: { sha256, parameters: storedParameters },
      isAuxiliaryAt: () => isAuxiliaryIn(this.document, self),
    });
  }

  /** Begins to take turns. Frames and connections may come from now on. */
  start(transport: PeerTransport): void {
    this.#transport = transport;
    this.#output.start(transport);
    this.#scheduleTurn();
  }

  // ---- what comes in ----------------------------------------------------------------------------------------------

  onFrame(from: ReplicaId, bytes: Bytes, key?: Bytes, sentIn?: EpochId): void {
    if (!this.#stopped) this.#loop.enqueueFrame({ from, frame: bytes, key, sentIn });
  }

  onSlowFrame(peer: ReplicaId): void {
    if (!isByzantine(this.document.protocol)) this.#enqueueInput({ type: 'receiving', peer });
  }

  onConnected(peer: ReplicaId): void {
    this.#shares?.charge(peer, 'vote', SHARE_PRICES.connection);
    this.#enqueueInput({ type: 'connected', peer, secret: randomBytes(32) });
  }

  onDisconnected(peer: ReplicaId): void {
    this.#enqueueInput({ type: 'disconnected', peer });
  }

  submit(bundle: SignedBundle): boolean {
    if (this.#draining || this.#stopped || !this.#loop.submit(bundle)) return false;
    this.#shares?.recordOfferedBundles(this.view.self, [bundle]);
    return true;
  }

  readHeight(): Promise<ReadPoint> {
    return this.#reads.beginRead((id) => this.#enqueueInput({ type: 'read', id }));
  }

  /** While true, the transport leaves the peer's data in the kernel's buffers, and so pushes back on the sender. */
  overloaded(peer: ReplicaId, channel: Channel): boolean {
    const isDiskBehind = channel === 'bulk' && this.#output.waiting.bytes >= LOOP_LIMITS.unwrittenBytesMax;
    return isDiskBehind || this.#inbox.isBlocked(peer, channel);
  }

  #enqueueInput(input: Input): void {
    if (!this.#stopped) this.#loop.enqueueInput(input);
  }

  // ---- a turn -----------------------------------------------------------------------------------------------------

  /** Schedules one turn for all input, after the sockets are read and before the event loop sleeps. */
  #scheduleTurn(): void {
    if (this.#turn !== null || this.#stopped || this.#loop.hasEnded || this.#transport === null) return;
    this.#turn = setImmediate(() => {
      this.#turn = null;
      this.#runTurn();
    });
  }

  #runTurn(): void {
    if (this.#stopped) return;
    try {
      const ready = this.#loop.runTurn(this.#parts.clock.now());
      if (ready !== null) this.#publishResults(ready);
      if (this.#inbox.isBehind) this.#scheduleTurn();
    } catch (error) {
      this.#stopOnFatalError(error);
    }
  }

  #stepAndRecord(inputs: readonly Input[], now: Millis, observer?: StepObserver): Ready {
    const { core, meter, recorder } = this.#parts;
    for (const input of inputs) if (input.type === 'message') this.#maybeStartPhaseTimer(input.signed.message);

    recorder?.beforeStep(core, inputs, now);
    const started = performance.now();
    const ready = this.#stepCore(inputs, now, observer);
    // Record the core's unchanged output, which a replay can reproduce without a key.
    recorder?.afterStep(ready);

    this.#uplinkWatch.sample(now);
    meter.observe('synod_step_ms', performance.now() - started);
    meter.observe('synod_step_inputs', inputs.length);
    for (const { message } of ready.send) this.#maybeStartPhaseTimer(message);
    return ready;
  }

  #maybeStartPhaseTimer(message: ReplicaMessage): void {
    const proposed = proposedHeightOf(message);
    if (proposed !== null) this.#phaseMeter.recordProposed(proposed);
  }

  /**
   * Steps the core, and stores its evidence even if it throws.
   * The evidence may be the reason for the throw (REC-9, PBFT-C-3).
   */
  #stepCore(inputs: readonly Input[], now: Millis, observer?: StepObserver): Ready {
    const { core, evidence, recorder } = this.#parts;
    try {
      return core.step(inputs, now, observer);
    } catch (error) {
      recorder?.recordThrow(error);
      for (const piece of core.unreportedEvidence) evidence.storeEvidence(piece);
      throw error;
    }
  }

  /** [STALL-1] [LINK-4] Returns the inputs that tell the core of this process's own stalls, and of its usual delay. */
  #drainStalls(lateMs: number): Input[] {
    // The core takes a late step for a stall, unless it learns that imposed work has caused the delay.
    const busyMs = lateMs > this.document.parameters.heartbeatMs ? this.#loopLag.recentImposedWorkMs : 0;
    const busy: Input[] = busyMs > 0 ? [{ type: 'imposed-work', ms: busyMs }] : [];

    const stalls: Stall[] = [
      { type: 'stalled', what: 'loop', ms: this.#loopLag.takeStallMs(lateMs, this.#inbox.oldestAt) },
      { type: 'stalled', what: 'disk', ms: this.#output.takeStallMs() },
    ];
    const reported = stalls.filter(({ ms }) => ms > 0);
    for (const { what, ms } of reported) this.#parts.meter.count('synod_stalled_seconds_total', { what }, ms / 1_000);

    const lagMs = this.#loopLag.takeChangedLagMs();
    return lagMs === null ? [...busy, ...reported] : [...busy, ...reported, { type: 'lag', ms: lagMs }];
  }

  #onRefused(from: ReplicaId, code: string, kind: string, what: 'frame' | 'message'): void {
    this.#parts.meter.count('synod_refusals_total', { code, kind });

    // [VER-4] A later build may have sent this frame. It cost no signature check.
    if (code === 'frame-version' || code === 'frame-kind-unknown') return;
    this.#parts.logger.warn({ peer: this.#memberName(from), code, kind }, `refused a ${what}`);
    this.#transport?.banPeer(from, code, what === 'message');
  }

  /** Reports the results of a turn to subscribers, metrics and the logger. */
  #publishResults(ready: Ready): void {
    for (const admission of ready.admissions) this.#publishAdmission(admission);
    this.#reads.resolveReads(ready.reads);

    // Each of these codes means that no honest replica would send the message.
    for (const { from, code, kind } of ready.refusals) this.#onRefused(from, code, kind, 'message');
    for (const evidence of ready.evidence) this.#parts.evidence.storeEvidence(evidence);
    this.#parts.evidence.storeNewViews(ready.records);

    for (const event of ready.events) {
      this.#parts.meter.count('synod_events_total', { type: event.type });
      if (event.type === 'stepped-down') this.#parts.meter.count('synod_step_downs_total', { reason: event.reason });
      if (event.type === 'transferring-leadership') this.#isTransferring = true;
      if (event.type === 'prepared') this.#phaseMeter.recordPrepared(event.height);
      else this.#parts.logger.info(...logLineOf(event, this.document, this.view.self));
      for (const subscriber of this.#subscribers) subscriber.onCoreEvent?.(event);
    }

    if (ready.ended !== null) return this.#onEpochEnded(ready.ended);
    this.#reportLoad();
    this.#armWakeTimer();
  }

  /** Updates the gauges of throttled peers, at most once in `reportMs`. */
  #reportLoad(): void {
    const { meter, logger, clock } = this.#parts;
    if (clock.now() - this.#reported.at < SHARE_LIMITS.reportMs) return;

    const peers = this.throttledPeers();
    for (const { id, name } of this.document.members) {
      if (id !== this.view.self) meter.gauge('synod_peer_throttled', Number(peers.includes(id)), { peer: name });
      const isNewlyThrottled = peers.includes(id) && !this.#reported.peers.includes(id);
      if (isNewlyThrottled)
        logger.warn({ peer: name, code: 'throttled' }, 'a peer asks for more than its share, and is throttled');
    }

    this.#reported = { peers, at: clock.now() };
  }

  throttledPeers(): ReplicaId[] {
    return this.#shares?.throttledPeers() ?? [];
  }

  isUplinkFull(): boolean {
    return this.#uplinkWatch.isFull(this.#parts.clock.now());
  }

  /** Takes no further turn. The owner prepares the next epoch meanwhile, and begins it when this epoch is durable. */
  #onEpochEnded(end: EpochEnd): void {
    this.#reads.close();
    this.#parts.logger.info({ epoch: end.next.epoch - 1, height: end.next.start.height }, 'the epoch has ended');

    // If the replica has stopped by the end of the flush, a write has failed.
    const written = this.#output.flush().then(() => !this.#stopped);
    for (const subscriber of this.#subscribers) subscriber.onEpochEnded?.(end, written);
  }

  /**
   * Sets the timer. Nearly every step moves the wake time later,
   * so an earlier timer is left to fire and is then set again.
   */
  #armWakeTimer(): void {
    if (this.#wakeTimer !== null) {
      if (this.#wakeTimerAt <= this.#loop.wakeAt) return;
      clearTimeout(this.#wakeTimer);
    }

    this.#wakeTimerAt = this.#loop.wakeAt;
    this.#wakeTimer = setTimeout(
      () => {
        this.#wakeTimer = null;
        if (this.#parts.clock.now() >= this.#loop.wakeAt) this.#scheduleTurn();
        else this.#armWakeTimer();
      },
      Math.max(1, this.#loop.wakeAt - this.#parts.clock.now()),
    );
  }

  // ---- requests of peers that are behind ---------------------------------------------------------------------------

  /** [LIVE-1] Answers this replica's own request. Returns null if the log lacks the data, or is damaged. */
  async #fetchFromOwnLog(request: FetchRequest): Promise<FetchAnswer | null> {
    try {
      return await this.#fetchServer.answer(request);
    } catch (error) {
      if (!(error instanceof StorageError) && !this.#stopped) this.#stopOnFatalError(error);
      return null;
    }
  }

  /** Answers a peer's request from the log, and returns the bytes of the answer. */
  async #serveRequest({ to, request, bytesMax }: ServeRequest): Promise<number> {
    const charge = (ms: number, priceMs = 0) => {
      this.#shares?.recordWork(to, ms);
      this.#shares?.charge(to, 'bulk', ms + priceMs);
    };
    try {
      // [SHARE-2] The request may have been queued before its peer got into debt.
      while (!this.#stopped && this.#shares?.checkThrottled(to, 'bulk'))
        await pause(LOOP_LIMITS.turnMsMax, null, { ref: false });

      const answer = await runReads(
        withStepTiming(this.#fetchServer.answerInSteps(request, to, bytesMax), stopwatch, charge),
      );
      const elapsed = stopwatch();
      const bytes = answer === null || this.#stopped ? 0 : this.#output.signAndSend(to, answer);
      charge(elapsed(), SHARE_PRICES.read + SHARE_PRICES.byteOut * bytes);
      return bytes;
    } catch (error) {
      // The log has reported its damage, and the peer will ask another member.
      if (!(error instanceof StorageError) && !this.#stopped) this.#stopOnFatalError(error);
      return 0;
    }
  }

  // ---- output to the APIs -----------------------------------------------------------------------------------------

  #deliverBlocks(blocks: readonly Proven[]): void {
    const { meter } = this.#parts;
    const last = blocks.at(-1)!; // never empty
    const certificate =
      blocks.findLast((decided) => decided.certificate !== null)?.certificate ?? this.#head.certificate;
    this.#head = { height: last.block.header.height, hash: last.block.hash, certificate };

    for (const { block } of blocks) {
      meter.count('synod_blocks_decided_total');
      meter.count('synod_transactions_decided_total', {}, block.header.transactionCount);
      meter.count('synod_bundles_decided_total', {}, block.header.bundleCount);
      meter.count('synod_payload_decided_bytes_total', {}, block.header.payloadBytes);
      this.#phaseMeter.recordDecided(block.header.height);
      this.#shares?.refundDecided(block.bundles);
    }

    for (const subscriber of this.#subscribers) subscriber.onDecided?.(blocks);
  }

  #publishAdmission({ digest, code }: Admission): void {
    this.#parts.meter.count('synod_admissions_total', { code });
    for (const subscriber of this.#subscribers) subscriber.onAdmission?.(digest, code);
  }

  currentWriteMs(): number {
    return this.#output.writingMs;
  }

  head(): { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null } {
    return this.#head;
  }

  subscribe(events: ReplicaEvents): () => void {
    this.#subscribers.add(events);
    return () => this.#subscribers.delete(events);
  }

  queueDepths(): { frames: number; frameBytes: number; inputs: number; records: number } {
    return {
      frames: this.#inbox.size,
      frameBytes: this.#inbox.bytes,
      inputs: this.#loop.queuedInputs,
      records: this.#output.waiting.records,
    };
  }

  /**
   * Gives up the lead.
   * Returns the primary's names before and after, when another member leads, or else after four view timeouts.
   */
  async transferLeadership(): Promise<{ before: string | null; after: string | null }> {
    const leaderName = () => {
      const { phase, primary } = this.view.core.explain();
      return phase === 'view-change' ? null : this.#memberName(primary);
    };

    const before = leaderName();
    const until = performance.now() + TRANSFER_TIMEOUTS_MAX * this.document.parameters.viewTimeoutMs;
    this.#enqueueInput({ type: 'transfer-leadership' });

    const hasOtherLeader = () => ![null, this.#memberName(this.view.self)].includes(leaderName());
    while (!this.#stopped && !hasOtherLeader() && performance.now() < until) await pause(CHECK_MS);
    return { before, after: leaderName() };
  }

  // ---- the end ----------------------------------------------------------------------------------------------------

  /** [CFT-H-1] [STALL-2] A leader transfers leadership first, so that the peers need not wait for a timeout. */
  async drain(): Promise<void> {
    this.#draining = true;
    this.#isTransferring = false;
    this.#enqueueInput({ type: 'transfer-leadership' });

    const { viewTimeoutMs } = this.document.parameters;
    const since = performance.now();
    const isBusy = (): boolean => {
      const { inFlight, phase, primary } = this.view.core.explain();
      const timeouts = (performance.now() - since) / viewTimeoutMs;
      const hasOtherLeader = phase !== 'view-change' && primary !== this.view.self;
      const awaitsDecisions = inFlight > 0 && timeouts < 2;
      const awaitsSuccessor = this.#isTransferring && !hasOtherLeader && timeouts < 1;
      return awaitsDecisions || awaitsSuccessor;
    };

    do await pause(CHECK_MS);
    while (!this.#stopped && isBusy());

    await this.#output.flush();
    this.stop();
  }

  /** [EPO-12] Stops, and returns the input that has arrived since the epoch ended. */
  stopAndTakeInputs(): UnprocessedInputs<Bytes> {
    this.stop();
    return this.#loop.unprocessedInputs();
  }

  stop(): void {
    this.#stopped = true;
    if (this.#turn !== null) clearImmediate(this.#turn);
    if (this.#wakeTimer !== null) clearTimeout(this.#wakeTimer);
    this.#reads.close();
    this.#output.stop();
  }

  get fatal(): Error | null {
    return this.#fatal;
  }

  /** A write failed, or an invariant broke: nothing is sent any more, and the process must end. */
  #stopOnFatalError(cause: unknown): void {
    if (this.#fatal !== null) return;

    const error = cause instanceof Error ? cause : new Error(String(cause));
    this.#fatal = error;
    this.stop();

    this.#parts.logger.error({ error: error.message, name: error.name, stack: error.stack }, 'this replica must stop');
    for (const subscriber of this.#subscribers) subscriber.onFatalError?.(error);
  }

  #memberName(replica: ReplicaId): string {
    return this.document.members[replica]?.name ?? String(replica);
  }
}

/** The callers that wait for a read point. The core answers in bounded time (CFT-RP-4), unless it stops. */
class ReadTracker {
  readonly #waiting = new Map<number, (point: ReadPoint) => void>();
  #lastId = 0;
  #closed = false;

  /** @param sendToCore hands the read to the core */
  beginRead(sendToCore: (id: number) => void): Promise<ReadPoint> {
    if (this.#closed) return Promise.resolve({ refused: 'read-unconfirmed' });

    this.#lastId += 1;
    const id = this.#lastId;
    return new Promise((resolve) => {
      this.#waiting.set(id, resolve);
      sendToCore(id);
    });
  }

  resolveReads(answers: readonly ReadAnswer[]): void {
    for (const { id, ...point } of answers) {
      this.#waiting.get(id)?.(point);
      this.#waiting.delete(id);
    }
  }

  /** [EPO-12] Refuses all reads, because the core has stopped. Callers can retry with the next core. */
  close(): void {
    this.#closed = true;
    for (const resolve of this.#waiting.values()) resolve({ refused: 'read-unconfirmed' });
    this.#waiting.clear();
  }
}

/** Blocks being measured at once; the window is far smaller. */
const BLOCKS_MAX = 256;

/** Measures how long a block spends in each phase after this replica first sees its proposal. */
class PhaseMeter {
  readonly #meter: Meter;
  readonly #blocks = new Map<Height, { readonly seenAt: number; preparedAt: number | null }>();

  constructor(meter: Meter) {
    this.#meter = meter;
  }

  recordProposed(height: Height): void {
    if (this.#blocks.size >= BLOCKS_MAX) this.#blocks.clear();
    this.#blocks.set(height, { seenAt: performance.now(), preparedAt: null });
  }

  recordPrepared(height: Height): void {
    const block = this.#blocks.get(height);
    if (block === undefined || block.preparedAt !== null) return;
    block.preparedAt = performance.now();
    this.#meter.observe('synod_phase_ms', block.preparedAt - block.seenAt, { phase: 'proposed-to-prepared' });
  }

  recordDecided(height: Height): void {
    const block = this.#blocks.get(height);
    if (block === undefined) return;
    this.#blocks.delete(height);

    const now = performance.now();
    if (block.preparedAt !== null)
      this.#meter.observe('synod_phase_ms', now - block.preparedAt, { phase: 'prepared-to-decided' });
    this.#meter.observe('synod_phase_ms', now - block.seenAt, { phase: 'proposed-to-decided' });
  }
}
