// The timers of PBFT, its heartbeats and its retransmissions: when each starts, what moves it, and when it runs out.
// T is 500 ms. liveness.test.ts measures whole outages.

import t from 'tap';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Input } from '../../../protocol/core.ts';
import { CoreOutbox } from '../../../protocol/engine/outbox.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { timeoutOf } from '../../../protocol/pbft/timeouts.ts';
import type { Status } from '../../../protocol/wire/replica-messages.ts';
import type { Cluster } from '../../../sim/world/cluster.ts';
import { afterViews, begin, between, everywhere, orders, started, views } from '../../support/core/cluster-world.ts';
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
  lackBase,
  lead,
  leave,
  leftAfter,
  proposals,
  quarantined,
  replica,
  rivals,
  statusOf,
  timeout,
  undecided,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  heard,
  history,
  type Out,
  proposal,
  Solo,
  type Step,
  sentKinds,
  small,
  T,
  text,
  viewChange,
  vote,
} from '../../support/core/solo.ts';

t.setTimeout(0);

const silentPrimary = { alive: [1, 2] };

const HEARTBEAT = 100;

t.test('PBFT-VC-1, PBFT-HB-1: a silent primary is abandoned after T, unless it sends heartbeats', async (t) => {
  const solo = new Solo().connect();
  solo.wait(T * 10);
  t.equal(solo.view, '0', 'an idle primary lives as long as it says so');
  solo.wait(T, { alive: [1, 2] });
  t.equal(solo.view, '0', 'up to T');
  const out = solo.wait(50, { alive: [1, 2] });
  t.equal(solo.view, '1?');
  t.strictSame(
    out.events.filter(({ type }) => type === 'view-change-started').map((event) => 'view' in event && event.view),
    [1],
  );
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)), heard(2, vote('prepare', block)));
  t.strictSame([...solo.prepares(), ...solo.commits()], [], 'and nothing is voted for any more');
});

t.test('PBFT-VC-1: statuses of another view, or of one between views, are no heartbeat', async (t) => {
  for (const ahead of [{ view: asView(4) }, { active: false }]) {
    const solo = new Solo().connect();
    solo.wait(T + 50, { ahead });
    t.equal(solo.view, '1?');
  }
});

t.test('PBFT-VC-1: an accepted block that is not decided, a bundle that is not ordered', async (t) => {
  const block = new Solo().connect();
  block.hear(0, proposal(block.block()));
  block.wait(2 * T);
  t.equal(block.view, '0');
  block.wait(50);
  t.equal(block.view, '1?', 'the block');

  const bundle = new Solo().connect();
  bundle.all({ type: 'bundle', bundle: bundle.client.bundle([text('x')]) });
  bundle.wait(T / 2 + T); // REQ-6: its timer starts when it has been offered
  t.equal(bundle.view, '0');
  bundle.wait(200);
  t.equal(bundle.view, '1?', 'the bundle');
});

t.test('PBFT-VC-1, A32: a replica that was cut off, or stalled, blames itself first', async (t) => {
  const cut = new Solo().connect([0]);
  cut.hear(0, proposal(cut.block()));
  cut.wait(T * 20, { alive: [] });
  t.equal(cut.view, '0', 'no timer runs while a quorum is out of sight');
  cut.connect();
  cut.wait(T - 50, { alive: [] });
  t.equal(cut.view, '0', 'and none is due when it comes back');

  const stalled = new Solo().connect();
  stalled.wait(100);
  stalled.now += 60_000;
  t.equal(stalled.step().pledges.length, 0, "what was not heard during a pause of our own is nobody's fault");
  t.equal(stalled.view, '0');
});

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

t.test('PBFT-VC-1: a message that is kept for a later view is heard only once', async (t) => {
  const solo = replica();
  solo.all(...proposals([solo.block()], 4));
  leftAfter(solo, 300, silentPrimary);
  solo.hear(2, solo.newView(1));
  t.equal(leftAfter(solo, T, silentPrimary), 250);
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

/** Reports a connection as up or down, as the transport would. */
function announce(cluster: Cluster, at: number, peer: number, up: boolean): void {
  const core = cluster.nodes[at]!.core!;
  const step = core.step;
  core.step = (inputs, now) => {
    core.step = step;
    return step.call(core, [{ type: up ? 'connected' : 'disconnected', peer: asReplicaId(peer) }, ...inputs], now);
  };
}

t.test('PBFT-VC-1: a cut-off replica starts no view change, and is back at once', async (t) => {
  const { cluster, client } = begin();
  const cut = (up: boolean) => {
    for (const id of [0, 1, 2])
      for (const [at, peer] of [
        [3, id],
        [id, 3],
      ] as const)
        announce(cluster, at, peer, up);
    cluster.partition = up ? null : [[0, 1, 2], [3]];
  };
  cut(false);
  t.ok(orders(cluster, client, { at: 1, ids: [0, 1, 2] }));
  cluster.run(20 * T);
  t.strictSame(views(cluster), [0, 0, 0, 0]);
  cut(true);
  t.ok(
    cluster.until(() => cluster.height(3) === cluster.height(0), 5 * HEARTBEAT),
    'PBFT-CU-1: by blocks, without a restart',
  );
  t.ok(orders(cluster, client));
  t.strictSame(views(cluster), [0, 0, 0, 0]);
});

t.test('PBFT-VC-1, A32: a replica that pauses starts no view change by itself', async (t) => {
  const { cluster, client } = begin();
  let until = 0;
  let held: Input[] = [];
  between(cluster, 2, (step, inputs, now) => {
    held.push(...inputs);
    if (now < until) return new CoreOutbox().ready(asMillis(until));
    const all = held;
    held = [];
    return step(all, now);
  });
  for (let i = 0; i < 3; i++) {
    until = cluster.now + 5_000;
    t.ok(orders(cluster, client, { ids: [0, 1, 3] }));
    cluster.run(5_500);
    t.ok(cluster.until(() => cluster.height(2) === cluster.height(0), 1_000));
  }
  t.strictSame(started(cluster), []);
});

t.test('PBFT-VC-4: the timeout doubles with each failing view, and halves with each decided block', async (t) => {
  const solo = new Solo().connect();
  const timeout = () => solo.core.explain().timeoutMs;
  t.equal(timeout(), T);
  solo.wait(T + 50, { alive: [] });
  t.strictSame([solo.view, timeout()], ['1?', 2 * T]);
  solo.wait(20 * T, { alive: [] });
  t.equal(solo.view, '1?', 'the next view is not asked for while no quorum has asked for this one');
  solo.all(heard(0, viewChange(1)), heard(2, viewChange(1)));
  solo.wait(2 * T - 50, { alive: [] });
  t.equal(solo.view, '1?');
  solo.wait(100, { alive: [] });
  t.strictSame([solo.view, timeout()], ['2?', 4 * T], 'its primary did not open it in time');
  solo.hear(2, solo.newView(2));
  const decides = () => {
    solo.decide(solo.block({ proposer: 2 }), 2);
    return timeout();
  };
  t.strictSame([decides(), decides(), decides()], [2 * T, T, T], 'never below T');
});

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

t.test('PBFT-VC-4: a replica that loses its quorum between views asks for no step in the past', async (t) => {
  const solo = replica();
  solo.all(...asking(1), disconnected(0), disconnected(1));
  for (let ms = 1; ms < 2 * T; ms++) {
    const now = asMillis(solo.now + ms);
    if (solo.core.step([], now).wakeAt <= now) return void t.fail(`after ${ms} ms`);
  }
  t.pass();
});

t.test('PBFT-HB-1: a status at each heartbeat, to everyone', async (t) => {
  const solo = new Solo().connect();
  solo.wait(100);
  const statuses = sentKinds(solo.wait(1000), 'status').filter(({ to }) => to === 'all');
  t.equal(statuses.length, 10);
  solo.decide(solo.block());
  const [beat] = sentKinds(solo.wait(100), 'status').map(({ message }) => message as Status);
  t.strictSame([beat?.view, beat?.active, beat?.height, beat?.stable], [0, true, 1, 0]);
  t.ok(solo.step().wakeAt <= solo.now + 100, 'and it asks to be woken in time');
});

t.test('PBFT-HB-1, CFT-RP-4: the status says what the loop has told the core, and a read is refused', async (t) => {
  const solo = replica();
  const out = solo.all(
    { type: 'disk', isLow: true },
    { type: 'retained', lowest: asHeight(3) },
    { type: 'wall', aheadMs: 7 },
    { type: 'read', id: 1 },
  );
  t.strictSame(out.reads, [{ id: 1, refused: 'reads-unsupported' }]);
  leave(solo);
  t.match(statusOf(solo), { diskLow: true, lowest: 3, time: solo.now + 7, view: 1, active: false });
});

t.test('PBFT-HB-2: pledges and proposals are retransmitted on connect, and to all if nothing progresses', async (t) => {
  const backup = new Solo().connect();
  const block = backup.block();
  backup.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  const votes = (out: Out, to: number | 'all') =>
    out.resend.filter((again) => again.to === to).map(({ signed }) => signed.message.kind);
  t.strictSame(votes(backup.all({ type: 'connected', peer: asReplicaId(2) }), 2), ['prepare', 'commit']);
  t.strictSame(votes(backup.wait(T / 2 - 50), 'all'), [], 'not while it may still move');
  t.strictSame(votes(backup.wait(100), 'all'), ['prepare', 'commit']);

  const primary = new Solo({ self: 0 }).connect();
  primary.all({ type: 'bundle', bundle: primary.client.bundle([text('x')]) });
  const again = primary.all({ type: 'connected', peer: asReplicaId(2) });
  t.strictSame(
    sentKinds(again, 'pre-prepare').map(({ to }) => to),
    [2],
  );
  t.ok(sentKinds(primary.wait(T), 'pre-prepare').some(({ to }) => `${to}` === '1,2,3'));

  const asking = new Solo().connect();
  asking.wait(T + 50, { alive: [1, 2] });
  t.strictSame(votes(asking.all({ type: 'connected', peer: asReplicaId(2) }), 2), ['view-change']);
  t.strictSame(votes(asking.wait(T + 50, { alive: [1, 2] }), 'all'), ['view-change']);
});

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

t.test('PBFT-HB-2: after a partition heals, everything is retransmitted', async (t) => {
  const { cluster, client } = begin({ n: 7 });
  cluster.partition = [
    [0, 1, 2, 3],
    [4, 5, 6],
  ];
  const bundle = client.bundle([text('x')]);
  cluster.submit(0, bundle);
  cluster.run(4 * T);
  t.ok(
    cluster.live().every((id) => !cluster.has(id, bundle)),
    'neither side is a quorum',
  );
  cluster.partition = null;
  t.ok(cluster.until(() => everywhere(cluster, bundle), afterViews(3)));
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
