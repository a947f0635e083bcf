// A recovery cannot order, and the operators replace it. Real processes.
// Suite: wide, split.

import { copyFileSync, readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { inspectUnusedSignState } from '../../../keys/guard/sign-state-file.ts';
import { membersMin, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { eventually } from '../../support/eventually.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** Returns a stopped network in which node-0 has more blocks than node-1, and a recovery that both have accepted. */
async function recoverOnce(t: Test, protocol: Protocol) {
  const net = new RecoveryNet(t, testdir(t));
  const all = namesOf(membersMin(protocol));
  const survivors = all.slice(0, 2);
  await net.init({ protocol, parameters: { viewTimeoutMs: 1_000 } });
  net.separateHosts(all);
  for (const name of all) net.start(name);
  await net.write('node-1', 2);
  await net.stop('node-1');
  await net.write('node-0', 5);
  await Promise.all(all.map(net.stop));

  for (const name of all.slice(2)) await net.replaceHost(name);
  for (const name of survivors) await net.freeze(name);
  copyFileSync(net.path('node-1.memory'), net.path('first.memory'));
  await net.signRecovery(survivors, all.slice(2), all);
  for (const name of survivors) await net.accept(name);
  await net.ok('recover', 'accept', 'recovery.json', ...GENESIS);
  return { net, all, lost: all.slice(2) };
}

/** Starts all members, and shows that the network orders with the vote of node-1. */
async function assertOrders(net: RecoveryNet, all: readonly string[], epoch: number): Promise<void> {
  for (const name of all) net.start(name);
  await net.inEpoch(epoch, all.slice(0, 2));
  await net.write('node-1');
  await net.kill([all.at(-1)!]);
  await net.write('node-1');
}

for (const protocol of casesOf(protocols, ['multi-paxos']))
  t.test(`[REC-46] ${protocol}: the new keys are lost, and a second recovery ends the first one's epoch`, async (t) => {
    const { net, all, lost } = await recoverOnce(t, protocol);
    const { signState, owner } = (await loadNodeFiles(net.path('net/node-0/config.json'))).keys[0]!;
    net.start('node-0');
    // The status names the epoch before the key has entered it.
    const hasEntered = async () => (await inspectUnusedSignState(signState, owner))?.enteredEpoch === 1;
    await eventually("node-0's key has entered the epoch", hasEntered);
    await net.stop('node-0');
    for (const name of lost) await net.replaceHost(name);
    for (const name of ['node-0', 'node-1']) t.match(await net.freeze(name), { stdout: /votes no more in epoch 1/ });
    t.match(await net.tryAccept('node-1'), { stderr: /\[guard-frozen\]/ }, 'the same recovery does not end a freeze');

    step(t, 'a key that has been in epoch 1 gets no other epoch 1');
    await net.signRecovery(['first'], lost, all);
    t.match(await net.tryAccept('node-0', '--force'), { stderr: /another epoch 1.*\[recovery-other-key\]/ });

    step(t, 'the second recovery');
    t.notMatch(await net.signRecovery(['node-0', 'node-1'], lost, all), /LOST|replaces/);
    for (const name of all) await net.accept(name);
    await assertOrders(net, all, 2);
  });

for (const protocol of casesOf(protocols, ['pbft', 'cheap-paxos']))
  t.test(
    `[REC-46] ${protocol}: the only log with the base is lost, and another recovery takes its place`,
    async (t) => {
      const { net, all, lost } = await recoverOnce(t, protocol);
      const first = readFileSync(net.path('net/recoveries'), 'utf8').trim();
      net.start('node-1');
      await net.nodes.get('node-1')!.printed('observing');
      await net.stop('node-1');
      await net.replaceHost('node-0');
      const rekeyed = ['node-0', ...lost];

      step(t, 'a member is frozen before it gives a recovery up');
      await net.signRecovery(['first'], rekeyed, all);
      t.match(await net.tryAccept('node-1', '--force'), { stderr: /is not frozen in it.*\n.*recover freeze/ });
      await net.freeze('node-1');

      step(t, 'the replacement');
      const plan = await net.signRecovery(['node-1'], rekeyed, all);
      t.match(plan, /^LOST: the decided blocks \d+ to \d+/m);
      t.match(plan, `this replaces the recovery ${first}`);
      t.match(await net.accept('node-1'), { stdout: `no longer accepted: recovery ${first}` });
      for (const name of rekeyed) await net.accept(name);
      await net.ok('recover', 'accept', 'recovery.json', ...GENESIS);
      t.notMatch(readFileSync(net.path('net/recoveries'), 'utf8'), first, 'a client drops the replaced hash too');

      await assertOrders(net, all, 1);
      await net.ok('submit', ...GENESIS, '--key', 'net/client.key', 'after');
    },
  );
