// The fifth bound of progress (docs/reference/progress.md): a standstill ends within 6 T for each primary that is
// tried. Suite: long.

import t from 'tap';
import { watchWaits } from '../../lab/sim/trials/waits.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';

const T = 500;

/** Returns four members that have decided three blocks, and a function that submits one more bundle to a member. */
function working() {
  const cluster = new Cluster();
  const client = new SimClient(cluster.genesis, 'alice');
  const submit = (at: number) => {
    const bundle = client.bundle([Uint8Array.of(1)]);
    cluster.submit(at, bundle);
    return () => cluster.has(at, bundle);
  };
  cluster.run(2 * T);
  for (let i = 0; i < 3; i++) cluster.until(submit(1), T);
  cluster.run(T);
  return { cluster, submit };
}

for (const outageMs of [2_000, 14_000, 90_000])
  t.test(`PBFT-VC-1: a block waits while two backups are down for ${outageMs} ms`, async (t) => {
    const { cluster, submit } = working();
    for (const id of [2, 3]) cluster.crash(id);
    const isDecided = submit(0);
    t.notOk(cluster.until(isDecided, outageMs));
    for (const id of [2, 3]) cluster.boot(id);
    t.ok(cluster.until(isDecided, 6 * T));
  });

for (const hearers of [[], [1], [1, 2]])
  t.test(`PBFT-VC-1: a primary stops after a few blocks, and ${hearers.length} backups get one more`, async (t) => {
    const { cluster, submit } = working();
    cluster.byzantine.add(0);
    cluster.tamper = (from, to, message) => {
      const isHeard = message.kind === 'status' || (message.kind === 'pre-prepare' && hearers.includes(to));
      return from !== 0 || isHeard ? message : null;
    };
    t.ok(cluster.until(submit(1), 6 * T));
  });

t.test(
  'the check of seeded runs rests without a quorum, and notices a standstill right after the outage',
  async (t) => {
    const { cluster, submit } = working();
    watchWaits(cluster, new Set());
    for (const id of [2, 3]) cluster.crash(id);
    submit(1);
    cluster.run(20 * T);
    cluster.tamper = (_from, _to, message) => (['commit', 'view-change'].includes(message.kind) ? null : message);
    for (const id of [2, 3]) cluster.boot(id);
    t.throws(() => cluster.run(15 * T), /the chain stays at height 3/);
  },
);

// Seed 61700075 once stood still for 7 T under one primary.
t.test('PBFT-VC-1: the time for relays does not add to an allowance that depositions have raised', async (t) => {
  const { cluster, submit } = working();
  for (const silent of [0, 1, 2]) {
    cluster.tamper = (from, _to, message) => (from === silent ? null : message);
    cluster.until(submit(3), 20 * T);
    cluster.tamper = null;
    cluster.run(4 * T);
  }
  t.equal(cluster.primary, 3, 'more than f primaries were deposed');

  // The primary proposes a batch that it gives to nobody, not even in the whole block (LANE-12).
  cluster.byzantine.add(3);
  cluster.tamper = (from, _to, message) =>
    from === 3 && ['batch', 'block-data'].includes(message.kind) ? null : message;
  submit(3);
  cluster.run(T / 10);
  const bundle = new SimClient(cluster.genesis, 'bob').bundle([Uint8Array.of(1)]);
  cluster.submit(1, bundle);
  t.notOk(
    cluster.until(() => cluster.has(1, bundle), 4 * T),
    'the primary gets the raised allowance',
  );
  t.ok(cluster.until(() => cluster.has(1, bundle), 2 * T));
});
