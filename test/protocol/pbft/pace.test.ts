// When a PBFT primary must propose, and when it counts as too slow. slow-primary.test.ts has whole clusters.

import t from 'tap';
import { asHeight, asMillis } from '../../../protocol/base/types.ts';
import { Pace } from '../../../protocol/pbft/pace.ts';
import {
  bundle,
  catchUp,
  disconnected,
  enter,
  give,
  lackBase,
  leftAfter,
  proposals,
  quarantined,
  replica,
  stalled,
  submit,
  timed,
  votes,
} from '../../support/core/pbft-kit.ts';
import { heard, history, type Solo, small, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const HEARTBEAT = 100;
const pacing = { viewTimeoutMs: T, heartbeatMs: HEARTBEAT };

t.test('PACE-1, PACE-4: a primary owes a bundle only while this replica can tell that it could propose', async (t) => {
  const isOwed = (begin: (solo: Solo) => unknown, solo = replica({ parameters: small })) => {
    begin(solo);
    solo.all(bundle(solo));
    solo.all();
    return solo.core.explain().pace?.owedSince !== null;
  };
  const decide = (count: number) => (solo: Solo) => catchUp(solo, history(solo, count));
  t.ok(isOwed(decide(15)));
  t.notOk(isOwed(decide(16)), 'a checkpoint holds it up');
  t.notOk(isOwed(lackBase));
  t.notOk(isOwed(decide(1), quarantined()));
  t.notOk(isOwed((solo) => solo.all(disconnected(1), disconnected(2))));
  t.notOk(isOwed((solo) => solo.all(...votes('commit', solo.block()))));
  t.notOk(isOwed((solo) => solo.wait(50, { ahead: { height: asHeight(100) } })));
});

t.test('PACE-1: a full block starts the time for an owed bundle again, also below a base', async (t) => {
  for (const isBase of [false, true]) {
    const solo = replica({ parameters: { blockBundlesMax: 1 } });
    const block = solo.block();
    if (isBase) enter(solo, 4, { commit: solo.certificate('commit', block) });
    solo.all(bundle(solo));
    leftAfter(solo, 100);
    solo.all(...(isBase ? [give(block)] : proposals([block])));
    solo.all();
    t.equal(solo.core.explain().pace?.owedSince, solo.now);
  }
});

t.test(
  'PACE-2, PACE-3: one round moves the average by a sixteenth, and exactly 2 T of lateness are tolerated',
  async (t) => {
    const pace = new Pace(asMillis(0));
    const pacing = { viewTimeoutMs: T, heartbeatMs: 100 };
    pace.measure(400, pacing);
    pace.measure(560, pacing);
    t.equal(pace.roundMs, 410);
    const isTooSlowAt = (now: number) => {
      pace.keep(asMillis(now), asMillis(0), true, pacing);
      return pace.isTooSlow(pacing);
    };
    t.strictSame([T / 2, 2.5 * T, 2.5 * T + 1].map(isTooSlowAt), [false, false, true]);
  },
);

t.test('PACE-2: the allowed delay follows the round times, up to half a timeout', async (t) => {
  const pace = new Pace(asMillis(0));
  t.equal(pace.allowedMs(pacing), T / 2, 'before the first round');
  for (let i = 0; i < 200; i++) pace.measure(20, pacing);
  t.ok(pace.allowedMs(pacing) >= 20 && pace.allowedMs(pacing) <= 50);
  for (let i = 0; i < 200; i++) pace.measure(5_000, pacing);
  t.equal(pace.allowedMs(pacing), T / 2);
});

t.test('PACE-3, PACE-5: a late primary is left, and the next one starts with a clean account', async (t) => {
  const solo = replica();
  solo.decide(solo.block());
  leftAfter(solo, 100);
  solo.all(...proposals([solo.block()]));
  leftAfter(solo, 100);
  timed(solo);
  leftAfter(solo, 300);
  solo.all(stalled('disk', 90));
  t.match(
    solo.core.explain().pace,
    { lateMs: 198, percent: 50 },
    '290 ms late, less the stall and a quarter of the 10 ms allowed',
  );
  for (let i = 0; i < 2; i++) {
    catchUp(solo, [solo.chain.at(-1)!.block]);
    solo.block();
    t.equal(leftAfter(solo, 400), null);
  }
  t.equal(leftAfter(solo, 50), 50);
  solo.step(heard(1, solo.newView(1)));
  t.match(solo.core.explain().pace, { lateMs: 0, percent: 100, lateMsMax: 4 * T });
  leftAfter(solo, 100);
  t.equal(solo.core.explain().pace?.owedSince, solo.now - 50);
});

t.test('PACE-3: the time in which a bundle is owed counts, also with no block in flight', async (t) => {
  const solo = replica();
  timed(solo);
  leftAfter(solo, T);
  t.equal(solo.core.explain().pace?.percent, 50);
});

t.test('PACE-3, PACE-5: lateness adds up, is forgiven by a quarter, and patience doubles and shrinks', async (t) => {
  const pace = new Pace(asMillis(0));
  for (let i = 0; i < 200; i++) pace.measure(10, pacing);
  const allowed = pace.allowedMs(pacing);
  pace.keep(asMillis(100), asMillis(0), true, pacing);
  t.equal(Math.round(pace.lateMs), Math.round(100 - allowed - allowed / 4));
  t.equal(pace.percent, Math.round(allowed));
  pace.keep(asMillis(200), null, true, pacing);
  t.equal(Math.round(pace.lateMs), Math.round(100 - allowed - allowed / 4 - 25));
  pace.keep(asMillis(2_000), asMillis(200), true, pacing);
  t.ok(pace.isTooSlow(pacing));
  pace.gaveUp(asMillis(2_000));
  pace.beginView(asMillis(2_000));
  t.notOk(pace.isTooSlow(pacing));
  t.equal(pace.lateMsMax(pacing), 4 * T);
  pace.keep(asMillis(2_000 + 256 * T), null, false, pacing);
  t.equal(pace.lateMsMax(pacing), 2 * T);
  for (let i = 0; i < 20; i++) pace.gaveUp(asMillis(0));
  t.equal(pace.lateMsMax(pacing), 2 * T * 256, 'at most');
});

t.test('PACE-4: own stalls are forgiven', async (t) => {
  const pace = new Pace(asMillis(0));
  for (let i = 0; i < 200; i++) pace.measure(10, pacing);
  pace.keep(asMillis(5_000), asMillis(0), true, pacing);
  t.ok(pace.isTooSlow(pacing));
  pace.forgive(5_000);
  t.equal(pace.lateMs, 0);
});

function rounds(solo: Solo, count: number, ms: number): void {
  for (let i = 0; i < count; i++) {
    const [block] = submit(solo);
    solo.wait(ms);
    solo.decide(block!);
  }
}

t.test(
  'PACE-6: among near members a small block waits for the one below it; among far members it does not',
  async (t) => {
    const depthAfter = (...phases: [count: number, ms: number][]) => {
      const solo = replica({ self: 0 });
      for (const [count, ms] of phases) rounds(solo, count, ms);
      return [submit(solo), submit(solo), submit(solo)].flat().length;
    };
    t.equal(depthAfter([63, 20]), 2, 'too few rounds to tell');
    t.equal(depthAfter([64, 20]), 1);
    t.equal(depthAfter([64, 21]), 2);
    t.equal(depthAfter([66, 5], [3, 80]), 2, 'the network has become slow');
  },
);
