// Basic Paxos: both phases for each slot, without a leader.
// test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { StickyUsers } from '../../../lab/sim/users/sticky-users.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { begin, orders } from '../../support/core/paxos-kit.ts';
import { HEARTBEAT, type Options, PaxosSolo } from '../../support/core/paxos-solo.ts';
import { T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

const basic = (options: Options = {}) => new PaxosSolo('basic-paxos', options);

t.test('PXS-B-1 PXS-B-2: without a leader any replica orders what it has, slot by slot', async (t) => {
  const cluster = begin({ protocol: 'basic-paxos' });
  const clients = [0, 1, 2].map((id) => new SimClient(cluster.genesis, `client-${id}`));
  for (const [id, client] of clients.entries()) {
    t.ok(orders(cluster, client, { at: id, ms: 2 * T }), `at node-${id}`);
    cluster.run(HEARTBEAT);
  }
  t.same(
    cluster.delivered[0]!.map(({ block }) => block.header.proposer),
    [0, 1, 2],
    'each its own',
  );
  // A replica accepts a value and goes silent, leaving a slot open. The others complete the slot.
  cluster.tamper = (from, to, message) =>
    (message.kind === 'accept' && !(from === 0 && to === 1)) || (message.kind === 'accepted' && from === 0)
      ? null
      : message;
  const left = clients[0]!.bundle([text('left')]);
  cluster.submit(0, left);
  t.ok(cluster.until(() => cluster.nodes[1]!.disk.accepted.has(4), 2 * T));
  cluster.crash(0);
  cluster.tamper = null;
  t.ok(
    cluster.until(() => cluster.has(1, left) && cluster.has(2, left), 8 * T),
    'by the value that one of them accepted',
  );
  for (let i = 0; i < 5; i++) t.ok(orders(cluster, clients[1]!, { at: 1, ids: [1, 2], ms: 4 * T }));
});

t.test('PXS-B-1: each slot has both phases, and the replica says which one it waits for', async (t) => {
  const r = basic();
  r.alive();
  t.equal(r.wait(2 * T), '', 'nothing to order');
  t.equal(r.waits, '');
  t.equal(r.submit('a'), 'promise 3 to self; prepare 3');
  t.equal(r.waits, 'phase-1 1: 1/2 without 1,2');
  t.equal(r.hear(1, 'promise 3'), 'accept 3 a1; accepted 3 a1');
  t.equal(r.waits, 'commit 1: 1/2 without 1,2');
  t.equal(r.submit('b'), '');
  t.equal(r.hear(1, 'accepted 3 a1'), 'decide a1; promise 6 decided=1 to self; prepare 6');
});

t.test('PXS-B-1: only a value for the next slot is accepted', async (t) => {
  t.equal(basic().hear(1, 'accept 4 a2'), '');
});

t.test('PXS-B-1: a replica completes a synod that was left open for T', async (t) => {
  const r = basic();
  r.hear(1, 'accept 4 a1');
  t.equal(r.until(/prepare 6/), T + HEARTBEAT);
  t.equal(r.hear(2, 'promise 6'), 'accept 6 a1; accepted 6 a1');
});

t.test('PXS-B-1: a replica begins only while it hears a majority', async (t) => {
  const r = basic();
  r.disconnect(1);
  r.disconnect(2);
  t.equal(r.submit('a'), '');
  t.equal(r.connect(1), 'promise 3 to self; prepare 3');
});

t.test(
  'PXS-B-2: a replica that has answered a prepare gives away its bundles, and waits for a heartbeat',
  async (t) => {
    const r = basic();
    r.wait(30);
    r.hear(1, 'prepare 4');
    t.equal(r.submit('a'), 'batch a to 1');
    t.equal(r.until(/prepare 6/), HEARTBEAT);
  },
);

t.test('PXS-B-2: a replica stops yielding to a proposer that does not get its bundle decided', async (t) => {
  const r = basic();
  r.alive();
  r.hear(1, 'prepare 1');
  r.submit('a');

  // Replica 1 starts one ballot after another.
  let ms = 0;
  while (ms < 10 * T && !/prepare/.test(r.hear(1, `prepare ${3 * ms + 4}`) + r.wait(HEARTBEAT / 2)))
    ms += HEARTBEAT / 2;
  t.ok(ms > 2 * T && ms < 3 * T, `${ms} ms`);
});

t.test('PXS-B-2: five busy nodes all serve their users', async (t) => {
  const cluster = begin({ protocol: 'basic-paxos', n: 5 });
  const users = new StickyUsers(cluster, standInKey('users'));
  const served = cluster.nodes.map(() => 0);
  const write = (node: number) =>
    users.write(node, 8, () => {
      served[node]! += 1;
      write(node);
    });
  for (const node of served.keys()) write(node);
  cluster.run(6 * T);
  t.ok(Math.min(...served) > Math.max(...served) / 3, `${served}`);
});

t.test('PXS-B-3: section 2.4, duels end', async (t) => {
  for (const n of [3, 5, 7]) {
    const cluster = begin({ protocol: 'basic-paxos', n, seed: n });
    let highest = 0;
    cluster.tamper = (_, __, message) => {
      if (message.kind === 'paxos-prepare') highest = Math.max(highest, message.ballot);
      return message;
    };
    const bundles = Array.from({ length: 10 * n }, (_, i) =>
      new SimClient(cluster.genesis, `c${i}`).bundle([text('x')]),
    );
    for (const [i, bundle] of bundles.entries()) cluster.submit(i % n, bundle);
    t.ok(
      cluster.until(() => bundles.every((bundle) => cluster.has(0, bundle)), 40 * T),
      `${n} proposers at once, ballots up to ${highest}`,
    );
  }
});

t.test('PXS-B-3: rests grow with each failure up to a bound, and a prepare does not shorten them', async (t) => {
  const heartbeatMs = 10;
  const restsAfter = (kind: string) => {
    const r = basic({ parameters: { heartbeatMs } });
    r.alive();
    r.submit('a');
    return [4, 7, 10, 13, 16].map((ballot) => {
      r.hear(1, `${kind} ${ballot}`);
      return r.until(/prepare/);
    });
  };
  const rests = restsAfter('reject');
  t.ok(rests.every((ms, i) => ms <= 4 * heartbeatMs * 2 ** (i + 1)));
  t.ok(Math.max(...rests) > 8 * heartbeatMs);
  t.same(
    restsAfter('prepare'),
    rests.map((ms) => Math.max(ms, heartbeatMs)),
  );
});

t.test('PXS-B-3: a replica that has begun nothing does not rest', async (t) => {
  const r = basic();
  r.hear(1, 'reject 5');
  t.equal(r.submit('a'), 'promise 6 to self; prepare 6');
});

t.test('PXS-B-4: a read needs a majority, and waits for the slot that the replica has accepted in', async (t) => {
  const r = basic();
  r.hear(1, 'accept 4 a1');
  t.equal(r.hear(1, 'read-query 4'), 'read-reply 4 height=1 to 1');
  t.equal(r.read(), 'read-query 3');
  t.equal(r.hear(2, 'read-reply 3'), '');
  t.equal(r.hear(1, 'accepted 4 a1'), 'decide a1; read 1');
});

t.test('PBFT-PP-7: no synod begins more than four checkpoint intervals above the stable checkpoint', async (t) => {
  const r = basic({ parameters: { window: 2, checkpointInterval: 4 } });
  for (let slot = 1; slot < 16; slot++) r.hear(1, `accept 1 _${slot}`, `accepted 1 _${slot}`);
  t.match(r.submit('a'), /prepare 3/);
  r.hear(1, 'promise 3');
  t.equal(r.hear(1, 'accepted 3 a16'), 'decide a16');
  t.equal(r.submit('b'), '');
});
