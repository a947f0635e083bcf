// [FINAL-1] The refusals of both APIs at a node that is new, restored, behind or cut off.

import t from 'tap';
import type { UnavailableBlocks } from '../../../daemon/gateway/finality.ts';
import type { Report } from '../../../daemon/inspect/why/schema.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { bundleOf, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import * as fixture from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const FOLLOW = { kind: 'follow', from: asHeight(1), to: asHeight(0), headersOnly: false, credit: 1 } as const;
const CUT_OFF = { reach: { have: 0, need: 3, of: 4, isCutOff: true } };
const errorAt = async (url: string, body?: object) => (await described(url, body)).body.error;

t.test('a missing block is pruned only when no other node has it', async (t) => {
  const unavailableBlocks: UnavailableBlocks = { gaps: [] };
  const { replica, url, client } = await world(t, { unavailableBlocks });
  await replica.resetTo(320);
  const routes = ['deliver', 'blocks/1', 'blocks?from=1', 'log/tile/0/000', `bundles/${'ab'.repeat(32)}?expiresAt=1`];
  const statuses = () => Promise.all(routes.map(async (route) => (await described(`${url}/v1/${route}`)).status));
  const endOfStream = async (key = fixture.client) => {
    const reader = await client(key);
    reader.send(FOLLOW);
    return reader.next('follow-end');
  };

  t.same(await statuses(), [503, 503, 503, 503, 503]);
  t.has(await endOfStream(), { code: 'draining', lowest: 321 });
  t.has(await endOfStream(fixture.replicas[2]), { code: 'pruned' }, 'a member takes a checkpoint at once');

  unavailableBlocks.gaps = replica.log.gaps;
  t.same(await statuses(), [410, 410, 410, 410, 410]);
  t.has(await endOfStream(), { code: 'pruned', lowest: 321 });

  await replica.resetTo(640);
  t.has(await errorAt(`${url}/v1/blocks/321`), { code: 'catching-up' }, 'nobody has denied the new gap');
});

t.test('CHP-11: a member is not told to skip the blocks that this node has skipped as an auxiliary', async (t) => {
  const unavailableBlocks: UnavailableBlocks = { gaps: [] };
  let auxiliaryTo = Number.POSITIVE_INFINITY;
  const { replica, client } = await world(t, { unavailableBlocks, isAuxiliaryAt: (height) => height <= auxiliaryTo });
  const endOfStream = async () => {
    const member = await client(fixture.replicas[2]);
    member.send(FOLLOW);
    return (await member.next('follow-end')).code;
  };

  await replica.resetTo(320);
  unavailableBlocks.gaps = replica.log.gaps;
  t.equal(await endOfStream(), 'draining', 'an auxiliary never calls them pruned');

  auxiliaryTo = 320;
  await replica.decide([[bundleOf(321)]]);
  t.equal(await endOfStream(), 'pruned', 'a new main does, if no node has them');
  unavailableBlocks.gaps = [];
  t.equal(await endOfStream(), 'draining', 'but not while it may still get them');
});

for (const [state, cause, trouble] of [
  ['ready', null, {}],
  ['cut off', 'observer-cut-off', CUT_OFF],
  ['waiting for its own grant', 'observer-cut-off', { isReadRefused: true }],
  ['behind', 'catching-up', {}],
] as const)
  t.test(`refusals that follow from the chain, at a node that is ${state}`, async (t) => {
    const { replica, url, client } = await world(t, {
      trouble: () => trouble,
      mayRead: () => false,
      app: { admit: () => ({ refused: 'no-account' }), streamStatements() {} } as never,
      parameters: { transactionBytesMax: 100 },
    });
    await replica.decide([[bundleOf()]]);
    if (cause === 'catching-up') replica.explanation = { ...replica.explanation, highestSeen: asHeight(1_000) };
    const user = await client();
    user.submit(bundleOf());
    t.has(await user.admission(), { code: cause ? 'busy' : 'app-refused' });

    replica.document = { ...replica.document, issuers: [fixture.filled(9)] };
    user.submit(bundleOf());
    t.has(await user.admission(), { code: cause ? 'busy' : 'not-granted' });
    user.send(FOLLOW);
    t.equal(await user.closed(), cause ? 'catching-up' : 'read-refused');

    const submit = (bytes: number) => errorAt(`${url}/v1/transactions`, Buffer.alloc(bytes));
    t.has(await submit(1), { code: cause ?? 'not-granted', retryable: cause !== null, mayBeOrdered: false });
    t.has(await submit(101), { code: cause ?? 'transaction-too-large' });
    t.has(await submit(0), { code: 'body-empty', retryable: false });

    const [chain] = (await described(`${url}/v1/deliver`)).body.next.split('-');
    const otherBlock = (epoch: number) => errorAt(`${url}/v1/deliver?after=${chain}-${epoch}-1-1-${'f'.repeat(64)}`);
    t.has(await otherBlock(0), { code: 'position-foreign' });
    t.has(await otherBlock(1), { code: cause ?? 'position-foreign' }, 'a recovery may have replaced the block');

    t.has(await errorAt(`${url}/v1/blocks/9`), { code: cause ?? 'block-not-found' });
  });

t.test('a token is unknown only after a restored node has its tokens', async (t) => {
  let damage: Report['damage'] = [{ part: 'tokens', what: 'lost', at: 0, isHealed: false }];
  const access = {
    authorize: () => ({ code: 'token-unknown', message: 'unknown' }) as const,
    checkToken: () => ({ status: 'unknown' }) as const,
    findTokenHolder: () => null,
  };
  const { url } = await world(t, { access, trouble: () => ({ damage }) });
  t.match(await errorAt(`${url}/v1/deliver`), { code: 'damaged', message: /token-unknown/ });

  damage = [];
  t.has(await errorAt(`${url}/v1/deliver`), { code: 'token-unknown' });
});
