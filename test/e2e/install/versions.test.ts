// This build beside copies whose constants are patched: other wire formats, unknown frames and later rules.
// Suite: wide.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { describeBuild, ownBuild } from '../../../daemon/process/version.ts';
import { eventually } from '../../support/eventually.ts';
import { constant, MixedNet, patchedBuild } from '../../support/hosts/builds.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { type Program, program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** After connecting, sends a frame of version 99 and one of kind 255. */
const laterFrames = [
  'daemon/transport/peers.js',
  /events\.onConnected\(peer\.id\);/,
  '$& vote.send(Uint8Array.of(0x95, 99, 1, 0, 0, 0)); vote.send(Uint8Array.of(0x95, 1, 0xcc, 255, 0, 0, 0));',
] as const;

t.test('VER-3 VER-4 VER-6 VER-7 VER-8: a network of different builds', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const next = patchedBuild(join(net.dir, 'next'), '50.0.0', [
    constant('WIRE_MAX', 50),
    constant('RULES_MAX', 50),
    laterFrames,
  ]);
  const far = patchedBuild(join(net.dir, 'far'), '99.0.0', [constant('WIRE_MIN', 99), constant('WIRE_MAX', 99)]);
  const get = async (name: string, path: string) => (await fetch(`${net.api(name)}${path}`)).text();
  const network = ['--network', 'net'];
  const ours = describeBuild(ownBuild());
  await net.ok('init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  const old = await net.run('node-0', program);
  await net.run('node-1', next);
  await net.run('node-2', next);
  const alien = await net.run('node-3', far);
  await net.together(0, net.names.slice(0, 3));

  await eventually(
    'both sides log the refusal',
    async () =>
      /node-3.*99\.0\.0.*handshake-version/.test(old.stdout) &&
      alien.stdout.includes(ours) &&
      (await net.status('node-3')) !== null,
  );
  await eventually('`why` names both builds and the remedy', async () => {
    const { stdout } = await net.synod('why', ...network);
    return (
      /node-3 runs 99\.0\.0\S* \(wire 99, .*node-0 runs /.test(stdout) &&
      stdout.includes(`node-0 runs ${ours}`) &&
      stdout.includes('do: give node-3 and the others versions that share a wire format')
    );
  });
  const client = await net.client();
  t.teardown(() => client.close());
  const { height } = await client.submit(Buffer.from('ordered by two builds'));
  await net.run('node-3', next);
  await net.together(height);
  await eventually('the reason is gone', async () => (await get('node-0', '/v1/why')).includes('"failures":[]'));
  for (const code of ['frame-version', 'frame-kind-unknown'])
    await eventually(`node-0 counts ${code}`, async () => (await get('node-0', '/metrics')).includes(`code="${code}"`));
  t.match(await get('node-0', '/metrics'), `synod_build_info{version="${ownBuild().version}"`);

  const rules = ['change', 'param', 'rules', '50', '--out', 'rules.json'];
  await eventually('the new rules are refused because of node-0 alone', async () => {
    const { code, stderr } = await net.synod(...rules, ...network);
    if (code === 0) throw new Error('the change was written');
    return code === 3 && stderr.includes('from node-0 [control-rules-unconfirmed]');
  });
  for (const name of net.names) writeFileSync(join(net.dir, name), await get(name, '/v1/status'));
  await net.ok(...rules, ...GENESIS, '--status', ...net.names, '--leave-behind', 'node-0');
  for (const name of net.names.slice(1))
    await net.ok('change', 'sign', 'rules.json', ...GENESIS, '--key', `net/operators/${name}.key`);
  await net.command(next, 'change', 'submit', 'rules.json', ...GENESIS, '--replica', net.api('node-1'));
  const stopped = { code: 2, stderr: /epoch 1 has rules 50, .* \[rules-unknown\]/ };
  const endOf = (node: Program) => eventually('the old build stops', () => node.ended);
  t.match(await endOf(old), stopped);
  await t.rejects(async () => client.submit(Buffer.from('too late')), { code: 'rules-unknown' });
  await t.rejects(net.client(), { code: 'rules-unknown' });
  t.match(await endOf(await net.run('node-0', program)), stopped, 'and does not start again');

  await net.run('node-0', next);
  await net.inEpoch(1, net.names);
  t.equal(JSON.parse(await get('node-0', '/v1/status')).rules.active, 50);
  t.match(await endOf(await net.run('node-3', program)), stopped, 'no way back');
  // The quorum needs the member that was left behind.
  await net.command(next, 'submit', ...network, 'under the new rules');
  t.strictSame(net.penalties, []);
});
