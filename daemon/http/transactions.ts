// POST /v1/transactions: takes transactions, and answers when they are accepted, decided, or executed, as `wait` asks.
// The request is parsed, checked against the grants, admitted by the application, and queued in its submitter
// (submitter.ts).
//
// A sender that got no answer sends the same bytes again, to any node. No node filters such repeats: a faulty member
// can order old bytes again anyway, so the ledger must apply each signer and id once.
//   200       The transactions are decided. committed.ts makes the answer.
//   202       They are in a signed bundle and may still be ordered. `location` gives a final answer after `expiresAt`.
//   an error  `mayBeOrdered` says whether this request may still take effect, and `retryable` whether to try again.
//
// So a timeout has two answers. A request that is still queued is withdrawn, and gets 503. A request that is already in
// a bundle cannot be withdrawn, and gets 202.

import { OUTCOMES_PER_REQUEST, OWN_PATHS } from '../../client/ledger/outcome-log.ts';
import { parsePage } from '../../client/ledger/outcome-page.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { isNoOp } from '../../protocol/engine/no-op.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { TimeAccount } from '../access/budget.ts';
import { ABANDONED, RequestScope } from '../access/scheduling.ts';
import type { AppService } from '../app/app-service.ts';
import type { PagedOutcome } from '../app/block-proofs.ts';
import { transactionHashHex } from '../app/contract/skips.ts';
import type { AddressQuota } from '../gateway/address-quota.ts';
import type { DecidedBundle } from '../gateway/receipt-maker.ts';
import { classifyAppAnswer, HUNG_UP, type OpenRequest, PROBED, SERVED, WITHDRAWN } from '../telemetry/service-meter.ts';
import { withBody } from './body.ts';
import { type BundleSlice, committedToJson, committedToShortJson, doReceiptsFitInAnswer } from './committed.ts';
import { type Exchange, isProblem, jsonReply } from './exchange.ts';
import { parameters, parseChoice, parseInteger } from './parameters.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';
import { parseSubmission } from './submission.ts';
import type { CommittedJob, Job, Refused, Submitter } from './submitter.ts';
import type { Submitters } from './submitters.ts';

/** The JSON overhead in the body for the largest bundle. */
const bodyOverheadBytes = 16 << 10;
/** A byte of a body or an answer is scanned, converted and copied. It is charged as this many hashed bytes. */
const passesPerByte = 8;
/** So many transactions of a request may be copies of earlier ones, whose outcomes each need a query. */
const COPIES_MAX = 16;
/** A shorter timeout still leaves a request this long to be admitted. */
const ADMIT_MS_MIN = 1_000;
const TOO_MANY_OUTCOMES = httpProblem(
  'transactions-too-many',
  `wait=outcome takes ${OUTCOMES_PER_REQUEST}; after many epochs, that needs proofs=shared or a later epoch`,
  { field: 'wait' },
);

/** The reason why this node cannot prove a transaction's outcome now. */
interface NoOutcome {
  readonly refused: string;
}

type OutcomeResult = PagedOutcome | NoOutcome;

const APP_UNAVAILABLE: NoOutcome = { refused: 'app-unavailable' };

export interface TransactionsOptions {
  readonly submitters: Submitters;
  readonly app?: AppService | undefined;
  /** Returns the parameters of the current epoch. */
  readonly parameters: () => Parameters;
  /** For the bodies that are not parsed yet. */
  readonly memory: AddressQuota;
  readonly epochs: EpochChain;
}

export class TransactionsRoute {
  readonly #options: TransactionsOptions;

  constructor(options: TransactionsOptions) {
    this.#options = options;
  }

  async handlePost(exchange: Exchange) {
    const { query, owner, account, counted } = exchange;
    const { submitters, memory } = this.#options;
    const arrivedAt = performance.now();
    const submitter = submitters.forToken(exchange.bearer ?? null);

    const wanted = this.#parseSubmitQuery(query);
    if (isProblem(wanted)) return wanted;
    const { wait, waitMs, withReceipts, isShared, known } = wanted;

    // The limit allows for hex, which is the wider of the two encodings.
    const bytesMax = 2 * this.#options.parameters().bundleBytesMax + bodyOverheadBytes;
    const job = await withBody(exchange, { bytesMax, memory }, async (body) => {
      const queuing = account.runWhenSolvent(() => this.#parseAndQueue(submitter, body, exchange, waitMs));
      return owner.withTimeout(Math.max(waitMs, ADMIT_MS_MIN), queuing);
    });
    if (isProblem(job)) return job;

    // The metrics count the request when its bundle is decided or refused, which may be after a 202.
    let hasHungUp = false;
    void job.committed.then((result) => counted && this.#recordSubmitResult(counted, job, result, hasHungUp));

    let timer: NodeJS.Timeout | undefined;
    const deadline = new Promise<null>((resolve) => {
      const remainingMs = Math.round(arrivedAt + waitMs - performance.now());
      timer = setTimeout(resolve, Math.max(1, remainingMs), null);
      void owner.cancelled.then(() => resolve(null));
    });

    try {
      return await this.#awaitReply({
        counted,
        submitter,
        account,
        job,
        wait,
        withReceipts,
        isShared,
        known,
        deadline,
      });
    } finally {
      // Only a client that leaves before the answer has hung up. After a 202, the client has what it asked for.
      hasHungUp = owner.isCancelled;
      clearTimeout(timer);
    }
  }

  #parseSubmitQuery(query: Exchange['query']) {
    const known = parseInteger(query.get('epoch'), parameters.epoch);
    if (isProblem(known)) return known;

    const wait = parseChoice(query.get('wait'), parameters.wait);
    if (isProblem(wait)) return wait;
    if (wait === 'outcome' && this.#options.app === undefined) return httpProblem('app-absent');

    const receipts = parseChoice(query.get('receipts'), parameters.receipts);
    if (isProblem(receipts)) return receipts;

    const proofs = parseChoice(query.get('proofs'), parameters.proofs);
    if (isProblem(proofs)) return proofs;

    const waitMs = parseInteger(query.get('timeout'), parameters.timeout);
    if (isProblem(waitMs)) return waitMs;

    return { known, wait, waitMs, withReceipts: receipts === 'each', isShared: proofs === 'shared' };
  }

  #recordSubmitResult(request: OpenRequest, job: Job, result: CommittedJob | Refused, hasHungUp: boolean): void {
    // The no-op of `synod node probe` does not show that users are served.
    if (job.transactions.every(isNoOp)) request.end('refused' in result ? WITHDRAWN : PROBED);
    if (hasHungUp) return request.end(HUNG_UP);
    if ('refused' in result) return request.end(result.refused);

    request.end(SERVED);
    if (result.delivered === null) return;
    this.#options.app?.countOutcome(request, result.delivered, result.firstInBundle, job.transactions.length);
  }

  /** [BUD-6] Parses and queues a body, and charges for it. A body that orders nothing pays the surcharge. */
  async #parseAndQueue(
    submitter: Submitter,
    body: Bytes,
    { request: { headers }, query, address, account, owner }: Exchange,
    waitMs: number,
  ): Promise<Job | Problem> {
    const { app, epochs } = this.#options;
    const { prices } = account;
    let unpaidMicros = prices.frame + passesPerByte * body.length * prices.byte;
    const chargeAndRefuse = (answer: Problem) => {
      account.surcharge(unpaidMicros);
      return answer;
    };

    const submission = parseSubmission(body, headers['content-type'], this.#options.parameters());
    if (isProblem(submission)) return chargeAndRefuse(submission);

    // If the proofs of the outcomes would not fit into the answer, refuse before anything is ordered.
    const wantsOutcomes = query.get('wait') === 'outcome';
    const outcomeCount = wantsOutcomes ? submission.transactions.length : 0;
    const knownEpoch = Number(query.get('epoch') ?? 0);
    const proofsFit =
      query.get('proofs') === 'shared' || doReceiptsFitInAnswer(epochs.last.epoch, outcomeCount, epochs, knownEpoch);
    if (outcomeCount > OUTCOMES_PER_REQUEST || !proofsFit) return chargeAndRefuse(TOO_MANY_OUTCOMES);
    unpaidMicros += submission.transactions.length * prices.transaction;

    const accessProblem = submitter.checkGrant(submission);
    if (accessProblem !== null) return chargeAndRefuse(refusalToProblem({ refused: accessProblem }));

    if (wantsOutcomes) app?.subscribeToStatements();
    let verdict = app?.admit(submission.transactions, account) ?? 'valid';
    if (verdict instanceof Promise) {
      // Charge before the wait, or the time account would let its next request through for free.
      account.charge(unpaidMicros);
      unpaidMicros = prices.frame;
      verdict = await verdict;

      // If the request has timed out meanwhile, its answer has promised that nothing was submitted.
      if (owner.isCancelled) throw ABANDONED;
    }

    if (verdict === 'busy')
      return chargeAndRefuse(
        httpProblem('app-unavailable', 'the application is down or behind; try another replica', {
          retryAfterSeconds: 1,
        }),
      );
    if (verdict !== 'valid') return chargeAndRefuse(httpProblem('app-refused', verdict.refused));

    const job = submitter.submit(submission, address, waitMs, owner.connection);
    if ('refused' in job) return chargeAndRefuse(refusalToProblem(job));

    job.awaitsAcceptance = query.get('wait') === 'accepted';
    account.charge(unpaidMicros);
    return job;
  }

  /** Returns the answer when the job has come as far as `wait` asks, or at the deadline. */
  async #awaitReply(request: PendingSubmission) {
    const { account, job, wait, withReceipts, isShared, known, deadline } = request;
    if (wait === 'accepted') {
      const accepted = await Promise.race([job.accepted, deadline]);
      if (accepted === null) return replyPendingOrWithdraw('pending', request);
      return 'refused' in accepted ? refusalToProblem(accepted) : replyPendingOrWithdraw('accepted', request);
    }

    const committed = await Promise.race([job.committed, deadline]);
    if (committed === null) return replyPendingOrWithdraw('pending', request);
    if ('refused' in committed) return refusalToProblem(committed);

    // Without a receipt, the bundle may be in blocks that this replica lacks.
    const { delivered } = committed;
    if (delivered === null) return replyPendingOrWithdraw('pending', request);

    const results = wait === 'outcome' ? await this.#proveOutcomes(request, delivered) : [];
    const outcomes = results.flatMap((result) => ('refused' in result ? [] : result));
    const unproven = listUnprovenOutcomes(job, results, delivered.maker.chain.block.header.height);

    const { epochs } = this.#options;
    const slice: BundleSlice = { first: committed.firstInBundle, count: job.transactions.length, known };
    const makeReply = () => {
      const form = committedToJson(delivered, slice, { epochs, withReceipts, isShared, outcomes });
      const reply = jsonReply(200, { ...form, ...(unproven.length > 0 && { unproven }) });
      return { ...reply, lean: () => jsonReply(200, committedToShortJson(delivered, slice)) };
    };

    // The price of a transaction covers its position, so only an answer with proofs is charged.
    const hasProofs = withReceipts || wait === 'outcome';
    if (!hasProofs) return makeReply();
    return await account.runWhenSolvent(() => {
      const reply = makeReply();
      account.charge(passesPerByte * reply.body.length * account.prices.byte);
      return reply;
    });
  }

  /** Returns the proved outcome of each transaction, or the reason why this node has none now. */
  async #proveOutcomes(
    { job, account, deadline, counted }: PendingSubmission,
    { maker }: DecidedBundle,
  ): Promise<OutcomeResult[]> {
    const app = this.#options.app!; // `handlePost` refuses wait=outcome without an application
    const requestScope = account.owner!; // the time account of every request has one
    const { height } = maker.chain.block.header;

    // All requests of a block share its proofs. The result is null if the application misses the deadline.
    const proving = app.executor.waitForHeight(height, deadline).then(() => app.blockProofs.proveBlock(height));
    const outcomesOfBlock = await Promise.race([proving, deadline]);

    // Further queries get a scope of their own: they end at the deadline, but the request must still be answered.
    const queryScope = new RequestScope(requestScope.connection);
    void deadline.then(queryScope.cancel);

    let queries = 0;
    const findOutcome = async (hash: string): Promise<OutcomeResult> => {
      if (outcomesOfBlock === null) return APP_UNAVAILABLE;
      const outcome = outcomesOfBlock.get(hash);
      if (outcome !== undefined) return outcome;

      // A copy of an earlier transaction has its outcome in an earlier block, and needs a query.
      if (queries >= COPIES_MAX) return { refused: 'not-in-block' };
      queries += 1;
      return await queryOutcome(app, hash, height, account.scopedTo(queryScope, 'fate'), deadline);
    };
    const results = await Promise.all(job.transactions.map(transactionHashHex).map(findOutcome));

    const firstRefusal = results.find((result) => 'refused' in result)?.refused;
    const metricLabel = firstRefusal === 'app-unavailable' ? firstRefusal : classifyAppAnswer(firstRefusal);
    counted?.beginFollowUp('fate').end(requestScope.isCancelled ? HUNG_UP : metricLabel);
    return results;
  }
}

/** Asks the application to prove the outcome of one transaction, at this height or later. */
async function queryOutcome(
  app: AppService,
  hash: string,
  height: number,
  account: TimeAccount,
  deadline: Promise<null>,
): Promise<OutcomeResult> {
  const question = { path: OWN_PATHS.outcome, data: Buffer.from(hash, 'hex'), height };
  const proving = Promise.race([app.queryWithProof(question, account), deadline]);
  const answer = await proving.catch((error) => (error === ABANDONED ? null : Promise.reject(error)));
  if (answer === null) return APP_UNAVAILABLE;
  if ('refused' in answer) return answer;

  const page = parsePage(answer);
  return page === null ? { refused: 'the application has no outcomes' } : { page, offset: 0 };
}

/** Returns an entry for each transaction without a proved outcome, with the path at which to ask again. */
function listUnprovenOutcomes({ transactions }: Job, results: readonly OutcomeResult[], height: number) {
  return results.flatMap((result, index) => {
    if (!('refused' in result)) return [];
    const location = `/v1/outcomes/${transactionHashHex(transactions[index]!)}?height=${height}`;
    return { index, reason: result.refused, location };
  });
}

interface PendingSubmission {
  readonly counted: OpenRequest | undefined;
  readonly account: TimeAccount;
  readonly submitter: Submitter;
  readonly job: Job;
  readonly wait: 'accepted' | 'committed' | 'outcome';
  /** The epoch that the client knows. */
  readonly known: number;
  readonly withReceipts: boolean;
  readonly isShared: boolean;
  /** Resolves at the request's timeout, or when the client has left. */
  readonly deadline: Promise<null>;
}

/**
 * Returns the reply for a request that is not known to be decided, with the URL of its fate.
 * If the request is in no bundle, withdraws and refuses it.
 */
function replyPendingOrWithdraw(status: 'accepted' | 'pending', { submitter, job }: PendingSubmission) {
  if (job.position === null) {
    submitter.withdraw(job);
    return refusalToProblem({ refused: 'busy' });
  }

  job.isPinnedToBundle = true;
  const { digest, firstInBundle, lifetime } = job.position;
  const { above, expiresAt } = lifetime;
  const bundle = toHex(digest);
  const transactionCount = job.transactions.length;

  const slice = `first=${firstInBundle}&count=${transactionCount}`;
  const location = `/v1/bundles/${bundle}?${slice}&above=${above}&expiresAt=${expiresAt}`;
  return jsonReply(202, { status, bundle, firstInBundle, transactionCount, expiresAt, location }, { location });
}

function refusalToProblem({ refused, retryAfterSeconds = 1 }: Refused): Problem {
  if (refused === 'app-refused')
    return httpProblem(refused, "the members' application refuses a transaction of the bundle", { mayBeOrdered: true });
  const isFinal = refused === 'control-refused' || refused === 'grant-refused' || refused === 'not-granted';
  return standardProblem(refused, isFinal ? {} : { retryAfterSeconds });
}
