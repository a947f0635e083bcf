// Under Cheap Paxos the only main with the last blocks is lost, and the auxiliary has a checkpoint above them.
// Real processes. test/protocol/engine/recovery-plan.test.ts has the other shapes of logs.
// Suite: wide.

import { renameSync } from 'node:fs';
import t, { type Test } from 'tap';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const three = namesOf(3);

/** Returns the network with both survivors frozen, the head of node-1, and that of the auxiliary. */
async function loseLastMain(t: Test, config: object) {
  const net = new RecoveryNet(t, testdir(t));
  await net.init({ protocol: 'cheap-paxos', parameters: { viewTimeoutMs: 1_000 } });
  net.separateHosts(three);
  for (const name of three) net.configure(name, config);
  for (const name of three) net.start(name);
  await net.write('node-1', 2);
  // If node-0 has started late, node-1 may be the whole working set, and nothing could be ordered without it.
  await eventually('both mains are in the working set', async () => {
    const { consensus } = JSON.parse(await (await fetch(`${net.api('node-1')}/v1/status`)).text());
    return consensus.workingSet?.members.length === 2;
  });
  await net.stop('node-1');
  await net.write('node-0', 6);
  const operators = three.map((name) => `net/operators/${name}.key`);
  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=3']));
  await eventually('the auxiliary is in epoch 1', async () => {
    const status = await net.status('node-2');
    return status?.epoch === 1 && status.node.observer !== true;
  });

  // A new leader needs the auxiliary's promise, so the auxiliary's key votes in epoch 1.
  await net.kill(['node-0']);
  net.start('node-0');
  await net.write('node-0');
  await net.kill(['node-0']);
  net.start('node-1');
  await net.nodes.get('node-1')!.printed('observing');
  await Promise.all(three.map(net.stop));
  await net.replaceHost('node-0');
  const headOf = async (name: string) => Number(/blocks up to (\d+)/.exec((await net.freeze(name)).stdout)![1]);
  return { net, kept: await headOf('node-1'), skipped: await headOf('node-2') };
}

t.test('[REC-44] [REC-45] without an application, the chain goes on from the checkpoint', async (t) => {
  const { net, kept, skipped } = await loseLastMain(t, {});
  const draft = ['recover', 'draft', 'node-1.memory', 'node-2.memory', '--key', 'node-0=net/node-0/new.key'];
  t.match(await net.synod(...draft, ...GENESIS, '--out', 'x'), { code: 3, stderr: /\[recovery-loses\]/ });

  const plan = await net.signRecovery(['node-1', 'node-2'], ['node-0'], three);
  t.match(plan, `LOST: the decided blocks ${kept + 1} to ${skipped}, which no log holds`);
  t.match(plan, `goes on from block ${skipped} `);
  for (const name of three) await net.accept(name);
  for (const name of three) net.start(name);
  await net.inEpoch(2, three.slice(0, 2));
  t.ok((await net.write('node-0')) > skipped);
});

t.test('[REC-44] [REC-46] with an application, the chain goes on from the last block of a main', async (t) => {
  const { net, kept, skipped } = await loseLastMain(t, { app: modulePath('test/support/counter-app.ts') });
  const plan = await net.signRecovery(['node-1', 'node-2'], ['node-0'], three);
  t.match(plan, `LOST: the decided blocks ${kept + 1} to ${skipped}, which no member could reach`);
  t.match(plan, `goes on from block ${kept} `);
  t.match(plan, /^first: the key of node-2 may have voted .*node repair --new-key/m);
  t.match(await net.tryAccept('node-2', '--force'), { stderr: /\[recovery-other-key\]/ });

  step(t, 'the auxiliary gets a new key, and gives its log up');
  await net.ok('node', 'repair', 'net/node-2', '--new-key');
  t.notMatch(await net.signRecovery(['node-1', 'node-2'], ['node-0', 'node-2'], three), 'first:');
  t.match(await net.tryAccept('node-2', '--force'), { stderr: /\[recovery-loses\]\n.*move data\/log/ });
  renameSync(net.path('net/node-2/data/log'), net.path('given-up'));

  step(t, 'node-1 keeps its key and its log');
  t.match(await net.tryAccept('node-1'), { code: 3, stderr: /gives up epoch 1, and the acknowledged blocks/ });
  for (const name of three) t.match(await net.tryAccept(name, '--force'), { code: 0 }, name);
  for (const name of three) net.start(name);
  await net.inEpoch(1, three.slice(0, 2));
  const height = await net.write('node-1');
  await eventually('both applications have followed', async () => {
    const { appState } = JSON.parse(await (await fetch(`${net.api('node-0')}/v1/why`)).text());
    return appState?.certified >= height;
  });

  step(t, 'the auxiliary votes again');
  await net.kill(['node-0']);
  await net.write('node-1');
});
