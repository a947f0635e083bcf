// A faulty member's forged change on real processes, and the way of a signed change to all members.
// Suite: long.

import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import t from 'tap';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, freePort, GENESIS } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const names = [0, 1, 2, 3].map((i) => `node-${i}`);
const honest = names.slice(0, 3);
const NETWORK = ['--network', 'net'];
const forger = modulePath('test/support/forging-replica.ts');

t.test('[BLK-12] A63 no member obeys a change that waited in a lane until nobody compared its epoch', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const { ok } = net;
  await net.init({ parameters: { viewTimeoutMs: 2_000 } });
  for (const name of honest) net.start(name);
  net.nodes.set('node-3', new Program([join('net', 'node-3', 'config.json')], { cwd: net.dir, main: forger }));
  await net.inEpoch(0, names);

  for (const [epoch, name] of ['node-1', 'node-2'].entries()) {
    const file = `move-${name}.json`;
    const address = `ws://127.0.0.1:${net.config(name).listen.port}/`;
    await ok('change', 'member', 'address', name, address, ...NETWORK, '--out', file);
    await ok('change', 'sign', file, '--key', `net/operators/${name}.key`, ...NETWORK);
    await ok('change', 'submit', file, ...NETWORK, '--timeout', '120s');
    await net.inEpoch(epoch + 1, honest);
  }

  // A primary would propose the forged change before this payment.
  await ok('submit', ...NETWORK, 'a payment');
  for (const name of honest) {
    const { stdout } = await net.synod('doctor', join('net', name), '--timeout', '60s');
    t.match(stdout, /^epoch +ok +epoch 2 is proved from the genesis document$/m, name);
    t.notMatch(net.nodes.get(name)!.stdout, /"peer":"node-[0-2]".*peer punished/, name);
  }
});

t.test('`change submit` in the folder of one node gives the change to every member that it reaches', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ parameters: { viewTimeoutMs: 60_000 } });
  const running = names.slice(1);
  for (const name of running) net.start(name);
  await eventually('all answer', async () => (await Promise.all(running.map(net.status))).every(Boolean));
  const operators = running.map((name) => `net/operators/${name}.key`);
  const file = await net.change('node-1', operators, ['change', 'param', 'set', 'window=4']);

  // The primary is down, so the change stays in the mempools.
  const submitting = net.synod('change', 'submit', file, '--network', 'net/node-1', '--timeout', '300s');
  await eventually('every mempool has the change', async () => {
    const statuses = await Promise.all(running.map(async (name) => (await fetch(`${net.api(name)}/v1/status`)).json()));
    return statuses.every((status) => Object(status).mempool.bundles > 0);
  });

  net.start('node-0');
  t.match(await submitting, { code: 0, stdout: /^epoch 1 began/ });

  step(t, 'the only known HTTP API falsely refuses the next change');
  await net.inEpoch(1, names);
  const second = await net.change('node-1', operators, ['change', 'param', 'set', 'window=2']);
  let stalls = false;
  const liar = createServer(({ method }, response) => {
    if (stalls) return void response.write('synod');
    if (method === 'GET') return void response.end(readFileSync(join(net.dir, 'net.epochs')));
    response.writeHead(422).end(JSON.stringify({ error: { code: 'control-refused', message: 'a lie' } }));
  });
  const port = await freePort();
  t.teardown(() => void liar.close());
  liar.listen(port, '127.0.0.1');
  const where = [...GENESIS, '--replica', `http://127.0.0.1:${port}`, '--timeout', '300s'];
  t.match(await net.synod('change', 'submit', second, ...where), { code: 0, stdout: /^epoch 2 began/ });

  step(t, 'that API never finishes an answer');
  stalls = true;
  await net.inEpoch(2, names);
  const third = await net.change('node-1', operators, ['change', 'param', 'set', 'window=3']);
  const { stdout, stderr } = await net.synod('change', 'submit', third, ...where);
  t.match(stdout, /^epoch 3 began/);
  t.notMatch(stderr, /30000 ms/, 'the command has not waited for the last deadline');
});
