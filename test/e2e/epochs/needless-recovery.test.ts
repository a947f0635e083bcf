// The lost hosts return after the operators have signed a recovery. No step of that recovery harms the network unless
// it is forced, and the printed way back gives the frozen member its vote again. Real processes.
// Suite: wide, split.

import { renameSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { membersMin, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { eventually } from '../../support/eventually.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** How far node-0 has gone with the recovery when the other hosts return. */
const progress: Record<Protocol, 'frozen' | 'accepted' | 'started'> = {
  pbft: 'started',
  raft: 'frozen',
  'multi-paxos': 'accepted',
  'basic-paxos': 'started',
  'fast-paxos': 'frozen',
  'cheap-paxos': 'accepted',
};

/** Runs the commands that `synod node repair --new-key` prints for node-0. */
async function followStepsOfNewKey(net: RecoveryNet): Promise<void> {
  const { stdout } = await net.ok('node', 'repair', 'net/node-0', '--new-key');
  const commands = [...stdout.matchAll(/^(?:next|then).*?: synod (.*)$/gm)].map(([, words]) => words!.split(' '));

  for (const [verb, ...words] of commands) {
    if (verb === 'start') {
      net.start('node-0', ...words.slice(1));
      await net.isClose('node-0', 'node-1');
      continue;
    }
    const height = String((await net.status('node-0'))?.height);
    const values: Record<string, string> = { 'OPERATOR.key': 'net/operators/node-0.key', HEIGHT: height };
    await net.ok(verb!, ...words.map((word) => values[word] ?? word));
  }
}

for (const protocol of casesOf(protocols, ['raft', 'pbft']))
  t.test(`[REC-47] [REC-48] ${protocol}: a needless recovery stops nobody, and is abandoned`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const all = namesOf(membersMin(protocol));
    const lost = all.slice(1);
    await net.init({ protocol, parameters: { viewTimeoutMs: 1_000 } });
    net.separateHosts(all);
    for (const name of all) net.start(name);
    await net.inEpoch(0, all.slice(0, 2));
    await net.write('node-0', 2);
    await net.kill();

    step(t, 'the operators sign a recovery');
    for (const name of lost) await net.replaceHost(name);
    const [, base] = /blocks up to (\d+)/.exec((await net.freeze('node-0')).stdout)!;
    const newKeys = lost.flatMap((name) => ['--key', `${name}=net/spare-${name}.key`]);
    for (const name of lost) await net.generateKey(`net/spare-${name}.key`);
    await net.signRecovery(['node-0'], lost, lost);
    if (progress[protocol] !== 'frozen') await net.accept('node-0');
    if (progress[protocol] === 'started') {
      net.start('node-0');
      await eventually('node-0 has begun the epoch', async () => (await net.status('node-0'))?.epoch === 1);
      await net.stop('node-0');
    }

    step(t, 'the lost hosts return, and every step asks first');
    for (const name of lost) net.returnHost(name);
    for (const name of lost) net.start(name);
    await net.write('node-1', 4);
    const hash = toHex(readControlFile(net.path('recovery.json')).digest);
    const withBase = [
      ['recover', 'draft', 'node-0.memory', ...newKeys, ...GENESIS, '--out', 'x'],
      ['change', 'sign', 'recovery.json', '--key', 'net/operators/node-0.key', ...GENESIS],
      ['recover', 'accept', 'recovery.json', '--network', 'net/node-0'],
    ];
    const withoutBase = [
      ['recover', 'accept', hash, '--network', 'net/node-0'],
      ['recover', 'freeze', 'net/node-0', '--out', 'x'],
      ...(progress[protocol] === 'started' ? [] : [['node', 'repair', 'net/node-0', '--log']]),
    ];
    for (const command of [...withBase, ...withoutBase]) {
      const { code, stderr } = await net.synod(...command);
      const title = command.slice(0, 3).join(' ');
      t.match({ code, stderr }, { code: 1, stderr: /can still order.*\[recovery-unneeded\][\s\S]*--new-key/ }, title);
      if (!withBase.includes(command)) continue;
      const [, first] = /acknowledged blocks (\d+) to \d+/.exec(stderr) ?? [];
      t.ok(Number(first) > Number(base), `${title} names the blocks above the base`);
    }
    t.match(await net.synod(...withBase[1]!, '--force'), { code: 0, stderr: /forced: .*can still order/ });

    step(t, 'the way back');
    if (progress[protocol] === 'frozen')
      t.match(await net.synod('start', 'net/node-0'), { stderr: /\[guard-frozen\]\n.*node repair .*--new-key/ });
    else {
      writeFileSync(net.path('net/node-0/recoveries'), '');
      const moved = progress[protocol] === 'started' ? 'data' : 'data/epochs';
      renameSync(net.path('net/node-0', moved), net.path('abandoned'));
    }
    await followStepsOfNewKey(net);

    step(t, 'node-0 votes again');
    await net.inEpoch(1, all.slice(0, 2));
    await net.write('node-0');
    await net.kill([all.at(-1)!]);
    await net.write('node-0');
    t.ok(net.nodes.get('node-1')!.isRunning);
  });
