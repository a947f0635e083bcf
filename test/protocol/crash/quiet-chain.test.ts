// No repair waits for the next write: after a fault, each node serves its own user on a chain that nobody else uses.
// The last trial of every seed (lab/sim/trials/sticky.ts) does the same with random faults.

import t from 'tap';
import { StickyUsers } from '../../../lab/sim/users/sticky-users.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { follower as paxosFollower } from '../../support/core/paxos-solo.ts';
import { candidate, leading } from '../../support/core/raft-solo.ts';
import { T } from '../../support/core/solo.ts';

t.setTimeout(0);

function begin(protocol: Protocol, n = 3) {
  const cluster = new Cluster({ seed: 1, n, protocol });
  cluster.faults = { delayMs: [20, 20], loss: 0, repeat: 0, writeMs: [10, 10], inOrder: true };
  cluster.run(4 * T);
  const users = new StickyUsers(cluster, standInKey('users'));
  const isServed = (request: { isServed: boolean }) => cluster.until(() => request.isServed, 10 * T);
  return { cluster, users, isServed };
}

t.test('CFT-E-2: a stale heartbeat is rejected', async (t) => {
  t.same(candidate().take(leading(0, 1)), ['0: back to 0 in term 2']);

  const r = paxosFollower();
  t.equal(r.hear(1, 'status 4 active'), '');
  t.equal(r.hear(0, 'status 3 active'), 'reject 4 to 0');
});

for (const protocol of ['raft', 'multi-paxos', 'fast-paxos', 'cheap-paxos'] as const)
  t.test(`CFT-E-2: under ${protocol} a candidate that nobody has heard gets a leader again`, async (t) => {
    const { cluster, users, isServed } = begin(protocol);
    const leader = cluster.primary;
    const hasCandidate = () => cluster.events.some(({ type, at }) => type === 'view-change-started' && at !== leader);

    // The leader's heartbeats are lost until one replica starts an election, and so are that replica's requests.
    cluster.tamper = (from, to, message) => {
      const isLost = hasCandidate()
        ? message.kind === 'request-vote' || message.kind === 'paxos-prepare'
        : from === leader && to !== leader;
      return isLost ? null : message;
    };
    t.ok(cluster.until(hasCandidate, 4 * T));
    cluster.run(T);
    cluster.tamper = null;
    cluster.run(8 * T);

    t.ok(isServed(users.read(leader + 1)));
    t.ok(isServed(users.write(leader + 1)));
  });

for (const protocol of ['basic-paxos', 'fast-paxos'] as const) {
  t.test(`PXS-B-1 FST-C-2: under ${protocol} a read does not wait for a value that nobody can send`, async (t) => {
    const { cluster, users, isServed } = begin(protocol);
    cluster.network.intercepts = (from, _, { payload }) => from === 1 && payload.length > 1_200;
    // Its reply to a read comes first, and reports the slot.
    cluster.network.distanceMs = (from, to) => (from === 1 || to === 1 ? 0 : 10);
    users.write(1, 4_000);
    cluster.run(T / 2);
    for (const node of [0, 2]) t.ok(isServed(users.read(node)), `at node-${node}`);
  });
}

t.test('FST-A-2: a value that an earlier ballot has left behind does not hold up its bundles', async (t) => {
  const { cluster, users, isServed } = begin('fast-paxos', 5);
  const { view } = cluster.nodes[0]!.core!.explain();

  // Only node-4 accepts its own value, and the next ballot does without node-4.
  cluster.tamper = (from, _, message) => (from === 4 && message.kind !== 'status' ? null : message);
  const request = users.write(4);
  cluster.run(T / 2);
  cluster.nodes[0]!.input({ type: 'transfer-leadership' });
  cluster.run(4 * T);
  t.ok(cluster.nodes[0]!.core!.explain().view > view);

  cluster.tamper = null;
  t.ok(isServed(request));
});
