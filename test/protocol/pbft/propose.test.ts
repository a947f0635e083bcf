// Which bundles a PBFT primary proposes, when it does so, and whether they travel as bodies or as references.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { asReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { heldBy, newSession, offer, sized, traffic, unanswered } from '../../support/core/batches.ts';
import { proposed, replica, submit, votes } from '../../support/core/pbft-kit.ts';
import { heard, holding, type Out, referencesOf, type Solo, type Step, T } from '../../support/core/solo.ts';

t.setTimeout(0);

/** A new primary's send window has no room for three copies of a body of this size. */
const LARGE = 30_000;

const several = (solo: Solo, count: number, bytes = 1) => Array.from({ length: count }, () => sized(solo, bytes));
const sizes = (out: Out) => proposed(out).map(({ bundles }) => bundles.length);
/** The sender offers the bundles, and these other backups hold them. */
const offered = (sender: number, bundles: readonly SignedBundle[], holders: readonly number[]): Step[] => [
  heard(sender, offer(bundles)),
  ...heldBy(holders, bundles, sender),
];

t.test('BODY-6: a small bundle travels as its body, unless all live members hold it', async (t) => {
  const solo = unanswered(0);
  const everywhere = sized(solo);
  const lacked = sized(solo);
  const out = solo.all(...offered(1, [everywhere], [2, 3]), ...offered(2, [lacked], [1]));
  t.match(
    out.send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.outline] : [])),
    [{ references: referencesOf([everywhere, lacked]), bundles: { length: 1, 0: lacked } }],
  );
  t.strictSame(traffic(solo.hear(3, { kind: 'forward', bundles: [sized(solo)] })), ['block of 1 to all']);
});

t.test('BODY-6: a bundle that the uplink has no room for is proposed when a quorum holds it', async (t) => {
  const solo = unanswered(0);
  const other = sized(solo, LARGE);
  const bundle = sized(solo, LARGE);
  t.strictSame(traffic(solo.hear(1, offer([other, bundle]))), []);
  t.strictSame(traffic(solo.all(...heldBy([1], [bundle], 1))), [], 'the same holder again');
  const out = solo.all(...heldBy([2], [bundle], 1));
  t.strictSame([traffic(out), proposed(out)[0]?.bundles], [['outline of 1 to all'], [bundle]]);
});

t.test('BODY-6: bodies leave the send window when their block is prepared', async (t) => {
  const solo = unanswered(0);
  const out = solo.hear(1, { kind: 'forward', bundles: several(solo, 3, 10_000) });
  t.strictSame(traffic(out), ['block of 2 to all']);
  const afterPrepareOf = (peer: number) => {
    solo.all(...votes('prepare', proposed(out)[0]!, 0, [peer]));
    return traffic(solo.wait(100));
  };
  t.strictSame([1, 2].map(afterPrepareOf), [[], ['block of 1 to all']]);
});

t.test('BODY-6: the lanes take turns, and each is served in its order', async (t) => {
  const solo = replica({ self: 0, parameters: { blockBundlesMax: 2 } });
  const a = several(solo, 4);
  const b = several(solo, 3);
  const c = several(solo, 1);
  const out = solo.all(...[a, b, c].map((bundles, i) => heard(i + 1, { kind: 'forward', bundles })));
  t.strictSame(
    proposed(out).map(({ bundles }) => referencesOf(bundles)),
    [a.slice(0, 2), b.slice(0, 2), [c[0]!, a[2]!]].map(referencesOf),
  );
});

t.test('BODY-6: a rival that only the primary has does not hold up a bundle that a quorum holds', async (t) => {
  for (const kind of ['payload', 'signature']) {
    const solo = unanswered(0);
    const session = newSession(solo);
    const bundle = session.bundle([new Uint8Array(LARGE)]);
    const rival =
      kind === 'payload'
        ? session.bundle([new Uint8Array(LARGE + 1)], { sequence: 1 })
        : { ...bundle, signature: new Uint8Array(64) };
    solo.hear(3, offer([rival]));
    t.strictSame(proposed(solo.all(...offered(1, [bundle], [2])))[0]?.bundles, [bundle], `another ${kind}`);
  }
});

t.test('BODY-8: a block holds bundles that a member may lack from only one sender', async (t) => {
  const blocksIf = (holders: number[]) => {
    const solo = unanswered(0);
    return sizes(solo.all(...[1, 2].flatMap((sender) => offered(sender, several(solo, 2, LARGE), holders))));
  };
  t.strictSame([blocksIf([1, 2]), blocksIf([1, 2, 3])], [[2, 2], [4]]);
});

t.test('BODY-8: a sender pauses only if its block was slow while a backup lacked a body', async (t) => {
  const after = (ms: number, isLacked: boolean, sender = 1, holders = [1, 2]) => {
    const solo = unanswered(0);
    const bundles = [sized(solo, LARGE)];
    const [block] = proposed(solo.all(...offered(1, bundles, [2])));
    if (isLacked) solo.hear(3, holding(2, { lacked: referencesOf(bundles) }));
    solo.wait(ms);
    solo.decide(block!);
    const isProposed = sizes(solo.all(...offered(sender, [sized(solo, LARGE)], holders))).length > 0;
    // The block loses 75 ms, beyond one and a half of the assumed round trip. The pause is six times as long.
    return isProposed ? 'at once' : [400, 100].map((wait) => sizes(solo.wait(wait)).length).join();
  };
  t.equal(after(600, true), '0,1');
  t.equal(after(600, false), 'at once', 'nobody lacked a body');
  t.equal(after(T, true), 'at once', 'the false claim of a backup makes no block slow');
  t.equal(after(600, true, 2), 'at once', 'another sender');
  t.equal(after(600, true, 1, [2, 3]), 'at once', 'all members hold the next bundle');
});

t.test(
  'BODY-9: bundles that a member may lack are proposed no faster than the uplink could send their copies',
  async (t) => {
    const solo = unanswered(0);
    const bundles = several(solo, 14, LARGE);
    // Three copies of a bundle take 144 ms at 5 Mbit/s. The sender has saved up one allowance, which is 1,350 ms here.
    const first = solo.all(...offered(1, bundles, [2]));
    t.strictSame(sizes(first), [10]);
    t.strictSame(sizes(solo.decide(proposed(first)[0]!)), []);
    t.strictSame(
      [50, 50].map((ms) => sizes(solo.wait(ms))),
      [[], [1]],
    );
    t.strictSame(sizes(solo.all(...heldBy([3], bundles, 1))), [3], 'no limit if all members hold them');
  },
);

t.test('BODY-9: no such bundle is proposed while an earlier block with such bundles is slow', async (t) => {
  const sizesAfter = (ms: number) => {
    const solo = unanswered(0);
    solo.all(...offered(1, [sized(solo, LARGE)], [2]));
    solo.wait(ms);
    return sizes(solo.all(...offered(2, [sized(solo, LARGE)], [1])));
  };
  // A round may take T/4 and two of the assumed round trips.
  t.strictSame([825, 826].map(sizesAfter), [[1], []]);
});

t.test('BODY-9: after a long stall, no sender gets a very large bundle at risk for as long again', async (t) => {
  // Three copies of this size take longer than T at the first rate.
  const VERY_LARGE = 120_000;
  const holders = [3, 4, 5, 6, 7];
  const afterStall = (bytes: number) => {
    const solo = unanswered(0, 10);
    const bundles = [sized(solo, VERY_LARGE)];
    const [block] = proposed(solo.all(...offered(1, bundles, holders)));
    solo.hear(9, holding(3, { lacked: referencesOf(bundles) }));
    solo.wait(2_000);
    solo.decide(block!);
    const restored = Pbft.restore(
      { genesis: solo.genesis, self: asReplicaId(0), sha256: native.sha256 },
      solo.core.snapshot(),
    );
    if ('refused' in restored) throw new Error(restored.problem);
    Object.assign(solo, { core: restored });
    // The block has lost 1,475 ms beyond one and a half of the assumed round trip: more than the allowance.
    const outs = [solo.all(...offered(2, [sized(solo, bytes)], holders)), solo.wait(1_400), solo.wait(200)];
    return ['at once', 'too soon', 'after the gap'][outs.findIndex((out) => sizes(out).length > 0)];
  };
  t.equal(afterStall(VERY_LARGE), 'after the gap');
  t.equal(afterStall(LARGE), 'at once');
});

t.test(
  'PACE-3: among near members a small block waits for the one below it; among far members it does not',
  async (t) => {
    const depthAfter = (...phases: [count: number, ms: number][]) => {
      const solo = replica({ self: 0 });
      for (const [count, ms] of phases)
        for (let i = 0; i < count; i++) {
          const [block] = submit(solo);
          solo.wait(ms);
          solo.decide(block!);
        }
      return [submit(solo), submit(solo), submit(solo)].flat().length;
    };
    t.equal(depthAfter([63, 20]), 2, 'too few rounds to tell');
    t.equal(depthAfter([64, 20]), 1);
    t.equal(depthAfter([64, 21]), 2);
    t.equal(depthAfter([66, 5], [3, 80]), 2, 'the network has become slow');
  },
);

t.test('PACE-3: a block that is half full waits for no other block', async (t) => {
  const solo = replica({ self: 0, parameters: { blockBytesMax: 256 << 10 } });
  t.equal([submit(solo), submit(solo)].flat().length, 2);
  t.strictSame(
    [1, 2].map(() => sizes(solo.all(...offered(1, several(solo, 3, LARGE), [2, 3])))),
    [[], [6]],
  );
});
