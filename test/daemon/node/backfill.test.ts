// [LOG-18] A log with a gap gets its blocks from other nodes, over real sockets.
// Suite: long.

import t, { type Test } from 'tap';
import { native } from '../../../crypto/native.ts';
import { Backfill } from '../../../daemon/node/backfill.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { type Attempt, Transfer } from '../../../daemon/remote/transfer.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { isIncluded } from '../../../protocol/verify/inclusion.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { EpochWorld, replicaKey, sha256 } from '../../support/core/epoch-world.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { EpochNode } from '../../support/sockets/epoch-nodes.ts';

t.setTimeout(0);

/** Returns a log that holds the first three blocks and those above a checkpoint. An epoch ends in its gap. */
async function logWithGap() {
  const world = new EpochWorld().idle(70);
  // Nothing listens there.
  const changes = ['a', 'b', 'c', 'd'].map(
    (name, i) => ({ change: 'change-address', name, address: `ws://127.0.0.1:${i + 1}` }) as const,
  );
  world.end({ changes, by: ['a', 'b', 'c', 'd'] });
  const { genesis } = world.idle(9);
  const state = world.checkpoint();
  world.idle(2);
  const kept = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
  const { log } = await openLogStore(new MemoryDisk().open(), kept);
  const observer = new Observer({ crypto: native, genesis }, null);
  const take = (some: typeof world.blocks) =>
    some.flatMap(({ block, certificate }) => observer.take(block, certificate));
  await log.write([...take(world.blocks.slice(0, 3)), ...observer.install(state), ...take(world.blocks.slice(-2))]);
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const link of world.links) epochs.add(link);
  return { world, log, epochs, genesis };
}

async function serve(t: Test, world: EpochWorld): Promise<EpochNode> {
  const node = await new EpochNode(world, replicaKey('a')).start();
  t.teardown(() => node.stop());
  return node;
}

t.test('LOG-18: a gap is filled across the end of an epoch, and never with the history of old keys', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  t.same(log.gaps, [{ from: 4, to: 80 }]);
  // The same keys sign other blocks from height 4 on.
  const forged = new EpochWorld().idle(3);
  forged.decide(forged.bundle('forged'));
  const liar = await serve(t, forged.idle(70));
  const nodes = [{ name: 'liar', url: liar.url }];
  const { gaps } = log;
  let looks = 0;
  let isShort = true;
  const backfill = new Backfill({
    log,
    genesis,
    nodes: new RemoteNodes({ epochs, list: () => nodes }),
    disk: {
      get isShort() {
        looks += 1;
        return isShort;
      },
    },
    logger: { info: () => {}, warn: () => {}, debug: () => {} },
  });
  t.teardown(() => backfill.close());
  await eventually('the free space is checked twice', () => looks > 1);
  t.same(liar.heard, [], 'nothing is fetched while space is short');
  isShort = false;
  await eventually('the liar is asked again', () => liar.heard.filter((kind) => kind === 'follow').length > 1);
  t.same(log.gaps, gaps, 'the liar has filled nothing');
  nodes.push({ name: 'archive', url: (await serve(t, world)).url });
  await eventually('all gaps are filled', () => log.gaps.length === 0);
  const { blocks } = await log.readDecidedRange({ from: asHeight(1), to: log.head, bytesMax: 1 << 30 });
  t.same(
    blocks.map(({ hash }) => hash),
    world.blocks.map(({ block }) => block.hash),
  );
  const oldest = blocks[0]!;
  const end = epochs.endBlockOf(world.documents[0]!.epoch)!;
  t.ok(isIncluded(sha256, oldest, (await log.readInclusionProof(oldest.height, end.height)) ?? null, end));
  t.equal(await log.findBundle(world.blocks[70]!.block.bundles[0]!.digest), 71);
});

t.test('LOG-18: a node that prunes while each request travels still gives its blocks', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  const node = await serve(t, world);
  let lowest = 10;
  node.lowest = () => {
    lowest += 5;
    return lowest;
  };
  const backfill = new Backfill({
    log,
    genesis,
    nodes: new RemoteNodes({ epochs, list: () => [{ name: 'pruning', url: node.url }] }),
    disk: { isShort: false },
    logger: { info: () => {}, warn: () => {}, debug: () => {} },
  });
  t.teardown(() => backfill.close());
  await eventually(
    'the last gap shrinks, or the log is pruned above it',
    () => log.gaps.at(-1)!.to < 80 || lowest > 80,
  );
  t.same(log.gaps, [{ from: 4, to: 29 }]);
});

t.test('LOG-22: if the last block of a gap has no certificate, the blocks up to its proof come too', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  const node = await serve(t, world);
  node.uncertified = [79, 80, 81];
  const backfill = new Backfill({
    log,
    genesis,
    nodes: new RemoteNodes({ epochs, list: () => [{ name: 'sparse', url: node.url }] }),
    disk: { isShort: false },
    logger: { info: () => {}, warn: () => {}, debug: () => {} },
  });
  t.teardown(() => backfill.close());
  await eventually('the gap is filled', () => log.gaps.length === 0);
  t.ok(node.heard.filter((kind) => kind === 'follow').length > 1, 'a second stream brings the blocks above');
});

t.test('LOG-22: a certified run that takes longer than a turn still arrives', async (t) => {
  const world = new EpochWorld().idle(6);
  const { genesis } = world;
  const kept = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
  const { log } = await openLogStore(new MemoryDisk().open(), kept);
  await log.write(new Observer({ crypto: native, genesis }, null).install(world.checkpoint()));
  const node = Object.assign(await serve(t, world), { shape: 'slow', uncertified: [1, 2, 3, 4, 5] });
  const epochs = new EpochChain({ genesis, crypto: native });
  const nodes = new RemoteNodes({ epochs, list: () => [{ name: 'far', url: node.url }] });
  // The first turn is cut after 700 ms, and the blocks take 900 ms. A single answer may take any time.
  const patient = {
    all: nodes.all,
    signal: nodes.signal,
    withConnection: ((at, use) => nodes.withConnection(at, use)) as RemoteNodes['withConnection'],
  };
  nodes.createTransfer = (options) => new Transfer(patient, { ...options, turnMs: 600, answerMs: 100 });
  const logger = { info() {}, warn() {}, debug() {} };
  const backfill = new Backfill({ log, genesis, nodes, logger, disk: { isShort: false } });
  t.teardown(() => backfill.close());
  await eventually('the gap is filled', () => log.gaps.length === 0);
  t.equal(log.lowest, 1);
});

t.test('LOG-18: a turn that ends during a frame keeps all blocks of that frame', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  const blocks = world.blocks
    .slice(3, 9)
    .map(({ block, certificate }) => ({ ...block, certificate, inclusion: world.inclusionAt(block.header.height) }));
  let isOver = false;
  async function* follow() {
    isOver = true;
    yield { kind: 'follow-blocks', blocks };
  }
  let hasEnded = false;
  const round = async (attempt: Attempt) => {
    await attempt({
      connection: { isOpen: true, followBlocks: follow },
      isTurnOver: () => isOver,
      recordProgress() {},
    } as never);
    hasEnded = true;
  };
  const nodes = { epochs, createTransfer: () => ({ tryEachSource: round, pauseMs: 0 }) } as never;
  const logger = { info() {}, warn() {}, debug() {} };
  const backfill = new Backfill({ log, genesis, nodes, logger, disk: { isShort: false } });
  t.teardown(() => backfill.close());
  await eventually('the turn has ended', () => hasEnded);
  t.same(log.gaps, [{ from: 10, to: 80 }]);
});

t.test('[FINAL-1] a gap is unavailable only while all nodes deny it', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  const pruned = await serve(t, world);
  pruned.lowest = () => 81;
  const nodes = [
    { name: 'pruned', url: pruned.url },
    { name: 'away', url: 'ws://127.0.0.1:1' },
  ];
  const unavailableBlocks = { gaps: [] };
  const backfill = new Backfill({
    log,
    genesis,
    unavailableBlocks,
    nodes: new RemoteNodes({ epochs, list: () => nodes }),
    disk: { isShort: false },
    logger: { info: () => {}, warn: () => {}, debug: () => {} },
  });
  t.teardown(() => backfill.close());
  await eventually('a second round runs', () => pruned.heard.filter((kind) => kind === 'follow').length > 1);
  t.same(unavailableBlocks.gaps, [], 'the node that is away may have the blocks');

  nodes.pop();
  await eventually('the gap is unavailable', () => unavailableBlocks.gaps.length > 0);

  pruned.lowest = () => 40;
  await eventually('the blocks arrive after all', () => unavailableBlocks.gaps.length === 0);
});

t.test('[FINAL-1] one member cannot make a gap unavailable while the others are away', async (t) => {
  const { world, log, epochs, genesis } = await logWithGap();
  const pruned = await serve(t, world);
  pruned.lowest = () => 81;

  const startBackfill = (deniers: string[]) => {
    const list = () => [
      ...deniers.map((name) => ({ name, url: `${pruned.url}?${name}` })),
      { name: 'd', url: 'ws://127.0.0.1:1' },
    ];
    const nodes = new RemoteNodes({ epochs, list });
    const logger = { info() {}, warn() {}, debug() {} };
    const transfer = Object.defineProperty(nodes.createTransfer({ what: 'blocks', logger }), 'pauseMs', { value: 0 });
    nodes.createTransfer = () => transfer;

    const unavailableBlocks = { gaps: [] };
    const disk = { isShort: false };
    const backfill = new Backfill({ log, genesis, unavailableBlocks, nodes, disk, logger });
    t.teardown(() => backfill.close());
    return { transfer, unavailableBlocks };
  };

  const runs = [['a'], ['a', 'b'], ['source']].map(startBackfill);
  await eventually('six rounds have ended', () => runs.every(({ transfer }) => transfer.futileRounds > 6));
  t.same(
    runs.map(({ unavailableBlocks }) => unavailableBlocks.gaps.length),
    [0, 1, 1],
  );
});
