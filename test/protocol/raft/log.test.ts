// The log of Raft, at a follower and at a leader. The tests play the peers of node 2 of three, or run whole clusters.
// Suite: long.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { CheckFailure } from '../../../lab/sim/checks/checks.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Input } from '../../../protocol/core.ts';
import { decodeHardState, encodeHardState } from '../../../protocol/raft/hard-state.ts';
import { EntryLog } from '../../../protocol/raft/log.ts';
import { Progress } from '../../../protocol/raft/progress.ts';
import { Raft } from '../../../protocol/raft/raft.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import { asVerified, type ReplicaMessage, type ReplicaPledge } from '../../../protocol/wire/replica-messages.ts';
import { CrashSolo, connected } from '../../support/core/crash-solo.ts';
import { begin, genesis, leaderOf, logOf, orders, valueIn } from '../../support/core/raft-kit.ts';
import {
  append,
  bundleOf,
  candidate,
  commit,
  durable,
  follower,
  HEARTBEAT,
  holds,
  leader,
  leading,
  narrow,
  reject,
  submit,
  timeoutNow,
  usual,
  vote,
} from '../../support/core/raft-solo.ts';
import { altered, epoch, other, T, text } from '../../support/core/solo.ts';
import { everythingMatches } from '../../support/planted/raft.ts';

t.setTimeout(0);

/** The others have decided the first three entries of term 1 and this fourth value. */
const installWith = (solo: CrashSolo, fourth: Block) =>
  solo.install([solo.value(1), solo.value(2), solo.value(3), fourth]);

/** node-2 of three. Each call runs one step and returns its pledges. */
function server(): (...inputs: readonly Input[]) => readonly ReplicaPledge[] {
  const options = { genesis, self: asReplicaId(2), crypto: native };
  const core = new Raft(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(0));
  return (...inputs) => core.step(inputs, asMillis(1)).pledges.map(({ pledge }) => pledge);
}

const signedBy = <M extends ReplicaMessage>(sender: number, message: M) =>
  asVerified({
    sender: asReplicaId(sender),
    message,
    payload: encodePayload(message),
    signature: new Uint8Array(64),
  });

const heard = (sender: number, message: ReplicaMessage): Input => ({
  type: 'message',
  signed: signedBy(sender, message),
});

/** An entry of this term at an index, after one of the same term. */
const appendAt = (term: number, height: number): ReplicaMessage => ({
  kind: 'append-entries',
  epoch,
  term: asView(term),
  prev: asHeight(height - 1),
  prevTerm: asView(height === 1 ? 0 : term),
  decided: asHeight(0),
  entry: { term: asView(term), value: valueIn(height, term) },
});

t.test('RAFT-L-1: a follower says where its log ends, or where the contradicting term begins', async (t) => {
  const solo = follower(3);
  solo.take(commit(1), append(1, 2, solo.value(4), { prevTerm: 1 }), append(1, 2, solo.value(5)));
  for (const [prev, last] of [
    [9, 5],
    [6, 5],
    [5, 3],
    [4, 3],
    [3, 1],
    [2, 1],
  ] as const)
    t.same(solo.take(append(0, 3, null, { prev })), [`0: back to ${last} in term 3`], `after entry ${prev}`);
});

t.test('RAFT-L-1: an unknown term does not match a missing entry', async (t) => {
  t.notOk(new EntryLog().matches(asHeight(1), asView(0)));
});

t.test('RAFT-L-1: after a rejection a leader retransmits from there, once in a heartbeat', async (t) => {
  const solo = leader(1);
  const both = ['0: entry 1', '0: entry 2'];
  t.same(solo.take(reject(0, 1, 0)), [], 'a rejection of an earlier term');
  t.same(solo.take(reject(0, 2, 1)), ['0: entry 2']);
  t.same(solo.take(reject(0, 2, 0)), both, 'another position needs no pause');
  solo.wait(HEARTBEAT - 1);
  t.same(solo.take(reject(0, 2, 2), reject(0, 2, 0)), []);
  solo.wait(1);
  t.same(solo.take(reject(0, 2, 0)), both);
});

t.test('RAFT-L-1: a leader retransmits no entry that is confirmed or decided', async (t) => {
  const solo = leader(2);
  t.same(solo.take(holds(1, 2, 2), holds(1, 2, 1), reject(1, 2, 0)), ['1: entry 3']);
  solo.take(holds(0, 2, 3), submit(solo));
  solo.wait(HEARTBEAT);
  t.same(solo.take(reject(1, 2, 2)), [], 'this follower needs blocks');
  t.same(solo.take(connected(1)), ['1: entry 4', '1: decided 3']);
});

t.test('RAFT-L-1: the next entry for a follower lies above what it has confirmed', async (t) => {
  const progress = new Progress();
  const peer = asReplicaId(0);
  progress.start([peer], asHeight(3));
  t.ok(progress.maybeAdvanceMatch(peer, asHeight(3)));
  t.equal(progress.nextIndexOf(peer), 4);
  t.notOk(progress.maybeAdvanceMatch(peer, asHeight(3)), 'the same confirmation is no news');
});

t.test('RAFT-L-1: a leader names no term for a block that it has fetched', async (t) => {
  const solo = follower(2);
  solo.take(commit(1), timeoutNow(0, 1));
  solo.take(vote(0, 2));
  solo.decideElsewhere(solo.value(1));
  solo.fetch(solo.value(2));
  t.match(solo.sent('append-entries').at(-1), { prev: 2, prevTerm: 0 });
});

t.test('RAFT-L-1 RAFT-L-2: entries follow a matching entry, and truncate conflicting ones', async (t) => {
  const { log, records } = logOf(4, 2, 2, 3);
  t.same(log.end, { decided: 4, last: 7, lastTerm: 3 });
  t.ok(log.matches(asHeight(4), asView(0)), 'what is decided matches, whatever its term');
  t.ok(log.matches(asHeight(3), asView(9)));
  t.ok(log.matches(asHeight(6), asView(2)));
  t.notOk(log.matches(asHeight(6), asView(3)));
  t.notOk(log.matches(asHeight(8), asView(3)), 'nothing there');
  t.notOk(log.matches(asHeight(6), asView(0)), 'a term that nobody knows');
  const before = records.length;
  t.notOk(log.put({ term: asView(2), value: valueIn(6, 2) }, records), 'the same entry');
  t.notOk(log.put({ term: asView(9), value: valueIn(3) }, records), 'below what is decided');
  t.equal(log.last, 7, 'and nothing after it is cut off');
  t.equal(records.length, before);
  t.ok(log.put({ term: asView(4), value: valueIn(6, 4) }, records));
  t.same(log.end, { decided: 4, last: 6, lastTerm: 4 });
  t.throws(() => log.put({ term: asView(4), value: valueIn(6, 5) }, records), 'one entry at an index of a term');
  t.throws(() => log.put({ term: asView(4), value: valueIn(9) }, records), 'no gaps');
  log.markDecided(asHeight(5), true);
  t.equal(log.termAt(5), 2, 'the term of the head is known where it was decided from this log');
  log.markDecided(asHeight(6), false);
  t.equal(log.termAt(6), 0);
});

t.test('RAFT-L-1: figure 7, a conflicting log is repaired; without the rule it decides wrongly', async (t) => {
  const play = () => {
    const cluster = begin({ n: 5 });
    const client = new SimClient(cluster.genesis, 'alice');
    t.ok(orders(cluster, client));
    const old = leaderOf(cluster);
    const follower = (old + 1) % 5;
    const others = [0, 1, 2, 3, 4].filter((id) => id !== old && id !== follower);
    // Two servers have entries that nobody else has, and are cut off.
    cluster.partition = [[old, follower], others];
    for (const name of ['bob', 'carol', 'dave'])
      cluster.submit(old, new SimClient(cluster.genesis, name).bundle([text(name)]));
    cluster.run(100);
    cluster.crash(old);
    t.ok(cluster.until(() => others.includes(leaderOf(cluster)), 6 * T));
    t.ok(cluster.until(() => others.every((id) => cluster.height(id) > cluster.height(follower)), 4 * T));
    cluster.partition = null;
    for (const id of others) cluster.connect(follower, id);
    const leader = leaderOf(cluster);
    const same = () => cluster.height(follower) === cluster.height(leader) && cluster.height(leader) > 3;
    const ok = orders(cluster, client, { at: leader, ids: [follower, ...others], ms: 8 * T });
    return ok && cluster.until(same, 8 * T);
  };
  t.ok(play());
  const takeOut = everythingMatches();
  t.throws(play, CheckFailure);
  takeOut();
});

t.test('RAFT-L-2: a follower confirms every entry, and only the first append without one', async (t) => {
  const solo = follower(2);
  t.same(solo.step(append(0, 1, solo.value(2)), append(0, 1, solo.value(1))), ['0: holds 2 in term 1']);
  t.same(solo.outs.at(-1)?.records, [], 'the same entry is not written twice');
  const bare = append(1, 2, null, { prev: 2, prevTerm: 1 });
  t.same(solo.take(bare), ['1: holds 2 in term 2']);
  t.same(solo.take(bare), []);
});

t.test('RAFT-L-2: an entry at the decided height changes nothing', async (t) => {
  const solo = follower(2);
  solo.take(commit(1));
  t.same(solo.take(append(0, 1, solo.value(1))), ['0: holds 1 in term 1']);
  t.equal(durable(solo)?.last, 2);
});

t.test('RAFT-L-2, GEN-3: an own append of an earlier term does not count for the leader', async (t) => {
  const solo = follower();
  solo.step(append(0, 1, solo.value(1)), append(0, 1, solo.value(2)));
  const late = {
    type: 'own',
    signed: asVerified({ ...holds(2, 1, 2).signed, message: solo.sent('appended').at(-1)! }),
  } as const;
  solo.take(append(1, 2, solo.value(1, 1)), timeoutNow(1, 2));
  solo.step(vote(0, 3));
  t.same(solo.step(late, holds(0, 3, 2)), []);
  t.same(solo.take(), ['all: decided 2']);
});

t.test('RAFT-L-3: beyond four windows a follower takes only empty entries', async (t) => {
  const solo = follower(7, narrow);
  t.same(solo.take(append(0, 1, solo.value(8, 0, [bundleOf(solo)]))), ['0: holds 8 in term 1']);
  t.same(solo.take(append(0, 1, solo.value(9, 0, [bundleOf(solo, 2)]))), []);
  t.same(solo.take(append(0, 1, solo.value(9))), ['0: holds 9 in term 1']);
});

t.test('RAFT-L-3: a leader commits by confirmations of its own term, for an entry of its own term', async (t) => {
  const solo = leader(1);
  t.same(solo.take(holds(0, 2, 1), holds(1, 2, 1)), [], 'an entry of term 1');
  t.same(solo.take(holds(0, 1, 2)), [], 'a confirmation of term 1');
  t.same(solo.take(holds(0, 2, 2)), ['all: decided 2']);
  t.match(solo.sent('append-entries').at(-1), { prev: 2, prevTerm: 2 }, 'a follower can match this append');
  t.same(solo.take(holds(1, 2, 2)), []);
});

t.test('RAFT-L-3: if an entry leaves in the same step, it alone tells the followers what is decided', async (t) => {
  const solo = leader();
  t.same(solo.take(holds(0, 2, 1), submit(solo)), ['self: holds 2 in term 2', '0,1: entry 2']);
  t.equal(solo.sent('append-entries').at(-1)?.decided, 1);
});

t.test('RAFT-L-3: a leader begins with an entry of its own term, which commits the earlier entries', async (t) => {
  const cluster = begin();
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const first = leaderOf(cluster);
  // An entry is in all logs, but no replica knows that.
  cluster.tamper = (_, __, message) => (message.kind === 'appended' ? null : message);
  const found = client.bundle([text('found')]);
  cluster.submit(first, found);
  cluster.run(60);
  cluster.crash(first);
  cluster.tamper = null;
  const others = [0, 1, 2].filter((id) => id !== first);
  t.ok(cluster.until(() => others.every((id) => cluster.has(id, found)), 5 * T));
  const blocks = cluster.delivered[others[0]!]!;
  const at = blocks.findIndex(({ block }) => block.bundles.length === 1 && block.bundles[0]!.digest === found.digest);
  t.equal(blocks[at + 1]?.block.bundles.length ?? 0, 0, 'the entry of the new term, an empty block (CFT-V-3)');
});

t.test('RAFT-L-3: the entry that a leader begins with is taken, however many wait below it', async (t) => {
  // The window is one. There are as many leaders as entries may be pending, and none of them commits.
  const { failure } = simulate({
    seed: 3826,
    protocol: 'raft',
    n: null,
    ms: 10_000,
    realSignatures: null,
    coreOnly: true,
  });
  t.equal(failure, null);
});

t.test('RAFT-L-4: every confirmed entry is there after a restart', async (t) => {
  const solo = follower(1);
  solo.take(append(0, 1, solo.value(2)));
  solo.restart();
  solo.take(commit(2));
  t.equal(solo.height, 2);
});

t.test('RAFT-L-4: a hard state of another length is not read', async (t) => {
  t.equal(decodeHardState(Uint8Array.of(...follower().disk.hardState!, 0)), undefined);
});

t.test('RAFT-L-4: the durable end of the log moves with a fetched block', async (t) => {
  const solo = follower();
  solo.fetch(solo.value(1));
  t.equal(durable(solo)?.last, 1);
});

t.test('RAFT-L-4: truncated entries stay removed after a restart', async (t) => {
  const log = new EntryLog();
  const entries = [5, 6, 7, 9].map((height) => ({
    height: asHeight(height),
    ballot: asView(2),
    value: valueIn(height),
  }));
  log.restore(asHeight(4), asHeight(6), entries);
  t.equal(log.last, 6);
  const whole = new EntryLog();
  whole.restore(asHeight(4), asHeight(9), entries);
  t.equal(whole.last, 7, 'nor what has a gap before it');
  for (const votedFor of [null, asReplicaId(0), asReplicaId(127)]) {
    const state = { epoch: asEpoch(7), term: asView(2 ** 40), votedFor, last: asHeight(9), unsure: asHeight(8) };
    t.same(decodeHardState(encodeHardState(state)), state);
  }
  t.equal(decodeHardState(new Uint8Array(29)), undefined, "another protocol's");
});

t.test('RAFT-L-5: a leader that fetches the block of its own entry goes on with the entries above', async (t) => {
  const solo = leader(1);
  t.same(solo.fetch(solo.value(1)), ['all: decided 1']);
  t.same(solo.take(holds(0, 2, 2)), ['all: decided 2']);
});

t.test(
  'RAFT-L-5, RAFT-L-6: a block that contradicts an entry cuts the log, and ends the term of its leader',
  async (t) => {
    const unmatched = follower(2);
    unmatched.take(append(1, 2));
    const cases = [
      ['a follower that matched just this entry', follower(1), 2],
      ['a follower that matched more', follower(2), 2],
      ['a follower whose leader never sent the entry', unmatched, 2],
      ['a candidate', candidate(2), 2],
      ['a leader', leader(2), 3],
    ] as const;
    for (const [name, solo, term] of cases) {
      solo.fetch(solo.value(1, 1));
      t.match(durable(solo), { term, last: 1 }, name);
      t.same(solo.take(vote(0, term)), [], 'it is no candidate');
    }
  },
);

t.test('RAFT-L-5: with entries that may not follow an installed state, a replica starts no election', async (t) => {
  for (const differs of ['proposer', 'body']) {
    const solo = follower(5, narrow);
    installWith(solo, differs === 'proposer' ? solo.value(4, 1) : solo.value(4, 0, [bundleOf(solo)]));
    t.equal(durable(solo)?.last, 5, 'the entry above is kept');
    t.same(solo.take(timeoutNow(0, 1)), [], differs);
    t.equal(solo.electionAt(), null);
    solo.restart(1);
    t.equal(solo.electionAt(), null, 'nor after a restart');
    solo.take(append(0, 2, solo.value(5)));
    t.not(solo.electionAt(), null, 'a leader has replaced the entry');
  }
});

t.test(
  'RAFT-L-5: a leader with entries that follow an installed state resigns, and may be elected again',
  async (t) => {
    const solo = leader(4, narrow);
    installWith(solo, solo.value(4));
    t.notOk(solo.isActive);
    t.not(solo.electionAt(), null);
  },
);

t.test('RAFT-L-5: a candidate without entries above an installed state stays a candidate', async (t) => {
  const solo = candidate(4, narrow);
  installWith(solo, solo.value(4, 1));
  t.same(solo.take(vote(0, 2)), ['self: holds 5 in term 2', '0,1: entry 5']);
});

t.test('RAFT-L-5: a leader whose term is over takes the blocks decided since, and steps down', async (t) => {
  // node-0 hangs, isolated, while it leads term 4.
  // On learning that others are ahead, it requests their blocks before it learns their term.
  const { failure } = simulate({
    seed: 9570,
    protocol: 'raft',
    n: null,
    ms: 10_000,
    realSignatures: null,
    coreOnly: true,
  });
  t.equal(failure, null);
});

t.test('RAFT-L-5: a lagging replica takes blocks, or a checkpoint, and goes on from there', async (t) => {
  const cluster = begin({ parameters: { checkpointInterval: 16, window: 4 } });
  for (const { disk } of cluster.nodes) disk.retain = 8;
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const away = (leaderOf(cluster) + 1) % 3;
  cluster.crash(away);
  for (let i = 0; i < 60; i++) t.ok(orders(cluster, client, { at: leaderOf(cluster), ms: 4 * T }));
  cluster.boot(away);
  t.ok(cluster.until(() => cluster.height(away) >= 61, 20 * T));
  t.ok(cluster.events.some(({ type, at }) => type === 'checkpoint-installed' && at === away));
  t.ok(orders(cluster, client, { at: leaderOf(cluster) }));
});

t.test('RAFT-L-6: a follower decides only entries that it has matched with the present leader', async (t) => {
  const solo = follower(3);
  solo.take(append(1, 2, null, { prev: 1, prevTerm: 1, decided: 3 }));
  t.equal(solo.height, 1);
});

t.test('RAFT-L-6: if its leader resigns in the same step, a follower confirms to nobody', async (t) => {
  const solo = follower();
  t.same(solo.take(append(1, 2, solo.value(1)), leading(1, 2, false)), []);
});

t.test('RAFT-L-6, GEN-3: appends of two leaders in one step: only what the second one sent is confirmed', async (t) => {
  const step = server();
  const old = [1, 2, 3].map((height) => heard(0, appendAt(1, height)));
  t.same(step(...old, heard(1, appendAt(2, 1))), [{ kind: 'appended', epoch, term: 2, match: 1 }]);
  t.same(step(heard(1, appendAt(2, 2))), [{ kind: 'appended', epoch, term: 2, match: 2 }]);
});

t.test('RAFT-L-6, GEN-3: a leader whose term ends in the step in which it began confirms nothing', async (t) => {
  const step = server();
  step(heard(0, appendAt(1, 1)));
  const [vote] = step(heard(0, { kind: 'timeout-now', epoch, term: asView(1) }));
  t.match(vote, { kind: 'vote', term: 2, candidate: 2 });
  step({ type: 'own', signed: signedBy(2, vote!) });
  const later: ReplicaMessage = { kind: 'appended', epoch, term: asView(9), match: asHeight(0) };
  t.same(step(heard(0, { kind: 'vote', epoch, term: asView(2), candidate: asReplicaId(2) }), heard(1, later)), []);
});

t.test(
  'RAFT-L-6: a follower hangs, and takes the appends of two leaders at once; nothing decided is lost',
  async (t) => {
    const cluster = begin();
    const client = new SimClient(cluster.genesis, 'alice');
    t.ok(orders(cluster, client));
    cluster.run(T);
    const first = leaderOf(cluster);
    const second = (first + 1) % 3;
    const follower = (first + 2) % 3;
    // Three entries are queued for the follower only. The leader crashes before storing them.
    cluster.nodes[follower]!.stalledUntil = cluster.now + 3 * T;
    cluster.slowMs = (id) => (id === first ? 40 : 0);
    cluster.tamper = (from, to, message) =>
      from === first && to === second && message.kind === 'append-entries' ? null : message;
    for (const name of ['bob', 'carol', 'dave']) {
      cluster.submit(first, new SimClient(cluster.genesis, name).bundle([Buffer.alloc(60_000, name)]));
      cluster.run(2);
    }
    cluster.run(10);
    cluster.crash(first, { log: 'lost', guard: 'lost' });
    cluster.slowMs = () => 0;
    cluster.run(1.3 * T);
    cluster.boot(first);
    t.ok(
      cluster.until(
        () => cluster.nodes[second]!.core!.explain().phase === 'idle' && leaderOf(cluster) === second,
        2 * T,
      ),
    );
    // The follower goes on. The checks of the simulator look at what it confirms (`durable-before-spoken`).
    let confirms = false;
    cluster.tamper = (from, _, message) => {
      confirms ||= from === follower && message.kind === 'appended';
      return message;
    };
    t.ok(cluster.until(() => confirms, 10 * T));
    cluster.tamper = null;
    // Only the second leader learns of the payment before it is isolated.
    cluster.run(10);
    cluster.partition = [[first], [second, follower]];
    const paid = client.bundle([text('a payment')]);
    cluster.submit(second, paid);
    t.ok(cluster.until(() => cluster.has(second, paid), 50));
    cluster.crash(second);
    cluster.partition = null;
    t.ok(
      cluster.until(() => cluster.has(first, paid) && cluster.has(follower, paid), 20 * T),
      'it stays',
    );
  },
);

t.test('PBFT-HB-2: if nothing is decided for half of T, each role retransmits, and then pauses again', async (t) => {
  const cases = [
    [candidate(), ['all: request-vote in term 2']],
    [leader(), ['all: decided 0', 'all: decided 0']],
    [follower(1), ['0: holds 1 in term 1']],
    [follower(), []],
  ] as const;
  for (const [solo, again] of cases)
    t.same([solo.wait(T / 2 - 1), solo.wait(1), solo.wait(T / 2 - 1)], [[], again, []]);
});

t.test('PBFT-HB-2: a follower retransmits only a confirmation that it has, to a leader that it hears', async (t) => {
  t.same(new CrashSolo(usual).take(leading(0, 1), connected(0)), []);
  const solo = follower(1);
  solo.wait(T + 1);
  t.same(solo.take(connected(0)), []);
});

t.test(
  'GEN-1, CFT-V-1: an entry of another index, of a later term, or with a position in a chain is refused',
  async (t) => {
    const solo = follower();
    const value = solo.value(1);
    const wrong = [
      append(0, 1, solo.value(2), { prev: 0 }),
      append(0, 1, value, { entryTerm: 2 }),
      append(0, 1, altered(value, { parent: other(1) })),
      append(0, 1, altered(value, { logRoot: other(1) })),
    ];
    for (const input of wrong) t.same(solo.take(input), ['refused: not-an-entry']);
    t.same(leader().take(append(0, 2)), ['refused: two-leaders']);
  },
);

t.test('a power cut everywhere: nothing that was acknowledged is lost', async (t) => {
  const cluster = begin({ n: 5 });
  const client = new SimClient(cluster.genesis, 'alice');
  for (let i = 0; i < 5; i++) t.ok(orders(cluster, client));
  const height = cluster.height(0);
  for (const { id } of cluster.nodes) cluster.crash(id);
  for (const { id } of cluster.nodes) cluster.boot(id);
  t.ok(cluster.until(() => cluster.nodes.every(({ id }) => cluster.height(id) > height), 8 * T));
  t.ok(orders(cluster, client));
});
