// The commands of operators and issuers on real processes, while one operator ends epochs alone.
// Suite: wide.

import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const names = [0, 1, 2, 3].map((i) => `node-${i}`);
const NETWORK = ['--network', 'net'];

t.test('EPO-34: files that were signed before a single-operator change are decided after it', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const { ok, synod } = net;
  const sign = async (file: string, by: readonly string[]) => {
    for (const name of by) await ok('change', 'sign', file, '--key', `net/operators/${name}.key`, ...NETWORK);
  };
  await ok(
    'init',
    'net',
    '--unencrypted',
    ...['viewTimeoutMs=5000', 'window=1', 'checkpointInterval=4'].flatMap((p) => ['--param', p]),
  );
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);
  for (const [file, value] of [
    ['first.json', 'window=2'],
    ['second.json', 'heartbeatMs=200'],
  ] as const) {
    await ok('change', 'param', 'set', value, ...NETWORK, '--out', file);
    await sign(file, names.slice(0, 3));
  }
  for (let i = 0; i < 4; i++) await ok('submit', ...NETWORK, `block ${i}`);
  await eventually('all at height 4', async () =>
    (await Promise.all(names.map(net.status))).every((each) => each?.height === 4),
  );
  const address = `ws://127.0.0.1:${net.config('node-3').listen.port}/moved`;
  await ok('change', 'member', 'address', 'node-3', address, ...NETWORK, '--out', 'own.json');
  await sign('own.json', ['node-3']);
  const submit = (file: string) => synod('change', 'submit', file, ...NETWORK, '--timeout', '120s');
  t.match(await submit('own.json'), { code: 0, stdout: /^epoch 1 began/ });
  t.match(await submit('first.json'), { code: 0, stdout: /^epoch 2 began/ });
  await net.inEpoch(2, names);
  t.match(await submit('first.json'), { code: 0, stdout: /^epoch 2 began/ }, 'a second time changes nothing');
  t.match(await submit('second.json'), { code: 1, stderr: /ended epoch 1.*control-overtaken/ });
});
