// Replicas lose their memory of votes, one at a time, so that the network survives. Uses real processes.
// Suite: wide.

import { readdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const four = [0, 1, 2, 3].map((i) => `node-${i}`);

t.test(
  '[REC-11] [REC-12] [REC-13] a member comes back on a quiet chain, and no second one is lost meanwhile',
  async (t) => {
    const net = new EpochNet(t, testdir(t));
    const { ok, synod, start, stop, status, inEpoch } = net;
    await net.init({ parameters: { viewTimeoutMs: 1_500, window: 2, checkpointInterval: 4 } });
    for (const name of four) start(name);
    await inEpoch(0, four);
    await ok('submit', '--network', 'net', 'one');

    // A mistake, found before the start: nothing is lost.
    await stop('node-3');
    const config = (name: string) => `net/${name}/config.json`;
    await ok('node', 'repair', config('node-3'), '--readmit');
    t.match(await ok('node', 'repair', config('node-3'), '--undo'), {
      stdout: /as it was before[\s\S]*valid, has signed/,
    });
    t.match(await synod('node', 'repair', config('node-3'), '--undo'), { code: 1, stderr: /\[nothing-to-undo\]/ });

    await ok('backup', config('node-3'), '--out', 'copy', '--without-log');
    renameSync(join(net.dir, 'net/node-3'), join(net.dir, 'burnt'));
    await ok('restore', 'copy', '--to', 'net/node-3');
    t.notMatch(readdirSync(join(net.dir, 'net/node-3/data')), ['sign-state.home']);

    // At first no member knows the outcome; later all do.
    await stop('node-2');
    const readmit = () => synod('node', 'repair', config('node-2'), '--readmit');
    t.match(await readmit(), { code: 4, stderr: /no answer from node-3: .*\[votes-unknown\]/ });
    start('node-3');
    await eventually('node-3 answers', async () => (await status('node-3')) !== null);
    t.match(await readmit(), { code: 1, stderr: /^synod: node-3 cannot vote now: .*\[too-few-votes\]/ });
    t.match(await ok('backup', config('node-2'), '--out', 'other'), {
      stderr: /do not restore it now: .*\[too-few-votes\]/,
    });
    t.match(await synod('restore', 'other', '--to', 'elsewhere'), { code: 1, stderr: /\[too-few-votes\]/ });

    // Nobody submits anything from here on.
    start('node-2');
    await inEpoch(0, four);
    const transactions = (await ok('follow', '--network', 'net', '--from', '2', '--to', '3', '--json')).stdout;
    t.match(transactions, Buffer.from('synod-v1:noop\0\0\0').toString('base64'), 'what it has ordered says what it is');
    await stop('node-2');
    t.match(
      await ok('node', 'repair', config('node-2'), '--readmit'),
      { stdout: /made in quarantine/ },
      'now it is its turn',
    );
  },
);
