// Fast Paxos: quorums, what binds after a fast round, collisions, the delay that is saved.
// In the tests of one core there are five replicas: three are a majority, and four a fast quorum.
// test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { crashQuorums, fastQuorum } from '../../../protocol/base/quorum.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { FastPaxos } from '../../../protocol/paxos/fast.ts';
import type { PromisedValue, RequiredValue } from '../../../protocol/paxos/proposer.ts';
import { HEARTBEAT, PaxosSolo } from '../../support/core/paxos-solo.ts';
import { altered, epoch, other, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const protocol = 'fast-paxos' as const;

function begin({ n = 3, seed = 1, of = protocol as Protocol } = {}) {
  const cluster = new Cluster({ n, seed, protocol: of });
  cluster.run(3 * T);
  return { cluster, client: new SimClient(cluster.genesis, 'alice') };
}

const fast = (self = 0) => new PaxosSolo('fast-paxos', { n: 5, self });

/** Replica 0 has begun ballot 5, whose fast round is number 10. */
function candidate(): PaxosSolo {
  const r = fast();
  r.alive();
  return r;
}

/** Replica 0 has opened ballot 5 from slot 1. */
function leader(): PaxosSolo {
  const r = candidate();
  r.hear([1, 2], 'promise 5');
  return r;
}

/** Replica 4 knows that ballot 5 is open from this slot. */
function follower(from = 1): PaxosSolo {
  const r = fast(4);
  r.hear(0, 'prepare 5', `open-round 5 from=${from}`);
  return r;
}

/** The leader and replica 1 accept a no-op in the fast round, and two others another value each. */
function collide(r: PaxosSolo, slot: number): string {
  r.hear(1, `fast-accept 5 _${slot}`, `fast-accepted 5 _${slot}`);
  return r.step(r.from(2, `fast-accepted 5 b${slot}`), r.from(3, `fast-accepted 5 c${slot}`));
}

const reasonOf = (r: PaxosSolo) => r.events.flatMap((event) => ('reason' in event ? [event.reason] : [])).at(-1);

t.test('FST-Q-1: two fast quorums and a majority share a replica, for any n', async (t) => {
  t.same([3, 4, 5, 6, 7, 8, 9].map(fastQuorum), [3, 3, 4, 5, 6, 6, 7]);
  for (let n = 3; n <= 128; n++) t.ok(2 * fastQuorum(n) + crashQuorums(n).quorum > 2 * n, `n = ${n}`);
});

t.test(
  'FST-Q-1: four acceptors choose in the fast round, and later messages for the slot are not wanted',
  async (t) => {
    const r = follower();
    t.equal(r.submit('a'), 'fast-accept 5 a1; fast-accepted 5 a1');
    t.equal(r.hear([0, 1], 'fast-accepted 5 a1'), '');
    t.equal(r.hear(2, 'fast-accepted 5 a1'), 'decide a1');
    r.hear(r.others, 'fast-accepted 5 c3');
    t.equal(r.wanted(1, 'fast-accepted 5 a1', 'fast-accepted 5 b2', 'fast-accepted 5 c3'), 'fast-accepted 5 b2');
    t.equal(r.wanted(1, 'open-round 5 from=1', 'open-round 6 from=1'), 'open-round 6 from=1');
  },
);

t.test('FST-Q-1: in an open ballot a replica says that it waits for a fast quorum, not for the leader', async (t) => {
  const r = follower();
  r.isDiskSlow = true;
  r.submit('a');
  r.hear(1, 'fast-accepted 5 b4');
  t.equal(r.waits, 'commit 1: 0/4 without 0,1,2,3,4; commit 4: 1/4 without 0,2,3');
});

t.test('FST-P-1: after a fast round, a value binds if a fast quorum may have accepted it', async (t) => {
  const { genesis } = settingOf(5, {}, { realSignatures: false, protocol });
  const options = { genesis, epoch: asEpoch(0), self: asReplicaId(0), crypto: native };
  const core = new FastPaxos(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(0));
  // The method is for subclasses; it is the rule itself.
  const { pickRequiredValue: pick } = core as unknown as {
    pickRequiredValue(reports: readonly PromisedValue[], asked: number): RequiredValue;
  };
  const hashOf = (name: number) => asHash(new Uint8Array(32).fill(name));
  const bound = (asked: number, ...reports: (readonly [by: number, round: number, name: number])[]) =>
    pick.call(
      core,
      reports.map(([by, round, name]) => ({
        slot: asHeight(1),
        by: asReplicaId(by),
        ballot: asView(round),
        hash: hashOf(name),
      })),
      asked,
    ).hash[0];
  // A fast quorum is four of five. So two of the three that answered may form one with the two that were not asked.
  t.equal(bound(3, [0, 8, 1], [1, 8, 2], [2, 8, 2]), 2);
  t.equal(bound(3, [0, 8, 2], [1, 8, 1], [2, 8, 2]), 2, 'whoever says it');
  t.equal(bound(4, [0, 8, 1], [1, 8, 2], [2, 8, 2], [3, 8, 2]), 2, 'of four three may');
  t.equal(bound(4, [0, 8, 1], [1, 8, 1], [2, 8, 2], [3, 8, 2]), 1, 'and of two and two nothing was chosen');
  t.equal(bound(3, [0, 9, 1], [1, 8, 2], [2, 8, 2]), 1, 'a classic round is above the fast one of its ballot');
  t.equal(bound(3, [0, 9, 1], [1, 10, 2]), 2, 'and below the next ballot');
});

t.test('FST-P-1: the value with the most acceptances in the highest round binds', async (t) => {
  for (const [most, few] of [
    ['a1', 'b1'],
    ['b1', 'a1'],
  ]) {
    const r = fast();
    r.hear(1, 'open-round 1 from=1', `fast-accept 1 ${few}`, 'take-over 1');
    t.equal(r.hear([1, 2], `promise 5 ${most}@2`), `fetch ${most} to 1`);
  }
  const r = fast();
  r.hear(2, 'open-round 2 from=1', 'fast-accept 2 a1', 'take-over 2');
  t.match(r.hear([1, 3], 'promise 5 b1@2'), /^accept 5 a1/);
});

/**
 * Returns the number of message delays until the client's replica has decided.
 * A message takes 100 ms, and a write 1 ms.
 */
function ways(of: Protocol, n: number): number {
  const { cluster, client } = begin({ of, n });
  cluster.run(4 * T);
  cluster.faults = { delayMs: [100, 100], loss: 0, repeat: 0, writeMs: [1, 1], inOrder: true };
  cluster.run(4 * T);
  const at = (cluster.primary + 1) % n;
  const bundle = client.bundle([Buffer.from('how long')]);
  const since = cluster.now;
  cluster.submit(at, bundle);
  if (!cluster.until(() => cluster.has(at, bundle), 4 * T)) return Number.NaN;
  return Math.floor((cluster.now - since) / 100);
}

t.test('FST-A-1 FST-A-2: from another replica than the leader it takes one message delay less', async (t) => {
  t.same([ways('fast-paxos', 5), ways('multi-paxos', 5)], [2, 3], 'to the acceptors and back; and first to the leader');
  // If n = 3, the leader and the replica are a majority, and the leader's acceptance comes with its proposal.
  t.same([ways('fast-paxos', 3), ways('multi-paxos', 3)], [2, 2], 'of three nothing is saved');
});

t.test('FST-A-1: a leader opens its ballot above all that it has proposed in it', async (t) => {
  const { cluster, client } = begin();
  const away = (cluster.primary + 1) % 3;
  cluster.crash(away);
  // If n = 3, a fast quorum needs all replicas, so the leader orders by itself.
  const before = client.bundle([Buffer.from('with two')]);
  const ids = cluster.live();
  for (const id of ids) cluster.submit(id, before);
  t.ok(cluster.until(() => ids.every((id) => cluster.has(id, before)), 8 * T));
  let proposed = { ballot: 0, slot: 0 };
  const opened: { readonly ballot: number; readonly from: number }[] = [];
  cluster.tamper = (_from, _to, message) => {
    if (message.kind === 'open-round') opened.push(message);
    if (message.kind !== 'accept') return message;
    proposed = { ballot: message.ballot, slot: message.value.header.height };
    return null; // it stays undecided
  };
  cluster.submit(cluster.primary, client.bundle([Buffer.from('on its way')]));
  t.ok(cluster.until(() => proposed.slot > 0, T));
  cluster.boot(away);
  const isOpen = () => opened.some(({ ballot }) => ballot === proposed.ballot);
  t.ok(cluster.until(isOpen, 16 * T));
  t.equal(opened.find(({ ballot }) => ballot === proposed.ballot)?.from, proposed.slot + 1);
});

t.test('FST-A-1: the fast round begins above the last slot of the classic round', async (t) => {
  const r = candidate();
  t.equal(r.hear([1, 2], 'promise 5 a1@3'), 'fetch a1 to 1', 'it is still bound');
  t.equal(r.connect(3), 'prepare 5 to 3');
  t.equal(r.hear(1, 'block-data a1'), 'accept 5 a1; open-round 5 from=2; accepted 5 a1');
  t.equal(r.waits, 'commit 1: 1/3 without 1,2,3,4');
});

t.test(
  'FST-A-1: an acceptor takes the first value of a slot, in the open ballot and from its first slot on',
  async (t) => {
    const r = follower(2);
    t.equal(r.hear(1, 'fast-accept 5 a1', 'fast-accept 6 a2', 'fast-accept 5 a17'), '');
    t.equal(r.hear(1, 'fast-accept 1 a2'), 'reject 5 to 1');
    t.equal(r.hear(1, 'open-round 1 from=1'), 'reject 5 to 1');
    const value = altered(r.value('a2'), { parent: other(1) });
    t.equal(r.hear(1, { kind: 'fast-accept', epoch, ballot: asView(5), value }), 'refuse not-a-value');
    t.equal(r.hear(1, 'fast-accept 5 a2'), 'fast-accepted 5 a2');
    t.equal(r.hear(2, 'fast-accept 5 b2'), '');
    t.equal(r.hear(1, 'fast-accept 5 a2'), 'again fast-accepted 5 a2 to 1');
    t.equal(r.hear(0, 'accept 5 b2'), 'accepted 5 b2');
    t.equal(r.hear(1, 'fast-accept 5 a2', 'fast-accept 5 b2'), '', 'the classic round stays');
    t.equal(r.hear(0, 'prepare 10'), 'promise 10 b2@11 to 0');
  },
);

t.test('FST-A-2: a replica proposes in its first free slot, and again if its value was replaced', async (t) => {
  const r = follower(2);
  t.equal(r.submit('a'), '', 'slot 1 belongs to the leader');
  t.equal(r.hear(0, 'accept 5 b1'), 'fast-accept 5 a2; accepted 5 b1; fast-accepted 5 a2');
  r.hear([0, 1], 'accepted 5 b1');
  t.equal(r.hear(0, 'accept 5 c2'), 'fast-accept 5 a3; accepted 5 c2; fast-accepted 5 a3');
});

t.test('FST-A-2: a replica proposes nothing if the leader is silent or the ballot is over', async (t) => {
  const r = follower();
  r.wait(T + 1);
  t.equal(r.submit('a'), '');
  t.equal(r.hear(1, 'prepare 6', 'status 6 active'), 'batch a to 1; promise 6 to 1');
  t.equal(r.waits, 'pre-prepare 1: 0/1 without 1');
});

t.test('FST-C-1: values that meet in one slot are settled, and all of them ordered', async (t) => {
  for (const n of [3, 4, 5]) {
    const { cluster } = begin({ n });
    let recovered = 0;
    cluster.tamper = (_from, _to, message) => {
      if (message.kind === 'accept' || (message.kind === 'accept-again' && !message.fast)) recovered += 1;
      return message;
    };
    const clients = cluster.nodes.map(({ id }) => new SimClient(cluster.genesis, `client-${id}`));
    const bundles = clients.map((client) => client.bundle([Buffer.from('at once')]));
    for (const [id, bundle] of bundles.entries()) cluster.submit(id, bundle);
    t.ok(
      cluster.until(() => bundles.every((bundle) => cluster.live().every((id) => cluster.has(id, bundle))), 4 * T),
      `${n} at once`,
    );
    t.ok(recovered > 0, 'by the leader of the ballot');
  }
});

t.test('FST-C-1: a leader settles a collision at once, and once, in each slot of its window', async (t) => {
  const r = leader();
  for (const slot of [1, 4]) t.equal(collide(r, slot), `accept 5 _${slot}; accepted 5 _${slot}`);
  t.equal(collide(follower(), 1), '');
});

t.test('FST-C-1: a leader waits T/4 after a majority if a fast quorum is still possible', async (t) => {
  const r = leader();
  r.hear(1, 'fast-accept 5 a1', 'fast-accepted 5 a1');
  r.hear(3, 'fast-accepted 1 a1');
  t.notMatch(r.wait(2 * HEARTBEAT), /accept 5/, 'an older round does not count');
  t.equal(r.hear(2, 'fast-accepted 5 b1'), '');
  t.notMatch(r.wait(T / 4), /accept 5/);
  t.equal(r.wait(1), 'accept 5 a1; accepted 5 a1');
  t.equal(r.hear([1, 2], 'accepted 5 a1'), 'decide a1');
  t.equal(r.core instanceof FastPaxos && r.core.dump().recoverableSince.size, 0, 'no timer of the slot stays');
});

t.test('FST-C-1: a leader fetches the value that it must propose, and leaves a chosen slot alone', async (t) => {
  const r = leader();
  r.hear([1, 2, 3], 'fast-accepted 5 a1');
  r.hear(r.others, 'fast-accept 5 b2', 'fast-accepted 5 b2');
  const done = r.wait(2 * HEARTBEAT);
  t.match(done, /fetch a1/);
  t.notMatch(done, /accept 5/);
  t.equal(r.hear(1, 'block-data a1'), 'accept 5 a1; accepted 5 a1');
});

t.test(
  'FST-C-2: under collisions, and without a fast quorum, the leader orders by itself, and opens a ballot again',
  async (t) => {
    const { cluster } = begin({ n: 3, seed: 3 });
    const fast: number[] = [];
    const opened: number[] = [];
    cluster.tamper = (_from, _to, message) => {
      if (message.kind === 'fast-accept') fast.push(cluster.now);
      if (message.kind === 'open-round') opened.push(message.ballot);
      return message;
    };
    const clients = cluster.nodes.map(({ id }) => new SimClient(cluster.genesis, `client-${id}`));
    for (let round = 0; round < 30; round++) {
      const bundles = clients.map((client) => client.bundle([Buffer.from(`${round}`)]));
      for (const [id, bundle] of bundles.entries()) cluster.submit(id, bundle);
      if (!cluster.until(() => bundles.every((bundle) => cluster.has(0, bundle)), 8 * T)) return t.fail('stuck');
    }
    t.ok(cluster.events.some(({ detail }) => detail.includes('collide too often')));
    cluster.run(70 * T);
    t.ok(new Set(opened).size > 1, 'a later ballot was opened');
    const before = fast.length;
    const last = clients[1]!.bundle([Buffer.from('quiet')]);
    cluster.submit(1, last);
    t.ok(cluster.until(() => cluster.has(1, last), 2 * T));
    t.ok(fast.length > before, 'and values go straight again');
    // If n = 3, a fast quorum needs all replicas. With one down, ordering continues in classic rounds.
    cluster.crash((cluster.primary + 1) % 3);
    const [first, other] = cluster.live();
    for (let i = 0; i < 5; i++) {
      const bundle = clients[0]!.bundle([Buffer.from(`with two ${i}`)]);
      for (const id of [first!, other!]) cluster.submit(id, bundle);
      t.ok(cluster.until(() => cluster.has(first!, bundle) && cluster.has(other!, bundle), 8 * T));
    }
    t.ok(
      cluster.events.some(({ detail }) => detail.includes('too few answer') || detail.includes('nothing is chosen')),
    );
  },
);

t.test('FST-C-2: three collisions close a ballot, and the next open ballot counts from zero', async (t) => {
  const r = leader();
  for (const slot of [1, 2]) {
    t.notMatch(collide(r, slot), /prepare/);
    r.hear([1, 2], `accepted 5 _${slot}`);
  }
  t.match(collide(r, 3), /prepare 10/);
  t.equal(reasonOf(r), 'values collide too often');
  r.hear([1, 2], 'promise 10', 'accepted 10 _3');
  t.equal(r.connect(1), '');
  t.equal(r.submit('a'), 'accept 10 a4; accepted 10 a4');
  t.equal(r.until(/open-round 10 from=5/), 2 * T);
  t.notMatch(r.wait(T), /prepare/);
});

t.test('FST-C-2: a block without a collision makes up for a part of one', async (t) => {
  const r = leader();
  collide(r, 2);
  collide(r, 3);
  r.hear(r.others, 'fast-accept 5 a1', 'fast-accepted 5 a1');
  t.notMatch(collide(r, 4), /prepare/);
});

t.test('FST-C-2: a ballot is closed if an accepted value is not chosen for T', async (t) => {
  const r = leader();
  t.notMatch(r.wait(2 * T), /prepare/);
  r.submit('a');
  t.equal(r.until(/prepare 10/), T + HEARTBEAT);
  t.equal(reasonOf(r), 'nothing is chosen in the fast round');
});

t.test('FST-C-2: a ballot is open only while a fast quorum answers', async (t) => {
  const r = leader();
  t.equal(r.disconnect(4), '');
  t.match(r.disconnect(3), /prepare 10/);
  t.equal(reasonOf(r), 'too few answer for a fast quorum');
  r.hear([1, 2], 'promise 10');
  t.equal(r.wait(3 * T), '');
  t.equal(r.connect(3), 'open-round 10 from=1');
});

t.test('FST-C-2: the pause doubles with each closing, until a ballot has stayed open for long', async (t) => {
  const r = leader();
  r.disconnect(4);
  const pauses = [0, 16 * T, 16 * T + HEARTBEAT].map((openMs, i) => {
    r.wait(openMs);
    r.disconnect(3);
    r.connect(3);
    r.hear([1, 2], `promise ${10 + 5 * i}`);
    return r.until(/open-round/);
  });
  t.same(pauses, [2 * T, 4 * T, 2 * T]);
});

t.test(
  'FST-C-2: after closing a ballot, a leader proposes its bundle again at once if another value binds the slot',
  async (t) => {
    const r = leader();
    r.submit('a');
    r.hear(1, 'fast-accept 5 b1');
    r.disconnect(3);
    r.disconnect(4);
    t.equal(r.hear([1, 2], 'promise 10 b1@10'), 'accept 10 b1; accept 10 a2; accepted 10 b1 a2');
  },
);

t.test('A30: a collision, and the leader crashes before it is settled', async (t) => {
  for (let seed = 1; seed <= 10; seed++) {
    const { cluster } = begin({ n: 5, seed });
    const clients = cluster.nodes.map(({ id }) => new SimClient(cluster.genesis, `client-${id}`));
    const bundles = clients.map((client) => client.bundle([Buffer.from('at once')]));
    for (const [id, bundle] of bundles.entries()) cluster.submit(id, bundle);
    const leader = cluster.primary;
    cluster.run(2 + (seed % 8));
    cluster.crash(leader);
    cluster.run(2 * T);
    for (const [id, bundle] of bundles.entries()) if (id !== leader) cluster.submit(id, bundle);
    t.ok(
      cluster.until(
        () => bundles.every((bundle, of) => of === leader || cluster.live().every((id) => cluster.has(id, bundle))),
        20 * T,
      ),
      `seed ${seed}`,
    );
  }
});

t.test('PXS-A-5: acceptances of one step are reported in their own ballots and rounds', async (t) => {
  t.equal(
    follower().hear(0, 'fast-accept 5 a1', 'accept 5 b2', 'accept 10 c3'),
    'accepted 5 b2; fast-accepted 5 a1; accepted 10 c3',
  );
});

t.test('EPO-12: a leader settles nothing in the step that ends the epoch', async (t) => {
  const r = leader();
  r.hear(1, 'fast-accept 5 end1', 'fast-accept 5 a2');
  t.equal(r.step(...['a2', 'b2', 'c2'].map((name, i) => r.from(i + 1, `fast-accepted 5 end1 ${name}`))), 'decide end1');
});

t.test('PXS-M-4: the leader of an open ballot resigns if it is cut off or passed', async (t) => {
  const r = leader();
  r.hear(1, 'open-round 6 from=1', 'prepare 6');
  r.disconnect(3);
  t.equal(r.disconnect(4), '', 'a follower closes no ballot');
  const alone = candidate();
  t.equal(
    alone.until(() => !alone.wanted(1, 'promise 5')),
    T + 1,
  );
});

t.test('PBFT-HB-2: a leader announces its open ballot at each heartbeat, and to a peer that connects', async (t) => {
  const r = leader();
  t.equal(r.wait(HEARTBEAT), 'open-round 5 from=1');
  t.equal(r.wait(HEARTBEAT / 2), '');
  t.equal(r.connect(1), 'open-round 5 from=1 to 1');
  t.equal(r.wait(HEARTBEAT / 2), 'open-round 5 from=1');
});

t.test('PBFT-HB-2: a replica retransmits only its own values, and only in their fast round', async (t) => {
  const r = new PaxosSolo('fast-paxos', { n: 5, self: 4, parameters: { window: 2 } });
  r.hear(0, 'open-round 5 from=1', 'fast-accept 5 b1');
  r.submit('a');
  t.same(r.connect(1).match(/fast-accept [^;]*/g), ['fast-accept 5 a2 to 1']);
  r.hear(0, 'prepare 10');
  t.notMatch(r.connect(1), /fast-accept /);
});

t.test('FST-R-1: an acceptor confirms a leader with its highest slot of the fast round', async (t) => {
  const r = follower();
  r.hear(0, 'fast-accept 5 a2', 'fast-accept 5 b1', 'accept 5 c3');
  t.equal(r.hear(0, 'read-query 5'), 'read-reply 5 height=2 to 0');
});
