// How an auxiliary of Cheap Paxos changes its epoch, and why that opens no hole in the history of a main.
// The simulator runs the daemon's rules (daemon/loop/auxiliary.ts). test/e2e/crash/auxiliary-epochs.test.ts has processes.
// Suite: long, background.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster, type ClusterOptions, type Tamper } from '../../../lab/sim/world/cluster.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Status } from '../../../protocol/wire/replica-messages.ts';

t.setTimeout(0);

const T = 500;

/** A network that has ordered more than two checkpoint intervals. */
function begin(options: ClusterOptions = {}) {
  const parameters = { checkpointInterval: 16, viewTimeoutMs: T };
  const cluster = new Cluster({ n: 3, protocol: 'cheap-paxos', operators: true, parameters, ...options });
  const client = new SimClient(cluster.genesis, 'alice');
  const operators = new Operators(cluster);
  const node = (id: number) => cluster.nodes[id]!;

  /** True if this main decides so many more bundles, each in time. */
  const orders = (id: number, count = 1, ms = 8 * T) =>
    Array.from({ length: count }).every((_, i) => {
      const bundle = client.bundle([Buffer.from(`${i} at ${cluster.now}`)]);
      cluster.submit(id, bundle);
      return cluster.until(() => cluster.has(id, bundle), ms);
    });
  const votesIn = (epoch: number, ids: readonly number[], ms: number) =>
    cluster.until(() => ids.every((id) => node(id).core !== null && node(id).epoch.epoch === epoch), ms);

  /** Returns when this main is in the next epoch. */
  const change = (id: number, bundle?: SignedBundle) => {
    const { epoch } = node(id).epoch;
    const value = 100 + epoch;
    cluster.submit(id, bundle ?? operators.bundle([{ change: 'set-parameter', parameter: 'blockBundlesMax', value }]));
    if (!votesIn(epoch + 1, [id], 8 * T)) throw new Error('the change is not decided');
  };
  const switchTo = (protocol: Protocol) => change(0, operators.bundle([{ change: 'set-protocol', protocol }]));

  cluster.run(3 * T);
  if (!orders(0, 40)) throw new Error('nothing is ordered');
  return { cluster, operators, node, orders, votesIn, change, switchTo };
}

for (const { n, auxiliaries, failing } of [
  { n: 3, auxiliaries: [2], failing: [1] },
  { n: 5, auxiliaries: [3, 4], failing: [1, 2] },
])
  t.test(`CHP-9 CHP-10: the auxiliaries of ${n} members enter an epoch at once, without a block`, async (t) => {
    const { cluster, node, orders, votesIn, change } = begin({ n });
    change(0);
    t.ok(votesIn(1, auxiliaries, T), 'within T');
    for (const id of failing) cluster.crash(id);
    t.ok(orders(0), 'and make up for the mains that fail');
    for (const id of auxiliaries) t.same(node(id).disk.everDecided, []);
  });

t.test('CHP-10: an auxiliary misses several epochs, and restarts on its way', async (t) => {
  const { cluster, node, orders, votesIn, change } = begin();
  cluster.crash(2);
  for (let i = 0; i < 3; i++) {
    change(0);
    orders(0, 20);
  }
  cluster.boot(2);
  t.equal(node(2).core, null, 'it observes');
  cluster.crash(2);
  cluster.boot(2);
  t.ok(votesIn(3, [2], T));

  cluster.crash(2);
  cluster.boot(2);
  cluster.crash(1);
  t.ok(orders(0), 'it votes after a restart from its checkpoint');
  t.same(node(2).disk.everDecided, []);
});

t.test('CHP-11: the only main with the last blocks dies, and the other main waits for them', async (t) => {
  const { cluster, node, orders, votesIn, change } = begin();
  cluster.run(T);
  const { head } = node(1).disk;
  cluster.crash(1);
  t.ok(orders(0, 40));
  change(0);
  t.ok(votesIn(1, [2], T));
  cluster.crash(0);

  const statuses: Status[] = [];
  cluster.tamper = (from, _, message) => {
    if (from === 2 && message.kind === 'status') statuses.push(message);
    return message;
  };
  cluster.boot(1);
  cluster.run(60 * T);
  t.same([node(1).disk.head, node(1).disk.gaps], [head, []], 'node-1 has skipped nothing');
  t.match(statuses.at(-1), { epoch: 1, height: 0, stable: 0, lowest: 1 }, 'an older main would not ask either');
  t.equal(node(2).answer({ kind: 'fetch-checkpoint' }), null);
  t.equal(node(2).answer({ kind: 'fetch-state', height: node(2).disk.head, chunk: 0 }), null);

  cluster.boot(0);
  t.ok(votesIn(1, [1], 20 * T) && orders(1, 1, 20 * T));
  t.equal(node(1).disk.decided.size, node(1).disk.head, 'node-1 has every block');
});

t.test('CHP-11: a main does not skip the blocks that a new main has skipped as an auxiliary', async (t) => {
  const { cluster, node, orders, votesIn, change, switchTo } = begin();
  cluster.crash(1);
  orders(0, 20);
  change(0);
  orders(0);
  switchTo('raft');
  t.ok(votesIn(2, [2], 2 * T) && orders(2, 20));
  cluster.crash(0);
  cluster.boot(1);
  cluster.run(40 * T);
  t.same(node(1).disk.gaps, []);

  cluster.boot(0);
  t.ok(votesIn(2, [1], 20 * T) && orders(1, 1, 20 * T));
  t.equal(node(1).disk.decided.size, node(1).disk.head, 'node-1 has every block');
});

t.test('CHP-9: the auxiliary stays for a main that has missed the last decision', async (t) => {
  const { cluster, node, orders, votesIn, change } = begin();
  cluster.tamper = (from, to, message) => (from === 0 && to === 1 && message.kind !== 'accept' ? null : message);
  change(0);
  cluster.run(T / 2);
  t.same([node(1).epoch.epoch, node(2).epoch.epoch], [0, 0]);

  cluster.crash(0);
  t.ok(votesIn(1, [1, 2], 10 * T), 'the two decide the last block again');
  t.ok(orders(1));
});

t.test('CHP-9: the auxiliary does not stay for ever for a main that the others cannot reach', async (t) => {
  const { cluster, orders, votesIn, change } = begin();
  cluster.tamper = (from, to, message) => (from === 0 && to === 1 && message.kind !== 'accept' ? null : message);
  change(0);
  t.ok(votesIn(1, [2], 3 * T));
  t.ok(orders(0, 1, 20 * T));
});

t.test('CHP-10: an auxiliary that finds no checkpoint votes in its old epoch again', async (t) => {
  const { cluster, node, orders, votesIn, change } = begin();
  cluster.tamper = (from, to, message) => (from === 0 && to === 1 && message.kind !== 'accept' ? null : message);
  change(0);
  cluster.crash(2);
  cluster.boot(2);
  cluster.crash(0);
  t.equal(node(2).core, null, 'it knows the end of its epoch');
  t.ok(votesIn(1, [1, 2], 40 * T));
  t.ok(orders(1));
});

t.test('CHP-10: a change of the protocol makes an auxiliary a main, and an auxiliary again', async (t) => {
  const { cluster, node, orders, votesIn, change, switchTo } = begin();
  change(0);
  orders(0, 20);
  cluster.crash(1);
  orders(0);
  switchTo('raft');
  t.ok(votesIn(2, [2], 2 * T) && orders(2), 'the new main is needed at once');

  switchTo('cheap-paxos');
  t.ok(votesIn(3, [2], 2 * T));
  const kept = node(2).disk.decided.size;
  t.ok(orders(0, 20));
  change(0);
  t.ok(votesIn(4, [2], T) && orders(0));
  t.equal(node(2).disk.decided.size, kept, 'it keeps its blocks, and gets no more');
});

t.test('CHP-10: changes of the members make an auxiliary a main, and add an auxiliary', async (t) => {
  const { cluster, operators, node, orders, votesIn, change } = begin({ n: 4, spare: 1 });
  cluster.crash(4);
  const followed = [...node(4).disk.everDecided];
  orders(0, 20);
  change(0, operators.add(4));
  cluster.boot(4);
  t.ok(votesIn(1, [3, 4], T));
  t.same(node(4).disk.everDecided, followed, 'once it is listed, the newcomer follows no block');

  orders(0, 5);
  change(0, operators.remove(1));
  t.ok(votesIn(2, [3, 4], 2 * T) && orders(3));
  t.same([node(3).isAuxiliary, node(4).isAuxiliary, node(4).disk.everDecided], [false, true, followed]);
});

t.test('CHP-10: an auxiliary enters an epoch although the mains have pruned its blocks', async (t) => {
  const { cluster, node, orders, votesIn, change } = begin();
  for (const id of [0, 1]) node(id).disk.retain = 4;
  orders(0, 40);
  change(0);
  t.ok(node(0).disk.lowest > 1 && votesIn(1, [2], T));
  cluster.crash(0);
  t.ok(orders(1));
});

/** node-1 returns far behind. The auxiliary claims to have pruned its blocks. */
function returnBesidePrunedAuxiliary(cluster: Cluster, tamper: Tamper): void {
  const height = cluster.nodes[0]!.disk.head;
  cluster.tamper = (from, to, message) =>
    from === 2 && message.kind === 'status' ? { ...message, height, lowest: height } : tamper(from, to, message);
  cluster.boot(1);
  cluster.run(30 * T);
}

t.test('CHP-11: a main asks no auxiliary for a checkpoint', async (t) => {
  const { cluster, orders } = begin();
  cluster.crash(1);
  orders(0, 40);
  cluster.crash(0);

  const kinds = new Set<string>();
  returnBesidePrunedAuxiliary(cluster, (_from, _to, message) => {
    kinds.add(message.kind);
    return message;
  });
  t.same([kinds.has('status'), kinds.has('fetch-checkpoint')], [true, false]);
});

t.test('CHP-11: a main asks no auxiliary for the state of a checkpoint', async (t) => {
  const { cluster, node, orders } = begin();
  node(0).disk.retain = 16;
  cluster.crash(1);
  orders(0, 80);

  // The core would drop a request to the auxiliary, so only the wait for its deadline shows such a request.
  let hasAsked = false;
  cluster.tamper = (_from, _to, message) => {
    hasAsked ||= message.kind === 'fetch-state';
    return message;
  };
  cluster.boot(1);
  t.ok(cluster.until(() => hasAsked, 8 * T));
  t.ok(cluster.until(() => cluster.height(1) === cluster.height(0), T));
});

t.test("CHP-11: an auxiliary's pruning does not make a main give up on slow blocks", async (t) => {
  const { cluster, node, orders } = begin();
  cluster.crash(1);
  orders(0, 80);

  const { head } = node(1).disk;
  returnBesidePrunedAuxiliary(cluster, (from, to, message) => {
    if (message.kind !== 'blocks') return message;
    cluster.after(T / 2, () => cluster.inject(from, to, { ...message, blocks: message.blocks.slice(0, 1) }));
    return null;
  });
  t.ok(node(1).disk.head > head + 20);
  t.same(node(1).disk.gaps, []);
});
