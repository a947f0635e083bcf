// The proposer of Paxos: its ballots, and the values that promises bind it to.
// test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { StickyUsers } from '../../../lab/sim/users/sticky-users.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { Proposer, requiredValuesOf } from '../../../protocol/paxos/proposer.ts';
import type { PaxosPromise } from '../../../protocol/wire/replica-messages.ts';
import { begin, leaderOf, orders, promiseOf, valueIn } from '../../support/core/paxos-kit.ts';
import {
  follower,
  four,
  HEARTBEAT,
  isLeaderless,
  leader,
  one,
  peer,
  RETRANSMIT,
  two,
} from '../../support/core/paxos-solo.ts';
import { epoch, other, T } from '../../support/core/solo.ts';
import { LATE_PROMISE_FORK } from '../../support/planted/paxos.ts';

t.setTimeout(0);

t.test('PXS-P-1 PXS-P-3 PXS-A-3: ballots rise across restarts, wherever a process crashes', async (t) => {
  for (const point of ['write-begun', 'log-written', 'guard-written', 'spoken'] as const) {
    const cluster = begin({ seed: 3 });
    const said = new Map<number, number[]>();
    cluster.tamper = (from, _, message) => {
      if (message.kind === 'paxos-prepare') said.set(from, [...(said.get(from) ?? []), message.ballot]);
      return message;
    };
    const client = new SimClient(cluster.genesis, 'alice');
    for (let i = 0; i < 6; i++) {
      t.ok(orders(cluster, client, { at: i % 3, ms: 8 * T }), `${point} ${i}`);
      const leader = leaderOf(cluster);
      // The next candidate crashes in the middle of its promise.
      cluster.strikes = (replica, at) => {
        if (at !== point || replica.id === leader) return false;
        cluster.strikes = () => false;
        cluster.crash(replica.id, { log: i % 2 === 0 ? 'lost' : 'kept', guard: i % 3 === 0 ? 'lost' : 'kept' });
        cluster.after(T, () => cluster.boot(replica.id));
        return true;
      };
      cluster.crash(leader);
      cluster.run(3 * T);
      cluster.boot(leader);
      cluster.run(T);
    }
    for (const [id, ballots] of said) {
      t.same(
        ballots,
        [...ballots].sort((a, b) => a - b),
        `node-${id} never goes back`,
      );
      t.ok(
        ballots.every((ballot) => ballot % 3 === id && ballot > 0),
        'and takes its own',
      );
    }
  }
});

t.test('PXS-P-1: a new ballot is above those of statuses and of ignored prepares', async (t) => {
  for (const message of ['status 11', 'prepare 12']) {
    const r = follower();
    t.equal(r.hear(0, message), '');
    r.alive([0]);
    t.equal(r.until(/prepare 14/), T + T / 4, message);
  }
});

t.test('PXS-P-2, GEN-3: promises for one ballot allow nothing in the next, and bind nobody there', async (t) => {
  const proposer = new Proposer();
  const isQuorum = ({ size }: { readonly size: number }) => size >= 2;
  const promise = (ballot: number, from: number) =>
    proposer.onPromise({ ...promiseOf([]), ballot: asView(ballot) }, asReplicaId(from), isQuorum);
  proposer.beginBallot(asView(3));
  promise(3, 0);
  proposer.beginBallot(asView(6));
  t.equal(promise(6, 1), null);
  t.equal(promise(3, 0), null, 'that comes late');
  proposer.bounds = promise(6, 2);
  t.not(proposer.bounds, null);
  proposer.proposals.set(asHeight(1), valueIn(1));
  proposer.beginBallot(asView(9));
  t.same([proposer.bounds, proposer.proposals.size, proposer.phase], [null, 0, 'preparing']);
});

t.test('PXS-P-2: of the proposals among the promises the highest-numbered one binds', async (t) => {
  const promises = new Map([
    [asReplicaId(0), promiseOf([[3, 4, 40]], 1)],
    [
      asReplicaId(1),
      promiseOf(
        [
          [3, 7, 70],
          [6, 2, 20],
        ],
        2,
      ),
    ],
    [asReplicaId(2), promiseOf([[3, 7, 70]], 0)],
  ]);
  const bounds = requiredValuesOf(promises);
  t.equal(bounds.decided, 2);
  t.equal(bounds.top, 6);
  t.same(
    [...bounds.slots].map(([slot, { ballot, hash, holders }]) => [slot, ballot, hash[0], holders]),
    [
      [3, 7, 70, [1, 2]],
      [6, 2, 20, [1]],
    ],
  );
  t.same(
    requiredValuesOf(new Map([[asReplicaId(0), promiseOf([[2, 3, 1]], 2)]])).top,
    2,
    'nothing below what is decided',
  );
  const proposer = new Proposer();
  proposer.beginBallot(asView(9));
  const two = ({ size }: { readonly size: number }) => size >= 2;
  t.equal(proposer.onPromise(promiseOf([]), asReplicaId(0), two), null, 'not of a minority');
  t.equal(proposer.onPromise(promiseOf([]), asReplicaId(0), two), null, 'nor of one that says it twice');
  t.equal(
    proposer.onPromise({ ...promiseOf([]), ballot: asView(6) }, asReplicaId(1), two),
    null,
    'nor of another number',
  );
  t.ok(proposer.onPromise(promiseOf([]), asReplicaId(1), two));
});

t.test('PXS-P-2: promises bind once, and in no slot that one of them has decided', async (t) => {
  const accepted = [one, two].map((slot) => ({ slot, ballot: asView(1), hash: other(1) }));
  const promise: PaxosPromise = { kind: 'promise', epoch, ballot: four, decided: asHeight(0), accepted, working: null };
  const proposer = new Proposer();
  proposer.beginBallot(four);
  proposer.onPromise(promise, asReplicaId(0), () => false);
  const bounds = proposer.onPromise({ ...promise, decided: one, accepted: [] }, peer, () => true);
  t.same([...bounds!.slots.keys()], [2]);
  t.equal(
    proposer.onPromise(promise, asReplicaId(2), () => true),
    null,
  );
});

t.test('PXS-P-2: a leader resigns if it cannot fetch a bound value', async (t) => {
  const r = leader('promise 3 b1@1');
  r.alive(r.others, 'status 3 active');
  t.equal(r.until(isLeaderless(r)), 4 * T + HEARTBEAT);
});

t.test('PXS-P-4: a late promise frees a slot whose value nobody sends', async (t) => {
  const r = leader('promise 3 b1@1');
  t.match(r.wait(RETRANSMIT), /prepare 3/, 'the others are asked again');
  t.equal(r.hear(2, 'promise 3'), 'accept 3 _1; accepted 3 _1');
  t.notMatch(r.hear(1, 'block-data b1'), /accept/, 'a slot keeps its proposal');
});

t.test('PXS-P-4: a late promise frees nothing if it has the value, an older one, or the block', async (t) => {
  t.equal(leader('promise 3 b1@1').hear(2, 'promise 3 b1@1'), '');
  t.equal(leader('promise 3 b1@1').hear(2, 'promise 3 decided=1'), '');

  const r = leader('promise 3 b1@2');
  t.equal(r.hear(2, 'promise 3 c1@1'), 'fetch c1 to 2');
  t.equal(r.hear(2, 'block-data c1'), 'accept 3 c1; accepted 3 c1');
});

t.test('PXS-P-4: a quorum of others completes a slot whose block only one acceptor has decided', async (t) => {
  const r = leader('promise 3 decided=1');
  t.equal(r.hear(2, 'promise 3 b1@1'), 'fetch b1 to 2');
  t.equal(r.hear(2, 'block-data b1'), 'accept 3 b1; accepted 3 b1');
});

t.test('PXS-P-4: the simulator catches the fork that follows if a late decided slot counts as free', async (t) => {
  const play = () => {
    const cluster = begin();
    const users = new StickyUsers(cluster, standInKey('users'));
    cluster.run(T);

    // node-0 and node-2 choose a value, and only node-0 learns that.
    cluster.tamper = (from, to, message) =>
      from === 0 && (to === 1 || message.kind === 'accepted' || message.kind === 'status') ? null : message;
    users.writeOnce(0);
    t.ok(cluster.until(() => cluster.height(0) === 1, T));

    // node-1 gets the promise of node-2 but not its value, and then the promise of node-0.
    const isLeading = () => cluster.events.some(({ type, at }) => type === 'view-entered' && at === 1);
    cluster.events.length = 0;
    cluster.tamper = (from, _, message) => {
      const isLost = from === 0 ? message.kind !== 'promise' || !isLeading() : message.kind === 'block-data';
      return isLost ? null : message;
    };
    cluster.until(isLeading, 4 * T);
    cluster.run(3 * T);
  };

  t.doesNotThrow(play);
  t.teardown(LATE_PROMISE_FORK.plant!());
  t.throws(play, /two certificates for different blocks/);
});
