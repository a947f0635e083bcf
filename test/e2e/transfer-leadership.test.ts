// `synod node transfer-leadership` against real replicas.
// Suite: wide.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { loadConfig } from '../../daemon/config.ts';
import { leadershipTransferFiles } from '../../daemon/node/transfer-leadership.ts';
import { ChaosStage } from '../support/chaos/stage.ts';
import { synod } from '../support/program.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

for (const protocol of ['pbft', 'raft'] as const)
  t.test(
    `${protocol}: the leader transfers leadership on its operator's command, and keeps running as a member of the network`,
    async (t) => {
      // Long enough that a busy machine causes no timeout.
      const stage = await ChaosStage.create(t, { protocol, parameters: { viewTimeoutMs: 5_000 } });
      const { directory } = stage;
      const transferLeadership = (name: string, timeout = '120s') =>
        synod(['node', 'transfer-leadership', join(directory, name), '--timeout', timeout]);
      await stage.up();
      t.equal((await synod(['submit', '--network', directory, 'before'])).code, 0);
      const leader = await stage.leader();
      t.match(await transferLeadership(leader), {
        code: 0,
        stdout: new RegExp(`^${leader} has transferred leadership, and node-\\d leads`),
      });
      t.match(await transferLeadership(leader), { code: 0, stdout: /^node-\d leads already/ });
      t.equal((await synod(['submit', '--network', directory, 'after'])).code, 0);
      await stage.allEqual();
      t.ok((await stage.end()).every(({ code }) => code === 0));

      t.match(await transferLeadership(leader, '1s'), { code: 1, stderr: /transfer-failed/ });
      const config = loadConfig(join(directory, leader, 'config.json'));
      t.ok(
        'dataDir' in config && !existsSync(leadershipTransferFiles(config).request),
        'no request is left for the next start',
      );
      t.same(stage.troubles, []);
    },
  );
