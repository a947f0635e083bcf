// Tests GET /v1/deliver over real sockets, with a replica that the test controls. e2e/deliver.test.ts has real
// networks.
// Suite: long, every Node.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { ABANDONED } from '../../../daemon/access/scheduling.ts';
import { DeliverRoute } from '../../../daemon/http/deliver.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import type { Gap } from '../../../protocol/chain/gaps.ts';
import { noOpTransaction } from '../../../protocol/engine/no-op.ts';
import { eventually } from '../../support/eventually.ts';
import { pageAt, readAll } from '../../support/sockets/delivery.ts';
import { bundleOf, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import * as fixture from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const noOp = () => fixture.bundle(1, [noOpTransaction()]);
const codeAt = async (url: string, after: string) =>
  (await described(`${url}/v1/deliver?timeout=0&after=${after}`)).body.error?.code;

for (const [source, recentBlocksMax] of Object.entries({ memory: 256, 'the log': 0, both: 2 })) {
  t.test(`from ${source}: pages of any size give each transaction of a user once`, async (t) => {
    const { replica, url, errors } = await world(t, { gateway: { recentBlocksMax } });
    const mixed = fixture.bundle(2, [fixture.text('a'), noOpTransaction(), fixture.text('b')]);
    const large = Array.from({ length: 6 }, () => bundleOf('large', { bytes: 100_000 }));
    const blocks = [[noOp()], [bundleOf(), mixed], large.slice(0, 3), large.slice(3), [bundleOf()], [noOp()]];
    await replica.decide(blocks);
    const all = await readAll(url);
    const sent = blocks.flat().flatMap(({ transactions }) => transactions.map((each) => Buffer.from(each)));
    t.ok(
      all.map(({ data }) => data).join() ===
        sent.flatMap((each) => (each.equals(noOpTransaction()) ? [] : each.toString('base64'))).join(),
    );
    t.has(all[0], { height: 2, time: replica.blocks[1]!.block.header.time, submitter: toHex(mixed.client) });
    for (const limit of [1, 3]) t.strictSame(await readAll(url, `limit=${limit}`), all);
    t.ok((await pageAt(url, 'start')).transactions.length <= 10, 'a page ends at 512 KiB');
    const { next } = await pageAt(url, all.at(-1)!.position);
    t.match(next, /-6-1-/, 'an empty page moves the position over a no-op');
    t.match((await described(`${url}/v1/blocks/2`)).body.bundles, [{ system: undefined }, { system: [1] }]);
    t.strictSame(errors, []);
  });

  t.test(`from ${source}: a submission, a page and a receipt share their positions`, async (t) => {
    const { replica, url } = await world(t, { gateway: { recentBlocksMax } });
    const answer = described(`${url}/v1/transactions`, { encoding: 'hex', transactions: ['01', '02'] });
    await eventually('a bundle is submitted', () => replica.submitted.length > 0);
    await replica.decide([[noOp(), ...replica.submitted]]);
    const { position, positions, proof } = (await answer).body;
    t.strictSame(
      (await readAll(url)).map((each) => each.position),
      positions,
    );
    t.equal(position, positions[1]);

    const receiptAt = async (text: string) => (await described(`${url}/v1/receipts/${text}`)).body;
    t.strictSame(await Promise.all(positions.map(receiptAt)), proof.receipts);
    const refusals = { '-1-0-': 'position-invalid', '-1-4-': 'position-foreign', '-2-1-': 'block-pending' };
    for (const [place, code] of Object.entries(refusals))
      t.has(await receiptAt(position.replace('-1-3-', place)), { error: { code } });
  });

  t.test(`from ${source}: a reader begins at the oldest block, the newest, or a height`, async (t) => {
    const unavailableBlocks = { gaps: [] as Gap[] };
    const { replica, url } = await world(t, { gateway: { recentBlocksMax }, unavailableBlocks });
    const begin = async (from: string | number) => (await described(`${url}/v1/deliver?timeout=0&from=${from}`)).body;
    for (const from of ['oldest', 'newest', 1]) t.has(await begin(from), { next: 'start' });

    await replica.resetTo(64);
    await replica.decide([[bundleOf()], [bundleOf()], [bundleOf()]]);
    t.has(await begin('oldest'), { error: { code: 'catching-up' } }, 'older blocks may still arrive');
    unavailableBlocks.gaps = [...replica.log.gaps];
    for (const [from, height] of Object.entries({ oldest: 65, 66: 66, newest: 67 }))
      t.has(await begin(from), { transactions: [{ height }, { height }] });
    t.has(await begin(68), { transactions: { length: 0 }, next: (await begin(67)).next });

    const refusals = {
      0: 'query-invalid',
      '65&after=start': 'query-invalid',
      1: 'position-pruned',
      64: 'position-pruned',
      69: 'block-pending',
    };
    for (const [from, code] of Object.entries(refusals)) t.has(await begin(from), { error: { code, field: 'from' } });
    t.equal(await codeAt(url, 'start'), 'position-pruned');

    replica.explanation = { ...replica.explanation, highestSeen: asHeight(1_000) };
    t.has(await begin('newest'), { error: { code: 'catching-up' } });
  });

  t.test(`from ${source}: a position of another history is refused`, async (t) => {
    const { replica, url } = await world(t, { gateway: { recentBlocksMax } });
    await replica.decide([[bundleOf()]]);
    const [chain, epoch, height, count, hash] = (await pageAt(url, 'start')).next.split('-');
    for (const parts of [
      [chain, epoch, height, count, 'f'.repeat(64)],
      [chain, epoch, height, 3, hash],
      ['0000000f', epoch, 999, count, hash],
    ])
      t.equal(await codeAt(url, parts.join('-')), 'position-foreign');
    for (const text of ['', '1', `${chain}-0-0-0-${hash}`]) t.equal(await codeAt(url, text), 'position-invalid');
    const later = [chain, epoch, 2, count, hash].join('-');
    t.has(await pageAt(url, later), { next: later, current: false }, 'the node may be behind');
    const waiting = described(`${url}/v1/deliver?timeout=60000&after=${later}`);
    await replica.decide([[bundleOf()]]);
    t.equal((await waiting).status, 409);
  });
}

t.test('a position above the end of its epoch, as after a recovery, is refused at once', async (t) => {
  const end = { ...fixture.block([bundleOf()]).header, hash: bundleOf().digest, height: asHeight(5) };
  const { url } = await world(t, { epochs: { proofs: [], endBlockOf: () => end as never } });
  t.equal(await codeAt(url, `${toHex(fixture.chainId).slice(0, 8)}-0-6-1-${'f'.repeat(64)}`), 'position-foreign');
});

t.test('missing blocks are an error, and never a gap', async (t) => {
  const { replica, url } = await world(t);
  await replica.decide([[bundleOf()]]);
  const { next } = await pageAt(url, 'start');
  await replica.resetTo(64);
  // The cache of the newest blocks still ends below the gap.
  await eventually('the gap shows', async () => (await codeAt(url, next)) === 'position-pruned');
  await replica.decide([[bundleOf()]]);
  t.equal(await codeAt(url, next), 'position-pruned');
  t.equal((await pageAt(url, 'start')).next, next);
});

t.test('waiting readers sleep through a no-op, share one page, and end with their connection', async (t) => {
  const { replica, url, http } = await world(t);
  const calls = t.capture(DeliverRoute.prototype, 'servePage', DeliverRoute.prototype.servePage).calls;
  const answers = () => Promise.all(calls.map((call) => Object(call).returned));
  const pages = Array.from({ length: 20 }, () => pageAt(url, 'start', 'timeout=60000'));
  await eventually('all wait', () => calls.length === 20);
  await replica.decide([[noOp()]]);
  await replica.decide([[bundleOf()]]);
  for (const { transactions } of await Promise.all(pages)) t.equal(transactions.length, 2);
  t.ok(new Set(await answers()).size < 20);

  const path = `${url}/v1/deliver?timeout=60000&after=${(await pages[0]!).next}`;
  const leaving = new AbortController();
  fetch(path, { signal: leaving.signal }).catch(() => {});
  await eventually('one more waits', () => calls.length === 21);
  leaving.abort();
  await eventually('its work has ended', () => answers().catch((error) => error === ABANDONED), 50_000);
  const last = described(path);
  await eventually('one more waits', () => calls.length === 22);
  http.drain();
  t.equal((await last).body.error.code, 'draining');
});
