// Tests the mempool alone (REQ-1 to REQ-4 of docs/reference/spec.md) against a model, in random runs.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { asHash, asHeight, asMillis, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { ChainState, type Extension } from '../../../protocol/engine/chain-state.ts';
import { Mempool } from '../../../protocol/engine/mempool.ts';
import { MEMPOOL_LIMITS } from '../../../protocol/engine/mempool-limits.ts';
import { decodeBundle, encodeBundlePayload } from '../../../protocol/wire/codec.ts';
import { fc } from '../../support/property.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const text = (value: string) => Buffer.from(value);

function world(parameters: Parameters<typeof settingOf>[1] = {}) {
  const { genesis } = settingOf(4, { validUntilHorizon: 64, ...parameters });
  const chainState = new ChainState({ crypto: native, genesis });
  const mempool = new Mempool();
  const state = { now: asMillis(1_700_000_000_000), chainState, chain: [], parameters: genesis.initial.parameters };
  const admit = (bundle: SignedBundle) => mempool.admit(bundle, state);
  const pick = (chain: readonly Extension[] = []) => mempool.pick(chain, chainState, genesis.initial.parameters);
  const build = (bundles: readonly SignedBundle[]): Extension => {
    const extension = chainState.build([], { bundles, time: asWallTime(state.now), proposer: asReplicaId(0) });
    if (extension === null || extension.block.bundles.length < bundles.length) throw new Error('not as a block');
    return extension;
  };
  const decide = (bundles: readonly SignedBundle[]) => {
    chainState.apply(build(bundles));
    return mempool.removeDecided(bundles, state.now);
  };
  return { genesis, chainState, mempool, state, admit, pick, build, decide };
}

/** The mempool checks no signatures, so none is made. */
function bundle(
  client: number,
  { session = 1, sequence = 1, validUntil = 60, body = '', bytes = 1, transactions = 1, expiresAt = 0 } = {},
): SignedBundle {
  const transaction = new Uint8Array(bytes);
  transaction.set(text(body).subarray(0, bytes));
  const unsigned = {
    client: new Uint8Array(32).fill(client).fill(client >> 8, 0, 1),
    session,
    sequence,
    validUntil: asHeight(validUntil),
    expiresAt: expiresAt || undefined,
    transactions: new Array<Uint8Array>(transactions).fill(transaction),
  };
  const payload = encodeBundlePayload(unsigned);
  const digest = asHash(native.sha256(payload));
  return { ...unsigned, payload, digest, signature: new Uint8Array(64), leaves: [digest] };
}

const name = ({ client, session, sequence }: SignedBundle) => `${client[1]}.${session}.${sequence}`;

t.test('REQ-3: a bundle that is not admitted is refused with a reason', async (t) => {
  const { admit, decide, mempool, chainState } = world();
  t.equal(admit(bundle(1)), 'pooled');
  t.equal(admit(bundle(1)), 'known');
  t.equal(admit(bundle(1, { body: 'y' })), 'sequence-taken');
  t.equal(admit(bundle(1, { sequence: 2, validUntil: 0 })), 'expired');
  t.equal(admit(bundle(2, { validUntil: 1 })), 'pooled', 'at its last height');
  t.equal(admit(bundle(3, { validUntil: 64 })), 'pooled', 'the horizon');
  t.equal(admit(bundle(4, { validUntil: 65 })), 'valid-until-too-far');
  t.equal(admit(bundle(5, { sequence: 2 })), 'sequence-gap', 'what nothing leads to cannot be ordered');
  t.equal(admit(bundle(5)), 'pooled');
  t.equal(admit(bundle(5, { sequence: 2 })), 'pooled');
  t.strictSame(decide([bundle(1)]), []);
  t.equal(admit(bundle(1)), 'sequence-passed');
  t.strictSame(
    mempool.evictInvalid(chainState).map(({ digest, code }) => [toHex(digest), code]),
    [[toHex(bundle(2, { validUntil: 1 }).digest), 'expired']],
    'and what can never be ordered any more is given back',
  );
  t.equal(mempool.bundles, 3);
});

t.test('[SES-12] the first block after the time of expiry is the last that can hold a bundle', async (t) => {
  const { admit, pick, build, decide, mempool, chainState, state, genesis } = world();
  state.now = asMillis(state.now + 10);
  const late = bundle(1, { expiresAt: state.now - 1 });
  const timely = bundle(2, { expiresAt: state.now });
  const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
  t.match(decodeBundle(late, context), { expiresAt: state.now - 1 });
  t.strictSame([admit(late), admit(timely)], ['pooled', 'pooled']);
  t.equal(chainState.draft([])(late), null, 'only the parent block counts');
  const first = build([bundle(3)]);
  t.equal(chainState.draft([first])(late), 'block-bundle-out-of-date');
  t.strictSame(pick([first]), [timely]);
  decide([bundle(3)]);
  t.strictSame(mempool.evictInvalid(chainState), [{ digest: late.digest, code: 'expired' }]);
  t.equal(admit(late), 'expired');
});

t.test('REQ-3: a bundle whose sequence number another one took is given back', async (t) => {
  const { admit, decide, mempool } = world();
  const loser = bundle(1, { body: 'a' });
  admit(loser);
  t.strictSame(decide([bundle(1, { body: 'b' })]), [{ digest: loser.digest, code: 'sequence-passed' }]);
  t.strictSame([mempool.bundles, mempool.bytes], [0, 0]);
});

t.test('REQ-4: bounded in all and per client, in bundles and in bytes', async (t) => {
  const limits = MEMPOOL_LIMITS;
  const many = world();
  let taken = 0;
  const fill = (client: number) => {
    for (let session = 1; ; session++)
      for (let sequence = 1; sequence <= 4000; sequence++) {
        const code = many.admit(bundle(client, { session, sequence }));
        if (code !== 'pooled') return code;
        taken += 1;
      }
  };
  t.equal(fill(1), 'client-quota');
  t.equal(taken, limits.mempoolBundlesMax / 2);
  t.equal(fill(2), 'mempool-full');
  t.equal(taken, limits.mempoolBundlesMax, 'one that floods leaves half of it to the others');
  t.equal(many.mempool.bundles, limits.mempoolBundlesMax);

  const narrow = world({ clientMempoolPercent: 25 });
  let some = 0;
  for (let session = 1; some === (session - 1) * 4000; session++)
    for (let sequence = 1; sequence <= 4000; sequence++)
      if (narrow.admit(bundle(1, { session, sequence })) === 'pooled') some += 1;
  t.equal(some, limits.mempoolBundlesMax / 4, 'or as much as the chain says');

  const bytes = 200_000;
  const large = world({ transactionBytesMax: bytes });
  const flood = (client: number) => {
    for (let sequence = 1; ; sequence++) {
      const code = large.admit(bundle(client, { sequence, bytes }));
      if (code !== 'pooled') return code;
    }
  };
  t.equal(flood(1), 'client-quota');
  t.ok(
    large.mempool.cost <= limits.mempoolCostMax / 2 && large.mempool.cost > limits.mempoolCostMax / 2 - bytes - 1000,
  );
  const held = large.mempool.bundles;
  large.decide([bundle(1, { bytes })]);
  t.equal(large.admit(bundle(1, { sequence: held + 1, bytes })), 'pooled', 'one decided makes room for one');
  t.equal(large.admit(bundle(1, { sequence: held + 2, bytes })), 'client-quota');
  t.equal(flood(2), 'client-quota');
  t.equal(flood(3), 'mempool-full');
  const free = () => {
    while (large.chainState.height < 61) {
      const sequence = large.chainState.nextSequence([], bundle(9), asHeight(large.chainState.height + 1));
      large.decide([bundle(9, { sequence, validUntil: large.chainState.height + 1 })]);
    }
    large.mempool.evictInvalid(large.chainState);
    t.equal(large.mempool.bytes, 0);
    return large.mempool.cost;
  };
  t.ok(large.mempool.cost <= limits.mempoolCostMax && large.mempool.cost > limits.mempoolCostMax - bytes - 1000);
  t.equal(free(), 0);
  t.equal(
    large.admit(bundle(1, { session: 2, validUntil: 100, bytes })),
    'pooled',
    'and room again when they have gone',
  );

  // The bound counts memory use, because many tiny transactions have few bytes.
  const tiny = world();
  for (let sequence = 1; ; sequence++) {
    const code = tiny.admit(bundle(1, { sequence, transactions: 1000 }));
    if (code === 'pooled') continue;
    t.equal(code, 'client-quota');
    break;
  }
  t.ok(
    tiny.mempool.bundles < 220 && tiny.mempool.bytes < 1 << 20,
    `${tiny.mempool.bundles} bundles of ${tiny.mempool.bytes} bytes`,
  );
});

t.test('REQ-4: a bundle that is larger than its client’s share is taken alone, and not refused for ever', async (t) => {
  const { admit } = world({ clientMempoolPercent: 1, bundleBytesMax: 524_288, bundleTransactionsMax: 4096 });
  const large = (sequence: number) => bundle(1, { sequence, bytes: 100, transactions: 4096 });
  t.strictSame([admit(large(1)), admit(large(2))], ['pooled', 'client-quota']);
});

t.test('REQ-4: a block takes from every client in turn', async (t) => {
  const { admit, pick, decide } = world({ blockBundlesMax: 4 });
  for (let sequence = 1; sequence <= 20; sequence++) admit(bundle(1, { sequence }));
  for (const client of [2, 3]) for (const sequence of [1, 2]) admit(bundle(client, { sequence }));
  const first = pick();
  t.strictSame(first.map(name), ['1.1.1', '2.1.1', '3.1.1', '1.1.2'], 'who has much waits no less');
  decide(first);
  const second = pick();
  t.strictSame(second.map(name).sort(), ['1.1.3', '1.1.4', '2.1.2', '3.1.2']);
  t.equal(second[0]?.client[1], 2, 'who was left out comes first');

  const crowd = world({ blockBundlesMax: 4 });
  for (let client = 1; client <= 12; client++) for (const sequence of [1, 2]) crowd.admit(bundle(client, { sequence }));
  const served = new Map<number, number>();
  for (let block = 0; block < 3; block++) {
    const picked = crowd.pick();
    for (const { client } of picked) served.set(client[1]!, (served.get(client[1]!) ?? 0) + 1);
    crowd.decide(picked);
  }
  t.equal(served.size, 12, 'three blocks of four serve twelve clients');
});

t.test('BLK-8: a primary proposes no more transactions than a block may hold', async (t) => {
  const { admit, pick } = world({
    blockBytesMax: 2048,
    bundleBytesMax: 1024,
    transactionBytesMax: 700,
    bundleTransactionsMax: 10,
  });
  for (let client = 1; client <= 9; client++) t.equal(admit(bundle(client, { transactions: 10 })), 'pooled');
  t.equal(pick().length, 6, '2048 / 32 = 64');
});

t.test('REQ-4, SES-1, SES-2: picked bundles are valid in the block they are picked for', async (t) => {
  const { admit, pick, build } = world();
  for (const sequence of [1, 2]) admit(bundle(1, { sequence }));
  admit(bundle(2, { validUntil: 1 }));
  const first = pick();
  t.strictSame(first.map(name).sort(), ['1.1.1', '1.1.2', '2.1.1']);
  const extension = build(first);
  t.strictSame(pick([extension]), [], 'nothing twice above an undecided block');
  for (const sequence of [3, 4]) admit(bundle(1, { sequence }));
  t.strictSame(pick([extension]).map(name), ['1.1.3', '1.1.4']);
  const late = world();
  late.admit(bundle(2, { validUntil: 1 }));
  t.strictSame(late.pick([late.build([bundle(1)])]), [], 'nor past its last height');

  const gap = world();
  for (const [sequence, validUntil] of [
    [1, 60],
    [2, 1],
    [3, 60],
  ] as const)
    gap.admit(bundle(1, { sequence, validUntil }));
  t.equal(gap.pick().length, 3);
  gap.decide([bundle(9)]);
  t.strictSame(gap.pick().map(name), ['1.1.1'], 'no gap is jumped');
  t.strictSame(
    gap.mempool.evictInvalid(gap.chainState).map(({ code }) => code),
    ['expired', 'sequence-gap'],
    'REQ-3: and what follows one is given back',
  );

  const turns = world({ blockBundlesMax: 3 });
  for (const sequence of [1, 2, 3, 4]) turns.admit(bundle(1, { sequence }));
  for (const session of [2, 3]) turns.admit(bundle(1, { session }));
  t.strictSame(turns.pick().map(name), ['1.1.1', '1.2.1', '1.3.1'], "a client's sessions in turn");

  const tight = world({ blockBytesMax: 1024, bundleBytesMax: 1024, transactionBytesMax: 512 });
  for (const client of [1, 2, 3]) tight.admit(bundle(client, { bytes: 400 }));
  t.equal(tight.pick().length, 2, 'within the bytes of a block');
});

t.test('LINK-2: a forwarded bundle counts for its source, and for its client’s share', async (t) => {
  const { admit, mempool, state } = world({
    clientMempoolPercent: 1,
    bundleBytesMax: 524_288,
    bundleTransactionsMax: 4096,
  });
  const [first, second] = [1, 2].map((sequence) => bundle(1, { sequence, bytes: 100, transactions: 4096 }));
  const peer = asReplicaId(2);
  admit(first!);
  t.equal(mempool.admit(second!, state, peer), 'client-quota');
  t.equal(mempool.admit(bundle(2), state, peer), 'pooled');
  t.strictSame([mempool.usageBySource(peer).bundles, mempool.usageBySource(null).bundles], [1, 1]);
});

t.test('REQ-2: a bundle waits only while it could be ordered', async (t) => {
  const { admit, mempool, state, chainState, decide } = world();
  const first = bundle(1);
  const late = bundle(2, { validUntil: 1 });
  const second = bundle(1, { sequence: 2 });
  for (const one of [first, late, second]) admit(one);
  state.now = asMillis(state.now + 100);
  t.has(mempool.explain(chainState, state.now), { oldest: first.digest, oldestMs: 100 });
  decide([first]);
  t.has(
    mempool.explain(chainState, state.now),
    { oldest: second.digest, oldestMs: 0 },
    'the second one counts from its turn, the late one not at all',
  );
});

// ---- the model ------------------------------------------------------------------------------------------------------

type Action =
  | {
      readonly type: 'admit';
      readonly client: number;
      readonly session: number;
      readonly ahead: number;
      readonly lasts: number;
      readonly body: number;
    }
  | { readonly type: 'decide'; readonly foreign: boolean }
  | { readonly type: 'sweep' };

const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      type: fc.constant('admit' as const),
      client: fc.integer({ min: 1, max: 4 }),
      session: fc.integer({ min: 1, max: 2 }),
      ahead: fc.integer({ min: -1, max: 4 }),
      lasts: fc.integer({ min: 0, max: 12 }),
      body: fc.nat(2),
    }),
  },
  { weight: 3, arbitrary: fc.record({ type: fc.constant('decide' as const), foreign: fc.boolean() }) },
  { weight: 1, arbitrary: fc.constant({ type: 'sweep' as const }) },
);

t.test('LINK-40: early bundles wait for their turn, within a part of the mempool', async (t) => {
  const { admit, decide, pick, mempool } = world();
  const clients = [1, 2, 3];
  decide(clients.map((client) => bundle(client)));
  for (const sequence of [4, 3]) t.equal(admit(bundle(1, { sequence })), 'pooled');
  t.strictSame(pick(), []);
  admit(bundle(1, { sequence: 2 }));
  t.strictSame(pick().map(name), ['1.1.2', '1.1.3', '1.1.4']);
  decide(pick());

  const flood = (client: number) => {
    let sequence = 10;
    while (admit(bundle(client, { sequence })) === 'pooled') sequence += 1;
    return [sequence - 10, admit(bundle(client, { sequence }))];
  };
  const most = MEMPOOL_LIMITS.mempoolBundlesMax / 4;
  t.strictSame(
    clients.map(flood),
    [most / 2, most / 2, 0].map((count) => [count, 'sequence-gap']),
    'the followers of an early bundle are early too',
  );
  t.equal(mempool.bundles, most);
  t.equal(admit(bundle(2, { sequence: 2 })), 'pooled', 'a gap can still be closed');
});

t.test('LINK-40: an early bundle is dropped if its session stands still', async (t) => {
  const { admit, decide, mempool, state } = world();
  const after = (timeouts: number) => {
    state.now = asMillis(state.now + timeouts * state.parameters.viewTimeoutMs);
    return mempool.sweepEarlyBundles(state).map(({ code }) => code);
  };
  decide([bundle(1)]);
  for (const sequence of [4, 5]) admit(bundle(1, { sequence }));
  t.strictSame(after(8), []);
  decide([bundle(1, { sequence: 2 })]);
  t.strictSame(after(8), [], 'the session has advanced');
  t.strictSame(after(1), ['sequence-gap', 'sequence-gap']);
  t.equal(mempool.bundles, 0);
});

t.test('LINK-40: an early bundle is sent again when its gap has closed', async (t) => {
  const { admit, decide, mempool, state } = world();
  const fresh = () => mempool.drainNewBundles().map(name);
  const early = bundle(1, { sequence: 3 });
  decide([bundle(1)]);
  admit(early);
  t.strictSame([fresh(), fresh(), mempool.isEarly(early.digest)], [['1.1.3'], [], true]);
  decide([bundle(1, { sequence: 2 })]);
  mempool.sweepEarlyBundles(state);
  t.strictSame([fresh(), mempool.isEarly(early.digest)], [['1.1.3'], false]);
});

t.test('REQ-3: an admitted bundle is there, decided, or reported; and the counts agree', async (t) => {
  fc.assert(
    fc.property(fc.array(action, { maxLength: 120 }), (actions) => {
      const { admit, pick, decide, mempool, chainState } = world({ blockBundlesMax: 3 });
      const inside = new Map<string, SignedBundle>();
      const decided = new Set<string>();
      const report = (dropped: readonly { readonly digest: Uint8Array }[]) => {
        for (const { digest } of dropped)
          if (!inside.delete(toHex(digest))) throw new Error('reported, but it was not there');
      };
      for (const step of actions) {
        if (step.type === 'admit') {
          const draft = bundle(step.client, { session: step.session });
          const nextHeight = asHeight(chainState.height + 1);
          const sequence = Math.max(1, chainState.nextSequence([], draft, nextHeight) + step.ahead);
          const one = bundle(step.client, {
            session: step.session,
            sequence,
            validUntil: nextHeight + step.lasts,
            body: 'abc'[step.body]!,
          });
          if (admit(one) === 'pooled') {
            if (decided.has(toHex(one.digest))) throw new Error('taken in again after its decision');
            inside.set(toHex(one.digest), one);
          }
        } else if (step.type === 'decide') {
          // Sometimes use a bundle that only another replica had.
          const height = asHeight(chainState.height + 1);
          const stranger = bundle(step.foreign ? 1 : 9, { validUntil: height, body: 'z' });
          const sequence = chainState.nextSequence([], stranger, height);
          const foreign = bundle(stranger.client[1]!, { sequence, validUntil: height, body: 'z' });
          const picked = step.foreign ? [foreign] : pick();
          if (picked.length === 0) continue;
          if (picked.length > 3) throw new Error('more than a block');
          const dropped = decide(picked);
          for (const { digest } of picked) {
            decided.add(toHex(digest));
            inside.delete(toHex(digest));
          }
          report(dropped);
        } else report(mempool.evictInvalid(chainState));
        const bytes = [...inside.values()].reduce((sum, { payload }) => sum + payload.length, 0);
        if (mempool.bundles !== inside.size || mempool.bytes !== bytes) throw new Error('the counts differ');
        for (const one of inside.values()) if (!mempool.has(one.digest)) throw new Error('a bundle vanished');
      }
      // The remaining bundles are removed when they expire.
      for (let i = 0; i < 20; i++)
        decide(
          [
            bundle(9, {
              sequence: chainState.nextSequence([], bundle(9), asHeight(chainState.height + 1)),
              validUntil: chainState.height + 1,
            }),
          ].map((b) => b),
        );
      report(mempool.evictInvalid(chainState));
      return inside.size === 0 && mempool.bundles === 0 && mempool.bytes === 0 && pick().length === 0;
    }),
    { seed: 21, numRuns: 60 },
  );
  t.pass('over random lives');
});
