// `change submit` sends nothing that would leave the next epoch without a quorum, and says what it has sent.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, freePort, GENESIS, type InitOptions } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const OPERATORS = [0, 1, 2].map((i) => `net/operators/node-${i}.key`);
const refusal = (reasons: string) => ({
  code: 1,
  stdout: '',
  stderr: new RegExp(`, but ${reasons}.* \\[too-few-votes\\]\n  Nothing was sent`),
});

async function createNetwork(t: Test, options: InitOptions) {
  const net = new EpochNet(t, testdir(t));
  await net.generateKey('issuer.key');
  await net.init({ parameters: { viewTimeoutMs: 1_000 }, ...options });
  const draft = (args: string, newKey?: string) =>
    net.change(
      'node-0',
      OPERATORS,
      ['change', ...args.split(' ')],
      newKey ? ['--key', newKey, '--at', '0'] : undefined,
    );
  const submit = (file: string, ...more: string[]) =>
    net.synod('change', 'submit', file, '--network', 'net/node-0', '--timeout', '180s', ...more);
  return { net, draft, submit };
}

t.test('with one of three members down, a new key counts only if a running node has it', async (t) => {
  const { net, draft, submit } = await createNetwork(t, { protocol: 'raft' });
  const running = ['node-0', 'node-1'];
  await net.generateKey('unused.key');
  await net.ok('keys', 'generate', 'net/node-1/next.key', '--unencrypted', '--sign-state', 'net/genesis.json');
  const config = { ...net.config('node-1'), nextKey: 'next.key' };
  writeFileSync(join(net.dir, 'net/node-1/config.json'), JSON.stringify(config));
  for (const name of running) net.start(name);
  await net.inEpoch(0, running);

  const deadAddress = `ws://127.0.0.1:${await freePort()}`;
  const dead = await draft(`member add late --key unused.key --address ${deadAddress}`, 'unused.key');
  t.match(await submit(dead), refusal('node-2 does not answer, and late does not answer'));
  const unloaded = await draft('member rotate node-1 --key unused.key', 'unused.key');
  t.match(await submit(unloaded), refusal('node-1 has not loaded the new key'));
  t.match(await submit(await draft('member revoke node-1')), refusal('node-1 loses its key'));

  const rotation = await draft('member rotate node-1 --key net/node-1/next.key', 'net/node-1/next.key');
  t.match(await submit(rotation), { code: 0, stdout: /^epoch 1 began/, stderr: /^$/ });
  await net.inEpoch(1, running);

  step(t, 'a new member that runs completes the quorum');
  const peers = { 'node-0': `ws://127.0.0.1:${net.config('node-0').listen.port}`, ...net.config('node-0').peers };
  const address = await net.observer('late', { peers });
  await net.isClose('late', 'node-0');
  const adding = await draft(`member add late --key net/late/replica.key --address ${address}`, 'net/late/replica.key');
  t.match(await submit(adding), { code: 0, stdout: /^epoch 2 began/, stderr: /^$/ });
  await net.inEpoch(2, [...running, 'late']);

  step(t, 'the operators insist');
  const revocation = await draft('member revoke node-1');
  t.match(await submit(revocation), refusal('node-1 loses its key'));
  t.match(await submit(revocation, '--force'), { code: 0, stdout: /^epoch 3 began/ });
  t.match(await submit(revocation), { code: 0, stdout: /^epoch 3 began/ }, 'a decided change is not checked again');
});

t.test('the next protocol decides the quorum, and an auxiliary counts', async (t) => {
  const { net, draft, submit } = await createNetwork(t, { protocol: 'cheap-paxos', replicas: 5 });
  const running = ['node-0', 'node-3', 'node-4'];
  for (const name of running) net.start(name);
  await net.inEpoch(0, ['node-0']);
  await eventually('all answer', async () => (await Promise.all(running.map(net.status))).every(Boolean));

  t.match(await submit(await draft('param protocol pbft')), refusal('node-1 does not answer, and node-2 does not'));
  t.match(await submit(await draft('member remove node-4')), refusal('node-1 does not answer, and node-2 does not'));
  t.match(await submit(await draft('param set window=4')), { code: 0, stdout: /^epoch 1 began/, stderr: /^$/ });
});

t.test('a member that cannot be asked gives a warning, and a frozen one counts as silent', async (t) => {
  const { net, draft, submit } = await createNetwork(t, { issuer: 'issuer.key' });
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  for (const name of names) net.start(name);
  const isReady = (name: string) =>
    fetch(`${net.api(name)}/readyz`).then(
      ({ ok }) => ok,
      () => false,
    );
  await eventually('all are ready', async () => (await Promise.all(names.map(isReady))).every(Boolean));
  const revocation = await draft('member revoke node-3');

  net.nodes.get('node-2')!.child.kill('SIGSTOP');
  t.match(await submit(revocation), refusal('node-2 does not answer, and node-3 loses its key'));

  step(t, "an operator's machine may not read the reports, so a timeout may be the fault of a firewall");
  const revoked = await net.synod('change', 'submit', revocation, ...GENESIS, '--timeout', '180s');
  t.match(revoked, { code: 0, stdout: /^epoch 1 began/, stderr: /^warning: node-2 could not be asked/ });
});

t.test('an interrupted `change submit` or `grant add` says that it has sent its transaction', async (t) => {
  const { net, draft } = await createNetwork(t, { issuer: 'issuer.key' });
  const running = ['node-0', 'node-1'];
  for (const name of running) {
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify({ ...net.config(name), reading: 'open' }));
    net.start(name);
  }
  await eventually('both answer', async () => (await Promise.all(running.map(net.status))).every(Boolean));

  const countPooled = async () => {
    const status = await (await fetch(`${net.api('node-0')}/v1/status`)).json();
    return Object(status).mempool.bundles;
  };
  const file = await draft('param set window=4');
  for (const args of [
    ['grant', 'add', 'net/client.key', '--key', 'issuer.key'],
    ['change', 'submit', file, '--force'],
  ]) {
    const before = await countPooled();
    const command = new Program([...args, '--network', 'net/node-0', '--timeout', '180s'], { cwd: net.dir });
    await eventually('the node has the transaction', async () => (await countPooled()) !== before);
    t.match(await command.end('SIGINT'), { code: 130, stderr: /sent, and may still .*\n.*\[interrupted\]/ });
  }
});
