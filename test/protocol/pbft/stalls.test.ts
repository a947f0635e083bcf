// A PBFT replica blames nobody for its own stalls, and a primary that is about to stop transfers leadership.
// slow-primary.test.ts has whole clusters.

import t from 'tap';
import { WriteLag } from '../../../daemon/loop/persister.ts';
import { Clock } from '../../../daemon/replica/clock.ts';
import { LoopLag, UsualDelay } from '../../../daemon/replica/loop-lag.ts';
import { asReplicaId } from '../../../protocol/base/types.ts';
import {
  asking,
  connected,
  enter,
  lackBase,
  leave,
  near,
  replica,
  saysSuspects,
  stalled,
  suspectedAfter,
  timed,
  undecided,
} from '../../support/core/pbft-kit.ts';
import { heard, Solo, T, viewChange } from '../../support/core/solo.ts';

t.setTimeout(0);

const HEARTBEAT = 100;

t.test('STALL-1: a stall moves each timer that blames others by its length', async (t) => {
  const waits: readonly [string, (solo: Solo) => unknown, number[]][] = [
    ['a heartbeat', (solo) => solo.all(), [1, 2]],
    ['a decision', undecided['an accepted block']!, [0, 1, 2]],
    ['a base', lackBase, [0, 1, 2]],
    ['a new-view', (solo) => solo.all(...asking(1)), []],
    ['a bundle', (solo) => [timed(solo), solo.wait(300)], [0, 1, 2]],
  ];
  for (const [name, begin, alive] of waits) {
    const [without, after] = [0, 200].map((ms) => {
      const solo = near();
      begin(solo);
      solo.wait(300, { alive });
      solo.all(stalled('disk', ms));
      return suspectedAfter(solo, 16 * T, { alive }) ?? Number.NaN;
    });
    t.equal(after! - without!, 200, name);
  }
});

t.test('STALL-1: the pieces of a disk stall count as one, and a primary keeps its view through stalls', async (t) => {
  const solo = replica({ self: 0 });
  solo.all(stalled('disk', 3 * T));
  solo.wait(100);
  solo.all(stalled('disk', 100), stalled('loop', 3 * T));
  t.match(solo.core.explain().stalls, { disk: { at: solo.now, ms: 3 * T + 100 }, diskMs: 3 * T + 100, loopMs: 3 * T });
  t.equal(solo.view, '0');
});

t.test('STALL-1: a step counts as a stall if it is late by more than a heartbeat', async (t) => {
  for (const late of [100, 101]) {
    const solo = replica();
    solo.now = solo.all().wakeAt + late;
    solo.all();
    t.strictSame(solo.core.explain().stalls.loop, late === 100 ? null : { at: solo.now, ms: late });
  }
});

t.test('STALL-1: a late first step is a stall, and is not held against the primary', async (t) => {
  const solo = new Solo();
  solo.now += 2 * T;
  t.notOk(saysSuspects(solo.all(connected(1), connected(2))));
});

t.test('STALL-1: a disk stall is reported while it lasts, each millisecond once', async (t) => {
  const lag = new WriteLag(T);
  lag.begin(0);
  t.equal(lag.takeStallMs(T / 2), 0, 'slow is no stall');
  t.equal(lag.takeStallMs(300), 300);
  t.equal(lag.takeStallMs(450), 150);
  lag.end(1_000);
  t.equal(lag.takeStallMs(1_000), 550);
  t.equal(lag.takeStallMs(9_000), 0);
  t.equal(lag.writingMs(9_000), 0);
  lag.begin(9_000);
  t.equal(lag.writingMs(9_010), 10);
  lag.end(9_010);
  t.equal(lag.takeStallMs(9_020), 0);
});

t.test('STALL-1: a loop reports its lag with frames, except the lag that the core sees itself', async (t) => {
  let now = 0;
  const lag = new LoopLag(HEARTBEAT, { now: () => now, delays: false });
  now = 50;
  t.equal(lag.takeStallMs(0, null), 0);
  now = 150;
  t.equal(lag.takeStallMs(0, 60), 0, 'not for long');
  now = 200;
  t.equal(lag.takeStallMs(0, 60), 50, 'since the last step');
  now = 900;
  t.equal(lag.takeStallMs(600, 60), 0, 'the core was called late and knows');
});

t.test('LINK-4: one stall is not the usual delay, but repeated stalls are', async (t) => {
  const usualAfter = (...delaysMs: number[]) => {
    const usual = new UsualDelay(HEARTBEAT);
    for (const ms of delaysMs) usual.addSample(ms);
    return usual.ms;
  };
  const calm = Array<number>(8).fill(0);
  t.equal(usualAfter(5_000), 0);
  t.equal(usualAfter(40, 5_000), 20, 'it changes nothing');
  t.equal(usualAfter(5_000, ...calm, 5_000), 0, 'nor does another one much later');
  t.equal(usualAfter(5_000, 120), 60, 'the work after a pause counts with its own delay');
  t.equal(usualAfter(300, 0, 5_000), 150, 'a pause under load counts like that load');
  t.equal(usualAfter(400, 400, 400), 300);
});

t.test("STALL-1: a step that the primary's messages have made late is no stall", async (t) => {
  for (const [workMs, ms] of [
    [400, 0],
    [100, 300],
  ] as const) {
    const solo = replica();
    solo.now = solo.all().wakeAt + 400;
    solo.all({ type: 'imposed-work', ms: workMs });
    t.equal(solo.core.explain().stalls.loopMs, ms);
  }
});

t.test("STALL-1: a loop subtracts the time that has gone into the primary's messages", async (t) => {
  const clock = { now: 0, workMs: 0 };
  const lag = new LoopLag(HEARTBEAT, { now: () => clock.now, imposedWorkMs: () => clock.workMs, delays: false });
  const takeAfter = (ms: number, workMs: number) => {
    clock.now += ms;
    clock.workMs += workMs;
    return lag.takeStallMs(0, 0);
  };
  t.strictSame([takeAfter(200, 200), takeAfter(50, 20), takeAfter(50, 0)], [0, 30, 50]);
});

t.test('STALL-2: only the primary of an active view can give it up', async (t) => {
  const solo = replica();
  solo.all(...asking(1, [1]));
  enter(solo, 1);
  t.equal(solo.view, '1');
  solo.all(...asking(9, [1]));
  t.equal(solo.view, '2?');
  const between = replica();
  leave(between);
  between.all(...asking(9, [1]));
  t.equal(between.view, '1?');
});

t.test('STALL-2: only a primary that asks for a later view is followed at once, and by one view', async (t) => {
  const solo = new Solo().connect();
  solo.all(heard(2, viewChange(1)));
  t.equal(solo.view, '0');
  const follower = new Solo().connect();
  const out = follower.all(heard(0, viewChange(7)));
  t.equal(follower.view, '1?');
  t.match(out.events, [{ reason: /gave its view up/ }]);
});

t.test('STALL-3: timers use the monotonic clock; block times use the wall clock', async (t) => {
  let wall = 1_000_000;
  let monotonic = 50;
  const clock = new Clock({ wall: () => wall, monotonic: () => monotonic });
  t.equal(clock.now(), 1_000_000);
  wall += 3_600_000;
  monotonic += 100;
  t.equal(clock.now(), 1_000_100);
  t.equal(clock.wallAheadMs(), 3_599_900);
  wall -= 7_200_000;
  monotonic += 1_000;
  t.equal(clock.now(), 1_001_100);
  t.equal(clock.wallAheadMs(), -3_601_100);

  const solo = new Solo({ self: 0 }).connect();
  const bundle = solo.client.bundle([Buffer.from('x')]);
  const out = solo.all({ type: 'wall', aheadMs: 5_000 }, { type: 'bundle', bundle });
  const proposed = out.send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.block] : []));
  t.equal(proposed[0]?.header.time, solo.now + 5_000);
  t.equal(proposed[0]?.header.proposer, asReplicaId(0));
});

t.test('STALL-2: only an active primary that sees a quorum transfers leadership', async (t) => {
  const transfer = (solo: Solo) => solo.all({ type: 'transfer-leadership' }).events;
  t.match(transfer(replica({ self: 0 })), [{ type: 'transferring-leadership', to: 1 }, { view: 1 }]);
  const between = replica({ self: 1 });
  leave(between);
  t.strictSame([replica(), new Solo({ self: 0 }).connect([1]), between].flatMap(transfer), []);
});
