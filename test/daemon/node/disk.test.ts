// [LOG-23] `retainMiB` on real files, with both engines: the oldest blocks go, by their true sizes.
// Suite: long.

import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { DiskWatch, pruneClosedLog, segmentBytesMaxOf } from '../../../daemon/node/disk.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import type { Backend } from '../../../storage/engine-location.ts';
import { directoryBytes } from '../../../storage/files.ts';
import { addChecksum, keys } from '../../../storage/layout.ts';
import { type LogOptions, type LogStore, openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { SEGMENTS_FOLDER } from '../../../storage/segments/folder.ts';
import { backends } from '../../support/backends.ts';
import { eventually } from '../../support/eventually.ts';
import { block, chainId, checkpoint, digestsOf, options } from '../../support/storage-compliance.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const MIB = 2 ** 20;
const retainMiB = 2;
const logger = { warn: () => {}, info: () => {} };
/** Each part has about 1.5 MiB. */
const LARGE = { count: 60, bytes: 25_000 };
const SMALL = { count: 1_500, bytes: 600 };

async function appendBlocks(log: LogStore, ...parts: readonly (typeof LARGE)[]): Promise<void> {
  let parent = (await log.readDecided(log.head))?.hash ?? asHash(new Uint8Array(32));
  for (const { count, bytes } of parts) {
    const records = Array.from({ length: count }, (_, i) => {
      const next = block(log.head + 1 + i, parent, { bytes, bundleCount: 1 });
      const { height, hash } = next;
      parent = hash;
      const certificate = new Uint8Array(64);
      return [next, { type: 'decided', height, hash, certificate, bundles: digestsOf(height, 1) } as const];
    });
    // Small writes keep the bodies in the engine, as at a member that keeps up.
    while (records.length > 0) await log.write(records.splice(0, Math.ceil(500_000 / bytes)).flat());
    await log.write([checkpoint(log.head)]);
  }
}

function createNode(t: Test, backend: Backend) {
  const dataDir = testdir(t);
  const logDir = join(dataDir, 'log');
  const config = { dataDir, logDir, recorderDir: join(dataDir, 'recorder'), retainMiB, diskReserveMiB: 0 };

  const open = async (more: Partial<LogOptions> = {}) => {
    const kv = await openStore(logDir, { backend });
    const { log } = await openLogStore(kv, options({ segmentBytes: segmentBytesMaxOf(config), ...more }));
    return { kv, log };
  };

  /** Runs the watch until it has measured the log, and has applied the result. */
  const applyLimit = async (log: LogStore, more: Partial<typeof config> = {}) => {
    const prunings = t.capture(log, 'prune', log.prune);
    const meter = { gauge: () => {} };
    const watch = await DiskWatch.open({ config: { ...config, ...more }, log, recorder: null, meter, logger });
    await eventually('the log is pruned', () => prunings.calls.length > 0);
    await watch.close();
    prunings.restore();
    await log.prune();
  };

  const segmentMiB = async () => (await directoryBytes(join(logDir, SEGMENTS_FOLDER))) / MIB;
  return { config, open, applyLimit, segmentMiB };
}

for (const [order, parts] of Object.entries({ first: [LARGE, SMALL], last: [SMALL, LARGE] }))
  t.test(`with the large blocks ${order}, the log keeps its limit, less at most a segment`, async (t) => {
    const { open, applyLimit, segmentMiB } = createNode(t, backends[0]!);
    const { log } = await open();
    await appendBlocks(log, ...parts);
    await log.seal();
    await applyLimit(log);

    // Up to one more segment's worth of blocks is still in the engine.
    const kept = await segmentMiB();
    t.ok(kept <= retainMiB && kept > 0.7 * retainMiB, `${kept} MiB`);

    const { lowest } = log;
    await appendBlocks(log, { count: 100, bytes: 1 });
    await log.prune();
    t.equal(log.lowest, lowest, 'tiny new blocks do not push out as many old ones');
    await log.close();
  });

t.test('space that a compaction will free costs no segment, unless the node cannot start without it', async (t) => {
  const { config, open, applyLimit } = createNode(t, backends[0]!);
  const { kv, log } = await open();
  await appendBlocks(log, LARGE);
  await log.seal();

  const key = keys.chunk(9, 1);
  await kv.write([{ type: 'put', key, value: new Uint8Array(3 * MIB) }]);
  await kv.write([{ type: 'del', key }]);
  await applyLimit(log);
  t.same([log.lowest, (await log.sizeBytes()) > 1.5 * retainMiB * MIB], [1, true]);
  await log.close();

  t.notOk(await pruneClosedLog(config, 0, logger), '[SEG-6] nor in a closed log');
  t.ok(await pruneClosedLog(config, 1, logger));
  const again = await open();
  t.equal(again.log.lowest, 12, 'one segment gives the missing byte');
  await again.log.close();
});

for (const backend of backends)
  t.test(`${backend}: a log of 0.4 without room to migrate is pruned in its engine`, async (t) => {
    const { open, applyLimit } = createNode(t, backend);
    const old = await open({ keepsSegments: true });
    await appendBlocks(old.log, LARGE, SMALL, SMALL, SMALL);
    await old.kv.write([
      { type: 'put', key: keys.meta, value: addChecksum(keys.meta, Uint8Array.of(0, 0, 0, 7), chainId).value },
    ]);
    await old.log.close();

    const { kv, log } = await open();
    t.capture(kv.segments!, 'measureVolume', async () => ({ total: 20 * MIB, free: MIB }));
    await t.rejects(log.seal(), { code: 'storage-no-room' });
    await applyLimit(log);

    // The journal comes on top of the limit, and these large writes make it large.
    await eventually('the space is freed', async () => (await log.sizeBytes()) < 1.5 * retainMiB * MIB);
    const blockBytes = (retainMiB * MIB) / (log.head - log.lowest + 1);
    t.ok(blockBytes > 1_200 && blockBytes < 1_400, `each block counts ${blockBytes} bytes, with its keys and index`);
    t.same(log.sealed, []);
    await log.close();
  });

t.test(
  'the chain, the application and a state transfer come first; the transfer only while there is room',
  async (t) => {
    const { open, applyLimit } = createNode(t, backends[0]!);
    const { log } = await open({ now: () => 0 });
    await appendBlocks(log, LARGE);
    log.pin(1, asHeight(60));
    await appendBlocks(log, LARGE, LARGE, LARGE);
    await log.seal();

    const lowestAfter = async (diskReserveMiB = 0) => applyLimit(log, { diskReserveMiB }).then(() => log.lowest);
    log.retainAtLeast(220);
    t.equal(await lowestAfter(), 20);
    log.retainAtLeast(0);
    log.retainFrom(40);
    t.equal(await lowestAfter(), 40);
    log.retainFrom(Number.POSITIVE_INFINITY);
    t.equal(await lowestAfter(), 60);
    t.ok((await lowestAfter(2 ** 32)) > 150);
    await log.close();
  },
);

t.test('a transfer gives way if the volume of the log is nearly full, whatever the reserve of the node', async (t) => {
  const { config, open, applyLimit } = createNode(t, backends[0]!);
  const { log } = await open({ now: () => 0 });
  await appendBlocks(log, LARGE);
  log.pin('a faulty reader', asHeight(60));
  await appendBlocks(log, LARGE, LARGE, LARGE);
  await log.seal();

  // The folder of the log is a link to another volume. A real one would need root rights.
  const { statfs } = fs;
  const measure = async (path: string) => ({ ...(await statfs(path)), ...(path === config.logDir && { bavail: 1 }) });
  const { restore } = t.capture(fs, 'statfs', measure);
  syncBuiltinESMExports();
  await applyLimit(log);
  restore();
  syncBuiltinESMExports();

  t.ok(log.lowest > 150, `the lowest block is ${log.lowest}`);
  await log.close();
});
