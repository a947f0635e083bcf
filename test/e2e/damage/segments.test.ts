// Real nodes with sealed history: healing a segment, replacing the engine, the scrubber's place, and a full volume.
// Suite: wide, split.

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { setField } from '../../../lab/bench/harness/cluster.ts';
import { copyForgedLog, forgeBlocks } from '../../../lab/bench/harness/forge.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import type { Backend } from '../../../storage/engine-location.ts';
import { fileNameOf, parseFileNames } from '../../../storage/segments/names.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { casesOf } from '../../support/suite.ts';

t.setTimeout(0);

const engines = casesOf<Backend>(['rocksdb', 'classic-level'], ['rocksdb']);

function segmentsOf(net: DamageNet, name: string) {
  const folder = net.path(name, 'data/log/segments');
  const names = statSync(folder, { throwIfNoEntry: false }) ? readdirSync(folder) : [];
  return parseFileNames(names).map((file) => ({ ...file, path: join(folder, fileNameOf(file)) }));
}

async function createNet(t: Test): Promise<DamageNet> {
  const net = new DamageNet(t);
  await net.init();
  net.names = [0, 1, 2, 3].map((id) => `node-${id}`);
  for (const name of net.names) setField(net.path(name, 'config.json'), 'scrub', { percent: 50, pauseSeconds: 1 });
  return net;
}

const awaitHealed = (net: DamageNet, name: string) =>
  eventually(`${name} has healed its log`, async () =>
    (await net.damage(name))?.some(({ part, isHealed }) => part === 'log' && isHealed),
  );

for (const backend of engines)
  t.test(`[SEG-3] [SEG-5] ${backend}: members heal their segments, and an engine, without a new history`, async (t) => {
    const net = await createNet(t);
    const digests: string[] = [];
    const plan = { blocks: 1_400, transactionBytes: 100, segmentBytes: 50_000, backend };
    await forgeBlocks(net.path('.'), { ...plan, onBlock: (_, { digest }) => digests.push(toHex(digest)) });
    copyForgedLog(net.path('.'), net.names.slice(1));
    const contentOf = (name: string) => Buffer.concat(segmentsOf(net, name).map(({ path }) => readFileSync(path)));
    const original = contentOf('node-0');

    // No node has a sound copy of the second file.
    for (const [i, name] of net.names.entries()) harms.flip(segmentsOf(net, name)[1]!.path, (i + 1) / 6);
    harms.truncate(segmentsOf(net, 'node-1')[3]!.path, 0.5);
    harms.delete(segmentsOf(net, 'node-2')[0]!.path);

    for (const name of net.names) net.start(name);
    await net.order('node-0', 'during the repair');
    for (const name of net.names) {
      await eventually(`${name} has its files again`, () => contentOf(name).equals(original));
      await awaitHealed(net, name);
    }
    t.match(JSON.parse((await net.get('node-2', `/v1/bundles/${digests[4]}`)).text), { height: 5 });

    const inodes = () => segmentsOf(net, 'node-0').map(({ path }) => statSync(path).ino);
    const before = inodes();
    await Promise.all(net.names.map(net.stop));
    rmSync(net.path('node-0', 'data/log/CURRENT'));

    const files = filesIn(net.path('node-0', 'data/log'));
    setField(net.path('node-0', 'config.json'), 'diskReserveMiB', 2 ** 20);
    t.match(await net.synod('start', 'net/node-0'), { code: 1, stderr: /neededMiB.*storage-no-room/s });
    t.same(filesIn(net.path('node-0', 'data/log')), files, 'without room, the repair changes nothing');

    setField(net.path('node-0', 'config.json'), 'diskReserveMiB', undefined);
    net.start('node-0');
    await awaitHealed(net, 'node-0');
    t.match(await net.status('node-0'), { lowest: 1, gaps: { length: 0 } }, 'the repair needs no peer');
    t.same(inodes(), before);

    // Without peers, only the scrubber reads old blocks.
    await net.stop('node-0');
    const later = segmentsOf(net, 'node-0')[9]!;
    for (const { from, path } of segmentsOf(net, 'node-0')) if ([1, later.from].includes(from)) harms.flip(path, 0);
    writeFileSync(net.path('node-0', 'data/scrub-position'), `${later.from}\n`);
    net.start('node-0');
    const first = await eventually('damage', async () => (await net.damage('node-0'))?.find((each) => !each.isHealed));
    t.match(first.what, `blocks ${later.from} to`, 'the scrubber goes on from its place');
  });

for (const protocol of casesOf(protocols, []))
  t.test(`[SEG-2] ${protocol}: members seal under load, and heal a segment after a kill`, async (t) => {
    const net = new DamageNet(t);
    await net.found(protocol, false);
    await net.stop('node-0');
    setField(net.path('node-0', 'config.json'), 'retainMiB', 64);
    await net.up(['node-0']);

    const hasSealed = () => net.order('node-1', '.'.repeat(120_000)).then(() => segmentsOf(net, 'node-0').length > 1);
    await eventually('two segments', hasSealed, { pauseMs: 0 });
    await net.kill(['node-0']);
    harms.flip(segmentsOf(net, 'node-0')[0]!.path, 0.5);

    net.start('node-0');
    await awaitHealed(net, 'node-0');
    await net.order('node-0', 'afterwards');
    t.match(await net.status('node-0'), { lowest: 1, gaps: { length: 0 } });
  });

const canMount = spawnSync('unshare', ['-m', 'true']).status === 0;

for (const backend of engines)
  t.test(
    `[SEG-6] ${backend}: retainMiB brings a node with a full volume back`,
    { skip: !canMount && 'needs root rights to mount' },
    async (t) => {
      const net = await createNet(t);
      const logDir = net.path('node-0', 'data/log');
      mkdirSync(logDir);
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=180m,mode=700', 'tmpfs', logDir]);

      try {
        await forgeBlocks(net.path('.'), { blocks: 1_000, transactionBytes: 100_000, backend });
        t.throws(() => writeFileSync(join(logDir, '.synod-filler'), Buffer.alloc(100 << 20)), { code: 'ENOSPC' });
        t.match(await net.synod('start', 'net/node-0'), { code: 1, stderr: /The volume is full.* Set `retainMiB`/ });

        setField(net.path('node-0', 'config.json'), 'retainMiB', 64);
        net.start('node-0');
        const { lowest, height, gaps } = await eventually('node-0 answers', () => net.status('node-0'));
        t.ok(lowest > 300 && lowest < 700, `the log begins at ${lowest}`);
        t.same([height, gaps, await net.damage('node-0')], [1_000, [], []]);
      } finally {
        await net.kill();
        execFileSync('umount', ['-l', logDir]);
      }
    },
  );
