// A quarantine on a chain that nobody uses (docs/explain/adr/0006-amnesia.md):
// the replica makes the blocks that it waits for.
// Suite: long.

import t from 'tap';
import { fillWhileQuiet } from '../../../lab/sim/users/no-ops.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { keyPair } from '../../../lab/sim/world/signatures.ts';
import { isNoOp } from '../../../protocol/engine/no-op.ts';
import { load } from '../../support/core/torment.ts';
import { wipe, witness } from '../../support/readmission.ts';

const parameters = { window: 2, checkpointInterval: 8 };

t.test('REC-13: on a quiet chain a quarantine ends by no-ops, and only while nobody else submits', async (t) => {
  const cluster = new Cluster({ parameters, seed: 11 });
  const watching = witness(cluster);
  const noOps = () =>
    cluster.delivered[0]!.filter(({ block }) => block.bundles.some(({ transactions }) => transactions.some(isNoOp)));
  load(cluster, { clients: 3, everyMs: 120, untilMs: 5_000 });
  cluster.run(8_000);
  const guard = wipe(cluster, 3);
  cluster.run(60_000);
  t.ok(guard.quarantined, 'without traffic it waits for ever');

  fillWhileQuiet(cluster, keyPair);
  load(cluster, { clients: 3, everyMs: 120, untilMs: cluster.now - cluster.start + 4_000 });
  t.ok(
    cluster.until(() => !guard.quarantined, 60_000),
    'readmitted by traffic',
  );
  t.strictSame(noOps(), [], 'while others submit there are none');

  cluster.run(10_000);
  const height = cluster.height(0);
  wipe(cluster, 3);
  t.ok(guard.quarantined);
  t.ok(
    cluster.until(() => !guard.quarantined, 60_000),
    'readmitted on a quiet chain',
  );
  const needed = guard.abstained.height + 2 - height;
  const made = noOps().length;
  t.ok(made > 0 && made <= needed, `${made} no-ops, and the bound is ${needed} blocks away`);
  const after = cluster.height(0);
  cluster.run(20_000);
  t.equal(cluster.height(0), after, 'none after it');
  t.strictSame(watching.doubles, []);
});
