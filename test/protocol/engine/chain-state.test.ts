// The rules of blocks, sessions and quorums (docs/reference/spec.md) on the chain state alone: exact edges, and properties over random histories.

import { createHash } from 'node:crypto';
import t from 'tap';
import { type Bytes, concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block, BlockHeader } from '../../../protocol/chain/block.ts';
import {
  blockHash,
  bodyHash,
  decodeHeader,
  encodeHeader,
  HEADER_BYTES,
  logLeafData,
} from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import { ChainState, type Extension, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import { bucketOf, type ClientSession, SESSION_BUCKETS, sessionKey } from '../../../protocol/engine/client-sessions.ts';
import { Tally, VoteBox } from '../../../protocol/engine/votes.ts';
import { decodeStoredBlock, encodeBody, encodeStoredBlock, isRefusal } from '../../../protocol/wire/codec.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import { settingOf } from '../../../sim/world/setting.ts';
import { fc } from '../../support/property.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const text = (value: string) => Buffer.from(value);
const epoch = asEpoch(0);
const sha = (bytes: Bytes): Bytes => Uint8Array.from(createHash('sha256').update(bytes).digest());
const time = asWallTime(1_700_000_000_500);
const small = { checkpointInterval: 16, validUntilHorizon: 64 } satisfies GenesisDocument['parameters'];
const { genesis } = settingOf(4, small);

const newChainState = (of = genesis) => new ChainState({ sha256: native.sha256, genesis: of });
const proposer = asReplicaId(0);

function build(
  chainState: ChainState,
  chain: readonly Extension[],
  bundles: readonly SignedBundle[],
  at = time,
): Extension {
  const extension = chainState.build(chain, { bundles, time: at, proposer });
  if (extension === null) throw new Error('none of these bundles may stand there');
  return extension;
}

function extended(chainState: ChainState, chain: readonly Extension[], block: Block): Extension {
  const extension = chainState.extend(chain, block);
  if ('refused' in extension) throw new Error(extension.refused);
  return extension;
}

const refusal = (chainState: ChainState, chain: readonly Extension[], block: Block): string => {
  const extension = chainState.extend(chain, block);
  return 'refused' in extension ? extension.refused : 'accepted';
};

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
const logLeaves = (chainState: ChainState) => histories.get(chainState) ?? [];

function apply(chainState: ChainState, bundles: readonly SignedBundle[]): Block {
  const { block } = build(chainState, [], bundles);
  chainState.apply(extended(chainState, [], block));
  histories.set(chainState, [...logLeaves(chainState), sha(concat(Uint8Array.of(0), logLeafData(block.header)))]);
  return block;
}

function withHeader(header: BlockHeader, bundles: readonly SignedBundle[]): Block {
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(native.sha256, headerBytes), bundles };
}

/** RFC 6962, section 2.1, as it is written there: the largest power of two below n to the left. */
function rootOf(leaves: readonly Bytes[]): Bytes {
  if (leaves.length === 0) return sha(new Uint8Array(0));
  if (leaves.length === 1) return leaves[0]!;
  let k = 1;
  while (k * 2 < leaves.length) k *= 2;
  return sha(concat(Uint8Array.of(1), rootOf(leaves.slice(0, k)), rootOf(leaves.slice(k))));
}

let names = 0;
/** Returns a bundle from a new client. */
function fresh(validUntil = 60): SignedBundle {
  return new SimClient(genesis, `fresh-${names++}`).bundle([text('x')], { validUntil });
}

/** Empty blocks are invalid, so a new client's bundle advances the height. */
function advanceTo(chainState: ChainState, height: number): void {
  while (chainState.height < height) {
    apply(chainState, [fresh(chainState.height + 1)]);
    if (chainState.height % small.checkpointInterval === 0) chainState.checkpoint();
  }
}

// ---- blocks -----------------------------------------------------------------------------------------------------------

t.test('BLK-1: the hash of a block is the SHA-256 of its 256 bytes', async (t) => {
  const chainState = newChainState();
  const { block } = build(chainState, [], [fresh()]);
  t.equal(HEADER_BYTES, 256);
  t.equal(block.headerBytes.length, 256);
  t.ok(equalBytes(block.hash, sha(block.headerBytes)));
  t.strictSame(decodeHeader(block.headerBytes), block.header, 'and the bytes say what the header says');
  t.equal(decodeHeader(block.headerBytes.slice(1)), undefined);
});

t.test('BLK-2: every block names its parent, from the genesis block that everyone computes', async (t) => {
  const chainState = newChainState();
  const again = settingOf(4, small);
  t.ok(equalBytes(chainState.genesisBlock.hash, newChainState(again.genesis).genesisBlock.hash));
  const others = settingOf(4, { ...small, window: 3 }).genesis;
  t.notOk(
    equalBytes(chainState.genesisBlock.hash, newChainState(others).genesisBlock.hash),
    'another document, another chain',
  );
  t.strictSame([chainState.genesisBlock.header.height, chainState.genesisBlock.header.transactionTotal], [0, 0]);
  const first = build(chainState, [], [fresh()]);
  t.ok(equalBytes(first.block.header.parent, chainState.genesisBlock.hash));
  t.equal(first.block.header.height, 1);
  const second = build(chainState, [first], [fresh()]);
  t.ok(equalBytes(second.block.header.parent, first.block.hash));
  const wrong = [
    { parent: chainState.genesisBlock.hash },
    { height: asHeight(3) },
    { height: asHeight(1) },
    { parent: asHash(new Uint8Array(32)) },
  ];
  for (const change of wrong) {
    const block = withHeader({ ...second.block.header, ...change }, second.block.bundles);
    t.equal(refusal(chainState, [first], block), 'block-wrong-parent');
  }
  t.equal(refusal(chainState, [], second.block), 'block-wrong-parent', 'nothing stands on a block that is not there');
  t.throws(() => chainState.apply(second), InvariantViolation);
});

t.test('BLK-3: both roots are those of RFC 6962', async (t) => {
  const chainState = newChainState();
  const client = new SimClient(genesis, 'roots');
  const leaves: Bytes[] = [];
  for (let height = 1; height <= 9; height++) {
    const bundles = [1, 2, height].map((count) =>
      client.bundle(Array.from({ length: count }, (_, i) => text(`${height}-${i}`))),
    );
    const { block } = build(
      chainState,
      [],
      bundles.map((bundle) => ({ ...bundle, validUntil: asHeight(60) })),
    );
    const transactions = bundles.flatMap((bundle) => bundle.transactions);
    const expected = rootOf(transactions.map((transaction) => sha(concat(Uint8Array.of(0), transaction))));
    t.ok(equalBytes(block.header.transactionRoot, expected), `the transactions of block ${height}`);
    leaves.push(sha(concat(Uint8Array.of(0), logLeafData(block.header))));
    t.ok(equalBytes(block.header.logRoot, rootOf(leaves)), `the log with block ${height}`);
    const lie = { ...block.header, logRoot: asHash(sha(block.header.logRoot)) };
    t.equal(refusal(chainState, [], withHeader(lie, block.bundles)), 'block-log-root-wrong');
    chainState.apply(extended(chainState, [], block));
  }
});

// The compiler runs this test: the build fails if the two clocks are interchangeable.
// @ts-expect-error: the clock of the timers dates no block
asMillis(0) satisfies Parameters<ChainState['build']>[1]['time'];
// @ts-expect-error: the time of a block sets no timer
time satisfies ReturnType<typeof asMillis>;

t.test('BLK-4: time does not run back', async (t) => {
  const chainState = newChainState();
  const first = build(chainState, [], [fresh()]);
  const next = build(chainState, [first], [fresh()]).block;
  const at = (by: number) => withHeader({ ...next.header, time: asWallTime(time + by) }, next.bundles);
  t.equal(refusal(chainState, [first], at(-1)), 'block-time-runs-back');
  t.not(refusal(chainState, [first], at(0)), 'block-time-runs-back', 'the same is enough');
  const early = build(chainState, [first], [fresh()], asWallTime(time - 1000));
  t.equal(early.block.header.time, time, "a primary whose clock is behind takes its parent's time");
});

t.test('BLK-5: the header commits to the body, and the limits hold', async (t) => {
  const chainState = newChainState();
  const bundles = [fresh(), fresh(), fresh()];
  const { block } = build(chainState, [], bundles);
  const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
  const verdict = (of: Block, body = of.bundles) => {
    const stored = decodeStoredBlock({ header: of.headerBytes, body: encodeBody(body) }, context);
    return isRefusal(stored) ? `${stored.refused} ${stored.field}` : 'ok';
  };
  t.equal(verdict(block), 'ok');
  t.ok(equalBytes(encodeStoredBlock(block).body, encodeBody(bundles)));
  const [a, b, c] = bundles;
  t.equal(verdict(block, [b!, a!, c!]), 'block-body-mismatch bodyHash', 'order');
  t.equal(verdict(block, [a!, b!]), 'block-body-mismatch bundleCount');
  t.equal(
    verdict(block, [a!, b!, { ...c!, signature: new Uint8Array(64) }]),
    'block-body-mismatch bodyHash',
    'signature',
  );
  const change = (header: Partial<BlockHeader>) => verdict(withHeader({ ...block.header, ...header }, bundles));
  t.equal(change({ bundleCount: 2 }), 'block-body-mismatch bundleCount');
  t.equal(change({ transactionCount: 2 }), 'block-body-mismatch transactionCount');
  t.equal(change({ transactionCount: 4 }), 'block-body-mismatch transactionCount');
  t.equal(change({ payloadBytes: block.header.payloadBytes + 1 }), 'block-body-mismatch payloadBytes');
  t.equal(change({ transactionRoot: asHash(new Uint8Array(32)) }), 'block-body-mismatch transactionRoot');
  const total = { ...block.header, transactionTotal: block.header.transactionTotal + 1 };
  t.equal(refusal(chainState, [], withHeader(total, bundles)), 'block-totals-wrong');

  const tight = settingOf(4, { ...small, blockBundlesMax: 2 }).genesis;
  const limited = newChainState(tight);
  const clients = [1, 2, 3].map((i) => new SimClient(tight, `tight-${i}`).bundle([text('x')], { validUntil: 60 }));
  t.not(refusal(limited, [], build(limited, [], clients.slice(1)).block), 'block-too-large');
  t.equal(refusal(limited, [], build(limited, [], clients).block), 'block-too-large', 'one bundle too many');
  const large = Array.from({ length: 3 }, (_, i) =>
    new SimClient(genesis, `large-${i}`).bundle([new Uint8Array(131_000), new Uint8Array(131_000)], {
      validUntil: 60,
    }),
  );
  t.equal(refusal(chainState, [], build(chainState, [], large).block), 'block-too-large', 'one byte too many');
});

t.test('BLK-8: a block of tiny transactions holds as many as its bytes allow at 32 each, or a bundle', async (t) => {
  const tiny = (count: number, parameters: { blockBytesMax: number; bundleTransactionsMax: number }) => {
    const { genesis } = settingOf(4, { ...small, bundleBytesMax: 1024, transactionBytesMax: 700, ...parameters });
    const one = (_: unknown, i: number) =>
      new SimClient(genesis, `tiny-${i}`).bundle(
        Array.from({ length: 8 }, () => text('x')),
        { validUntil: 60 },
      );
    const chainState = newChainState(genesis);
    const bundles = Array.from({ length: count / 8 }, one);
    const { block } = build(chainState, [], bundles);
    const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
    const stored = decodeStoredBlock({ header: block.headerBytes, body: encodeBody(bundles) }, context);
    return [refusal(chainState, [], block), isRefusal(stored) ? stored.field : 'ok'];
  };
  const refused = ['block-too-large', 'block.transactionCount'];
  const bytes = { blockBytesMax: 2048, bundleTransactionsMax: 8 };
  t.strictSame(tiny(64, bytes), ['accepted', 'ok'], '2048 / 32');
  t.strictSame(tiny(72, bytes), refused);
  const large = { blockBytesMax: 1024, bundleTransactionsMax: 40 };
  t.strictSame(tiny(40, large), ['accepted', 'ok'], 'what one bundle may hold');
  t.strictSame(tiny(48, large), refused);
});

t.test('BLK-6: a block holds at least one bundle', async (t) => {
  const chainState = newChainState();
  const { header } = build(chainState, [], [fresh()]).block;
  t.equal(refusal(chainState, [], withHeader(header, [])), 'block-empty');
  t.equal(chainState.build([], { bundles: [], time, proposer }), null, 'and nobody builds another one');
});

// ---- sessions ---------------------------------------------------------------------------------------------------------

t.test('SES-1: the last sequence plus one, from 1', async (t) => {
  const chainState = newChainState();
  const client = new SimClient(genesis, 'sequence');
  const at = (sequence: number) => client.bundle([text(`s${sequence}`)], { sequence, validUntil: 30 });
  const verdict = (...sequences: number[]) => refusal(chainState, [], unchecked(chainState, sequences.map(at)));
  t.equal(verdict(2), 'block-bundle-out-of-sequence', 'a new session starts at 1');
  t.equal(verdict(1), 'accepted');
  t.equal(verdict(1, 2, 3), 'accepted');
  t.equal(verdict(1, 3), 'block-bundle-out-of-sequence', 'no gap');
  t.equal(verdict(1, 1), 'block-bundle-out-of-sequence', 'no repetition');
  t.equal(verdict(2, 1), 'block-bundle-out-of-sequence', 'in order');
  apply(chainState, [at(1), at(2)]);
  for (const sequence of [1, 2, 4]) t.equal(verdict(sequence), 'block-bundle-out-of-sequence', `${sequence} after 2`);
  t.equal(verdict(3), 'accepted');
  const twin = new SimClient(genesis, 'sequence', 2).bundle([text('x')], { validUntil: 30 });
  t.equal(refusal(chainState, [], unchecked(chainState, [twin])), 'accepted', 'another session counts for itself');
  t.equal(chainState.build([], { bundles: [at(2)], time, proposer }), null, 'and no primary proposes it');
});

t.test('REQ-5: a primary omits only the bundles that would make its block invalid', async (t) => {
  const chainState = newChainState();
  const client = new SimClient(genesis, 'picky');
  const at = (sequence: number, validUntil = 30) => client.bundle([text(`s${sequence}`)], { sequence, validUntil });
  const others = [fresh(), fresh()];
  const candidates = [at(2), others[0]!, at(1), at(1), at(3), fresh(0), at(2, 29), fresh(66), others[1]!];
  const { block } = build(chainState, [], candidates);
  t.strictSame(
    block.bundles.map((bundle) => candidates.indexOf(bundle)),
    [1, 2, 6, 8],
  );
  t.equal(refusal(chainState, [], block), 'accepted');
});

t.test('SES-2: a bundle is valid from valid-until minus the horizon to valid-until', async (t) => {
  const chainState = newChainState();
  advanceTo(chainState, 9);
  const verdict = (validUntil: number) => refusal(chainState, [], unchecked(chainState, [fresh(validUntil)]));
  t.equal(verdict(9), 'block-bundle-out-of-date');
  t.equal(verdict(10), 'accepted', 'at its last height');
  t.equal(verdict(74), 'accepted', 'at its first one');
  t.equal(verdict(75), 'block-bundle-out-of-date');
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
  t.equal(chainState.session([], first, asHeight(20))?.lastSequence, 2, 'kept in the table until a checkpoint');
  advanceTo(chainState, 32);
  const kept = chainState.sessionCount;
  chainState.checkpoint();
  t.equal(chainState.sessionCount, kept);
  t.equal(chainState.session([], first, asHeight(20)), undefined, 'which forgets it');
});

// ---- properties -------------------------------------------------------------------------------------------------------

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

/** Returns bundles for the next block of this chain, in sequence. The chain state checks no signatures, so none are made. */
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

t.test('SES-4, BLK-2: build and extend agree; undecided and decided blocks give the same results', async (t) => {
  fc.assert(
    fc.property(moves, fc.nat(6), (blocks, depth) => {
      const [writer, reader] = [newChainState(), newChainState()];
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
  const receipt: ClientSession | undefined = chainState.session(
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
    if (bucketOf(native.sha256, bundle) === 0) inFirst.push(bundle);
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

// ---- quorums and votes --------------------------------------------------------------------------------------------------

t.test('PBFT-Q-1: sizes for any n from 4 up', async (t) => {
  const wrong: number[] = [];
  for (let n = 4; n <= 128; n++) {
    const { f, quorum, oneHonest } = byzantineQuorums(n);
    const mostFaulty = 3 * f < n && 3 * (f + 1) >= n;
    const overlap = 2 * quorum - n > f;
    const alive = quorum <= n - f;
    const smallest = 2 * (quorum - 1) - n <= f;
    if (!mostFaulty || !overlap || !alive || !smallest || oneHonest !== f + 1) wrong.push(n);
  }
  t.strictSame(wrong, []);
  t.strictSame(
    [4, 5, 6, 7, 10, 13].map((n) => byzantineQuorums(n).quorum),
    [3, 4, 4, 5, 7, 9],
  );
  for (const n of [0, 1, 3, 129, 4.5]) t.throws(() => byzantineQuorums(n), InvariantViolation, `${n}`);
});

t.test('PBFT-P-2, PBFT-P-3: votes are counted once, by replica and hash', async (t) => {
  const hash = (i: number) => asHash(new Uint8Array(32).fill(i));
  const signature = (i: number) => new Uint8Array(64).fill(i);
  for (let n = 4; n <= 40; n++) {
    const quorums = byzantineQuorums(n);
    const votes = new VoteBox(epoch, quorums);
    const height = asHeight(1);
    const add = (id: number, h = 1) => votes.add('prepare', height, hash(h), asReplicaId(id), signature(id));
    // f faulty ones vote twice, for another hash first.
    for (let id = 0; id < quorums.f; id++) add(id, 2);
    const verdicts = Array.from({ length: quorums.f }, (_, id) => add(id));
    const honest = Array.from({ length: quorums.quorum - 1 }, (_, i) => n - 1 - i);
    for (const id of honest) add(id);
    const repeated = honest.map((id) => add(id));
    const early = votes.certificate('prepare', asView(3), height, hash(1));
    const last = n - quorums.quorum;
    if (last < quorums.f) t.fail(`n = ${n}: the honest are too few`);
    add(last);
    const certificate = votes.certificate('prepare', asView(3), height, hash(1));
    const signers = certificate?.signatures.map(({ replica }) => Number(replica)) ?? [];
    const rising = signers.every((id, i) => i === 0 || id > signers[i - 1]!);
    t.ok(
      verdicts.every((verdict) => verdict === 'conflicting') &&
        repeated.every((verdict) => verdict === 'repeated') &&
        early === undefined &&
        signers.length === quorums.quorum &&
        rising &&
        votes.certificate('commit', asView(3), height, hash(1)) === undefined &&
        votes.certificate('prepare', asView(3), asHeight(2), hash(1)) === undefined,
      `n = ${n}`,
    );
    t.ok(equalBytes(votes.quorumHash('prepare', height) ?? hash(9), hash(1)));
    t.ok(certificate?.signatures.every(({ replica, signature: s }) => equalBytes(s, signature(replica))));
    votes.forgetUpTo(height);
    t.strictSame(votes.heights(), []);
  }
});

t.test('PBFT-P-3: a tally holds one value for each replica', async (t) => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(6), fc.constantFrom('a', 'b', 'c'))), (said) => {
      const tally = new Tally<number>();
      const model = new Map<number, [string, number]>();
      for (const [index, [id, key]] of said.entries()) {
        tally.set(asReplicaId(id), key, index);
        model.set(id, [key, index]);
      }
      return ['a', 'b', 'c'].every((key) => {
        const expected = [...model].filter(([, [k]]) => k === key).sort(([x], [y]) => x - y);
        const found = tally.withKey(key) as [ReplicaId, number][];
        return (
          found.length === expected.length &&
          found.every(([id, v], i) => id === expected[i]![0] && v === expected[i]![1][1])
        );
      });
    }),
    { seed: 13, numRuns: 100 },
  );
  t.pass('over random votes');
});
