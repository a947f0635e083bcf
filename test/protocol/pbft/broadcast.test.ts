// How batches spread: sending, reports, wants, relays and passes. lanes.test.ts has their clocks. T is 500 ms.

import t from 'tap';
import { asHeight } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { NAMES_MAX } from '../../../protocol/wire/limits.ts';
import {
  batch,
  batchesIn,
  CREDIT,
  compactBlock,
  newSession,
  receive,
  relayed,
  reported,
  several,
  sized,
  submitted,
  UPLINK,
  unanswered,
} from '../../support/core/batches.ts';
import { connected, disconnected, enter, near, replica, votes, wants } from '../../support/core/pbft-kit.ts';
import {
  batchName,
  heard,
  history,
  join,
  type Out,
  proposal,
  type Solo,
  sentKinds,
  T,
} from '../../support/core/solo.ts';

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

/** Fills the lane of member 1 with so many shares of relays that members 0 and 2 report in this list. */
function fillWithRelays(solo: Solo, shares: number, list: 'held' | 'passed'): void {
  // A share has room for 2,048 bundles. No block can hold this one.
  const bundles = Array<SignedBundle>(64).fill(newSession(solo).bundle([Uint8Array.of(0)], { sequence: 2 }));
  const relays = Array.from({ length: 32 * shares }, (_, number) => batch(bundles, { number }));
  solo.all(...solo.reports([0, 2], { [list]: relays.map((each) => batchName(1, each)) }));
  solo.all(...relays.map((each) => relayed(2, 1, each)));
  solo.wait(100);
}

t.test('[LANE-2] a wanted relay is kept although its lane is full, and serves to rebuild a block', async (t) => {
  const solo = near();
  fillWithRelays(solo, 4, 'held');
  const block = solo.block();
  const late = batch(block.bundles);

  const out = solo.all(heard(0, compactBlock(block, [batchName(1, late)])), relayed(2, 1, late));
  t.strictSame(solo.prepares(), ['0/1']);
  t.notOk(reported(join(out, solo.wait(T / 2)), 'held').includes(batchName(1, late)), 'it stays outside the lane');
});

t.test('[LANE-2] a batch that f + 1 members have passed enters its lane, up to 15 shares', async (t) => {
  for (const [shares, enters] of [
    [14, true],
    [15, false],
  ] as const) {
    const solo = near();
    fillWithRelays(solo, shares, 'passed');
    const late = batch([sized(solo)]);
    const names = [batchName(1, late)];

    const isReported = (out: Out) => [...reported(out, 'held'), ...reported(out, 'passed')].includes(names[0]!);
    t.notOk(isReported(join(solo.all(...solo.reports([0, 2], { held: names }), relayed(2, 1, late)), solo.wait(100))));
    t.equal(isReported(join(solo.all(...solo.reports([0, 2], { passed: names })), solo.wait(100))), enters);
  }
});

t.test("[LANE-2] a proposal cannot fill a lane: beyond the owner's share, the owner's copy is a relay", async (t) => {
  const solo = near();
  const bundles = [sized(solo)];
  solo.all(...Array.from({ length: 256 }, (_, number) => heard(0, batch(bundles, { number }))));
  solo.wait(100);

  const extra = batch([sized(solo)]);
  const name = batchName(0, extra);
  const out = solo.all(heard(0, compactBlock(solo.block(), [name])), heard(0, extra));
  t.notOk(reported(join(out, solo.wait(T / 2)), 'held').includes(name));
});

t.test('[LANE-3] an unsettled batch is reported only while it is kept for another 10 T', async (t) => {
  const solo = near();
  const name = receive(solo, 1);
  const isReported = (out: Out) => reported(out, 'held').includes(name);
  solo.wait(8 * T);
  t.ok(isReported(solo.wait(2 * T)));
  t.notOk(isReported(join(solo.wait(9 * T), solo.all(disconnected(0), connected(0)))));
  t.strictSame(relays(solo.all(...solo.reports([2], { wanted: [name] }))), [name], 'the batch is still here');
});

t.test('[LANE-3] a late pass keeps the batch for as long as a first report does', async (t) => {
  const solo = near();
  const names = [receive(solo, 1)];
  solo.wait(19.5 * T);
  t.ok(reported(join(solo.all(...solo.reports([0, 2], { held: names })), solo.wait(100)), 'passed').length > 0);

  solo.wait(10 * T);
  t.strictSame(relays(solo.all(...solo.reports([2], { wanted: names }))), names);
});

t.test('[LANE-3] a relay that is confirmed late is kept for as long as a new batch', async (t) => {
  const solo = near();
  const message = batch([sized(solo)]);
  const names = [batchName(1, message)];
  solo.all(heard(0, compactBlock(solo.block(), [...names, 'ff'.repeat(16)])), relayed(0, 1, message));
  solo.wait(19.5 * T);
  t.ok(reported(join(solo.hear(1, message), solo.wait(100)), 'held').length > 0);

  solo.wait(10 * T);
  t.strictSame(relays(solo.all(...solo.reports([2], { wanted: names }))), names);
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

t.test('[LANE-3] [LANE-9] a crowd of batches does not delay the report of a first due batch', async (t) => {
  const solo = near();
  const bundles = [sized(solo)];
  for (let i = 0; i < 200; i++) receive(solo, 2, bundles);
  solo.wait(100);
  const name = receive(solo, 1);
  solo.all(...solo.reports(solo.others, { passed: [name] }));
  solo.wait(100);

  for (const round of [1, 2, 3]) {
    const out = solo.wait(T + 100);
    t.strictSame(reported(out, 'passed'), [name], `round ${round}`);
    t.ok(reported(out, 'held').length <= 6 * 8, 'the crowd gets eight entries in a heartbeat');
  }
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

t.test('[LANE-4] a batch is wanted a while after f + 1 hold it, and then once in each T', async (t) => {
  const solo = near();
  const message = batch([sized(solo)]);
  const held = [batchName(1, message)];
  const asked = (ms: number) => reported(solo.wait(ms), 'wanted').length;
  solo.all(...solo.reports([1], { held }));
  t.equal(asked(T), 0);
  solo.all(...solo.reports([2], { held }));
  t.strictSame([T / 10, T / 2, 4 * T, 4 * T].map(asked), [0, 1, 4, 4]);
  solo.all(relayed(2, 1, message));
  t.equal(asked(10 * T), 0);
});

t.test('[LANE-4] a want ends when the reports are old, and new reports begin it again', async (t) => {
  const solo = near();
  const held = [batchName(1, batch([sized(solo)]))];
  solo.all(...solo.reports([1, 2], { held }));

  // One member's word keeps the name in memory, and is no reason.
  const wantsWithin = (timeouts: number) =>
    reported(join(solo.all(...solo.reports([1], { held })), solo.wait(timeouts * T)), 'wanted').length;
  t.strictSame([11, 11, 11].map(wantsWithin), [11, 9, 0]);

  solo.all(...solo.reports([0], { held }));
  t.equal(wantsWithin(1 / 2), 1);
});

t.test('[LANE-4] a want ends with the view whose proposal has named the batch', async (t) => {
  const solo = near();
  const names = ['ff'.repeat(16)];
  solo.hear(0, compactBlock(solo.block(), names));
  t.equal(reported(solo.wait(2 * T), 'wanted').length, 2);

  enter(solo, 1);
  t.strictSame(reported(solo.wait(2 * T), 'wanted'), []);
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

/** Returns 'relay' and 'pass' in the order in which the replica first does them for a batch, within 3 T. */
function actsOn(solo: Solo, name: string, first: Out): string[] {
  const outs = [first, ...Array.from({ length: 30 }, () => solo.wait(T / 10))];
  const acts = outs.flatMap((out) => [
    ...(reported(out, 'passed').includes(name) ? ['pass'] : []),
    ...(relays(out).includes(name) ? ['relay'] : []),
  ]);
  return [...new Set(acts)];
}

/** Member 0 reports the batch. With its owner and this replica, that is a quorum. */
const completeQuorum = (solo: Solo, name: string): Out => solo.all(...solo.reports([0], { held: [name] }));

t.test('[LANE-5] a peer that reports nothing gets a relay before each pass', async (t) => {
  const solo = near();
  for (const turn of ['first', 'second']) {
    const name = receive(solo, 1, [sized(solo, LARGE)]);
    t.strictSame(actsOn(solo, name, completeQuorum(solo, name)), ['relay', 'pass'], turn);
  }
});

t.test('[LANE-5] a peer that is more than 256 blocks behind holds up no pass', async (t) => {
  const solo = near({ parameters: { checkpointInterval: 1_024 } });
  for (const block of history(solo, 257))
    solo.all(heard(0, proposal(block)), ...votes('prepare', block), ...votes('commit', block));
  t.equal(solo.core.explain().height, 257);

  const isPassedAtOnce = (height: number) => {
    const name = receive(solo, 1);
    const out = join(solo.hear(2, solo.status({ height: asHeight(height) })), completeQuorum(solo, name));
    return reported(join(out, solo.wait(T / 4, { alive: [0, 1] })), 'passed').includes(name);
  };
  t.strictSame([0, 1].map(isPassedAtOnce), [true, false]);
});

t.test("[LANE-5] a peer's report counts for 8 T, and its want cancels the report", async (t) => {
  const cases: [string, (solo: Solo, names: string[]) => unknown, string[]][] = [
    ['fresh', (solo) => solo.wait(7.5 * T), ['pass']],
    ['old', (solo) => solo.wait(8.5 * T), ['relay', 'pass']],
    ['cancelled', (solo, wanted) => solo.all(...solo.reports([2], { wanted })), ['relay', 'pass']],
  ];
  for (const [title, afterReport, expected] of cases) {
    const solo = near();
    const message = batch([sized(solo, LARGE)]);
    const name = batchName(1, message);
    solo.all(...solo.reports([2], { held: [name] }));
    afterReport(solo, [name]);

    const first = join(solo.hear(1, message), completeQuorum(solo, name));
    t.strictSame(actsOn(solo, name, first), expected, title);
  }
});

// With one honest report, the other members would not want the batch, and would refuse its relay.
t.test('[LANE-5] an old report does not help to make a quorum of holders', async (t) => {
  const solo = near();
  const message = batch([sized(solo)]);
  const name = batchName(1, message);
  completeQuorum(solo, name);
  solo.wait(8.5 * T);
  t.strictSame(actsOn(solo, name, solo.hear(1, message)), []);
});

t.test('[LANE-5] a relay from before the quorum does not count, because the peer may have dropped it', async (t) => {
  const solo = near();
  const name = receive(solo, 1, [sized(solo, LARGE)]);
  t.strictSame(actsOn(solo, name, solo.all(...solo.reports([2], { wanted: [name] }))), ['relay']);
  t.strictSame(actsOn(solo, name, completeQuorum(solo, name)), ['relay', 'pass']);
});

t.test('[LANE-5] a relay counts for 8 T', async (t) => {
  const solo = unanswered();
  const message = batch([sized(solo, LARGE)], { number: 1_000 });
  const name = batchName(1, message);

  // Member 0 wants so many earlier batches of the lane that this pass must wait for more than 8 T.
  const bundles = [sized(solo, 4 * LARGE)];
  const backlog = Array.from({ length: Math.ceil((10 * T * UPLINK) / 4 / (4 * LARGE)) }, (_, number) =>
    batch(bundles, { number }),
  );
  const names = backlog.map((each) => batchName(1, each));
  solo.all(...[...backlog, message].map((each) => heard(1, each)));

  const repeatReports = () => solo.all(...solo.reports([2], { held: names }), ...solo.reports([0], { held: [name] }));
  let out = join(
    repeatReports(),
    solo.all(...solo.reports([0], { wanted: names }), ...solo.reports([2], { wanted: [name] })),
  );
  for (let i = 0; i < 40 && !reported(out, 'passed').includes(name); i++)
    out = [repeatReports(), solo.wait(T)].reduce(join, out);
  t.strictSame([relays(out), reported(out, 'passed').includes(name)], [[name, name], true]);
});

t.test('[LANE-5] two peers that take turns at wanting a batch cannot delay its pass', async (t) => {
  for (const isDialingAgain of [false, true]) {
    const solo = unanswered(3, 7);
    const ballast = [receive(solo, 6, [sized(solo, 4 * LARGE)])];
    const names = [receive(solo, 1, [sized(solo, LARGE)])];

    // The two liars have used up their budgets, so no relay of the batch leaves.
    solo.all(...solo.reports([5, 6], { wanted: ballast }));
    const takeTurn = (wanter: number, other: number) =>
      join(
        solo.all(
          ...(isDialingAgain ? [connected(wanter)] : []),
          ...solo.reports([wanter], { wanted: names }),
          ...solo.reports([0, 2, 4, other], { held: names }),
        ),
        solo.wait(100),
      );
    t.ok(reported(join(takeTurn(5, 6), takeTurn(6, 5)), 'passed').includes(names[0]!));
  }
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
