// The GET routes about the application: queries, the results of a block, and signed statements.

import { fromHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { resultsOf } from '../app/app-process.ts';
import type { AppService } from '../app/app-service.ts';
import { hex } from '../app/executor.ts';
import { deferred } from '../deferred.ts';
import { type Exchange, isFault, json, type RouteResult, whenSolvent } from './exchange.ts';
import { integer, parameters } from './parameters.ts';
import { plainProblem, problem } from './problem.ts';

const WAIT_MS_MAX = 10_000;
const unavailable = plainProblem('app-unavailable', { retryAfterSeconds: 1 });
const notKept = problem('app-not-kept');

export const appResults = (app: AppService | undefined, exchange: Exchange) =>
  atHeight(app, exchange, ({ executor }, height) => {
    const [state, codes] = [executor.states.get(height), executor.results.get(height)];
    return state === undefined || codes === undefined ? notKept : json(200, { ...state, results: resultsOf(codes) });
  });

export const appStatement = (app: AppService | undefined, exchange: Exchange, epochs: EpochChain) =>
  atHeight(app, exchange, async (app, height) => {
    const statement = await app.statement(height, exchange.account);
    return statement === null ? notKept : json(200, { ...statement, epochs: epochs.proofs.map(hex) });
  });

export const appQuery = (app: AppService | undefined, exchange: Exchange) =>
  atHeight(app, exchange, async (app, height) => {
    const data = fromHex(exchange.query.get('data') ?? '');
    if (data === undefined) return problem('query-invalid', 'bytes in hex', { field: 'data' });
    let decoded: string;
    try {
      decoded = decodeURIComponent(exchange.path.get('path') ?? '');
    } catch {
      return problem('path-invalid', 'percent-encoded UTF-8', { field: 'path' });
    }
    const found = await app.query(decoded, data, exchange.account);
    if (found === null) return unavailable;
    if ('refused' in found) return problem('app-refused', found.refused);
    const state = app.executor.states.get(found.height);
    if (state === undefined || state.height < height) return unavailable;
    const { value, proof } = found;
    return json(200, { ...state, value: value && hex(value), proof: proof ? hex(proof) : null });
  });

/** [APP-5] Answers when the application has reached the requested height. */
async function atHeight<Body>(
  app: AppService | undefined,
  exchange: Exchange,
  answer: (app: AppService, height: number) => RouteResult<Body>,
) {
  if (app === undefined) return problem('app-absent');
  const { executor } = app;
  const text = exchange.path.get('height') ?? exchange.query.get('height');
  const named = { latest: executor.height, checkpoint: app.statements.lastCheckpoint };
  const height = text === 'latest' || text === 'checkpoint' ? named[text] : integer(text, parameters.atLeast);
  if (isFault(height)) return height;
  const late = deferred<void>();
  const timer = setTimeout(late.resolve, WAIT_MS_MAX);
  await executor.reach(height, Promise.race([late.promise, exchange.gone]));
  clearTimeout(timer);
  return executor.height < height ? unavailable : whenSolvent(exchange.account, () => answer(app, height));
}
