// Multi-Paxos: how a leader is elected, proposes and resigns.
// test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { calm } from '../../../lab/sim/world/cluster.ts';
import { asView } from '../../../protocol/base/types.ts';
import { begin, elections, leaderOf, orders } from '../../support/core/paxos-kit.ts';
import { follower, HEARTBEAT, isLeaderless, leader, multi } from '../../support/core/paxos-solo.ts';
import { epoch, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

const toHexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

t.test('PXS-M-1 CFT-V-3: a free slot below a bound one becomes a no-op, which is an empty block', async (t) => {
  const cluster = begin();
  cluster.faults = calm;
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const leader = leaderOf(cluster);
  const [helper, third] = [0, 1, 2].filter((id) => id !== leader) as [number, number];
  // Slot 2 reaches nobody, slot 3 one acceptor; then the leader is gone for ever.
  cluster.tamper = (from, to, message) => {
    const isLostAccept = message.kind === 'accept' && (message.value.header.height === 2 || to !== helper);
    if (from === leader && (isLostAccept || message.kind === 'blocks')) return null;
    return message.kind === 'accepted' && from === helper ? null : message;
  };
  const lost = client.bundle([text('lost')]);
  const kept = new SimClient(cluster.genesis, 'bob').bundle([text('kept')]);
  cluster.submit(leader, lost);
  cluster.run(3);
  cluster.submit(leader, kept);
  cluster.run(30);
  t.equal(cluster.nodes[helper]!.disk.accepted.get(3)?.view, cluster.nodes[leader]!.core!.explain().view);
  t.notOk(cluster.nodes[helper]!.disk.accepted.has(2));
  cluster.crash(leader);
  cluster.tamper = null;
  t.ok(cluster.until(() => [helper, third].every((id) => cluster.has(id, kept)), 4 * T));
  const blocks = cluster.delivered[third]!;
  const [second, next] = [2, 3].map((height) => blocks.find(({ block }) => block.header.height === height)?.block);
  t.equal(second?.bundles.length, 0, 'a no-op');
  t.equal(cluster.positionOf(toHexOf(kept.digest)), 3);
  t.ok(equalBytes(next!.header.parent, second!.hash), 'CFT-V-2: chained like every block');
  // [REQ-3] The lost bundle is ordered when it is retransmitted.
  cluster.submit(third, lost);
  t.ok(cluster.until(() => cluster.has(third, lost), 4 * T));
});

t.test('PXS-M-1: leader and follower each report a new ballot once', async (t) => {
  t.same(
    leader().events.map(({ type }) => type),
    ['view-change-started', 'view-entered'],
  );
  const r = multi();
  r.hear(1, 'accept 4 a1', 'accept 4 b2');
  t.same(r.events, [{ type: 'view-entered', view: 4, primary: 1 }]);
});

t.test(
  'PXS-M-1: a new leader fills free slots with no-ops, and proposes new values after the bound ones',
  async (t) => {
    const r = multi();
    r.alive();
    r.submit('a');
    t.equal(r.hear(1, 'promise 3 b2@1'), 'accept 3 _1; fetch b2 to 1; accepted 3 _1');
    t.equal(r.hear(1, 'accepted 3 _1'), 'decide _1');
    t.equal(r.hear(1, 'block-data b2'), 'accept 3 b2; accept 3 a3; accepted 3 b2 a3');
  },
);

t.test(
  'PXS-M-2 PXS-M-3: a replica that loses only the leader, or reconnects, does not depose the leader',
  async (t) => {
    for (const n of [3, 5]) {
      const cluster = begin({ n });
      const client = new SimClient(cluster.genesis, 'alice');
      t.ok(orders(cluster, client));
      const leader = leaderOf(cluster);
      const other = (leader + 1) % n;
      const before = elections(cluster);
      cluster.tamper = (from, to, message) =>
        (from === leader && to === other) || (from === other && to === leader) ? null : message;
      cluster.run(10 * T);
      t.equal(leaderOf(cluster), leader, 'it alone does not hear the leader');
      t.equal(elections(cluster), before, 'and runs for nothing, since the others say that they do');
      cluster.tamper = null;
      cluster.partition = [[other], [0, 1, 2, 3, 4].filter((id) => id !== other && id < n)];
      cluster.run(10 * T);
      cluster.partition = null;
      cluster.run(4 * T);
      t.equal(leaderOf(cluster), leader, 'nor does one that comes back');
      t.equal(elections(cluster), before);
      // A replica in contact with a leader ignores even an unannounced prepare.
      cluster.inject(other, (leader + 2) % n, { kind: 'paxos-prepare', epoch, ballot: asView(10 * n + other) });
      cluster.run(T);
      t.equal(elections(cluster), before);
      t.ok(orders(cluster, client));
    }
  },
);

t.test('PXS-M-2: the first election waits T/2 for each rank, and for a majority without a leader', async (t) => {
  const r = multi({ self: 1 });
  r.alive([2]);
  t.equal(r.until(/prepare 1/), T / 2);
  t.equal(multi().wait(2 * T), '');
});

t.test('PXS-M-2: a replica that has promised nothing starts no election while it hears a leader', async (t) => {
  const r = multi();
  r.hear(1, 'status 4 active');
  r.alive([2]);
  t.equal(r.wait(T), '');
  t.equal(r.wait(1), 'promise 6 to self; prepare 6');
});

t.test('PXS-M-3: a follower promises only to its leader, until that leader says that it leads no more', async (t) => {
  const r = follower();
  r.hear(0, 'status 4');
  r.hear(1, 'status 1');
  t.equal(r.hear(0, 'prepare 6'), '');
  r.hear(1, 'status 4');
  t.equal(r.hear(0, 'prepare 6'), 'promise 6 to 0');
  t.equal(follower().hear(1, 'prepare 7'), 'promise 7 to 1');
});

t.test('PXS-M-3, REQ-1: a replica follows only an active owner of a ballot that it has not passed', async (t) => {
  const r = multi({ self: 2 });
  r.hear(1, 'prepare 4', 'status 4');
  r.hear(0, 'status 3 active', 'status 4 active');
  t.equal(r.submit('a'), '');
  r.wait(HEARTBEAT);
  t.equal(r.status?.active, false);
  t.equal(r.hear(1, 'status 4 active'), 'batch a to 1');
  r.wait(HEARTBEAT);
  t.equal(r.status?.active, true);
});

t.test('PXS-M-4: a leader without a majority steps down, and another soon takes over', async (t) => {
  const cluster = begin();
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const leader = leaderOf(cluster);
  const others = [0, 1, 2].filter((id) => id !== leader);
  cluster.partition = [[leader], others];
  const cutAt = cluster.now;
  const bundle = new SimClient(cluster.genesis, 'bob').bundle([text('x')]);
  cluster.submit(others[0]!, bundle);
  t.ok(cluster.until(() => others.every((id) => cluster.has(id, bundle)), 4 * T));
  t.ok(cluster.now - cutAt <= 2.5 * T, `taken over after ${cluster.now - cutAt} ms`);
  t.ok(
    cluster.until(() => cluster.nodes[leader]!.core!.explain().phase === 'view-change', 2 * T),
    'it knows',
  );
  cluster.partition = null;
  t.ok(
    cluster.until(() => cluster.has(leader, bundle), 2 * T),
    'and learns',
  );
  t.ok(orders(cluster, client));
});

t.test('PXS-M-4: a leader rejects a lower ballot, and resigns for a higher one', async (t) => {
  for (const message of ['status 4 active', 'prepare 4']) {
    const r = leader();
    t.equal(r.hear(1, 'prepare 1'), 'reject 3 to 1');
    t.equal(r.status?.active, true);
    r.hear(1, message);
    t.notMatch(r.submit('a'), /accept/);
  }
});

t.test('PXS-M-4: a leader resigns when it has heard no majority for T', async (t) => {
  const r = leader();
  r.silence(2);
  t.equal(r.wait(5 * T), '');
  t.equal(r.status?.active, true);
  r.silence(1);
  t.equal(r.until(isLeaderless(r)), T + HEARTBEAT);
  const cutOff = leader();
  cutOff.disconnect(1);
  cutOff.disconnect(2);
  t.equal(cutOff.until(isLeaderless(cutOff)), T + 1, 'a new leader has T in any case');
});

t.test('PXS-M-5: a leader proposes as many slots as the window allows, and no more', async (t) => {
  const cluster = begin({ parameters: { window: 4, blockBundlesMax: 1 } });
  const leader = leaderOf(cluster);
  let highest = 0;
  cluster.tamper = (_, __, message) => {
    if (message.kind === 'accept') highest = Math.max(highest, message.value.header.height);
    return message.kind === 'accepted' ? null : message;
  };
  const clients = Array.from({ length: 12 }, (_, i) => new SimClient(cluster.genesis, `client-${i}`));
  for (const client of clients) cluster.submit(leader, client.bundle([text('x'.repeat(6_500))]));
  cluster.run(T / 2);
  t.equal(highest, 4, 'that many are under way at once');
  cluster.tamper = null;
  t.ok(cluster.until(() => cluster.height(leader) >= 12, 10 * T));
});

t.test('PXS-M-6: a leader transfers leadership only when all that binds it is chosen', async (t) => {
  const r = leader('promise 3 b1@1');
  t.equal(r.step({ type: 'transfer-leadership' }), '');
  t.equal(r.hear(1, 'block-data b1'), 'accept 3 b1; accepted 3 b1');
  t.equal(r.hear(1, 'accepted 3 b1'), 'decide b1; take-over 3 to 1');
  t.equal(r.until(isLeaderless(r)), 0);
  r.step({ type: 'transfer-leadership' });
  t.equal(r.events.filter(({ type }) => type === 'transferring-leadership').length, 1, 'it leads no more');
});

t.test('PXS-M-7: a leader resigns if it cannot fetch a block that a promise reports as decided', async (t) => {
  const r = leader('promise 3 decided=1');
  r.alive(r.others, 'status 3 active');
  t.equal(r.until(isLeaderless(r)), 4 * T + HEARTBEAT);
});

t.test('CFT-E-1: after a promise a replica waits again, by its rank after that proposer', async (t) => {
  for (const [proposer, rank] of [
    [1, 0],
    [0, 1],
  ] as const) {
    const r = multi({ self: 2 });
    r.alive();
    r.wait(HEARTBEAT);
    r.hear(proposer, `prepare ${3 + proposer}`);
    t.equal(r.until(/prepare 5/), T + T / 4 + (rank * T) / 2);
  }
});
