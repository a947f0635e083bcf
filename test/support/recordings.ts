// Flight recordings of a simulated outage, for the tests of the incident page.

import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { recordTo } from '../../lab/sim/cli/record.ts';
import { drawPlan } from '../../lab/sim/plan.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';

/** How far the clock of node-3 is ahead. */
export const SKEW_MS = 600;

/** Records four replicas, of which some are killed under load. Returns the paths of their segments. */
export function recordOutage(directory: string, protocol: 'pbft' | 'raft' = 'pbft', killed = [0]): string[] {
  const run = { seed: 9, n: 4, ms: 4_000, realSignatures: false, changes: false, protocol };
  const record = recordTo(directory, run);
  class Replica extends record.Replica {
    constructor(...args: ConstructorParameters<typeof record.Replica>) {
      super(...args);
      this.clock.offsetMs = this.id === 3 ? SKEW_MS : 0;
      // The next start sets the timers' clock from the wall clock.
      this.clock.stop();
    }
  }
  const { parameters, operators } = drawPlan(run);
  const cluster = new Cluster({ ...run, parameters, operators, Replica });
  const client = new SimClient(cluster.genesis, 'client', 1, standInKey('client'));
  for (let turn = 0; turn < 10; turn++) {
    cluster.run(run.ms / 10);
    for (const id of turn === 3 ? killed : []) cluster.crash(id);
    cluster.submit(2, client.bundle([Uint8Array.of(turn)], { validUntil: 20 }));
  }
  record.end();
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  return names
    .filter((name) => name.endsWith('.flight'))
    .sort()
    .map((name) => join(directory, name));
}
