// The real 0.5.0 ends at another member's invalid address, and at every later start. This build continues its logs.
// Suite: release.

import t from 'tap';
import { encodeControl } from '../../../protocol/epoch/control.ts';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, MixedNet } from '../../support/hosts/builds.ts';
import { signOwnChange } from '../../support/hosts/own-change.ts';
import { program } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NETWORK = ['--network', 'net'];
const TYPO = 'ws://127.0.0.1:70000';

t.test('EPO-40: a network of 0.5.0 that an invalid address has stopped runs again after an upgrade', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const old = await buildRelease(net.dir, '0.5.0');
  const others = net.names.slice(0, 3);
  await net.command(old, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, old);
  await net.together(0);
  await net.command(old, 'submit', 'before', ...NETWORK, '--receipt', 'before.receipt');

  step(t, 'one typo ends the other members, also at their next start');
  const client = await net.client();
  t.teardown(() => client.close());
  client.submit(encodeControl(await signOwnChange(net, client, 'node-3', { address: TYPO }))).catch(() => {});
  const first = await eventually('a member ends', () => others.find((name) => !net.nodes.get(name)!.isRunning));
  await (await net.run(first, old)).printed('Invalid URL');
  await eventually('no quorum runs', () => others.filter((name) => !net.nodes.get(name)!.isRunning).length > 1);

  step(t, 'this build continues the same logs');
  for (const name of others) await net.run(name, program);
  await net.inEpoch(1, net.names);
  await net.ok('submit', 'after', ...NETWORK, '--timeout', '180s', '--receipt', 'after.receipt');
  for (const file of ['before.receipt', 'after.receipt'])
    t.match(await net.ok('verify', file, ...NETWORK), { stdout: /^proved/ });
  t.strictSame(net.penalties, []);
});
