// The bench's part `first-sync`: an empty archive fetches the history of a light load, in which each block has one
// transaction. catch-up.ts does the same for large blocks.

import { join } from 'node:path';
import { CONFIG_FILE } from '../../cli/shared/network-files.ts';
import { catchUp, fifth, n } from './catch-up.ts';
import { makeObserver } from './harness/changes.ts';
import { BenchCluster, setField } from './harness/cluster.ts';
import { copyForgedLog, forgeBlocks } from './harness/forge.ts';
import { table, whole } from './report.ts';

/** Ten transactions a second, each in a block of its own. */
const BLOCKS_PER_YEAR = 10 * 365 * 86_400;

/** Returns the table of an archive's first sync of so many small blocks, and what follows for a year of them. */
export async function measureFirstSync(blocks: number): Promise<string> {
  const cluster = await BenchCluster.start({
    replicas: n,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [],
    async prepare({ directory, names }) {
      await forgeBlocks(directory, { blocks, transactionBytes: 256 });
      copyForgedLog(directory, names.slice(1));
    },
  });
  try {
    await makeObserver(cluster, fifth);
    setField(join(cluster.directory, fifth, CONFIG_FILE), 'retainBlocks', 'all');
    const { seconds, cpuSeconds } = await catchUp(cluster, blocks);
    const days = (BLOCKS_PER_YEAR * seconds) / blocks / 86_400;
    return table("An archive's first sync", [
      ['blocks', 'blocks/s', "the archive's CPU ms/1000 blocks", 'days for a year at 10 blocks/s'],
      [...[blocks, blocks / seconds, (1e6 * cpuSeconds) / blocks].map(whole), days.toFixed(1)],
    ]);
  } finally {
    await cluster.stop();
  }
}
