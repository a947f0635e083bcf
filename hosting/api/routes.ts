// The GET routes about the application: queries, proofs, outcomes, the results of a block, and signed statements.
//
// The application executes a block some time after the block is decided. So a request may name a height, and
// `answerAtHeight` waits up to ten seconds until the application has reached it. A user who passes the height of a
// receipt therefore reads its own write, at any node.
//
// A query and a list of results are only this node's claim. Proofs and outcomes come with the statements of a quorum.

import { OWN_PATHS } from '../../client/app-forms.ts';
import { HOLD_MS, type Question } from '../../client/ledger/ask-node.ts';
import { readStateUnchecked } from '../../client/ledger/certified-state.ts';
import { fateQuestion, readTransaction } from '../../client/ledger/fate.ts';
import { newReadChallenge } from '../../client/ledger/freshness.ts';
import { parseListPage } from '../../client/ledger/list-page.ts';
import { extractProvenFate } from '../../client/ledger/proven-fate.ts';
import { readSigned } from '../../client/ledger/user-transaction.ts';
import { isForApp } from '../../client/system.ts';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import type { ReceiptTracker } from '../../daemon/gateway/receipt-tracker.ts';
import { type Exchange, isProblem, jsonReply, type RouteResult } from '../../daemon/http/exchange.ts';
import { parameters, parseChoice, parseInteger } from '../../daemon/http/parameters.ts';
import { httpProblem, standardProblem } from '../../daemon/http/problem.ts';
import type * as schemas from '../../daemon/http/schemas.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { WITHDRAWN } from '../../daemon/telemetry/service-meter.ts';
import { asHeight, type JsonOf } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { AppService } from '../execution/app-service.ts';
import { hex } from '../execution/executor.ts';

const WAIT_MS_MAX = 10_000;
const unavailable = standardProblem('app-unavailable', { retryAfterSeconds: 1 });
const notKept = httpProblem('app-not-kept');

/** Answers with a list that has an entry for every transaction of the block, as a receipt counts them. */
export const serveResults = (app: AppService, exchange: Exchange, tracker: ReceiptTracker) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const block = (await tracker.getCertifiedBlock(asHeight(height), exchange.account))?.block;
    if (block === undefined) return notKept;

    const transactions = block.bundles.flatMap((bundle) => bundle.transactions);
    const stored = await app.readBlockResults(height, transactions.filter(isForApp).length, exchange.account);
    if (stored === 'unavailable') return unavailable;

    const resultsOfApp = stored === 'not-kept' ? app.skippedResults(block) : stored;
    if (resultsOfApp === null) return notKept;

    let position = 0;
    const results = transactions.map((transaction) => (isForApp(transaction) ? resultsOfApp[position++]! : null));
    const { time } = block.header;
    return jsonReply(200, { ...app.executor.states.get(height), height, time, blockHash: hex(block.hash), results });
  });

export const serveStatement = (app: AppService, exchange: Exchange, epochs: EpochChain) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const statement = await app.signedStatementAt(height, exchange.account);
    return statement === null ? notKept : jsonReply(200, { ...statement, epochs: epochs.proofs.map(hex) });
  });

export const serveAppQuery = (app: AppService, exchange: Exchange) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const question = parseQuestion(exchange);
    if (isProblem(question)) return question;

    const result = await app.queryState({ ...question, height }, exchange.account);
    if (result === null) return unavailable;
    return 'refused' in result ? httpProblem('app-refused', result.refused) : jsonReply(200, result);
  });

export const serveProof = (app: AppService, exchange: Exchange, epochs: EpochChain) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const question = parseQuestion(exchange);
    const result = isProblem(question) ? question : await proveAnswer(app, exchange, epochs, { ...question, height });
    return isProblem(result) ? result : jsonReply(200, result);
  });

/** Returns a certified answer, which is fresh unless the request asks for a stale one. */
async function proveAnswer(app: AppService, { query, account }: Exchange, epochs: EpochChain, question: Question) {
  const knownEpoch = parseInteger(query.get('epoch'), parameters.epoch);
  const consistency = parseChoice(query.get('consistency'), parameters.consistency);
  const challengeHex = query.get('challenge');
  if (isProblem(knownEpoch)) return knownEpoch;
  if (isProblem(consistency)) return consistency;
  if (challengeHex !== undefined && (consistency === 'stale' || !parameters.challenge.pattern.test(challengeHex)))
    return httpProblem('query-invalid', '64 characters of hex, and not for a stale read', { field: 'challenge' });

  const challenge = challengeHex === undefined ? newReadChallenge(consistency) : fromHex(challengeHex);
  let failure = unavailable;
  const result = await app.queryWithProof({ ...question, challenge }, account, () => {
    failure = standardProblem('no-quorum', { retryAfterSeconds: 1 });
  });
  if (result === null) return failure;
  if ('refused' in result) return httpProblem('app-refused', result.refused);

  const { fresh, ...answer } = result;
  return { ...answer, epochs: epochs.proofs.slice(knownEpoch).map(hex), ...(challengeHex && fresh && { fresh }) };
}

/** [MAP-9] Answers with the file that proves a page of a list. The file repeats the page for people to read. */
export const serveList = (app: AppService, exchange: Exchange, epochs: EpochChain) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const { query } = exchange;
    const limit = parseInteger(query.get('limit'), parameters.entries);
    if (isProblem(limit)) return limit;

    const [prefix, from, to, after] = ['prefix', 'from', 'to', 'after'].map((name) => query.get(name));
    const range = { prefix, from, to, after, limit };
    const data = Buffer.from(JSON.stringify(range));
    const result = await proveAnswer(app, exchange, epochs, { path: OWN_PATHS.list, data, height });
    if (isProblem(result)) return result;

    try {
      const page = parseListPage(
        range,
        Buffer.from(result.value ?? '', 'hex')
          .toString()
          .split('\n'),
      );
      return jsonReply(200, { ...page, ...result, kind: 'list' as const });
    } catch {
      return httpProblem('app-refused', 'the application has no lists');
    }
  });

/** Answers for the transaction in the path, or else with the outcomes from the number `from` on. */
export const serveOutcomes = (app: AppService, exchange: Exchange, epochs: EpochChain) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const { path, query, account } = exchange;
    const firstNumber = parseInteger(query.get('from'), parameters.number);
    if (isProblem(firstNumber)) return firstNumber;
    const knownEpoch = parseInteger(query.get('epoch'), parameters.epoch);
    if (isProblem(knownEpoch)) return knownEpoch;

    const hash = fromHex(path.get('hash') ?? '');
    if (path.has('hash') && hash?.length !== 32)
      return httpProblem('path-invalid', 'a hash is 64 characters of hex', { field: 'hash' });

    const wanted = hash?.length ? hash : firstNumber;
    const file = await proveOutcomes(app, wanted, height, account, epochs.proofs.slice(knownEpoch));
    if (file === null) return unavailable;
    return 'refused' in file ? httpProblem('no-outcome', file.refused) : jsonReply(200, file);
  });

/** [FATE-4] Answers with the proved fate of the transaction in the path, or with the time until which it is open. */
export const serveFate = (app: AppService, exchange: Exchange, epochs: EpochChain) =>
  answerAtHeight(app, exchange, async (app, height) => {
    const { path, query, account } = exchange;
    const knownEpoch = parseInteger(query.get('epoch'), parameters.epoch);
    if (isProblem(knownEpoch)) return knownEpoch;

    const bytes = fromHex(path.get('transaction') ?? '') ?? new Uint8Array();
    account.surcharge(account.prices.frame);
    const signed = readSigned(bytes, epochs.last.chainId);
    if ('refused' in signed)
      return httpProblem('path-invalid', `give a user's transaction in hex: ${signed.refused}`, {
        field: 'transaction',
      });

    const sent = readTransaction(bytes, epochs.last.chainId, () => signed);
    const result = await app.queryWithProof({ path: OWN_PATHS.fate, data: fateQuestion(sent), height }, account);
    if (result === null) return unavailable;
    if ('refused' in result) return httpProblem('app-refused', result.refused);

    const file = { ...result, epochs: epochs.proofs.slice(knownEpoch).map(hex) };
    try {
      const fate = extractProvenFate(sent, readStateUnchecked(result, epochs), file);
      if (fate.status === 'unknown') return jsonReply(202, { status: fate.status, until: fate.until });
      if (fate.status === 'pruned') return httpProblem('fate-pruned');
      const proofFile: JsonOf<typeof schemas.fate> = JSON.parse(fate.proof);
      return jsonReply(200, proofFile);
    } catch {
      return httpProblem('app-refused', 'the application has no fates');
    }
  });

/** Returns the file that proves the outcome of the transaction with this hash, or the outcomes from this number on. */
async function proveOutcomes(
  app: Pick<AppService, 'queryWithProof'>,
  wanted: Bytes | number,
  height: number,
  account: TimeAccount,
  proofs: readonly Bytes[],
) {
  const [path, data] =
    typeof wanted === 'number' ? [OWN_PATHS.outcomes, Buffer.from(String(wanted))] : [OWN_PATHS.outcome, wanted];
  const result = await app.queryWithProof({ path, data, height }, account);
  if (result === null || 'refused' in result) return result;

  // A ledger's value has one outcome on each line, as JSON. Another application may answer anything.
  try {
    const lines = Buffer.from(result.value ?? '', 'hex').toString();
    const outcomes: unknown[] = JSON.parse(`[${lines.replaceAll('\n', ',')}]`);
    const { fresh, ...answer } = result; // the question has no challenge
    return { outcomes, ...answer, kind: 'outcomes' as const, epochs: proofs.map(hex) };
  } catch {
    return { refused: 'the application has no outcomes' };
  }
}

function parseQuestion({ path, query }: Exchange) {
  const data = fromHex(query.get('data') ?? '');
  if (data === undefined) return httpProblem('query-invalid', 'bytes in hex', { field: 'data' });
  try {
    return { path: decodeURIComponent(path.get('path') ?? ''), data };
  } catch {
    return httpProblem('path-invalid', 'percent-encoded UTF-8', { field: 'path' });
  }
}

/** Answers when the application has reached the requested height, and has passed `seen` or has waited for that. */
async function answerAtHeight<Body>(
  app: AppService,
  exchange: Exchange,
  buildReply: (app: AppService, height: number) => RouteResult<Body>,
) {
  const { executor } = app;
  const { path, query, account, counted, owner } = exchange;

  const text = path.get('height') ?? query.get('height');
  const aliases = { latest: executor.height, checkpoint: app.statements.lastCheckpoint };
  const height = text === 'latest' || text === 'checkpoint' ? aliases[text] : parseInteger(text, parameters.atLeast);
  if (isProblem(height)) return height;
  const seenHeight = query.has('seen') ? parseInteger(query.get('seen'), parameters.seen) : -1;
  if (isProblem(seenHeight)) return seenHeight;

  // The metrics leave out a reader that waits for the next block, because it is not overdue on a quiet chain.
  const awaitedHeight = Math.max(height, seenHeight + 1);
  if (awaitedHeight > app.decidedHeight) counted?.end(WITHDRAWN);

  const isLongPoll = awaitedHeight > height;
  const deadline = deferred<void>();
  const timer = setTimeout(deadline.resolve, isLongPoll ? HOLD_MS : WAIT_MS_MAX);
  void owner.cancelled.then(deadline.resolve);
  await executor.waitForHeight(awaitedHeight, deadline.promise);
  clearTimeout(timer);

  // A long poll is answered even without a new block, but no answer may come from below `height`.
  if (executor.height < height) return unavailable;

  return await account.runWhenSolvent(() => {
    account.charge(account.prices.lookup);
    return buildReply(app, height);
  });
}
