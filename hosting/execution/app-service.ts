// The main file of execution/, which runs an application (a ledger) beside the replica. The replica only orders bytes.
// The application executes the decided blocks, and returns a hash of its state after each one. A member signs that
// hash in a statement. A state is certified when a quorum has signed the same hash, and then users can verify it.
//
// `AppService` is the application as the APIs see it: admission, queries, statements, proofs and snapshots.
// It connects these parts:
//   executor.ts          feeds the decided blocks to the application, and restarts it after a failure
//   culprit.ts           finds the transaction at which the application keeps failing
//   pauses.ts            decides when a block may be executed
//   certified.ts         stores the record by which protocol/app/signing.ts decides which states are signed
//   agreement.ts         compares this node's hash with the hashes of the members
//   peers.ts             gets statements from other nodes; pushes.ts holds those that arrive unasked
//   challenges.ts        proves that a read is fresh
//   block-proofs.ts      proves the outcomes of a block for all its users at once
//   snapshots.ts         offers snapshots; state-sync.ts fetches one, and saved-state.ts keeps one in a backup
//   healing/             finds and heals damage, and fills in older outcomes
//
// In ../process/, host.ts owns the state's folder, and supervisor.ts does the same under another user.
// app-process.ts is the node's end of the application's process, and child.ts is the other end.
//
// Invariants:
//   - The replica never waits for the application. If the application fails, the node still votes and serves receipts,
//     and answers submissions with `busy`. Control transactions always pass, so that operators can fix the network.
//   - The application runs in another process, and every answer of that process is checked (return-schemas.ts).
//   - A statement leaves this node only after certified.ts has made the signed state durable.
//   - A node whose state contradicts a certified one signs nothing and answers no query.
//   - Equal questions at one height reach the application once.
//
// Example: a user asks for a balance with its proof. `queryWithProof` queries the application, which answers at height
// 120 with a Merkle proof. The node collects the statements of a quorum about the hash at 120, and returns all three
// parts. The user checks the signatures and the Merkle proof, and need not trust this node.

import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import {
  type FreshAnswer,
  OWN_PATHS,
  questionFields,
  type StateAtHeight,
  type StateStatement,
} from '../../client/app-forms.ts';
import type { Question } from '../../client/ledger/ask-node.ts';
import { statedIn, statementPayload } from '../../client/ledger/state-statement.ts';
import { isForApp } from '../../client/system.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import { OWN_READER } from '../../daemon/access/local-credentials.ts';
import type { AppVerdict } from '../../daemon/gateway/app-gate.ts';
import type { ChainTime } from '../../daemon/gateway/chain-time.ts';
import { createFailureReporter } from '../../daemon/gateway/failures.ts';
import type { GatewayOptions } from '../../daemon/gateway/gateway.ts';
import type { DecidedBundle } from '../../daemon/gateway/receipt-maker.ts';
import { pauseSentences } from '../../daemon/inspect/why/pauses.ts';
import type { AppProgress, AppTrouble, PauseReason } from '../../daemon/inspect/why/schema.ts';
import type { ReplicaPort } from '../../daemon/ports.ts';
import { classifyAppAnswer, type OpenRequest, SERVED, WITHDRAWN } from '../../daemon/telemetry/service-meter.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { APP_PART_BYTES, type QueryApp, type QueryProof } from '../../protocol/wire/client-messages.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { Refusal, Result } from '../contract/application.ts';
import { SKIPPED, withoutSkipped } from '../contract/skips.ts';
import { NOT_NOW, TRIAL_PATH } from '../contract/values.ts';
import { type AppProcess, type ChargeTime, parseResults } from '../process/app-process.ts';
import { areValidResultCodes } from '../process/return-schemas.ts';
import { StateAgreement } from './agreement.ts';
import { BlockProofs } from './block-proofs.ts';
import { HighWaterMarks } from './certified.ts';
import { FreshnessProver } from './challenges.ts';
import { Executor, type ExecutorParts, hex, systemIndexesInBlock, toOrderedBlock } from './executor.ts';
import { FairQueue } from './fair-queue.ts';
import { FallbackSnapshot } from './healing/fallback.ts';
import { AppHealer } from './healing/healer.ts';
import { HeightCache } from './height-cache.ts';
import { AppPauses } from './pauses.ts';
import { type AppPeers, Certifier } from './peers.ts';
import type { OwnOffer } from './saved-state.ts';
import { outcomeBatchReader } from './saved-state.ts';
import { SnapshotOffers } from './snapshots.ts';

/** How long an answer waits for the application to reach a height, or for the log to store it. */
const CATCH_UP_MS = 2_000;
const LOG_POLLS_MAX = 100;
/** A backup opens the log's files within this time after its snapshot. */
const BACKUP_PIN_MS = 15_000;
/** Members may lag, restart or change their epoch, so a proof is tried again for this long. */
const PROVE_MS_MAX = 3_000;
const PROVE_PAUSE_MS = 100;
const TICK_MS = 1_000;
/** The trial's query may slip in between two slow calls, so a long wait is remembered. */
const TRIAL_KEPT_MS = 4_000;
/** Calls that may wait in the application's process. */
const BACKLOG_MAX = 512;
/** After this many submissions without a proof, the node assumes that its users want only receipts. */
const UNPROVED_MAX = 64;
const ANSWER_CACHE = { answersMax: 128, bytesMax: 128 << 10 };
/** These answers also change when older outcomes are filled in. */
const UNCACHEABLE_PATHS: readonly string[] = [OWN_PATHS.fate, OWN_PATHS.batch];

type QueryResult = Awaited<ReturnType<AppProcess['query']>> | null;
type Parts = Omit<
  ExecutorParts,
  'peers' | 'pauses' | 'signal' | 'onAppOpened' | 'onStateExecuted' | 'fairQueue' | 'fallback'
> &
  Pick<GatewayOptions, 'publicKey' | 'signStatement'> & {
    readonly peers: AppPeers;
    readonly time: ChainTime;
    readonly isDiskShort: () => Promise<boolean>;
  };

export class AppService {
  readonly executor: Executor;
  readonly statements: StatementSigner;
  readonly blockProofs: BlockProofs = new BlockProofs(this);
  readonly watchers = new Set<() => void>();
  readonly #parts: Parts;
  readonly #agreement: StateAgreement;
  readonly #highWaterMarks: HighWaterMarks;
  readonly #pauses: AppPauses;
  readonly #peers: AppPeers;
  readonly #certifier: Certifier;
  readonly #challenges: FreshnessProver;
  readonly #healer: AppHealer;
  readonly #closing = new AbortController();
  readonly #tickTimer = setInterval(() => this.#tick(), TICK_MS).unref();
  #offers: SnapshotOffers | null = null;
  /** By question: the answers that were asked for at the present height. */
  #answerCache = new BoundedCache<Promise<QueryResult> | undefined>(ANSWER_CACHE.answersMax);
  /** Submissions since a user last wanted a proof. */
  #submissionsSinceProof = 0;
  readonly #fairQueue = new FairQueue();
  readonly #beganInQuarantine: boolean;
  readonly #doubtEnded: Promise<void>;
  /**
   * By height: the submissions of this node's users that wait for their execution.
   * `own` has the indexes of synod's own transactions in the block, which get no result.
   */
  readonly #awaitedOutcomes = new Map<
    number,
    { own: number[]; parts: { request: OpenRequest; from: number; to: number }[] }
  >();
  /** The open query of the trial, the longest recent wait for one, and when the whole trial last passed. */
  readonly #healthProbe = { askedAt: null as number | null, ms: 0, keptUntil: 0, passedAt: performance.now() };
  #loggedPause: PauseReason | undefined;

  constructor(parts: Parts) {
    const { signal } = this.#closing;
    setMaxListeners(0, signal);
    this.#parts = parts;

    const { peers } = parts;
    this.#peers = peers;
    this.#certifier = new Certifier(peers);
    this.#challenges = new FreshnessProver({
      onError: createFailureReporter(parts),
      ...parts,
      peers,
      waitForHeight: (height, late) => this.executor.waitForHeight(height, late),
    });

    const highWaterMarks = new HighWaterMarks(parts.config.dataDir, parts.epochs);
    const pauses = new AppPauses({
      ...parts,
      highWaterMarks,
      executor: () => this.executor,
      isAnyCode: parts.config.dev === true,
    });
    [this.#highWaterMarks, this.#pauses] = [highWaterMarks, pauses];
    this.#beganInQuarantine = this.#isQuarantined;
    this.statements = new StatementSigner({ ...parts, tryRecordSigning: (state) => this.#tryRecordSigning(state) });

    const fallback = new FallbackSnapshot({
      ...parts,
      snapshotOffersFor: (app) => this.#snapshotOffersFor(app),
      certify: (state) =>
        this.#certifier.certify(state, parts.replica.document, () => this.signedStatementAt(state.height)),
    });
    this.executor = new Executor({
      ...parts,
      peers,
      pauses,
      signal,
      fallback,
      fairQueue: this.#fairQueue,
      onAppOpened: () => this.#agreement.loadDivergedMark(),
      onStateExecuted: (state) => this.#onStateExecuted(state),
    });

    const isLate = () => this.#isBehind || parts.replica.explain().phase === 'catching-up';
    this.#agreement = new StateAgreement({
      ...parts,
      peers,
      signal,
      highWaterMarks,
      pauses,
      executor: this.executor,
      statements: this.statements,
      isLate,
    });

    this.#healer = new AppHealer({ ...parts, signal, fallback, executor: this.executor });
    this.#doubtEnded = this.#resolveSigningDoubt();
  }

  /** Adds the state to the signing record in memory. Returns false if this node must not sign the state. */
  #tryRecordSigning({ height, hash }: StateAtHeight): boolean {
    if (this.#agreement.difference?.isWrong) return false;

    const marks = this.#highWaterMarks;
    const key = toHex(this.#parts.publicKey());
    // A restored node may reach an epoch in which its second key has already signed.
    const isStillInDoubt = this.#beganInQuarantine && marks.record.doubted.length > 0;
    if (isStillInDoubt) marks.tryApply({ type: 'doubt', key });

    const state = { epoch: this.#parts.replica.document.epoch, height, hash };
    return marks.tryApply({ type: 'sign', state, key, app: this.#pauses.execution });
  }

  /** [SIGN-4] Checks the file of signed states, and heals it from memory if that is possible. Never rejects. */
  async checkSigningRecord(): Promise<void> {
    const { damage, publicKey, logger } = this.#parts;
    // A quarantine is reported by itself, and the doubt that comes with it normally ends first.
    await this.#highWaterMarks
      .checkAndRepairFile(damage, this.#isQuarantined ? null : toHex(publicKey()))
      .catch((error) => logger.warn({ error: errorMessageOf(error) }, 'the record of signed states is not updated'));
  }

  get #isQuarantined(): boolean {
    return this.#parts.replica.explain().phase === 'quarantine';
  }

  /** [SIGN-5] Puts the key in doubt if the record may be outdated. Resolves when no doubt is left, or at a stop. */
  async #resolveSigningDoubt(): Promise<void> {
    const { damage, publicKey } = this.#parts;
    const { signal } = this.#closing;
    const marks = this.#highWaterMarks;
    const isAnyKeyInDoubt = () => marks.record.doubted.length > 0;

    const mayBeOutdated = this.#beganInQuarantine || (damage.has('signed-states') && !isAnyKeyInDoubt());
    if (mayBeOutdated) marks.tryApply({ type: 'doubt', key: toHex(publicKey()) });
    await this.checkSigningRecord();

    // First learn a current height from the members. Then ask the signing rules once a second to end the doubt.
    let freshHeight: number | undefined;
    while (isAnyKeyInDoubt() && (await pause(TICK_MS, true, { signal }).catch(() => false))) {
      if (freshHeight !== undefined)
        marks.tryApply({ type: 'fresh', height: freshHeight, app: this.#pauses.execution });
      else
        void this.#challenges.proveFreshness(randomBytes(32)).then((fresh) => {
          if (fresh !== null) freshHeight ??= Math.max(...fresh.confirmations.map((each) => each.height));
        });
      await this.checkSigningRecord();
    }
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#parts.host.shortenTimeouts?.();
    clearInterval(this.#tickTimer);
    await Promise.all([this.executor.ended, this.#agreement.ended, this.#doubtEnded, this.#healer.ended]);
  }

  /**
   * Makes one pass over the application's files, in small steps, and records any damage.
   * Throws if the pass cannot be completed now. Returns false if the application cannot check its state.
   */
  async *scrub(): AsyncGenerator<void, boolean> {
    await this.checkSigningRecord();
    return yield* this.#healer.scrub();
  }

  get height(): number {
    return this.executor.height;
  }

  get decidedHeight(): number {
    return this.#parts.replica.head().height;
  }

  get progress(): AppProgress {
    const { pinsLog, failing } = this.executor;
    // A restart may have lost blocks that were not durable. Those are executed again, and need no patch.
    const height = Math.max(this.executor.height, (failing?.height ?? 0) - 1);
    const { code, statePause } = this.#pauses;

    // A sound state counts as settled even if it is unsigned, so that a patch does not undo it. [APP-32]
    const isSound = this.#agreement.difference === null && statePause === undefined;
    const settled = Math.max(isSound ? height : 0, ...this.#highWaterMarks.all.map((mark) => mark.height));
    const isNamed = this.#parts.epochs.last.app !== undefined;
    const proved = this.#highWaterMarks.record.certified?.height ?? 0;

    const { progress } = this.#agreement;
    const { askedAt, ms, passedAt } = this.#healthProbe;
    const now = performance.now();
    const times = {
      waitingMs: Math.round(Math.max(progress.waitingMs, this.executor.lagMs)),
      lagMs: Math.round(Math.max(this.executor.lagMs, ms, now - (askedAt ?? now))),
      failingMs: this.#passesHealthProbe ? 0 : Math.ceil(now - passedAt),
    };
    return { ...progress, ...times, pinsLog, code, isNamed, settled, proved };
  }

  get #passesHealthProbe(): boolean {
    return this.trouble === null && this.#agreement.canProve;
  }

  /** Asks the application a question, so that a node without users notices if no answer comes. */
  async #runHealthProbe(): Promise<void> {
    const trial = this.#healthProbe;
    const now = performance.now();
    if (this.#passesHealthProbe) trial.passedAt = now;
    if (trial.askedAt !== null) return;

    trial.askedAt = now;
    await this.executor.process?.query(TRIAL_PATH, new Uint8Array()).catch(() => null);

    const ms = performance.now() - now;
    if (ms > trial.ms || now > trial.keptUntil) {
      trial.ms = ms;
      trial.keptUntil = now + ms + TRIAL_KEPT_MS;
    }
    trial.askedAt = null;
  }

  /**
   * Begins to measure the wait for a submission's outcome, which ends when its block is executed.
   * By default the submission covers the whole bundle.
   */
  countOutcome(
    submitted: OpenRequest,
    { maker, bundle, receipt }: DecidedBundle,
    first = 0,
    count = bundle.transactions.length,
  ): void {
    const { block } = maker.chain;
    const { height } = block.header;
    if (height <= this.height || !bundle.transactions.some(isForApp)) return;

    // The application's results leave out synod's own transactions, so the submission's range moves down.
    const waiting = this.#awaitedOutcomes.get(height) ?? { own: systemIndexesInBlock(block), parts: [] };
    const index = receipt.firstTransaction + first;
    const from = index - waiting.own.filter((each) => each < index).length;
    waiting.parts.push({ request: submitted.beginFollowUp('outcome'), from, to: from + count });
    this.#awaitedOutcomes.set(height, waiting);
  }

  /** Reports the outcomes of the executed submissions to the service meter. */
  #reportExecutedOutcomes(): void {
    for (const [height, { parts }] of this.#awaitedOutcomes) {
      if (height > this.height) continue;
      this.#awaitedOutcomes.delete(height);

      const results = parseResults(this.executor.results.get(height) ?? '[]');
      for (const { request, from, to } of parts) request.end(summarizeResults(results.slice(from, to)));
    }
  }

  /** The worst thing that keeps the application from serving users. Null if there is nothing. */
  get trouble(): AppTrouble | null {
    const { difference } = this.#agreement;
    const { pauseReason } = this.#pauses;
    if (difference?.isWrong && pauseReason !== 'patch') return { stage: 'diverged', height: difference.height };

    const { height, mismatch } = this.executor;
    if (pauseReason !== undefined && mismatch === undefined) return { stage: 'behind', height, pauseReason };

    const stage = this.#troubleStage;
    const failing = stage === 'failed' || stage === 'hung' ? this.executor.failing?.report : undefined;
    const fetched = this.executor.stateSync.progress;
    if (fetched !== undefined) return { stage: 'restoring', height, fetched };
    return stage && { stage, height, ...(mismatch && { mismatch }), ...(failing && { failing }) };
  }

  get #troubleStage(): AppTrouble['stage'] | null {
    const { trouble, isStuck } = this.executor;
    if (trouble !== null) return trouble;
    if (this.executor.process === null) return 'starting';
    if (isStuck) return 'hung';
    return this.#isBehind ? 'behind' : null;
  }

  get #isBehind(): boolean {
    const { replica, config } = this.#parts;
    return this.#lacksState || replica.head().height - this.executor.height > config.limits.appLagBlocksMax;
  }

  /**
   * [HEAL-3] True if the state has gone back, or the log has jumped past it.
   * The state would call transactions unknown that this node has already proved.
   */
  get #lacksState(): boolean {
    return this.executor.lacksBlocks() || this.#highWaterMarks.all.some(({ height }) => height > this.height);
  }

  /** True while the state is opened or built again. The node then answers no query, and is not ready. */
  get isRebuilding(): boolean {
    const { process, trouble } = this.executor;
    return process === null || this.#lacksState || (this.#parts.damage.has('state') && trouble !== null);
  }

  /** The process, if it can take a call from a client. */
  get #availableProcess(): AppProcess | null {
    const { process } = this.executor;
    return process !== null && process.backlog < BACKLOG_MAX ? process : null;
  }

  /**
   * Decides whether this node accepts the transactions for ordering. Returns `busy` if the application cannot keep up.
   * Control transactions always pass, because operators must be able to change the network while no application runs.
   */
  admit(transactions: readonly Bytes[], account: TimeAccount): AppVerdict | Promise<AppVerdict> {
    if (!transactions.some(isForApp)) return 'valid';

    const app = this.#availableProcess;
    const isDown = app === null || this.executor.trouble !== null || this.trouble?.pauseReason !== undefined;
    if (isDown || this.#isBehind) return 'busy';

    // Subscribe to the members' statements now. The SDK asks for an outcome only after the receipt, which is too late.
    const isProofLikely = this.#submissionsSinceProof < UNPROVED_MAX;
    this.#submissionsSinceProof += 1;
    if (isProofLikely) this.#peers.subscribeToStatements(this.height + 1);

    // The fair queue paces the submissions even if the application has no `admit`.
    const appTransactions = transactions.filter(isForApp);
    const askAppToAdmit = async (chargeTime: ChargeTime) =>
      account.owner?.isCancelled ? 'busy' : app.admit(appTransactions, chargeTime).catch(() => 'busy' as const);
    return this.#fairQueue.enqueueSubmission(account, appTransactions, app.has.admit ? askAppToAdmit : null);
  }

  /** Returns the application's answer, without statements. Null if it cannot answer for the height now. */
  async queryState({ path, data, height }: Question, account?: TimeAccount) {
    const answer = await this.#queryThroughCache(path, data, account);
    if (answer === null) return null;

    // A refusal counts only if the application has reached the requested height.
    if ('refused' in answer) return this.executor.height < height ? null : answer;

    const state = this.executor.states.get(answer.height);
    if (state === undefined || state.height < height) return null;
    return { ...state, value: answer.value && hex(answer.value), proof: answer.proof ? hex(answer.proof) : null };
  }

  /** Has the other members push their statements about the next blocks. */
  subscribeToStatements(): void {
    this.#submissionsSinceProof = 0;
    this.#peers.subscribeToStatements(this.height + 1);
  }

  /**
   * Returns the application's answer with the statements of a quorum. With a challenge, the answer is fresh.
   * Calls `onNoQuorum` before it returns null, if the other members are the cause.
   * Without a time account, the question is this node's own, and waits in no queue.
   */
  async queryWithProof(
    question: Question,
    account?: TimeAccount,
    onNoQuorum = () => {},
  ): Promise<FreshAnswer | Refusal | null> {
    const failUnconfirmed = () => {
      if (this.executor.trouble === null) onNoQuorum();
      return null;
    };
    this.subscribeToStatements();

    // For a fresh answer, the members first confirm how far the chain has come.
    const fresh = question.challenge
      ? await this.#challenges.proveFreshness(question.challenge, account, question.path !== OWN_PATHS.outcomes)
      : undefined;
    if (fresh === null) return failUnconfirmed();

    const isChainTimeUsable = await this.#advanceChainTimeFor(question);
    if (!isChainTimeUsable) return failUnconfirmed();

    // The application has reached these heights, but a restart can take it back.
    const height = Math.max(question.height, ...(fresh?.confirmations ?? []).map((each) => each.height));
    const deadline = performance.now() + PROVE_MS_MAX;
    for (let attempt = 1; ; attempt++) {
      const answer = await this.queryState({ ...question, height }, account);
      if (answer === null || 'refused' in answer) return answer;

      const { value, proof, ...state } = answer;
      const statements = await this.#collectStatements(state, account);
      if (statements !== null)
        return { ...questionFields(question), ...answer, statements, epochs: [], ...(fresh && { fresh }) };

      if (performance.now() > deadline || this.#closing.signal.aborted) return failUnconfirmed();
      await pause(attempt * PROVE_PAUSE_MS);
    }
  }

  /** Returns a quorum's statements about the state, or null. Only the caller that starts a collection pays for it. */
  #collectStatements(state: StateAtHeight, account?: TimeAccount): Promise<StateStatement[] | null> {
    return this.#certifier.certify(state, this.#parts.replica.document, () => {
      account?.charge(this.#peers.nodeIds.length * 2 * account.prices.frame);
      return this.signedStatementAt(state.height, account);
    });
  }

  /**
   * Waits for a new block if the question needs one. Returns false if the question must not be answered now,
   * because a user would sign a transaction that has already expired.
   */
  async #advanceChainTimeFor({ path, data }: Question): Promise<boolean> {
    const height = await this.#parts.time.maybeAdvanceForQuery(path, data);
    if (this.height < height) await this.executor.waitForHeight(height, pause(CATCH_UP_MS, undefined, { ref: false }));
    return this.height >= height || path !== OWN_PATHS.time;
  }

  /**
   * Returns the results of a block that has `count` transactions for the application.
   * Returns 'not-kept' if the application has no valid results, and 'unavailable' if it cannot answer now.
   */
  async readBlockResults(
    height: number,
    count: number,
    account: TimeAccount,
  ): Promise<Result[] | 'not-kept' | 'unavailable'> {
    const codes =
      this.executor.results.get(height) ?? (await this.#queryOwnPathAsText(OWN_PATHS.results, `${height}`, account));
    if (codes === undefined) return 'unavailable';
    return areValidResultCodes(codes, count) ? parseResults(codes) : 'not-kept';
  }

  /** [APP-48] Returns the results that need no application, with null for the others. Null if nothing is skipped. */
  skippedResults(block: Block): (Result | null)[] | null {
    const { isSkipped } = withoutSkipped(toOrderedBlock(block, this.#parts.epochs.documents));
    return isSkipped.includes(true) ? isSkipped.map((is) => (is ? SKIPPED : null)) : null;
  }

  /** Returns the height and the position of a transaction, as the application claims them. */
  async locateTransaction(hash: Bytes, account: TimeAccount): Promise<number[] | undefined> {
    const text = await this.#queryOwnPathAsText(OWN_PATHS.position, hash, account);
    return /^\[(\d{1,15}),(\d{1,9})]$/
      .exec(text ?? '')
      ?.slice(1)
      .map(Number);
  }

  /** Queries one of synod's own paths. Returns '' if there is no value, and undefined if there is no answer now. */
  async #queryOwnPathAsText(path: string, data: Bytes | string, account: TimeAccount): Promise<string | undefined> {
    const answer =
      this.executor.trouble === null ? await this.#queryThroughCache(path, Buffer.from(data), account) : null;
    if (answer === null) return undefined;
    return 'value' in answer ? Buffer.from(answer.value ?? []).toString() : '';
  }

  /**
   * Returns the application's answer, or null if there is none now. Equal questions share one answer.
   * A question is shared only once the application has it, so no client waits in the queue of another.
   */
  #queryThroughCache(path: string, data: Bytes, account?: TimeAccount): Promise<QueryResult> {
    const cacheKey = `${hex(data)} ${path}`;
    const tryAnswerWithoutApp = () => {
      const isStateUnusable = this.#agreement.difference?.isWrong || this.#pauses.statePause || this.isRebuilding;
      if (isStateUnusable || account?.owner?.isCancelled) return Promise.resolve(null);
      return this.#answerCache.get(cacheKey);
    };
    const answerNow = (chargeTime?: ChargeTime) =>
      tryAnswerWithoutApp() ?? this.#queryAppAndCache(cacheKey, path, data, chargeTime);

    // This node's own questions wait in no queue.
    if (account === undefined) return answerNow();

    // A client waits for its time account, and then in the fair queue. The cache may get the answer during either wait.
    return (
      tryAnswerWithoutApp() ??
      account.runExclusive(() => tryAnswerWithoutApp() ?? this.#fairQueue.enqueueQuery(account, answerNow))
    );
  }

  #queryAppAndCache(cacheKey: string, path: string, data: Bytes, chargeTime?: ChargeTime): Promise<QueryResult> {
    // Each block replaces the cache. A late answer must change only the cache of its own height.
    const cache = this.#answerCache;
    const queryApp = async () => {
      const answer = await this.#availableProcess?.query(path, data, chargeTime).catch(() => null);

      const isSmallValue =
        answer &&
        'value' in answer &&
        (answer.value?.length ?? 0) + (answer.proof?.length ?? 0) <= ANSWER_CACHE.bytesMax;
      if (!isSmallValue || UNCACHEABLE_PATHS.includes(path)) cache.set(cacheKey, undefined);

      if (!answer) return null;
      const isBeingHealed = 'refused' in answer && answer.refused === NOT_NOW.refused;
      return isBeingHealed ? null : answer;
    };

    const pendingAnswer = queryApp();
    cache.set(cacheKey, pendingAnswer);
    return pendingAnswer;
  }

  #onStateExecuted(state: StateAtHeight): void {
    this.#answerCache = new BoundedCache(ANSWER_CACHE.answersMax);
    this.#agreement.onHeightExecuted(state.height);
    this.#trySigning(state, () => this.statements.maybeSignCheckpoint(state));
    this.#reportExecutedOutcomes();
    for (const notifyWatcher of this.watchers) notifyWatcher();
  }

  /** [APP-2] Returns the result of `sign`, or null if that throws. A failure to sign must not end the node. */
  #trySigning<Result>({ height }: StateAtHeight, sign: () => Result): Result | null {
    try {
      return sign();
    } catch (error) {
      this.#parts.logger.warn({ height, error: errorMessageOf(error) }, 'no statement at this height');
      return null;
    }
  }

  /**
   * Returns the statement for a checkpoint or a recent height of the current epoch.
   * Null for other heights, and on an observer.
   */
  async signedStatementAt(height: number, account?: TimeAccount): Promise<StateStatement | null> {
    const state = this.executor.states.get(height);
    const statement =
      this.statements.tryReuseCheckpointStatement(height) ??
      (state ? this.#trySigning(state, () => this.statements.sign(state, account)) : null);
    if (statement === null) return null;

    // The statement may leave only when the record of it is durable, so that no restart can contradict it (APP-33).
    return this.#highWaterMarks.flush().then(
      () => statement,
      () => null,
    );
  }

  /** Answers a question that has come through the client API. Returns null if there is no answer now. */
  async answerQuery(
    question: QueryApp | QueryProof,
    account: TimeAccount,
    reader: Bytes,
    counted?: OpenRequest,
  ): Promise<Bytes | null> {
    const { height } = question;
    if (question.kind === 'query-app' && question.what === 'outcomes')
      return (
        this.#availableProcess &&
        outcomeBatchReader(this.#availableProcess, (path, data) => this.#queryThroughCache(path, data, account))(height)
      );

    // A question about an undecided block says nothing about this node's service.
    if (height > this.decidedHeight) counted?.end(WITHDRAWN);
    // Under load, the requester is often a few blocks ahead of this application.
    if (this.executor.height < height) await this.executor.waitForHeight(height, pause(CATCH_UP_MS));

    if (question.kind === 'query-proof') {
      const proved = await this.queryWithProof({ ...question, path: Buffer.from(question.path).toString() }, account);
      counted?.end(proved === null ? 'app-unavailable' : classifyAppAnswer('refused' in proved ? proved.refused : ''));

      const encoded = encodeJson(proved);
      const isTooLarge = encoded !== null && encoded.length > APP_PART_BYTES;
      return isTooLarge ? encodeJson({ refused: 'too large: ask the HTTP API' }) : encoded;
    }

    const { what, part } = question;
    if (what === 'statement') return encodeJson(await this.signedStatementAt(height, account));

    // The remaining questions ask for a snapshot, or for a part of one.
    const app = this.#availableProcess;
    if (app === null) return null;
    const offers = this.#snapshotOffersFor(app);
    const readerKind = toHex(reader) === this.#parts.config.clients[OWN_READER] ? 'backup' : 'peer';
    if (what === 'snapshot' && readerKind === 'backup')
      return this.#takeBackupSnapshot(offers, account).then(encodeJson, () => null);
    if (!app.has.snapshots) return null;

    const chargeTime = (micros: number) => account.charge(micros);
    const reply =
      what === 'part'
        ? offers.readSnapshotPart(height, part, readerKind, chargeTime)
        : offers.findOrTakeSnapshot(height, readerKind, chargeTime).then(encodeJson);
    return await reply.catch(() => null);
  }

  #snapshotOffersFor(app: AppProcess): SnapshotOffers {
    if (this.#offers?.app !== app) this.#offers = new SnapshotOffers(app);
    return this.#offers;
  }

  /** Returns a new snapshot for a backup, with the members' statements about it. Null if there is none now. */
  async #takeBackupSnapshot(offers: SnapshotOffers, account: TimeAccount): Promise<OwnOffer | null> {
    const { executor } = this;
    const { replica } = this.#parts;
    if (!offers.app.has.snapshots) return 'no-snapshots';
    if (this.#agreement.difference !== null || this.#pauses.statePause) return 'diverged';
    if (executor.height === 0) return 'empty';

    const release = executor.pinLogForBackup();
    const offer = await offers
      .findOrTakeSnapshot(executor.height, 'backup')
      .finally(() => setTimeout(release, BACKUP_PIN_MS).unref());
    if (offer === null) return null;

    const { document } = replica;
    const answers = await Promise.all([
      this.signedStatementAt(offer.height, account),
      ...this.#peers.nodeIds.map((nodeId) => this.#peers.fetchVerifiedStatement(nodeId, offer.height, document)),
    ]);

    // The application gets its blocks from memory, before the log has them. A backup needs them in the log.
    for (let polls = 0; replica.log.head < offer.height && polls < LOG_POLLS_MAX; polls++)
      await pause(CATCH_UP_MS / LOG_POLLS_MAX);
    const state = executor.states.get(offer.height);
    if (state === undefined || replica.log.head < offer.height) return null;

    const statements = answers.flatMap((each) => (each?.hash === state.hash && each.time === state.time ? each : []));
    return { ...offer, ...state, epoch: document.epoch, statements };
  }

  /** Pins the blocks above a snapshot that is being read. Anybody may read one, so a nearly full disk ends the pin. */
  async #pinLogForSnapshotReaders(): Promise<void> {
    const lowest = this.#offers?.lowestRead;
    const isKept = lowest !== undefined && !(await this.#parts.isDiskShort().catch(() => true));
    this.executor.pinLogForSnapshotReaders(isKept ? lowest : Number.POSITIVE_INFINITY);
  }

  #tick(): void {
    this.#peers.nodes.maintainConnections();
    void this.#runHealthProbe();
    void this.#pinLogForSnapshotReaders();
    this.#logNewPauseReason();
    this.#updateGauges();
  }

  #logNewPauseReason(): void {
    const { logger } = this.#parts;
    const { pauseReason, code } = this.#pauses;
    if (pauseReason !== undefined && pauseReason !== this.#loggedPause)
      logger.error(
        { pauseReason, height: this.executor.height, loaded: code },
        `the application ${pauseSentences[pauseReason]}: \`synod why\` names the remedy`,
      );
    this.#loggedPause = pauseReason;
  }

  #updateGauges(): void {
    const { meter } = this.#parts;
    const { certified, waitingMs } = this.progress;
    meter.gauge('synod_app_up', Number(this.trouble === null));
    meter.gauge('synod_app_diverged', Number(this.#agreement.difference !== null));
    meter.gauge('synod_app_uncertified_ms', waitingMs);
    if (certified !== null) meter.gauge('synod_app_certified_height', certified);
  }
}

const encodeJson = (value: object | string | null) => (value === null ? null : Buffer.from(JSON.stringify(value)));

/**
 * Returns one result of the service meter for a whole submission.
 * The submission has failed if half of its transactions have. Otherwise it is a success if one of them is applied.
 */
function summarizeResults(results: readonly Result[]): string {
  if (results.length === 0) return SERVED;

  const codes = results.map((each) => (each === 'applied' ? SERVED : classifyAppAnswer(each.refused)));
  const failures = codes.filter((code) => code !== SERVED && code !== 'app-refused');
  if (2 * failures.length >= codes.length) return failures[0]!; // half of a list that is not empty

  return codes.includes(SERVED) ? SERVED : 'app-refused';
}

const CHECKPOINTS_MAX = 4_096;
const SIGNATURES_MAX = 512;

type StatementParts = Pick<GatewayOptions, 'publicKey' | 'signStatement'> & {
  readonly replica: Pick<ReplicaPort, 'document' | 'self'>;
  /** If this returns true, it has added the state to the record in memory. */
  readonly tryRecordSigning: (state: StateAtHeight) => boolean;
};

/** [APP-6] This member's statements of the application hash: signed at each checkpoint, and on request. */
export class StatementSigner {
  /** The height of the last checkpoint that this member has signed. */
  lastCheckpoint = 0;
  readonly #parts: StatementParts;
  readonly #checkpointStatements = new HeightCache<StateStatement>(CHECKPOINTS_MAX);
  /** All subscribers and askers of a state share one signature. */
  readonly #statementCache = new BoundedCache<StateStatement>(SIGNATURES_MAX);

  constructor(parts: StatementParts) {
    this.#parts = parts;
  }

  maybeSignCheckpoint(state: StateAtHeight): void {
    if (state.height % this.#parts.replica.document.parameters.checkpointInterval !== 0) return;

    const statement = this.sign(state);
    if (statement === null) return;
    this.#checkpointStatements.set(state.height, statement);
    this.lastCheckpoint = state.height;
  }

  /** Returns the statement of a checkpoint, unless the epoch or the key has changed since. */
  tryReuseCheckpointStatement(height: number): StateStatement | null {
    const { replica, publicKey, tryRecordSigning } = this.#parts;
    const statement = this.#checkpointStatements.get(height);
    const isCurrent = statement?.epoch === replica.document.epoch && statement.key === toHex(publicKey());
    return isCurrent && tryRecordSigning(statement) ? statement : null;
  }

  /**
   * Returns null below the current epoch, on an observer, and for a state that must not be signed.
   * The time account pays for a new signature.
   */
  sign(state: StateAtHeight, account?: TimeAccount): StateStatement | null {
    const { replica, publicKey, signStatement, tryRecordSigning } = this.#parts;
    const { epoch, start, members } = replica.document;
    const isObserver = members[replica.self] === undefined;
    if (state.height < start.height || isObserver) return null;
    if (!tryRecordSigning(state)) return null;

    const cacheKey = `${epoch} ${state.blockHash} ${state.hash}`;
    const cached = this.#statementCache.get(cacheKey);
    const key = toHex(publicKey());
    if (cached?.key === key) return cached;

    account?.surcharge(account.prices.frame);
    const stated = statedIn(replica.document, state);
    const statement = { ...stated, key, signature: toHex(signStatement('app-statement', statementPayload(stated))) };
    this.#statementCache.set(cacheKey, statement);
    return statement;
  }
}
