// A few short simulated runs of each protocol. seeds.test.ts has the long runs.

import t from 'tap';
import { simulate } from '../../lab/sim/run.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { protocols } from '../../protocol/base/modes.ts';

t.setTimeout(0);

/** Seed 16 uses real signatures. seeds.test.ts runs more seeds, for longer. */
const SEEDS = [2, 16];
const ms = 5_000;

t.test('a transaction is ordered by four replicas', async (t) => {
  const cluster = new Cluster({ seed: 1, realSignatures: true });
  const client = new SimClient(cluster.genesis, 'alice');
  cluster.run(20);
  const bundle = client.bundle([Buffer.from('hello')]);
  cluster.submit(0, bundle);
  t.ok(
    cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), 1000),
    'decided everywhere',
  );
  t.equal(cluster.chain.size, 1);
});

for (const protocol of protocols)
  t.test(`${protocol}: runs from seeds`, async (t) => {
    const run = (seed: number) => simulate({ seed, protocol, ms, n: null, realSignatures: null });
    for (const seed of SEEDS) {
      const { failure, digest } = run(seed);
      t.same(failure, null, `npm run sim -- --protocol ${protocol} --seed ${seed} --ms ${ms}`);
      if (seed === SEEDS[0]) t.equal(run(seed).digest, digest, 'GEN-2: the same seed goes the same way');
    }
  });
