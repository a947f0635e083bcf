// Which bundles a PBFT primary proposes, and when it does so.

import t from 'tap';
import { domainTag } from '../../../protocol/base/layout.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { batch, CREDIT, newSession, settled, several, sized, submitted } from '../../support/core/batches.ts';
import { adding, controlFor, genesisWith } from '../../support/core/epoch-world.ts';
import { candidates, connected, near, proposed, replica, submit } from '../../support/core/pbft-kit.ts';
import { altered, batchName, heard, join, type Out, proposal, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

/** The credit covers two batches of this size. */
const LARGE = 30_000;

const sizes = (out: Out) => proposed(out).map(({ bundles }) => bundles.length);

t.test('LANE-6: a proposal names its batches, and picks each valid bundle once', async (t) => {
  const solo = replica({ self: 0 });
  const [shared, other] = several(solo, 2);
  const batches = [batch([shared!]), batch([shared!, other!])];
  const out = solo.all(...batches.map((each, i) => heard(i + 1, each)));
  t.strictSame(
    out.send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.compactBlock] : [])),
    [{ batches: batches.map((each, i) => batchName(i + 1, each)), picks: [0, 2] }],
  );
});

t.test('LANE-6: unsettled batches are proposed within the credit, which only settling gives back', async (t) => {
  const solo = replica({ self: 0, parameters: { transactionBytesMax: 2 * CREDIT } });
  const batches = several(solo, 4, LARGE).map((bundle, number) => batch([bundle], { number }));
  const out = solo.all(...batches.map((each) => heard(1, each)));
  t.strictSame([out, solo.decide(proposed(out)[0]!), solo.wait(T)].map(sizes), [[2], [], []]);
  t.strictSame(sizes(solo.all(...settled(solo, 1, batches[0]!))), [1]);
  t.strictSame(
    sizes(solo.all(...settled(solo, 1, batch([sized(solo, 2 * CREDIT)])))),
    [1],
    'a settled batch needs none',
  );
});

t.test('LANE-6: the lanes take turns at half a block, share the rest, and are served in their order', async (t) => {
  const solo = replica({ self: 0, parameters: { blockBundlesMax: 3 } });
  const lanes = [5, 3, 1].map((count) => several(solo, count));
  const inputs = lanes.flatMap((lane, i) => lane.map((bundle, number) => heard(i + 1, batch([bundle], { number }))));
  const blocks = proposed(solo.all(...inputs.reverse()));
  const places = blocks.map(({ bundles }) => bundles.map((bundle) => lanes.flat().indexOf(bundle)));
  t.strictSame(places, [
    [0, 1, 5],
    [6, 7, 8],
    [2, 3, 4],
  ]);
});

t.test('LANE-6: a session that is spread over the lanes fits into one block', async (t) => {
  const solo = replica({ self: 0 });
  t.strictSame(
    sizes(solo.all(...[3, 2, 1].map((owner) => heard(owner, batch([solo.client.bundle([text('x')])]))))),
    [3],
  );
});

t.test('LANE-6: a rival that only the primary has does not hold up a settled bundle', async (t) => {
  for (const kind of ['payload', 'signature']) {
    const solo = replica({ self: 0 });
    const session = newSession(solo);
    const bundle = session.bundle([new Uint8Array(CREDIT)]);
    const rival =
      kind === 'payload'
        ? session.bundle([new Uint8Array(CREDIT + 1)], { sequence: 1 })
        : { ...bundle, signature: new Uint8Array(64) };
    solo.hear(1, batch([rival]));
    const [block] = proposed(solo.all(...settled(solo, 1, batch([bundle], { number: 2 }))));
    t.ok(block?.bundles[0] === bundle, `another ${kind}`);
  }
});

t.test('LANE-6: a lane loses its credit only if its block was slow while a backup wanted the batch', async (t) => {
  const hasCredit = ({ ms = T, wanters = [3], owner = 1, laterMs = 0 }) => {
    const solo = near({ self: 0 });
    const first = batch([sized(solo)]);
    const [block] = proposed(solo.hear(1, first));
    solo.all(...solo.reports(wanters, { wanted: [batchName(1, first)] }));
    solo.wait(ms);
    solo.decide(block!);
    solo.wait(laterMs);
    return sizes(solo.hear(owner, batch([sized(solo)], { number: 2 }))).length > 0;
  };
  t.notOk(hasCredit({ laterMs: 10 * T }));
  t.ok(hasCredit({ wanters: [] }), 'nobody lacked the batch');
  t.ok(hasCredit({ ms: 50 }), 'the false claim of a backup makes no block slow');
  t.ok(hasCredit({ owner: 2 }), 'another lane');
  t.ok(hasCredit({ laterMs: 121 * T }), 'much later');
});

t.test('PACE-6: small blocks keep a gap if a member says that its uplink is full', async (t) => {
  const blocksIn60Ms = (wasFull: boolean) => {
    const solo = near({ self: 0 });
    solo.all(...solo.reports([2], { wasFull }));
    for (let number = 0; number < 60; number++, solo.now++)
      for (const block of proposed(solo.hear(1, batch([sized(solo)], { number })))) solo.decide(block);
    return solo.core.explain().height;
  };
  const paced = blocksIn60Ms(true);
  t.ok(paced > 1 && paced < 20, `${paced}`);
  t.equal(blocksIn60Ms(false), 60);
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
      solo.wait(100);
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
    [1, 2].map(() => sizes(solo.all(...settled(solo, 1, batch(several(solo, 3, LARGE)))))),
    [[], [6]],
  );
});

t.test('[LANE-13] bundles that no block can hold are tried once in a heartbeat, and not for each block', async (t) => {
  const solo = near({ self: 0 });
  const { chainState } = Reflect.get(solo.core, 's') as PbftState;
  const draft = chainState.draft.bind(chainState);
  let tries = 0;
  chainState.draft = (...parts) => {
    const tryNext = draft(...parts);
    return (bundle) => {
      tries += 1;
      return tryNext(bundle);
    };
  };

  // One session has a gap at its start, and is spread backwards over a lane.
  const session = newSession(solo);
  const [first, ...waiting] = Array.from({ length: 301 }, () => session.bundle([Uint8Array.of(1)]));
  for (let i = 0; i < 10; i++)
    solo.all(...settled(solo, 3, batch(waiting.toReversed().slice(30 * i, 30 * i + 30), { number: i + 1 })));

  const order = (bundle: SignedBundle) => {
    const blocks = proposed(solo.all(...settled(solo, 1, batch([bundle]))));
    for (const block of blocks) blocks.push(...proposed(solo.decide(block)));
    return blocks.flatMap(({ bundles }) => bundles).length;
  };
  tries = 0;
  t.equal(order(sized(solo)), 1);
  t.ok(tries < waiting.length / 2, `${tries} tries`);
  t.equal(order(first!), 301, 'when the gap closes, nothing waits for a heartbeat');
});

t.test('[LANE-13] a copy that waits in another batch does not hold up an orderable bundle', async (t) => {
  const solo = near({ self: 0 });
  const session = newSession(solo);
  const orderable = Array.from({ length: 30 }, () => session.bundle([text('x')]));
  const filler = Array.from({ length: 32 }, () => newSession(solo).bundle([text('x')], { sequence: 2 }));

  // The copies come too early. Each has an invalid rival, which takes its place as the next bundle of the session.
  const malformedChange = domainTag('synod-v1:control');
  const copiesAndRivals = orderable
    .slice(1)
    .toReversed()
    .flatMap((bundle) => [bundle, session.bundle([malformedChange], { sequence: bundle.sequence })]);

  const lane = [filler, copiesAndRivals, orderable].map((bundles, number) => batch(bundles, { number }));
  const out = solo.all(...lane.flatMap((each) => settled(solo, 3, each)));
  t.strictSame(sizes(out), [orderable.length], 'the backups time the last batch');
});

t.test("[LANE-6] large successors in another lane do not use up a lane's turn", async (t) => {
  const solo = near({ self: 0 });
  const sessions = Array.from({ length: 20 }, () => newSession(solo));
  const firsts = sessions.map((session) => session.bundle([text('x')]));

  // Each successor takes almost half a block. Their lane comes first, and has nothing else.
  const successors = sessions.map((session) => session.bundle([new Uint8Array(130_900), new Uint8Array(130_900)]));
  solo.all(...successors.flatMap((bundle, number) => settled(solo, 1, batch([bundle], { number }))));

  const [block] = proposed(solo.all(...settled(solo, 2, batch(firsts))));
  t.equal(block?.bundles.filter((bundle) => firsts.includes(bundle)).length, firsts.length);
});

t.test('[LANE-6] large batches of other lanes do not end the turn of a lane with small batches', async (t) => {
  const solo = near({ self: 0 });
  const small = several(solo, 20);

  // Two of these bundles leave room for only a few small ones.
  const half = () => newSession(solo).bundle([new Uint8Array(130_900), new Uint8Array(130_900)]);
  const lanes = [small, [half()], [half()]].flatMap((lane, i) =>
    lane.flatMap((bundle, number) => settled(solo, i + 1, batch([bundle], { number }))),
  );

  const [block] = proposed(solo.all(...lanes));
  t.equal(block?.bundles.filter((bundle) => small.includes(bundle)).length, small.length);
});

t.test('[LANE-6] a lane with only invalid bundles does not take the turn of the next lane', async (t) => {
  const solo = near({ self: 0 });
  const small = several(solo, 20);
  const invalid = newSession(solo).bundle([text('x')], { sequence: 9 });
  const halves = [0, 1].map(() => newSession(solo).bundle([new Uint8Array(130_900), new Uint8Array(130_900)]));

  // The successor follows the first small bundle out of turn, and the other half comes in the turn of its own lane.
  const session = newSession(solo);
  const first = session.bundle([text('x')]);
  const successor = session.bundle([new Uint8Array(130_900), new Uint8Array(130_900)]);
  const lanes = [[invalid, successor], [first, ...small], halves].flatMap((lane, i) =>
    lane.flatMap((bundle, number) => settled(solo, i + 1, batch([bundle], { number }))),
  );

  const [block] = proposed(solo.all(...lanes));
  t.equal(block?.bundles.filter((bundle) => small.includes(bundle)).length, small.length);
});

t.test("[LANE-6] the early bundles that stay in a batch do not use up their lane's turn", async (t) => {
  const solo = near({ self: 0 });
  const small = several(solo, 20);
  const half = () => newSession(solo).bundle([new Uint8Array(130_900), new Uint8Array(130_900)]);

  // Each of these batches counts as almost half a block, but only its small bundle is valid yet.
  const early = () => newSession(solo).bundle([new Uint8Array(120_000), new Uint8Array(120_000)], { sequence: 2 });
  const mostlyEarly = [0, 1].map(() => [...several(solo, 1), early()]);
  const lanes = [[...mostlyEarly, small], [[half()]], [[half()]]].flatMap((lane, i) =>
    lane.flatMap((bundles, number) => settled(solo, i + 1, batch(bundles, { number }))),
  );

  const [block] = proposed(solo.all(...lanes));
  t.equal(block?.bundles.filter((bundle) => small.includes(bundle)).length, small.length);
});

/** Returns a member of a network whose operators a, b and c have signed a change, and a bundle with that change. */
function withSignedChange(self: number) {
  const solo = near({ self, genesis: genesisWith(['a', 'b', 'c', 'd']).genesis });
  const control = controlFor(solo.chainState.document, {
    changes: [adding('e')],
    by: ['a', 'b', 'c'],
    joins: { e: 0 },
  });
  return { solo, control, change: newSession(solo).bundle([control]) };
}

t.test('[LANE-14] a change that has waited for T is proposed whole, without its lane', async (t) => {
  const { solo, control, change } = withSignedChange(0);

  // No peer takes a batch of the primary, so its lane has no credit left. An older copy of the change is never valid.
  solo.holders = [];
  const [blocker] = proposed(solo.all(...submitted(sized(solo, CREDIT - 500))));
  solo.decide(blocker!);
  const session = newSession(solo);
  const early = [session.bundle([new Uint8Array(1_000)]), session.bundle([control])];
  t.strictSame(sizes(join(solo.all(...submitted(...early, change)), solo.wait(T))), []);

  const forms = ({ send }: Out) =>
    send.flatMap(({ to, message }) =>
      message.kind === 'pre-prepare' ? [[to, message.block.bundles, message.compactBlock]] : [],
    );
  t.strictSame(forms(solo.wait(T / 4)), [['all', [change], undefined]]);
  t.strictSame(forms(solo.all(connected(2))), [[2, [change], undefined]], 'and it is retransmitted whole');
});

t.test("[LANE-14] a backup accepts a whole block with a change, although the primary's credit is spent", async (t) => {
  const { solo, change } = withSignedChange(3);
  solo.hear(
    0,
    proposal(solo.block({ bundles: [newSession(solo).bundle([1, 2, 3].map(() => new Uint8Array(CREDIT)))] })),
  );
  solo.hear(0, proposal(solo.block({ bundles: [change] })));
  t.strictSame(solo.prepares(), ['0/1', '0/2']);
});

t.test('[LANE-14] only one change in a view is free of the credit', async (t) => {
  const { solo, change } = withSignedChange(3);
  const blocks = [solo.block({ bundles: [newSession(solo).bundle([1, 2, 3].map(() => new Uint8Array(CREDIT)))] })];
  const first = solo.block({ bundles: [change] });
  blocks.push(...[3, 4].map((height) => altered(first, { height: asHeight(height) })));

  solo.all(...blocks.map((block) => heard(0, proposal(block))));
  t.strictSame(
    [3, 4].map((height) => candidates(solo, height).length),
    [1, 0],
  );
});
