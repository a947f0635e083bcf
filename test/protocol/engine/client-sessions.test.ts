// The table of sessions: sequence numbers, expiry, full buckets, and properties over random histories.

import t from 'tap';
import { type Bytes, concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { type Block, bodyHash, logLeafData } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import { type ChainState, type Extension, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import {
  BLOCK_OPENINGS_MAX,
  type ClientSession,
  homeBucketOf,
  SESSION_BUCKETS,
  SessionTable,
  sessionKey,
} from '../../../protocol/engine/client-sessions.ts';
import { decodeStoredBlock, encodeStoredBlock, isRefusal } from '../../../protocol/wire/codec.ts';
import {
  build,
  entry,
  extended,
  fresh,
  genesis,
  newChainState,
  proposer,
  refusal,
  rootOf,
  sha,
  time,
  World,
  withHeader,
} from '../../support/core/chain-state-kit.ts';
import { sha256 } from '../../support/core/epoch-world.ts';
import { fillOtherBuckets } from '../../support/core/full-table.ts';
import { text } from '../../support/core/solo.ts';
import { fc } from '../../support/property.ts';

t.setTimeout(0);

const shortHorizon = { checkpointInterval: 16, validUntilHorizon: 64 } satisfies GenesisDocument['parameters'];
const logLeaves = (chainState: ChainState) => histories.get(chainState) ?? [];

/** Returns a block of these bundles with a correct header, even if the bundles break the rules. */
function unchecked(chainState: ChainState, bundles: readonly SignedBundle[], at = time): Block {
  const { header: parent, hash } = chainState.head;
  const careless = newChainState();
  // We cannot build a chain state with the same head and no sessions, so alter a valid block instead.
  const valid = build(chainState, [], [fresh(parent.height + 1)], at).block;
  const leaves = bundles.flatMap((bundle) => bundle.leaves);
  const header = {
    ...valid.header,
    parent: hash,
    bodyHash: bodyHash(native.sha256, bundles),
    bundleCount: bundles.length,
    transactionCount: leaves.length,
    transactionTotal: parent.transactionTotal + leaves.length,
    transactionRoot: asHash(rootOf(leaves)),
    payloadBytes: bundles.reduce((sum, bundle) => sum + bundle.payload.length, 0),
    memberSetHash: careless.memberSetHash,
  };
  const logRoot = asHash(rootOf([...logLeaves(chainState), sha(concat(Uint8Array.of(0), logLeafData(header)))]));
  return withHeader({ ...header, logRoot }, bundles);
}

const histories = new WeakMap<ChainState, Bytes[]>();

function apply(chainState: ChainState, bundles: readonly SignedBundle[]): Block {
  const { block } = build(chainState, [], bundles);
  chainState.apply(extended(chainState, [], block));
  histories.set(chainState, [...logLeaves(chainState), sha(concat(Uint8Array.of(0), logLeafData(block.header)))]);
  return block;
}

/** Empty blocks are invalid, so a new client's bundle advances the height. */
function advanceTo(chainState: ChainState, height: number): void {
  while (chainState.height < height) {
    apply(chainState, [fresh(chainState.height + 1)]);
    if (chainState.height % shortHorizon.checkpointInterval === 0) chainState.checkpoint();
  }
}

interface Move {
  readonly client: number;
  readonly session: number;
  readonly transactions: number;
  readonly lasts: number;
}

const moves = fc.array(
  fc.array(
    fc.record({
      client: fc.nat(3),
      session: fc.nat(2),
      transactions: fc.integer({ min: 1, max: 3 }),
      lasts: fc.integer({ min: 0, max: 40 }),
    }),
    { minLength: 1, maxLength: 4 },
  ),
  { minLength: 1, maxLength: 40 },
);
const keys = [0, 1, 2, 3].map((i) => new SimClient(genesis, `property-${i}`));

/**
 * Returns bundles for the next block of this chain, in sequence.
 * The chain state checks no signatures, so none are made.
 */
function bundlesOf(chainState: ChainState, chain: readonly Extension[], block: readonly Move[]): SignedBundle[] {
  const height = asHeight(chainState.height + chain.length + 1);
  const taken = new Map<string, number>();
  return block.map(({ client, session, transactions, lasts }, index) => {
    const named = { client: keys[client]!.key.publicKey, session };
    const key = sessionKey(named);
    const data = Array.from({ length: transactions }, (_, i) => text(`${height}/${index}/${i}`));
    const maker = new SimClient(genesis, `property-${client}`, session);
    const draft = maker.bundle(data, { sequence: 1, validUntil: height + lasts });
    const sequence = taken.get(key) ?? chainState.nextSequence(chain, draft, height);
    taken.set(key, sequence + 1);
    return maker.bundle(data, { sequence, validUntil: height + lasts });
  });
}

const copyOf = (block: Block): Block => {
  const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
  const decoded = decodeStoredBlock(encodeStoredBlock(block), context);
  if (isRefusal(decoded)) throw new Error(decoded.refused);
  return decoded;
};

/** Returns the same bundle in the next session that falls into its bucket. */
function neighbourOf(bundle: SignedBundle): SignedBundle {
  const bucket = homeBucketOf(sha256, bundle);
  let session = bundle.session + 1;
  while (homeBucketOf(sha256, { client: bundle.client, session }) !== bucket) session += 1;
  return { ...bundle, session };
}

t.test('SES-1: the last sequence plus one, from 1', async (t) => {
  const chainState = newChainState();
  const client = new SimClient(genesis, 'sequence');
  const at = (sequence: number) => client.bundle([text(`s${sequence}`)], { sequence, validUntil: 30 });
  const result = (...sequences: number[]) => refusal(chainState, [], unchecked(chainState, sequences.map(at)));
  t.equal(result(2), 'block-bundle-out-of-sequence', 'a new session starts at 1');
  t.equal(result(1), 'accepted');
  t.equal(result(1, 2, 3), 'accepted');
  t.equal(result(1, 3), 'block-bundle-out-of-sequence', 'no gap');
  t.equal(result(1, 1), 'block-bundle-out-of-sequence', 'no repetition');
  t.equal(result(2, 1), 'block-bundle-out-of-sequence', 'in order');
  apply(chainState, [at(1), at(2)]);
  for (const sequence of [1, 2, 4]) t.equal(result(sequence), 'block-bundle-out-of-sequence', `${sequence} after 2`);
  t.equal(result(3), 'accepted');
  const twin = new SimClient(genesis, 'sequence', 2).bundle([text('x')], { validUntil: 30 });
  t.equal(refusal(chainState, [], unchecked(chainState, [twin])), 'accepted', 'another session counts for itself');
  t.equal(chainState.build([], { bundles: [at(2)], time, proposer }), null, 'and no primary proposes it');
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

t.test('SES-2: a bundle is valid from valid-until minus the horizon to valid-until', async (t) => {
  const chainState = newChainState();
  advanceTo(chainState, 9);
  const result = (validUntil: number) => refusal(chainState, [], unchecked(chainState, [fresh(validUntil)]));
  t.equal(result(9), 'block-bundle-out-of-date');
  t.equal(result(10), 'accepted', 'at its last height');
  t.equal(result(74), 'accepted', 'at its first one');
  t.equal(result(75), 'block-bundle-out-of-date');
});

t.test('SES-3: a session is forgotten when all its bundles have expired, and not before', async (t) => {
  const chainState = newChainState();
  const client = new SimClient(genesis, 'forgotten');
  const first = client.bundle([text('first')], { validUntil: 20 });
  const second = client.bundle([text('second')], { validUntil: 12 });
  apply(chainState, [first, second]);
  const sequence = (height: number) => chainState.nextSequence([], first, asHeight(height));
  t.equal(sequence(20), 3, "remembered at the highest valid-until of its bundles, not the last one's");
  t.equal(sequence(21), 1, 'and a new one from there');
  advanceTo(chainState, 19);
  t.equal(
    refusal(chainState, [], unchecked(chainState, [first])),
    'block-bundle-out-of-sequence',
    'a replay at its last height',
  );
  const third = client.bundle([text('third')], { sequence: 3, validUntil: 20 });
  t.equal(refusal(chainState, [], unchecked(chainState, [third])), 'accepted');
  advanceTo(chainState, 20);
  t.equal(refusal(chainState, [], unchecked(chainState, [first])), 'block-bundle-out-of-date', 'and one after it');
  const anew = client.bundle([text('anew')], { sequence: 1, validUntil: 40 });
  t.equal(refusal(chainState, [], unchecked(chainState, [anew])), 'accepted', 'a new life of the session');
  t.equal(chainState.findLiveSession([], first, asHeight(20))?.lastSequence, 2, 'kept in the table until a checkpoint');
  advanceTo(chainState, 32);
  const kept = chainState.sessionCount;
  chainState.checkpoint();
  t.equal(chainState.sessionCount, kept);
  t.equal(chainState.findLiveSession([], first, asHeight(20)), undefined, 'which forgets it');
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

t.test('SES-3: a session is forgotten above its expiry, in its bucket and in its chunk', async (t) => {
  const table = new SessionTable();
  table.set(...entry(0, 1, 5));
  const after = (height: number) => {
    table.evictExpired(asHeight(height));
    return [table.size, table.bucketSize(0), table.drainChangedBuckets().map(({ bytes }) => bytes.length > 0)];
  };
  t.same(after(5), [1, 1, [true]]);
  t.same(after(6), [0, 0, [false]]);
  t.same(table.dump().buckets, []);
});

t.test('SES-3, SES-5: the table keeps no trace of a forgotten session', async (t) => {
  const table = new SessionTable();
  table.set(...entry(0, 1, 5));
  table.evictExpired(asHeight(8));
  const [key, bucketed] = entry(0, 1, 500);
  table.set(key, bucketed);
  const looks = t.intercept(bucketed.session, 'expires', { value: 500 });
  table.evictExpired(asHeight(12));
  t.equal(looks().length, 0, 'a new session of that name is not looked at before its own time');
});

t.test('SES-4, BLK-2: build and extend agree; undecided and decided blocks give the same results', async (t) => {
  fc.assert(
    fc.property(moves, fc.nat(6), (blocks, depth) => {
      const writer = newChainState();
      const reader = newChainState();
      const chain: Extension[] = [];
      for (const move of blocks) {
        const built = build(writer, chain, bundlesOf(writer, chain, move));
        chain.push(built);
        // The reader has decided everything; the writer keeps up to `depth` blocks undecided.
        reader.apply(extended(reader, [], copyOf(built.block)));
        if (chain.length > depth) writer.apply(chain.shift()!);
        const probe = bundlesOf(reader, [], move);
        const next = build(reader, [], probe).block;
        if (refusal(writer, chain, next) !== 'accepted') return false;
        const replay = withHeader({ ...next.header }, built.block.bundles);
        if (refusal(writer, chain, replay) !== refusal(reader, [], replay)) return false;
      }
      for (const extension of chain) writer.apply(extension);
      return equalBytes(writer.checkpoint().stateDigest, reader.checkpoint().stateDigest);
    }),
    { seed: 11, numRuns: 25 },
  );
  t.pass('over random histories');
});

t.test('SES-4, SES-3: a state restored from its chunks is the same state', async (t) => {
  fc.assert(
    fc.property(moves, fc.integer({ min: 1, max: 40 }), (blocks, at) => {
      const chainState = newChainState();
      const chunks = new Map<number, Bytes>();
      let restored: ChainState | null = null;
      for (const [index, move] of blocks.entries()) {
        const { block } = build(chainState, [], bundlesOf(chainState, [], move));
        if (restored !== null && refusal(restored, [], block) !== 'accepted') return false;
        for (const one of [chainState, restored]) if (one !== null) one.apply(extended(one, [], copyOf(block)));
        if (chainState.height % 4 === 0 || index + 1 === at) {
          const { stateDigest, logRoot, changed } = chainState.checkpoint();
          for (const { chunk, bytes } of changed) chunks.set(chunk, bytes);
          if (!equalBytes(logRoot, block.header.logRoot)) return false;
          if (restored !== null) {
            if (!equalBytes(restored.checkpoint().stateDigest, stateDigest)) return false;
          } else if (index + 1 >= at) {
            restored = newChainState();
            restored.restore(chainState.head.header, chainState.head.hash, chunks);
            if (!equalBytes(restored.stateDigest, stateDigest)) return false;
            if (restored.sessionCount !== chainState.sessionCount) return false;
          }
        }
      }
      return true;
    }),
    { seed: 12, numRuns: 25 },
  );
  t.equal(STATE_CHUNKS, 1 + SESSION_BUCKETS);
  const chainState = newChainState();
  const digest = toHex(chainState.checkpoint().stateDigest);
  apply(chainState, [fresh()]);
  t.not(toHex(chainState.checkpoint().stateDigest), digest, 'and another state has another digest');
  const receipt: ClientSession | undefined = chainState.findLiveSession(
    [],
    { ...fresh(), client: new Uint8Array(32) },
    asHeight(1),
  );
  t.equal(receipt, undefined);
});

t.test('SES-4: the digest does not remember in which order sessions came', async (t) => {
  // Two sessions of one bucket, the first one too, opened against the order of their keys.
  const inFirst: SignedBundle[] = [];
  for (let i = 0; inFirst.length < 2; i++) {
    const bundle = new SimClient(genesis, `order-${i}`).bundle([text('x')], { validUntil: 40 });
    if (homeBucketOf(native.sha256, bundle) === 0) inFirst.push(bundle);
  }
  const [low, high] = inFirst.sort((a, b) => (toHex(a.client) < toHex(b.client) ? -1 : 1));
  const chainState = newChainState();
  for (const bundle of [high!, low!]) apply(chainState, [bundle]);
  const { changed } = chainState.checkpoint();
  const written = changed.find(({ chunk }) => chunk === 1)!.bytes;
  t.ok(equalBytes(written.subarray(0, 32), low!.client), 'by key, whoever came first');
  const restored = newChainState();
  restored.restore(
    chainState.head.header,
    chainState.head.hash,
    new Map(changed.map(({ chunk, bytes }) => [chunk, bytes])),
  );
  t.equal(restored.sessionCount, 2);
  const { block } = build(chainState, [], [{ ...high!, sequence: 2 }]);
  for (const one of [chainState, restored]) one.apply(extended(one, [], block));
  t.ok(equalBytes(restored.checkpoint().stateDigest, chainState.checkpoint().stateDigest));

  // A forgotten session must leave its chunk, or a restored state would keep it forever.
  const cleared = newChainState();
  apply(cleared, [low!]);
  cleared.checkpoint();
  for (let height = 2; height <= 41; height++) apply(cleared, [fresh(height)]);
  const forgotten = cleared.checkpoint().changed.find(({ chunk }) => chunk === 1);
  t.equal(forgotten?.bytes.length, 0);
});

t.test('SES-4, SES-5: a session that opens again changes its bucket only if it was forgotten', async (t) => {
  for (const expires of [3, 4]) {
    const world = new World();
    const bundle = world.bundle('x');
    world.crowd(bundle, 0, 3);
    const extension = world.build([{ ...bundle, validUntil: asHeight(expires) }])!;
    const results = [world.isAtHome(bundle, 5, [extension])];
    world.chainState.apply(extension);
    results.push(world.isAtHome(bundle, 5));
    world.idle(2).chainState.checkpoint();
    results.push(world.isAtHome(bundle, 5));
    t.same(results, Array(3).fill(expires < 4), 'however many of the blocks below are decided');
  }
});

t.test('SES-4: a restored chunk replaces the sessions of its bucket, and later changes merge into it', async (t) => {
  const source = new SessionTable();
  const table = new SessionTable();
  for (const number of [2, 4, 6]) source.set(...entry(0, number, 50));
  table.set(...entry(0, 1, 5));
  table.restoreBucket(0, source.dump().buckets[0]![1]);
  table.evictExpired(asHeight(8));
  for (const each of [source, table]) for (const number of [7, 4, 3]) each.set(...entry(0, number, 60));
  t.same(table.drainChangedBuckets(), source.drainChangedBuckets());
});

t.test('SES-4: a session that opens again in another bucket leaves the same chunks, forgotten or not', async (t) => {
  const [forgotten, kept] = [8, 0].map((height) => {
    const table = new SessionTable();
    table.set(...entry(0, 1, 5));
    table.drainChangedBuckets();
    table.evictExpired(asHeight(height));
    table.set(...entry(1, 1, 50));
    return table.drainChangedBuckets().map(({ bytes }) => bytes.length);
  });
  t.same([forgotten, kept], Array(2).fill([0, 72]));
});

t.test('SES-5: the last entry of the table is taken once, also before its block is decided', async (t) => {
  const world = new World();
  const first = world.bundle('x');
  const second = world.bundle('y');
  world.crowd(first, 1);
  fillOtherBuckets(t, homeBucketOf(sha256, first));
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

t.test('SES-5: a session in an undecided block keeps its entry until a checkpoint would forget it', async (t) => {
  const world = new World();
  const first = world.bundle('x');
  const second = neighbourOf(first);
  world.crowd(first, 1);
  const hasRoom = (expires: number, height: number) =>
    world.isAtHome(second, height, [world.build([{ ...first, validUntil: asHeight(expires) }])!]);
  t.same([hasRoom(3, 4), hasRoom(3, 5), hasRoom(4, 5)], [false, true, false]);
});

t.test('SES-5: a session that expires and opens again has one entry', async (t) => {
  const world = new World();
  const first = world.bundle('x');
  world.crowd(first, 2);
  world.decide({ ...first, validUntil: asHeight(2) });
  t.ok(world.isAtHome(neighbourOf(first), 4, [world.build([first])!]));
});

t.test('SES-5: a session that an undecided block renews takes one entry, whenever it would have expired', async (t) => {
  for (const expires of [3, 4])
    for (const free of [0, 1]) {
      const world = new World();
      const bundle = world.bundle('x');
      const bucket = homeBucketOf(sha256, bundle);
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

t.test('SES-6: a session remembers the positions of the transactions of its last bundle', async (t) => {
  const world = new World();
  const bundle = world.bundle('z');
  world.decide(world.bundle('x', 'y'), bundle);
  t.has(world.chainState.findLiveSession([], bundle, bundle.validUntil), {
    height: 1,
    firstTransaction: 2,
    transactionCount: 1,
  });
});

t.test('SES-7: a block opens 64 sessions at most', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const flood = Array.from({ length: BLOCK_OPENINGS_MAX + 1 }, (_, session) => ({ ...bundle, session }));
  const { bundles } = world.build(flood)!.block;
  t.equal(bundles.length, BLOCK_OPENINGS_MAX);
});

t.test('SES-7: later bundles of a session open nothing', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const later = Array.from({ length: BLOCK_OPENINGS_MAX }, (_, i) => ({ ...bundle, sequence: i + 1 }));
  const flood = later.map((_, i) => ({ ...bundle, session: bundle.session + i }));
  t.equal(world.build([...flood, later[1]!])!.block.bundles.length, BLOCK_OPENINGS_MAX + 1);
  t.equal(world.build([...later, neighbourOf(bundle)])!.block.bundles.length, BLOCK_OPENINGS_MAX + 1);
});

t.test('SES-8: a control transaction is ordered although the table is full', async (t) => {
  const world = new World();
  const plain = world.bundle('x');
  const control = { ...world.bundle(world.control()), session: plain.session };
  world.crowd(plain, 0);
  fillOtherBuckets(t, homeBucketOf(sha256, plain));
  t.notOk(world.chainState.isSessionTableFull(control, world.chainState.height));
  t.equal(world.build([control])?.next?.epoch, 1);
});

t.test('SES-8: a control transaction takes no entry in a full table', async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  world.crowd(bundle, 0);
  fillOtherBuckets(t, homeBucketOf(sha256, bundle));
  t.equal(world.build([{ ...bundle, transactions: [world.control()] }])?.sessions.size, 0);
});

t.test('a restored bucket forgets the sessions that it held before', async (t) => {
  const table = new SessionTable();
  const [key, bucketed] = entry(0, 1, 5);
  table.set(key, bucketed);
  table.restoreBucket(0, new Uint8Array(0));
  t.strictSame([table.get(key), table.bucketSizesAt(asHeight(8))[0]], [undefined, 0]);
});
