// A network in crash-fault mode loses its majority, and the operators recover it. Real processes.
// returning-members.test.ts has the members that come back afterwards.
// Suite: wide, split.

import { rmSync } from 'node:fs';
import t from 'tap';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { crashProtocols, namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { Program, programPath } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { casesOf, runsIn } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const three = namesOf(3);
const parameters = { viewTimeoutMs: 1_000, checkpointInterval: 16 };

for (const protocol of casesOf(crashProtocols, ['raft', 'cheap-paxos']))
  t.test(`[REC-36] [REC-37] ${protocol}: one member survives, and an observer has the last blocks`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const { ok, synod } = net;
    await net.init({ protocol, parameters });
    net.separateHosts(three);
    for (const name of three) net.start(name);
    const peers = { ...net.config('node-0').peers, ...net.config('node-1').peers };
    const url = await net.observer('watcher', { peers });
    await net.write('node-0', 3);

    step(t, 'no freeze while the others order');
    // Under Cheap Paxos node-2 is the auxiliary, and has no block.
    if (protocol !== 'cheap-paxos')
      await eventually('node-2 has a block', async () => (await net.status('node-2'))?.height);
    await net.stop('node-2');
    await net.write('node-0');
    await eventually('the freeze is refused', async () =>
      (await synod('recover', 'freeze', 'net/node-2', '--plan')).stderr.includes('[recovery-unneeded]'),
    );

    step(t, 'the majority is lost');
    await ok('submit', '--network', 'net', 'kept', '--receipt', 'kept.receipt');
    await net.write('node-0');
    await net.isClose('watcher', 'node-0');
    await net.stop('watcher');
    await ok('submit', '--network', 'net', 'lost', '--receipt', 'lost.receipt');
    await net.kill();
    const lost = ['node-0', 'node-1'];
    for (const name of lost) await net.replaceHost(name);

    step(t, 'the plan says what is lost');
    t.match(await net.freeze('node-2'), { stdout: /votes no more in epoch 0/ });
    const [, base] = /blocks up to (\d+)/.exec((await net.freeze('watcher')).stdout)!;
    const keys = lost.flatMap((name) => ['--key', `${name}=net/${name}/new.key`]);
    const files = ['node-2.memory', 'watcher.memory', 'lost.receipt'];
    const refused = await synod('recover', 'draft', ...files, ...keys, ...GENESIS, '--out', 'x');
    t.match(refused, { code: 3, stdout: /^LOST: block/, stderr: /\[recovery-loses\]/ });
    const plan = await net.signRecovery(['node-2', 'watcher'], lost, ['node-0']);
    t.match(plan, `fewer than 3 members frozen, any blocks above ${base} are lost`);
    t.match(plan, 'first: name watcher in `sources`');
    t.match(plan, 'every node, observer, SDK and verifier must be upgraded');
    const signed = await ok('change', 'sign', 'recovery.json', '--key', 'net/operators/node-2.key', ...GENESIS);
    t.match(signed.stderr, 'a signed recovery can stop the network, also in a rehearsal');

    step(t, 'the network goes on');
    for (const name of three) net.configure(name, { sources: { watcher: url } });
    await Promise.all([...three, 'watcher'].map(net.accept));
    net.start('watcher', '--observe');
    for (const name of three) net.start(name);
    await net.inEpoch(1, three);
    await ok('submit', '--network', 'net', 'new', '--receipt', 'new.receipt');
    for (const file of ['kept.receipt', 'new.receipt']) await ok('verify', file, ...GENESIS);
    const epochs = ['--epochs', 'net/node-0/data/epochs'];
    t.match(await synod('verify', 'lost.receipt', ...GENESIS, ...epochs), { code: 3 });

    step(t, 'the survivor votes again, also as an auxiliary');
    await net.kill(['node-1']);
    await net.write('node-0');
    await net.isClose('watcher', 'node-0');
  });

for (const protocol of casesOf(crashProtocols, ['cheap-paxos']))
  t.test(`[REC-33] [REC-37] ${protocol}: one backup brings back a pruned chain and its application`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const { ok } = net;
    await net.init({ protocol, parameters });
    const main = programPath('test/support/hosts/short-log.ts');
    const start = (name: string) =>
      net.nodes.set(name, new Program([`net/${name}/config.json`], { cwd: net.dir, main }));
    const certified = (name: string, height: number) =>
      eventually(`${name} has a certified state at ${height}`, async () => {
        const response = await fetch(`${net.api(name)}/v1/why`).catch(() => null);
        return JSON.parse((await response?.text()) ?? '{}').appState?.certified >= height;
      });
    for (const name of three) net.configure(name, { app: modulePath('test/support/export-app.ts') });
    three.forEach(start);
    await certified('node-0', await net.write('node-0', 40));
    await eventually('node-0 has pruned', async () => ((await net.status('node-0'))?.lowest ?? 0) > 1);

    step(t, 'the backup names the true next step');
    await net.kill(['node-1', 'node-2']);
    t.notOk(await net.tryWrite('node-0', 500), 'a value that is at most accepted');
    const advice = /--new-key.*\n.*a recovery needs the operator keys of 2 among node-0, node-1, node-2/;
    t.match(await ok('backup', 'net/node-0', '--out', 'backup', '--check'), { stdout: advice });
    await net.kill();
    t.match(await ok('restore', 'backup', '--to', 'net/old-key'), { stdout: advice });

    step(t, 'all hosts are new');
    rmSync(net.path('net/node-0'), { recursive: true });
    await ok('restore', 'backup', '--to', 'net/node-0', '--new-key');
    for (const name of three.slice(1)) await net.replaceHost(name);
    await net.freeze('node-0');
    const plan = await net.signRecovery(['node-0'], three, ['node-1', 'node-2']);
    const [, empty] = /before the start: (.*) cannot fetch .*app set-aside --from BACKUP/.exec(plan)!;
    t.equal(empty, protocol === 'cheap-paxos' ? 'node-1' : 'node-1, node-2', 'an auxiliary needs no state');
    await Promise.all(three.map(net.accept));
    // The backup was made without a majority, so no quorum has signed its state.
    for (const name of empty!.split(', ')) await ok('app', 'set-aside', `net/${name}`, '--from', 'backup', '--force');
    three.forEach(start);
    await net.inEpoch(1, ['node-0', 'node-1']);
    await certified('node-1', await net.write('node-1'));

    step(t, 'the members that began empty are a quorum');
    await net.kill(['node-0']);
    await net.write('node-1');
  });

if (runsIn('wide'))
  t.test('[REC-36] a live majority that lacks its working set does not prevent a freeze', async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    await net.init({ protocol: 'cheap-paxos', parameters: { viewTimeoutMs: 500 } });
    for (const name of three) net.start(name);
    await net.write('node-0');
    await net.kill(['node-1']);
    // The first write may be completed with the auxiliary. The second needs a working set of node-0 alone.
    await net.write('node-0', 2);
    await net.kill(['node-0']);
    net.start('node-1');
    await eventually('node-1 is connected to the auxiliary', async () =>
      (await net.status('node-1'))?.peers.some(({ connected }) => connected),
    );
    t.match(await net.synod('recover', 'freeze', 'net/node-0', '--plan'), { code: 0, stdout: /nothing is frozen/ });
  });

if (runsIn('wide'))
  t.test('[REC-36] a network that is closed to readers refuses a freeze too', async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    await net.init({ protocol: 'basic-paxos', parameters });
    for (const name of three) {
      const http = { ...net.config(name).http, roles: { read: { access: 'open' } } };
      net.configure(name, { reading: 'closed', http });
    }
    for (const name of three) net.start(name);
    await net.inEpoch(0, three);
    await net.stop('node-2');
    const isRefused = async (reason: RegExp) =>
      reason.test((await net.synod('recover', 'freeze', 'net/node-2', '--plan')).stderr);

    await eventually('a member gets a read point', () => isRefused(/can still order.*\[recovery-unneeded\]/));
    await net.replaceHost('node-2');
    await eventually('a new key is refused by a majority', () => isRefused(/majority.*\[recovery-unneeded\]/));
  });
