// Sectors that the disk cannot read, in every file of both engines. The file runs itself again on the mock disk.
// Suite: long, every Node.

import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import t, { type Test } from 'tap';
import { pinLog } from '../../cli/node/backup-log.ts';
import { native } from '../../crypto/native.ts';
import { SlotFile } from '../../keys/guard/slot-file.ts';
import { FILE_BYTES, slotOffsetOf } from '../../keys/guard/slots.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { readFileSpans } from '../../storage/body-file.ts';
import { withLogCopy } from '../../storage/convert.ts';
import { assertFilesIntact } from '../../storage/damage/preserve-files.ts';
import { openSalvage } from '../../storage/damage/salvage.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { openStoredFile, readStoredFile, readStoredFileSync, streamStoredFile } from '../../storage/stored-file.ts';
import { backends } from '../support/backends.ts';
import { harms } from '../support/chaos/damage-net.ts';
import { isOnMockDisk, lacksMockDisk, mountMockDisk, readFaults, SECTOR_BYTES } from '../support/chaos/mock-disk.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const sectorsOf = (path: string): number[] => [...Array(Math.ceil(statSync(path).size / SECTOR_BYTES)).keys()];
const positionOf = (path: string, sector: number): number => (sector * SECTOR_BYTES + 0.5) / statSync(path).size;

const withZeros = (bytes: Buffer, sector: number): Buffer =>
  Buffer.from(bytes).fill(0, sector * SECTOR_BYTES, Math.min(bytes.length, (sector + 1) * SECTOR_BYTES));

if (isOnMockDisk) {
  t.test('[DMG-17] every reader loses the bad sectors, and no other byte', testReaders);
  t.test('[DMG-17] [GRD-15] a bad sector of a sign-state never passes for a torn write', testSignState);
  for (const backend of backends) t.test(backend, (t) => testEngine(t, backend));
} else
  t.test('on the mock disk', { skip: lacksMockDisk() }, async (t) => {
    t.teardown(mountMockDisk());
    await t.spawn(process.execPath, [fileURLToPath(import.meta.url)], { timeout: 0 }, 'read errors');
  });

async function testReaders(t: Test): Promise<void> {
  const path = join(testdir(t), 'file');
  const sound = randomBytes(3.5 * SECTOR_BYTES);
  const span = { at: 100, bytes: 3 * SECTOR_BYTES };

  for (const fault of readFaults)
    for (let subset = 1; subset < 16; subset++) {
      writeFileSync(path, sound);
      const bad = sectorsOf(path).filter((sector) => subset & (1 << sector));
      for (const sector of bad) harms.unreadable(path, positionOf(path, sector), fault);

      const bytes = bad.reduce(withZeros, sound);
      const part = bytes.subarray(span.at, span.at + span.bytes);
      const file = (await openStoredFile(path))!;
      const whole = [await readStoredFile(path), readStoredFileSync(path)];
      const parts = [await file.read(span.at, span.bytes), (await readFileSpans(path, [span]))![0]!];
      await file.close();
      t.ok(
        whole.every((each) => bytes.equals(each.bytes) && each.unreadableSectors === bad.length) &&
          parts.every((each) => part.equals(each)) &&
          bytes.equals(await buffer(streamStoredFile(path))),
        `${JSON.stringify(fault)} in the sectors ${bad}`,
      );
    }

  await t.rejects(readStoredFile(`${path}.missing`), { code: 'ENOENT' });
  await t.rejects(readStoredFile(join(path, 'below')), { code: 'ENOTDIR' }, 'another error is no damage');
}

async function testSignState(t: Test): Promise<void> {
  const path = join(testdir(t), 'sign-state');
  const content = (fill: number) => Buffer.alloc(2 * SECTOR_BYTES, fill);
  await SlotFile.create(path, content(1));
  const { file } = (await SlotFile.open(path))!;
  await file.write(content(2));
  await file.close();
  const sound = readFileSync(path);

  const outcomes = new Set<unknown>();
  for (const sector of sectorsOf(path)) {
    writeFileSync(path, sound);
    harms.unreadable(path, positionOf(path, sector));
    const outcome = await SlotFile.open(path).then(
      (opened) => opened?.file.close().then(() => opened.content[0]),
      ({ code }) => code,
    );
    outcomes.add(outcome);
    if (sector === slotOffsetOf(2) / SECTOR_BYTES + 1) t.equal(outcome, 'guard-damaged', 'within the newest slot');
  }
  t.same(
    [...outcomes].sort(),
    [2, 'guard-damaged'],
    `a sector of the ${FILE_BYTES} bytes that no slot fills is harmless`,
  );
}

async function testEngine(t: Test, backend: Backend): Promise<void> {
  // The simulation takes time, so only the process on the mock disk loads it.
  const { chain, writeLog } = await import('../support/chaos/written-log.ts');
  const written = await writeLog(t, backend);
  const { root, whole, names, table, writeAhead, manifest, head, position, genesis, open, scrub, copy, rebuild } =
    written;
  const bodies = names.find((name) => name.startsWith('bodies-'))!;

  function copyWith(kind: 'unreadable' | 'zeros', name: string, sector: number): string {
    const path = join(copy(), name);
    if (kind === 'zeros') writeFileSync(path, withZeros(readFileSync(path), sector));
    else harms.unreadable(path, positionOf(path, sector));
    return join(root, 'copy');
  }

  async function listSavedBlocks(directory: string): Promise<number[]> {
    const salvage = await openSalvage(directory, chain);
    const heights: number[] = [];
    for (let height = 1; height <= head; height++) if (await salvage.readDecided(height)) heights.push(height);
    await salvage.close();
    return heights;
  }

  t.test('[DMG-17] [DMG-4] each sector costs what zeros cost, and no engine gets to read it', async (t) => {
    for (const name of [table, writeAhead, manifest, 'BACKEND'])
      for (const sector of sectorsOf(join(whole, name))) {
        const expected = await listSavedBlocks(copyWith('zeros', name, sector));
        const directory = copyWith('unreadable', name, sector);
        await t.rejects(assertFilesIntact(directory), { code: 'storage-damaged' }, `${name}, sector ${sector}`);
        t.same(await listSavedBlocks(directory), expected);
      }
  });

  t.test('[DMG-17] [DMG-6] a new log gets the blocks and promises that it gets with zeros', async (t) => {
    for (const name of [table, writeAhead, bodies, 'CURRENT', 'FORMAT']) {
      const sector = sectorsOf(join(whole, name)).length >> 2;
      const expected = await rebuild(copyWith('zeros', name, sector));
      t.same(await rebuild(copyWith('unreadable', name, sector)), expected, name);
      t.ok(expected.saved > 0, `${expected.saved} of ${head} blocks`);
    }
  });

  t.test('[DMG-17] [DMG-3] a bad sector in a file of bodies is a gap, and needs no new log', async (t) => {
    const directory = copy();
    const areGaps = new Set<boolean>();
    const log = await open(directory, { recentBytesMax: 0, onDamage: (_, isGap) => areGaps.add(isGap) });
    harms.unreadable(join(directory, bodies), 0);
    await scrub(log);
    t.match([log.damaged, [...areGaps]], [[{ from: 1 }], [true]]);
    t.ok(await log.readDecided(asHeight(log.damaged[0]!.to + 1)));
    await log.close();
  });

  t.test('[DMG-17] [DMG-12] a backup copies the other sectors, and a conversion refuses to lose one', async (t) => {
    const directory = copyWith('unreadable', table, 1);
    const pinned = await pinLog(directory);
    await pinned.copyTo(join(root, 'backup')).finally(() => pinned.close());
    t.ok(readFileSync(join(root, 'backup', table)).equals(withZeros(readFileSync(join(whole, table)), 1)));

    for (const name of [table, bodies]) {
      const before = readdirSync(copyWith('unreadable', name, 0));
      const options = { crypto: native, genesis, backend, floors: [position], parent: root };
      await t.rejects(
        withLogCopy(directory, options, async () => {}),
        { code: 'storage-damaged' },
      );
      t.same(readdirSync(directory), before, name);
    }
  });

  t.test('[DMG-4] the old files know of every readable block that a log lacks', async (t) => {
    const directory = copyWith('unreadable', table, 1);
    const salvage = await openSalvage(directory, chain);
    t.notOk(await salvage.isIndexOutdated());
    writeFileSync(join(directory, table), readFileSync(join(whole, table)));
    t.ok(await salvage.isIndexOutdated(), 'the read error has ended');

    const empty = await open(join(root, 'empty'));
    const full = await open(whole);
    t.ok(await salvage.hasBlockMissingIn(empty, []), 'above the head');
    t.ok(await salvage.hasBlockMissingIn(full, [{ from: head, to: head }]), 'in a gap');
    t.notOk(await salvage.hasBlockMissingIn(full, []), 'an undecided block that the log has is not missing');
    await Promise.all([empty.close(), full.close(), salvage.close()]);
  });
}
