// Leadership transfer in virtual time: no replica waits for a timeout, no request is lost, and a lagging successor is
// not told to lead. test/e2e/rolling-restart.test.ts does rolling restarts of real networks.
// Suite: long.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { mainMemberIds, membersMin, type Protocol } from '../../../protocol/base/modes.ts';
import { asHeight, asMillis, asReplicaId } from '../../../protocol/base/types.ts';
import {
  beginTransfer,
  isPeerHealthy,
  maybeFinishTransfer,
  type TransferHooks,
} from '../../../protocol/crash/leadership-transfer.ts';
import type { CrashState } from '../../../protocol/crash/state.ts';
import { decodeStep, encodeStep } from '../../../protocol/recording/recording.ts';
import { text } from '../../support/core/cluster-world.ts';
import { connected, inOtherEpoch, silentFor, status, statusWith, withPeers } from '../../support/core/crash-solo.ts';
import { follower as paxosFollower } from '../../support/core/paxos-solo.ts';
import {
  candidate,
  holds,
  leading,
  follower as raftFollower,
  leader as raftLeader,
  reject,
  submit,
  timeoutNow,
} from '../../support/core/raft-solo.ts';
import { T } from '../../support/core/solo.ts';
import { goesOnLeading, waitsForNobody } from '../../support/planted/leadership-transfer.ts';

t.setTimeout(0);

const LED = ['pbft', 'raft', 'multi-paxos', 'cheap-paxos', 'fast-paxos'] as const satisfies readonly Protocol[];

/** A cluster whose leader has ordered something, and is known to all. */
function begin(protocol: Protocol, n = membersMin(protocol)) {
  const cluster = new Cluster({ seed: 7, n, protocol });
  cluster.run(3 * T);
  const mains = mainMemberIds(cluster.genesis.initial).map(Number);
  const client = new SimClient(cluster.genesis, 'alice');
  const leader = cluster.primary;
  const first = client.bundle([text('first')]);
  cluster.submit(leader, first);
  cluster.until(() => mains.every((id) => cluster.has(id, first)), 4 * T);
  cluster.run(T);
  return { cluster, client, leader, mains };
}

const transferAt = (cluster: Cluster, id: number) => cluster.nodes[id]!.input({ type: 'transfer-leadership' });
const started = (cluster: Cluster) => cluster.events.filter(({ type }) => type === 'view-change-started');
const leads = (cluster: Cluster, id: number) => {
  const explained = cluster.nodes[id]!.core!.explain();
  return Number(explained.primary) === id && explained.phase !== 'view-change';
};

const NOW = 10_000;

const willing: TransferHooks = { mayLead: () => true, isCaughtUp: () => true, transferTo() {} };

for (const protocol of LED)
  for (const n of [membersMin(protocol), membersMin(protocol) + 2])
    t.test(`CFT-H-1 CFT-H-2 CFT-H-3 STALL-2: ${protocol}, ${n} replicas, a transfer needs no timeout`, async (t) => {
      const { cluster, client, leader, mains } = begin(protocol, n);
      const before = started(cluster).length;
      const others = mains.filter((id) => id !== leader);
      const sent = Array.from({ length: 8 }, (_, i) => {
        const bundle = new SimClient(cluster.genesis, `c${i}`).bundle([text(`${i}`)]);
        cluster.submit(i % 2 === 0 ? leader : others[0]!, bundle);
        if (i === 3) transferAt(cluster, leader);
        cluster.run(3);
        return bundle;
      });
      const all = () => sent.every((bundle) => mains.every((id) => cluster.has(id, bundle)));
      t.ok(cluster.until(all, T / 2), 'what was asked for meanwhile is ordered, and nobody waits for a timeout');
      const successor = cluster.primary;
      t.not(successor, leader);
      t.ok(leads(cluster, successor));
      t.notOk(leads(cluster, leader));
      // Under Fast Paxos the bundles of two replicas may collide.
      // The leader then begins a classic ballot, without a timeout.
      const runs = started(cluster)
        .slice(before)
        .filter(({ detail }) => !detail.includes('values collide too often'));
      // In PBFT all replicas ask for a view. In the other protocols one starts an election.
      if (protocol === 'pbft') t.ok(runs.every(({ detail }) => detail.includes('"view":1')));
      else
        t.same(
          runs.map(({ at, detail }) => [Number(at), JSON.parse(detail).reason]),
          [[successor, 'the leader transfers leadership']],
        );
      // The old leader stops, as planned.
      cluster.crash(leader);
      const last = client.bundle([text('last')]);
      cluster.submit(others[0]!, last);
      t.ok(cluster.until(() => others.every((id) => cluster.has(id, last)), T / 2));
    });

t.test('CFT-H-1: a transfer does nothing at a follower, or without a successor', async (t) => {
  for (const protocol of [...LED, 'basic-paxos'] as const) {
    const { cluster, client, leader, mains } = begin(protocol);
    const before = started(cluster).length;
    for (const { id } of cluster.nodes) if (id !== leader || protocol === 'basic-paxos') transferAt(cluster, id);
    cluster.run(2 * T);
    if (protocol !== 'basic-paxos') t.equal(started(cluster).length, before, protocol);
    const bundle = client.bundle([text('after')]);
    cluster.submit(leader, bundle);
    t.ok(
      cluster.until(() => mains.every((id) => cluster.has(id, bundle)), 4 * T),
      protocol,
    );
    // All other replicas are down, and have been silent for a while.
    for (const { id } of cluster.nodes) if (id !== leader) cluster.crash(id);
    cluster.run(4 * T);
    const then = started(cluster).length;
    transferAt(cluster, leader);
    cluster.run(T);
    t.notOk(
      cluster.events.some(({ type, at }) => type === 'transferring-leadership' && at === leader),
      protocol,
    );
    t.ok(started(cluster).length >= then);
  }
});

t.test(
  'CFT-H-1, CFT-H-2, RAFT-E-6: a leader proposes nothing until its successor holds all, then resigns',
  async (t) => {
    const solo = raftLeader();
    solo.take(connected(0), status(0), holds(0, 2, 1), submit(solo));
    t.same(solo.take({ type: 'transfer-leadership' }, submit(solo, 2)), []);
    t.same(solo.take(holds(0, 2, 2)), ['0: timeout-now']);
    t.notOk(solo.isActive);
    const follows = raftFollower();
    follows.take(connected(0), leading(0, 1), { type: 'transfer-leadership' });
    t.same(follows.events('transferring-leadership'), [], 'a follower has nothing to transfer');
  },
);

t.test('CFT-H-1: a peer is well if it is connected, in this epoch, heard within T and within a window', async (t) => {
  const at = (height: number) => ({ status: statusWith({ height: asHeight(height) }) });
  for (const change of [silentFor(T), at(3)]) t.ok(isPeerHealthy(withPeers(change), asReplicaId(0)));
  for (const change of [silentFor(T + 1), at(2), inOtherEpoch, { connected: false }, { status: null }])
    t.notOk(isPeerHealthy(withPeers(change), asReplicaId(0)));
});

t.test('CFT-H-1: the successor is the next replica that is well and may lead, and is chosen once', async (t) => {
  const successors = (s: CrashState, lead: TransferHooks | null) => {
    beginTransfer(s, lead);
    beginTransfer(s, lead);
    return s.out.events.flatMap((event) => (event.type === 'transferring-leadership' ? event.to : []));
  };
  t.same(successors(withPeers({}, {}), willing), [0]);
  t.same(successors(withPeers({ connected: false }, {}), willing), [1]);
  t.same(successors(withPeers({}, {}), { ...willing, mayLead: (replica) => replica !== 0 }), [1]);
  t.same(successors(withPeers(), willing), []);
  t.same(successors(withPeers({}, {}), null), []);
});

/** The successor receives no more proposals. True if the leader gives up the transfer in time and stays leader. */
function behind(protocol: 'raft' | 'multi-paxos'): boolean {
  const { cluster, client, leader } = begin(protocol);
  const before = started(cluster).length;
  const successor = (leader + 1) % 3;
  // In Multi-Paxos drop all accepts, because one more acceptance would choose the value.
  cluster.tamper = (_from, to, message) => {
    if (message.kind === 'accept') return null;
    return message.kind === 'append-entries' && message.entry !== null && to === successor ? null : message;
  };
  cluster.submit(leader, client.bundle([text('open')]));
  cluster.run(50);
  transferAt(cluster, leader);
  cluster.run(T / 2);
  const waiting = new SimClient(cluster.genesis, 'bob').bundle([text('meanwhile')]);
  cluster.submit(leader, waiting);
  cluster.run(T / 2 + 100);
  const stays = leads(cluster, leader) && started(cluster).length === before;
  cluster.tamper = null;
  return stays && cluster.until(() => cluster.has(successor, waiting), 2 * T) && leads(cluster, leader);
}

t.test(
  'CFT-H-2 RAFT-E-6 PXS-M-6: a successor that is behind is not told to lead, and the leader goes on after T',
  async (t) => {
    for (const protocol of ['raft', 'multi-paxos'] as const) {
      t.ok(behind(protocol), protocol);
      const takeOut = waitsForNobody();
      t.notOk(behind(protocol), `${protocol}, where the rule is taken out`);
      takeOut();
    }
  },
);

t.test('CFT-H-2: a leader stops leading when it tells the successor to take over', async (t) => {
  const play = (protocol: Protocol) => {
    const { cluster, leader } = begin(protocol, 5);
    transferAt(cluster, leader);
    cluster.run(T / 2);
    return !leads(cluster, leader) && leads(cluster, cluster.primary);
  };
  for (const protocol of ['raft', 'multi-paxos'] as const) {
    t.ok(play(protocol), protocol);
    const takeOut = goesOnLeading();
    t.notOk(play(protocol), `${protocol}: nobody answers the successor of a leader that all hear`);
    takeOut();
  }
});

t.test('CFT-H-2: a transfer ends when the successor holds all, after T, or with the leadership', async (t) => {
  const after = (ms: number, { holdsAll = true, leads = true } = {}) => {
    const s = withPeers({});
    const told: number[] = [];
    beginTransfer(s, willing);
    s.now = asMillis(NOW + ms);
    s.mayPropose = false;
    maybeFinishTransfer(
      s,
      leads ? { ...willing, isCaughtUp: () => holdsAll, transferTo: (to) => told.push(to) } : null,
    );
    return { told, isOver: s.transfer === null && s.mayPropose };
  };
  t.same(after(T), { told: [0], isOver: true });
  t.same(after(T, { holdsAll: false }), { told: [], isOver: false });
  t.same(after(T + 1), { told: [], isOver: true });
  t.same(after(T + 1, { holdsAll: false }), { told: [], isOver: true });
  t.same(after(0, { leads: false }), { told: [], isOver: true });
});

t.test('CFT-H-3: a take-over message that is lost, late or of another ballot', async (t) => {
  for (const protocol of ['raft', 'multi-paxos', 'fast-paxos'] as const) {
    const { cluster, client, leader } = begin(protocol);
    cluster.tamper = (_from, _to, message) =>
      message.kind === 'timeout-now' || message.kind === 'take-over' ? null : message;
    transferAt(cluster, leader);
    const bundle = client.bundle([text('lost')]);
    cluster.submit((leader + 1) % 3, bundle);
    t.ok(
      cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), T),
      'an election, without the silence before it',
    );
    cluster.tamper = null;
    cluster.run(T);
    const now = cluster.primary;
    const before = started(cluster).length;
    const other = [0, 1, 2].find((id) => id !== now)!;
    const { epoch } = cluster.nodes[now]!.epoch;
    for (const number of [1, 2, 3, 999] as const) {
      const view = number as never; // any number
      if (protocol === 'raft') cluster.inject(now, other, { kind: 'timeout-now', epoch, term: view });
    }
    // From a replica that is not the leader.
    const third = [0, 1, 2].find((id) => id !== now && id !== other)!;
    const { view } = cluster.nodes[now]!.core!.explain();
    if (protocol !== 'raft') cluster.inject(third, other, { kind: 'take-over', epoch, ballot: view });
    cluster.run(T);
    if (protocol !== 'raft') t.equal(started(cluster).length, before);
    // That candidate fails, and its term then makes the leader step down (CFT-E-2).
    t.ok(started(cluster).length <= before + 2, 'at most the term that is the running one');
  }
});

t.test('CFT-H-3: only the leader of the present term can tell a follower to start an election', async (t) => {
  t.same(raftFollower().take(timeoutNow(1, 1)), []);
  t.same(raftFollower().take(reject(1, 2, 0), timeoutNow(0, 1)), []);
  t.same(candidate().take(timeoutNow(1, 2)), []);
});

t.test('CFT-H-3: a take-over counts only from the last leader, and only if nothing higher was promised', async (t) => {
  t.equal(paxosFollower().hear(1, 'take-over 4'), 'promise 5 to self; prepare 5');
  const r = paxosFollower();
  r.hear(1, 'prepare 7');
  t.equal(r.hear(1, 'take-over 4'), '');
  t.equal(r.hear(1, 'take-over 7'), '');
});

t.test('a leadership transfer is recorded like every input', async (t) => {
  const { cluster } = begin('raft');
  const [step, ...large] = encodeStep({ now: asMillis(7), inputs: [{ type: 'transfer-leadership' }] });
  t.same(large, []);
  const { genesis } = cluster;
  t.same(decodeStep(step!, { sha256: native.sha256, parameters: genesis.initial.parameters }), {
    now: 7,
    inputs: [{ type: 'transfer-leadership' }],
  });
});
