// A `LedgerClient` before a node that has true states and statements, and replays or dresses them up.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { fetchOutcomeProof, LedgerClient } from '../../client/index.ts';
import { confirmationPayload, type FreshAnswer } from '../../client/ledger/freshness.ts';
import { bytesOf } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import { frameSigningBytes } from '../../protocol/wire/codec.ts';
import { History } from '../references/proof-vectors.ts';
import { replicaKey, sha256 } from '../support/core/epoch-world.ts';

const history = new History();
const genesis = history.world.document;

/** Returns the proof that these members have confirmed the challenge at this height. */
function confirmed(challenge: string, height: number, by = ['a', 'b', 'c']) {
  const root = leafHash(sha256, bytesOf(challenge));
  const at = { epoch: 0, height };
  const signed = frameSigningBytes(history.world.genesis.chainId, 'confirmation', confirmationPayload(root, at));
  const confirmations = by
    .map(replicaKey)
    .map((key) => ({ ...at, key: toHex(key.publicKey), signature: toHex(key.sign(signed)) }));
  return { root: toHex(root), index: 0, size: 1, siblings: [], confirmations };
}

/** Starts a node that answers at height 1, and passes each honest answer through `lie`. */
async function nodeThat(t: Test, lie: (honest: FreshAnswer, challenge: string) => object | Promise<object>) {
  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url!, 'http://node');
    if (pathname === '/v1/genesis') return response.end(genesis);
    const challenge = searchParams.get('challenge') ?? '';
    const data = bytesOf(searchParams.get('data')!);
    const answer = await history.answer(pathname.replace('/v1/proofs/', ''), data, { height: 1 });
    return response.end(JSON.stringify(await lie({ ...answer, fresh: confirmed(challenge, 1) }, challenge)));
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
    root: confirmed(challenge, 1).root,
  }),
  'the confirmation of one colluding member': (challenge) => confirmed(challenge, 1, ['a', 'a', 'a']),
  'true confirmations of a later block': (challenge) => confirmed(challenge, 2),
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
