// A client that spreads one session over all members (LINK-40), after a gap has made all its batches stuck.
// Suite: long.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';

const T = 500;

/** Returns a network in which a session has begun, and that session's next bundles. */
function begun(count: number) {
  const cluster = new Cluster();
  const client = new SimClient(cluster.genesis, 'alice');
  const [first, ...bundles] = Array.from({ length: 1 + count }, () => client.bundle([Uint8Array.of(1)]));
  cluster.run(2 * T);
  cluster.submit(0, first!);
  cluster.run(T);
  return { cluster, bundles };
}

for (const timeouts of [3, 5, 7])
  t.test(`[LANE-9] after a gap of ${timeouts} T, a spread session does not need a round for each bundle`, async (t) => {
    const { cluster, bundles } = begun(128);
    for (const [at, bundle] of bundles.entries()) if (at > 0) cluster.submit(at % 4, bundle);
    cluster.run(timeouts * T);
    cluster.submit(0, bundles[0]!);
    const startedAt = cluster.now;
    cluster.until(() => cluster.has(0, bundles.at(-1)!), 100 * T);
    t.ok(cluster.now - startedAt <= 3 * T, `${cluster.now - startedAt} ms`);
  });

t.test('[LANE-9] a client that closes a gap slowly gets only one more copy for each halving', async (t) => {
  const { cluster, bundles } = begun(33);
  const last = bundles.pop()!;
  const batches = new Set<number>();
  cluster.tamper = (from, _to, message) => {
    if (from === 1 && message.kind === 'batch' && message.bundles.length > 0) batches.add(message.number);
    return message;
  };
  cluster.submit(1, last);
  for (const bundle of bundles) {
    cluster.run(5 * T);
    cluster.submit(0, bundle);
  }
  t.ok(cluster.until(() => cluster.has(0, last), 3 * T));
  t.equal(batches.size, 7, 'at gaps of 32, 16, 8, 4, 2, 1 and 0');
});
