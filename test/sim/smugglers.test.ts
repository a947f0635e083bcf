// Members and clients that lie about separate bodies:
// they get no honest primary replaced, and a primary that withholds bodies is replaced.
// Suite: long, 10 s.

import t from 'tap';
import { type Smuggling, smuggle } from '../../sim/faults/smuggler.ts';
import { overload } from '../support/core/overload.ts';

t.setTimeout(0);

const network = { protocol: 'pbft', n: 4, mbit: [10], users: 24, transactionBytes: 8_192, delayMs: 5 } as const;
const withLiar = (liar: number, how: Smuggling, ms: number) =>
  overload({ ...network, warmMs: 1_000, ms, prepare: (cluster) => smuggle(cluster, liar, how) });

for (const how of ['primary-only', 'backups-only', 'late', 'twice', 'no-vote'] as const)
  t.test(
    `BODY-6 BODY-8: the primary stays, and the rate is that of whole blocks at least, with the lie ${how}`,
    async (t) => {
      const { cluster, byKind, ofLeader } = withLiar(2, how, 3_000);
      t.ok(byKind.has('outline'));
      t.same(
        [0, 1, 3].map((id) => cluster.nodes[id]!.core!.explain().view),
        [0, 0, 0],
      );
      t.ok(ofLeader >= 0.8, `${ofLeader}`);
    },
  );

t.test('PACE-2: a primary that sends outlines and withholds the bodies is replaced within 20 T', async (t) => {
  const { cluster, rate } = withLiar(0, 'withholds', 9_000);
  t.not(cluster.primary, 0);
  t.ok(rate > 0);
});

t.test('BODY-7: a primary that trickles its bodies delays nobody much', async (t) => {
  const { ofLeader, latencies } = withLiar(0, 'trickles', 3_000);
  t.ok(ofLeader >= 0.8, `${ofLeader}`);
  t.ok(latencies[latencies.length >> 1]! <= 500, 'the median is within T'); // the rate is not zero
});
