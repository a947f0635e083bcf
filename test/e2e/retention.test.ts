// A node deletes blocks only if its operator has chosen that, or warns. Real processes show how much history they keep.
// Suite: wide.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { loadConfig } from '../../daemon/config.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
await net.init();

const cases = [
  { title: 'a new config keeps all blocks', edit: {}, keeps: 'all', doctor: 'ok +the node deletes no block' },
  {
    title: 'a config of 0.4 keeps its meaning, with a warning',
    edit: { retainBlocks: undefined },
    keeps: 1_000_000,
    doctor: 'warn +the config sets no retention.*\n.*"all"',
  },
  {
    title: 'the same number is a choice if the config has it',
    edit: { retainBlocks: 1_000_000 },
    keeps: 1_000_000,
    doctor: 'ok .* 1000000 blocks$',
  },
  {
    title: 'a limit of the size is a choice too',
    edit: { retainBlocks: undefined, retainMiB: 64 },
    keeps: 1_000_000,
    doctor: 'ok .* 1000000 blocks or 64 MiB$',
  },
];

for (const [index, { title, edit, keeps, doctor }] of cases.entries())
  t.test(title, async (t) => {
    const name = `node-${index}`;
    const file = join(net.dir, 'net', name, 'config.json');
    writeFileSync(file, JSON.stringify({ ...net.config(name), ...edit }));

    t.equal(unwrapOrThrow(loadConfig(file)).retainBlocks, keeps);
    t.match((await net.synod('doctor', file)).stdout, new RegExp(`^retention +${doctor}`, 'm'));

    net.start(name);
    const node = net.nodes.get(name)!;
    await node.printed('the chain is open');
    t.equal(`${node.stdout}${node.stderr}`.includes('sets no retention'), doctor.startsWith('warn'));
  });

t.test('the status has the oldest block of members and observers', async (t) => {
  await net.observer('node-4', { peers: { ...net.config('node-0').peers, ...net.config('node-1').peers } });
  await net.ok('submit', 'hello', '--network', 'net');

  await eventually('five nodes have block 1', async () => {
    const { stdout } = await net.ok('status', '--network', 'net');
    return stdout.match(/^node-\d +1 +-$/gm)?.length === 5;
  });
  t.match(await (await fetch(`${net.api('node-0')}/metrics`)).text(), /^synod_log_sealing_backlog_blocks 0$/m);
});
