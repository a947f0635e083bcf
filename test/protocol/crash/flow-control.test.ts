// The crash-fault protocols on limited uplinks: what is sent again, to whom, and how long a transfer may take.
// Suite: long.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { asWallTime } from '../../../protocol/base/types.ts';
import { discardSentUpTo, recordValueChosen, recordValueSent } from '../../../protocol/crash/flow-control.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { stateOf } from '../../support/core/crash-solo.ts';
import { overload } from '../../support/core/overload.ts';
import { T } from '../../support/core/solo.ts';

const CRASH_FAULT = ['raft', 'multi-paxos', 'cheap-paxos', 'fast-paxos', 'basic-paxos'] as const;

const hasValue = (message: ReplicaMessage): boolean =>
  message.kind === 'append-entries'
    ? message.entry !== null
    : /^(accept|fast-accept|blocks|block-data)$/.test(message.kind);

/** Returns five members that have a leader, and the receivers of each value from now on. */
function begin(protocol: Protocol) {
  const cluster = new Cluster({ protocol, n: 5 });
  cluster.faults = { ...cluster.faults, inOrder: true };
  cluster.run(3 * T);
  const copies: number[] = [];
  cluster.network.watch = (_, to, { message }) => hasValue(message) && copies.push(to);
  const client = new SimClient(cluster.genesis, 'alice');
  const submit = (...sizes: number[]) => {
    const bundle = client.bundle(sizes.map((bytes) => new Uint8Array(bytes).fill(0x61)));
    cluster.submit(cluster.primary, bundle);
    return () => cluster.has(1, bundle);
  };
  return { cluster, copies, submit };
}

for (const protocol of CRASH_FAULT) {
  t.test(`LINK-11 LINK-13 LINK-15: ${protocol} sends 250 KB once on 5 Mbit/s, without an election`, async (t) => {
    const { cluster, copies, submit } = begin(protocol);
    for (const uplink of cluster.network.uplinks) uplink.bytesPerMs = 625;
    const before = cluster.viewChanges;
    const isDecided = submit(125_000, 125_000);
    const rival = new SimClient(cluster.genesis, 'bob').bundle([Uint8Array.of(0x62)]);
    if (protocol === 'basic-paxos') cluster.after(50, () => cluster.submit(2, rival));
    t.ok(cluster.until(isDecided, 5 * T));
    t.same(copies.filter((to) => to === 1).length, 1);
    t.equal(cluster.viewChanges, before);
    t.notOk(cluster.positionOf(Buffer.from(rival.digest).toString('hex')), 'another proposer waits');
  });

  t.test(`LINK-11: ${protocol} sends a lost value again`, async (t) => {
    const { cluster, submit } = begin(protocol);
    const lostUntil = cluster.now + 50;
    const before = cluster.viewChanges;
    cluster.tamper = (_, __, message) => (hasValue(message) && cluster.now < lostUntil ? null : message);
    t.ok(cluster.until(submit(10), T));
    t.equal(cluster.viewChanges, before);
  });
}

for (const protocol of ['raft', 'multi-paxos'] as const) {
  t.test(`LINK-11: ${protocol} stops sending values to a follower that hangs, which then catches up`, async (t) => {
    const { cluster, copies, submit } = begin(protocol);
    cluster.nodes[4]!.stalledUntil = cluster.now + 10 * T;
    for (let i = 0; i < 20; i++) {
      submit(10);
      cluster.run(T / 2);
    }
    t.ok(copies.filter((to) => to === 4).length <= 10, 'for 4 T after the first block that it missed');
    t.ok(cluster.until(() => cluster.height(4) === cluster.height(0), 4 * T));
  });

  t.test(`LINK-13: ${protocol} elects a leader and orders if a message takes 300 ms`, async (t) => {
    const carried = overload({ protocol, n: 3, mbit: [20], users: 3, transactionBytes: 100, delayMs: 300, ms: 2_000 });
    t.ok(carried.rate > 0);
    t.equal(carried.viewChanges, 0);
  });
}

t.test(
  'LINK-16: a follower of Raft fetches no block that it holds, while the commit index waits behind entries',
  async (t) => {
    const { byKind, rate } = overload({
      protocol: 'raft',
      n: 5,
      mbit: [5],
      users: 5,
      transactionBytes: 120_000,
      delayMs: 10,
      ms: 6_000,
    });
    t.ok(rate > 0);
    t.notOk(byKind.has('blocks'));
  },
);

t.test('LINK-10: a value that is sent again takes its room once, and its delay is not measured', async (t) => {
  const s = stateOf();
  const { window } = s.feed;
  const value = s.chainState.build([], { bundles: [], time: asWallTime(0), proposer: s.self })!.block;
  recordValueSent(s, value);
  const { bytes } = window;

  recordValueSent(s, value, false);
  recordValueChosen(s, value);
  t.strictSame([window.bytes, window.baseMs, s.feed.busy.bytes], [bytes, null, 0]);
  discardSentUpTo(s, value.header.height);
  t.equal(window.bytes, 0);

  recordValueSent(s, value);
  recordValueChosen(s, value);
  t.strictSame([window.bytes, s.feed.busy.bytes], [0, bytes], 'the delay of a new value is measured');
});
