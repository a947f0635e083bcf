// Real nodes with sealed history that have lost the chain's state, or their whole engine.
// Suite: wide, split.

import { cpSync, readdirSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { setField } from '../../../lab/bench/harness/cluster.ts';
import { copyForgedLog, forgeBlocks } from '../../../lab/bench/harness/forge.ts';
import { logFilesIn } from '../../../storage/damage/preserve-files.ts';
import { column } from '../../../storage/layout.ts';
import { openStore } from '../../../storage/open.ts';
import { DamageNet } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { collect } from '../../support/storage-compliance.ts';
import { casesOf, runsIn } from '../../support/suite.ts';

t.setTimeout(0);

/** The tests of the wide run. */
const wide = runsIn('wide') ? t : null;

const logOf = (net: DamageNet) => net.path('node-0', 'data/log');
const outputOf = (net: DamageNet) => net.nodes.get('node-0')!.stdout;

/** Returns what changes if a segment of node-0 is moved or written again. */
function identifySegments(net: DamageNet): string[] {
  const folder = join(logOf(net), 'segments');
  const names = statSync(folder, { throwIfNoEntry: false }) ? readdirSync(folder) : [];
  return names
    .filter((name) => name.endsWith('.segment'))
    .map((name) => `${name} ${statSync(join(folder, name)).mtimeMs}`);
}

function deleteEngine(net: DamageNet): void {
  for (const name of logFilesIn(logOf(net))) rmSync(join(logOf(net), name));
}

/** Replaces the engine of node-0 by one that has never had a chunk of the state. */
async function loseState(net: DamageNet): Promise<void> {
  const old = await openStore(logOf(net));
  const entries = await collect(old, { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) });
  await old.close();
  deleteEngine(net);

  const kv = await openStore(logOf(net));
  await kv.write(entries.filter(({ key }) => key[0] !== column.chunk).map((entry) => ({ type: 'put', ...entry })));
  await kv.close();
}

/** Returns a stopped network in which every member has voted. */
async function createAgedNet(t: Test): Promise<DamageNet> {
  const net = new DamageNet(t);
  await net.init();
  net.names = [0, 1, 2, 3].map((id) => `node-${id}`);
  await forgeBlocks(net.path('.'), { blocks: 1_400, transactionBytes: 100, segmentBytes: 50_000 });
  copyForgedLog(net.path('.'), net.names.slice(1));

  await net.up();
  await net.order('node-0', 'before');
  await Promise.all(net.names.map(net.stop));
  return net;
}

wide?.test('[DMG-11] a member without which there is no quorum takes the state from a peer', async (t) => {
  const net = await createAgedNet(t);
  const segments = identifySegments(net);
  await loseState(net);

  await net.up(['node-0', 'node-1', 'node-2']);
  await net.order('node-0', 'with its vote');
  t.match(outputOf(net), /has lost its state[\s\S]*a certified checkpoint was taken/);
  t.notMatch(outputOf(net), 'replaying');
  t.match(await net.status('node-0'), { lowest: 1, gaps: { length: 0 } });
  t.same(identifySegments(net), segments);
});

wide?.test('[DMG-11] if all peers are down, the node replays its blocks with open ports', async (t) => {
  const net = await createAgedNet(t);
  const segments = identifySegments(net);
  await loseState(net);

  net.start('node-0');
  const waiting = await eventually('node-0 answers', () => net.status('node-0'));
  t.match(waiting, { ready: false, height: 0, node: { observer: true } });
  t.equal((await net.get('node-0', '/v1/blocks/5')).status, 503, 'a block is not called missing');
  const progress = /the log of node-0 is damaged \(the member only observes, and has reached block \d+ of 13\d\d\)/;
  await eventually('`synod why` shows the progress', async () =>
    progress.test((await net.synod('why', '--network', 'net')).stdout),
  );

  await eventually('the log is healed', async () => (await net.damage('node-0'))?.every(({ isHealed }) => isHealed));
  t.match(outputOf(net), 'replaying the stored blocks');
  t.match(await net.status('node-0'), { lowest: 1, height: 1_401, gaps: { length: 0 } });
  t.same(identifySegments(net), segments);

  await net.up(['node-1', 'node-2']);
  t.ok(await net.order('node-0', 'with its vote'));
});

wide?.test('[DMG-3] [DMG-11] the only archive keeps its segments, however its engine is replaced', async (t) => {
  const net = await createAgedNet(t);
  const segments = identifySegments(net);
  const peers = net.names.slice(1);
  for (const name of peers) setField(net.path(name, 'config.json'), 'retainBlocks', 1_024);
  await net.up(peers);
  await net.order('node-1', 'prune');
  for (const name of peers) await eventually(`${name} prunes`, async () => ((await net.status(name))?.lowest ?? 0) > 1);

  for (const [name, replaceEngine] of [
    ['a deleted engine', () => deleteEngine(net)],
    ['repair --log', () => net.ok('node', 'repair', 'net/node-0', '--log')],
  ] as const) {
    await replaceEngine();
    await net.up(['node-0']);
    t.equal((await net.get('node-0', '/v1/blocks/5')).status, 200, name);
    t.same(identifySegments(net), segments, name);
    await net.stop('node-0');
  }
});

for (const protocol of casesOf(['raft', 'cheap-paxos', 'pbft'], ['raft']))
  t.test(`[DMG-6] [DMG-11] ${protocol}: a member with a lost state, or an old engine, comes back`, async (t) => {
    const net = new DamageNet(t);
    await net.found(protocol, false, []);
    await net.stop('node-0');
    cpSync(logOf(net), join(net.dir, 'young'), { recursive: true });
    setField(net.path('node-0', 'config.json'), 'retainMiB', 64);
    await net.up(['node-0']);

    const hasSealed = () => net.order('node-1', '.'.repeat(60_000)).then(() => identifySegments(net).length > 2);
    await eventually('three segments', hasSealed, { pauseMs: 0 });
    await net.stop('node-0');
    const segments = identifySegments(net);
    await loseState(net);

    await net.up(['node-0']);
    await net.order('node-0', 'as a member of the same epoch');
    t.match(await net.status('node-0'), { lowest: 1, epoch: 0 });
    t.same(identifySegments(net).slice(0, segments.length), segments);

    await net.stop('node-0');
    deleteEngine(net);
    cpSync(join(net.dir, 'young'), logOf(net), { recursive: true });
    net.start('node-0');
    await eventually('block 1 is served', async () => (await net.get('node-0', '/v1/blocks/1')).status === 200);
    t.match(outputOf(net), 'has lost its state');
    t.same(identifySegments(net).slice(0, segments.length - 1), segments.slice(0, -1));
  });
