// The log's side of the quotas: empty chunks of sessions, and the blocks beyond its budget.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import { addChecksum, keys, verifyChecksum } from '../../storage/layout.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { begin, orders } from '../support/core/cluster-world.ts';
import { MemoryDisk } from '../support/memory-disk.ts';

t.setTimeout(0);

const { sha256 } = native;

t.test('LOG-2: a chunk whose last session has expired is read back', async (t) => {
  const key = keys.chunk(1, 16);
  t.equal(verifyChecksum(key, addChecksum(key, new Uint8Array(new ArrayBuffer(0))).value).length, 0);
});

t.test('the log drops blocks beyond the budget, unless the chain wants them kept', async (t) => {
  const { cluster, client } = begin({ parameters: { checkpointInterval: 16 } });
  const { disk } = cluster.nodes[0]!;
  const writes = t.capture(disk, 'write', disk.write);
  while (cluster.chain.size < 40) t.ok(orders(cluster, client));
  const batches = writes.args();
  const lowestWith = async (least: number, from = Number.POSITIVE_INFINITY) => {
    const options = { sha256, chainId: cluster.genesis.chainId, floor: null, retainBlocks: 'all' } as const;
    const { log } = await openLogStore(new MemoryDisk().open(), options);
    log.retainAtLeast(least);
    log.pruneBelow(36);
    log.retainFrom(from);
    for (const [records] of batches) {
      await log.write(records);
      // Deletions are planned between writes.
      await new Promise(setImmediate);
    }
    return log.lowest;
  };
  t.same([await lowestWith(0), await lowestWith(100)], [32, 1], 'the stable checkpoint stays too');
  t.equal(await lowestWith(0, 9), 9, 'APP-2: so do the blocks that an application needs');
});
