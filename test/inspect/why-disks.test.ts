// The diagnosis of low disks, under every protocol.

import t from 'tap';
import { createFormatter, describeAction, replicaHeadline } from '../../daemon/inspect/why/words.ts';
import { protocols } from '../../protocol/base/modes.ts';
import { begin, boundsOf } from '../support/core/cluster-world.ts';
import { codesOf, network, own } from '../support/core/why-cluster.ts';

t.setTimeout(0);

t.test('one low disk is a warning, and f+1 are why nothing is ordered', async (t) => {
  for (const protocol of protocols) {
    const { cluster } = begin({ protocol });
    const after = (id: number, isLow: boolean) => {
      cluster.nodes[id]!.input({ type: 'disk', isLow });
      cluster.run(2 * boundsOf(cluster).T);
      const { state, codes, action } = network(cluster);
      for (const each of cluster.live()) t.same(codesOf(own(cluster, each).causes), codes);
      return [state, codes, action?.count];
    };
    const report = () => {
      const diagnosis = own(cluster, 0);
      const explanation = cluster.nodes[0]!.core!.explain();
      const formatter = createFormatter(explanation, ['a', 'b', 'c', 'd']);
      return `${replicaHeadline(diagnosis, explanation, formatter)}. ${describeAction(diagnosis.action!, formatter)}`;
    };
    t.same(after(2, true), ['idle', ['disk-low 2'], 1], protocol);
    t.match(report(), /^degraded: the disk of c is nearly full.* free some space on c:/);
    t.same(after(1, true), ['stopped', ['disk-low 1,2'], 1]);
    t.match(report(), /^nothing is ordered: the disks of b and c are nearly full, so .* free some space on b or c:/);
    t.ok(own(cluster, 0).ready, 'reads and operators are still served');
    after(1, false);
    t.same(after(2, false), ['idle', [], undefined]);
  }
});
