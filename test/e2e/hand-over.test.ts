// `synod hand-over` against real replicas.
// Suite: long, 20 s.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { loadConfig } from '../../daemon/config.ts';
import { handOverFiles } from '../../daemon/node/hand-over.ts';
import { ChaosStage } from '../support/chaos/stage.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

for (const protocol of ['pbft', 'raft'] as const)
  t.test(`[PLACE-6] ${protocol}: the leader hands over on its operator's command, and keeps running`, async (t) => {
    const directory = join(testdir(t), 'net');
    // Long enough that a busy machine causes no timeout.
    const stage = await ChaosStage.create({ directory, protocol, parameters: { viewTimeoutMs: 5_000 } });
    const handOver = (name: string, timeout = '120s') =>
      synod(['hand-over', join(directory, name), '--timeout', timeout]);
    try {
      for (const name of stage.names) stage.start(name);
      await stage.allUp();
      t.equal((await synod(['submit', '--network', directory, 'before'])).code, 0);
      const leader = (await stage.primary()) ?? '';
      t.match(await handOver(leader), {
        code: 0,
        stdout: new RegExp(`^${leader} has handed over, and node-\\d leads`),
      });
      t.match(await handOver(leader), { code: 0, stdout: /^node-\d leads already/ });
      t.equal((await synod(['submit', '--network', directory, 'after'])).code, 0);
      await stage.allEqual();
      t.ok((await stage.end()).every(({ code }) => code === 0));

      t.match(await handOver(leader, '1s'), { code: 1, stderr: /hand-over-failed/ });
      const config = loadConfig(join(directory, leader, 'config.json'));
      t.ok('dataDir' in config && !existsSync(handOverFiles(config).request), 'no request is left for the next start');
      t.same(stage.troubles, []);
    } finally {
      await stage.end();
    }
  });
