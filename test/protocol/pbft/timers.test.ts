// The timers of PBFT, its heartbeats and its retransmissions: when each starts, what moves it, and when it runs out.
// T is 500 ms. suspicion.test.ts has the allowance and the failed views, and liveness.test.ts measures whole outages.

import t from 'tap';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Input } from '../../../protocol/core.ts';
import { CoreOutput } from '../../../protocol/engine/output.ts';
import type { Status } from '../../../protocol/wire/replica-messages.ts';
import { batch } from '../../support/core/batches.ts';
import { afterViews, begin, between, everywhere, orders, started, views } from '../../support/core/cluster-world.ts';
import {
  answering,
  asking,
  connected,
  depose,
  disconnected,
  enter,
  fetches,
  give,
  lackBase,
  lead,
  leave,
  leftAfter,
  near,
  proposals,
  replica,
  rivals,
  saysSuspects,
  statusOf,
  suspectedAfter,
  suspicions,
  votes,
} from '../../support/core/pbft-kit.ts';
import { heard, history, type Out, proposal, Solo, sentKinds, small, T, text, vote } from '../../support/core/solo.ts';

t.setTimeout(0);

const silentPrimary = { alive: [1, 2] };

const HEARTBEAT = 100;

t.test('PBFT-VC-1, PBFT-HB-1: a silent primary is suspected after T, unless it sends heartbeats', async (t) => {
  const solo = replica();
  t.equal(suspectedAfter(solo, 10 * T), null, 'an idle primary lives as long as it says so');
  t.equal(suspectedAfter(solo, 2 * T, silentPrimary), T + 50);
  t.match(solo.all(...suspicions(solo)).events, [{ type: 'view-change-started', view: 1, reason: /no heartbeat/ }]);
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)), heard(2, vote('prepare', block)));
  t.strictSame([...solo.prepares(), ...solo.commits()], [], 'and nothing is voted for any more');
});

t.test('PBFT-HB-1: a batch of an active primary counts as its heartbeat', async (t) => {
  const after = (sender: number, active: boolean) => {
    const solo = replica();
    solo.hear(sender, solo.status({ active }));
    solo.wait(300, { alive: [2] });
    solo.hear(sender, batch([]));
    return suspectedAfter(solo, 2 * T, silentPrimary);
  };
  t.strictSame([after(0, true), after(0, false), after(1, true)], [T + 50, 250, 250]);
});

t.test('PBFT-VC-1: statuses of another view, or of one between views, are no heartbeat', async (t) => {
  for (const ahead of [{ view: asView(4) }, { active: false }]) {
    const solo = new Solo().connect();
    t.equal(suspectedAfter(solo, 2 * T, { ahead }), T + 50);
  }
});

t.test('PBFT-VC-1, A32: a replica that was cut off, or stalled, blames itself first', async (t) => {
  const cut = new Solo().connect([0]);
  cut.hear(0, proposal(cut.block()));
  t.equal(suspectedAfter(cut, 20 * T, { alive: [] }), null, 'no timer runs while a quorum is out of sight');
  cut.connect();
  t.equal(suspectedAfter(cut, T - 50, { alive: [] }), null, 'and none is due when it comes back');

  const stalled = new Solo().connect();
  stalled.wait(100);
  stalled.now += 60_000;
  t.notOk(saysSuspects(stalled.step()), "what was not heard during a pause of our own is nobody's fault");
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
    t.equal(suspectedAfter(solo, 2 * T, silentPrimary), left);
  }
});

t.test('PBFT-VC-1: a message that is kept for a later view is heard only once', async (t) => {
  const solo = replica();
  solo.all(...proposals([solo.block()], 4));
  leftAfter(solo, 300, silentPrimary);
  solo.hear(2, solo.newView(1));
  t.equal(suspectedAfter(solo, T, silentPrimary), 250);
});

t.test('PBFT-VC-1: a replica wakes in the first millisecond after the timeout of a silent primary', async (t) => {
  const solo = replica();
  solo.wait(T, { alive: [] });
  t.equal(solo.all().wakeAt - solo.now, 1);
  solo.now += 1;
  const out = solo.all();
  t.strictSame([saysSuspects(out), out.wakeAt - solo.now], [true, HEARTBEAT]);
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
    if (now < until) return new CoreOutput().toReady(asMillis(until));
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

t.test('PBFT-HB-1: the status says what the loop has told the core', async (t) => {
  const solo = replica();
  solo.all({ type: 'disk', isLow: true }, { type: 'retained', lowest: asHeight(3) }, { type: 'wall', aheadMs: 7 });
  leave(solo);
  t.match(statusOf(solo), { diskLow: true, lowest: 3, time: solo.now + 7, view: 1, active: false });
});

t.test('PBFT-HB-2: pledges and proposals are retransmitted on connect, and to all if nothing progresses', async (t) => {
  const backup = new Solo().connect();
  const block = backup.block();
  backup.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  const votes = (out: Out, to: number) =>
    out.resend.filter((again) => again.to === to).map(({ signed }) => signed.message.kind);
  t.strictSame(votes(backup.all({ type: 'connected', peer: asReplicaId(2) }), 2), ['prepare', 'commit']);
  t.strictSame(votes(backup.wait(T / 2 - 50), 1), [], 'not while it may still move');
  t.strictSame(votes(backup.wait(100), 1), ['prepare', 'commit']);

  const primary = new Solo({ self: 0 }).connect();
  primary.all({ type: 'bundle', bundle: primary.client.bundle([text('x')]) });
  const again = primary.all({ type: 'connected', peer: asReplicaId(2) });
  t.strictSame(
    sentKinds(again, 'pre-prepare').map(({ to }) => to),
    [2],
  );
  t.strictSame(
    sentKinds(primary.wait(T / 2), 'pre-prepare').map(({ to }) => to),
    [1, 2, 3],
  );

  const asking = new Solo().connect();
  depose(asking);
  t.strictSame(votes(asking.all({ type: 'connected', peer: asReplicaId(2) }), 2), ['view-change']);
  t.strictSame(votes(asking.wait(T / 2, { alive: [1, 2] }), 1), ['view-change']);
});

t.test('PBFT-HB-2: each pledge but a new-view is retransmitted every T/2 while it waits', async (t) => {
  const cases: readonly [string[], (solo: Solo) => unknown][] = [
    [['view-change'], leave],
    [['prepare'], (solo) => [enter(solo, 4), solo.all(...proposals([solo.block()], 4))]],
    [[], (solo) => lead(solo, solo.certificate('prepare', solo.block()))],
    [['checkpoint'], (solo) => history(solo, 4).map((block) => solo.decide(block))],
    [[], lead],
    [[], (solo) => [leave(solo), solo.step(...asking(2))]],
  ];
  for (const [kinds, begin] of cases) {
    const solo = replica({ parameters: small });
    leftAfter(solo, 100);
    begin(solo);
    const resent = [249, 1, 249, 1].map((ms) =>
      solo
        .wait(ms, { alive: [0] })
        .resend.filter(({ to }) => to === 1)
        .map(({ signed }) => signed.message.kind),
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

t.test('PBFT-HB-3: a backup whose block waits asks a primary that is ahead for its certificate', async (t) => {
  const requests = (ahead: number, isWaiting = true) => {
    const solo = near();
    const block = solo.block();
    if (isWaiting) solo.all(...proposals([block]));
    solo.hear(ahead, solo.status({ height: asHeight(1) }));
    const receivers = [100, 100].map((ms) =>
      sentKinds(solo.wait(ms, { alive: [2] }), 'fetch-standing').map(({ to }) => to),
    );
    return { solo, block, receivers };
  };
  t.strictSame(
    [requests(1).receivers, requests(0, false).receivers],
    [
      [[], []],
      [[], []],
    ],
  );
  const { solo, block, receivers } = requests(0);
  t.strictSame(receivers, [[], [0]], 'after half of the allowance');
  solo.all(...answering([0], { nonce: new Uint8Array(32), commit: solo.certificate('commit', block) }));
  t.equal(solo.core.explain().height, 1);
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

t.test('LIVE-1, DMG-4: if no signer sends a block, the own log and the other members are asked too', async (t) => {
  const solo = replica();
  const block = solo.block();
  const prepared = solo.certificate('prepare', block);
  const self = 3;
  const asked = ({ send }: Out) => send.flatMap(({ to, message }) => (message.kind === 'fetch-block' ? [to] : []));
  const first = [...asked(enter(solo, 4, { prepared })), ...asked(solo.wait(T))];
  t.same(first.sort(), [0, 1, 2], 'first the signers, one at a time');
  t.ok(asked(solo.wait(T / 2)).includes(asReplicaId(self)));
  solo.all(heard(self, { kind: 'block-data', block }));
  t.same(asked(solo.wait(T)), [], 'the answer of the own log counts');

  const seven = new Solo({ n: 7, self: 6 });
  lackBase(seven, 7);
  t.same(new Set(asked(seven.wait(4 * T))), new Set([0, 1, 2, 3, 4, 5, 6]));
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
