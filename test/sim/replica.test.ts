// The simulator builds a replica's parts from the epoch in force, as the daemon does.

import t from 'tap';
import type { Persister, PersisterParts } from '../../daemon/loop/persister.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { SimReplica } from '../../lab/sim/world/replica.ts';

t.test('a write is slow by the view timeout of the current epoch', async (t) => {
  const timeouts: number[] = [];
  class Watched extends SimReplica {
    protected override persisterOf(parts: PersisterParts): Persister {
      if (this.id === 0) timeouts.push(parts.viewTimeoutMs);
      return super.persisterOf(parts);
    }
  }
  const cluster = new Cluster({ operators: true, parameters: { viewTimeoutMs: 500 }, Replica: Watched });
  cluster.run(20);
  const change = { change: 'set-parameter', parameter: 'viewTimeoutMs', value: 700 } as const;
  cluster.submit(0, new Operators(cluster).bundle([change]));
  cluster.until(() => timeouts.length === 2, 10_000);
  t.strictSame(timeouts, [500, 700]);
});

t.test('a run until a moment that has passed does not turn the clock back', async (t) => {
  const cluster = new Cluster({});
  cluster.run(100);
  const { now } = cluster;
  cluster.run(-50);
  t.equal(cluster.now, now);
});
