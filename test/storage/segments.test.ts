// Old blocks in segment files: sealing, reading, pruning and migrating. segment-faults.test.ts has crashes and damage.

import t from 'tap';
import { ascii } from '../../crypto/bytes.ts';
import { ALL_HEIGHTS, BundleSearch } from '../../daemon/gateway/bundle-search.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { keys } from '../../storage/layout.ts';
import { parseFileNames } from '../../storage/segments/names.ts';
import { pruneOffline } from '../../storage/segments/offline-pruning.ts';
import { RECENT_CHECKPOINTS } from '../../storage/state.ts';
import { eventually } from '../support/eventually.ts';
import { MemoryVolume } from '../support/memory-segments.ts';
import {
  assertWhole,
  blocks,
  createOldVolume,
  createVolume,
  frontierRecord,
  HEAD,
  heal,
  openLog,
  peerBlocks,
  scrub,
  writeChain,
} from '../support/sealed-log.ts';
import { checkpoint, chunk, digestsOf, keysIn, reset } from '../support/storage-compliance.ts';

const sealed = await createVolume();
const files = parseFileNames(sealed.segmentNames);
const sealedTo = files.at(-1)!.to;

t.test('[SEG-2] old blocks leave the engine, and every read still finds them', async (t) => {
  const volume = sealed.afterCrash();
  const log = await openLog(volume.open());
  t.same(volume.opened, [], 'a start opens no segment');
  t.ok(files.length >= 4 && files.every(({ to }) => to % 2 === 0), 'each file ends at a certified block');

  await assertWhole(log);
  await scrub(log);
  t.same([...(await log.readBlock(asHeight(7), blocks[6]!.hash))!.body], [...blocks[6]!.bytes.body]);
  t.equal(await log.readBlock(asHeight(7), blocks[7]!.hash), undefined);
  t.equal((await log.readTile({ level: 0, index: 0, width: HEAD })).length, HEAD);

  const recent = HEAD - sealedTo;
  for (const [name, count] of [
    ['decided', recent],
    ['bundle', 3 * recent],
    ['body', recent + 1],
    ['header', recent + 1],
  ] as const)
    t.equal(await keysIn(volume.engine, name), count, name);
  t.ok((await keysIn(volume.engine, 'checkpoint')) <= recent / 10 + 2);
  t.ok((await keysIn(volume.engine, 'tree')) <= 2);

  await log.close();
  t.equal(volume.openFiles, 0);
});

t.test('[SEG-2] a read that has chosen the engine still finds its block there', async (t) => {
  const volume = await createVolume({ keepsSegments: true });
  const kv = volume.open();
  const log = await openLog(kv);

  const { get } = kv;
  const gate = new Promise<void>(
    (resolve) => void eventually('a segment', () => log.sealed.length > 0).then(() => resolve()),
  );
  kv.get = (key) => gate.then(() => get(key));
  const search = log.findBundle(digestsOf(3)[0]!);
  await log.seal();
  t.equal(await search, 3);
});

t.test('[SEG-4] a search reads only the segments of its heights, in steps, with few open files', async (t) => {
  const volume = await createVolume({ segmentBytes: 1_000 });
  const search = new BundleSearch(await openLog(volume.open()));
  const absent = digestsOf(999)[0]!;

  t.equal((await search.findHeight(absent, { heights: [{ from: 101, to: 104 }], direction: 'up' })).height, undefined);
  t.ok(volume.opened.length <= 2);

  for (const direction of ['up', 'down'] as const)
    for (let height = 1; height <= HEAD; height += 11)
      t.equal((await search.findHeight(digestsOf(height)[1]!, { heights: [ALL_HEIGHTS], direction })).height, height);
  t.ok(volume.segmentNames.length > 40 && volume.openFiles <= 9);
  t.equal(search.newestHeights(2).from, parseFileNames(volume.segmentNames).at(-2)!.from);
});

t.test('[LOG-8] pruning unlinks whole files, and the lowest block keeps its proofs', async (t) => {
  const volume = sealed.afterCrash();
  const log = await openLog(volume.open());
  for (const lowest of [files[1]!.from, files[2]!.from + 3, sealedTo + 1]) {
    log.pruneBelow(lowest);
    await log.prune();
    t.equal(log.lowest, lowest);
    t.same(
      parseFileNames(volume.segmentNames),
      files.filter(({ to }) => to >= lowest),
    );
    t.equal(await log.findBundle(digestsOf(lowest - 1)[0]!), undefined);
    await assertWhole(await openLog(volume.afterCrash().open()), lowest);
  }
});

t.test('[LOG-8] without stable checkpoints the engine stays small, and a node that is behind prunes', async (t) => {
  const volume = new MemoryVolume();
  const log = await openLog(volume.open(), { retainBlocks: 30 });
  await writeChain(log, HEAD, false);
  await log.seal();
  await log.prune();
  t.match([log.lowest, volume.segmentNames.length], [1, files.length]);
  t.equal(await keysIn(volume.engine, 'chunk'), RECENT_CHECKPOINTS);

  await log.write([checkpoint(20)]);
  t.equal(await log.readCheckpoint(), undefined, 'a checkpoint without its state does not become stable');

  log.setCatchingUp(true);
  log.retainAtLeast(50);
  await log.prune();
  t.equal(log.lowest, HEAD - 50);
  await assertWhole(await openLog(volume.afterCrash().open()), HEAD - 50);
});

t.test('[SEG-6] a closed log is pruned only as far as the chain and the application allow', async (t) => {
  for (const hold of ['chain', 'application'] as const) {
    const volume = sealed.afterCrash();
    const log = await openLog(volume.open());
    if (hold === 'chain') log.retainAtLeast(HEAD - files[2]!.to);
    else log.retainFrom(files[2]!.to);
    await log.prune();
    await log.close();

    t.equal(await pruneOffline(volume.folder, Infinity), 0);
    t.equal(await pruneOffline(volume.folder, 0), 2, hold);
    const again = await openLog(volume.open());
    t.equal(again.lowest, files[2]!.from);
    await assertWhole(again, again.lowest);
  }
});

t.test('[SEG-2] a gap is sealed when it is filled, also from the top down', async (t) => {
  const volume = new MemoryVolume();
  const log = await openLog(volume.open());
  await writeChain(log, 10);
  await log.write([chunk(140, 0), frontierRecord(140), reset(blocks[139]!)]);
  await writeChain(log);
  await log.fill(peerBlocks(60, 140));
  await log.seal();
  t.equal(log.sealed[0]?.from, 60);

  await heal(log);
  t.match(log.sealed, { length: 1, 0: { from: 1 } });
  await assertWhole(await openLog(volume.afterCrash().open()));
});

t.test('[SEG-3] a late certificate replaces its file, and a known one changes nothing', async (t) => {
  const volume = sealed.afterCrash();
  const log = await openLog(volume.open());
  await log.fill(peerBlocks(5, 6));
  t.same(log.sealed, [{ from: 1, to: sealedTo }]);

  await log.fill([{ ...peerBlocks(5, 5)[0]!, certificate: ascii('late') }]);
  await log.seal();
  t.equal(volume.engine.read(keys.decided(5)), undefined);
  t.equal(Buffer.from((await log.readDecided(asHeight(5)))!.certificate!).toString(), 'late');
  await assertWhole(log);
});

t.test('[SEG-5] a new engine takes the files over without reading them', async (t) => {
  const volume = new MemoryVolume();
  volume.files = sealed.afterCrash().files;
  const log = await openLog(volume.open());
  await log.write([chunk(HEAD, 0), frontierRecord(HEAD), reset(blocks[HEAD - 1]!)]);
  await writeChain(log);

  await log.adoptSegments(1);
  t.same([log.gaps, volume.opened], [[{ from: sealedTo + 1, to: HEAD }], []]);
  await heal(log);
  await assertWhole(log);
});

t.test('[SEG-7] an old log keeps its format until the volume has room for the migration', async (t) => {
  const volume = await createOldVolume();
  const formatOf = () => volume.engine.read(keys.meta)![3];
  const log = await openLog(volume.open());

  volume.freeBytes = 1 << 20;
  await t.rejects(log.seal(), { code: 'storage-no-room', fields: { neededMiB: 10, freeMiB: 1 } });
  t.match([formatOf(), volume.files.size, log.sealingProblem?.code], [7, 0, 'storage-no-room']);

  volume.freeBytes = 10 << 20;
  await log.prune();
  await eventually('the background has sealed the old blocks', () => log.sealed[0]?.to === sealedTo);
  t.same([formatOf(), log.sealingProblem], [8, null]);
  await assertWhole(log);
});

t.test('[SEG-5] the new engine of a pruned log has no gap in its oldest file, and can heal that file', async (t) => {
  const lowest = files[2]!.from + 3;
  const volume = new MemoryVolume();
  volume.files = sealed.afterCrash().files;
  for (const name of volume.segmentNames.slice(0, 2)) volume.files.delete(name);

  const log = await openLog(volume.open(), { onDamage: () => {} });
  await log.write([chunk(HEAD, 0), frontierRecord(HEAD), reset(blocks[HEAD - 1]!)]);
  await writeChain(log);
  await log.adoptSegments(lowest);
  await log.fill(peerBlocks(sealedTo + 1, HEAD));

  volume.damage(volume.segmentNames[0]!, (bytes) => bytes.subarray(0, -1));
  await scrub(log);
  await log.seal();
  t.same([log.gaps, log.hasDamagedSegments], [[], false]);
  await assertWhole(await openLog(volume.afterCrash().open()), lowest);
});

t.test('[SHARE-1] a request for a sealed height with a wrong hash reads no body', async (t) => {
  const kv = sealed.afterCrash().open();
  const { open } = kv.segments!;
  const reads: Uint8Array[] = [];
  kv.segments!.open = async (name) => {
    const file = (await open(name))!;
    const read: typeof file.read = async (at, bytes) => {
      const content = await file.read(at, bytes);
      reads.push(content);
      return content;
    };
    return { ...file, read };
  };

  const log = await openLog(kv);
  const { height, hash, bytes } = blocks[6]!;
  const hasReadBody = () => Buffer.concat(reads).includes(Buffer.from(bytes.body));
  t.equal(await log.readBlock(height, blocks[7]!.hash), undefined);
  t.notOk(hasReadBody());

  await log.readBlock(height, hash);
  t.ok(hasReadBody());
});
