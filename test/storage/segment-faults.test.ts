// Segments under a kill, a power cut or a full disk at every step, and with damaged or hostile files.
// Suite: long.

import { ok } from 'node:assert';
import { cpSync, promises, readdirSync, readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { constants } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { crc32 } from '../../crypto/crc32.ts';
import { BundleSearch } from '../../daemon/gateway/bundle-search.ts';
import { Random } from '../../lab/sim/random.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { gapAt, isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { StorageError } from '../../storage/errors.ts';
import { addChecksum, encodeHeight, encodeSealed, keys } from '../../storage/layout.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { SegmentCatalog } from '../../storage/segments/catalog.ts';
import { decodeFooter, encodeHead, FOOTER_BYTES, TrailerBuilder } from '../../storage/segments/format.ts';
import { parseFileNames } from '../../storage/segments/names.ts';
import { pruneOffline } from '../../storage/segments/offline-pruning.ts';
import { backends } from '../support/backends.ts';
import { harms } from '../support/chaos/damage-net.ts';
import { LOSSES, MemoryVolume } from '../support/memory-segments.ts';
import {
  assertWhole,
  blocks,
  createOldVolume,
  createVolume,
  HEAD,
  heal,
  openLog,
  peerBlocks,
  scrub,
  writeChain,
} from '../support/sealed-log.ts';
import { chain, chainId, chunk, digestsOf, keysIn, reset, sha256 } from '../support/storage-compliance.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const sealed = await createVolume();
const name = sealed.segmentNames[1]!;
const file = parseFileNames([name])[0]!;
const original = Buffer.from(sealed.files.get(name)!.content);
const { recordsBytes } = decodeFooter(original.subarray(-FOOTER_BYTES), original.length)!;

/** Damage in a segment must never ask for a new engine. */
const healing = { onDamage: (error: StorageError, isGap: boolean) => ok(isGap, error) };

const flipAt = (at: number) => (bytes: Buffer) => bytes.fill(bytes[at]! ^ 4, at, at + 1);

function damagedVolume(change: (bytes: Buffer) => Uint8Array): MemoryVolume {
  const volume = sealed.afterCrash();
  volume.damage(name, change);
  return volume;
}

interface Chore {
  readonly before: MemoryVolume;
  readonly run: (log: LogStore, volume: MemoryVolume) => Promise<unknown>;
  /** The blocks that the chore may delete, and those that are damaged before it begins. */
  readonly prunedMax?: number;
  readonly lostMax?: number;
}

const chores: Record<string, Chore> = {
  '[SEG-2] [SEG-7] migrating and sealing': { before: await createOldVolume(), run: (log) => log.seal() },
  '[LOG-8] pruning': {
    before: sealed,
    prunedMax: 99,
    run(log) {
      log.pruneBelow(100);
      return log.prune();
    },
  },
  '[SEG-6] pruning a closed log': {
    before: sealed,
    prunedMax: parseFileNames(sealed.segmentNames).at(-2)!.to,
    async run(log, volume) {
      await log.close();
      await pruneOffline(volume.folder, 30_000);
      await (await openLog(volume.open())).seal();
    },
  },
  '[SEG-3] healing a bit': { before: damagedVolume(flipAt(5_000)), run: heal, lostMax: 2 },
  '[SEG-3] healing a trailer': { before: damagedVolume(flipAt(original.length - 9)), run: heal },
  '[SEG-3] healing an empty file': {
    before: damagedVolume(() => Buffer.alloc(0)),
    run: heal,
    lostMax: file.to - file.from + 1,
  },
};

/** Throws unless a restart has lost nothing, and can finish the work. */
async function assertResumes(volume: MemoryVolume, { prunedMax = 0, lostMax = 0 }: Chore): Promise<void> {
  const log = await openLog(volume.open(), healing);
  ok((await heal(log)) <= lostMax, 'no further block is lost');
  ok(log.lowest <= prunedMax + 1, 'no further block is pruned');
  await assertWhole(log, log.lowest);

  ok((await keysIn(volume.engine, 'decided')) === (await keysIn(sealed.engine, 'decided')), 'the engine is small');
  const leftovers = [...volume.files.keys()].filter((each) => !/segment|prunable/.test(each));
  ok(leftovers.length === 0, `${leftovers} is left`);
  await log.close();
}

for (const [title, chore] of Object.entries(chores))
  t.test(`${title}: a kill, a power cut or a full disk at every step loses nothing`, async (t) => {
    const volume = chore.before.afterCrash();
    const crashes: [string, MemoryVolume][] = [];
    const crashAt = (step: string) => {
      for (const loss of LOSSES) crashes.push([`before "${step}", a crash loses ${loss}`, volume.afterCrash(loss)]);
    };
    volume.beforeChange = crashAt;
    await chore.run(await openLog(volume.open(), healing), volume);
    const steps = crashes.length / LOSSES.length;
    crashAt('the next chore');
    t.ok(steps >= 4, `${steps} steps`);

    for (let fullAt = 0; fullAt < steps; fullAt++) {
      const full = chore.before.afterCrash();
      let step = 0;
      full.beforeChange = (what) => {
        if (step++ >= fullAt && !what.startsWith('remove')) throw new Error('no space left on device');
      };
      await chore.run(await openLog(full.open(), healing), full).catch((error) => ok(/no space/.test(error), error));
      crashes.push([`the disk is full from step ${fullAt} on`, full.afterCrash('content and names')]);
    }

    for (const [what, crashed] of crashes) await t.resolves(assertResumes(crashed, chore), what);
  });

t.test('[SEG-2] a segment that cannot be written, or reads back wrong, leaves the log working', async (t) => {
  for (const fault of ['full', 'flipped']) {
    const volume = await createOldVolume();
    volume.beforeChange = (step) => {
      if (step !== 'sync the file') return;
      if (fault === 'full') throw new Error('no space left on device');
      volume.damage('draft', flipAt(3_000));
    };
    const log = await openLog(volume.open());
    await t.rejects(log.seal(), { code: 'storage-write-failed' }, fault);
    t.equal(volume.files.size, 0);
    await writeChain(log);
    await assertWhole(log);
  }
});

t.test('[SEG-1] [SEG-4] a flipped bit anywhere is noticed, hides no bundle, and costs at most its block', async (t) => {
  const random = new Random(1);
  const sample = (count: number, from: number, to: number) =>
    Array.from({ length: count }, () => random.between(from, to - 1));
  const places = [
    0,
    ...sample(40, 0, recordsBytes),
    ...sample(30, recordsBytes, original.length),
    ...sample(15, original.length - 124, original.length),
  ];

  for (const at of places) {
    const volume = damagedVolume(flipAt(at));
    await t.rejects(scrub(await openLog(volume.afterCrash().open())), {
      code: 'storage-damaged',
      fields: { file: name },
    });

    const log = await openLog(volume.open(), healing);
    for (let height = file.from; height <= file.to; height++)
      ok(
        (await log.findBundle(digestsOf(height)[0]!)) === height || isBlockMissing(log, height),
        `bundle of ${height}`,
      );
    // A damaged certificate also takes the proof of the block below.
    t.ok((await heal(log)) <= (at < recordsBytes ? 2 : 0), `byte ${at}`);
    t.ok(original.equals(volume.files.get(name)!.content) && !log.hasDamagedSegments);
  }
});

/** Returns a well-formed segment with other blocks at the same heights. */
function forgeSegment(): Buffer {
  const builder = new TrailerBuilder();
  const forged = chain(file.to - file.from + 1, { from: file.from, parent: blocks[file.from - 2]!.hash, salt: 1 });
  const parts = forged.flatMap(({ bytes: { header, body } }) => {
    const none = new Uint8Array(0);
    const head = {
      header,
      certificate: body,
      digests: none,
      frontier: none,
      bodyBytes: body.length,
      bodyCrc: crc32(body),
    };
    builder.addRecord(encodeHead(head), head);
    return [encodeHead(head), body];
  });
  return Buffer.concat([...parts, builder.build(chainId, file.from).trailer]);
}

/** Sets one field of the footer to its maximum, under a checksum that fits. */
const hugeFooterField = (offset: number) => (bytes: Buffer) => {
  const footer = bytes.subarray(-FOOTER_BYTES).fill(0xff, offset, offset + 4);
  footer.writeUInt32BE(crc32(footer.subarray(0, -4)), FOOTER_BYTES - 4);
  return bytes;
};

t.test('[SEG-1] a hostile or truncated file gets a clear error, and is healed', async (t) => {
  const changes: Record<string, (bytes: Buffer) => Uint8Array> = {
    'half of it': (bytes) => bytes.subarray(0, bytes.length >> 1),
    'one byte less': (bytes) => bytes.subarray(0, -1),
    'twice itself': (bytes) => Buffer.concat([bytes, bytes]),
    'huge lengths': (bytes) => bytes.fill(0xff),
    zeros: (bytes) => bytes.fill(0),
    'its neighbour': () => sealed.files.get(sealed.segmentNames[0]!)!.content,
    'another history': forgeSegment,
    ...Object.fromEntries([16, 48, 56, 60, 64].map((offset) => [`footer at ${offset}`, hugeFooterField(offset)])),
  };

  for (const [what, change] of Object.entries(changes)) {
    const expected = { code: 'storage-damaged', fields: { kind: 'segment', file: name } };
    await t.rejects(scrub(await openLog(damagedVolume(change).open())), expected, what);

    const volume = damagedVolume(change);
    await heal(await openLog(volume.open(), healing));
    const healed = await openLog(volume.afterCrash().open());
    await scrub(healed);
    await assertWhole(healed);
  }
});

t.test('[SEG-5] a start notices a missing file, also the oldest or the newest', async (t) => {
  for (const lost of sealed.segmentNames) {
    const volume = sealed.afterCrash();
    volume.files.delete(lost);
    const log = await openLog(volume.open(), healing);
    t.same(log.damaged, parseFileNames([lost]));
    await heal(log);
    await assertWhole(log);
  }
});

t.test('[SEG-3] a restart remembers the damaged file, and healing says how much room it lacks', async (t) => {
  const first = damagedVolume(flipAt(100));
  t.equal(await (await openLog(first.open(), healing)).readDecided(asHeight(file.from)), undefined);

  const volume = first.afterCrash();
  const log = await openLog(volume.open(), healing);
  for await (const _ of log.scrubEngine());
  t.same(log.damaged, [{ from: file.from, to: file.from }]);

  volume.freeBytes = 0;
  await t.rejects(heal(log), { code: 'storage-no-room', fields: { task: 'healing a segment' } });
  await assertWhole(log);
  t.ok(log.hasDamagedSegments);
});

for (const backend of backends)
  t.test(`[SEG-3] ${backend}: real files are damaged under the open log, and healed`, async (t) => {
    const root = testdir(t);
    const whole = await openLog(await openStore(join(root, 'whole'), { backend }));
    await writeChain(whole);
    await whole.seal();
    await whole.close();

    for (const [how, harm] of Object.entries(harms)) {
      cpSync(join(root, 'whole'), join(root, how), { recursive: true });
      const log = await openLog(await openStore(join(root, how)), healing);
      await assertWhole(log);
      harm(join(root, how, 'segments', name), 0.5);
      t.ok((await heal(log)) > 0, how);
      await log.close();

      const again = await openLog(await openStore(join(root, how)), { floor: log.position });
      await assertWhole(again);
      await again.close();
      t.same(readdirSync(join(root, how, 'segments')), readdirSync(join(root, 'whole', 'segments')));
      t.ok(original.equals(readFileSync(join(root, how, 'segments', name))));
    }
  });

t.test('[SEG-4] a search does not claim a damaged block that was healed meanwhile', async (t) => {
  const volume = await createVolume({ segmentBytes: 1_000 });
  const { from: height } = parseFileNames(volume.segmentNames).at(-1)!;
  volume.damage(volume.segmentNames.at(-1)!, flipAt(100));

  // The repair comes during the only step of a short search, or during the last step of a long one.
  for (const slowName of [volume.segmentNames.at(-5)!, volume.segmentNames[0]!]) {
    const kv = volume.afterCrash().open();
    const log = await openLog(kv, healing);
    const { open } = kv.segments!;
    let reads = 0;
    kv.segments!.open = async (each) => {
      const opened = (await open(each))!;
      const read: typeof opened.read = async (at, bytes) => {
        if (each === slowName && reads++ === 0) await log.fill(peerBlocks(height, height));
        return opened.read(at, bytes);
      };
      return { ...opened, read };
    };

    const heights = { ...parseFileNames([slowName])[0]!, to: HEAD };
    const result = await new BundleSearch(log).findHeight(digestsOf(height)[0]!, {
      heights: [heights],
      direction: 'down',
    });
    t.same(log.gaps, []);
    t.ok(result.height === height || gapAt(result.searched, height) === undefined, slowName);
  }
});

t.test("[SEG-4] a forged entry in the engine's index hides no sealed bundle", async (t) => {
  const digest = digestsOf(7)[0]!;
  const findWithEntry = async (height: number) => {
    const volume = sealed.afterCrash();
    volume.engine.set(keys.bundle(digest), addChecksum(keys.bundle(digest), encodeHeight(height)).value);
    return (await openLog(volume.open())).findBundle(digest);
  };

  for (const height of [0, 90, HEAD + 9]) t.equal(await findWithEntry(height), 7);
  await t.rejects(findWithEntry(HEAD), { code: 'storage-damaged' });
});

t.test('[SEG-4] a lost index entry hides no bundle, before, during or after a migration', async (t) => {
  const volume = await createOldVolume();
  const log = await openLog(volume.open());
  for (let height = 1; height <= HEAD; height++) volume.engine.set(keys.bundle(digestsOf(height)[1]!), undefined);
  const search = new BundleSearch(log);
  const findHidden = async () => {
    const hidden: number[] = [];
    for (let height = 1; height <= HEAD; height++)
      if (
        (await search.findHeight(digestsOf(height)[1]!, { heights: [{ from: 1, to: HEAD }], direction: 'down' }))
          .height !== height
      )
        hidden.push(height);
    return hidden;
  };

  t.same([await findHidden(), log.sealed], [[], []]);
  const [hidden] = await Promise.all([findHidden(), log.seal()]);
  t.same([hidden, await findHidden(), log.sealed.length], [[], [], 1]);
});

t.test('[SEG-2] a forged record cannot make the sealer delete blocks that no file has', async (t) => {
  const heights = [{ from: 1, to: parseFileNames(sealed.segmentNames).at(-1)!.to }];
  for (const record of [
    { heights, undeleted: [{ from: HEAD, to: 2 ** 50 }] },
    { heights: [...heights, ...heights], undeleted: [] },
  ]) {
    const { engine } = sealed.afterCrash();
    engine.set(keys.sealed, addChecksum(keys.sealed, encodeSealed(record)).value);
    for await (const { key } of engine.range({ gte: keys.start('journal'), lt: keys.end('journal') }))
      engine.set(key, undefined);

    await t.rejects(openLog(engine), { code: 'storage-damaged', fields: { kind: 'sealed' } });
  }
});

t.test('[SEG-3] a file that the disk cannot open is healed', async (t) => {
  const directory = testdir(t);
  const first = await openLog(await openStore(directory));
  await writeChain(first);
  await first.seal();
  await first.close();

  const path = join(directory, 'segments', name);
  const { open } = promises;
  const openOrFail: typeof open = async (each, ...rest) => {
    if (each !== path) return open(each, ...rest);
    throw Object.assign(new Error('EIO: i/o error, open'), { code: 'EIO', errno: -constants.errno.EIO });
  };
  const useOpen = (replacement: typeof open) => {
    promises.open = replacement;
    syncBuiltinESMExports();
  };

  const log = await openLog(await openStore(directory), healing);
  t.teardown(() => log.close());
  useOpen(openOrFail);
  await scrub(log).finally(() => useOpen(open));
  t.same(log.damaged, [file]);
  await heal(log);
  await assertWhole(log);
});

t.test('[SEG-3] a file that cannot be replaced does not stop the sealing of new blocks', async (t) => {
  const volume = new MemoryVolume();
  const log = await openLog(volume.open(), healing);
  await writeChain(log, 100);
  await log.seal();

  const { rename } = volume.folder;
  volume.folder.rename = (from, to) => (to === name ? Promise.reject(new Error('i/o error')) : rename(from, to));
  volume.damage(name, flipAt(5_000));
  await t.rejects(heal(log), { code: 'storage-write-failed' });

  await writeChain(log);
  await t.rejects(log.seal(), { code: 'storage-write-failed' });
  t.same(volume.segmentNames, sealed.segmentNames);
  await assertWhole(log);
});

t.test('[SEG-6] after a kill or a full disk at any step, the volume can still be freed', async (t) => {
  const volume = sealed.afterCrash();
  const crashes: [string, MemoryVolume][] = [];
  const log = await openLog(volume.open());
  volume.beforeChange = (step) => crashes.push([step, volume.afterCrash()]);
  log.retainFrom(file.from);
  await log.prune();
  await log.close();
  await pruneOffline(volume.folder, 0);

  for (const [step, crashed] of crashes) {
    await pruneOffline(crashed.folder, 0);
    const kept = [...crashed.files.values()].filter(({ content }) => content.length > 0);
    t.ok(kept.length < sealed.segmentNames.length, `before "${step}"`);
  }
});

t.test('[SEG-3] a file that is found damaged while it is pruned does not stay damaged', async (t) => {
  const { folder } = sealed.afterCrash();
  const catalog = new SegmentCatalog(folder, await folder.list(), { sha256, chainId });
  const oldest = catalog.files[0]!;

  await Promise.all([catalog.remove(oldest), catalog.markDamaged(oldest)]);
  await catalog.markDamaged(oldest);
  t.equal(catalog.damaged.size, 0);
});

t.test('[SEG-3] [LOG-18] a peer that skips the first block of a gap cannot destroy inclusion proofs', async (t) => {
  // A proof can do without one frontier, so this file must be long enough to lose several.
  const long = chain(700).map((block) => ({
    ...block,
    certificate: block.height % 2 === 0 ? block.hash : null,
    bundles: digestsOf(block.height),
  }));
  const head = long.at(-1)!;
  const volume = new MemoryVolume();
  const log = await openLog(volume.open(), { ...healing, segmentBytes: 260_000 });
  await log.write([chunk(head.height, 0), reset(head)]);
  await log.fill(long);
  await log.seal();

  const readProofs = (from: LogStore) =>
    Promise.all([1, 300, 500].map((height) => from.readInclusionProof(asHeight(height), head.height)));
  const proofs = await readProofs(log);
  t.notOk(proofs.includes(undefined));

  volume.damage(volume.segmentNames[0]!, (bytes) => bytes.subarray(0, bytes.indexOf(long[19]!.bytes.header)));
  await scrub(log);
  t.match(log.gaps, [{ from: 19 }], 'block 19 has lost only its proof');

  for (let from = 20; log.gaps.length > 0; from += 128)
    ok((await log.fill(long.slice(from - 1, from + 128))) === 'stored');
  await log.seal();

  const healed = await readProofs(await openLog(volume.afterCrash().open()));
  for (const [i, proof] of proofs.entries()) t.same(healed[i]?.path.map(toHex), proof?.path.map(toHex));
});
