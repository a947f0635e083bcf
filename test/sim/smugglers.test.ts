// Members and clients that lie about batches neither get an honest primary replaced, nor stop the other users.
// Suite: long.

import t from 'tap';
import { type Smuggling, smuggle } from '../../lab/sim/faults/smuggler.ts';
import { watchLanes } from '../../lab/sim/trials/authority-and-lanes.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { overload } from '../support/core/overload.ts';

t.setTimeout(0);

const network = { protocol: 'pbft', n: 4, mbit: [10], users: 24, transactionBytes: 8_192, delayMs: 5 } as const;
const withLiar = (liar: number, how: Smuggling, ms: number) =>
  overload({ ...network, warmMs: 1_000, ms, prepare: (cluster) => smuggle(cluster, liar, how) });

for (const how of ['primary-only', 'backups-only', 'late', 'twice', 'no-vote', 'pretends'] as const)
  t.test(
    `LANE-5, LANE-6: the primary stays, and the rate is that of whole blocks at least, with the lie ${how}`,
    async (t) => {
      const { cluster, byKind, ofLeader } = withLiar(2, how, 3_000);
      t.ok(byKind.has('compact-block'));
      t.same(
        [0, 1, 3].map((id) => cluster.nodes[id]!.core!.explain().view),
        [0, 0, 0],
      );
      t.ok(ofLeader >= 0.8, `${ofLeader}`);
    },
  );

t.test('PBFT-VC-1: a primary that proposes batches and withholds them is replaced within 6 T', async (t) => {
  const prepare = (cluster: Cluster) => {
    cluster.tamper = (from, _to, message) => (from === 0 && message.kind === 'block-data' ? null : message);
    smuggle(cluster, 0, 'withholds');
  };
  const { cluster, rate } = overload({ ...network, warmMs: 1_000, ms: 2_000, prepare });
  t.not(cluster.primary, 0);
  t.ok(rate > 0);
});

t.test('LANE-12: if that primary hands out the whole blocks, the other users are served', async (t) => {
  const { ofLeader } = withLiar(0, 'withholds', 2_000);
  t.ok(ofLeader >= 0.8, `${ofLeader}`);
});

// In seed 951343168, the primary got a signature that only a cluster with stand-ins accepts.
t.test('with real signatures, the lie twice gives no honest member an invalid bundle', async (t) => {
  const cluster = new Cluster({ n: 4, realSignatures: true });
  watchLanes(cluster);
  smuggle(cluster, 3, 'twice');

  t.doesNotThrow(() => cluster.run(1_000));
  t.ok(cluster.chain.size > 0);
});
