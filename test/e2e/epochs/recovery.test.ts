// Two of four memories lost for good: the operators recover the network (docs/explain/adr/0013-recovery.md).
// Real processes.
// Suite: wide.

import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { loadEpochs } from '../../../cli/shared/epochs-file.ts';
import { readGenesis } from '../../../client/genesis.ts';
import { connect } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { verifyRecoveryState } from '../../../protocol/engine/recovery-state.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { FEW_BLOCKS } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const four = [0, 1, 2, 3].map((i) => `node-${i}`);

t.test(
  '[REC-20] [REC-21] [REC-23] [REC-24] operators recover a network that has lost two memories of four',
  async (t) => {
    const net = new EpochNet(t, testdir(t));
    const { ok, synod, start, stop, inEpoch } = net;
    await net.init({ parameters: { viewTimeoutMs: 1_500, blockBundlesMax: 1 } });
    const config = (name: string) => `net/${name}/config.json`;
    const read = (file: string) => readFileSync(join(net.dir, file));
    for (const name of four)
      writeFileSync(join(net.dir, config(name)), JSON.stringify({ ...net.config(name), retainBlocks: FEW_BLOCKS }));

    step(t, 'a working network refuses to freeze');
    const early = await synod('recover', 'freeze', config('node-0'), '--out', 'x');
    t.match(early, { stderr: /\[recovery-impossible\]/ }, 'a chain without a block has no base');
    for (const name of four) start(name);
    await inEpoch(0, four);
    await Promise.all(
      four.slice(1).map((name) => ok('backup', config(name), '--out', `backup/${name}`, '--without-log')),
    );
    for (const text of ['one', 'two']) await ok('submit', '--network', 'net', text, '--receipt', `${text}.receipt`);
    // The chain outgrows the retention, and a change is its last block.
    const replicas = four.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
    const client = await connect({ genesis: read('net/genesis.json'), replicas, key: read('net/client.key') });
    await Promise.all(Array.from({ length: FEW_BLOCKS + 76 }, () => client.submitBundle([Uint8Array.of(1)])));
    await client.close();
    const operators = four.slice(0, 3).map((name) => `net/operators/${name}.key`);
    await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=3']));
    await inEpoch(1, four);
    await eventually('node-0 has pruned its log', async () => ((await net.status('node-0'))?.lowest ?? 0) > 1);
    await stop('node-0');
    // On a busy machine the others may not answer in time.
    await eventually('no freeze while a quorum of the others vote', async () => {
      const { stderr } = await synod('recover', 'freeze', 'net/node-0/config.json', '--plan');
      return stderr.includes('[recovery-unneeded]');
    });
    await Promise.all(four.map(stop));

    step(t, 'two hosts are lost, and the survivors freeze their epoch');
    // [REC-32] [REC-33] Two hosts are destroyed. Their backups are older than the change.
    const lost = ['node-2', 'node-3'];
    const burn = async (name: string) => {
      renameSync(join(net.dir, 'net', name), join(net.dir, `burnt-${name}`));
      t.match(await synod('restore', `backup/${name}`, '--to', `net/${name}`), { stderr: /`synod recover --help`/ });
      const restored = await ok('restore', `backup/${name}`, '--to', `net/${name}`, '--new-key');
      t.match(restored, { stdout: new RegExp(`rotate ${name} --key \\S+/net/${name}/new.key`) });
    };
    const freeze = async (name: string) => {
      const frozen = await ok('recover', 'freeze', config(name), '--out', `${name}.memory`);
      t.match(frozen, { stdout: /votes no more in epoch 1/ });
    };
    await Promise.all([...lost.map(burn), ...['node-0', 'node-1'].map(freeze)]);
    t.match(
      await synod('start', config('node-0')),
      { stderr: /\[guard-frozen\]/ },
      'a survivor does not go on in the old epoch',
    );

    step(t, 'the operators draft a recovery');
    const memories = ['node-0.memory', 'node-1.memory'];
    const keys = lost.flatMap((name) => ['--key', `${name}=net/${name}/new.key`]);
    const draft = ['recover', 'draft', ...memories, 'two.receipt', ...keys, ...GENESIS];
    t.match(await ok(...draft, '--plan'), { stdout: /not frozen: node-2, node-3\n[\s\S]*no decided block is lost/ });
    t.match(await synod('recover', 'draft', 'node-0.memory', ...keys, ...GENESIS, '--out', 'x'), {
      code: 3,
      stderr: /\[recovery-loses\]/,
    });
    t.match(await synod('recover', 'draft', ...memories, ...GENESIS, '--plan'), {
      code: 3,
      stderr: /\[too-few-votes\]/,
    });
    await ok(...draft, '--out', 'recovery.json');

    const state = Buffer.from(JSON.parse(read('recovery.json').toString()).annex.state, 'hex');
    const epochs = loadEpochs(readGenesis(native, read('net/genesis.json')), join(net.dir, 'net/node-0/data/epochs'));
    t.not(verifyRecoveryState(state, epochs, 1, native), null);
    t.equal(verifyRecoveryState(state, epochs, 3, native), null, 'old keys vouch for no state');
    for (const at of [150, state.indexOf('pbft')])
      t.equal(verifyRecoveryState(state.with(at, state[at]! ^ 1), epochs, 1, native), null);

    step(t, 'the operators sign and accept the recovery');
    const accept = (name: string) => synod('recover', 'accept', 'recovery.json', '--network', config(name));
    for (const name of lost)
      await ok('change', 'member', 'promote', 'recovery.json', '--key', `net/${name}/new.key`, '--at', '0');
    for (const name of ['node-0', 'node-1'])
      await ok('change', 'sign', 'recovery.json', '--key', `net/operators/${name}.key`, ...GENESIS);
    t.match(await accept('node-0'), { code: 3, stderr: /\[epoch-control\]/ }, 'two operators of four are no quorum');
    await ok('change', 'sign', 'recovery.json', '--key', 'net/operators/node-2.key', ...GENESIS);
    const hash = /accepted: recovery ([0-9a-f]{64})/.exec((await accept('node-0')).stdout)?.[1] ?? '';
    await Promise.all(['node-1', ...lost].map(accept));
    const wrong = await synod('recover', 'accept', 'recovery.json', '--network', 'burnt-node-2/config.json');
    t.match(wrong, { stderr: /\[recovery-other-key\]/ });
    t.match(await synod('recover', 'freeze', config('node-0'), '--plan'), {
      code: 0,
      stderr: /has accepted a recovery/,
    });

    step(t, 'the network runs again, for users who accept the recovery');
    for (const name of four) start(name);
    await inEpoch(2, four);
    // A host that has not accepted the recovery is told so.
    for (const command of [['submit', 'seven'], ['status'], ['why']])
      t.match(await synod(...command, '--network', 'net'), { code: 1, stderr: /\[recovery-unknown\]\n.*accept HASH/ });
    t.match(await synod('restore', 'backup/node-2', '--to', 'elsewhere'), {
      stderr: /\[recovery-unknown\]\n.*--recovery HASH/,
    });
    const restore = ['restore', 'backup/node-2', '--to', 'elsewhere', '--recovery', hash];
    t.match(await synod(...restore), { stderr: '[original-running]' }, 'REC-7: the member answers with its new key');
    await ok(...restore, '--force');
    t.equal(readFileSync(join(net.dir, 'elsewhere/recoveries'), 'utf8'), `${hash}\n`, 'REC-40');
    await ok('recover', 'accept', hash, '--network', 'net/genesis.json');
    await ok('submit', '--network', 'net', 'seven', '--receipt', 'seven.receipt');

    step(t, 'a lost host returns');
    // A lost host turns up, and knows nothing of the recovery.
    await stop('node-2');
    renameSync(join(net.dir, 'burnt-node-2'), join(net.dir, 'net/burnt'));
    start('burnt');
    await eventually('it says why it is alone', async () => {
      const { stdout } = await synod('why', '--replica', net.api('burnt'));
      return stdout.includes('`synod recover accept` at node-2');
    });
    await stop('burnt');

    step(t, 'a verifier must be told of the recovery');
    await ok('audit', 'export', '--network', 'net', '--out', 'net.chain');
    const stranger = ['--network', 'net/node-9.json'];
    writeFileSync(join(net.dir, 'net/node-9.json'), readFileSync(join(net.dir, 'net/genesis.json')));
    renameSync(join(net.dir, 'net/recoveries'), join(net.dir, 'recoveries'));
    for (const file of ['seven.receipt', 'net.chain']) {
      t.match(await synod('verify', file, ...stranger), { code: 3, stderr: /\[recovery-unknown\]/ }, file);
      const told = await ok('verify', file, ...stranger, '--recovery', hash);
      t.match(told, { stdout: new RegExp(`the word of operators: recovery ${hash}`) }, file);
    }
    t.match(await ok('verify', 'one.receipt', ...stranger), { stdout: /^proved/ });

    step(t, 'a second recovery loses blocks');
    // [REC-34] Only node-0 survives. The backups know nothing of the first recovery.
    renameSync(join(net.dir, 'recoveries'), join(net.dir, 'net/recoveries'));
    await Promise.all(four.map(stop));
    const others = four.slice(1);
    await ok('recover', 'freeze', config('node-0'), '--out', 'second.memory');
    for (const name of others) rmSync(join(net.dir, 'net', name), { recursive: true });
    await Promise.all(others.map((name) => ok('restore', `backup/${name}`, '--to', `net/${name}`, '--new-key')));
    const fresh = others.flatMap((name) => ['--key', `${name}=net/${name}/new.key`]);
    const forced = await synod('recover', 'draft', 'second.memory', ...fresh, ...GENESIS, '--force', '--out', 'second');
    t.match(forced, { stdout: /any blocks above \d+ are lost/ });
    for (const name of others)
      await ok('change', 'member', 'promote', 'second', '--key', `net/${name}/new.key`, '--at', '0');
    for (const key of operators) await ok('change', 'sign', 'second', '--key', key, ...GENESIS);
    await Promise.all(four.map((name) => ok('recover', 'accept', 'second', '--network', config(name))));
    for (const name of four) start(name);
    await inEpoch(3, four);
    await ok('recover', 'accept', 'second', ...GENESIS);
    await ok('submit', '--network', 'net', 'eight');
  },
);
