// A `LedgerClient` before a node that has true states and statements, and replays or dresses them up.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import type { FreshAnswer } from '../../client/app-forms.ts';
import { fetchOutcomeProof, LedgerClient, type Signer } from '../../client/index.ts';
import { hexToBytes } from '../../client/json.ts';
import { NodeList } from '../../client/ledger/node-list.ts';
import { toHex } from '../../crypto/bytes.ts';
import { History, user } from '../references/proof-vectors.ts';
import { start } from '../support/core/epoch-world.ts';
import { eventually } from '../support/eventually.ts';
import { freePort } from '../support/hosts/epoch-net.ts';

const history = new History();
const genesis = history.world.document;
/** Block 4 comes after two quiet days, and drops the ids of the first blocks. */
const QUIET_MS = 48 * 3_600_000;
history.world.pausedMs = QUIET_MS;
history.decide('noise');

/** Starts a node that answers at height 1, and passes each honest answer through `lie`. */
async function nodeThat(t: Test, lie: (honest: FreshAnswer, challenge: string) => object | Promise<object>) {
  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url!, 'http://node');
    if (pathname === '/v1/genesis') return response.end(genesis);
    const challenge = searchParams.get('challenge') ?? '';
    const data = hexToBytes(searchParams.get('data')!);
    const answer = await history.answer(pathname.replace('/v1/proofs/', ''), data, { height: 1 });
    return response.end(JSON.stringify(await lie({ ...answer, fresh: history.confirm(challenge, 1) }, challenge)));
  }).listen(0, '127.0.0.1');
  t.teardown(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, ledger: new LedgerClient({ genesis, url }) };
}

type Freshen = (challenge: string, first: FreshAnswer) => FreshAnswer['fresh'];
const replays: Record<string, Freshen> = {
  'its first confirmations': (_, first) => first.fresh,
  'no confirmations': () => undefined,
  'its first confirmations under the new root': (challenge, first) => ({
    ...first.fresh!,
    root: history.confirm(challenge, 1).root,
  }),
  'the confirmation of one colluding member': (challenge) => history.confirm(challenge, 1, ['a', 'a', 'a']),
  'true confirmations of a later block': (challenge) => history.confirm(challenge, 2),
};

for (const [name, freshen] of Object.entries(replays))
  t.test(`[FRESH-3] a node that repeats an old state with ${name} is no quiet chain`, async (t) => {
    let first: FreshAnswer | undefined;
    const { ledger } = await nodeThat(t, (honest, challenge) => {
      if (first !== undefined) return { ...honest, fresh: freshen(challenge, first) };
      first = honest;
      return honest;
    });
    const heard: string[] = [];
    // Each report moves the clock to the next heartbeat. A second one ends the stream, so that a failure is no hang.
    const now = performance.now.bind(performance);
    t.intercept(performance, 'now', { value: () => now() + 5_000 * heard.length });
    const ending = new AbortController();
    const onStatus = ({ status }: { status: string }) => heard.push(status) > 1 && ending.abort();
    const numbers: number[] = [];
    const read = async () => {
      for await (const { number } of ledger.outcomes({ onStatus, signal: ending.signal })) numbers.push(number);
    };
    await t.rejects(read(), { code: 'state-not-fresh' });
    t.strictSame([numbers, heard], [[0, 1, 2, 3], ['live']]);
    await t.rejects(ledger.value('note/a'), { code: 'state-not-fresh' });
    await t.rejects(ledger.list({ prefix: 'note/' }), { code: 'state-not-fresh' });
  });

t.test(
  '[NET-8] a node that holds back the body of its answer doubles the deadline, and the next node gets it',
  async (t) => {
    const dripping = createServer((_, response) => response.flushHeaders()).listen(0, '127.0.0.1');
    t.teardown(() => dripping.close().closeAllConnections());
    await once(dripping, 'listening');
    const liar = `http://127.0.0.1:${(dripping.address() as AddressInfo).port}`;
    // Each of four nodes has 300 ms at first.
    const slow = await Promise.all([1, 2, 3].map(() => nodeThat(t, (honest) => pause(350, honest))));
    const ledger = new LedgerClient({ genesis, urls: [liar, ...slow.map(({ url }) => url)], timeoutMs: 1_200 });
    t.ok(await eventually('a call succeeds', () => ledger.value('note/a').catch(() => null)));
  },
);

t.test('[NET-8] while a stream is behind, the nodes take turns', async (t) => {
  const nodes = new NodeList([{ url: 'http://liar' }, { url: 'http://honest' }], 60_000);
  const after = (waitedMs: number) => {
    nodes.recordBacklogWait(nodes.current, waitedMs);
    return nodes.current.url;
  };
  t.same([19_000, 19_000, 19_000].map(after), ['http://liar', 'http://honest', 'http://honest']);
});

t.test('[PRF-3] a node cannot give a proof that passes today, and fails after an upgrade', async (t) => {
  const { refused } = history.sent;
  const lies: [code: string, lie: Parameters<typeof nodeThat>[1]][] = [
    [
      'state-uncertified',
      (honest) => ({ ...honest, statements: honest.statements.map((by) => ({ ...by, epoch: 9 })) }),
    ],
    ['outcome-unproven', (honest) => ({ ...honest, value: `efbbbf${honest.value}` })],
    // A renewal would lack the other outcomes, and so count as a changed fact.
    ['outcome-unproven', () => history.answer('synod/outcomes', Buffer.from('1'))],
  ];
  t.has(await (await nodeThat(t, (honest) => honest)).ledger.outcome(refused), { refused: 'no-key' });
  for (const [code, lie] of lies) {
    const { url, ledger } = await nodeThat(t, lie);
    await t.rejects(ledger.outcome(refused), { code });
    await t.rejects(fetchOutcomeProof({ genesis, urls: [url], transaction: refused }), { code });
  }
});

/** Returns the same question's true and fresh answer at block 4. */
async function afterQuietDays({ path, data }: FreshAnswer, challenge: string): Promise<FreshAnswer> {
  return { ...(await history.answer(path, hexToBytes(data), { height: 4 })), fresh: history.confirm(challenge, 4) };
}

/** Returns the envelope that `send` asks the user to sign, or the error that comes before that. Sends nothing. */
function envelopeOrError(ledger: LedgerClient, id: string, firstAttemptAt: number): Promise<unknown> {
  const signer: Signer = { id: user.id, sign: (_chainId, _body, envelope) => Promise.reject(envelope) };
  return ledger
    .as(signer)
    .send({}, { id, firstAttemptAt })
    .catch((found) => found);
}

t.test('[FATE-11] a node cannot make a late repeat look safe', async (t) => {
  const repeatThrough = async (lie: Parameters<typeof nodeThat>[1]) => {
    const { ledger } = await nodeThat(t, (old, challenge) =>
      old.path === 'synod/time' ? afterQuietDays(old, challenge) : lie(old, challenge),
    );
    return await envelopeOrError(ledger, '4', start);
  };
  t.has(await repeatThrough(afterQuietDays), { code: 'repeat-unsafe' });
  t.has(await repeatThrough((old) => old), { code: 'state-uncertified' }, 'a state from before the payment');

  const unusedForEver = toHex(Buffer.from('",0"'));
  const forged = await repeatThrough(async (...asked) => ({
    ...(await afterQuietDays(...asked)),
    value: unusedForEver,
  }));
  t.has(forged, { code: 'value-unproven' });

  const { ledger } = await nodeThat(t, (old) => old);
  t.has(
    await envelopeOrError(ledger, '4', start),
    { start: start + 1 },
    'an old time gives an attempt that has expired',
  );
});

t.test('[FATE-11] a node that proves an old time does not stop a first attempt', async (t) => {
  const now = start + QUIET_MS;
  const liar = await nodeThat(t, (old) => old);
  const honest = await nodeThat(t, afterQuietDays);
  const through = (...urls: string[]) => envelopeOrError(new LedgerClient({ genesis, urls }), 'new', now);
  t.has(await through(liar.url, honest.url), { id: 'new', start: now + 4 });

  const onlyTime = await nodeThat(t, (old, challenge) =>
    old.path === 'synod/time' ? afterQuietDays(old, challenge) : {},
  );
  t.has(await through(onlyTime.url), { id: 'new' }, 'a first attempt needs no other read');

  const refusal = { code: 'first-attempt-ahead', details: { chainTime: start + 1 } };
  t.has(await through(liar.url), refusal);
  t.has(
    await through(liar.url, `http://127.0.0.1:${await freePort()}`),
    refusal,
    'a dead node does not hide the cause',
  );
});
