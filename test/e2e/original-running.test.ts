// `restore` and `node repair` beside the process whose place they would take.

import { once } from 'node:events';
import { cpSync, existsSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { setField } from '../../lab/bench/harness/cluster.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const REFUSED = { code: 1, stderr: /node-0 still runs, and answers at ws:.*\[original-running\]/ };

for (const protocol of ['pbft', 'raft'] as const)
  t.test(`[REC-7] ${protocol}: only the node's own key stops a restore`, async (t) => {
    const net = new EpochNet(t, testdir(t));
    const at = (path: string) => join(net.dir, path);
    const run = (line: string) => net.synod(...line.split(' '));
    await net.init({ protocol });
    const { listen } = net.config('node-0');

    step(t, 'the member answers, although it has no quorum');
    cpSync(at('net/node-0'), at('net/copy'), { recursive: true });
    net.start('node-0');
    await eventually('node-0 runs', () => net.status('node-0'));
    t.match(await run('backup net/node-0 --out saved'), { code: 0 });
    t.match(await run('restore saved --to twin'), REFUSED);
    t.match(await run('restore saved --to twin --new-key'), REFUSED);
    t.notOk(existsSync(at('twin')));
    t.match(await run('node repair net/copy --moved'), REFUSED);
    if (protocol === 'pbft') t.match(await run('node repair net/copy --readmit'), REFUSED);
    t.match(await run('restore saved --to forced --force'), { code: 0 });

    step(t, 'another member has taken its address');
    await net.stop('node-0');
    rmSync(at('net/node-0'), { recursive: true });
    setField(at('net/node-1/config.json'), 'listen', listen);
    net.start('node-1');
    await eventually('node-1 runs', () => net.status('node-1'));
    t.match(await run('restore saved --to beside-member --new-key'), { code: 0 });

    step(t, 'a silent program has taken its address');
    await net.stop('node-1');
    const squatter = createServer((socket) => socket.on('error', () => {}).resume()).listen(listen);
    t.teardown(() => squatter.close());
    await once(squatter, 'listening');
    t.match(await run('restore saved --to beside-squatter --new-key'), { code: 0 });
  });
