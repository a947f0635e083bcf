// A node signs a request while the network has no quorum, and is then killed. Real processes, without an application.
// Suite: wide.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { LedgerClient } from '../../client/index.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('every `location` gets a final answer, the same at each node, on a quiet chain', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init();
  const names = [0, 1, 2, 3].map((id) => `node-${id}`);
  for (const name of names) {
    const config = net.config(name);
    const brief = { ...config, reading: 'open', http: { ...config.http, expirySeconds: 1 } };
    writeFileSync(join(net.dir, `net/${name}/config.json`), JSON.stringify(brief));
  }
  const start = (...some: string[]) => {
    for (const name of some) net.start(name);
    return Promise.all(some.map((name) => eventually(`${name} is up`, async () => !!(await net.status(name)))));
  };
  const submit = async (body: string) => {
    const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body };
    const answer = await fetch(`${net.api('node-3')}/v1/transactions?timeout=500`, request);
    t.equal(answer.status, 503);
    const { location } = ((await answer.json()) as { error: { location: string } }).error;
    return { location, expiresAt: Number(/expiresAt=(\d+)/.exec(location)?.[1]) };
  };
  const fateAt = async (name: string, location: string): Promise<string> => {
    const { status, error } = JSON.parse(await (await fetch(net.api(name) + location)).text());
    return status ?? error.code;
  };
  const finalAt = (name: string, location: string) =>
    eventually(`${name} has a final answer`, async () => {
      const fate = await fateAt(name, location);
      return fate !== 'bundle-pending' && fate;
    });
  const crash = async () => {
    await net.kill(['node-3']);
    await start('node-3');
  };

  await start('node-3');
  const lost = await submit('pay bob 5');
  await crash();
  await eventually('the expiry', async () => Date.now() > lost.expiresAt);
  t.equal(await fateAt('node-3', lost.location), 'bundle-pending', 'a node that is cut off cannot know');

  // The primary may hold this bundle when its sender dies, so either fate is right.
  await start('node-0');
  const held = await submit('pay carol 7');
  await crash();
  await start('node-1', 'node-2');
  const fate = await finalAt('node-3', held.location);
  t.match(fate, /^(committed|bundle-expired)$/);
  for (const name of names) {
    t.equal(await finalAt(name, lost.location), 'bundle-expired', name);
    t.equal(await finalAt(name, held.location), fate, name);
  }

  // Nobody asks a member for this bundle, so only the observer can cause the block.
  await net.observer('watch', {
    peers: { ...net.config('node-0').peers, ...net.config('node-1').peers },
    reading: 'open',
  });
  await eventually('the observer is up', async () => !!(await net.status('watch')));
  t.equal(await finalAt('watch', `/v1/bundles/${'0'.repeat(64)}?above=0&expiresAt=${Date.now()}`), 'bundle-expired');

  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url: net.api('node-0'), timeoutMs: 3_600_000 });
  await t.rejects(ledger.value('a'), { code: 'app-absent', action: 'fix-config' });
});
