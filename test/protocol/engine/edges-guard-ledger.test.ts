// The chain state and its table of sessions at their edges: the limits of a block, a bucket that is nearly full, and the end of an epoch.

import t from 'tap';
import { asEpoch, asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import type { BlockHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { blockTransactionsMax } from '../../../protocol/chain/genesis.ts';
import { bodyMarks } from '../../../protocol/chain/transaction-tree.ts';
import type { Extension } from '../../../protocol/engine/chain-state.ts';
import {
  BLOCK_OPENINGS_MAX,
  BUCKET_SESSIONS_MAX,
  type BucketedSession,
  bucketOf,
  opensMost,
  SessionTable,
  sessionKey,
} from '../../../protocol/engine/client-sessions.ts';
import { controlFor, EpochWorld, sha256 } from '../../support/core/epoch-world.ts';
import { fillOtherBuckets } from '../../support/core/full-table.ts';
import { altered, other, small } from '../../support/core/solo.ts';

const proposed = { time: asWallTime(0), proposer: asReplicaId(0) };
const stranger = other(1);

/** A session of a stranger, as an entry of the table. */
function entry(bucket: number, number: number, expires: number): [string, BucketedSession] {
  const session = {
    client: stranger,
    session: number,
    lastSequence: 1,
    expires: asHeight(expires),
    height: asHeight(1),
    firstTransaction: 0,
    transactionCount: 1,
  };
  return [sessionKey(session), { bucket, session }];
}

/** A chain whose checkpoint interval is 4. The chain state checks no signatures, so tests change the fields of bundles freely. */
class World extends EpochWorld {
  constructor() {
    super(undefined, { parameters: small });
  }

  build(bundles: readonly SignedBundle[], chain: readonly Extension[] = []): Extension | null {
    return this.chainState.build(chain, { bundles, ...proposed });
  }

  control(by = ['a', 'b', 'c']) {
    return controlFor(this.epoch, { changes: [{ change: 'set-parameter', parameter: 'window', value: 1 }], by });
  }

  /** True if this bundle would open its session in its own bucket at `height`. Undecided blocks fill the heights between. */
  isAtHome(bundle: SignedBundle, height: number, chain: Extension[] = []): boolean {
    while (this.chainState.height + chain.length + 1 < height)
      chain.push(this.build([this.bundle('in another bucket')], chain)!);
    return this.build([bundle], chain)!.sessions.get(sessionKey(bundle))!.bucket === bucketOf(sha256, bundle);
  }

  /** Decides a block that leaves `free` places in the bucket of this bundle. */
  crowd(bundle: SignedBundle, free: number, expires = 60): void {
    const bucket = bucketOf(sha256, bundle);
    const sessions = new Map(Array.from({ length: BUCKET_SESSIONS_MAX - free }, (_, i) => entry(bucket, i, expires)));
    this.chainState.apply({ ...this.build([bundle])!, sessions });
  }
}

/** Returns the same bundle in the next session that falls into its bucket. */
function neighbourOf(bundle: SignedBundle): SignedBundle {
  const bucket = bucketOf(sha256, bundle);
  let session = bundle.session + 1;
  while (bucketOf(sha256, { client: bundle.client, session }) !== bucket) session += 1;
  return { ...bundle, session };
}

t.test('BLK-2, BLK-5, BLK-8: a header may reach each limit, and must name its chain and parent', async (t) => {
  const world = new World();
  const { block } = world.build([world.bundle('x')])!;
  const verdict = (changes: Partial<BlockHeader>) => {
    const extension = world.chainState.extend([], altered(block, changes));
    return 'refused' in extension ? extension.refused : 'accepted';
  };
  const { parameters } = world.genesis.initial;
  const limits = {
    bundleCount: parameters.blockBundlesMax,
    payloadBytes: parameters.blockBytesMax,
    transactionCount: blockTransactionsMax(parameters),
  };
  for (const [field, limit] of Object.entries(limits)) {
    t.not(verdict({ [field]: limit }), 'block-too-large', field);
    t.equal(verdict({ [field]: limit + 1 }), 'block-too-large', field);
  }
  t.same([{ chainId: stranger }, { epoch: asEpoch(1) }].map(verdict), Array(2).fill('block-wrong-chain'));
  t.same([{ parent: stranger }, { height: asHeight(2) }].map(verdict), Array(2).fill('block-wrong-parent'));
});

t.test("CFT-V-4: the proposer's marks of a body count only if no bundle is left out", async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const own = bodyMarks(sha256, [bundle]);
  const marks = { ...own, transactionRoot: stranger };
  const rootOf = (...bundles: SignedBundle[]) =>
    world.chainState.build([], { bundles, marks, ...proposed })?.block.header.transactionRoot;
  t.same([rootOf(bundle), rootOf(bundle, bundle)], [stranger, own.transactionRoot]);
});

t.test('SES-6: a session remembers the positions of the transactions of its last bundle', async (t) => {
  const world = new World();
  const bundle = world.bundle('z');
  world.decide(world.bundle('x', 'y'), bundle);
  t.has(world.chainState.session([], bundle, bundle.validUntil), {
    height: 1,
    firstTransaction: 2,
    transactionCount: 1,
  });
});

t.test('SES-7: a block opens 64 sessions at most, and then counts as full', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const flood = Array.from({ length: BLOCK_OPENINGS_MAX + 1 }, (_, session) => ({ ...bundle, session }));
  const { bundles } = world.build(flood)!.block;
  t.equal(bundles.length, BLOCK_OPENINGS_MAX);
  t.same([bundles, [...bundles.slice(1), { sequence: 2 }]].map(opensMost), [true, false]);
});

t.test('SES-5: the last place of the table is taken once, also before its block is decided', async (t) => {
  const world = new World();
  const [first, second] = [world.bundle('x'), world.bundle('y')];
  world.crowd(first, 1);
  fillOtherBuckets(t, bucketOf(sha256, first));
  t.notOk(world.chainState.isSessionTableFull(first, world.chainState.height));
  for (const bundles of [
    [first, second],
    [second, first],
  ]) {
    const extension = world.build(bundles)!;
    t.equal(extension.block.bundles.length, 1);
    t.ok(world.build(bundles.slice(1), [extension]) === null);
    t.same(world.chainState.extend([], { ...extension.block, bundles }), { refused: 'block-sessions-full' });
  }
  world.decide(first);
  t.ok(world.chainState.isSessionTableFull(second, world.chainState.height));
  t.ok(world.build([{ ...first, sequence: 2 }]), 'a session that is there goes on');
});

t.test('SES-5: a session in an undecided block holds its place until a checkpoint would forget it', async (t) => {
  const world = new World();
  const first = world.bundle('x');
  const second = neighbourOf(first);
  world.crowd(first, 1);
  const hasRoom = (expires: number, height: number) =>
    world.isAtHome(second, height, [world.build([{ ...first, validUntil: asHeight(expires) }])!]);
  t.same([hasRoom(3, 4), hasRoom(3, 5), hasRoom(4, 5)], [false, true, false]);
});

t.test('SES-5: a session that expires and opens again holds one place', async (t) => {
  const world = new World();
  const first = world.bundle('x');
  world.crowd(first, 2);
  world.decide({ ...first, validUntil: asHeight(2) });
  t.ok(world.isAtHome(neighbourOf(first), 4, [world.build([first])!]));
});

t.test('SES-3, SES-5: a full bucket has room above the checkpoint that forgets its sessions', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  world.crowd(bundle, 0, 4);
  t.same(
    [4, 5, 8, 9].map((height) => world.isAtHome(bundle, height)),
    [false, false, false, true],
  );
});

t.test('SES-1, SES-5: a session whose bucket is full is stored in another, and only once', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  world.crowd(bundle, 0, 3);
  t.notOk(world.chainState.isSessionTableFull(bundle, world.chainState.height));
  const extension = world.build([bundle, bundle, neighbourOf(bundle)])!;
  const bucketsOf = ({ sessions }: Extension) => [...sessions.values()].map(({ bucket }) => bucket);
  t.same([extension.block.bundles.length, bucketsOf(extension)], [2, [0, 1]]);
  t.ok(world.build([bundle], [extension]) === null);
  world.chainState.apply(extension);
  const { changed } = world.idle(2).chainState.checkpoint();
  const { header, hash } = world.chainState.head;
  const restored = new World();
  restored.decide(bundle);
  restored.chainState.restore(header, hash, new Map(changed.map(({ chunk, bytes }) => [chunk, bytes])));
  for (const each of [world, restored]) {
    t.ok(each.build([bundle]) === null, 'not again when its own bucket has room');
    t.same(bucketsOf(each.build([{ ...bundle, sequence: 2 }])!), [0]);
  }
});

t.test('SES-4, SES-5: a session that opens again changes its bucket only if it was forgotten', async (t) => {
  for (const expires of [3, 4]) {
    const world = new World();
    const bundle = world.bundle('x');
    world.crowd(bundle, 0, 3);
    const extension = world.build([{ ...bundle, validUntil: asHeight(expires) }])!;
    const verdicts = [world.isAtHome(bundle, 5, [extension])];
    world.chainState.apply(extension);
    verdicts.push(world.isAtHome(bundle, 5));
    world.idle(2).chainState.checkpoint();
    verdicts.push(world.isAtHome(bundle, 5));
    t.same(verdicts, Array(3).fill(expires < 4), 'however many of the blocks below are decided');
  }
});

t.test('SES-8: a control transaction is ordered although the table is full', async (t) => {
  const world = new World();
  const plain = world.bundle('x');
  const control = { ...world.bundle(world.control()), session: plain.session };
  world.crowd(plain, 0);
  fillOtherBuckets(t, bucketOf(sha256, plain));
  t.notOk(world.chainState.isSessionTableFull(control, world.chainState.height));
  t.equal(world.build([control])?.next?.epoch, 1);
});

t.test('EPO-7, EPO-8: an invalid control transaction is left out, or makes its block invalid', async (t) => {
  const world = new World();
  const [plain, control] = [world.bundle('x'), world.control()];
  const bad = [world.bundle(control, 'x'), world.bundle(control.subarray(0, 20)), world.bundle(world.control(['a']))];
  const problem = (bundle: SignedBundle) => world.chainState.controlProblem(bundle, asHeight(1));
  t.same([plain, world.bundle(control)].map(problem), [null, null]);
  t.same(
    bad.slice(0, 2).map((bundle) => problem(bundle)?.refused),
    ['control-not-alone', 'control-malformed'],
  );
  const { block } = world.build([...bad, { ...world.bundle(control), sequence: 2 }, plain])!;
  t.same(
    block.bundles.map(({ session }) => session),
    [plain.session],
  );
  for (const bundle of bad)
    t.same(world.chainState.extend([], { ...block, bundles: [bundle] }), { refused: 'block-control' });
});

t.test('EPO-9, ACC-4: no block extends the end of its epoch, decided or not', async (t) => {
  const world = new World();
  const end = world.build([world.bundle(world.control())])!;
  const { block } = world.build([world.bundle('x')], [{ ...end, next: null }])!;
  t.has(world.chainState.extend([end], block), { refused: 'block-after-epoch-end' });
  world.chainState.apply(end);
  t.has(world.chainState.extend([], block), { refused: 'block-after-epoch-end' });
});

t.test('EPO-9, EPO-10: the state goes on in the next epoch, whenever its last checkpoint was', async (t) => {
  const [early, late] = [true, false].map((hasCheckpoint) => {
    const world = new World().idle(4);
    const { chainState } = world;
    if (hasCheckpoint) chainState.checkpoint();
    world.decide(world.bundle(world.control()));
    t.ok(chainState.successor === world.chainState);
    t.ok(chainState.build([], { bundles: [world.bundle('x')], ...proposed }) === null);
    t.equal(world.chainState.sessionCount, 5);
    return world.chainState.checkpoint().stateDigest;
  });
  t.same(early, late);
});

t.test('SES-3: a session is forgotten above its expiry, in its bucket and in its chunk', async (t) => {
  const table = new SessionTable();
  table.set(...entry(0, 1, 5));
  const after = (height: number) => {
    table.forget(asHeight(height));
    return [table.size, table.sizeOf(0), table.takeChanged().map(({ bytes }) => bytes.length > 0)];
  };
  t.same(after(5), [1, 1, [true]]);
  t.same(after(6), [0, 0, [false]]);
  t.same(table.dump().buckets, []);
});

t.test('SES-4: a restored chunk replaces the sessions of its bucket, and later changes merge into it', async (t) => {
  const [source, table] = [new SessionTable(), new SessionTable()];
  for (const number of [2, 4, 6]) source.set(...entry(0, number, 50));
  table.set(...entry(0, 1, 5));
  table.restore(0, source.dump().buckets[0]![1]);
  table.forget(asHeight(8));
  for (const each of [source, table]) for (const number of [7, 4, 3]) each.set(...entry(0, number, 60));
  t.same(table.takeChanged(), source.takeChanged());
});

t.test('SES-4: a session that opens again in another bucket leaves the same chunks, forgotten or not', async (t) => {
  const [forgotten, kept] = [8, 0].map((height) => {
    const table = new SessionTable();
    table.set(...entry(0, 1, 5));
    table.takeChanged();
    table.forget(asHeight(height));
    table.set(...entry(1, 1, 50));
    return table.takeChanged().map(({ bytes }) => bytes.length);
  });
  t.same([forgotten, kept], Array(2).fill([0, 72]));
});

t.test('SES-3, SES-5: the table keeps no trace of a forgotten session', async (t) => {
  const table = new SessionTable();
  table.set(...entry(0, 1, 5));
  table.forget(asHeight(8));
  const [key, placed] = entry(0, 1, 500);
  table.set(key, placed);
  const looks = t.intercept(placed.session, 'expires', { value: 500 });
  table.forget(asHeight(12));
  t.equal(looks().length, 0, 'a new session of that name is not looked at before its own time');
});

t.test('a restored bucket forgets the sessions that it held before', async (t) => {
  const table = new SessionTable();
  const [key, placed] = entry(0, 1, 5);
  table.set(key, placed);
  table.restore(0, new Uint8Array(0));
  t.strictSame([table.get(key), table.sizesAt(asHeight(8))[0]], [undefined, 0]);
});

t.test('SES-7: later bundles of a session open nothing', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const later = Array.from({ length: BLOCK_OPENINGS_MAX }, (_, i) => ({ ...bundle, sequence: i + 1 }));
  const flood = later.map((_, i) => ({ ...bundle, session: bundle.session + i }));
  t.equal(world.build([...flood, later[1]!])!.block.bundles.length, BLOCK_OPENINGS_MAX + 1);
  t.equal(world.build([...later, neighbourOf(bundle)])!.block.bundles.length, BLOCK_OPENINGS_MAX + 1);
});

t.test('SES-8: a control transaction takes no place in a full table', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  world.crowd(bundle, 0);
  fillOtherBuckets(t, bucketOf(sha256, bundle));
  t.equal(world.build([{ ...bundle, transactions: [world.control()] }])?.sessions.size, 0);
});

t.test('SES-5: a session that an undecided block renews takes one place, whenever it would have expired', async (t) => {
  for (const expires of [3, 4])
    for (const free of [0, 1]) {
      const world = new World();
      const bundle = world.bundle('x');
      const bucket = bucketOf(sha256, bundle);
      world.crowd(bundle, free);
      const until = (height: number) => ({
        ...world.build([world.bundle('y')])!,
        sessions: new Map([entry(bucket, 0, height)]),
      });
      world.chainState.apply(until(expires));
      const renewal = { ...until(60), opened: new Map([[bucket, 1]]) };
      t.equal(world.isAtHome(bundle, 5, [renewal]), free > 0, `expired at ${expires}, ${free} free`);
    }
});
