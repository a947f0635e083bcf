// A crowd behind one token at one observer. The ledger counts its queries, and stands still while a file exists.
// Suite: wide.

import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { users } from '../../../apps/examples/accounts/users.ts';
import {
  LedgerClient,
  splitSharedProof,
  verifyFateProof,
  verifyOutcomeProof,
  verifyReceipt,
} from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { QUEUE_MAX } from '../../../daemon/access/budget.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const source = `import { existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { Ledger } from 'synod/ledger';
let counts = {};
export default class extends Ledger {
  admit = (bytes) => (Buffer.from(bytes).includes('unwanted') ? { refused: 'unwanted' } : 'valid');
  apply = ({ body }) => ({ value: body.n });
  async query(path, data) {
    if (path === 'counts') return { value: Buffer.from(JSON.stringify([counts, (counts = {})][0])) };
    counts[path] = (counts[path] ?? 0) + 1;
    while (path === 'state' && existsSync(new URL('stall', import.meta.url))) await pause(20);
    return super.query(path, data);
  }
}`;
const times = <Value>(length: number, make: (n: number) => Promise<Value>) =>
  Promise.all(Array.from({ length }, (_, n) => make(n)));

t.test('a crowd', async (t) => {
  const net = new EpochNet(t, testdir(t, { 'ledger.mjs': source }));
  const app = join(net.dir, 'ledger.mjs');
  await net.ok(
    'init',
    'net',
    '--unencrypted',
    '--protocol',
    'raft',
    '--replicas',
    '3',
    '--param',
    'viewTimeoutMs=5000',
  );
  // Two of the three members are a quorum.
  for (const name of ['node-0', 'node-1']) net.start(name, '--app', app);
  await net.observer('front', {
    peers: { ...net.config('node-0').peers, ...net.config('node-1').peers },
    app,
    reading: 'closed',
  });
  const [token] = /synod_\S+/.exec(
    (await net.ok('node', 'token', 'create', 'shop', 'net/front', '--role', 'submit,read,metrics')).stdout,
  )!;
  const url = net.api('front');
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url, token, timeoutMs: 180_000 });
  const send = (n: unknown) => ledger.as(users.bank).send({ n }, { lifetimeMs: 600_000 });
  const get = (route: string, signal: AbortSignal | null = null) =>
    fetch(`${url}/${route}`, { headers: { authorization: `Bearer ${token}` }, signal });
  const textAt = async (route: string) => (await get(route)).text();
  let looks = 10;
  const counts = async () =>
    JSON.parse(`${Buffer.from(JSON.parse(await textAt(`v1/query/counts?data=${looks++}`)).value, 'hex')}`);
  await eventually('the token is known', () =>
    get('v1/query/state').then(
      ({ ok }) => ok,
      () => false,
    ),
  );
  await send(0);

  await t.test('the payments of one key share blocks and queries', async (t) => {
    await counts();
    const fates = await times(600, send);
    t.ok(fates.every((fate, n) => fate.status === 'applied' && fate.value === n));
    t.has(verifyFateProof(Object(fates[333]).proof, genesis), { value: 333 });
    const blocks = new Set(fates.map((fate) => Object(fate).height)).size;
    t.ok(blocks < 20 && (await counts())['synod/whole-block'] < 60, `${blocks} blocks`);
    t.match(await Promise.all([send('unwanted'), send(1)]), [
      { error: { code: 'submit-refused' } },
      { status: 'applied' },
    ]);
  });

  await t.test('a shared proof gives the usual files, also around a copy', async (t) => {
    const all = [0, 1, 2, 3].map((n) => users.bank.sign(ledger.chainId, { n }, { id: `shared-${n}` }));
    await ledger.submit(all[2]!);
    const answer = await fetch(`${url}/v1/transactions?wait=outcome&proofs=shared&timeout=60000`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: JSON.stringify({ encoding: 'hex', transactions: all.map(toHex) }),
    });
    const text = await answer.text();
    const { sharedProof } = JSON.parse(text);
    t.equal(sharedProof.outcomePages.length, 3);

    const { receipts, outcomes } = splitSharedProof(sharedProof);
    for (const [n, bytes] of all.entries()) {
      t.same(verifyReceipt(receipts[n]!, genesis).transaction, bytes);
      t.has(verifyOutcomeProof(outcomes[n]!, genesis, bytes), { value: n });
    }
    writeFileSync(join(net.dir, 'answer.json'), text);
    await net.ok('verify', 'answer.json', '--network', 'net/genesis.json');
    await net.ok('verify', 'answer.json', '--extract', 'proof.json', '--network', 'net/genesis.json');
  });

  await t.test('subscribers and equal reads share one answer', async (t) => {
    const { number } = Object(await send(0));
    const live = new Set<number>();
    await counts();
    const firsts = times(100, (n) => ledger.outcomes({ from: number + 1, onStatus: () => live.add(n) }).next());
    await eventually('all have subscribed', () => live.size === 100);
    await send('news');
    t.ok((await firsts).every(({ value }) => value?.value === 'news'));
    await times(100, () => ledger.value('a'));
    const asked = await counts();
    t.ok(asked['synod/outcomes'] < 10 && asked.state < 10, JSON.stringify(asked));
  });

  await t.test(
    '[BUD-7] a stall refuses the reads beyond the queue, names their user, and leaves no work',
    async (t) => {
      writeFileSync(join(net.dir, 'stall'), '');
      const leaving = new AbortController();
      const statuses: number[] = [];
      const read = (n: number) => get(`v1/query/state?data=${1_000 + n}`, AbortSignal.any([leaving.signal]));
      const reads = times(QUEUE_MAX + 20, (n) => read(n).then(({ status }) => statuses.push(status), String));
      await eventually('reads are refused', () => statuses.length >= 19);
      t.same(new Set(statuses), new Set([503]));
      const shows = async (route: string, words: RegExp) => words.test(await textAt(route));
      await eventually('their user is named', () => shows('v1/health-status', /shop got no value/));
      leaving.abort();
      await reads;
      await eventually('the node has seen them leave', () => shows('metrics', /query\S+status="499"} \d{3}/));
      rmSync(join(net.dir, 'stall'));
      t.has(await send(1), { status: 'applied' });
      t.ok((await counts()).state < QUEUE_MAX / 4);
    },
  );
});
