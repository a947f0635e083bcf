// A PBFT replica blames nobody for its own stalls, and a primary that stalls transfers leadership.
// slow-primary.test.ts has whole clusters.

import t from 'tap';
import { Clock } from '../../../daemon/replica/clock.ts';
import { LoopLag } from '../../../daemon/replica/loop-lag.ts';
import { WriteLag } from '../../../loop/persister.ts';
import { asMillis, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { Stalls } from '../../../protocol/engine/stalls.ts';
import {
  asking,
  bundle,
  enter,
  lackBase,
  leave,
  leftAfter,
  replica,
  stalled,
  timed,
  timeout,
  undecided,
} from '../../support/core/pbft-kit.ts';
import { heard, Solo, T, viewChange } from '../../support/core/solo.ts';

t.setTimeout(0);

const HEARTBEAT = 100;

t.test('STALL-1: a stall moves each timer that blames others by its length', async (t) => {
  const waits: readonly [string, (solo: Solo) => unknown, number, number[]][] = [
    ['a heartbeat', (solo) => solo.all(), 450, [1, 2]],
    ['a decision', undecided['an accepted block']!, 950, [0]],
    ['a base', lackBase, 950, [0]],
    ['a new-view', (solo) => solo.all(...asking(1)), 450, []],
    ['a bundle', (solo) => [solo.decide(solo.block()), timed(solo)], 500, [0]],
  ];
  for (const [name, begin, left, alive] of waits) {
    const solo = replica();
    leftAfter(solo, 300);
    begin(solo);
    leftAfter(solo, 300, { alive });
    solo.all(stalled('disk', 200));
    t.equal(leftAfter(solo, 3 * T, { alive }), left, name);
  }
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
  t.equal(solo.connect([1, 2]).view, '0');
});

t.test('STALL-1: a disk stall is reported while it lasts, each millisecond once', async (t) => {
  const lag = new WriteLag(T);
  lag.begin(0);
  t.equal(lag.take(T / 2), 0, 'slow is no stall');
  t.equal(lag.take(300), 300);
  t.equal(lag.take(450), 150);
  lag.end(1_000);
  t.equal(lag.take(1_000), 550);
  t.equal(lag.take(9_000), 0);
  t.equal(lag.writingMs(9_000), 0);
  lag.begin(9_000);
  t.equal(lag.writingMs(9_010), 10);
  lag.end(9_010);
  t.equal(lag.take(9_020), 0);
});

t.test('STALL-1: a loop reports its lag with frames, except the lag that the core sees itself', async (t) => {
  let now = 0;
  const lag = new LoopLag(HEARTBEAT, { now: () => now, delays: false });
  now = 50;
  t.equal(lag.take(0, null), 0);
  now = 150;
  t.equal(lag.take(0, 60), 0, 'not for long');
  now = 200;
  t.equal(lag.take(0, 60), 50, 'since the last step');
  now = 900;
  t.equal(lag.take(600, 60), 0, 'the core was called late and knows');
});

t.test(
  'STALL-2: a primary leaves after more than 2 T of stalls, names the cause, and tolerates twice as much next time',
  async (t) => {
    for (const [disk, loop, cause] of [
      [0, 1000, /event loop/],
      [400, 600, /event loop/],
      [600, 400, /disk/],
    ] as const) {
      const solo = replica({ self: 0 });
      t.strictSame(solo.all(stalled('disk', disk), stalled('loop', loop)).events, []);
      t.match(solo.all(stalled('loop', 1)).events, [{ view: 1, reason: cause }]);
      enter(solo, 1);
      t.match(solo.core.explain().stalls, { ms: 0, msMax: 4 * T });
      solo.all(stalled('loop', 5 * T));
      t.strictSame(
        [leftAfter(solo, 400), solo.view, solo.core.explain().stalls.ms],
        [null, '1', 5 * T - 50],
        'a backup stays',
      );
    }
  },
);

t.test('STALL-2: if the disk and the event loop stall equally, the disk is named', async (t) => {
  t.match(replica({ self: 0 }).all(stalled('disk', 2 * T), stalled('loop', 2 * T)).events, [{ reason: /disk/ }]);
});

t.test('STALL-2: stalls decay by an eighth; a leadership transfer doubles the tolerance', async (t) => {
  const stalls = new Stalls(asMillis(0));
  stalls.note(asMillis(100), 'loop', 200);
  stalls.keep(asMillis(800), T);
  t.equal(stalls.ms, 100);
  t.same(stalls.loop, { at: 100, ms: 200 });
  stalls.note(asMillis(800), 'disk', 300);
  stalls.note(asMillis(900), 'disk', 100);
  t.same(stalls.disk, { at: 900, ms: 400 }, 'piece by piece');
  stalls.handedOver(asMillis(900));
  t.equal(stalls.msMax(T), 4 * T);
  stalls.keep(asMillis(900 + 256 * T), T);
  t.equal(stalls.msMax(T), 2 * T);

  const solo = new Solo({ self: 0 }).connect();
  solo.all({ type: 'stalled', what: 'disk', ms: 2 * T });
  t.equal(solo.view, '0');
  const out = solo.all({ type: 'stalled', what: 'disk', ms: 2 * T });
  t.equal(solo.view, '1?', 'a primary hands over');
  t.match(out.events, [{ type: 'view-change-started', reason: /its own disk/ }]);
  const backup = new Solo().connect();
  for (let i = 0; i < 10; i++) backup.all({ type: 'stalled', what: 'disk', ms: 2 * T });
  t.equal(backup.view, '0');
  t.equal(backup.core.explain().stalls.diskMs, 20 * T);
});

t.test(
  'STALL-7: a primary keeps its view only if the next primary stalls too, and only for its event loop',
  async (t) => {
    const after = (peer: number, gapMs: number, what: 'loop' | 'disk') => {
      const solo = replica({ self: 0 });
      for (const ms of [0, gapMs]) solo.all(heard(peer, solo.status({ time: asWallTime(solo.now + ms) })));
      solo.all(stalled(what, 3 * T));
      return solo.view;
    };
    t.equal(after(1, 151, 'loop'), '0');
    t.strictSame([after(1, 150, 'loop'), after(2, 151, 'loop'), after(1, 151, 'disk')], ['1?', '1?', '1?']);
  },
);

t.test('STALL-3: only the primary of an active view can give it up', async (t) => {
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

t.test('STALL-3: only a primary that asks for a later view is followed at once, and by one view', async (t) => {
  const solo = new Solo().connect();
  solo.all(heard(2, viewChange(1)));
  t.equal(solo.view, '0');
  const follower = new Solo().connect();
  const out = follower.all(heard(0, viewChange(7)));
  t.equal(follower.view, '1?');
  t.match(out.events, [{ reason: /gave its view up/ }]);
});

t.test('STALL-4: a primary leaves after T only if nobody else has voted for its blocks', async (t) => {
  for (const voters of [[], [1]]) {
    const solo = replica({ self: 0 });
    t.equal(leftAfter(solo, 2 * T), null);
    solo.all(bundle(solo));
    for (const id of voters) solo.hear(id, solo.pledgesOf('prepare')[0]!);
    t.strictSame([leftAfter(solo, 3 * T), solo.view, timeout(solo)], [(1 + voters.length) * T + 50, '1?', 2 * T]);
  }
});

t.test('STALL-5: timers use the monotonic clock; block times use the wall clock', async (t) => {
  let [wall, monotonic] = [1_000_000, 50];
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

t.test('STALL-6: only an active primary that sees a quorum transfers leadership', async (t) => {
  const transfer = (solo: Solo) => solo.all({ type: 'hand-over' }).events;
  t.match(transfer(replica({ self: 0 })), [{ type: 'handing-over', to: 1 }, { view: 1 }]);
  const between = replica({ self: 1 });
  leave(between);
  t.strictSame([replica(), new Solo({ self: 0 }).connect([1]), between].flatMap(transfer), []);
});
