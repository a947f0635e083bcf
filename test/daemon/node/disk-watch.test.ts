// What a node deletes when its log is too large, or its disk is short of space.

import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { DiskWatch } from '../../../daemon/node/disk.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { chain, checkpoint, decided, options } from '../../support/storage-compliance.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('a log that is too large shrinks after a start, although no block is decided', async (t) => {
  const dataDir = testdir(t);
  const kv = new MemoryDisk().open();
  const { log } = await openLogStore(kv, options());
  const blocks = chain(100, { bytes: 20_000 });
  await log.write([...blocks, ...blocks.map((each) => decided(each)), checkpoint(100)]);
  const reclaims = t.capture(kv, 'reclaim', async () => {});
  const watch = await DiskWatch.open({
    config: { dataDir, logDir: dataDir, recorderDir: join(dataDir, 'recorder'), retainMiB: 1, diskReserveMiB: 2 ** 32 },
    log,
    recorder: null,
    meter: { gauge: () => {} },
    logger: { warn: () => {}, info: () => {} },
  });
  t.teardown(() => watch.close());
  await eventually('the log is pruned, and its space is reclaimed', () => log.lowest > 1 && reclaims().length > 0);
  t.ok(log.lowest > 40 && log.lowest < 60, `from block ${log.lowest} on`);
});

t.test('when space is short, only recordings are deleted', async (t) => {
  const dataDir = testdir(t, { recorder: { '0000000001.flight': 'a', '0000000002.flight': 'b', notes: 'c' } });
  const recorderDir = join(dataDir, 'recorder');
  const lookWith = async (diskReserveMiB: number) => {
    let rests = 0;
    const watch = await DiskWatch.open({
      config: { dataDir, logDir: dataDir, recorderDir, diskReserveMiB },
      log: (await openLogStore(new MemoryDisk().open(), options())).log,
      recorder: { pauseAndCloseFile: async () => void rests++ },
      meter: { gauge: () => {} },
      logger: { warn: () => {}, info: () => {} },
    });
    await watch.close();
    return [watch.isLow, rests, readdirSync(recorderDir).length];
  };
  t.same(await lookWith(0), [false, 0, 3]);
  t.same(await lookWith(2 ** 32), [true, 1, 1]);
});
