// Damage to the real files of both engines: what the scrubber finds, and what a new log gets from them.
// Suite: long, every Node.

import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { Random } from '../../lab/sim/random.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import { checkBlocks } from '../../storage/damage/check-records.ts';
import {
  isWriteAhead,
  parseBatchRecords,
  parseLogUnits,
  parseTableRecords,
  parseTableUnits,
} from '../../storage/damage/engine-files.ts';
import { checkAndHardLinkFiles } from '../../storage/damage/preserve-files.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { openStore } from '../../storage/open.ts';
import { RecentBlocks } from '../../storage/recent.ts';
import { backends } from '../support/backends.ts';
import { harms } from '../support/chaos/damage-net.ts';
import { chain, writeLog } from '../support/chaos/written-log.ts';

t.setTimeout(0);

for (const backend of backends) t.test(backend, (t) => testDamage(t, backend));

async function testDamage(t: Test, backend: Backend): Promise<void> {
  const { root, whole, names, table, writeAhead, manifest, head, original, open, scrub, copy, rebuild } =
    await writeLog(t, backend);

  t.test('a flipped bit anywhere in a file is noticed, and costs no record', async (t) => {
    const random = new Random(1);
    for (const [name, unitsOf, recordsOf] of [
      [table, parseTableUnits, parseTableRecords],
      [writeAhead, parseLogUnits, parseBatchRecords],
    ] as const) {
      const file = readFileSync(join(whole, name));
      const read = (bytes: Buffer) => {
        const units = [...unitsOf(bytes)];
        const records = units.flatMap((unit) => [...recordsOf(unit)].flatMap(({ key, value }) => [key, value]));
        return { isSound: units.every(({ isSound }) => isSound), records: Buffer.concat(records) };
      };
      const sound = read(file);
      t.ok(sound.isSound && sound.records.length > file.length / 2, name);
      const edges = Array.from({ length: 64 }, (_, i) => [i, file.length - 1 - i]).flat();
      const wrong = [...edges, ...Array.from({ length: 300 }, () => random.between(0, file.length - 1))].filter(
        (at) => {
          const bytes = Buffer.from(file);
          bytes[at]! ^= 1 << random.between(0, 7);
          const { isSound, records } = read(bytes);
          // A table's footer has no checksum, and is mostly padding.
          const isFooter = name === table && at >= file.length - 53;
          return (isSound && !isFooter) || !records.equals(sound.records);
        },
      );
      t.same(
        wrong.map((at) => at - file.length),
        [],
        name,
      );
    }
  });

  t.test('[DMG-4] [DMG-6] the engine deletes nothing that a new log needs', async (t) => {
    t.ok(head >= 20 && original.accepted.length > 0, `the log has ${head} blocks, and a promise`);
    const { hardState, accepted } = original;
    for (const [name, how] of [
      [manifest, 'truncate'],
      [manifest, 'delete'],
      ['CURRENT', 'delete'],
      ['BACKEND', 'flip'],
      [writeAhead, 'flip'],
      [table, 'flip'],
    ] as const) {
      const directory = copy();
      harms[how](join(directory, name), 0.5);
      t.same(
        await rebuild(directory),
        { promises: 'taken', head, gaps: [], saved: head, hardState, accepted },
        `${how} ${name}`,
      );
    }
  });

  t.test('[DMG-4] a flipped bit in the last write does not pass for a power cut', async (t) => {
    harms.flip(join(copy(), writeAhead), 0.999);
    await t.rejects(checkAndHardLinkFiles(join(root, 'copy'), false), { code: 'storage-damaged' });
    for (const how of ['truncate', 'sector'] as const) {
      harms[how](join(copy(), writeAhead), 0.99999);
      await t.resolves(checkAndHardLinkFiles(join(root, 'copy'), false), how);
    }
  });

  t.test('[DMG-4] a manifest that has forgotten a table costs no block', async (t) => {
    const directory = copy();
    const log = await open(directory);
    const current = () => join(directory, readFileSync(join(directory, 'CURRENT'), 'utf8').trim());
    const before = readFileSync(current());
    await log.write([{ type: 'hard-state', bytes: Uint8Array.of(7) }]);
    // The scrubber answers an empty write-ahead log with a new table.
    harms.truncate(join(directory, readdirSync(directory).sort().findLast(isWriteAhead)!), 0);
    await scrub(log);
    await log.write([{ type: 'forget-accepted', height: asHeight(0) }]);
    await log.close();
    writeFileSync(current(), before);
    const { promises, saved, hardState } = await rebuild(directory);
    t.same([promises, saved, hardState?.[0]], ['taken', head, 7]);
  });

  t.test('[DMG-6] promises are all or nothing', async (t) => {
    for (const how of ['truncate', 'delete', 'sector'] as const) {
      const directory = copy();
      harms[how](join(directory, writeAhead), 0.999);
      t.match(await rebuild(directory), { promises: 'lost', hardState: null, accepted: { length: 0 } }, how);
    }
  });

  t.test('a table without its index keeps its blocks', async (t) => {
    const directory = copy();
    harms.truncate(join(directory, table), 0.97);
    t.equal((await rebuild(directory)).saved, head);
  });

  t.test('[DMG-8] the scrubber sees files that the open engine does not read again', async (t) => {
    for (const kind of [/\.log$/, /^MANIFEST/, /^CURRENT/, /\.(ldb|sst)$/])
      for (const how of ['flip', 'delete'] as const) {
        const directory = copy();
        const found: string[] = [];
        const log = await open(directory, { onDamage: ({ code }) => found.push(code) });
        await log.write([{ type: 'hard-state', bytes: Uint8Array.of(7) }]);
        harms[how](
          join(
            directory,
            readdirSync(directory)
              .sort()
              .findLast((name) => kind.test(name))!,
          ),
          0.5,
        );
        await scrub(log).catch(() => {});
        await log.close();
        t.equal(found[0], 'storage-damaged', `${how} ${kind}`);
        if (!kind.test('.log')) continue;
        const again = await open(directory, { floor: log.position });
        t.same([...(await again.recover()).hardState!], [7], 'the records in memory were saved');
        await again.close();
      }
  });

  t.test('[DMG-3] a lost file of bodies becomes a gap, which sound copies fill', async (t) => {
    cpSync(whole, join(root, 'peer'), { recursive: true });
    const peer = await open(join(root, 'peer'));
    const directory = copy();
    const areGaps = new Set<boolean>();
    const log = await open(directory, { recentBytesMax: 0, onDamage: (_, isGap) => areGaps.add(isGap) });
    harms.delete(join(directory, names.find((name) => name.startsWith('bodies-'))!));
    t.equal(await log.readDecided(asHeight(2)), undefined);
    t.same(log.gaps, [{ from: 2, to: 2 }]);
    await scrub(log);
    t.match(log.damaged, [{ from: 1 }]);
    for (let height = 1; isBlockMissing(log, height); height++)
      await log.fill([{ ...(await peer.readDecided(asHeight(height)))!, bundles: [] }]);
    await scrub(log);
    t.same([log.gaps, [...areGaps]], [[], [true]]);
    await Promise.all([log.close(), peer.close()]);
  });

  // Simulator seed 440570: the check of a repaired block read on into the next damaged one, and asked for a new log.
  t.test('[DMG-3] a check of blocks ends at its last height, also if the log has a gap above that', async (t) => {
    const kv = await openStore(copy(), { backend });
    const view = { lowest: 1, head: 3, sealed: [], gaps: [{ from: 20, to: 21 }] };
    t.equal(await checkBlocks({ ...chain, kv, recent: new RecentBlocks(0), view }, 1), 4);
    await kv.close();
  });
}
