// Terms, votes and elections in Raft. The tests play the peers of node 2 of three, or run whole clusters.
// Suite: long.

import t from 'tap';
import { CheckFailure } from '../../../lab/sim/checks/checks.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { asHeight, asMillis, asView } from '../../../protocol/base/types.ts';
import { Election, leaderlessReplicas } from '../../../protocol/crash/election.ts';
import type { CrashState } from '../../../protocol/crash/state.ts';
import { isUpToDate } from '../../../protocol/raft/log.ts';
import {
  CrashSolo,
  connected,
  disconnected,
  heard,
  inOtherEpoch,
  type Step,
  silentFor,
  status,
  statusWith,
  withPeers,
} from '../../support/core/crash-solo.ts';
import { start } from '../../support/core/epoch-world.ts';
import { begin, genesis, leaderOf, logOf, orders } from '../../support/core/raft-kit.ts';
import {
  append,
  candidate,
  commit,
  durable,
  follower,
  HEARTBEAT,
  holds,
  inTerm,
  leader,
  leading,
  reject,
  timeoutNow,
  usual,
  viewOf,
  vote,
} from '../../support/core/raft-solo.ts';
import { epoch, T, text } from '../../support/core/solo.ts';
import { anyLogIsUpToDate } from '../../support/planted/raft.ts';

t.setTimeout(0);

const requestVote = (from: number, term: number) =>
  heard(from, { kind: 'request-vote', ...inTerm(term), decided: asHeight(0), last: asHeight(0), lastTerm: asView(0) });

t.test('RAFT-E-1: a request or an entry of a lower term is rejected with the present term', async (t) => {
  const solo = new CrashSolo(usual);
  solo.take(reject(0, 3, 0));
  t.equal(durable(solo)?.term, 3);
  t.same(solo.take(requestVote(1, 2)), ['1: back to 0 in term 3']);
  t.same(solo.take(append(1, 2, solo.value(1))), ['1: back to 0 in term 3']);
});

t.test('RAFT-E-1: a leader that learns of a higher term says at once that it leads no more', async (t) => {
  for (const answer of [holds(0, 3, 1), reject(0, 3, 0)]) {
    const solo = leader();
    t.ok(solo.isActive);
    t.same(solo.take(answer), []);
    t.same([solo.isActive, solo.height, durable(solo)?.term], [false, 0, 3]);
  }
});

t.test('RAFT-E-1: votes and confirmations are checked only if they can count, or confirm a higher term', async (t) => {
  const wanted = (solo: CrashSolo, answer: (term: number) => ReturnType<typeof heard>) =>
    [1, 2, 3].filter((term) => solo.wants(answer(term)));
  t.same(
    wanted(candidate(), (term) => vote(0, term)),
    [2],
  );
  t.same(
    wanted(leader(), (term) => vote(0, term)),
    [],
  );
  t.same(
    wanted(candidate(), (term) => holds(0, term, 1)),
    [3],
  );
  t.ok(leader().wants(holds(0, 2, 1)));
});

const elections = (cluster: Cluster) => cluster.events.filter(({ type }) => type === 'view-change-started').length;

t.test('RAFT-E-1 RAFT-E-4: a replica that loses the leader, or reconnects, does not depose the leader', async (t) => {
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
    cluster.tamper = null;
    cluster.partition = [[other], [0, 1, 2, 3, 4].filter((id) => id !== other && id < n)];
    cluster.run(10 * T);
    cluster.partition = null;
    cluster.run(4 * T);
    const term = asView(99);
    const ends = { decided: asHeight(9), last: asHeight(9), lastTerm: asView(0) };
    cluster.inject(other, (leader + 2) % n, { kind: 'request-vote', epoch, term, ...ends });
    cluster.run(T);
    t.equal(leaderOf(cluster), leader);
    t.equal(elections(cluster), before);
    t.ok(orders(cluster, client));
    // A real higher term makes every replica a follower.
    cluster.inject(other, leader, { kind: 'appended', epoch, term, match: asHeight(0) });
    t.ok(cluster.until(() => elections(cluster) > before, 4 * T));
    t.ok(orders(cluster, client, { at: other, ms: 8 * T }));
  }
});

t.test('RAFT-E-2: one candidate gets the vote of a term, as often as it asks, also after a restart', async (t) => {
  const solo = new CrashSolo(usual);
  solo.take(reject(0, 1, 0));
  t.same(solo.take(requestVote(1, 1), requestVote(0, 1)), ['1: vote in term 1']);
  solo.restart(1);
  t.same(solo.take(requestVote(0, 1), requestVote(1, 1)), ['1: vote in term 1']);
  t.same(solo.take(requestVote(0, 2)), ['0: vote in term 2']);
  t.same(candidate().take(requestVote(1, 2)), [], 'a candidate has voted for itself');
});

t.test('RAFT-E-2: if only the guard remembers a term, nobody gets a vote in it', async (t) => {
  const solo = follower();
  solo.restart(4);
  t.same(solo.take(requestVote(0, 4), requestVote(1, 4)), []);
  t.equal(durable(solo)?.term, 4);
});

t.test('RAFT-E-2: a candidate asks for votes only when its own vote of this term is durable', async (t) => {
  const solo = follower();
  t.same(solo.step(timeoutNow(0, 1)), ['self: vote in term 2']);
  t.same(solo.step(connected(1)), []);
  t.same(solo.step(append(0, 3), timeoutNow(0, 3)), ['self: vote in term 4']);
  t.same(solo.take(), ['all: request-vote in term 4']);
  t.same(solo.take(connected(1)), ['1: request-vote in term 4']);
});

t.test('RAFT-E-2: a candidate that has met the leader of its term asks for no votes and counts none', async (t) => {
  const solo = follower();
  solo.step(timeoutNow(0, 1));
  t.same(solo.take(append(1, 2)), ['1: holds 0 in term 2']);
  t.same(solo.take(vote(0, 2), vote(1, 2)), []);
});

t.test('RAFT-E-2, GEN-3: only votes for this candidate in this term count, and they elect it once', async (t) => {
  const solo = candidate();
  t.same(solo.take(vote(0, 1), vote(0, 3), vote(0, 2, 1)), []);
  t.same(solo.take(vote(0, 2), vote(1, 2)), ['self: holds 1 in term 2', '0,1: entry 1']);
  t.same(solo.events('view-entered'), [
    { type: 'view-entered', view: viewOf(0, 1), primary: 0 },
    { type: 'view-entered', view: viewOf(2, 2), primary: 2 },
  ]);
  t.equal(solo.sent('status').at(-1)?.view, viewOf(2, 2));
});

t.test('RAFT-E-2: one vote per term, wherever a process crashes', async (t) => {
  for (const point of ['write-begun', 'log-written', 'guard-written', 'spoken'] as const) {
    const cluster = begin({ seed: 3 });
    const client = new SimClient(cluster.genesis, 'alice');
    for (let i = 0; i < 6; i++) {
      t.ok(orders(cluster, client, { at: i % 3, ms: 8 * T }), `${point} ${i}`);
      const leader = leaderOf(cluster);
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
      cluster.run(2 * T);
    }
  }
});

t.test('RAFT-E-3: a candidate that lacks an entry of the voter gets no vote', async (t) => {
  t.same(follower(1).take(requestVote(0, 2)), []);
  const withOneEntry = heard(0, candidate(1).sent('request-vote')[0]!);
  t.same(follower(1).take(withOneEntry), ['0: vote in term 2']);
  const decided = follower(2);
  decided.take(commit(2));
  t.same(decided.take(withOneEntry), [], 'also if the voter has forgotten the term of that entry');
});

t.test('RAFT-E-3: whose log is up to date', async (t) => {
  const { end: voter } = logOf(4, 2, 3).log;
  const cases: readonly (readonly [string, boolean, ReturnType<typeof logOf>])[] = [
    ['has decided all of it', true, logOf(6)],
    ['has decided more', true, logOf(9)],
    ['has decided less than its last entry, and has no other', false, logOf(5)],
    ['a later last term', true, logOf(3, 4)],
    ['the same last term, as long', true, logOf(4, 2, 3)],
    ['the same last term, shorter', false, logOf(4, 3)],
    ['an earlier last term, longer', false, logOf(4, 2, 2, 2, 2, 2)],
  ];
  for (const [name, expected, { log }] of cases) t.equal(isUpToDate(log.end, voter), expected, name);
  t.notOk(
    isUpToDate(logOf(3, 9).log.end, logOf(4).log.end),
    'whose entries are all decided votes for no log without them',
  );
  t.ok(isUpToDate(logOf(4).log.end, logOf(4).log.end));
});

t.test('RAFT-E-3: a replica that lacks a committed entry leads only if the rule is removed', async (t) => {
  const play = () => {
    const cluster = begin();
    const client = new SimClient(cluster.genesis, 'alice');
    t.ok(orders(cluster, client));
    const leader = leaderOf(cluster);
    // The next candidate never receives the entry. The third replica has it, but does not know that it is committed.
    const candidate = (leader + 1) % 3;
    const holder = (leader + 2) % 3;
    const height = cluster.height(leader) + 1;
    cluster.tamper = (from, to, message) =>
      from === leader && message.kind === 'append-entries' && (to === candidate || message.decided >= height)
        ? null
        : message;
    const bundle = client.bundle([text('committed')]);
    cluster.submit(leader, bundle);
    t.ok(cluster.until(() => cluster.has(leader, bundle), T));
    cluster.crash(leader);
    cluster.tamper = null;
    t.equal(cluster.height(holder), height - 1);
    cluster.until(() => cluster.has(candidate, bundle) && cluster.has(holder, bundle), 6 * T);
    cluster.boot(leader);
    cluster.run(4 * T);
    return cluster.positionOf(Buffer.from(bundle.digest).toString('hex')) === height && cluster.has(candidate, bundle);
  };
  t.ok(play());
  const takeOut = anyLogIsUpToDate();
  t.throws(play, CheckFailure);
  takeOut();
});

t.test('RAFT-E-4: while a leader is heard, no other candidate gets an answer', async (t) => {
  const solo = follower();
  solo.wait(T);
  t.same(solo.take(requestVote(1, 2)), []);
  solo.wait(1);
  t.same(solo.take(requestVote(1, 2)), ['1: vote in term 2']);
  t.same(follower().take(requestVote(0, 2)), ['0: vote in term 2'], 'the leader itself may ask');
  const leads = leader();
  leads.take(requestVote(0, 3), requestVote(1, 3));
  t.ok(leads.isActive, 'a leader stays');
});

t.test('RAFT-E-4: only the status of a leader itself says whether it leads', async (t) => {
  const hearsAfter = (solo: CrashSolo, ...inputs: Step[]) => {
    solo.take(...inputs, connected(1));
    return solo.isActive;
  };
  const inTermTwo = (input: Step) => hearsAfter(new CrashSolo(usual), reject(0, 2, 0), input);
  t.ok(inTermTwo(leading(0, 2)));
  t.notOk(inTermTwo(leading(1, 1)), 'an earlier term');
  t.notOk(inTermTwo(leading(0, 2, false)), 'a former leader');
  t.notOk(inTermTwo(status(1, { view: viewOf(0, 2), active: true })), 'a follower');
  t.notOk(hearsAfter(follower(), leading(0, 1, false)), 'its leader resigns');
  t.ok(hearsAfter(follower(), leading(1, 2, false)), 'another leader resigns');
  t.ok(hearsAfter(follower(), reject(1, 2, 0), leading(0, 1)), 'a higher term alone is no resignation');
});

t.test('RAFT-E-4: a replica that alone hears no leader starts no election', async (t) => {
  const solo = follower();
  solo.take(connected(1));
  t.same(solo.wait(3 * T, status(1, { view: viewOf(0, 1), active: true })), []);
});

t.test('RAFT-E-4: a peer counts as leaderless if it is connected and said so in this epoch, within 2 T', async (t) => {
  t.same(leaderlessReplicas(withPeers(silentFor(2 * T))), [2, 0]);
  for (const change of [
    silentFor(2 * T + 1),
    inOtherEpoch,
    { connected: false },
    { status: statusWith({ active: true }) },
  ])
    t.same(leaderlessReplicas(withPeers(change)), [2]);
});

t.test('RAFT-E-5: a leader stays while a majority is connected and was heard within T', async (t) => {
  const solo = leader();
  solo.wait(HEARTBEAT);
  solo.take(connected(0));
  solo.wait(T);
  t.ok(solo.isActive);
  solo.wait(1);
  t.notOk(solo.isActive);
  t.match(solo.core.explain().waits, [{ what: 'leader', since: start + solo.now }]);
  const cut = leader();
  cut.wait(T, connected(0), disconnected(0));
  t.ok(cut.isActive, 'a new leader has T');
  cut.wait(1);
  t.notOk(cut.isActive);
});

t.test('RAFT-E-5: a leader that has resigned commits and retransmits nothing', async (t) => {
  const solo = leader();
  solo.wait(T + 1);
  t.same(solo.take(holds(0, 2, 1), holds(1, 2, 1), reject(0, 2, 0), connected(0)), []);
  t.equal(solo.height, 0);
});

t.test('RAFT-E-5: a leader without a majority steps down', async (t) => {
  const cluster = begin();
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const leader = leaderOf(cluster);
  const others = [0, 1, 2].filter((id) => id !== leader);
  cluster.partition = [[leader], others];
  const cutAt = cluster.now;
  const lost = new SimClient(cluster.genesis, 'carol').bundle([text('of the old term')]);
  cluster.submit(leader, lost);
  const bundle = new SimClient(cluster.genesis, 'bob').bundle([text('x')]);
  cluster.submit(others[0]!, bundle);
  t.ok(cluster.until(() => others.every((id) => cluster.has(id, bundle)), 4 * T));
  t.ok(cluster.now - cutAt <= 2.5 * T, `taken over after ${cluster.now - cutAt} ms`);
  t.ok(
    cluster.until(() => cluster.nodes[leader]!.core!.explain().phase === 'view-change', 2 * T),
    'it knows',
  );
  cluster.partition = null;
  // RAFT-L-5: the entries that the leader appended alone differ from the decided ones.
  t.ok(
    cluster.until(() => cluster.has(leader, bundle), 3 * T),
    'and learns',
  );
  t.ok(
    cluster.until(() => cluster.has(leader, lost), 4 * T),
    'what its mempool held is ordered by the next',
  );
});

t.test('CFT-E-1: a replica waits half of T for each rank after the last leader', async (t) => {
  const after = (input: Step) => {
    const solo = new CrashSolo(usual);
    solo.wait(30);
    solo.take(input);
    return solo.electionAt();
  };
  t.equal(new CrashSolo(usual, 0).electionAt(), 0, 'in a new chain node 0 does not wait');
  t.equal(after(status(0)), T, 'node 2 has two ranks before it');
  t.equal(after(append(1, 1)), 30 + T + T / 4);
  t.equal(after(append(0, 1)), 30 + T + T / 4 + T / 2);
  t.equal(after(requestVote(0, 1)), 30 + T + T / 4 + T, 'a vote gives the candidate T, and begins the wait anew');
});

t.test('CFT-E-1: a candidate gives up after T, whoever it hears, and then waits twice as long', async (t) => {
  t.equal(candidate().electionAt(), T + 1 + T / 4 + T);
});

t.test('CFT-E-1: a failed candidate waits according to its own number, so ties do not repeat forever', async (t) => {
  // The cast is safe: the election reads no other field.
  const state = (self: number) => ({ self, now: 0, suspicion: {}, ...genesis.initial }) as unknown as CrashState;
  const elections = [0, 1, 2].map(() => new Election(asMillis(0)));
  const dueAt = (round: number) => elections.map((one, id) => one.dueAt(state(id), { rank: 0, round, first: false }));
  const { viewTimeoutMs } = genesis.initial.parameters;
  const waits = (...ranks: readonly number[]) => ranks.map((rank) => viewTimeoutMs * (rank + 1 / 4));
  t.same(dueAt(0), waits(0, 0, 0), 'each is the first after the leader that it knows of');
  for (const [id, one] of elections.entries()) one.onFailed(state(id));
  t.same(dueAt(3), waits(0, 1, 2), 'half of T for each rank, twice as much after a failure');
  t.same(dueAt(4), waits(1, 2, 0), 'nobody is always the last');
  // node-0 and node-5 (now member 3) know different leaders. node-1 is asked so often that it never starts an election.
  t.equal(
    simulate({ seed: 9311, protocol: 'raft', n: null, ms: 10_000, realSignatures: null, coreOnly: true }).failure,
    null,
  );
});
