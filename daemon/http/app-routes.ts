// The GET routes about the application: queries, the results of a block, and signed statements.

import { fromHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { resultsOf } from '../app/app-process.ts';
import type { AppService } from '../app/app-service.ts';
import { hex } from '../app/executor.ts';
import { deferred } from '../deferred.ts';
import { type Exchange, integer, isFault, json, type Route, whenSolvent } from './exchange.ts';
import { plainProblem, problem } from './problem.ts';

const WAIT_MS_MAX = 10_000;
const unavailable = plainProblem('app-unavailable', { retryAfterSeconds: 1 });
const notKept = problem('app-not-kept');

type Answer = (app: AppService, height: number, exchange: Exchange) => ReturnType<Route['answer']>;

export function appRoutes(app: AppService | undefined, epochs: EpochChain): Route[] {
  const get = (path: string, query: string[], answer: Answer): Route => ({
    role: 'read',
    method: 'GET',
    path,
    query,
    answer: (exchange) => (app === undefined ? problem('app-absent') : atHeight(app, exchange, answer)),
  });
  return [
    get('/v1/query/{path}', ['data', 'height'], query),
    get('/v1/results/{height}', [], ({ executor }, height) => {
      const [state, codes] = [executor.states.get(height), executor.results.get(height)];
      return state === undefined || codes === undefined ? notKept : json(200, { ...state, results: resultsOf(codes) });
    }),
    get('/v1/statements/{height}', [], (app, height, { account }) => {
      const statement = app.statement(height, account);
      return statement === null ? notKept : json(200, { ...statement, epochs: epochs.proofs.map(hex) });
    }),
  ];
}

/** [APP-5] Answers when the application has reached the requested height. */
async function atHeight(app: AppService, exchange: Exchange, answer: Answer) {
  const { executor } = app;
  const text = exchange.path.get('height') ?? exchange.query.get('height');
  const named = { latest: executor.height, checkpoint: app.statements.lastCheckpoint };
  const height =
    text === 'latest' || text === 'checkpoint'
      ? named[text]
      : integer(text, { name: 'height', min: 0, max: Number.MAX_SAFE_INTEGER, fallback: 0 });
  if (isFault(height)) return height;
  const late = deferred<void>();
  const timer = setTimeout(late.resolve, WAIT_MS_MAX);
  await executor.reach(height, Promise.race([late.promise, exchange.gone]));
  clearTimeout(timer);
  return executor.height < height ? unavailable : whenSolvent(exchange.account, () => answer(app, height, exchange));
}

const query: Answer = async (app, height, { path, query, account }) => {
  const data = fromHex(query.get('data') ?? '');
  if (data === undefined) return problem('query-invalid', 'bytes in hex', { field: 'data' });
  let decoded: string;
  try {
    decoded = decodeURIComponent(path.get('path') ?? '');
  } catch {
    return problem('path-invalid', 'percent-encoded UTF-8', { field: 'path' });
  }
  const found = await app.query(decoded, data, account);
  if (found === null) return unavailable;
  if ('refused' in found) return problem('app-refused', found.refused);
  const state = app.executor.states.get(found.height);
  if (state === undefined || state.height < height) return unavailable;
  return json(200, { ...state, value: found.value && hex(found.value), proof: found.proof ? hex(found.proof) : null });
};
