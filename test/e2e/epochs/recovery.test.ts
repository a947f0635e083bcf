// Two of four memories lost for good: the operators recover the network (docs/explain/adr/0013-recovery.md). Real processes.
// Suite: long, 70 s.

import { cpSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const four = [0, 1, 2, 3].map((i) => `node-${i}`);

t.test(
  '[REC-20] [REC-21] [REC-23] [REC-24] operators recover a network that has lost two memories of four',
  async (t) => {
    const net = new EpochNet(t, testdir(t));
    const { ok, synod, start, stop, inEpoch, eventually } = net;
    const small = ['viewTimeoutMs=1500', 'window=2', 'checkpointInterval=4'].flatMap((each) => ['--param', each]);
    await ok('init', 'net', '--unsealed', ...small);
    for (const name of four) start(name);
    await inEpoch(0, four);
    for (const text of ['one', 'two']) await ok('submit', '--network', 'net', text, '--receipt', `${text}.receipt`);
    await stop('node-0');
    // On a busy machine the others may not answer in time. Sealing twice is harmless.
    let asked = 0;
    await eventually('no seal while a quorum of the others vote', async () => {
      const { stderr } = await synod('recover', 'seal', 'net/node-0/config.json', '--out', `early-${++asked}`);
      return stderr.includes('[recovery-unneeded]');
    });
    await Promise.all(four.map(stop));

    const config = (name: string) => `net/${name}/config.json`;
    // Two hosts are destroyed, but backups exist.
    const lost = ['node-2', 'node-3'];
    const burn = async (name: string) => {
      await ok('backup', config(name), '--out', `backup/${name}`);
      renameSync(join(net.dir, 'net', name), join(net.dir, `burnt-${name}`));
      t.match(await synod('restore', `backup/${name}`, '--to', `net/${name}`), { stderr: /`synod recover --help`/ });
      const restored = await ok('restore', `backup/${name}`, '--to', `net/${name}`, '--new-key');
      t.match(restored, { stdout: `--key ${name}=net/${name}/new.key` });
    };
    const seal = async (name: string) => {
      const sealed = await ok('recover', 'seal', config(name), '--out', `${name}.memory`);
      t.match(sealed, { stdout: /votes no more in epoch 0/ });
    };
    await Promise.all([...lost.map(burn), ...['node-0', 'node-1'].map(seal)]);
    t.match(
      await synod('start', config('node-0')),
      { stderr: /\[guard-sealed\]/ },
      'a survivor does not go on in the old epoch',
    );

    // As if the chain were longer than what members keep: a new log could not begin at the first block.
    cpSync(join(net.dir, 'net/node-1/data/log'), join(net.dir, 'net/node-3/data/log'), { recursive: true });

    const memories = ['node-0.memory', 'node-1.memory'];
    const keys = lost.flatMap((name) => ['--key', `${name}=net/${name}/new.key`]);
    const draft = ['recover', 'draft', ...memories, 'two.receipt', ...keys, ...GENESIS];
    t.match(await ok(...draft, '--plan'), { stdout: /not sealed: node-2, node-3\n[\s\S]*no decided block is lost/ });
    t.match(await synod('recover', 'draft', 'node-0.memory', ...keys, ...GENESIS, '--out', 'x'), {
      code: 3,
      stderr: /\[recovery-loses\]/,
    });
    t.match(await synod('recover', 'draft', ...memories, ...GENESIS, '--plan'), {
      code: 3,
      stderr: /\[too-few-votes\]/,
    });
    await ok(...draft, '--out', 'recovery.json');

    const accept = (name: string) => synod('recover', 'accept', 'recovery.json', '--config', config(name));
    for (const name of lost)
      await ok('member', 'promote', 'recovery.json', '--key', `net/${name}/new.key`, '--at', '0');
    for (const name of ['node-0', 'node-1'])
      await ok('control', 'sign', 'recovery.json', '--key', `net/operators/${name}.key`, ...GENESIS);
    t.match(await accept('node-0'), { code: 3, stderr: /\[epoch-control\]/ }, 'two operators of four are no quorum');
    await ok('control', 'sign', 'recovery.json', '--key', 'net/operators/node-2.key', ...GENESIS);
    const hash = /accepted: recovery ([0-9a-f]{64})/.exec((await accept('node-0')).stdout)?.[1] ?? '';
    await Promise.all(['node-1', ...lost].map(accept));

    for (const name of four) start(name);
    await inEpoch(1, four);
    t.match(await synod('submit', '--network', 'net', 'seven'), { code: 1, stderr: /\[recovery-unknown\]/ });
    await ok('recover', 'accept', 'recovery.json', '--genesis', 'net/genesis.json');
    await ok('submit', '--network', 'net', 'seven', '--receipt', 'seven.receipt');

    // [WHY-20] A lost host turns up, and knows nothing of the recovery.
    await stop('node-2');
    renameSync(join(net.dir, 'burnt-node-2'), join(net.dir, 'net/burnt'));
    start('burnt');
    await eventually('it says why it is alone', async () => {
      const { stdout } = await synod('why', '--http', net.api('burnt'));
      return stdout.includes('`synod recover accept` at node-2');
    });
    await stop('burnt');

    await ok('export', '--network', 'net', '--out', 'net.chain');
    const stranger = ['--genesis', 'net/node-9.json'];
    writeFileSync(join(net.dir, 'net/node-9.json'), readFileSync(join(net.dir, 'net/genesis.json')));
    renameSync(join(net.dir, 'net/recoveries'), join(net.dir, 'recoveries'));
    for (const file of ['seven.receipt', 'net.chain']) {
      t.match(await synod('verify', file, ...stranger), { code: 3, stderr: /\[recovery-unknown\]/ }, file);
      const told = await ok('verify', file, ...stranger, '--recovery', hash);
      t.match(told, { stdout: new RegExp(`the word of operators: recovery ${hash}`) }, file);
    }
    t.match(await ok('verify', 'one.receipt', ...stranger), { stdout: /^proved/ });
  },
);
