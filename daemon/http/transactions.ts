// POST /v1/transactions: takes transactions, and answers when they are accepted, decided, or executed, as `wait` asks.
// The request is parsed, checked against the grants, admitted by the application, and queued in its submitter
// (submitter.ts).
//
// A sender that got no answer sends the same bytes again, to any node. No node filters such repeats: a faulty member
// can order old bytes again anyway, so the ledger must apply each signer and id once.
//
// [HTTP-17] Most HTTP clients take every 2xx for a success, so a 2xx means that the requested wait was met.
//   200       The transactions are decided, and with `wait=outcome` each has its proved outcome. committed.ts makes the
//             answer.
//   202       Only with `wait=accepted`: a mempool has them. `location` gives a final answer after `expiresAt`.
//   an error  `mayBeOrdered` says whether this request may still take effect, and `retryable` whether to try again.
//
// If the time is over or the node stops, the answer is 503. A request that is still queued is withdrawn, and is not
// ordered. A request that is in a signed bundle cannot be withdrawn, so its error has `mayBeOrdered` and `location`.
// That error has no `Retry-After`, which would invite a proxy or a library to repeat the request by itself.
//
// A forged or expired transaction is ordered, and gets no outcome. The answer is then 501, with all that is proved.
// A 4xx would look like a refusal of the whole request, and proxies repeat a request after 500, 502, 503 or 504.
//
// Thousands of requests may wait for one block, and whatever each of them keeps alive is work for the garbage collector.
// So a request is one `PendingSubmission`, with one entry in its submitter's queue and one in Node's list of timers.
// Callbacks move it on: the body arrives, the time account gives it a turn, the submitter reports, or the time is over.
// Only the application's `admit` and `wait=outcome` use promises.

import { OUTCOMES_PER_REQUEST } from '../../client/app-forms.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { JsonOf } from '../../protocol/base/types.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { isNoOp } from '../../protocol/engine/no-op.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ABANDONED } from '../access/scheduling.ts';
import type { AddressQuota } from '../gateway/address-quota.ts';
import type { AppVerdict } from '../gateway/app-gate.ts';
import { runCatching } from '../gateway/failures.ts';
import type { DecidedBundle } from '../gateway/receipt-maker.ts';
import { type Deferred, deferred } from '../shared/deferred.ts';
import { HUNG_UP, PROBED, SERVED, WITHDRAWN } from '../telemetry/service-meter.ts';
import type { AppApi, ProvedOutcomes } from './app-api.ts';
import { openBody, type RequestBody } from './body.ts';
import { type BundleSlice, committedToJson, committedToShortJson, doReceiptsFitInAnswer } from './committed.ts';
import {
  type Exchange,
  isProblem,
  jsonReply,
  type LaterResult,
  problemReply,
  problemToJson,
  type Reply,
  type Responder,
} from './exchange.ts';
import { parameters, parseChoice, parseInteger } from './parameters.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';
import type * as schemas from './schemas.ts';
import { parseSubmission, type Submission } from './submission.ts';
import type { Job, JobResult, Refused, Submitter } from './submitter.ts';
import type { Submitters } from './submitters.ts';

/** The JSON overhead in the body for the largest bundle. */
const bodyOverheadBytes = 16 << 10;
/** A byte of a body or an answer is scanned, converted and copied. It is charged as this many hashed bytes. */
const passesPerByte = 8;
/** A shorter timeout still leaves a request this long to be admitted. */
const ADMIT_MS_MIN = 1_000;
const TOO_MANY_OUTCOMES = httpProblem(
  'transactions-too-many',
  `wait=outcome takes ${OUTCOMES_PER_REQUEST}; after many epochs, that needs proofs=shared or a later epoch`,
  { field: 'wait' },
);

/** A client that sends one of these headers relies on the server to filter its repeats. */
const IDEMPOTENCY_HEADERS = ['idempotency-key', 'x-idempotency-key'];

const APP_IS_BUSY = httpProblem('app-unavailable', 'the application is down or behind; try another replica', {
  retryAfterSeconds: 1,
});

const OUTCOME_MISSING = standardProblem('outcome-missing', { mayBeOrdered: true });

export interface TransactionsOptions {
  readonly submitters: Submitters;
  readonly app?: AppApi | undefined;
  /** Returns the parameters of the current epoch. */
  readonly parameters: () => Parameters;
  /** For the bodies that are not parsed yet. */
  readonly memory: AddressQuota;
  readonly epochs: EpochChain;
  /** Takes an error that comes after the request's answer. */
  readonly onError: (error: unknown) => void;
}

type Answer = JsonOf<typeof schemas.submitted>;
type BundlePosition = NonNullable<Job['position']>;
type SubmitQuery = Exclude<ReturnType<typeof parseSubmitQuery>, Problem>;

export function beginSubmission(options: TransactionsOptions, exchange: Exchange): LaterResult<Answer> | Problem {
  const field = IDEMPOTENCY_HEADERS.find((name) => name in exchange.request.headers);
  if (field !== undefined) return standardProblem('idempotency-key-unsupported', { field });

  const wanted = parseSubmitQuery(exchange.query, options);
  if (isProblem(wanted)) return wanted;

  // The limit allows for hex, which is the wider of the two encodings.
  const bytesMax = 2 * options.parameters().bundleBytesMax + bodyOverheadBytes;
  const body = openBody(exchange, bytesMax, options.memory);
  return isProblem(body) ? body : new PendingSubmission(options, exchange, wanted, body);
}

function parseSubmitQuery(query: Exchange['query'], { app }: TransactionsOptions) {
  const known = parseInteger(query.get('epoch'), parameters.epoch);
  if (isProblem(known)) return known;

  const wait = parseChoice(query.get('wait'), parameters.wait);
  if (isProblem(wait)) return wait;
  if (wait === 'outcome' && app === undefined) return httpProblem('app-absent');

  const receipts = parseChoice(query.get('receipts'), parameters.receipts);
  if (isProblem(receipts)) return receipts;

  const proofs = parseChoice(query.get('proofs'), parameters.proofs);
  if (isProblem(proofs)) return proofs;

  const waitMs = parseInteger(query.get('timeout'), parameters.timeout);
  if (isProblem(waitMs)) return waitMs;

  return { known, wait, waitMs, withReceipts: receipts === 'each', isShared: proofs === 'shared' };
}

/** One request, from the first byte of its body until its job has ended. That may be after its answer. */
class PendingSubmission implements LaterResult<Answer> {
  readonly #options: TransactionsOptions;
  readonly #exchange: Exchange;
  readonly #wanted: SubmitQuery;
  readonly #submitter: Submitter;
  readonly #arrivedAt = performance.now();
  /** Its memory counts against the address until the request is queued or answered. */
  readonly #body: RequestBody;
  /** Null once the request has its answer. */
  #responder: Responder | null = null;
  #job: Job | null = null;
  #timer: NodeJS.Timeout | undefined;
  #isDecided = false;
  #outcomeDeadline: Deferred<null> | undefined;
  /** True if the client has left before its answer. A client that has its `location` has not hung up. */
  #hasHungUp = false;

  constructor(options: TransactionsOptions, exchange: Exchange, wanted: SubmitQuery, body: RequestBody) {
    this.#options = options;
    this.#exchange = exchange;
    this.#wanted = wanted;
    this.#submitter = options.submitters.forToken(exchange.bearer ?? null);
    this.#body = body;
  }

  start(responder: Responder): void {
    const { account, owner } = this.#exchange;
    this.#responder = responder;

    this.#body.read((body) => {
      if (isProblem(body)) return this.#respond(body);
      owner.cancelCallbacks.add(this.#onDeadline);
      account.callWhenSolvent(() => runCatching(() => this.#parseAndAdmit(body), this.#fail), this.#fail);

      const awaitsAdmission = this.#job === null && this.#responder !== null;
      if (awaitsAdmission) this.#timer = setTimeout(owner.cancel, Math.max(this.#wanted.waitMs, ADMIT_MS_MIN));
    });
  }

  /** [BUD-6] Parses and queues a body, and charges for it. A body that orders nothing pays the surcharge. */
  #parseAndAdmit(body: Bytes): void | Promise<void> {
    const { app, epochs } = this.#options;
    const { request, account } = this.#exchange;
    const { wait, known, isShared } = this.#wanted;
    const { prices } = account;
    const bodyMicros = prices.frame + passesPerByte * body.length * prices.byte;

    const submission = parseSubmission(body, request.headers['content-type'], this.#options.parameters());
    if (isProblem(submission)) return this.#chargeAndRefuse(submission, bodyMicros);

    // If the proofs of the outcomes would not fit into the answer, refuse before anything is ordered.
    const { length: count } = submission.transactions;
    if (wait === 'outcome') {
      const proofsFit = isShared || doReceiptsFitInAnswer(epochs.last.epoch, count, epochs, known);
      if (count > OUTCOMES_PER_REQUEST || !proofsFit) return this.#chargeAndRefuse(TOO_MANY_OUTCOMES, bodyMicros);
    }

    const micros = bodyMicros + count * prices.transaction;
    const accessProblem = this.#submitter.checkGrant(submission);
    if (accessProblem !== null) return this.#chargeAndRefuse(refusalToProblem({ refused: accessProblem }), micros);

    const verdict = app?.admit(submission.transactions, account, { wantsOutcomes: wait === 'outcome' }) ?? 'valid';
    if (!(verdict instanceof Promise)) return this.#queueIfValid(submission, verdict, micros);

    // Charge before the wait, or the time account would let its next request through for free.
    account.charge(micros);
    return verdict.then((late) => {
      // If the request has timed out meanwhile, its answer has promised that nothing was submitted.
      if (this.#responder !== null) this.#queueIfValid(submission, late, prices.frame);
    });
  }

  #queueIfValid(submission: Submission, verdict: AppVerdict, unpaidMicros: number): void {
    if (verdict === 'busy') return this.#chargeAndRefuse(APP_IS_BUSY, unpaidMicros);
    if (verdict !== 'valid') return this.#chargeAndRefuse(httpProblem('app-refused', verdict.refused), unpaidMicros);

    const { address, account, request } = this.#exchange;
    const { wait, waitMs: limitMs } = this.#wanted;
    const awaitsAcceptance = wait === 'accepted';
    const owner = { address, connection: request.socket, limitMs, awaitsAcceptance, onProgress: this.#onProgress };
    const job = this.#submitter.submit(submission, owner);
    if ('refused' in job) return this.#chargeAndRefuse(refusalToProblem(job), unpaidMicros);
    account.charge(unpaidMicros);
    this.#job = job;

    this.#releaseBodyAndTimer();
    const remainingMs = Math.round(this.#arrivedAt + limitMs - performance.now());
    this.#timer = setTimeout(this.#onDeadline, Math.max(1, remainingMs));
  }

  #chargeAndRefuse(problem: Problem, micros: number): void {
    this.#exchange.account.surcharge(micros);
    this.#respond(problem);
  }

  /** Called at the request's timeout, when the client has left, and when the API closes. */
  readonly #onDeadline = (): void => {
    if (this.#job === null) return this.#fail(ABANDONED);
    if (this.#isDecided) this.#outcomeDeadline?.resolve(null);
    else this.#respondWithLocation(this.#job, 'undecided');
  };

  readonly #onProgress = (progress: JobResult | 'accepted'): void => {
    const job = this.#job!; // the submitter reports only after `submit` has returned
    runCatching(() => {
      if (progress === 'accepted') return this.#respondWithLocation(job, 'accepted');
      this.#countResult(job, progress);
      if (this.#responder === null) return;
      if ('refused' in progress) return this.#respond(refusalToProblem(progress));

      // Without a receipt, the bundle may be in blocks that this replica lacks.
      if (progress.delivered === null) return this.#respondWithLocation(job, 'undecided');
      if (this.#wanted.wait === 'accepted') return this.#respondWithLocation(job, 'accepted');
      return this.#respondAsCommitted(job, progress.firstInBundle, progress.delivered);
    }, this.#fail);
  };

  /** The metrics count a request when its bundle is decided or refused, which may be after its answer. */
  #countResult({ transactions }: Job, result: JobResult): void {
    const { counted } = this.#exchange;
    if (counted === undefined) return;

    // The no-op of `synod node probe` does not show that users are served.
    if (transactions.every(isNoOp)) counted.end('refused' in result ? WITHDRAWN : PROBED);
    if (this.#hasHungUp) return counted.end(HUNG_UP);
    if ('refused' in result) return counted.end(result.refused);

    counted.end(SERVED);
    if (result.delivered === null) return;
    this.#options.app?.countOutcome(counted, result.delivered, result.firstInBundle, transactions.length);
  }

  /** Answers with the URL of the request's fate. If the request is in no bundle, withdraws and refuses it. */
  #respondWithLocation(job: Job, status: 'accepted' | 'undecided'): void {
    if (this.#responder === null) return;
    if (job.position === null) {
      if (this.#submitter.tryWithdraw(job)) this.#countResult(job, { refused: 'busy' });
      return this.#respond(refusalToProblem({ refused: 'busy' }));
    }

    job.isPinnedToBundle = true;
    const { digest, firstInBundle, lifetime } = job.position;
    const transactionCount = job.transactions.length;
    const location = bundleLocation(job.position, transactionCount);
    if (status !== 'accepted') return this.#respond(standardProblem(status, { mayBeOrdered: true, location }));

    const slice = { bundle: toHex(digest), firstInBundle, transactionCount };
    const accepted = { status, ...slice, expiresAt: lifetime.expiresAt, location };
    this.#respond(jsonReply(202, accepted, { location }) satisfies Reply<Answer>);
  }

  #respondAsCommitted(job: Job, first: number, delivered: DecidedBundle): void | Promise<void> {
    const { app, epochs } = this.#options;
    const { account, counted } = this.#exchange;
    const { wait, known, withReceipts, isShared } = this.#wanted;
    const slice: BundleSlice = { first, count: job.transactions.length, known };

    // A decided request must not look refused, and an answer without the wanted outcomes must not look complete.
    const makeShortReply = (): Reply => {
      if (wait !== 'outcome') return jsonReply(200, committedToShortJson(delivered, slice)) satisfies Reply<Answer>;
      const location = bundleLocation(job.position!, slice.count);
      return problemReply(standardProblem('outcome-pending', { mayBeOrdered: true, location }));
    };
    const makeReply = (proved?: ProvedOutcomes): Reply => {
      const unproven = proved?.unproven ?? [];
      const outcomes = unproven.length < slice.count ? proved : undefined;
      const form = committedToJson(delivered, slice, { epochs, withReceipts, isShared, outcomes });
      const { status, contentType, body } =
        unproven.length > 0 ? outcomeMissingReply(form, unproven) : (jsonReply(200, form) satisfies Reply<Answer>);
      return { status, contentType, body, lean: makeShortReply };
    };
    // The price of a transaction covers its position, so only an answer with proofs is charged.
    if (!withReceipts && wait !== 'outcome') return this.#respond(makeReply());

    const respondInTurn = (proved?: ProvedOutcomes) => {
      const respondWithoutProofs = () => runCatching(() => this.#respond(makeShortReply()), this.#fail);
      if (proved?.isLate) return respondWithoutProofs();

      const chargeAndRespond = () => {
        const reply = makeReply(proved);
        account.charge(passesPerByte * reply.body.length * account.prices.byte);
        this.#respond(reply);
      };
      account.callWhenSolvent(() => runCatching(chargeAndRespond, this.#fail), respondWithoutProofs);
    };
    // A decided request waits for its turn even after its timeout, which only ends the wait for outcomes.
    this.#isDecided = true;
    if (wait !== 'outcome') return respondInTurn();

    this.#outcomeDeadline = deferred();
    const { height } = delivered.maker.chain.block.header;
    const awaited = {
      transactions: job.transactions,
      height,
      account,
      counted,
      deadline: this.#outcomeDeadline.promise,
    };
    // `parseSubmitQuery` refuses wait=outcome without an application.
    return app!.proveOutcomes(awaited).then(respondInTurn);
  }

  #respond(answer: Reply | Problem): void {
    this.#endRequest()?.respond(answer);
  }

  readonly #fail = (error: unknown): void => {
    const responder = this.#endRequest();
    if (responder !== null) responder.fail(error);
    else if (error !== ABANDONED) this.#options.onError(error);
  };

  /** Releases what the request holds. Returns its responder the first time, and null after that. */
  #endRequest(): Responder | null {
    const responder = this.#responder;
    if (responder === null) return null;

    const { owner } = this.#exchange;
    this.#responder = null;
    this.#hasHungUp = owner.isCancelled;
    this.#releaseBodyAndTimer();
    owner.cancelCallbacks.delete(this.#onDeadline);
    this.#outcomeDeadline?.resolve(null);
    return responder;
  }

  #releaseBodyAndTimer(): void {
    clearTimeout(this.#timer);
    this.#body.releaseMemory();
  }
}

/** Returns the path at which any node tells what has become of a request's transactions. */
function bundleLocation({ digest, firstInBundle, lifetime }: BundlePosition, count: number): string {
  const { above, expiresAt } = lifetime;
  return `/v1/bundles/${toHex(digest)}?first=${firstInBundle}&count=${count}&above=${above}&expiresAt=${expiresAt}`;
}

/** The answer has no field `status`, because a program may take `committed` for a success. */
function outcomeMissingReply(
  { status: _, ...provedParts }: ReturnType<typeof committedToJson>,
  unproven: ProvedOutcomes['unproven'],
): Reply<JsonOf<typeof schemas.error>> {
  return jsonReply(OUTCOME_MISSING.status, { error: problemToJson(OUTCOME_MISSING), ...provedParts, unproven });
}

function refusalToProblem({ refused, retryAfterSeconds = 1 }: Refused): Problem {
  if (refused === 'app-refused')
    return httpProblem(refused, "the members' application refuses a transaction of the bundle", { mayBeOrdered: true });
  const isFinal = refused === 'control-refused' || refused === 'grant-refused' || refused === 'not-granted';
  return standardProblem(refused, isFinal ? {} : { retryAfterSeconds });
}
