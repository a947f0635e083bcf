// Four members of a permissioned chain hide behind two observers. After the setup, users know only the observers'
// addresses.
// Suite: long.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { users } from '../../apps/examples/accounts/users.ts';
import { connect, LedgerClient } from '../../client/index.ts';
import { toHex } from '../../crypto/bytes.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { loadKey } from '../../keys/keystore.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { checkpointFrom } from '../support/sockets/checkpoint.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const app = modulePath('test/support/ledgers/submitting-ledger.ts');
const MEMBERS = ['node-0', 'node-1', 'node-2', 'node-3'];

t.test('[RLY-1] [RLY-2] [RLY-4] [RLY-7] [EPO-36] users of hidden members submit at observers', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const path = (...parts: string[]) => join(net.dir, 'net', ...parts);
  const keyOf = async (...parts: string[]) =>
    (await loadKey({ path: path(...parts), passphrase: { from: 'environment', name: 'NONE' } })).secret;
  const grant = (key: string, name: string) =>
    net.ok('grant', 'add', key, '--name', name, '--key', 'issuer.key', '--network', 'net/node-1');
  const signal = (name: string, which: NodeJS.Signals) => net.nodes.get(name)!.child.kill(which);
  const isReady = (name: string) => eventually(`${name} is ready`, async () => !!(await net.status(name))?.ready);
  const get = async (name: string, route: string) => JSON.parse(await (await fetch(net.api(name) + route)).text());
  let token = '';
  const post = async (body: string | Uint8Array, query = '', name = 'left') => {
    const headers = { 'content-type': 'application/octet-stream', authorization: `Bearer ${token}` };
    const request = { method: 'POST', headers, body: Buffer.from(body) };
    const answer = await fetch(`${net.api(name)}/v1/transactions?${query}`, request);
    return { code: answer.status, ...JSON.parse(await answer.text()) };
  };
  /** [FINAL-1] Posts again after a 503, as a user does: a ready observer may still be fetching a block. */
  const finalAnswerTo = (body: string, name = 'left') =>
    eventually(`${name} gives a final answer to "${body}"`, async () => {
      const answer = await post(body, '', name);
      return answer.code !== 503 && answer;
    });
  /** Has the application of an observer submit, and returns what the node has answered. */
  const own = async (name: string, what: string): Promise<number[] | string> => {
    // The node answers equal questions once for each block, so each question differs.
    const ask = async (query: string) =>
      JSON.parse(
        Buffer.from(
          (await get(name, `/v1/query/${query}?data=${randomBytes(8).toString('hex')}`)).value,
          'hex',
        ).toString(),
      );
    await ask(what);
    await eventually('the application has its answer', async () => (await ask('heard')) !== null);
    return ask('heard');
  };

  await net.generateKey('issuer.key');
  await net.init({ issuer: 'issuer.key', app, parameters: { checkpointInterval: 16 } });
  const genesis = readFileSync(path('genesis.json'));
  const peers = { ...net.config('node-0').peers, ...net.config('node-1').peers };
  const observe = async (name: string) => ({ name, url: await net.observer(name, { peers, app, reading: 'open' }) });
  const sources = await Promise.all(['left', 'right'].map(observe));
  // With this entry, `right` may read without a grant.
  const clients = { right: toHex((await keyOf('right', 'replica.key')).publicKey) };
  for (const name of MEMBERS) {
    const config = net.config(name);
    const http = { ...config.http, roles: { read: { access: 'open' } } };
    writeFileSync(path(name, 'config.json'), JSON.stringify({ ...config, http, clients }));
    net.start(name, '--app', app);
  }
  await eventually(
    'the members are ready',
    async () => (await fetch(`${net.api('node-1')}/readyz`).catch(() => null))?.ok === true,
  );
  await grant('net/left/replica.key', 'left');
  await Promise.all(['left', 'right'].map(isReady));
  await Promise.all(sources.map(({ name }) => net.isClose(name, 'node-1')));

  step(t, 'HTTP needs a grant, and then answers in all three modes');
  const { stdout, stderr } = await net.ok(
    'node',
    'token',
    'create',
    'shop',
    '--leave-open',
    '--role',
    'submit,read,metrics',
    'net/left/config.json',
  );
  token = /synod_\S+/.exec(stdout)![0];
  t.match(await finalAnswerTo('early'), { code: 403, error: { code: 'not-granted' } });
  await grant(/\b[0-9a-f]{64}\b/.exec((stdout + stderr).replace(token, ''))![0], 'shop');
  await eventually('left knows the grant', async () => (await post('first')).code === 200);
  const accepted = await post('second', 'wait=accepted');
  t.match(accepted, { code: 202, status: 'accepted' });
  await eventually('right has it', async () => (await get('right', accepted.location)).status === 'committed');
  const firstCopies = async () => {
    const headers = { authorization: `Bearer ${token}` };
    const metrics = await (await fetch(`${net.api('left')}/metrics`, { headers })).text();
    return Number(/relayed_bundles_total.*"first".* (\d+)/.exec(metrics)?.[1]);
  };
  for (const [wait, copies] of Object.entries({ committed: 1, accepted: 2 })) {
    const before = await firstCopies();
    await post(wait.padEnd(20_000), `wait=${wait}`);
    t.equal((await firstCopies()) - before, copies, `[RLY-5] the copies of a large bundle with wait=${wait}`);
  }
  t.match(await finalAnswerTo('bad'), { code: 422, error: { code: 'app-refused' } });
  const ledger = new LedgerClient({ genesis, url: net.api('left'), token, timeoutMs: 120_000 });
  t.match(await ledger.as(users.bank).send({ to: users.alice.id, amount: 5 }), { status: 'applied' });
  t.match(await ledger.value(users.alice.id), { value: 5 }, 'a fresh read');
  const signed = users.bob.sign(ledger.chainId, {}, { id: '0', expires: Date.now() + 1_800_000 });
  const proof = { outcomes: [{ outcomes: [{ refused: 'bad-recipient' }] }] };
  t.match(await post(signed, 'wait=outcome&timeout=60000'), { code: 200, proof });

  step(t, 'an observer without the application, behind another observer, passes on what the members admit');
  await net.observer('inner', { peers: {}, sources: { left: sources[0]!.url }, reading: 'open' });
  await isReady('inner');
  await net.isClose('inner', 'left');
  cpSync(path('left/data/tokens'), path('inner/data/tokens'), { recursive: true });
  t.match(await finalAnswerTo('bad', 'inner'), { code: 422, error: { code: 'app-refused' } });
  t.match(await finalAnswerTo('third', 'inner'), { code: 200 });

  step(t, "the application submits in order, if its node's key has a grant");
  const heights = await own('left', 'submit/3000');
  assert(Array.isArray(heights), String(heights));
  t.strictSame(
    heights,
    heights.toSorted((a, b) => a - b),
  );
  const [tick = 0] = await own('left', 'tick');
  t.ok(Number(tick) > heights.at(-1)!);
  await net.isClose('right', 'left');
  t.equal(await own('right', 'submit/1'), 'not-granted');

  step(t, 'the SDK and `synod submit` need a grant');
  const client = await connect({ genesis, replicas: [], sources, key: await keyOf('client.key') });
  t.teardown(() => client.close());
  await t.rejects(client.submit(Buffer.from('early')), { code: 'not-granted' });
  await grant('net/client.key', 'customer');
  await Promise.all(sources.map(({ name }) => net.isClose(name, 'node-1')));
  const through = ['--observer', sources[1]!.url, '--key', 'net/client.key', ...GENESIS];
  await net.ok('submit', ...through, '--receipt', 'hello.receipt', 'hello');
  await net.ok('verify', 'hello.receipt', ...GENESIS);
  const prepared = client.prepare(Buffer.from('prepared'));
  t.match(await client.send(prepared), { status: 'ordered' });

  step(t, "a session keeps its order through an epoch's end and an observer's death");
  const operators = [0, 1, 2].map((id) => `net/operators/node-${id}.key`);
  const change = await net.change('left', operators, ['change', 'param', 'set', 'blockBundlesMax=512']);
  const changing = net.ok('change', 'submit', change, '--network', 'net/left', '--timeout', '180s');
  const receipts: Promise<{ height: number }>[] = [];
  const submitSome = async () => {
    for (let count = 0; count < 10; count++)
      receipts.push(client.submitBundle([Buffer.from(`number ${receipts.length}`)]));
    await receipts.at(-10);
  };
  while (client.epochs.last.epoch === 0) await submitSome();
  await changing;
  await submitSome();
  signal('right', 'SIGKILL');
  await submitSome();
  const blocks = (await Promise.all(receipts)).map(({ height }) => height);
  const ordered: string[] = [];
  for await (const { bundles } of client.follow({ from: blocks[0]!, to: blocks.at(-1)! }))
    for (const { transactions } of bundles!) ordered.push(...transactions.map((each) => Buffer.from(each).toString()));
  t.strictSame(
    ordered.filter((text) => text.startsWith('number')),
    receipts.map((_, index) => `number ${index}`),
  );

  step(t, '[EPO-36] an observer gets a stable checkpoint, below which its log may prune');
  await eventually('left serves a certified state', async () => {
    await client.submit(Buffer.from('one more block'));
    return 'chunks' in (await checkpointFrom(sources[0]!.url, client.epochs));
  });

  step(t, 'a frozen primary, which then dies, loses nothing');
  signal('node-0', 'SIGSTOP');
  t.match(await post('past the primary', 'timeout=60000'), { code: 200 });
  signal('node-0', 'SIGKILL');
  t.match(await post('without it', 'timeout=60000'), { code: 200 });

  step(t, 'without a quorum, an observer is not ready and takes nothing');
  signal('node-3', 'SIGKILL');
  await eventually('left knows', async () => (await net.status('left'))?.reason?.code === 'observer-cut-off');
  t.equal((await fetch(`${net.api('left')}/readyz`)).status, 503);
  t.match(await post('in vain', 'wait=accepted'), { code: 503, error: { code: 'busy' } });
  t.equal(await own('left', 'tick'), 'busy');
  await eventually('inner knows', async () => (await net.status('inner'))?.reason?.code === 'observer-cut-off');
});
