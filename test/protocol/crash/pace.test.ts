// Work that is ready does not wait: a full block leaves at once, and one operator's single-operator changes hold up no
// user.

import t from 'tap';
import { Changes } from '../../../lab/sim/faults/changes.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { StickyUsers } from '../../../lab/sim/users/sticky-users.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { LONE_LIMITS_RULES } from '../../../protocol/epoch/lone-changes.ts';
import { begin } from '../../support/core/paxos-kit.ts';
import { T } from '../../support/core/solo.ts';

t.setTimeout(0);

for (const protocol of ['multi-paxos', 'raft'] as const)
  t.test(`PACE-3: under ${protocol} a block with few bytes is not small if it has no room for a bundle`, async (t) => {
    const cluster = begin({ protocol, parameters: { blockBundlesMax: 1, window: 8 } });
    cluster.run(2 * T);
    cluster.faults = { delayMs: [50, 50], loss: 0, repeat: 0, writeMs: [1, 1], inOrder: true };

    const users = new StickyUsers(cluster, standInKey('users'));
    const requests = Array.from({ length: 8 }, () => users.write(cluster.primary));
    t.ok(
      cluster.until(() => requests.every(({ isServed }) => isServed), 150),
      'eight blocks take one round trip',
    );
  });

for (const protocol of ['multi-paxos', 'cheap-paxos', 'fast-paxos', 'raft'] as const)
  t.test(`CFT-E-1: under ${protocol} nobody waits for failed members after a single-operator change`, async (t) => {
    const cluster = begin({ protocol, n: 5, operators: true, parameters: { checkpointInterval: 4, window: 2 } });
    const users = new StickyUsers(cluster, standInKey('users'));
    const timeWrite = () => {
      const request = users.write(2);
      cluster.until(() => request.isServed, 20 * T);
      return cluster.now - request.since;
    };
    cluster.run(10 * T);
    for (const id of [0, 1]) cluster.crash(id);
    timeWrite();

    const change = { change: 'change-address', name: 'node-4', address: 'ws://elsewhere:1' } as const;
    cluster.submit(2, new Operators(cluster).bundle([change], [], [4]));
    t.ok(cluster.until(() => cluster.nodes[2]!.epoch.epoch === 1, 4 * T));
    const ms = timeWrite();
    t.ok(ms < T / 2, `${ms} ms`);
  });

t.test("CFT-V-5: one operator's changes in a row let a user's bundle through", async (t) => {
  // Each epoch begins by waiting for the lease, so the next change is always there before the leader.
  const cluster = begin({ operators: true, rules: LONE_LIMITS_RULES, parameters: { leaseMs: T / 2 } });
  const changes = new Changes(cluster, { broken: new Set(), realSignatures: false });
  cluster.run(4 * T);
  changes.makeHostile(2);
  t.ok(cluster.until(() => cluster.nodes[0]!.epoch.epoch === 2, 4 * T));

  const request = new StickyUsers(cluster, standInKey('users')).write(0);
  t.ok(cluster.until(() => request.isServed, 20 * T));
  t.ok(cluster.latestEpoch.epoch <= 4, `served in epoch ${cluster.latestEpoch.epoch}`);
});
