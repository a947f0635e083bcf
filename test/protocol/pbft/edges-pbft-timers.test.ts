// The timers of PBFT: when each one starts, what moves it and when it runs out. One core by hand; T is 500 ms.

import t from 'tap';
import { asHeight, asMillis, asView } from '../../../protocol/base/types.ts';
import { Pace } from '../../../protocol/pbft/pace.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { timeoutOf } from '../../../protocol/pbft/timeouts.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import {
  asking,
  bundle,
  catchUp,
  connected,
  disconnected,
  enter,
  fetches,
  give,
  install,
  lead,
  leave,
  leftAfter,
  proposals,
  quarantined,
  replica,
  restart,
  rivals,
  votes,
} from '../../support/core/pbft-kit.ts';
import { heard, history, Solo, type Step, sentKinds, small, T, text } from '../../support/core/solo.ts';

const silentPrimary = { alive: [1, 2] };
const stalled = (what: 'disk' | 'loop', ms: number): Step => ({ type: 'stalled', what, ms });
const timeout = (solo: Solo) => solo.core.explain().timeoutMs;
const lackBase = (solo: Solo, view = 4) => enter(solo, view, { prepared: solo.certificate('prepare', solo.block()) });

/** Three ways in which a replica in view 0 comes to wait for a decision. */
const undecided: Readonly<Record<string, (solo: Solo) => unknown>> = {
  'an accepted block': (solo) => solo.all(...proposals(history(solo, 1))),
  'a proposal above a gap': (solo) => solo.all(...proposals(history(solo, 2).slice(1))),
  'a missing base': lackBase,
};

t.test('PBFT-VC-1: a proposal or a connection of the primary counts as its heartbeat', async (t) => {
  for (const [inputs, left] of [
    [() => [connected(1)], 250],
    [() => [connected(0)], 550],
    [(solo: Solo) => proposals([solo.block()]), 550],
  ] as const) {
    const solo = replica();
    leftAfter(solo, 300, silentPrimary);
    solo.all(...inputs(solo));
    t.strictSame([leftAfter(solo, 2 * T, silentPrimary), timeout(solo)], [left, 2 * T]);
  }
});

t.test('PBFT-VC-1: the 2 T for a decision run from the first block that waits', async (t) => {
  for (const [name, begin] of Object.entries(undecided)) {
    const solo = replica();
    leftAfter(solo, 300);
    begin(solo);
    leftAfter(solo, T);
    if (begin !== lackBase) solo.all(...proposals([solo.block()]));
    t.equal(leftAfter(solo, 2 * T), T + 50, name);
  }
  for (const count of [1, 2]) {
    const solo = replica();
    const blocks = history(solo, count);
    enter(solo, 4, { prepared: solo.certificate('prepare', blocks.at(-1)!) });
    leftAfter(solo, 300);
    for (const block of blocks.reverse()) solo.all(give(block));
    t.equal(leftAfter(solo, 3 * T), 2 * T + 50, 'they start again when the base is here');
  }
});

t.test('PBFT-VC-1: a fetched block or state is progress, and a proposal below it waits no more', async (t) => {
  for (const take of [catchUp, install]) {
    const solo = replica();
    const blocks = history(solo, 6);
    solo.all(...proposals(blocks.slice(5)));
    leftAfter(solo, 300);
    take(solo, blocks.slice(0, 4));
    t.equal(leftAfter(solo, 3 * T), 2 * T + 50);
  }
  const solo = replica();
  const blocks = history(solo, 2);
  solo.all(...proposals(blocks.slice(1)));
  catchUp(solo, blocks);
  solo.all(...proposals(blocks.slice(1)));
  t.equal(leftAfter(solo, 3 * T), null);
});

t.test(
  'REQ-2, REQ-5: a bundle is timed from the start of the view, and eight blocks with room may pass it',
  async (t) => {
    const solo = replica();
    solo.all(bundle(solo));
    leftAfter(solo, 400);
    enter(solo, 4);
    for (const block of history(solo, 9)) solo.decide(block, 4);
    t.equal(leftAfter(solo, 2 * T), 600);
    for (const count of [8, 9]) {
      const passed = replica();
      passed.all(bundle(passed));
      leftAfter(passed, 400);
      for (const block of history(passed, count)) passed.decide(block);
      t.equal(leftAfter(passed, 2 * T), count === 8 ? 600 : 200);
    }
    const primary = new Solo({ self: 0 });
    primary.step(bundle(primary));
    t.equal(leftAfter(primary.connect(), 2 * T), null, 'a primary does not time bundles');
  },
);

t.test(
  'PBFT-VC-4: a new primary is timed from when a quorum asks for its view, and only with a quorum in sight',
  async (t) => {
    const solo = replica();
    solo.all(...asking(1, [2]));
    enter(solo, 1);
    leave(solo);
    solo.all(...asking(2, [0]));
    t.equal(leftAfter(solo, 2 * T), null);
    solo.all(...asking(5, [1]));
    t.strictSame([leftAfter(solo, 2 * T), timeout(solo), leftAfter(solo, 3 * T)], [T + 50, 2 * T, null]);
    const cutOff = replica();
    cutOff.all(...asking(1), disconnected(0), disconnected(1));
    t.equal(leftAfter(cutOff, 2 * T), null);
  },
);

t.test('STALL-1: a stall moves each timer that blames others by its length', async (t) => {
  const waits: readonly [string, (solo: Solo) => unknown, number, number[]][] = [
    ['a heartbeat', (solo) => solo.all(), 450, [1, 2]],
    ['a decision', undecided['an accepted block']!, 950, [0]],
    ['a base', lackBase, 950, [0]],
    ['a new-view', (solo) => solo.all(...asking(1)), 450, []],
    ['a bundle', (solo) => [solo.decide(solo.block()), solo.all(bundle(solo))], 500, [0]],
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

t.test('STALL-1: a late first step is a stall, and is not held against the primary', async (t) => {
  const solo = new Solo();
  solo.now += 2 * T;
  t.equal(solo.connect([1, 2]).view, '0');
});

t.test('PBFT-VC-1: a message that is kept for a later view is heard only once', async (t) => {
  const solo = replica();
  solo.all(...proposals([solo.block()], 4));
  leftAfter(solo, 300, silentPrimary);
  solo.hear(2, solo.newView(1));
  t.equal(leftAfter(solo, T, silentPrimary), 250);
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

t.test('STALL-6: only an active primary that sees a quorum transfers leadership', async (t) => {
  const transfer = (solo: Solo) => solo.all({ type: 'hand-over' }).events;
  t.match(transfer(replica({ self: 0 })), [{ type: 'handing-over', to: 1 }, { view: 1 }]);
  const between = replica({ self: 1 });
  leave(between);
  t.strictSame([replica(), new Solo({ self: 0 }).connect([1]), between].flatMap(transfer), []);
});

t.test('BLK-10: a replica that was cut off takes an old proposal for 2 T, again after each later cut', async (t) => {
  for (const [after, isCutAgain, isTaken] of [
    [2 * T, false, true],
    [2 * T + 50, false, false],
    [2 * T, true, true],
    [2 * T + 50, true, false],
  ] as const) {
    const solo = new Solo({ parameters: { timeDriftMsMax: 100 } });
    const block = solo.block();
    leftAfter(solo, 2 * T, { alive: [] });
    t.equal(leftAfter(solo.connect([1, 2]), after), null);
    if (isCutAgain) solo.all(disconnected(1));
    solo.all(...proposals([block]));
    t.equal(solo.prepares().length, Number(isTaken));
  }
});

t.test('PBFT-VC-1, PBFT-VC-4: a replica wakes in the first millisecond after a timeout that it keeps', async (t) => {
  const sleep = (solo: Solo, ...inputs: Step[]) => {
    solo.all(...inputs);
    leftAfter(solo, T, { alive: [] });
    return solo.all().wakeAt - solo.now;
  };
  t.strictSame([sleep(replica()), sleep(replica(), ...asking(1))], [1, 1]);
  const alone = replica();
  leave(alone);
  t.strictSame([sleep(replica({ self: 0 })), sleep(quarantined()), sleep(alone)], [100, 100, 100]);
});

t.test('PBFT-VC-1: a new-view counts as a heartbeat of its primary', async (t) => {
  const solo = replica();
  leftAfter(solo, 400, silentPrimary);
  enter(solo, 1);
  t.strictSame(solo.core.explain().waits, []);
});

t.test('REQ-1: a bundle is forwarded only by a backup in an active view', async (t) => {
  const between = replica();
  leave(between);
  const forwarded = (solo: Solo) => sentKinds(solo.all(bundle(solo)), 'forward').length;
  t.strictSame([replica(), replica({ self: 0 }), between].map(forwarded), [1, 0, 0]);
});

t.test('REQ-3: an expired bundle is reported within T', async (t) => {
  const solo = replica();
  const expiring = new SimClient(solo.genesis, 'bob').bundle([text('y')], { validUntil: 1 });
  solo.all({ type: 'bundle', bundle: expiring });
  solo.decide(solo.block());
  t.strictSame(solo.wait(T).admissions, [{ digest: expiring.digest, code: 'expired' }]);
});

t.test('REQ-5: 256 full blocks may pass a bundle, and no more', async (t) => {
  const solo = replica({ parameters: { blockBundlesMax: 1, checkpointInterval: 512 } });
  solo.all(bundle(solo));
  leftAfter(solo, 400);
  catchUp(solo, history(solo, 256));
  t.equal(leftAfter(solo, 200), null);
  solo.decide(solo.block());
  t.equal(leftAfter(solo, 200), 100);
});

// ---- the length of the timeout

t.test('PBFT-VC-4: every second view is patient, and each primary gets its share of these views', async (t) => {
  const inT = (n: number, view: number, failed: number) =>
    // `timeoutOf` reads these fields alone.
    timeoutOf({
      view: { number: view },
      quorums: { n },
      timing: { failed, needed: 0 },
      parameters: { viewTimeoutMs: 1 },
    } as PbftState);
  for (const n of [4, 5]) {
    const patient = Array.from({ length: 2 * n }, (_, view) => view).filter((view) => inT(n, view, 4) === 16);
    t.strictSame(patient.map((view) => view % n).sort(), [0, 1, 2, 3, 4].slice(0, n));
  }
  t.strictSame(
    [0, 1, 2, 3, 4, 5, 6, 10, 18, 34].map((failed) => inT(5, 32, failed)),
    [1, 2, 4, 8, 16, 16, 32, 64, 128, 256],
  );
  t.strictSame(
    [1, 2, 4, 8].map((view) => inT(5, view, 34)),
    [8, 16, 32, 64],
  );
});

t.test(
  'PBFT-VC-4: a heartbeat shortens the timeout only if nothing waits and a quorum is active in the view',
  async (t) => {
    const after = (begin: (solo: Solo) => unknown, peers: Parameters<Solo['wait']>[1] = { alive: [0, 1] }) => {
      const solo = replica();
      leftAfter(solo, 2 * T, { alive: [] });
      enter(solo, 4);
      begin(solo);
      leftAfter(solo, 100, peers);
      return timeout(solo) / T;
    };
    const idle = () => {};
    t.equal(after(idle), 1);
    for (const peers of [{ alive: [0] }, { ahead: { active: false } }, { ahead: { view: asView(2) } }])
      t.equal(after(idle, peers), 2, JSON.stringify(peers));
    t.equal(after(leave), 2);
    t.equal(
      after((solo) => solo.all(disconnected(0), disconnected(1))),
      2,
    );
    t.equal(
      after((solo) => solo.all(bundle(solo))),
      2,
    );
    t.equal(
      after((solo) => lackBase(solo, 8)),
      2,
    );
    for (const height of [1, 2])
      t.equal(
        after((solo) => solo.all(...proposals(history(solo, height).slice(-1), 4))),
        2,
      );
    const heardBefore = (ms: number) => (solo: Solo) => [
      solo.hear(0, solo.status()),
      leftAfter(solo, ms, { alive: [] }),
    ];
    t.strictSame(
      [100, 200].map((ms) => after(heardBefore(ms), { alive: [1] })),
      [1, 2],
      'a status counts for two heartbeats',
    );
  },
);

t.test('PBFT-VC-4, PACE-2: the timeout follows the usual round, and blocks that overlap are one round', async (t) => {
  const solo = replica();
  const blocks = history(solo, 3);
  solo.all(...proposals(blocks));
  leftAfter(solo, 400);
  solo.decide(blocks[2]!);
  t.strictSame([timeout(solo), solo.core.explain().pace?.roundMs], [2 * T, 400]);
  catchUp(solo, history(solo, 2));
  t.equal(timeout(solo), 2 * T, 'a fetched block is no round');
  for (const block of history(solo, 2)) solo.decide(block);
  t.equal(timeout(solo), T);
});

// ---- lone replicas

t.test('PBFT-VC-6: the 8 T start again with each view, and when the lone replica has been back', async (t) => {
  const waiting = (solo: Solo) => solo.hear(2, solo.status({ view: asView(9), active: false }));
  for (const interrupt of [
    (solo: Solo) => enter(solo, 4),
    (solo: Solo) => solo.hear(2, solo.status({ active: false })),
    (solo: Solo) => solo.hear(2, solo.status({ view: asView(9) })),
  ]) {
    const solo = replica({ now: 10 });
    waiting(solo);
    leftAfter(solo, T, { alive: [0] });
    interrupt(solo);
    waiting(solo);
    t.equal(leftAfter(solo, 9 * T, { alive: [0] }), 8 * T + 50);
  }
});

t.test(
  'PBFT-VC-6: joining others spends the allowance if a lone replica still waits, and has waited for more than 4 T',
  async (t) => {
    for (const [waited, isBack, next] of [
      [4 * T, false, 8 * T],
      [4 * T + 50, false, 56 * T],
      [4 * T + 50, true, 8 * T],
    ] as const) {
      const solo = replica();
      solo.hear(2, solo.status({ view: asView(9), active: false }));
      leftAfter(solo, waited, { alive: [0] });
      solo.all(...asking(1), ...(isBack ? [heard(2, solo.status({ active: false }))] : []));
      enter(solo, 1);
      solo.all(...asking(9, [2]));
      t.equal(leftAfter(solo, 57 * T, { alive: [1] }), next + 50);
    }
  },
);

// ---- retransmission and fetching

t.test('PBFT-HB-2: each kind of pledge is retransmitted every T/2 while it waits', async (t) => {
  const cases: readonly [string[], (solo: Solo) => unknown][] = [
    [['view-change'], leave],
    [['prepare'], (solo) => [enter(solo, 4), solo.all(...proposals([solo.block()], 4))]],
    [['new-view'], (solo) => lead(solo, solo.certificate('prepare', solo.block()))],
    [['checkpoint'], (solo) => history(solo, 4).map((block) => solo.decide(block))],
    [[], lead],
    [[], (solo) => [leave(solo), solo.step(...asking(2))]],
  ];
  for (const [kinds, begin] of cases) {
    const solo = replica({ parameters: small });
    leftAfter(solo, 100);
    begin(solo);
    const resent = [249, 1, 249, 1].map((ms) =>
      solo.wait(ms, { alive: [0] }).resend.map(({ signed }) => signed.message.kind),
    );
    t.strictSame(resent, [[], kinds, [], kinds]);
  }
});

t.test('PBFT-HB-2: a vote that becomes durable after its block is decided is not retransmitted', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.decide(block);
  t.strictSame(solo.all(connected(1)).resend, []);
});

t.test('PBFT-CP-1: after a restart the vote for a checkpoint comes with the first heartbeat or block', async (t) => {
  const solo = replica({ parameters: small });
  for (const block of history(solo, 4)) solo.decide(block);
  t.equal(restart(solo).pledgesOf('checkpoint').length, 1);
  const again = restart(solo, {}, { connected: [] });
  again.decide(solo.block());
  t.equal(again.pledgesOf('checkpoint').length, 1);
});

t.test('LIVE-1: after T/2 a replica fetches the blocks that f + 1 have voted for and that it lacks', async (t) => {
  const solo = replica({ parameters: { viewTimeoutMs: 600 } });
  const blocks = history(solo, 5);
  solo.all(...proposals([blocks[0]!, blocks[3]!]), ...votes('prepare', rivals(solo, 1)[0]!, 0, [1, 2]));
  for (const block of blocks.slice(1)) solo.all(...votes('prepare', block, 0, block === blocks[4] ? [1] : [1, 2]));
  t.strictSame([fetches(solo.wait(250)), fetches(solo.wait(50))], [[], [2, 3]]);
  solo.all(give(blocks[1]!), give(blocks[2]!));
  t.strictSame(fetches(solo.wait(100)), []);
});

t.test('LIVE-1: the base of the view is fetched before any withheld block', async (t) => {
  const solo = replica();
  lackBase(solo);
  solo.all(...votes('prepare', solo.block(), 4, [1, 2]));
  t.strictSame(fetches(solo.wait(400)), [1]);
});

// ---- pace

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

t.test('PACE-3, PACE-5: a late primary is left, and the next one starts with a clean account', async (t) => {
  const solo = replica();
  solo.decide(solo.block());
  leftAfter(solo, 100);
  solo.all(...proposals([solo.block()]));
  leftAfter(solo, 100);
  solo.all(bundle(solo));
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

t.test('PACE-3: the time in which a bundle is owed counts, also with no block in flight', async (t) => {
  const solo = replica();
  solo.all(bundle(solo));
  leftAfter(solo, T);
  t.equal(solo.core.explain().pace?.percent, 50);
});

t.test('PBFT-VC-4: a replica that loses its quorum between views asks for no step in the past', async (t) => {
  const solo = replica();
  solo.all(...asking(1), disconnected(0), disconnected(1));
  for (let ms = 1; ms < 2 * T; ms++) {
    const now = asMillis(solo.now + ms);
    if (solo.core.step([], now).wakeAt <= now) return void t.fail(`after ${ms} ms`);
  }
  t.pass();
});
