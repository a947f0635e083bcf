// Members in crash-fault mode meet a recovery that they have not accepted. Real processes.
// test/daemon/node/recovered-epoch.test.ts has the recoveries that are invalid.
// Suite: wide, split.

import { rmSync } from 'node:fs';
import t, { type Test } from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { eventually } from '../../support/eventually.ts';
import { crashProtocols, namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const parameters = { viewTimeoutMs: 1_000, checkpointInterval: 16 };
const three = namesOf(3);
const old = three.slice(0, 2);
const stopped = { code: 2, stderr: /\[epoch-recovered\]\n.*synod recover accept/ };

// Under Cheap Paxos the last members are auxiliaries, and these tests need their logs.
const withEqualLogs = crashProtocols.filter((protocol) => protocol !== 'cheap-paxos');
for (const protocol of casesOf(withEqualLogs, ['multi-paxos']))
  t.test(`[REC-35] [REC-38] ${protocol}: members that a recovery keeps stop, and go on after it`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const { ok, synod } = net;
    const five = namesOf(5);
    const recovered = five.slice(0, 3);
    const rekeyed = five.slice(1, 3);
    const behind = 'node-3';
    const ahead = 'node-4';
    await net.init({ protocol, replicas: 5, parameters });
    net.separateHosts(five);
    for (const name of five) net.configure(name, { app: modulePath('test/support/counter-app.ts') });
    for (const name of five) net.start(name);
    await net.write(behind);
    await net.stop(behind);
    await net.write('node-0', 2);
    await net.stop('node-0');
    // The lost blocks include a checkpoint, which node-4 signs.
    await net.write(ahead, 18);
    await net.kill(rekeyed);

    step(t, 'a running member stops when the recovered ones appear');
    for (const name of rekeyed) await net.replaceHost(name);
    await net.freeze('node-0');
    await net.signRecovery(['node-0'], rekeyed, recovered);
    t.match(
      await net.tryAccept('node-0'),
      { code: 3, stderr: /node-4 has the acknowledged blocks \d+ to \d+/ },
      'REC-47',
    );
    for (const run of await Promise.all(recovered.map((name) => net.tryAccept(name, '--force'))))
      t.match(run, { code: 0, stderr: /forced: node-4 has/ });
    for (const name of recovered) net.start(name);
    t.match(await net.exitOf(ahead), stopped);

    step(t, 'a member stops at its start');
    await net.inEpoch(1, recovered);
    net.start(behind);
    t.match(await net.exitOf(behind), stopped);

    step(t, 'both stay out of the old epoch, even if nobody tells them again');
    await Promise.all(recovered.map(net.stop));
    for (const name of [behind, ahead])
      t.match(await synod('start', `net/${name}`), { code: 2, stderr: /\[guard-frozen\]/ }, name);
    for (const name of recovered) net.start(name);

    step(t, 'a log that fits goes on, and one that does not is set aside');
    await net.accept(behind);
    t.match(await synod('recover', 'accept', 'recovery.json', '--network', `net/${ahead}`), {
      stderr: /\[recovery-loses\]\n.*recover freeze.*node repair --log.*app set-aside --force/,
    });
    await net.freeze(ahead);
    await ok('node', 'repair', `net/${ahead}`, '--log');
    await ok('app', 'set-aside', `net/${ahead}`, '--force');
    await net.accept(ahead);
    for (const name of [behind, ahead]) net.start(name);
    await net.inEpoch(1, five);

    step(t, 'both vote again');
    await net.kill(rekeyed);
    const height = await net.write(ahead, 36);
    await eventually('the application of node-4 has followed', async () => {
      const { appState } = JSON.parse(await (await fetch(`${net.api(ahead)}/v1/why`)).text());
      return appState?.certified >= height;
    });
    await net.stop(ahead);
    t.match(await synod('node', 'repair', `net/${ahead}`, '--log'), { stderr: /\[guard-memory-lost\]/ });
  });

/**
 * Stops the network, and replaces node-2 by a node that has accepted a recovery at this backup of node-2.
 * The recovery keeps node-0, and gives node-1 a key that nobody uses.
 */
async function rehearseRecovery(net: RecoveryNet, backup: string): Promise<void> {
  await Promise.all(three.map(net.stop));
  rmSync(net.path('net/node-2'), { recursive: true });
  await net.ok('restore', backup, '--to', 'net/node-2', '--new-key');
  await net.freeze('node-2');
  await net.generateKey('net/node-1/new.key');
  await net.signRecovery(['node-2'], ['node-1', 'node-2'], ['node-0', 'node-1'], (name) => `net/${name}/new.key`);
  await net.accept('node-2');
}

async function startWithBackup(t: Test, protocol: Protocol): Promise<RecoveryNet> {
  const net = new RecoveryNet(t, testdir(t));
  await net.init({ protocol, parameters });
  net.separateHosts(three);
  for (const name of three) net.start(name);
  await net.write('node-2');
  await net.stop('node-2');
  await net.ok('backup', 'net/node-2', '--out', 'backup', '--with-log');
  return net;
}

for (const protocol of casesOf(withEqualLogs, ['fast-paxos']))
  t.test(`[REC-35] ${protocol}: an old majority that orders stops, with or without the recovery's hash`, async (t) => {
    const net = await startWithBackup(t, protocol);
    await rehearseRecovery(net, 'backup');
    const { digest } = readControlFile(net.path('recovery.json'));
    for (const name of old) net.start(name);
    await net.write('node-0');
    await net.ok('recover', 'accept', toHex(digest), '--network', 'net/node-0', '--force');

    net.start('node-2');
    t.match(await net.exitOf('node-1'), stopped);
    t.match(await net.exitOf('node-0'), { code: 2, stderr: /\[history-fork\]\n.*node repair --log/ });

    step(t, 'the kept member follows its remedy');
    await net.ok('node', 'repair', 'net/node-0', '--log');
    net.start('node-0');
    await net.inEpoch(1, ['node-0', 'node-2']);
    await net.write('node-0');
  });

for (const protocol of casesOf(withEqualLogs, ['raft']))
  t.test(`[REC-35] ${protocol}: the recovery of an ended epoch stops nobody`, async (t) => {
    const net = await startWithBackup(t, protocol);
    const operators = old.map((name) => `net/operators/${name}.key`);
    await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=3']));
    await net.inEpoch(1, old);
    await rehearseRecovery(net, 'backup');
    net.start('node-2');
    await eventually('node-2 serves the recovery', () => net.status('node-2'));

    // Only the log of node-0 now knows of epoch 1, and node-1 cannot tell it yet.
    rmSync(net.path('net/node-0/data/epochs'));
    for (const name of old) {
      net.start(name);
      await net.nodes.get(name)!.printed('recovery-unknown');
      await net.nodes.get(name)!.printed('"started"');
    }

    for (const name of old) {
      const node = net.nodes.get(name)!;
      await node.printed(/"started"[\s\S]*recovery-unknown/);
      await net.write(name);
      t.ok(node.isRunning, `${name} has seen the recovery at its start and while it runs`);
    }
  });
