// The GET routes about the application: queries, proofs, outcomes, the results of a block, and signed statements.
//
// The application executes a block some time after the block is decided. So a request may name a height, and `atHeight`
// waits up to ten seconds until the application has reached it. A user who passes the height of a receipt therefore
// reads its own write, at any node.
//
// A query and a list of results are only this node's claim. Proofs and outcomes come with the statements of a quorum.

import { HOLD_MS, type Question } from '../../client/ledger/ask-node.ts';
import { factsIn } from '../../client/ledger/certified-state.ts';
import { fateQuestion, readTransaction } from '../../client/ledger/fate.ts';
import { challengeFor } from '../../client/ledger/freshness.ts';
import { pageIn } from '../../client/ledger/list-page.ts';
import { OWN_PATHS } from '../../client/ledger/outcome-log.ts';
import { fateIn } from '../../client/ledger/proven-fate.ts';
import { readSigned } from '../../client/ledger/user-transaction.ts';
import { isForApp } from '../../client/system.ts';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { AppService } from '../app/app-service.ts';
import { hex } from '../app/executor.ts';
import { deferred } from '../deferred.ts';
import type { ReceiptTracker } from '../gateway/receipt-tracker.ts';
import { WITHDRAWN } from '../telemetry/service-meter.ts';
import { type Exchange, isFault, json, type RouteResult } from './exchange.ts';
import { choice, integer, parameters } from './parameters.ts';
import { plainProblem, problem } from './problem.ts';

const WAIT_MS_MAX = 10_000;
const unavailable = plainProblem('app-unavailable', { retryAfterSeconds: 1 });
const notKept = problem('app-not-kept');

/** Answers with a list that has an entry for every transaction of the block, as a receipt counts them. */
export const appResults = (app: AppService | undefined, exchange: Exchange, tracker: ReceiptTracker) =>
  atHeight(app, exchange, async (app, height) => {
    const block = (await tracker.chain(asHeight(height), exchange.account))?.block;
    if (block === undefined) return notKept;

    // The application gives undefined if it cannot answer now, and null if it has no results of the block.
    const transactions = block.bundles.flatMap((bundle) => bundle.transactions);
    const stored = await app.results(height, transactions.filter(isForApp).length, exchange.account);
    const resultsOfApp = stored === null ? app.skippedResults(block) : stored;
    if (resultsOfApp === undefined) return unavailable;
    if (resultsOfApp === null) return notKept;

    let position = 0;
    const results = transactions.map((transaction) => (isForApp(transaction) ? resultsOfApp[position++]! : null));
    const { time } = block.header;
    return json(200, { ...app.executor.states.get(height), height, time, blockHash: hex(block.hash), results });
  });

export const appStatement = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const statement = await app.statement(height, exchange.account);
    return statement === null ? notKept : json(200, { ...statement, epochs: epochs.proofs.map(hex) });
  });

export const appQuery = (app: AppService | undefined, exchange: Exchange) =>
  atHeight(app, exchange, async (app, height) => {
    const question = questionIn(exchange);
    if (isFault(question)) return question;

    const found = await app.read({ ...question, height }, exchange.account);
    if (found === null) return unavailable;
    return 'refused' in found ? problem('app-refused', found.refused) : json(200, found);
  });

export const appProof = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const question = questionIn(exchange);
    const found = isFault(question) ? question : await proved(app, exchange, epochs, { ...question, height });
    return isFault(found) ? found : json(200, found);
  });

/** Returns a certified answer, which is fresh unless the request asks for a stale one. */
async function proved(app: AppService, { query, account }: Exchange, epochs: EpochChain, question: Question) {
  const known = integer(query.get('epoch'), parameters.epoch);
  const consistency = choice(query.get('consistency'), parameters.consistency);
  const given = query.get('challenge');
  if (isFault(known)) return known;
  if (isFault(consistency)) return consistency;
  if (given !== undefined && (consistency === 'stale' || !parameters.challenge.pattern.test(given)))
    return problem('query-invalid', '64 characters of hex, and not for a stale read', { field: 'challenge' });

  const challenge = given === undefined ? challengeFor(consistency) : fromHex(given);
  let failure = unavailable;
  const found = await app.prove({ ...question, challenge }, account, () => {
    failure = plainProblem('no-quorum', { retryAfterSeconds: 1 });
  });
  if (found === null) return failure;
  if ('refused' in found) return problem('app-refused', found.refused);

  const { fresh, ...answer } = found;
  return { ...answer, epochs: epochs.proofs.slice(known).map(hex), ...(given && fresh && { fresh }) };
}

/** [MAP-9] Answers with the file that proves a page of a list. The file repeats the page for people to read. */
export const appList = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const { query } = exchange;
    const limit = integer(query.get('limit'), parameters.entries);
    if (isFault(limit)) return limit;

    const [prefix, from, to, after] = ['prefix', 'from', 'to', 'after'].map((name) => query.get(name));
    const range = { prefix, from, to, after, limit };
    const data = Buffer.from(JSON.stringify(range));
    const found = await proved(app, exchange, epochs, { path: OWN_PATHS.list, data, height });
    if (isFault(found)) return found;

    try {
      const page = pageIn(
        range,
        Buffer.from(found.value ?? '', 'hex')
          .toString()
          .split('\n'),
      );
      return json(200, { ...page, ...found, kind: 'list' as const });
    } catch {
      return problem('app-refused', 'the application has no lists');
    }
  });

/** Answers for the transaction in the path, or else with the outcomes from the number `from` on. */
export const appOutcomes = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const { path, query, account } = exchange;
    const firstNumber = integer(query.get('from'), parameters.number);
    if (isFault(firstNumber)) return firstNumber;
    const knownEpoch = integer(query.get('epoch'), parameters.epoch);
    if (isFault(knownEpoch)) return knownEpoch;

    const hash = fromHex(path.get('hash') ?? '');
    if (path.has('hash') && hash?.length !== 32)
      return problem('path-invalid', 'a hash is 64 characters of hex', { field: 'hash' });

    const wanted = hash?.length ? hash : firstNumber;
    const file = await outcomesForm(app, wanted, height, account, epochs.proofs.slice(knownEpoch));
    if (file === null) return unavailable;
    return 'refused' in file ? problem('no-outcome', file.refused) : json(200, file);
  });

/** [FATE-4] Answers with the proved fate of the transaction in the path, or with the time until which it is open. */
export const appFate = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const { path, query, account } = exchange;
    const known = integer(query.get('epoch'), parameters.epoch);
    if (isFault(known)) return known;

    const bytes = fromHex(path.get('transaction') ?? '') ?? new Uint8Array();
    account.surcharge(account.prices.frame);
    const signed = readSigned(bytes, epochs.last.chainId);
    if ('refused' in signed)
      return problem('path-invalid', `give a user's transaction in hex: ${signed.refused}`, { field: 'transaction' });

    const sent = readTransaction(bytes, epochs.last.chainId, () => signed);
    const found = await app.prove({ path: OWN_PATHS.fate, data: fateQuestion(sent), height }, account);
    if (found === null) return unavailable;
    if ('refused' in found) return problem('app-refused', found.refused);

    const file = { ...found, epochs: epochs.proofs.slice(known).map(hex) };
    try {
      const fate = fateIn(sent, factsIn(found, epochs), file);
      if (fate.status === 'unknown') return json(202, { status: fate.status, until: fate.until });
      return fate.status === 'pruned' ? problem('fate-pruned') : json(200, JSON.parse(fate.proof));
    } catch {
      return problem('app-refused', 'the application has no fates');
    }
  });

/** Returns the file that proves the outcome of the transaction with this hash, or the outcomes from this number on. */
async function outcomesForm(
  app: Pick<AppService, 'prove'>,
  wanted: Bytes | number,
  height: number,
  account: TimeAccount,
  proofs: readonly Bytes[],
) {
  const [path, data] =
    typeof wanted === 'number' ? [OWN_PATHS.outcomes, Buffer.from(String(wanted))] : [OWN_PATHS.outcome, wanted];
  const found = await app.prove({ path, data, height }, account);
  if (found === null || 'refused' in found) return found;

  // A ledger's value has one outcome on each line, as JSON. Another application may answer anything.
  try {
    const lines = Buffer.from(found.value ?? '', 'hex').toString();
    const outcomes: unknown[] = JSON.parse(`[${lines.replaceAll('\n', ',')}]`);
    return { outcomes, ...found, kind: 'outcomes' as const, epochs: proofs.map(hex) };
  } catch {
    return { refused: 'the application has no outcomes' };
  }
}

function questionIn({ path, query }: Exchange) {
  const data = fromHex(query.get('data') ?? '');
  if (data === undefined) return problem('query-invalid', 'bytes in hex', { field: 'data' });
  try {
    return { path: decodeURIComponent(path.get('path') ?? ''), data };
  } catch {
    return problem('path-invalid', 'percent-encoded UTF-8', { field: 'path' });
  }
}

/** Answers when the application has reached the requested height, and has passed `seen` or has waited for that. */
async function atHeight<Body>(
  app: AppService | undefined,
  exchange: Exchange,
  answer: (app: AppService, height: number) => RouteResult<Body>,
) {
  if (app === undefined) return problem('app-absent');
  const { executor } = app;
  const { path, query, account, counted, owner } = exchange;

  const text = path.get('height') ?? query.get('height');
  const aliases = { latest: executor.height, checkpoint: app.statements.lastCheckpoint };
  const height = text === 'latest' || text === 'checkpoint' ? aliases[text] : integer(text, parameters.atLeast);
  if (isFault(height)) return height;
  const seenHeight = query.has('seen') ? integer(query.get('seen'), parameters.seen) : -1;
  if (isFault(seenHeight)) return seenHeight;

  // The metrics leave out a reader that waits for the next block, because it is not overdue on a quiet chain.
  const awaitedHeight = Math.max(height, seenHeight + 1);
  if (awaitedHeight > app.decidedHeight) counted?.end(WITHDRAWN);

  const isLongPoll = awaitedHeight > height;
  const deadline = deferred<void>();
  const timer = setTimeout(deadline.resolve, isLongPoll ? HOLD_MS : WAIT_MS_MAX);
  void owner.gone.then(deadline.resolve);
  await executor.reach(awaitedHeight, deadline.promise);
  clearTimeout(timer);

  // A long poll is answered even without a new block, but no answer may come from below `height`.
  if (executor.height < height) return unavailable;

  return await account.inTurn(() => {
    account.charge(account.prices.lookup);
    return answer(app, height);
  });
}
