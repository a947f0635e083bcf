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
import { ABANDONED, Owner } from '../access/turns.ts';
import type { AppService } from '../app/app-service.ts';
import type { PagedOutcome } from '../app/block-proofs.ts';
import { transactionHashHex } from '../app/contract/skips.ts';
import type { Delivered } from '../gateway/block-source.ts';
import type { MempoolShares } from '../gateway/mempool-shares.ts';
import { HUNG_UP, type OpenRequest, resultOfApp, SERVED, WITHDRAWN } from '../telemetry/service-meter.ts';
import { withBody } from './body.ts';
import { type BundleSlice, committedForm, leanCommittedForm, receiptsFit } from './committed.ts';
import { type Exchange, isFault, json } from './exchange.ts';
import { choice, integer, parameters } from './parameters.ts';
import { type Problem, plainProblem, problem } from './problem.ts';
import { parseSubmission } from './submission.ts';
import type { Job, Refused, Submitter } from './submitter.ts';
import type { Submitters } from './submitters.ts';

/** The JSON overhead in the body for the largest bundle. */
const bodyOverheadBytes = 16 << 10;
/** A byte of a body or an answer is scanned, converted and copied. It is charged as this many hashed bytes. */
const passesPerByte = 8;
/** So many transactions of a request may be copies of earlier ones, whose outcomes each need a query. */
const COPIES_MAX = 16;
/** A shorter timeout still leaves a request this long to be admitted. */
const ADMIT_MS_MIN = 1_000;
const TOO_MANY_OUTCOMES = problem(
  'transactions-too-many',
  `wait=outcome takes ${OUTCOMES_PER_REQUEST}; after many epochs, that needs proofs=shared or a later epoch`,
  { field: 'wait' },
);

export interface TransactionsOptions {
  readonly submitters: Submitters;
  readonly app?: AppService | undefined;
  /** Returns the parameters of the current epoch. */
  readonly parameters: () => Parameters;
  /** For the bodies that are not parsed yet. */
  readonly memory: MempoolShares;
  readonly epochs: EpochChain;
}

export class Transactions {
  readonly #options: TransactionsOptions;

  constructor(options: TransactionsOptions) {
    this.#options = options;
  }

  async post(exchange: Exchange) {
    const { query, owner, account, counted } = exchange;
    const { submitters, memory } = this.#options;
    const arrivedAt = performance.now();
    const submitter = submitters.of(exchange.bearer ?? null);
    const wait = choice(query.get('wait'), parameters.wait);
    const receipts = choice(query.get('receipts'), parameters.receipts);
    const proofs = choice(query.get('proofs'), parameters.proofs);
    const waitMs = integer(query.get('timeout'), parameters.timeout);
    const known = integer(query.get('epoch'), parameters.epoch);
    if (isFault(known)) return known;
    if (isFault(wait)) return wait;
    if (wait === 'outcome' && this.#options.app === undefined) return problem('app-absent');
    if (isFault(receipts)) return receipts;
    if (isFault(proofs)) return proofs;
    if (isFault(waitMs)) return waitMs;
    // Hex is the wider of the two encodings.
    const bytesMax = 2 * this.#options.parameters().bundleBytesMax + bodyOverheadBytes;
    const job = await withBody(exchange, { bytesMax, memory }, async (body) =>
      owner.within(
        Math.max(waitMs, ADMIT_MS_MIN),
        account.inTurn(() => this.#submit(submitter, body, exchange, waitMs)),
      ),
    );
    if (isFault(job)) return job;
    let hasHungUp = false;
    void job.committed.then((found) => {
      // The no-op of `synod node probe` is no evidence that users are served.
      if (job.transactions.every(isNoOp)) counted?.end(WITHDRAWN);
      if (hasHungUp) return counted?.end(HUNG_UP);
      counted?.end('refused' in found ? found.refused : SERVED);
      if (!counted || 'refused' in found || found.delivered === null) return;
      this.#options.app?.countOutcome(counted, found.delivered, found.firstInBundle, job.transactions.length);
    });
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<null>((resolve) => {
      timer = setTimeout(resolve, Math.max(1, Math.round(arrivedAt + waitMs - performance.now())), null);
      void owner.gone.then(() => resolve(null));
    });
    try {
      return await this.#follow({
        counted,
        submitter,
        account,
        job,
        wait,
        withReceipts: receipts === 'each',
        isShared: proofs === 'shared',
        known,
        late,
      });
    } finally {
      // After a 202 the client may leave, and still gets what it has asked for.
      hasHungUp = owner.isGone;
      clearTimeout(timer);
    }
  }

  /** [BUD-6] Parses and queues a body, and charges for it. A body that orders nothing pays the surcharge. */
  async #submit(
    submitter: Submitter,
    body: Bytes,
    { request: { headers }, query, address, account, owner }: Exchange,
    waitMs: number,
  ): Promise<Job | Problem> {
    const { prices } = account;
    let micros = prices.frame + passesPerByte * body.length * prices.byte;
    const inVain = (answer: Problem) => {
      account.surcharge(micros);
      return answer;
    };
    const submission = parseSubmission(body, headers['content-type'], this.#options.parameters());
    if (isFault(submission)) return inVain(submission);
    const { epochs } = this.#options;
    const count = query.get('wait') === 'outcome' ? submission.transactions.length : 0;
    const known = Number(query.get('epoch') ?? 0);
    const proofsFit = query.get('proofs') === 'shared' || receiptsFit(epochs.last.epoch, count, epochs, known);
    if (count > OUTCOMES_PER_REQUEST || !proofsFit) return inVain(TOO_MANY_OUTCOMES);
    micros += submission.transactions.length * prices.transaction;
    const forbidden = submitter.forbids(submission);
    if (forbidden !== null) return inVain(refusal({ refused: forbidden }));
    if (query.get('wait') === 'outcome') this.#options.app?.expectProof();
    let verdict = this.#options.app?.admit(submission.transactions, account) ?? 'valid';
    if (verdict instanceof Promise) {
      // Charge before the wait, or the time account would let its next request through for free.
      account.charge(micros);
      micros = prices.frame;
      verdict = await verdict;
      // The client has been told that nothing was submitted.
      if (owner.isGone) throw ABANDONED;
    }
    if (verdict === 'busy')
      return inVain(
        problem('app-unavailable', 'the application is down or behind; try another replica', { retryAfterSeconds: 1 }),
      );
    if (verdict !== 'valid') return inVain(problem('app-refused', verdict.refused));
    const job = submitter.submit(submission, address, waitMs, owner.connection);
    if ('refused' in job) return inVain(refusal(job));
    job.awaitsAcceptance = query.get('wait') === 'accepted';
    account.charge(micros);
    return job;
  }

  async #follow(following: Following) {
    const { account, job, wait, withReceipts, isShared, known, late } = following;
    const count = job.transactions.length;
    if (wait === 'accepted') {
      const position = await Promise.race([job.accepted, late]);
      if (position !== null && 'refused' in position) return refusal(position);
      return underWay(position === null ? 'pending' : 'accepted', following);
    }
    const committed = await Promise.race([job.committed, late]);
    if (committed === null) return underWay('pending', following);
    if ('refused' in committed) return refusal(committed);
    const { delivered } = committed;
    const part: BundleSlice = { first: committed.firstInBundle, count, known };
    if (delivered === null) return underWay('pending', following);
    const { epochs } = this.#options;
    const found = wait === 'outcome' ? await this.#outcomes(following, delivered) : [];
    const outcomes = found.flatMap((each) => ('refused' in each ? [] : each));
    const { height } = delivered.maker.chain.block.header;
    const unproven = found.flatMap((each, index) => {
      if (!('refused' in each)) return [];
      const location = `/v1/outcomes/${transactionHashHex(job.transactions[index]!)}?height=${height}`;
      return { index, reason: each.refused, location };
    });

    const makeReply = () => {
      const form = committedForm(delivered, part, { epochs, withReceipts, isShared, outcomes });
      const reply = json(200, { ...form, ...(unproven.length > 0 && { unproven }) });
      return { ...reply, lean: () => json(200, leanCommittedForm(delivered, part)) };
    };
    // The price of a transaction covers its position.
    if (!withReceipts && wait !== 'outcome') return makeReply();
    return await account.inTurn(() => {
      const reply = makeReply();
      account.charge(passesPerByte * reply.body.length * account.prices.byte);
      return reply;
    });
  }

  /** Returns a proof for each transaction, or the reason why this node has none now. */
  async #outcomes({ job, account, late, counted }: Following, { maker }: Delivered) {
    const app = this.#options.app!; // `post` has checked that
    const { height } = maker.chain.block.header;
    const shared = await Promise.race([app.executor.reach(height, late).then(() => app.blockProofs.of(height)), late]);
    // The questions end at the timeout, but the request must still be answered.
    const owner = new Owner(account.owner!.connection);
    void late.then(owner.leave);
    let copies = 0;
    const ofCopy = async (hash: string): Promise<PagedOutcome | { refused: string } | null> => {
      if (shared === null || copies++ >= COPIES_MAX) return shared && { refused: 'not-in-block' };
      const question = { path: OWN_PATHS.outcome, data: Buffer.from(hash, 'hex'), height };
      const asked = Promise.race([app.prove(question, account.for(owner, 'fate')), late]);
      const answer = await asked.catch((error) => (error === ABANDONED ? null : Promise.reject(error)));
      if (answer === null || 'refused' in answer) return answer;
      const page = parsePage(answer);
      return page === null ? { refused: 'the application has no outcomes' } : { page, offset: 0 };
    };
    const all = job.transactions
      .map(transactionHashHex)
      .map(async (hash) => shared?.get(hash) ?? (await ofCopy(hash)) ?? { refused: 'app-unavailable' });
    const found = await Promise.all(all);
    const reason = found.find((each) => 'refused' in each)?.refused;
    const result = reason === 'app-unavailable' ? reason : resultOfApp(reason);
    counted?.next('fate').end(account.owner!.isGone ? HUNG_UP : result);
    return found;
  }
}

interface Following {
  readonly counted: OpenRequest | undefined;
  readonly account: TimeAccount;
  readonly submitter: Submitter;
  readonly job: Job;
  readonly wait: 'accepted' | 'committed' | 'outcome';
  /** The epoch that the client knows. */
  readonly known: number;
  readonly withReceipts: boolean;
  readonly isShared: boolean;
  readonly late: Promise<null>;
}

/**
 * Returns the reply for a request that is not known to be decided, with the URL of its fate.
 * If the request is in no bundle, withdraws and refuses it.
 */
function underWay(status: 'accepted' | 'pending', { submitter, job }: Following) {
  if (job.position === null) {
    submitter.withdraw(job);
    return refusal({ refused: 'busy' });
  }
  job.isNamed = true;
  const { digest, firstInBundle, life } = job.position;
  const { above, expiresAt } = life;
  const bundle = toHex(digest);
  const transactionCount = job.transactions.length;
  const slice = `first=${firstInBundle}&count=${transactionCount}`;
  const location = `/v1/bundles/${bundle}?${slice}&above=${above}&expiresAt=${expiresAt}`;
  return json(202, { status, bundle, firstInBundle, transactionCount, expiresAt, location }, { location });
}

function refusal({ refused, retryAfterSeconds = 1 }: Refused): Problem {
  if (refused === 'app-refused')
    return problem(refused, "the members' application refuses a transaction of the bundle", { mayBeOrdered: true });
  const isFinal = refused === 'control-refused' || refused === 'grant-refused' || refused === 'not-granted';
  return plainProblem(refused, isFinal ? {} : { retryAfterSeconds });
}
