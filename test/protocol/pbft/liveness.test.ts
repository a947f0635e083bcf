// Tests how soon a chain resumes after an outage while one replica keeps lying.
// Bounds are in virtual time, from the chain's parameters.
// Suite: long.

import t from 'tap';
import { shirk } from '../../../lab/sim/faults/dawdler.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { Faults } from '../../../lab/sim/world/network.ts';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import {
  begin,
  boundsOf,
  clientOf,
  everywhere,
  orders,
  others,
  started,
  text,
  views,
} from '../../support/core/cluster-world.ts';
import { epoch, other, T } from '../../support/core/solo.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const explain = (cluster: Cluster, id: number) => cluster.nodes[id]!.core!.explain();
const timeouts = (cluster: Cluster, ids: readonly number[]) => ids.map((id) => explain(cluster, id).timeoutMs);
/** The replicas are in one view, and nothing delays them. */
const areTogether = (cluster: Cluster, ids: readonly number[]) =>
  new Set(views(cluster, ids)).size === 1 && ids.every((id) => explain(cluster, id).phase === 'idle');

const LARGE: readonly string[] = ['new-view', 'pre-prepare', 'compact-block', 'blocks', 'block-data'];

/** Drops large messages for this long, so that every view fails. Batches pass, or nothing would be due. */
function plague(cluster: Cluster, ms: number): void {
  cluster.tamper = (_, __, message) => (LARGE.includes(message.kind) ? null : message);
  cluster.run(ms);
  cluster.tamper = null;
}

t.test(
  'PBFT-VC-4 PBFT-VC-6, A35: minutes of trouble leave no long timeouts, and one liar causes little delay',
  async (t) => {
    for (const [troubleMs, liar] of [
      [20_000, 0],
      [100_000, 1],
    ] as const) {
      const { cluster, client } = begin();
      const ids = others(cluster, liar);
      const { VC } = boundsOf(cluster);
      const work = () => {
        const bundle = client.bundle([text('x')], { validUntil: 4_000 });
        for (const id of ids) cluster.submit(id, bundle);
        cluster.after(T / 2, work);
      };
      work();
      cluster.run(2 * T);
      plague(cluster, troubleMs);
      shirk(cluster, liar);
      const top = () => Math.max(...ids.map((id) => cluster.height(id)));
      const healed = top();
      const longest = Math.max(...timeouts(cluster, ids));
      t.ok(longest <= troubleMs / 2, `${troubleMs} ms: a timeout of ${longest} ms`);
      t.ok(
        cluster.until(() => top() > healed, longest + VC(1)),
        'it goes on after one timeout',
      );
      t.ok(
        cluster.until(() => top() >= healed + 10, 10 * T + VC(1)),
        'ten blocks',
      );
      t.ok(
        timeouts(cluster, ids).every((ms) => ms <= 2 * T),
        'timeouts are short again',
      );
      // Work arrives every T/2, so a step without a block is the liar's fault.
      let stoodMs = 0;
      const watchedMs = 240 * T;
      for (let ms = 0; ms < watchedMs; ms += T) {
        const before = top();
        cluster.run(T);
        if (top() === before) stoodMs += T;
      }
      t.ok(stoodMs <= 0.05 * watchedMs, `it stood still for ${stoodMs} of ${watchedMs} ms`);
    }
  },
);

t.test('PBFT-VC-4: on a quiet chain ten heartbeats of a quorum bring the timeouts back', async (t) => {
  const { cluster, client } = begin();
  const { heartbeat } = boundsOf(cluster);
  t.ok(orders(cluster, client));
  // The first primary is not heard, and no later view opens.
  cluster.tamper = (from, _, message) =>
    LARGE.includes(message.kind) || (from === 0 && message.kind === 'status' && message.view === 0) ? null : message;
  cluster.run(60 * T);
  t.ok(
    timeouts(cluster, cluster.live()).some((ms) => ms >= 8 * T),
    'views have failed',
  );
  cluster.tamper = null;
  t.ok(cluster.until(() => areTogether(cluster, cluster.live()), 64 * T));
  cluster.run(11 * heartbeat);
  t.strictSame(timeouts(cluster, cluster.live()), [T, T, T, T]);
});

t.test(
  'PACE-1, LINK-3: if the routes grow to several T, the allowance grows for good, and the view changes stop',
  async (t) => {
    const { cluster } = begin();
    const slow: Faults = { ...cluster.faults, delayMs: [T, 1.1 * T], inOrder: true };
    cluster.faults = slow;
    let users = 0;
    const load = (timeouts: number) => {
      for (let i = 0; i < timeouts; i++) {
        const client = clientOf(cluster, `user-${++users}`);
        cluster.submit(users % 4, client.bundle([text('x')], { validUntil: 4_000 }));
        cluster.run(T);
      }
    };
    load(80);
    const before = { changes: started(cluster).length, height: cluster.height(0) };
    t.ok(before.changes > 0, 'the short allowance has cost honest primaries');
    // A replica remembers a deposition for 120 T.
    load(160);
    t.equal(started(cluster).length, before.changes, 'no more view changes');
    t.ok(cluster.height(0) > before.height + 40);
    t.strictSame(
      cluster.live().flatMap((id) => explain(cluster, id).pace?.allowedMs ?? []),
      [4 * T, 4 * T, 4 * T],
    );
  },
);

t.test('PBFT-VC-6: an honest lone replica is followed after at most 64 T, whatever a liar asks for', async (t) => {
  const { cluster } = begin({ n: 7 });
  shirk(cluster, 6);
  const honest = others(cluster, 6);
  t.ok(
    cluster.until(() => views(cluster, honest).every((view) => view === 1) && areTogether(cluster, honest), 10 * T),
    'the liar is followed once',
  );
  // [PBFT-VC-5] One replica leaves view 1 alone, because its guard refuses a vote.
  const pledge = { kind: 'prepare', epoch, view: asView(1), height: asHeight(1), hash: other(1) } as const;
  cluster.nodes[5]!.input({ type: 'refused', pledge });
  t.ok(cluster.until(() => explain(cluster, 5).phase === 'view-change', 2 * T));
  t.notOk(
    cluster.until(() => areTogether(cluster, honest), 40 * T),
    'the liar has used up these 64 T',
  );
  t.ok(
    cluster.until(() => areTogether(cluster, honest), 24 * T + boundsOf(cluster).VC(0)),
    '64 T and a view change',
  );
});

t.test('LIVE-1, A37: a long chain that a silent primary kept from one replica costs one view change', async (t) => {
  for (const window of [8, 64]) {
    const { cluster, client } = begin({
      parameters: { window, uplinkMbit: 100, blockBundlesMax: 1, checkpointInterval: 128 },
    });
    const { VC } = boundsOf(cluster);
    const unheard: readonly string[] = ['commit', 'blocks', 'block-data'];
    cluster.tamper = (from, to, message) => {
      if (to === 0 && message.kind === 'commit') return null;
      if (from !== 0) return message;
      return unheard.includes(message.kind) || (to === 3 && LARGE.includes(message.kind)) ? null : message;
    };
    const bundles = Array.from({ length: window }, () => client.bundle([text('x')], { validUntil: 1_000 }));
    for (const bundle of bundles) cluster.submit(0, bundle);
    t.ok(
      cluster.until(() => [1, 2].every((id) => explain(cluster, id).inFlight === window), 2 * T),
      `${window} blocks are accepted`,
    );
    cluster.byzantine.add(0);
    cluster.tamper = (from, _, message) => (from === 0 ? null : message);
    const since = cluster.now;
    const last = bundles[window - 1]!;
    const done = cluster.until(() => everywhere(cluster, last, [1, 2, 3]), 100 * T);
    const ms = cluster.now - since;
    t.ok(done && ms <= 2 * T + VC(0), `window ${window}: decided after ${ms} of ${2 * T + VC(0)} ms`);
  }
});
