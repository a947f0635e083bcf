// The rules of blocks on the chain state alone, at their exact limits.

import t from 'tap';
import { type Bytes, concat, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { asEpoch, asHash, asHeight, asMillis, asWallTime } from '../../../protocol/base/types.ts';
import {
  type Block,
  type BlockHeader,
  decodeHeader,
  HEADER_BYTES,
  logLeafData,
} from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { blockTransactionsMax, type GenesisDocument } from '../../../protocol/chain/genesis.ts';
import { bodyMarks } from '../../../protocol/chain/transaction-tree.ts';
import type { ChainState } from '../../../protocol/engine/chain-state.ts';
import { decodeStoredBlock, encodeBody, encodeStoredBlock, isRefusal } from '../../../protocol/wire/codec.ts';
import {
  build,
  extended,
  fresh,
  genesis,
  newChainState,
  proposed,
  proposer,
  refusal,
  rootOf,
  sha,
  stranger,
  time,
  World,
  withHeader,
} from '../../support/core/chain-state-kit.ts';
import { sha256 } from '../../support/core/epoch-world.ts';
import { altered, text } from '../../support/core/solo.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const shortHorizon = { checkpointInterval: 16, validUntilHorizon: 64 } satisfies GenesisDocument['parameters'];

// ---- blocks ---------------------------------------------------------------------------------------------------------

t.test('BLK-1: the hash of a block is the SHA-256 of its 256 bytes', async (t) => {
  const chainState = newChainState();
  const { block } = build(chainState, [], [fresh()]);
  t.equal(HEADER_BYTES, 288);
  t.equal(block.headerBytes.length, 288);
  t.ok(equalBytes(block.hash, sha(block.headerBytes)));
  t.strictSame(decodeHeader(block.headerBytes), block.header, 'and the bytes say what the header says');
  t.equal(decodeHeader(block.headerBytes.slice(1)), undefined);
});

t.test('BLK-2: every block names its parent, from the genesis block that everyone computes', async (t) => {
  const chainState = newChainState();
  const again = settingOf(4, shortHorizon);
  t.ok(equalBytes(chainState.genesisBlock.hash, newChainState(again.genesis).genesisBlock.hash));
  const others = settingOf(4, { ...shortHorizon, window: 3 }).genesis;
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

t.test('BLK-2, BLK-5, BLK-8: a header may reach each limit, and must name its chain and parent', async (t) => {
  const world = new World();
  const { block } = world.build([world.bundle('x')])!;
  const result = (changes: Partial<BlockHeader>) => {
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
    t.not(result({ [field]: limit }), 'block-too-large', field);
    t.equal(result({ [field]: limit + 1 }), 'block-too-large', field);
  }
  t.same([{ chainId: stranger }, { epoch: asEpoch(1) }].map(result), Array(2).fill('block-wrong-chain'));
  t.same([{ parent: stranger }, { height: asHeight(2) }].map(result), Array(2).fill('block-wrong-parent'));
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
  const result = (of: Block, body = of.bundles) => {
    const stored = decodeStoredBlock({ header: of.headerBytes, body: encodeBody(body) }, context);
    return isRefusal(stored) ? `${stored.refused} ${stored.field}` : 'ok';
  };
  t.equal(result(block), 'ok');
  t.ok(equalBytes(encodeStoredBlock(block).body, encodeBody(bundles)));
  const [a, b, c] = bundles;
  t.equal(result(block, [b!, a!, c!]), 'block-body-mismatch bodyHash', 'order');
  t.equal(result(block, [a!, b!]), 'block-body-mismatch bundleCount');
  t.equal(
    result(block, [a!, b!, { ...c!, signature: new Uint8Array(64) }]),
    'block-body-mismatch bodyHash',
    'signature',
  );
  const change = (header: Partial<BlockHeader>) => result(withHeader({ ...block.header, ...header }, bundles));
  t.equal(change({ bundleCount: 2 }), 'block-body-mismatch bundleCount');
  t.equal(change({ transactionCount: 2 }), 'block-body-mismatch transactionCount');
  t.equal(change({ transactionCount: 4 }), 'block-body-mismatch transactionCount');
  t.equal(change({ payloadBytes: block.header.payloadBytes + 1 }), 'block-body-mismatch payloadBytes');
  t.equal(change({ transactionRoot: asHash(new Uint8Array(32)) }), 'block-body-mismatch transactionRoot');
  const total = { ...block.header, transactionTotal: block.header.transactionTotal + 1 };
  t.equal(refusal(chainState, [], withHeader(total, bundles)), 'block-totals-wrong');

  const tight = settingOf(4, { ...shortHorizon, blockBundlesMax: 2 }).genesis;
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
    const { genesis } = settingOf(4, {
      ...shortHorizon,
      bundleBytesMax: 1024,
      transactionBytesMax: 700,
      ...parameters,
    });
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

// ---- sessions -------------------------------------------------------------------------------------------------------

t.test('a primary omits only the bundles that would make its block invalid', async (t) => {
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

// ---- quorums and votes ----------------------------------------------------------------------------------------------

t.test("CFT-V-4: the proposer's marks of a body count only if no bundle is left out", async (t) => {
  const world = new World();
  const bundle = world.bundle('x');
  const own = bodyMarks(sha256, [bundle]);
  const marks = { ...own, transactionRoot: stranger };
  const rootOf = (...bundles: SignedBundle[]) =>
    world.chainState.build([], { bundles, marks, ...proposed })?.block.header.transactionRoot;
  t.same([rootOf(bundle), rootOf(bundle, bundle)], [stranger, own.transactionRoot]);
});
