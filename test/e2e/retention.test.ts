// A node deletes blocks only if its operator has chosen that. Real processes show how much history they keep.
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
    title: 'a config without retainBlocks keeps all blocks',
    edit: { retainBlocks: undefined },
    keeps: 'all',
    doctor: 'ok +the node deletes no block',
  },
  {
    title: 'a number of blocks is a limit',
    edit: { retainBlocks: 1_000_000 },
    keeps: 1_000_000,
    doctor: 'ok .* 1000000 blocks$',
  },
  {
    title: 'a limit of the size is the only limit',
    edit: { retainBlocks: undefined, retainMiB: 64 },
    keeps: 'all',
    doctor: 'ok .* beyond 64 MiB$',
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
    await net.nodes.get(name)!.printed('the chain is open');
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
