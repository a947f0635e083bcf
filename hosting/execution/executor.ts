// [APP-2] Feeds the decided blocks to the application, and restarts the application after a failure.
// The replica never waits for this file. A slow or broken application only falls behind, and catches up from the log.
//
// One run of the application has these steps:
//   1. Adopt the snapshot of a restored backup, if one is pending. Start the process, which reports its height.
//   2. Check that the state belongs to this chain and to this log's blocks.
//   3. Send the blocks above that height in order, up to eight at a time, whenever pauses.ts allows it.
//      Recent blocks come from memory, and older ones from the log.
//   4. If the log no longer has the next block, restore the fallback or another node's snapshot, and begin a new run.
//      An application without snapshots is `stranded`, and waits for the missing blocks.
// If the process fails or hangs, a new run begins after a pause that doubles from 0.1 to 10 seconds.
// If it has failed because its state is damaged, that run first replaces the state (healing/healer.ts).
// If it fails twice in one block, culprit.ts looks for the transaction that causes this.
//
// Invariants:
//   - The application says where it stands. The node takes that height only from `open`, so no crash makes the two
//     disagree. Each block is executed exactly once on the state that survives.
//   - A retention pin keeps the log's blocks above the application's durable height. If the application has no
//     snapshots, the pin keeps the whole log, unless the operator has set `pruneWithoutSnapshots`.
//     A full disk stops submissions and loses nothing, but a deleted block may lose the ledger.
//   - `states` has the hashes of recent heights only, and only those that this node's process has seen.
//
// Example: the application has executed block 500, and has reported 480 as durable. The power fails. After the restart
// `open` returns height 490, and the log still has the blocks from 480 on. The executor continues with block 491.

import { setTimeout as pause } from 'node:timers/promises';
import type { StateAtHeight } from '../../client/app-forms.ts';
import { Backoff } from '../../client/net/backoff.ts';
import { isForApp, systemTransactionIndexes } from '../../client/system.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { hasEverHadIssuers, hasIssuers } from '../../daemon/access/access.ts';
import { LogReader } from '../../daemon/gateway/log-reader.ts';
import type { AppProgress, AppTrouble } from '../../daemon/inspect/why/schema.ts';
import type { Logger, Meter, ReplicaPort } from '../../daemon/ports.ts';
import { allowedDebuggerPort, applicationDebuggerPort } from '../../daemon/process/debugger.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import {
  appVersionAt,
  DEFAULT_APP_VERSION,
  skippedTransactionsAt,
  splitNamedVersion,
} from '../../protocol/chain/app.ts';
import { type Block, decodeHeader } from '../../protocol/chain/block.ts';
import { lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { EpochChain, EpochDocument } from '../../protocol/verify/verify.ts';
import { errorMessageOf, isDamage } from '../../storage/errors.ts';
import type { OrderedBlock, Position } from '../contract/application.ts';
import { AppError, type AppProcess, type CompactExecuted } from '../process/app-process.ts';
import { chainFactsOf, type StartOptions } from '../process/host.ts';
import { isSupervisorStopped } from '../process/supervisor.ts';
import type { AppParts } from './app-parts.ts';
import {
  checkChainBinding,
  detectLostBlocks,
  ForeignState,
  writeChainBinding,
  writeDurableHeight,
} from './chain-binding.ts';
import { FailingBlock } from './culprit.ts';
import type { FairQueue } from './fair-queue.ts';
import type { FallbackSnapshot } from './healing/fallback.ts';
import { maybeRecordStateDamage } from './healing/scrub.ts';
import { HeightCache } from './height-cache.ts';
import type { AppPauses } from './pauses.ts';
import {
  deletePendingSnapshot,
  maybeAdoptPendingSnapshot,
  pendingSnapshotFolder,
  readUsableSavedState,
} from './saved-state.ts';
import { StateSync } from './state-sync.ts';

const BLOCKS_IN_FLIGHT_MAX = 8;
/** Blocks that wait in memory. The log supplies the others. */
const WAITING_BYTES_MAX = 16 << 20;
export const STATES_MAX = 16_384;
const RESULTS_BYTES_MAX = 16 << 20;
const RECENT_BLOCKS = 64;
/** Estimates of the memory that a block or its results, and each transaction, take beside their bytes. */
const ENTRY_BYTES = 1_024;
const TRANSACTION_ENTRY_BYTES = 128;
const RESTART_BACKOFF = { firstMs: 100, maxMs: 10_000 };
/** The log does not announce its writes, so an idle executor looks at it this often. */
const LOG_POLL_MS = 100;
/** A call that takes longer is reported as a trouble. */
const STUCK_MS = 10_000;
/** The note of the chain binding is renewed this often. */
const NOTE_MS = 10_000;

/** Returns the indexes of synod's own transactions in a block. */
export const systemIndexesInBlock = ({ bundles }: Block): number[] =>
  systemTransactionIndexes(bundles.flatMap(({ transactions }) => transactions)) ?? [];

/** [APP-29] [APP-47] Returns a block for the application's process, which leaves out the skipped transactions. */
export function toOrderedBlock(
  { header: { height, time, epoch }, hash, bundles }: Pick<Block, 'header' | 'hash' | 'bundles'>,
  documents: EpochChain['documents'],
): OrderedBlock {
  const { version, settings } = appVersionAt(documents, height) ?? DEFAULT_APP_VERSION;
  const skipped = skippedTransactionsAt(documents, height).map((each) => Buffer.from(each, 'hex'));

  const transactions: Bytes[] = [];
  const submitters: Bytes[] = [];
  const indexes: number[] = [];
  let count = 0;
  for (const bundle of bundles)
    for (const transaction of bundle.transactions) {
      count += 1;
      if (!isForApp(transaction)) continue;
      transactions.push(transaction);
      submitters.push(bundle.client);
      indexes.push(count - 1);
    }

  return {
    height,
    hash,
    time,
    ...splitNamedVersion(version),
    settings,
    transactions,
    submitters,
    membership: documents[epoch] && membershipOf(documents[epoch]),
    ...(indexes.length < count && { indexes }),
    ...(skipped.length > 0 && { skipped }),
  };
}

const membershipOf = (document: EpochDocument) => ({
  members: document.members.map(({ publicKey }) => hex(publicKey)),
  quorum: quorumsOf(document).quorum,
});

export const hex = (bytes: Bytes): string => Buffer.from(bytes).toString('hex');

/** Returns undefined if the log has neither this block nor the next. */
export async function readBlockHash(
  log: Pick<ReplicaPort['log'], 'readDecided'>,
  height: number,
): Promise<Bytes | undefined> {
  const own = height === 0 ? undefined : await log.readDecided(asHeight(height));
  if (own !== undefined) return own.hash;
  const above = await log.readDecided(asHeight(height + 1));
  return above && decodeHeader(above.bytes.header)?.parent;
}

/**
 * A damaged block counts as one that has not arrived, because the log reports and heals it. Other errors end the run.
 */
const ignoreDamage = (error: unknown) => (isDamage(error) ? undefined : Promise.reject(error));

export interface ExecutorParts extends AppParts {
  readonly pauses: AppPauses;
  readonly fallback: FallbackSnapshot;
  readonly meter: Meter;
  /** Returns the code with which /readyz fails, or null. */
  readonly whyNotReady?: () => string | null;
  readonly onTimerThrew?: () => void;
  readonly signal: AbortSignal;
  readonly submitter: Required<Pick<StartOptions, 'submit'>>;
  /** Runs after each start, before the first block. */
  readonly onAppOpened: () => Promise<void>;
  readonly fairQueue: Pick<FairQueue, 'onBlockDecided' | 'onBlockExecuted'>;
  readonly onStateExecuted: (state: StateAtHeight) => void;
}

export class Executor {
  readonly states = new HeightCache<StateAtHeight>(STATES_MAX);
  readonly results = new HeightCache<string>(RESULTS_BYTES_MAX);
  readonly stateSync: StateSync;
  /** Resolves after the abort, when the process is gone. */
  readonly ended: Promise<void>;
  /** Null while the application starts or is restored. */
  process: AppProcess | null = null;
  height = 0;
  trouble: AppTrouble['stage'] | null = null;
  /** Why the state does not run on this log. */
  mismatch: AppTrouble['mismatch'];
  /** The block in which the application has last failed, until it has executed that block. */
  failing: FailingBlock | undefined;
  readonly #parts: ExecutorParts;
  readonly #reader: LogReader;
  readonly #bufferedBlocks = new HeightCache<Block>(WAITING_BYTES_MAX);
  readonly #watchers = new Set<() => void>();
  #wakeFeedLoop = () => {};
  readonly #restartBackoff = new Backoff(RESTART_BACKOFF);
  /** The highest height after which the application has failed. */
  #failedAtHeight = -1;
  /** True if the last run has found damage in the state. */
  #isDamaged = false;
  readonly #decidedAt = new HeightCache<number>(STATES_MAX);
  readonly #startedAt = performance.now();
  /** The log keeps the blocks from this height on. */
  #durableHeight = 0;
  /** True if only the whole log can rebuild the state. */
  #needsWholeLog = false;
  /** The durable heights at which backups have begun. */
  readonly #backups = new Set<{ readonly from: number }>();
  /** The lowest snapshot that another node is reading. */
  #lowestSnapshotInUse = Number.POSITIVE_INFINITY;
  #lastNotes = { height: 0, at: 0 };

  constructor(parts: ExecutorParts) {
    this.#parts = parts;
    const { log, crypto } = parts.replica;
    this.#reader = new LogReader({ log, sha256: crypto.sha256 });
    this.stateSync = new StateSync(parts);
    this.ended = this.#superviseApp();
  }

  /** True if the log does not continue from the state. */
  readonly lacksBlocks = (): boolean => this.height + 1 < lowestContiguousHeight(this.#parts.replica.log);

  /** True if one call takes so long that users miss their results. */
  get isStuck(): boolean {
    return (this.process?.busyMs ?? 0) > STUCK_MS;
  }

  /** How long the oldest decided block has waited for its execution, or 0 if there is none. */
  get lagMs(): number {
    if (this.height >= this.#parts.replica.head().height) return 0;
    const since = this.#decidedAt.get(Math.max(this.height + 1, this.#decidedAt.lowest));
    return performance.now() - (since ?? this.#startedAt);
  }

  /**
   * Describes the application's retention pin, if that keeps the whole log or more than the log's limits
   * allow. Otherwise undefined.
   */
  get pinsLog(): AppProgress['pinsLog'] {
    const from = this.#needsWholeLog ? 0 : this.#durableHeight;
    const { wantedFrom, lowest } = this.#parts.replica.log;
    const isBeyondLimits = Math.max(from, lowest) < wantedFrom;
    return isBeyondLimits || this.#needsWholeLog ? { from, isWhole: this.#needsWholeLog, isBeyondLimits } : undefined;
  }

  /**
   * Moves the retention pin to the durable height. The pin stays lower while a snapshot is read, and at 0
   * if only the whole log can rebuild the state.
   */
  #retainLogFrom(durable: number): void {
    this.#durableHeight = durable;
    const pinned = Math.min(durable, this.#lowestSnapshotInUse, ...[...this.#backups].map(({ from }) => from));
    this.#parts.replica.log.retainFrom(this.#needsWholeLog ? 0 : pinned);
  }

  /** Keeps the blocks above the present state until the returned function is called. */
  pinLogForBackup(): () => void {
    const backup = { from: this.#durableHeight };
    this.#backups.add(backup);
    return () => {
      this.#backups.delete(backup);
      this.#retainLogFrom(this.#durableHeight);
    };
  }

  /** Keeps the blocks above a snapshot that another node is reading, from the next block on. Infinity keeps none. */
  pinLogForSnapshotReaders(height: number): void {
    this.#lowestSnapshotInUse = height;
  }

  /** Resolves when the application runs at this height or above, or when `timeout` resolves. */
  waitForHeight(height: number, timeout: Promise<unknown>): Promise<void> {
    return new Promise((resolve) => {
      const stopWaiting = () => {
        this.#watchers.delete(resolveIfReached);
        resolve();
      };
      const resolveIfReached = () => {
        if (this.process !== null && this.height >= height && this.states.get(this.height) !== undefined) stopWaiting();
      };

      this.#watchers.add(resolveIfReached);
      void timeout.then(stopWaiting);
      resolveIfReached();
    });
  }

  /** Runs the application again and again, until the node stops. */
  async #superviseApp(): Promise<void> {
    const { replica, signal } = this.#parts;
    const timer = setInterval(() => this.#wakeFeedLoop(), LOG_POLL_MS);
    const unsubscribe = replica.subscribe({
      onDecided: (blocks) => {
        for (const { block } of blocks) this.#bufferDecidedBlock(block);
        // The gateway schedules its receipts in this turn, and they must leave first.
        queueMicrotask(() => setImmediate(() => this.#wakeFeedLoop()));
      },
    });

    while (!signal.aborted) {
      try {
        await this.#runAppOnce();
      } catch (error) {
        if (signal.aborted) break;
        await this.#recordFailedRun(error);
        await this.#sleepWithBackoff();
      }
    }

    clearInterval(timer);
    unsubscribe();
  }

  #bufferDecidedBlock(block: Block): void {
    const { height, payloadBytes, transactionCount } = block.header;
    this.#parts.fairQueue.onBlockDecided(block.header);
    this.#decidedAt.set(height, performance.now());
    this.#bufferedBlocks.set(height, block, ENTRY_BYTES + payloadBytes + TRANSACTION_ENTRY_BYTES * transactionCount);
  }

  /** Records and logs why a run has ended, for the diagnosis and for the next run. */
  async #recordFailedRun(error: unknown): Promise<void> {
    const { damage, logger, meter } = this.#parts;
    this.trouble = error instanceof AppError && error.code === 'app-hung' ? 'hung' : 'failed';
    this.mismatch = error instanceof ForeignState ? 'foreign' : undefined;
    this.#failedAtHeight = Math.max(this.#failedAtHeight, this.height);

    const stateDamage = await maybeRecordStateDamage(damage, error);
    if (stateDamage !== undefined) this.#isDamaged = true;

    // A stopped supervisor is not a crash, so it counts as no restart and needs no backoff.
    if (isSupervisorStopped(errorMessageOf(error))) {
      this.trouble = 'stopped';
      this.#restartBackoff.reset();
    } else meter.count('synod_app_restarts_total');

    // `synod why` sends the operator to this line, whatever `log.level` is.
    const errorLogger = logger.child?.({}, { level: 'error' }) ?? logger;
    errorLogger.error(
      { height: this.height, error: errorMessageOf(error) },
      `the application is ${this.trouble === 'stopped' ? 'stopped' : 'restarted'}`,
    );

    const mayBeCausedByBlock = error instanceof AppError && this.trouble !== 'stopped' && !this.#isDamaged;
    if (mayBeCausedByBlock) await this.#investigateBlockFailure(error, errorLogger);
  }

  /** Counts a failure in a block, and looks for its transaction if that is due. Never throws. */
  async #investigateBlockFailure(error: AppError, logger: Logger): Promise<void> {
    const { host, epochs, signal } = this.#parts;
    const { failing } = this;
    const { height } = error;
    if (height === undefined) return;

    const isFirstFailure = failing?.height !== height || failing.epoch !== epochs.last.epoch;
    if (isFirstFailure) {
      this.failing = new FailingBlock(height, epochs.last.epoch);
      return;
    }

    const blockAt = async (at: number) => {
      const found = await this.#reader.readCertifiedBlock(asHeight(at));
      if (found === undefined) throw new Error(`the log lacks block ${at}`);
      return toOrderedBlock(found.block, epochs.documents);
    };
    const isCancelled = () => signal.aborted || failing.epoch !== epochs.last.epoch;
    const isSearchDue = failing.recordRepeatedFailure(error);
    if (isSearchDue)
      await failing
        .bisectForCulprit({ host, options: this.#startOptions, blockAt, isCancelled })
        .catch((problem) =>
          logger.error({ error: errorMessageOf(problem) }, 'the search for the transaction has failed'),
        );

    logger.error(
      { ...failing.report, pauseMs: this.#restartBackoff.pauseMs },
      'the application keeps failing in one block',
    );
  }

  async #sleepWithBackoff(): Promise<void> {
    await pause(this.#restartBackoff.takePauseMs(), null, { signal: this.#parts.signal }).catch(() => undefined);
  }

  get #startOptions(): StartOptions {
    const { config, replica, logger, signal } = this.#parts;
    return {
      signal,
      chain: chainFactsOf(replica.genesis),
      callMsMax: config.limits.appCallMsMax,
      progress: () => {
        if (this.trouble === 'stopped') this.trouble = 'starting';
      },
      output: (text) => logger.info({ text: text.trimEnd().slice(0, 4_096) }, 'output of the application'),
    };
  }

  /** Runs the application once. If the log lacks its next block, restores a snapshot. Throws if the process fails. */
  async #runAppOnce(): Promise<void> {
    const { host, config, replica, damage, logger, signal } = this.#parts;
    const options = this.#startOptions;
    if (this.#isDamaged) await this.#replaceDamagedState(options);
    this.#isDamaged = false;

    const saved = await maybeAdoptPendingSnapshot(host, options, config.dataDir, this.#parts.epochs);
    if (saved !== null) logger.info({ height: saved.height }, 'the application was restored from a backup');

    const app = await this.#startProcess({ ...options, ...debugOptions() });
    this.#needsWholeLog = !app.has.snapshots && config.pruneWithoutSnapshots !== true;
    try {
      const lost = await detectLostBlocks(config.dataDir, host, app);
      if (lost !== undefined) await damage.recordDamage('state', lost);

      // A rebuilt state would call recent transactions unknown, so it counts as behind until it has executed them.
      if (damage.has('state')) {
        this.trouble = 'behind';
        this.#failedAtHeight = replica.head().height;
      }

      await this.#parts.onAppOpened();
      await this.#parts.pauses.onAppOpened(app);
      await this.#feedBlocksToApp(app);
    } finally {
      const hasRun = this.process !== null;
      this.process = null;
      // The next start may find the folder gone. If the disk takes no write, the earlier note stands.
      if (hasRun) await writeDurableHeight(config.dataDir, this.#durableHeight).catch(() => undefined);

      const error = await app.close();
      if (error !== null && signal.aborted) logger.warn({ error: error.message }, 'the application has not closed');
    }

    await this.#recoverFromMissingBlocks(app, options);
  }

  #startProcess(options: StartOptions): Promise<AppProcess> {
    const { host, replica, epochs, pauses, submitter } = this.#parts;
    const headAtStart = replica.head().height;
    const quorumTime = () => replica.quorumTime();
    const whyNotReady = () => {
      // A paused application has gone as far as it may.
      const hasReplayed = this.process !== null && (this.height >= headAtStart || pauses.pauseReason);
      return hasReplayed ? (this.#parts.whyNotReady?.() ?? null) : 'replaying';
    };

    const isPermissioned = () => hasIssuers(replica.document) || hasEverHadIssuers(epochs);
    return host.start('state', { ...options, quorumTime, whyNotReady, isPermissioned, submit: submitter.submit });
  }

  /** Returns when a snapshot has replaced the state, when the missing blocks have arrived (LOG-18), or at a stop. */
  async #recoverFromMissingBlocks(app: Pick<AppProcess, 'has'>, options: StartOptions): Promise<void> {
    const { host, damage, fallback, signal } = this.#parts;
    this.trouble = app.has.snapshots ? 'restoring' : 'stranded';
    this.states.clear();
    this.results.clear();

    const adoptDraft = () => host.adoptDraft();
    while (!signal.aborted && this.lacksBlocks()) {
      if (await fallback.restore(options, adoptDraft)) return;

      // A peer may have fewer outcomes than this state, so a damaged log first gets some seconds to heal.
      const mayLogHeal = damage.has('log') && this.#restartBackoff.pauseMs < RESTART_BACKOFF.maxMs;
      const shouldAskPeers = app.has.snapshots && !mayLogHeal;
      if (shouldAskPeers && (await this.stateSync.restore(options, adoptDraft, this.lacksBlocks))) return;
      if (!this.lacksBlocks()) return;

      // Pin only the blocks above the download. But a damaged log gets its older blocks back, so pin all of those.
      this.#retainLogFrom(damage.has('log') ? 0 : this.stateSync.lowest);
      await this.#sleepWithBackoff();
    }
  }

  /**
   * [HEAL-3] Replaces a damaged state, if there is a source for a new one. The node's own sources come first, because
   * they have all of its outcomes, and work while all peers are damaged too.
   */
  async #replaceDamagedState(options: StartOptions): Promise<void> {
    const { host, config, replica, epochs, fallback } = this.#parts;
    const adoptDraft = () => host.setDamagedAside().then(() => host.adoptDraft());
    this.#retainLogFrom(0);
    if (await fallback.restore(options, adoptDraft)) return;

    const backupHeight = readUsableSavedState(pendingSnapshotFolder(config.dataDir), epochs)?.height ?? 0;
    const canReplayLog = lowestContiguousHeight(replica.log) <= backupHeight + 1;
    if (canReplayLog) await host.setDamagedAside();
    else await this.stateSync.restore(options, adoptDraft);
  }

  /**
   * Sends the decided blocks to the application in order, without waiting for each result.
   * Returns if the log lacks a block that the application needs. Throws when the process ends.
   */
  async #feedBlocksToApp(app: AppProcess): Promise<void> {
    const { replica, pauses } = this.#parts;
    const opened = app.position;
    let failure: AppError | null = null;
    void app.ended.then((error) => {
      failure = error;
      this.#wakeFeedLoop();
    });

    this.height = opened.height;
    // Pin the whole log for now. The state may be refused, or a restart may have lost effects that were not durable.
    this.#retainLogFrom(0);
    await this.#checkStateMatchesLog(app);
    this.mismatch = undefined;

    let nextHeight = opened.height + 1;
    while (failure === null) {
      let block = this.#bufferedBlocks.get(nextHeight);
      const isPruned = block === undefined && nextHeight < lowestContiguousHeight(replica.log);
      if (isPruned) return;

      // A state may have been accepted without its block's time. It is accepted again when the log has that block.
      const lacksTime = nextHeight === opened.height + 1 && this.states.get(opened.height) === undefined;
      const needsAccepting =
        this.process === null || (lacksTime && opened.height >= lowestContiguousHeight(replica.log));
      if (needsAccepting) await this.#tryAcceptOpenedState(app, opened);

      if (this.#areNotesDue) await this.#writeProgressNotes();

      const hasRoom = this.process !== null && nextHeight - this.height <= BLOCKS_IN_FLIGHT_MAX;
      if (hasRoom && nextHeight <= replica.log.head)
        block ??= (await this.#reader.readCertifiedBlock(asHeight(nextHeight)).catch(ignoreDamage))?.block;

      if (hasRoom && block !== undefined && (await pauses.tryPrepareToExecute(block))) {
        this.#bufferedBlocks.delete(nextHeight);
        nextHeight += 1;
        this.#sendBlock(app, block);
      } else {
        await this.#sleepUntilWoken();
      }
    }

    throw failure;
  }

  #sleepUntilWoken(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeFeedLoop = resolve;
    });
  }

  /** Throws `ForeignState` if the state is of another chain, or has executed another block than the log has. */
  #checkStateMatchesLog(app: AppProcess): Promise<void> {
    const { host, replica } = this.#parts;
    return checkChainBinding(host, app, {
      chainId: replica.genesis.chainId,
      hashAt: (height) => this.#blockHashAt(height),
    });
  }

  /** Puts the process into service, if the log knows the block at which the state has opened. */
  async #tryAcceptOpenedState(app: AppProcess, opened: Position): Promise<void> {
    const { replica, config, damage } = this.#parts;
    const hash = await this.#blockHashAt(opened.height);
    const time = await this.#readBlockTime(opened.height).catch(ignoreDamage);

    // The log stores a recent block in a moment, so wait for its time. The time of a pruned block never comes.
    const isBlockKnown =
      hash !== undefined && (time !== undefined || opened.height < lowestContiguousHeight(replica.log));
    if (!isBlockKnown) {
      if (opened.height > replica.head().height) {
        this.trouble = 'failed';
        this.mismatch = 'ahead';
      }
      return;
    }

    // Check again, because the log may have got the state's last block only now.
    await this.#checkStateMatchesLog(app);
    this.process = app;
    this.mismatch = undefined;
    this.#recordAppPosition(opened, { hash, time }, Math.min(app.durable, opened.height));
    if (opened.height >= replica.head().height) this.trouble = null;
    await this.#writeProgressNotes();

    // The state runs, so the snapshots that could have replaced it are no longer needed.
    const warn = (error: unknown) =>
      this.#parts.logger.warn({ error: errorMessageOf(error) }, 'an old snapshot is not deleted');
    await deletePendingSnapshot(config.dataDir).catch(warn);
    if (!damage.has('state')) await this.stateSync.clear().catch(warn);
  }

  #sendBlock(app: AppProcess, block: Block): void {
    const { replica, epochs, meter, fairQueue } = this.#parts;
    const ordered = toOrderedBlock(block, epochs.documents);
    const { height, hash, time } = ordered;
    const { header } = block;
    const chargeTime = (micros: number) => {
      meter.count('synod_app_execute_seconds_total', {}, micros / 1e6);
      fairQueue.onBlockExecuted(header, micros);
    };

    const isWatched = height === this.failing?.height;
    app.executeCompact(ordered, chargeTime, { lowest: replica.log.lowest, isWatched }).then(
      (executed) => this.#onBlockExecuted(executed, { hash, time }),
      () => undefined, // `app.ended` reports the failure.
    );
  }

  #onBlockExecuted(executed: CompactExecuted, block: Pick<OrderedBlock, 'hash' | 'time'>): void {
    const { replica, meter } = this.#parts;
    const { height, codes, durable, timerThrew, debtSeconds } = executed;
    if (debtSeconds !== undefined) meter.gauge('synod_app_debt_ms', 1_000 * debtSeconds);

    // Report a failed timer only for a recent block, because a replay of old blocks says nothing about the present.
    if (timerThrew && replica.head().height - height < RECENT_BLOCKS) this.#parts.onTimerThrew?.();

    if (codes !== undefined) this.results.set(height, codes, ENTRY_BYTES + codes.length);

    // A restart may repeat earlier blocks, and fail again at the same one. So the trouble ends only beyond that block.
    const hasRecovered = height > this.#failedAtHeight || height >= replica.head().height;
    if (hasRecovered) {
      this.trouble = null;
      this.#restartBackoff.reset();
    }

    this.#recordAppPosition(executed, block, Math.max(durable, this.#durableHeight));
  }

  get #areNotesDue(): boolean {
    const { height: notedHeight, at: notedAt } = this.#lastNotes;
    if (this.process === null || this.height <= notedHeight) return false;
    return notedHeight === 0 || performance.now() - notedAt > NOTE_MS;
  }

  /**
   * Renews the notes of chain-binding.ts. A failure is only logged, because a full disk must not stop the
   * application here.
   */
  async #writeProgressNotes(): Promise<void> {
    const { host, config, replica, logger } = this.#parts;
    this.#lastNotes = { height: this.height, at: performance.now() };
    const state = this.states.get(this.height);
    await Promise.all([
      writeDurableHeight(config.dataDir, this.#durableHeight),
      state && writeChainBinding(host, replica.genesis.chainId, state),
    ]).catch((error) => logger.warn({ error: errorMessageOf(error) }, "the note of the state's chain is not updated"));
  }

  /** Records the application's new position, and wakes everything that waits for it. */
  #recordAppPosition(
    { height, hash }: Position,
    block: { hash: Bytes; time: number | undefined },
    durable: number,
  ): void {
    this.height = height;
    if (height >= (this.failing?.height ?? 0)) this.failing = undefined;

    // A state whose block's time is unknown is neither signed nor served.
    if (block.time !== undefined) {
      const state = { height, time: block.time, blockHash: hex(block.hash), hash: hex(hash) };
      this.states.set(height, state);
      this.#parts.onStateExecuted(state);
    }

    this.#retainLogFrom(durable);
    this.#parts.meter.gauge('synod_app_height', height);
    for (const notifyWatcher of this.#watchers) notifyWatcher();
    this.#wakeFeedLoop();
  }

  /** Returns the time of a block. Undefined if the log has neither the block nor a checkpoint at its height. */
  async #readBlockTime(height: number): Promise<number | undefined> {
    const { log, genesis } = this.#parts.replica;
    if (height === 0) return genesis.createdAt;

    const at = asHeight(height);
    const header = (await log.readDecided(at))?.bytes.header ?? (await log.readCheckpoint(at))?.header;
    return header ? decodeHeader(header)?.time : undefined;
  }

  /** Returns the hash of a block. Undefined while the application is ahead of the replica. */
  async #blockHashAt(height: number): Promise<Bytes | undefined> {
    const { replica } = this.#parts;
    return replica.head().height === height
      ? replica.head().hash
      : readBlockHash(replica.log, height).catch(ignoreDamage);
  }
}

/** A call that waits at a breakpoint must not count as a hang. */
const DEBUGGED_CALL_MS_MAX = 24 * 3_600_000;

/** [KEY-6] Returns the options that give the application a debugger, if this replica has one. */
function debugOptions(): Partial<StartOptions> {
  const port = allowedDebuggerPort();
  return port === undefined ? {} : { debuggerPort: applicationDebuggerPort(port), callMsMax: DEBUGGED_CALL_MS_MAX };
}
