// Builds the last release from its commit, and rolls a loaded network from it to the working tree, and back.
// The working tree plays a made-up next release, which knows one more wire format, and later rules.
// A second network goes through every recorded release, and changes its members while two builds run in it.
// Suite: release, 240 s.

import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { releases } from '../../frozen/releases.ts';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, constant, MixedNet, patchedBuild } from '../../support/hosts/builds.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const builds = testdir(t);

t.test('VER-1: four replicas roll forward to the next release and back', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const released = await buildRelease(builds, releases().at(-1)!);
  const next = patchedBuild(join(net.dir, 'next'), '50.0.0', [
    constant('WIRE_MAX', thisBuild.wireMax + 1),
    constant('RULES_MAX', thisBuild.rules + 1),
  ]);
  await net.command(released, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, released);
  await net.together(0);
  const client = await net.client();
  t.teardown(() => client.close());
  const load = new SteadyLoad([client]);
  const roll = async (main: string) => {
    for (const name of net.names) {
      await net.stop(name);
      t.equal(net.nodes.get(name)?.child.exitCode, 0, `${name} stops cleanly`);
      // The quorum now needs all three others, so both builds must vote.
      const { height } = await client.submit(Buffer.from(`without ${name}`));
      await net.run(name, main);
      await net.together(height);
    }
  };
  await load.lightDuring(roll(next));
  t.match(await net.command(next, '--version'), `wire ${thisBuild.wireMin}-${thisBuild.wireMax + 1}`);
  await net.command(next, 'submit', '--network', 'net', 'from a client of the next release');
  await load.lightDuring(roll(released));
  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
});

t.test('VER-1: a loaded network goes through every release, and changes its members on the way', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const mains: string[] = [];
  for (const release of releases()) mains.push(await buildRelease(builds, release));
  const [first, ...later] = [...mains, projectPath('dist/cli/main.js')];
  await net.command(first!, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, first!);
  await net.together(0);

  const client = await net.client();
  t.teardown(() => client.close());
  const load = new SteadyLoad([client]);
  const operators = net.names.map((name) => `net/operators/${name}.key`);

  const addMember = async () => {
    await net.ok('keys', 'generate', 'node-4.key', '--unencrypted');
    const peers = Object.fromEntries(net.names.map((name) => [name, `ws://127.0.0.1:${net.config(name).listen.port}`]));
    const url = await net.observer('node-4', { peers });
    await net.isClose('node-4', 'node-3');

    const key = ['--key', 'net/node-4/replica.key'];
    const add = ['change', 'member', 'add', 'node-4', ...key, '--operator', 'node-4.key', '--address', url];
    const { height } = await eventually('node-4 answers', () => net.status('node-4'));
    await net.submit('node-3', await net.change('node-3', operators, add, [...key, '--at', String(height)]));
    await net.inEpoch(1, [...net.names, 'node-4']);
  };
  const removeMember = async () => {
    await net.submit('node-3', await net.change('node-3', operators, ['change', 'member', 'remove', 'node-4']));
    await net.inEpoch(2, net.names);
  };
  // During the first upgrade, these changes follow the second and the third member.
  const changes = [null, addMember, removeMember];

  for (const main of later)
    for (const name of net.names) {
      await net.stop(name);
      const { height } = await client.submit(Buffer.from(`without ${name}`));
      await net.run(name, main);
      await net.together(height);
      await changes.shift()?.();
    }

  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
  t.match(await net.synod('doctor', 'net/node-0', '--timeout', '60s'), { stdout: /^epoch +ok +epoch 2 is proved/m });
});
