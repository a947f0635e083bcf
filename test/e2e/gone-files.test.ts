// Running nodes lose their data directory, their log or their sign-state. They acknowledge nothing more, and the
// printed remedy brings them back.
// Suite: wide, split.

import { existsSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { casesOf } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const protocols = ['pbft', 'raft', 'cheap-paxos', 'multi-paxos', 'basic-paxos', 'fast-paxos'] as const;
const parts = ['data', 'data/log', 'data/sign-state'];
let posts = 0;

/** True if the node answers a new transaction with its receipt. */
async function isAcknowledged(net: EpochNet, name: string): Promise<boolean> {
  const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body: `t${posts++}` };
  const answer = await fetch(`${net.api(name)}/v1/transactions`, request).catch(() => null);
  await answer?.body?.cancel();
  return answer?.status === 200;
}

const awaitService = (net: EpochNet, name: string) =>
  eventually(`${name} acknowledges`, () => isAcknowledged(net, name));

async function startNetwork(t: Test, protocol: (typeof protocols)[number]) {
  const net = new EpochNet(t, testdir(t));
  await net.init({ protocol, parameters: { viewTimeoutMs: 1_000, heartbeatMs: 200 } });
  const members = [0, 1, 2, 3].map((id) => `node-${id}`).filter((name) => existsSync(join(net.dir, 'net', name)));
  for (const name of members) net.start(name);
  await net.inEpoch(0, members);
  await awaitService(net, 'node-0');
  return { net, members, pathOf: (name: string, part: string) => join(net.dir, 'net', name, part) };
}

async function assertStopped(t: Test, net: EpochNet, name: string, path: string): Promise<void> {
  const { code, stderr } = await eventually(`${name} ends`, () => net.nodes.get(name)!.ended);
  t.equal(code, 1);
  // While a folder is being deleted, the node may miss a part of it first.
  t.match(stderr, `(path ${path}`);
  t.match(stderr, /deleted or renamed.*\[storage-gone\]\n.*put the original back.*synod node repair/);
  t.notOk(existsSync(path), 'the node has made nothing in its place');
}

for (const protocol of casesOf(protocols, ['pbft', 'raft']))
  t.test(`DISK-5: members whose files are renamed stop at once, and return with them: ${protocol}`, async (t) => {
    const { net, members, pathOf } = await startNetwork(t, protocol);
    const losses = members.map((name, index) => ({ name, path: pathOf(name, parts[index % parts.length]!) }));
    for (const { path } of losses) renameSync(path, `${path}.away`);
    t.notOk(await isAcknowledged(net, 'node-0'));

    for (const { name, path } of losses) {
      await assertStopped(t, net, name, path);
      renameSync(`${path}.away`, path);
    }
    for (const name of members) net.start(name);
    await awaitService(net, 'node-0');
  });

t.test('DISK-5: an observer stops at once, and a member returns from deleted files by the named repair', async (t) => {
  const { net, pathOf } = await startNetwork(t, 'pbft');
  await net.observer('watcher', { peers: net.config('node-0').peers });

  for (const part of ['replica.key.sign-state', 'data/log', 'data']) {
    await awaitService(net, 'watcher');
    rmSync(pathOf('watcher', part), { recursive: true });
    t.notOk(await isAcknowledged(net, 'watcher'), part);
    await assertStopped(t, net, 'watcher', pathOf('watcher', part));
    net.start('watcher', '--observe');
  }
  await awaitService(net, 'watcher');
  await net.stop('watcher');

  for (const [part, next] of [
    ['data/log', /next: .*synod start/],
    ['data', /next: .* --readmit/],
  ] as const) {
    rmSync(pathOf('node-3', part), { recursive: true });
    t.notOk(await isAcknowledged(net, 'node-3'), part);
    await assertStopped(t, net, 'node-3', pathOf('node-3', part));

    t.match((await net.synod('node', 'repair', 'net/node-3')).stdout, next);
    if (part === 'data') await net.ok('node', 'repair', 'net/node-3', '--readmit');
    net.start('node-3');
    await awaitService(net, 'node-3');
  }
});
