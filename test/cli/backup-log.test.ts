// cli/node/backup-log.ts, on real files and with the engine of this Node.
// Suite: every Node.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t from 'tap';
import { pinLog } from '../../cli/node/backup-log.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { block, decided, options } from '../support/storage-compliance.ts';
import { testdir } from '../support/testdir.ts';

t.test('a copy has the blocks of one moment, although the engine writes and compacts meanwhile', async (t) => {
  const root = testdir(t);
  const kv = await openStore(join(root, 'log'), { bulkBytesMin: 50_000 });
  const { log } = await openLogStore(kv, options());
  let isDone = false;
  const writing = (async () => {
    for (let height = 1, parent = asHash(new Uint8Array(32)); !isDone; height++) {
      const next = block(height, parent, { bytes: height % 3 === 0 ? 60_000 : 1_000 });
      await log.write([next, decided(next)]);
      parent = next.hash;
      await pause(2);
    }
  })();
  const compact = () => kv.reclaim(Uint8Array.of(0), Uint8Array.of(0xff));
  for (let round = 0; round < 4; round++) {
    const compacting = compact();
    const before = log.head;
    const pinned = await pinLog(join(root, 'log'));
    const after = log.head;
    await compacting.then(compact);
    await pinned.copyTo(join(root, `copy-${round}`));
    pinned.close();
    const { log: copy } = await openLogStore(await openStore(join(root, `copy-${round}`)), options());
    // One write may have been under way.
    t.ok(before <= copy.head && copy.head <= after + 1, `${before} <= ${copy.head} <= ${after + 1}`);
    const blocks = await Promise.all(Array.from({ length: copy.head }, (_, i) => copy.readDecided(asHeight(i + 1))));
    t.notOk(blocks.includes(undefined));
    await copy.close();
  }
  isDone = true;
  await writing;
  t.ok(log.head > 4);
  await log.close();
});
