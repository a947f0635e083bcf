// Damage to the logs of real nodes, at all members at once, and under every protocol.
// Suite: wide, split.

import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { connect } from '../../../client/index.ts';
import { readLastWrite } from '../../../daemon/node/last-write.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { listDamagedCopies } from '../../../storage/damage/preserve-files.ts';
import { journalEntriesMin } from '../../../storage/retention.ts';
import { signedFor } from '../../support/chaos/damage.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { casesOf, runsIn } from '../../support/suite.ts';

t.setTimeout(0);

/** The tests of the wide run. */
const wide = runsIn('wide') ? t : null;

/** The text is so long that a sector in its middle holds nothing else. */
const padded = (mark: string) => `${'.'.repeat(2500)}${mark}${'.'.repeat(2500)}`;

function harm(net: DamageNet, name: string, mark: string, how: keyof typeof harms): void {
  const found = net.find(name, mark);
  if (found.length === 0) throw new Error(`${name} does not have ${mark}`);
  for (const { path, at } of found) harms[how](path, at);
}

const whySays = (net: DamageNet, words: RegExp) =>
  eventually(`synod why says ${words}`, async () => words.test((await net.synod('why', '--network', 'net')).stdout));

async function stored(net: DamageNet, names: readonly string[], height: number): Promise<void> {
  for (const name of names)
    await eventually(`${name} stores block ${height}`, async () => {
      const { status, text } = await net.get(name, '/v1/blocks?limit=1');
      return status === 200 && JSON.parse(text).head >= height;
    });
}

/** [EPO-21] Without this, a damaged peer that follows a node with no blocks would never turn to this node. */
async function announcesItsHead(net: DamageNet, name: string): Promise<void> {
  await eventually(`${name} answers`, () => net.status(name));
  const { host, port } = net.config(name).listen;
  const genesis = readFileSync(net.path('genesis.json'));
  const client = await connect({ genesis, replicas: [], sources: [{ name, url: `ws://${host}:${port}` }] });
  await eventually(`${name} announces a certified head`, () => client.head().height > 0).finally(() => client.close());
}

wide?.test('[DMG-3] three disks have one damaged block each, and the fourth member catches up', async (t) => {
  const net = new DamageNet(t);
  await net.found('pbft', false);
  const three = net.names.slice(0, 3);
  await net.stop('node-3');
  const heights = [];
  for (const name of three) heights.push(await net.order('node-0', padded(`old-${name}`)));
  let head = 0;
  while (head < 20) head = await net.order('node-0', `later ${head}`);
  // A start moves the records into a table.
  await Promise.all(three.map(net.stop));
  await net.up(three);
  // RocksDB rewrites that table once, after the next write and read. It would replace the damage from its cache.
  head = await net.order('node-0', 'after the start');
  await stored(net, three, head);
  await net.scrubbed(three);
  for (const name of three) harm(net, name, `old-${name}`, 'flip');
  net.start('node-3');
  for (const [index, name] of three.entries()) {
    const { status } = await net.get(name, `/v1/blocks/${heights[index]}`);
    t.ok([0, 200, 503].includes(status), `a reader of ${name} gets the block or may retry: ${status}`);
  }
  await stored(net, net.names, head);
  await net.scrubbed();
  for (const name of three) t.match(await net.damage(name), [{ part: 'log', isHealed: true }], `${name} says so`);
  t.same(await net.damage('node-3'), []);
  await whySays(net, /the log of node-1 was damaged \(.+\), and has been repaired/);

  await t.test('[DMG-8] the commands read every byte of a stopped node', async (t) => {
    await net.stop('node-2');
    t.match(await net.synod('node', 'repair', 'net/node-2'), { code: 0, stdout: /log: valid[\s\S]*has been repaired/ });
    harm(net, 'node-2', 'old-node-0', 'flip');
    t.match(await net.synod('backup', 'net/node-2', '--out', 'b', '--with-log'), { code: 0 }, 'DMG-13');
    t.same(readdirSync(net.path('node-2', 'data/damage')), ['log'], 'the backup has recorded the damage');
    t.match(await net.synod('node', 'repair', 'net/node-2'), {
      code: 1,
      stdout: /log: damaged[\s\S]*next: synod start/,
    });
    await net.up(['node-2']);
    await net.ok('backup', 'net/node-2', '--out', 'c', '--check');
  });
});

for (const protocol of casesOf(protocols, ['pbft']))
  t.test(`[DMG-4] [DMG-6] ${protocol}: each member loses another block above its checkpoint`, async (t) => {
    const net = new DamageNet(t);
    await net.found(protocol, false, []);
    // An auxiliary of Cheap Paxos stores no blocks.
    const mains = protocol === 'cheap-paxos' ? net.names.slice(0, 2) : net.names;
    // A member that lags writes several blocks in one batch. The harm would then hit its last promises too (DMG-7).
    const orderAtAll = async (text: string) => {
      const height = await net.order('node-0', text);
      await stored(net, mains, height);
      return height;
    };
    await orderAtAll('first');
    for (const name of net.names) {
      await orderAtAll(padded(`own-${name}`));
      // A destroyed header of a fragment takes the rest of its 32 KiB along.
      await orderAtAll('-'.repeat(33_000));
    }
    const head = await orderAtAll('last');
    await Promise.all(net.names.map(net.stop));
    for (const name of mains) harm(net, name, `own-${name}`, 'sector');
    await net.up();
    await stored(net, mains, await net.order('node-1', 'after'));
    for (const name of mains) {
      await net.nodes.get(name)!.printed(/damage was found[\s\S]*the damage is healed/);
      t.match((await net.get(name, `/v1/blocks/${head}?encoding=hex`)).text, Buffer.from('last').toString('hex'));
      await eventually(
        `the old files of ${name} are gone`,
        () => listDamagedCopies(net.path(name, 'data/log')).length === 0,
      );
    }
  });

wide?.test('[DMG-7] a member of Raft that has lost its last writes only observes, until the next epoch', async (t) => {
  const net = new DamageNet(t);
  await net.found('raft', false, []);
  for (const text of ['one', 'two', 'three']) await net.order('node-2', text);
  await stored(net, net.names, await net.order('node-2', 'acknowledged'));
  await net.kill(['node-2']);
  harm(net, 'node-2', 'acknowledged', 'truncate');
  for (const start of ['first', 'second']) {
    net.start('node-2');
    if (start === 'second') await announcesItsHead(net, 'node-2');
    await stored(net, ['node-2'], await net.order('node-0', start));
    const status = await eventually('node-2 answers', () => net.status('node-2'));
    t.match(status, { ready: false, node: { observer: true }, reason: { code: 'damaged' } });
    if (start === 'first') await net.kill(['node-2']);
  }
  await whySays(net, /undecided part of the log of node-2[\s\S]*synod node repair/);
  const operators = ['node-0', 'node-1'].map((name) => `net/operators/${name}.key`);
  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'viewTimeoutMs=1100']));
  await net.whole();
  await net.stop('node-0');
  t.ok(await net.order('node-2', 'with its vote'));
});

wide?.test('a member of Raft does without a damaged `last-write`, and writes it again', async (t) => {
  const net = new DamageNet(t);
  await net.found('raft', false, []);
  const data = net.path('node-2', 'data');
  const file = `${data}/last-write`;
  await net.order('node-2', 'first');
  await net.stop('node-2');
  const older = readFileSync(file);
  let sequence = (await readLastWrite(data))!.sequence;
  for (const way of ['flip', 'truncate', 'delete', 'older'] as const) {
    if (way === 'older') writeFileSync(file, older);
    else harms[way](file, net.random.next());
    await net.up(['node-2']);
    await net.order('node-2', way);
    await net.stop('node-2');
    const before = sequence;
    sequence = (await readLastWrite(data))?.sequence ?? 0;
    t.ok(sequence > before, way);
  }
});

wide?.test('[DMG-9] a node that has seen its rollback keeps saying so', async (t) => {
  const net = new DamageNet(t);
  await net.found('pbft', false, []);
  await net.order('node-3', 'first');
  await net.stop('node-3');
  const data = (file = '') => net.path('node-3', 'data', file);
  const snapshot = new Map(filesIn(data()).map((file) => [file, readFileSync(data(file))]));
  await net.up(['node-3']);
  // Without node-2, every certificate has the vote of node-3.
  await net.stop('node-2');
  for (const text of ['a', 'b', 'c', 'd']) await net.order('node-3', text);
  await net.kill(['node-3']);
  for (const file of filesIn(data())) if (!snapshot.has(file)) rmSync(data(file));
  for (const [file, bytes] of snapshot) writeFileSync(data(file), bytes);
  t.match(await net.synod('start', 'net/node-3'), { code: 1, stderr: /\[guard-behind\]/ });
  t.match(await net.synod('start', 'net/node-3'), { code: 2, stderr: /\[guard-behind\]/ });
  t.match(await net.synod('node', 'repair', 'net/node-3'), { code: 1, stdout: /rolled back[\s\S]*next: .* --readmit/ });
  await net.up(['node-2']);
  await net.ok('node', 'repair', 'net/node-3', '--readmit');
  t.match(await net.synod('node', 'repair', 'net/node-3', '--undo'), { stderr: /nothing-to-undo/ });
  await net.up(['node-3']);
});

wide?.test('[DMG-9] the journal exposes a much older sign-state, also in a damaged log', async (t) => {
  const net = new DamageNet(t);
  await net.found('pbft', false, []);
  for (const text of ['a', 'b', 'c']) await net.order('node-3', text);
  await net.stop('node-3');
  const data = (file: string) => net.path('node-3', 'data', file);
  const older = readFileSync(data('sign-state'));
  const floor = signedFor(data(''));
  await net.up(['node-3']);
  while (signedFor(data('')) < floor + journalEntriesMin + 20) await net.order('node-3', 'more');
  await net.kill();
  writeFileSync(data('sign-state'), older);
  t.match(await net.synod('node', 'repair', 'net/node-3'), { code: 1, stdout: /storage-floor-passed[\s\S]*--readmit/ });
  for (const file of ['damage/rollback', 'log/CURRENT']) rmSync(data(file));
  t.match(await net.synod('start', 'net/node-3'), { stderr: /\[storage-floor-passed\]/ });
  t.match(await net.synod('start', 'net/node-3'), { stderr: /\[guard-behind\]/ });
});
