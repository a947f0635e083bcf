// [DMG-3] The healer takes blocks from the old files as soon as the new log can prove them.

import t from 'tap';
import { withNodeLog } from '../../../cli/shared/node-files.ts';
import { native } from '../../../crypto/native.ts';
import { dataPaths, type NodeConfig } from '../../../daemon/config.ts';
import { LogHealer } from '../../../daemon/node/log-healer.ts';
import { MemoryStore } from '../../../lab/sim/world/memory-store.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { setLogAside } from '../../../storage/damage/preserve-files.ts';
import { keys } from '../../../storage/layout.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { EpochWorld, sha256 } from '../../support/core/epoch-world.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('LOG-22: blocks below a checkpoint return when a peer has supplied their proof above it', async (t) => {
  const { genesis, blocks } = new EpochWorld(undefined, { parameters: { checkpointInterval: 4, window: 2 } }).idle(5);
  const observer = new Observer({ crypto: native, genesis }, null);
  const records = blocks.map(({ block, certificate }, at) => observer.take(block, at === 4 ? certificate : null));
  const whole = new MemoryStore();
  const old = await openLogStore(whole, { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' });
  await old.log.write(records.flat());
  await whole.write([{ type: 'del', key: keys.decided(5) }]);

  const dataDir = testdir(t);
  // Cast: a healer without keys reads only the paths.
  const config = { ...dataPaths(dataDir), dataDir, retainBlocks: 'all' } as NodeConfig;
  const kv = await openStore(config.logDir);
  for await (const entry of whole.range({ gte: keys.start('body'), lt: keys.end('journal') }))
    await kv.write([{ type: 'put', ...entry }]);
  await kv.close();
  await setLogAside(config.logDir);

  const healer = new LogHealer(config, { debug() {}, info() {}, warn() {}, error() {} });
  await healer.rebuildLogIfDamaged(genesis, []);
  await withNodeLog({ config, genesis }, null, async ({ log }) => {
    await healer.advanceRepair(log);
    t.same(log.gaps, [{ from: 1, to: 4 }]);
    await log.write(records[4]!);
    await healer.advanceRepair(log);
    t.same(log.gaps, []);
  });
  await healer.finishRepair();
});
