// A member returns from an epoch that has the number of the recovered one. Real processes.
// Suite: wide, split.

import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { crashProtocols, namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const three = namesOf(3);
const recovered = ['node-0', 'node-2'];

for (const protocol of casesOf(crashProtocols, ['multi-paxos']))
  t.test(`[REC-42] [REC-43] ${protocol}: two members of different histories are not a majority`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    await net.init({ protocol, parameters: { viewTimeoutMs: 1_000 } });
    net.separateHosts(three);
    for (const name of three) net.start(name);
    await net.write('node-0');
    await net.write('node-1');
    await net.stop('node-0');

    step(t, 'the old history enters epoch 1');
    const operators = ['node-0', 'node-1'].map((name) => `net/operators/${name}.key`);
    await net.write('node-1');
    await net.submit('node-1', await net.change('node-1', operators, ['change', 'param', 'set', 'window=3']));
    await net.inEpoch(1, ['node-1']);
    await net.kill(['node-1', 'node-2']);

    step(t, 'a recovery begins another epoch 1');
    await net.replaceHost('node-2');
    await net.freeze('node-0');
    await net.signRecovery(['node-0'], ['node-2'], ['node-0', 'node-1']);
    await Promise.all(recovered.map(net.accept));
    for (const name of recovered) net.start(name);
    await net.write('node-0');
    await net.stop('node-2');

    step(t, 'the old member returns, and both say why they do not connect');
    net.start('node-1');
    for (const name of ['node-0', 'node-1'])
      await eventually(`${name} names the reason`, async () => {
        const response = await fetch(`${net.api(name)}/v1/why`).catch(() => null);
        return (await response?.text())?.includes('"other-history"');
      });
    t.notOk(await net.tryWrite('node-1'));

    step(t, 'the recovered chain goes on');
    net.start('node-2');
    await net.write('node-0');
  });
