// [FINAL-2] A height above the node's head is "not yet", for /v1/receipts/{position} and /v1/deliver?from=HEIGHT.
// Suite: long.

import t from 'tap';
import { positionFormatter } from '../../../client/position.ts';
import { ABANDONED } from '../../../daemon/access/scheduling.ts';
import { HeightWaits } from '../../../daemon/http/height-waits.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { eventually } from '../../support/eventually.ts';
import { bundleOf, type World, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import * as fixture from '../../support/wire/fixtures.ts';

t.setTimeout(0);

/** No wait ends by its time. */
const PATIENT = { heightWaitMsMax: 3_600_000 };
const CUT_OFF = { reach: { have: 0, need: 3, of: 4, isCutOff: true } };

const positionAt = (height: number) => positionFormatter(fixture.block([bundleOf()], { height }))(1);
const routesAt = (height: number) => [`receipts/${positionAt(height)}`, `deliver?timeout=0&from=${height}`];

/** Returns the results that the node has counted for its users, and so for the health status. */
async function countedResults({ metrics }: World): Promise<string[]> {
  const lines = (await metrics.scrape()).matchAll(/^synod_user_requests_total\{.*result="(.*?)".*\} ([1-9]\d*)$/gm);
  return [...lines].map(([, result, count]) => `${count} ${result}`);
}

t.test('a request waits for its block, takes no slot for reads, and is then served', async (t) => {
  const node = await world(t, { http: PATIENT });
  const { replica, url } = node;
  await replica.decide([[bundleOf()]]);
  const waits = t.capture(HeightWaits.prototype, 'awaitHeight', HeightWaits.prototype.awaitHeight).calls;

  const bundle = bundleOf();
  const position = positionFormatter(fixture.block([bundle], { height: 2, parent: replica.head().hash }))(1);
  const receipts = Array.from({ length: 20 }, () => described(`${url}/v1/receipts/${position}`));
  const page = described(`${url}/v1/deliver?from=3&timeout=0`);
  await eventually('all wait', () => waits.length === 21);
  t.equal((await described(`${url}/v1/blocks/1`)).status, 200);

  await replica.decide([[bundle], [bundleOf()]]);
  for (const { status } of await Promise.all(receipts)) t.equal(status, 200);
  t.has((await page).body, { transactions: [{ height: 3 }] });
  t.same(await countedResults(node), ['22 served']);
});

t.test('if the block does not come, the answer invites a retry, and is no failure of the service', async (t) => {
  const node = await world(t, { http: { heightWaitMsMax: 1 } });
  const { replica, url } = node;
  await replica.decide([[bundleOf()]]);

  for (const route of routesAt(9)) {
    const answer = await fetch(`${url}/v1/${route}`);
    t.same([answer.status, answer.headers.get('retry-after')], [503, '1'], route);
    t.has(await answer.json(), { error: { code: 'block-pending' } });
  }
  t.has(await described(`${url}/v1/blocks/9`), { status: 404 });

  const catchUp = { since: replica.explanation.at, what: 'blocks', asked: [], skipped: [], chunks: null } as const;
  replica.explanation = { ...replica.explanation, highestSeen: asHeight(2), catchUp };
  for (const route of routesAt(9)) t.has(await described(`${url}/v1/${route}`), { status: 503 });
  t.same(await countedResults(node), [], 'also while the node fetches a lower block');
});

t.test('at a node that knows that it is behind or cut off, the answer is a failure', async (t) => {
  const http = { heightWaitMsMax: 1 };
  const cutOff = await world(t, { http, trouble: () => CUT_OFF });
  const behind = await world(t, { http });
  behind.replica.explanation = { ...behind.replica.explanation, highestSeen: asHeight(1_000) };

  for (const [code, node] of Object.entries({ 'observer-cut-off': cutOff, 'catching-up': behind })) {
    for (const route of routesAt(9)) t.has((await described(`${node.url}/v1/${route}`)).body, { error: { code } });
    t.same(await countedResults(node), [`2 ${code}`]);
  }
});

t.test('the waits are bounded, are not open requests of the service, and end with their connection', async (t) => {
  const node = await world(t, { http: { ...PATIENT, heightWaitsMax: 2 } });
  const { url, http, feed } = node;
  const waits = t.capture(HeightWaits.prototype, 'awaitHeight', HeightWaits.prototype.awaitHeight).calls;

  const leaving = new AbortController();
  for (const route of routesAt(9)) fetch(`${url}/v1/${route}`, { signal: leaving.signal }).catch(() => {});
  await eventually('two wait', () => waits.length === 2);
  const [route] = routesAt(9);
  t.has((await described(`${url}/v1/${route}`)).body, { error: { code: 'block-pending' } }, 'a third does not wait');

  const now = performance.now();
  const restoreClock = t.intercept(performance, 'now', { value: () => now + 60_000 }).restore;
  const { users } = feed.service.judge.collectFacts();
  restoreClock();
  t.equal(users.failing, null, 'nobody is overdue a minute later');

  leaving.abort();
  for (const wait of waits.slice(0, 2))
    t.equal(await Object(wait).returned.catch((error: unknown) => error), ABANDONED);

  const next = described(`${url}/v1/${route}`);
  await eventually('another one waits', () => waits.length === 4);
  http.drain();
  t.has((await next).body, { error: { code: 'draining' } });
  t.same(await countedResults(node), ['1 draining']);
});
