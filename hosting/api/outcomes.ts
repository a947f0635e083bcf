// What has become of decided transactions: the proofs for `wait=outcome`, and the result for `GET /v1/explain`.

import { OWN_PATHS } from '../../client/app-forms.ts';
import { type ProofPage, parsePage } from '../../client/ledger/outcome-page.ts';
import { isForApp } from '../../client/system.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import { ABANDONED, RequestScope } from '../../daemon/access/scheduling.ts';
import type { ReceiptTracker } from '../../daemon/gateway/receipt-tracker.ts';
import type { AwaitedOutcomes, ExecutedTransaction, ProvedOutcomes } from '../../daemon/http/app-api.ts';
import { classifyAppAnswer, HUNG_UP } from '../../daemon/telemetry/service-meter.ts';
import { asHeight, type Hash } from '../../protocol/base/types.ts';
import { transactionHashHex } from '../contract/skips.ts';
import type { AppService } from '../execution/app-service.ts';
import type { PagedOutcome } from '../execution/block-proofs.ts';

/** So many queries of one request wait at once. Those that are answered at one height share its statements. */
const QUERIES_AT_ONCE = 16;

/** The reason why this node cannot prove a transaction's outcome now. */
interface NoOutcome {
  readonly refused: string;
}

type OutcomeResult = PagedOutcome | NoOutcome;

const APP_UNAVAILABLE: NoOutcome = { refused: 'app-unavailable' };

/** Returns the proved outcome of each transaction, or the reason why this node has none now. */
export async function proveOutcomes(app: AppService, awaited: AwaitedOutcomes): Promise<ProvedOutcomes> {
  const { transactions, height, account, counted, deadline } = awaited;
  const requestScope = account.owner!; // the time account of every request has one

  // All requests of a block share its proofs. The result is null if the application misses the deadline.
  const proving = app.executor.waitForHeight(height, deadline).then(() => app.blockProofs.proveBlock(height));
  const outcomesOfBlock = await Promise.race([proving, deadline]);

  // Further queries get a scope of their own: they end at the deadline, but the request must still be answered.
  const queryScope = new RequestScope(requestScope.connection);
  void deadline.then(queryScope.cancel);

  const hashes = transactions.map(transactionHashHex);
  const results = hashes.map((hash): OutcomeResult => outcomesOfBlock?.get(hash) ?? APP_UNAVAILABLE);

  // A copy of an earlier transaction has its outcome in an earlier block, and needs a query.
  const unanswered = outcomesOfBlock === null ? [] : [...results.keys()].filter((at) => 'refused' in results[at]!);
  while (unanswered.length > 0) {
    const group = unanswered.splice(0, QUERIES_AT_ONCE);
    const queryAccount = account.scopedTo(queryScope, 'fate');
    const answers = await Promise.all(
      group.map((at) => queryOutcome(app, hashes[at]!, height, queryAccount, deadline)),
    );
    for (const [offset, at] of group.entries()) results[at] = answers[offset]!;
    if (answers.includes(APP_UNAVAILABLE)) break;
  }

  const outcomes = results.flatMap((result) => ('refused' in result ? [] : result));
  const proved = toProvedOutcomes(outcomes, listUnprovenOutcomes(hashes, results, height));
  const metricLabel = proved.isLate ? APP_UNAVAILABLE.refused : classifyAppAnswer(proved.unproven[0]?.reason);
  counted?.beginFollowUp('fate').end(requestScope.isCancelled ? HUNG_UP : metricLabel);
  return proved;
}

export const toProvedOutcomes = (
  outcomes: PagedOutcome[],
  unproven: ProvedOutcomes['unproven'] = [],
): ProvedOutcomes => ({
  unproven,
  isLate: unproven.some(({ reason }) => reason === APP_UNAVAILABLE.refused),
  toFiles: (epochs) => outcomes.map(({ page, offset }) => page.proofFileAt(offset, epochs)),
  toPages: () => joinIntoPages(outcomes),
});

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
function listUnprovenOutcomes(hashes: readonly string[], results: readonly OutcomeResult[], height: number) {
  return results.flatMap((result, index) => {
    if (!('refused' in result)) return [];
    const location = `/v1/outcomes/${hashes[index]}?height=${height}`;
    return { index, reason: result.refused, location };
  });
}

/** Returns one page for each run of consecutive outcomes. So no page shows the outcome of another request. */
function joinIntoPages(outcomes: readonly PagedOutcome[]) {
  const runs: { page: ProofPage; start: number; end: number }[] = [];
  for (const { page, offset } of outcomes) {
    const last = runs.at(-1);
    if (last?.page === page && last.end === offset) last.end += 1;
    else runs.push({ page, start: offset, end: offset + 1 });
  }
  return runs.map(({ page, start, end }) => page.slice(start, end));
}

/** Asks the application for the transaction's position, and checks that in the log. */
export async function findTransaction(
  app: AppService,
  tracker: ReceiptTracker,
  wantedHash: Hash,
  account: TimeAccount,
): Promise<ExecutedTransaction | null> {
  const [height, index = 0] = (await app.locateTransaction(wantedHash, account)) ?? [];
  const block = height === undefined ? undefined : (await tracker.getCertifiedBlock(asHeight(height), account))?.block;

  const own = (block?.bundles ?? [])
    .flatMap(({ digest, transactions }) => transactions.map((bytes, transaction) => ({ bytes, digest, transaction })))
    .flatMap((each, index) => (isForApp(each.bytes) ? { ...each, index } : []));
  const found = own[index];
  if (block === undefined || found === undefined || !equalBytes(native.sha256(found.bytes), wantedHash)) return null;

  const results = await app.readBlockResults(block.header.height, own.length, account);
  const { bytes, ...position } = found;
  return { ...position, height: block.header.height, result: Array.isArray(results) ? results[index] : undefined };
}
