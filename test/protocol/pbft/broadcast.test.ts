// How batches spread: sending, reports, wants, relays and passes. lanes.test.ts has their clocks. T is 500 ms.

import t from 'tap';
import { NAMES_MAX } from '../../../protocol/wire/limits.ts';
import {
  batch,
  batchesIn,
  CREDIT,
  compactBlock,
  receive,
  relayed,
  reported,
  several,
  sized,
  submitted,
  UPLINK,
  unanswered,
} from '../../support/core/batches.ts';
import { connected, disconnected, enter, near, replica, wants } from '../../support/core/pbft-kit.ts';
import { batchName, heard, join, type Out, type Solo, sentKinds, T } from '../../support/core/solo.ts';

t.setTimeout(0);

/** A relay of this size takes the whole budget for 200 ms. */
const LARGE = 31_000;

const relays = ({ resend }: Out, peer = 2) =>
  resend.flatMap(({ to, signed }) =>
    signed.kind === 'batch' && to === peer ? batchName(signed.sender, signed.message) : [],
  );
/** Member 2 wants these batches, and the other two peers hold them. */
const wanting = (solo: Solo, names: string[]) =>
  solo.all(...solo.reports([2], { wanted: names }), ...solo.reports([0, 1], { held: names }));
const namesOf = (solo: Solo, owner: number, count: number) =>
  Array.from({ length: count }, () => receive(solo, owner, [sized(solo, LARGE)]));

t.test('[LANE-1] a name covers the owner, the number, and each bundle with its signature', async (t) => {
  const solo = replica();
  const bundle = sized(solo);
  const resigned = { ...bundle, signature: new Uint8Array(64) };
  const batches = [batch([bundle]), batch([bundle], { number: 2 }), batch([resigned]), batch([sized(solo)])];
  t.equal(new Set([1, 2].flatMap((owner) => batches.map((each) => batchName(owner, each)))).size, 8);
  t.equal(batchName(1, batch([bundle], { flight: 9 })), batchName(1, batch([bundle])));
});

t.test('[LANE-1] lateness, a new view and a new connection send no batch again', async (t) => {
  const solo = near();
  const [own] = batchesIn(solo.all(...submitted(sized(solo))));
  t.strictSame(own!.to, [0, 1, 2]);
  const outs = [solo.wait(6 * T), enter(solo, 1), solo.all(disconnected(2), connected(2)), solo.wait(2 * T)];
  t.strictSame(outs.flatMap(batchesIn), []);
});

t.test('[LANE-2] tiny batches fill only the lane of their owner, and a wanted batch still gets in', async (t) => {
  const solo = replica();
  const bundles = [sized(solo)];
  const flood = Array.from({ length: 400 }, (_, number) => batch(bundles, { number }));
  const held = reported(join(solo.all(...flood.map((each) => heard(1, each))), solo.wait(100)), 'held');
  t.ok(held.length > 0 && held.length < flood.length, `${held.length} are held`);
  const last = flood.at(-1)!;
  t.strictSame([wants(solo, last, 1), wants(solo, last, 2)], [false, true]);
  solo.all(...solo.reports([0, 2], { held: [batchName(1, last)] }));
  t.ok(wants(solo, last, 1));
});

t.test('[LANE-2] invented names take bounded memory, and push out no name of another peer', async (t) => {
  const solo = replica();
  const name = 'ff'.repeat(16);
  solo.all(...solo.reports([0, 1], { held: [name] }));
  const sizes = [1, 2, 3].map((round) => {
    const held = Array.from({ length: NAMES_MAX }, (_, i) => `${round * NAMES_MAX + i}`.padStart(32, '0'));
    solo.all(...solo.reports([1], { held }));
    return solo.core.encodeKeyframe().length;
  });
  t.ok(sizes[2]! < 1.1 * sizes[0]!, `${sizes}`);
  t.strictSame(reported(solo.wait(T), 'wanted'), [name]);
});

t.test('[LANE-2] a relay that nobody wanted is ignored, and so is a batch of more than a block', async (t) => {
  const solo = replica({ parameters: { blockBundlesMax: 2 } });
  const message = batch([sized(solo)]);
  const held = (out: Out) => reported(join(out, solo.wait(100)), 'held');
  t.strictSame(held(solo.all(relayed(2, 1, message), heard(1, batch(several(solo, 3))))), []);
  const names = [batchName(1, message)];
  t.strictSame(held(solo.all(...solo.reports([1, 2], { held: names }), relayed(2, 1, message))), names);
});

t.test('[LANE-3] a report waits for the heartbeat, unless the lane is short of credit', async (t) => {
  const solo = near();
  const atOnce = (bytes: number) => reported(solo.hear(1, batch([sized(solo, bytes)])), 'held').length;
  t.equal(atOnce(1), 0);
  t.strictSame(
    [100, 100].map((ms) => reported(solo.wait(ms), 'held').length),
    [1, 0],
  );
  t.equal(atOnce(CREDIT), 1);
});

t.test('[LANE-3] an open report is repeated on a new connection, and after a while', async (t) => {
  const solo = near();
  const [held, passed] = [1, 2].map((owner) => [receive(solo, owner)]);
  solo.all(...solo.reports([0, 1], { held: passed! }));
  solo.wait(100);
  for (const out of [solo.all(disconnected(0), connected(0)), solo.wait(1.5 * T)])
    t.strictSame([reported(out, 'held'), reported(out, 'passed')], [held, passed]);
});

t.test('[LANE-3] [PACE-6] a stream of tiny batches causes few statuses', async (t) => {
  const solo = near();
  receive(solo, 1, [sized(solo, CREDIT)]);
  const bundles = [sized(solo)];
  let statuses = 0;
  for (let number = 0; number < 200; number++, solo.now++)
    statuses += sentKinds(solo.hear(1, batch(bundles, { number })), 'status').length;
  t.ok(statuses > 3 && statuses < 40, `${statuses} in 200 ms`);
});

t.test('[PACE-6] small bundles that come in a stream share batches', async (t) => {
  const solo = near();
  const outs = several(solo, 50).map((bundle) => join(solo.all(...submitted(bundle)), solo.wait(1)));
  const batches = [...outs, solo.wait(100)].flatMap(batchesIn);
  t.ok(batches.length < 25, `${batches.length} batches`);
  t.equal(batches.flatMap(({ bundles }) => bundles).length, 50);
});

t.test('[LANE-4] a batch is wanted a while after f + 1 hold it, and then ever more rarely', async (t) => {
  const solo = near();
  const message = batch([sized(solo)]);
  const held = [batchName(1, message)];
  const asked = (ms: number) => reported(solo.wait(ms), 'wanted').length;
  solo.all(...solo.reports([1], { held }));
  t.equal(asked(T), 0);
  solo.all(...solo.reports([2], { held }));
  t.strictSame([T / 10, T / 2, 4 * T, 4 * T].map(asked), [0, 1, 2, 1]);
  solo.all(relayed(2, 1, message));
  t.equal(asked(10 * T), 0);
});

t.test('[LANE-4] a repeated want gets no second copy while the first may be on its way', async (t) => {
  const solo = near();
  const names = [receive(solo, 1)];
  t.strictSame(
    [wanting(solo, names), wanting(solo, names)].map((out) => relays(out)),
    [names, []],
  );
  solo.wait(2 * T);
  t.strictSame(relays(wanting(solo, names)), names);
});

t.test('[LANE-4] an owner sends a batch again if too few members have got it', async (t) => {
  const solo = unanswered();
  const [own] = batchesIn(solo.all(...submitted(sized(solo))));
  solo.all(...solo.reports([1], { held: [batchName(3, own!)] }));
  t.strictSame(
    batchesIn(solo.wait(2 * T)).map(({ to }) => to),
    [0, 2],
  );
});

t.test('[LANE-4] a late want for a proposed batch overtakes the other relays', async (t) => {
  for (const passers of [[], [0, 1]]) {
    const solo = near();
    wanting(solo, namesOf(solo, 1, 20));
    const block = solo.block();
    const name = receive(solo, 1, block.bundles);
    solo.all(...solo.reports(passers, { passed: [name] }), heard(0, compactBlock(block, [name])));
    const sent = relays(join(wanting(solo, [name]), solo.wait(0.6 * T)));
    t.ok(sent.includes(name) && sent.length < 5, `within the allowance, passed by [${passers}]`);
  }
});

t.test('[LANE-4] wants for decided batches hold up a new one only if they had credit, and not for long', async (t) => {
  for (const [isLent, ms] of [
    [false, 0],
    [true, 3 * T],
  ] as const) {
    const solo = unanswered();
    const old = several(solo, 30, LARGE).map((bundle) => {
      const block = solo.block({ bundles: [bundle] });
      const name = receive(solo, 1, [bundle]);
      if (isLent) solo.hear(0, compactBlock(block, [name]));
      solo.all(...solo.reports([0, 1], { passed: [name] }));
      solo.hear(0, compactBlock(block, [name]));
      solo.decide(block);
      return name;
    });
    const name = receive(solo, 1);
    t.ok(relays(join(wanting(solo, [...old, name]), solo.wait(ms))).includes(name), `within ${ms} ms`);
  }
});

t.test('[LANE-5] a batch is passed if all live peers hold it, or if f + 1 members have passed it', async (t) => {
  const isPassed = (list: 'held' | 'passed', peers: number[], gone: number[] = []) => {
    const solo = near();
    const out = solo.all(...solo.reports(peers, { [list]: [receive(solo, 1)] }), ...gone.map(disconnected));
    return reported(join(out, solo.wait(T / 2)), 'passed').length > 0;
  };
  t.strictSame([isPassed('held', [0, 2]), isPassed('held', [0]), isPassed('held', [0], [2])], [true, false, true]);
  t.notOk(isPassed('held', [], [0, 2]), 'no quorum holds it');
  t.strictSame([isPassed('passed', [1]), isPassed('passed', [0])], [false, true], 'the owner counts once');
});

t.test('[LANE-5] a peer that reports nothing delays only the first pass', async (t) => {
  const solo = near();
  const passes = () => {
    const out = solo.all(...solo.reports([0], { held: [receive(solo, 1)] }));
    return reported(join(out, solo.wait(T / 2)), 'passed').length;
  };
  t.strictSame([passes(), new Set(reported(solo.wait(T), 'passed')).size, passes()], [0, 1, 1]);
});

t.test('[LANE-5] [BUDGET-1] a peer that wants everything slows only f lanes, to the rate of its relays', async (t) => {
  const solo = unanswered();
  const free = namesOf(solo, 0, 3);
  const binding = namesOf(solo, 1, 12);
  const out = join(wanting(solo, [...free, ...binding]), solo.wait(T));
  const sent = relays(out);
  t.strictSame(sent, binding.slice(0, sent.length), 'the binding lane goes first, in its order');
  t.ok(sent.length * LARGE >= (T * UPLINK) / 4 && sent.length < 6, `${sent.length} relays`);
  const passed = reported(out, 'passed');
  t.strictSame(
    passed.filter((name) => !sent.includes(name)),
    free,
  );
  t.ok(passed.includes(binding[0]!));
});

t.test('[LANE-5] in a binding lane, silence counts as a want', async (t) => {
  const solo = near();
  const [unmentioned, ...wanted] = namesOf(solo, 1, 30);
  solo.all(...solo.reports([0], { held: [unmentioned!] }));
  let out = wanting(solo, wanted);
  for (let ms = 0; ms < 4 * T && !reported(out, 'passed').includes(unmentioned!); ms += 50)
    out = join(out, solo.wait(50));
  t.ok(reported(out, 'passed').includes(unmentioned!));
  t.ok(relays(out).includes(unmentioned!), 'not before its relay');
});
