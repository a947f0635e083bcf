// Cheap Paxos at its edges: working sets and auxiliaries. Replicas 0 to 2 are mains, 3 and 4 auxiliaries. test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { PROMISED_SLOTS_MAX } from '../../../protocol/wire/paxos-payloads.ts';
import { HEARTBEAT, PaxosSolo, RETRANSMIT } from '../../support/core/paxos-solo.ts';
import { T } from '../../support/core/solo.ts';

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

const configure = (words: string, ...to: number[]) => to.map((id) => `configure ${words} to ${id}`).join('; ');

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

t.test('CFT-T-1: a stall does not count as time spent waiting for the working set', async (t) => {
  const r = candidate();
  r.hear([3, 4], 'promise 5 set=2/0/2');
  r.stall(T);
  t.equal(r.core.explain().waits.at(-1)?.since, r.now);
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
    `decide a1; ${configure('10 floor=1 members=0,1,2', 1, 2)}; configured 10 to self`,
  );
  t.equal(r.until(/prepare 15/), T + HEARTBEAT, 'the members have T from now on');
});

t.test('CHP-3: the members note a working set first, and it is in force when a majority has', async (t) => {
  const r = asking(2);
  t.equal(r.submit('a'), '');
  t.equal(r.waits, 'noted 1: 1/3 without 1');
  t.equal(r.wait(RETRANSMIT), configure('5 floor=0 members=0,1', 1));
  t.equal(r.hear(1, 'configured 5'), configure('5 floor=0 members=0,1', 2, 3, 4));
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

t.test('CHP-3: a member notes a working set when it has decided up to the floor', async (t) => {
  const r = cheap(1);
  const set = 'configure 5 floor=1 members=0,1';
  t.equal(r.wanted(0, set), set);
  t.equal(r.wanted(2, set), '');
  r.hear(0, 'accept 5 a1');
  t.equal(r.hear(0, set), '');
  r.hear([0, 3], 'accepted 5 a1');
  t.equal(r.hear(0, set), 'configured 5 to 0');
  t.equal(r.hear(2, 'configure 2 floor=0 members=2'), 'reject 5 to 2');
});

t.test('CHP-3: noting a working set is a promise, and both last over a restart', async (t) => {
  const r = cheap(3);
  r.hear(0, 'configure 5 floor=0 members=0');
  r.restart();
  t.equal(r.hear(2, 'accept 2 a1'), 'reject 5 to 2');
  t.equal(r.hear(1, 'prepare 6'), 'promise 6 set=5/0/0 to 1');
});

t.test('CHP-4: a working set chooses only as a whole, in its ballot, and above its floor', async (t) => {
  const r = cheap(2);
  r.hear([0, 1], 'accepted 5 a1 b2');
  t.equal(r.hear(0, 'configure 5 floor=1 members=0,1', 'accepted 5 c3'), 'configured 5 to 0');
  r.hear([0, 1], 'accepted 6 d4');
  const open = r.wanted(3, 'accepted 5 a1', 'accepted 5 b2', 'accepted 5 c3', 'accepted 6 d4');
  t.equal(open, 'accepted 5 a1; accepted 5 c3; accepted 6 d4');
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

t.test('CHP-6: an auxiliary forgets up to the floor, and a main outside the working set does not', async (t) => {
  for (const [self, kept] of [
    [3, [2]],
    [2, [1, 2]],
  ] as const) {
    const r = cheap(self);
    r.hear(0, 'accept 5 a1', 'accept 5 b2');
    r.hear(0, 'configure 5 floor=1 members=0');
    t.same([...r.disk.accepted.keys()], kept);
    t.equal(r.core.explain().inFlight, kept.length);
    t.equal(r.hear(0, 'prepare 10'), 'promise 10 decided=1 b2@5 set=5/1/0 to 0');
  }
});

t.test('CHP-6: an auxiliary accepts above the floor only, and no more than a promise can report', async (t) => {
  const r = cheap(3);
  r.hear(0, 'configure 5 floor=1 members=0');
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

t.test('PBFT-HB-2: a main that was idle retransmits only after it has waited', async (t) => {
  const [first, second] = [leader(), cheap(1)];
  for (const r of [first, second]) r.wait(2 * HEARTBEAT);
  first.submit('a');
  second.hear(0, 'accept 5 a1');
  for (const r of [first, second]) t.equal(r.until(/again/), RETRANSMIT);
});

t.test('CHP-2: a leader fetches a value that only an auxiliary holds', async (t) => {
  t.equal(candidate().hear([3, 4], 'promise 5 a1@1'), 'fetch a1 to 3');
});
