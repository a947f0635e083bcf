// After the last issuer is removed, each node keeps its blocks closed until its own operator opens them.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { inspectKeyFile } from '../../../cli/shared/key-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('[AUTH-20] the blocks of a chain that has had issuers stay closed', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = ['node-0', 'node-1', 'node-2'];
  const operators = names.map((name) => `net/operators/${name}.key`);
  const statusOf = async (name: string, path: string) => (await fetch(net.api(name) + path).catch(() => null))?.status;
  const restartWith = async (name: string, settings: object) => {
    await net.stop(name);
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify({ ...net.config(name), ...settings }));
    net.start(name);
    await eventually(`${name} is ready`, async () => (await statusOf(name, '/readyz')) === 200);
  };
  const follow = (network: string) => net.synod('follow', '--network', network, '--from', '1', '--to', '1');

  step(t, 'an open chain gets an issuer, and loses it again');
  await net.generateKey('issuer.key');
  await net.init({ protocol: 'raft' });
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);
  for (const [index, issuers] of ['issuer.key', 'none'].entries()) {
    const file = `change-${index}`;
    await net.ok('change', 'param', 'issuers', issuers, '--network', 'net/node-0', '--out', file);
    await net.sign(file, operators);
    await net.ok('change', 'submit', file, '--network', 'net/node-0', '--timeout', '180s');
  }

  step(t, 'anybody writes, but only known keys read, also after a restart');
  await restartWith('node-1', {});
  await net.ok('submit', 'x', '--network', 'net');
  for (const name of names) t.equal(await statusOf(name, '/v1/blocks/1'), 401, name);
  t.match((await follow('net')).stderr, /read-refused/);
  t.match(await follow('net/node-0'), { code: 0 });

  step(t, 'a later observer reads through `clients`, and is closed too');
  const { listen } = net.config('node-2');
  await net.observer('watch', { peers: {}, sources: { source: `ws://${listen.host}:${listen.port}` } });
  const { publicKey } = inspectKeyFile(join(net.dir, 'net/watch/replica.key'));
  await restartWith('node-2', { clients: { watch: publicKey } });
  await net.stop('watch');
  net.start('watch', '--observe');
  await eventually('the observer is ready', async () => (await statusOf('watch', '/readyz')) === 200);
  t.equal(await statusOf('watch', '/v1/blocks/1'), 401);

  step(t, 'an operator opens only its own node');
  await restartWith('node-1', { reading: 'open' });
  t.equal(await statusOf('node-1', '/v1/blocks/1'), 200);
  t.equal(await statusOf('node-0', '/v1/blocks/1'), 401);
});
