// Cheap Paxos: whose votes count, what an auxiliary receives and stores, and how a failed main returns.
// In the tests of one core, replicas 0 to 2 are mains, and 3 and 4 are auxiliaries.
// test/support/core/paxos-solo.ts explains the notation.
// Suite: long, background.

import t from 'tap';
import { CheckFailure } from '../../../lab/sim/checks/checks.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { fair } from '../../../lab/sim/world/network.ts';
import { SimReplica } from '../../../lab/sim/world/replica.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { checkpointQuorum, mainMemberIds } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { decodeHardState, encodeHardState } from '../../../protocol/paxos/hard-state.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import { PROMISED_SLOTS_MAX } from '../../../protocol/wire/limits.ts';
import type { PaxosPromise, ReplicaMessage, WorkingSet } from '../../../protocol/wire/replica-messages.ts';
import { HEARTBEAT, PaxosSolo, RETRANSMIT } from '../../support/core/paxos-solo.ts';
import { T } from '../../support/core/solo.ts';
import { newTally, twinned } from '../../support/core/twin.ts';
import { codesOf, network, own } from '../../support/core/why-cluster.ts';
import { answersWithNoMain } from '../../support/planted/cheap.ts';

t.setTimeout(0);

const protocol = 'cheap-paxos' as const;

function begin({ n = 3, seed = 1, Replica = SimReplica } = {}) {
  const cluster = new Cluster({ n, seed, protocol, parameters: { checkpointInterval: 16 }, Replica });
  const client = new SimClient(cluster.genesis, 'alice');
  cluster.run(3 * T);
  return { cluster, client, mains: mainMemberIds(cluster.genesis.initial) as readonly number[] };
}

/** Submits one more bundle. True if these mains decide it in time. */
function orders(cluster: Cluster, client: SimClient, ids: readonly number[], ms = 4 * T): boolean {
  const bundle = client.bundle([Buffer.from(`at ${cluster.now}`)]);
  for (const id of ids) cluster.submit(id, bundle);
  return cluster.until(() => ids.every((id) => cluster.has(id, bundle)), ms);
}

/** The latest working set that a replica has on its disk. */
const workingOf = (cluster: Cluster, id: number): WorkingSet | null => {
  const { hardState } = cluster.nodes[id]!.disk;
  return hardState === null ? null : (decodeHardState(hardState)?.working ?? null);
};

/** Records the messages sent to each replica from now on, except statuses. */
function listen(cluster: Cluster): Map<number, ReplicaMessage[]> {
  const heard = new Map<number, ReplicaMessage[]>(cluster.nodes.map(({ id }) => [id, []]));
  cluster.tamper = (_, to, message) => {
    if (message.kind !== 'status') heard.get(to)!.push(message);
    return message;
  };
  return heard;
}

const cheap = (self = 0) => new PaxosSolo('cheap-paxos', { n: 5, self });

/** Replica 0 has begun ballot 5, some time after its start. */
function candidate(): PaxosSolo {
  const r = cheap();
  r.wait(2 * T);
  r.alive();
  return r;
}

/** Replica 0 leads ballot 5, and has asked for the working set of all mains that are not gone. */
function asking(...gone: number[]): PaxosSolo {
  const r = candidate();
  for (const main of gone) r.disconnect(main);
  r.hear([3, 4], 'promise 5');
  return r;
}

/** The working set of all mains is in force. */
function leader(): PaxosSolo {
  const r = asking();
  r.hear([1, 2], 'configured 5');
  return r;
}

const configure = (set: string, ...to: number[]) => to.map((id) => `configure ${set} to ${id}`).join('; ');

t.test('CHP-1: the first f+1 members are mains, and auxiliaries stay idle while the mains are healthy', async (t) => {
  for (const [n, count] of [
    [3, 2],
    [4, 3],
    [5, 3],
    [7, 4],
  ] as const)
    t.equal(mainMemberIds(settingOf(n, {}, { realSignatures: false, protocol }).genesis.initial).length, count);
  for (const n of [3, 5]) {
    const { cluster, client, mains } = begin({ n });
    t.ok(orders(cluster, client, mains));
    cluster.run(T);
    const heard = listen(cluster);
    for (let i = 0; i < 40; i++) t.ok(orders(cluster, client, mains));
    cluster.run(10 * T);
    for (const { id } of cluster.nodes) {
      const messages = heard.get(id)!;
      const bytes = messages.reduce((sum, message) => sum + encodePayload(message).length, 0);
      if (mains.includes(id)) t.ok(messages.length > 40, `main ${id} heard ${messages.length}`);
      else
        t.same(
          [messages.length, bytes],
          [0, 0],
          `n = ${n}, auxiliary ${id}: zero messages and zero bytes but keep-alives`,
        );
    }
    // Checkpoints still become stable, and an auxiliary accepts no bundle.
    t.ok(cluster.nodes[0]!.core!.explain().stable >= 32, 'CHP-7');
    const late = client.bundle([Buffer.from('to an auxiliary')]);
    cluster.submit(n - 1, late);
    cluster.run(4 * T);
    t.notOk(cluster.has(0, late));
    t.equal(cluster.nodes[n - 1]!.core!.findInMempool(late.digest), undefined);
    t.same(checkpointQuorum({ protocol }, 3), 1);
  }
});

t.test('CHP-1: an auxiliary starts no election, learns nothing and has no read points', async (t) => {
  const r = cheap(3);
  t.equal(r.core.explain().phase, 'view-change');
  t.equal(r.hear(0, 'accept 5 a1'), 'accepted 5 a1 to 0,1,2');
  t.equal(r.core.explain().phase, 'idle');
  t.equal(r.hear([0, 1, 2], 'accepted 5 a1'), '');
  t.equal(r.wanted(0, 'accepted 5 b2'), '');
  t.equal(r.read(), 'read reads-unsupported');
  t.equal(r.hear(0, 'take-over 5'), '');
  r.alive();
  t.notMatch(r.wait(4 * T), /prepare/);
});

t.test(
  'CHP-1, CHP-4: with a working set in force, only mains receive values and all of them are awaited',
  async (t) => {
    const r = leader();
    t.equal(r.submit('a'), 'accept 5 a1 to 1,2; accepted 5 a1 to 1,2');
    t.equal(r.core.explain().phase, 'ordering');
    t.equal(r.waits, 'commit 1: 1/3 without 1,2');
    t.equal(r.connect(3), '');
    t.equal(r.connect(1), 'accept 5 a1 to 1; again accepted 5 a1 to 1');
    t.equal(r.hear([1, 2], 'accepted 5 a1'), 'decide a1');
    t.equal(r.wanted(1, 'accepted 5 a1', 'accepted 5 b2', 'accept 6 b18'), 'accepted 5 b2');
  },
);

t.test(
  'CHP-3 CHP-5 CHP-6: a main fails, the auxiliaries complete the open slots and go idle; the main returns',
  async (t) => {
    for (const n of [3, 5]) {
      const { cluster, client, mains } = begin({ n });
      for (let i = 0; i < 5; i++) t.ok(orders(cluster, client, mains));
      const leader = cluster.primary;
      const failed = mains.find((id) => id !== leader)!;
      const others = mains.filter((id) => id !== failed);
      // A slot is open when the main fails: the leader has accepted, and the main's acceptance never arrives.
      const open = client.bundle([Buffer.from('open')]);
      cluster.crash(failed);
      const heard = listen(cluster);
      cluster.submit(leader, open);
      t.ok(
        cluster.until(() => cluster.has(leader, open), 6 * T),
        'what is open is completed',
      );
      t.ok(
        heard.get(n - 1)!.some(({ kind }) => kind === 'paxos-prepare'),
        'by the auxiliaries',
      );
      t.ok(orders(cluster, client, others));
      t.same(workingOf(cluster, leader)?.members, others, 'the failed one is dropped');
      t.ok((workingOf(cluster, n - 1)?.cutoff ?? 0) > 0);
      const { disk } = cluster.nodes[n - 1]!;
      t.same([disk.blockCount, disk.accepted.size, disk.head], [0, 0, 0], 'an auxiliary keeps nothing');
      const quiet = listen(cluster);
      for (let i = 0; i < 30; i++) t.ok(orders(cluster, client, others));
      for (let id = mains.length; id < n; id++) t.same(quiet.get(id), [], 'the auxiliaries are idle again');
      cluster.boot(failed);
      t.ok(
        cluster.until(() => workingOf(cluster, leader)?.members.length === mains.length, 40 * T),
        'the returned main is taken back',
      );
      t.ok(orders(cluster, client, mains));
      t.equal(cluster.height(failed), cluster.height(leader));
    }
  },
);

t.test('CHP-5: f mains fail one after the other, the leader among them, and the last one goes on', async (t) => {
  const { cluster, client, mains } = begin({ n: 5 });
  for (const rest of [mains.slice(1), mains.slice(2)]) {
    cluster.crash(rest[0]! - 1);
    t.ok(orders(cluster, client, rest, 20 * T), `mains ${rest.join(', ')}`);
  }
  t.same(workingOf(cluster, mains[2]!)?.members, [mains[2]]);
  cluster.run(2 * T);
  const heard = listen(cluster);
  for (let i = 0; i < 20; i++) t.ok(orders(cluster, client, [mains[2]!]), 'alone');
  t.same([heard.get(3), heard.get(4)], [[], []], 'and the auxiliaries are told nothing');
});

t.test('CHP-5: a main whose disk hangs is dropped, although it still sends messages', async (t) => {
  const { cluster, client, mains } = begin();
  const leader = cluster.primary;
  const slow = mains.find((id) => id !== leader)!;
  cluster.slowMs = (id) => (id === slow ? 60_000 : 0);
  t.ok(orders(cluster, client, [leader], 10 * T));
  cluster.run(T);
  t.same(workingOf(cluster, leader)?.members, [leader]);
});

t.test('CHP-5: a leader takes a new ballot at once if it loses the connection to a member', async (t) => {
  for (const r of [asking(), leader()]) t.match(r.disconnect(2), /prepare 10/);
});

t.test('CHP-5: a member is left out after T without a status, an acceptance, or a note', async (t) => {
  const silent = leader();
  silent.silence(2);
  const slow = leader();
  t.equal(slow.wait(2 * T), '');
  slow.submit('a');
  slow.hear(1, 'accepted 5 a1');
  const unnoted = asking();
  unnoted.hear(1, 'configured 5');
  for (const r of [silent, slow, unnoted]) {
    t.notMatch(r.wait(T - HEARTBEAT), /prepare/);
    r.hear(3, 'configured 5');
    t.notMatch(r.wait(HEARTBEAT), /prepare/);
    t.match(r.wait(1), /prepare 10/);
    t.match(r.hear([1, 3], 'promise 10', 'accepted 10 a1'), /members=0,1 to 1/);
  }
});

t.test('CHP-5: a main is taken back after 2 T, and after 4 T the next time', async (t) => {
  const r = leader();
  for (const [ballot, pause] of [
    [10, 2 * T],
    [20, 4 * T],
  ] as const) {
    r.disconnect(2);
    r.connect(2);
    r.hear([1, 3], `promise ${ballot}`);
    r.hear([1, 3], `configured ${ballot}`);
    t.equal(r.until(/prepare/), pause);
    t.match(r.hear([1, 2], `promise ${ballot + 5}`), /members=0,1,2/);
    r.hear([1, 2], `configured ${ballot + 5}`);
  }
});

t.test('CHP-5: a main is taken back only when the working set without it is in force', async (t) => {
  const r = asking(2);
  t.notMatch(r.connect(2), /prepare/);
  t.match(r.hear([1, 3], 'configured 5'), /prepare 10/);
});

t.test('CHP-5: a leader resigns if its own note or acceptance is not durable within T', async (t) => {
  const noting = candidate();
  noting.isDiskSlow = true;
  noting.hear([1, 2], 'promise 5');
  noting.hear([1, 2], 'configured 5');
  const accepting = leader();
  accepting.isDiskSlow = true;
  accepting.submit('a');
  accepting.hear([1, 2], 'accepted 5 a1');
  for (const r of [noting, accepting]) {
    t.equal(
      r.until(() => !r.status?.active),
      T + 1,
    );
    t.equal(r.status?.view, 5);
  }
});

/** The last main chooses a value, and crashes when the dropped main returns. */
function leftAlone(Replica = SimReplica) {
  const { cluster, client, mains } = begin({ Replica });
  const left = cluster.primary;
  const dropped = mains.find((id) => id !== left)!;
  cluster.crash(dropped);
  orders(cluster, client, [left], 10 * T);
  cluster.run(2 * T);
  orders(cluster, client, [left]);
  const height = cluster.height(left);
  cluster.crash(left);
  cluster.boot(dropped);
  cluster.submit(dropped, new SimClient(cluster.genesis, 'bob').bundle([Buffer.from('another')]));
  return { cluster, left, dropped, height };
}

t.test('CHP-2: without a member of the latest working set nobody leads: only it knows what was chosen', async (t) => {
  const { cluster, left, dropped, height } = leftAlone();
  t.ok(height >= 2);
  cluster.run(40 * T);
  t.equal(cluster.height(dropped), 0, 'a majority is up, and decides nothing');
  cluster.boot(left);
  t.ok(
    cluster.until(() => cluster.height(dropped) > height && cluster.height(left) > height, 60 * T),
    'until the one that was left is back',
  );
  // Without the rule, auxiliaries answer without a main of the set, and a decided slot is chosen again.
  const restore = answersWithNoMain();
  try {
    t.throws(() => leftAlone().cluster.run(40 * T), CheckFailure, 'two blocks at one height');
  } finally {
    restore();
  }
});

t.test(
  'CHP-2: why reports that ordering needs the missing main, and which node to start; it omits auxiliaries',
  async (t) => {
    const tally = newTally();
    const { cluster, left, dropped } = leftAlone(twinned(tally, { seed: 1, every: 20 }));
    const isTold = () => own(cluster, dropped).causes[0]?.code === 'working-set';
    t.ok(cluster.until(isTold, 20 * T));
    const words =
      /^nothing can be ordered for [\d.]+ m?s until node-0 is back: only the latest working set knows what was chosen$/;
    const start = { code: 'start', who: [left], count: 1 };
    t.equal(left, 0);
    // The replica starts one election after another, and its explanation stays the same.
    for (let at = 0; at < 40 * T; at += 37) {
      cluster.run(37);
      const { codes, state, action, words: said } = network(cluster);
      if (codes.length !== 1 || codes[0] !== 'working-set 0') return t.fail(`after ${at} ms: ${said}`);
      if (!words.test(said[0]!) || state !== 'stopped') return t.fail(`after ${at} ms: ${state}, ${said}`);
      t.strictSame(action, start);
      const { causes, action: ownAction, ready, words: ownWords } = own(cluster, dropped);
      t.strictSame([codesOf(causes), ownAction, ready], [['working-set 0'], start, false], `after ${at} ms`);
      t.match(ownWords[0], words);
      // An auxiliary receives nothing from a leader, and starts no election.
      const auxiliary = own(cluster, 2);
      t.strictSame(codesOf(auxiliary.causes), ['view-change ', 'member-away 0']);
      t.match(
        auxiliary.words[0],
        /^no leader is reachable for [\d.]+ m?s: 2 of 3 replicas say so, enough to start an election$/,
      );
    }
    cluster.boot(left);
    const isBlamed = () => network(cluster).action?.code === 'look';
    const isWell = () =>
      [network(cluster), ...cluster.live().map((id) => own(cluster, id))].every(({ causes }) => causes.length === 0);
    t.ok(
      cluster.until(() => isWell() || isBlamed(), 60 * T),
      'the action is enough',
    );
    t.notOk(isBlamed(), 'and nobody is blamed meanwhile');
    t.ok(tally.moved.has('own.unreachableSet'), 'a keyframe has it');
  },
);

t.test('CHP-2: a member of the latest working set that answers but does not promise is reported', async (t) => {
  const { cluster, left, dropped } = leftAlone();
  cluster.tamper = (from, _to, message) =>
    from === left && ['promise', 'paxos-prepare'].includes(message.kind) ? null : message;
  cluster.boot(left);
  t.ok(
    cluster.until(() => own(cluster, dropped).action?.code === 'look', 40 * T),
    `${network(cluster).words}`,
  );
  const { words, action } = own(cluster, dropped);
  t.match(words[0], /until node-0 promises: .*; node-0 answers and has not promised$/);
  t.strictSame(action, { code: 'look', who: [left], count: 1 });
});

t.test('CHP-2: a leader needs one member of the latest working set, in whatever order the promises come', async (t) => {
  const sets = ['set=1/0/0,1', 'set=2/0/1,2'];
  for (const [first, second] of [sets, sets.toReversed()]) {
    const r = candidate();
    t.equal(r.hear(3, `promise 5 ${first}`), '');
    t.equal(r.hear(4, `promise 5 ${second}`), '');
    t.match(r.waits, /working-set 1: 0\/1 without 1,2$/);
    t.match(r.hear(2, 'promise 5'), /^configure 5/);
    t.notMatch(r.waits, /working-set/);
  }
});

t.test('CHP-2, CHP-3: a leader completes open slots with any majority before it asks for a working set', async (t) => {
  const r = leader();
  r.hear(1, 'reject 6');
  r.until(/prepare 10/);
  t.equal(r.hear([1, 3], 'promise 10 a1@6'), 'fetch a1 to 1');
  t.equal(r.hear(1, 'block-data a1'), 'accept 10 a1; accepted 10 a1 to 1,2');
  t.equal(r.waits, 'commit 1: 1/3 without 1,2,3,4');
  r.wait(2 * T);
  t.equal(
    r.hear([3, 4], 'accepted 10 a1'),
    `decide a1; ${configure('10 cutoff=1 members=0,1,2', 1, 2)}; configured 10 to self`,
  );
  t.equal(r.until(/prepare 15/), T + HEARTBEAT, 'the members have T from now on');
});

t.test('CHP-2: a leader fetches a value that only an auxiliary holds', async (t) => {
  t.equal(candidate().hear([3, 4], 'promise 5 a1@1'), 'fetch a1 to 3');
});

t.test('CHP-4: above the cutoff of its ballot all of a working set must accept', async (t) => {
  const { cluster, client, mains } = begin({ n: 5 });
  t.ok(orders(cluster, client, mains));
  const leader = cluster.primary;
  const [a, b] = mains.filter((id) => id !== leader);
  // Two of three mains accept: that is no majority of five, and not the whole set.
  cluster.setWeather(b!, leader, { ...fair, cut: true });
  cluster.setWeather(b!, a!, { ...fair, cut: true });
  const bundle = client.bundle([Buffer.from('two of three')]);
  cluster.submit(leader, bundle);
  cluster.run(T / 2);
  t.notOk(cluster.has(leader, bundle));
  t.ok(
    cluster.until(() => cluster.has(leader, bundle), 8 * T),
    'it is dropped, then',
  );
});

t.test('CHP-4: a working set chooses only as a whole, in its ballot, and above its cutoff', async (t) => {
  const r = cheap(2);
  r.hear([0, 1], 'accepted 5 a1 b2');
  t.equal(r.hear(0, 'configure 5 cutoff=1 members=0,1', 'accepted 5 c3'), 'configured 5 to 0');
  r.hear([0, 1], 'accepted 6 d4');
  const open = r.wanted(3, 'accepted 5 a1', 'accepted 5 b2', 'accepted 5 c3', 'accepted 6 d4');
  t.equal(open, 'accepted 5 a1; accepted 5 c3; accepted 6 d4');
});

t.test('CHP-3: a working set is as durable as a promise, and an acceptor reports the set it has noted', async (t) => {
  const working: WorkingSet = { ballot: asView(7), cutoff: asHeight(40), members: [asReplicaId(0), asReplicaId(2)] };
  t.same(decodeHardState(encodeHardState({ epoch: asEpoch(3), promised: asView(9), working })), {
    epoch: 3,
    promised: 9,
    working,
  });
  t.equal(
    decodeHardState(encodeHardState({ epoch: asEpoch(3), promised: asView(9), working }).subarray(0, 20)),
    undefined,
  );
  // After a crash of any process at any point of a write, a majority still knows the current working set.
  const { cluster, client, mains } = begin({ seed: 5 });
  const promises: PaxosPromise[] = [];
  cluster.tamper = (_from, _to, message) => {
    if (message.kind === 'promise') promises.push(message);
    return message;
  };
  let struck = 0;
  cluster.strikes = ({ id }, point) => {
    if (struck >= 12 || cluster.random.next() > 0.02) return false;
    struck += 1;
    cluster.crash(id, { log: point === 'log-written' ? 'kept' : 'lost', guard: 'lost' });
    cluster.after(T, () => cluster.boot(id));
    return true;
  };
  for (let i = 0; i < 60; i++) {
    const bundle = client.bundle([Buffer.from(`${i}`)], { validUntil: 900 });
    const ordered = () => cluster.has(mains[0]!, bundle) || cluster.has(mains[1]!, bundle);
    for (let tries = 0; tries < 40 && !ordered(); tries++) {
      for (const id of mains) if (cluster.nodes[id]!.core !== null) cluster.submit(id, bundle);
      cluster.until(ordered, 4 * T);
    }
    if (!ordered()) return t.fail(`bundle ${i} was not ordered`);
  }
  t.equal(struck, 12);
  t.ok(promises.some((promise) => promise.working !== null && promise.decided >= promise.working.cutoff));
});

t.test('CHP-3: the members note a working set first, and it is in force when a majority has', async (t) => {
  const r = asking(2);
  t.equal(r.submit('a'), '');
  t.equal(r.waits, 'noted 1: 1/3 without 1');
  t.equal(r.wait(RETRANSMIT), configure('5 cutoff=0 members=0,1', 1));
  t.equal(r.hear(1, 'configured 5'), configure('5 cutoff=0 members=0,1', 2, 3, 4));
  t.equal(r.waits, 'noted 1: 2/3 without 2,3,4');
  t.equal(r.hear(3, 'configured 10'), '');
  t.equal(r.hear(3, 'configured 5'), 'accept 5 a1 to 1,2; accepted 5 a1 to 1,2');
  t.equal(r.hear(1, 'accepted 5 a1'), 'decide a1');
});

t.test('CHP-3: a majority does not put a working set in force without all of its members', async (t) => {
  const r = asking();
  r.submit('a');
  t.equal(r.hear([1, 3, 4], 'configured 5'), '');
  t.equal(r.wanted(1, 'configured 5', 'configured 10'), 'configured 5');
});

t.test('CHP-3: a member notes a working set when it has decided up to the cutoff', async (t) => {
  const r = cheap(1);
  const set = 'configure 5 cutoff=1 members=0,1';
  t.equal(r.wanted(0, set), set);
  t.equal(r.wanted(2, set), '');
  r.hear(0, 'accept 5 a1');
  t.equal(r.hear(0, set), '');
  r.hear([0, 3], 'accepted 5 a1');
  t.equal(r.hear(0, set), 'configured 5 to 0');
  t.equal(r.hear(2, 'configure 2 cutoff=0 members=2'), 'reject 5 to 2');
});

t.test('CHP-3: noting a working set is a promise, and both last over a restart', async (t) => {
  const r = cheap(3);
  r.hear(0, 'configure 5 cutoff=0 members=0');
  r.restart();
  t.equal(r.hear(2, 'accept 2 a1'), 'reject 5 to 2');
  t.equal(r.hear(1, 'prepare 6'), 'promise 6 set=5/0/0 to 1');
});

t.test('CHP-6: an auxiliary that missed an epoch change catches up, and votes in the new epoch', async (t) => {
  const { failure } = simulate({
    seed: 33,
    n: null,
    ms: 30_000,
    realSignatures: null,
    protocol,
    changes: true,
    only: [8, 24],
    coreOnly: true,
  });
  t.equal(failure, null, failure?.message ?? '');
});

t.test('CHP-6: an auxiliary forgets up to the cutoff, and a main outside the working set does not', async (t) => {
  for (const [self, kept] of [
    [3, [2]],
    [2, [1, 2]],
  ] as const) {
    const r = cheap(self);
    r.hear(0, 'accept 5 a1', 'accept 5 b2');
    r.hear(0, 'configure 5 cutoff=1 members=0');
    t.same([...r.disk.accepted.keys()], kept);
    t.equal(r.core.explain().inFlight, kept.length);
    t.equal(r.hear(0, 'prepare 10'), 'promise 10 decided=1 b2@5 set=5/1/0 to 0');
  }
});

t.test('CHP-6: an auxiliary accepts above the cutoff only, and no more than a promise can report', async (t) => {
  const r = cheap(3);
  r.hear(0, 'configure 5 cutoff=1 members=0');
  t.equal(r.hear(0, 'accept 10 a1'), '');
  r.hear(0, ...Array.from({ length: PROMISED_SLOTS_MAX + 1 }, (_, i) => `accept 10 _${i + 2}`));
  t.equal(r.disk.accepted.size, PROMISED_SLOTS_MAX);
});

t.test('CHP-8: a read is confirmed by a majority, or by the whole working set once it is in force', async (t) => {
  const r = asking(2);
  t.equal(r.read(), 'read-query 5 to 1,2');
  t.equal(r.hear(1, 'read-reply 5'), '');
  t.match(r.hear([1, 3], 'configured 5'), /read 0$/);
  r.wait(1);
  t.equal(r.read(), 'read-query 5 to 1,2');
  const early = asking();
  early.read();
  t.equal(early.hear([1, 2], 'read-reply 5'), 'read 0');
});

t.test('CFT-T-1: a stall does not count as time spent waiting for the working set', async (t) => {
  const r = candidate();
  r.hear([3, 4], 'promise 5 set=2/0/2');
  r.stall(T);
  t.equal(r.core.explain().waits.at(-1)?.since, r.now);
});

t.test('PBFT-HB-2: a main that was idle retransmits only after it has waited', async (t) => {
  const first = leader();
  const second = cheap(1);
  for (const r of [first, second]) r.wait(2 * HEARTBEAT);
  first.submit('a');
  second.hear(0, 'accept 5 a1');
  for (const r of [first, second]) t.equal(r.until(/again/), RETRANSMIT);
});
