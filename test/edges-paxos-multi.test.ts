// Multi-Paxos at its edges: elections, leases, and what binds a new leader. paxos-solo.ts explains the notation.

import t from 'tap';
import { HEARTBEAT, type Options, PaxosSolo } from './paxos-solo.ts';
import { T } from './solo.ts';

const multi = (options: Options = {}) => new PaxosSolo('multi-paxos', options);

/** Replica 0 leads ballot 3, after this promise of replica 1. */
function leader(promise = 'promise 3'): PaxosSolo {
  const r = multi();
  r.alive();
  r.hear(1, promise);
  return r;
}

/** Replica 2 has promised ballot 4, and hears its leader, replica 1. */
function follower(): PaxosSolo {
  const r = multi({ self: 2 });
  r.hear(1, 'prepare 4', 'status 4 active');
  return r;
}

const isLeaderless = (r: PaxosSolo) => () => !r.status?.active;

t.test('PXS-M-2: the first election waits T/2 for each place, and for a majority without a leader', async (t) => {
  const r = multi({ self: 1 });
  r.alive([2]);
  t.equal(r.until(/prepare 1/), T / 2);
  t.equal(multi().wait(2 * T), '');
});

t.test('CFT-E-1: after a promise a replica waits anew, by its place after that proposer', async (t) => {
  for (const [proposer, place] of [
    [1, 0],
    [0, 1],
  ] as const) {
    const r = multi({ self: 2 });
    r.alive();
    r.wait(HEARTBEAT);
    r.hear(proposer, `prepare ${3 + proposer}`);
    t.equal(r.until(/prepare 5/), T / 4 + (place * T) / 2);
  }
});

t.test('PXS-M-2: a replica that has promised nothing starts no election while it hears a leader', async (t) => {
  const r = multi();
  r.hear(1, 'status 4 active');
  r.alive([2]);
  t.equal(r.wait(T), '');
  t.equal(r.wait(1), 'promise 6 to self; prepare 6');
});

t.test('PXS-P-1: a new ballot is above those of statuses and of ignored prepares', async (t) => {
  for (const message of ['status 11', 'prepare 12']) {
    const r = follower();
    t.equal(r.hear(0, message), '');
    r.alive([0]);
    t.equal(r.until(/prepare 14/), T + T / 4, message);
  }
});

t.test('PXS-M-3: a follower promises only to its leader, until that leader says that it leads no more', async (t) => {
  const r = follower();
  r.hear(0, 'status 4');
  r.hear(1, 'status 1');
  t.equal(r.hear(0, 'prepare 6'), '');
  r.hear(1, 'status 4');
  t.equal(r.hear(0, 'prepare 6'), 'promise 6 to 0');
  t.equal(follower().hear(1, 'prepare 7'), 'promise 7 to 1');
});

t.test('PXS-M-3, REQ-1: a replica follows only an active owner of a ballot that it has not passed', async (t) => {
  const r = multi({ self: 2 });
  r.hear(1, 'prepare 4', 'status 4');
  r.hear(0, 'status 3 active', 'status 4 active');
  t.equal(r.submit('a'), '');
  r.wait(HEARTBEAT);
  t.equal(r.status?.active, false);
  t.equal(r.hear(1, 'status 4 active'), 'forward a to 1');
  r.wait(HEARTBEAT);
  t.equal(r.status?.active, true);
});

t.test('PXS-M-1: leader and follower each report a new ballot once', async (t) => {
  t.same(
    leader().events.map(({ type }) => type),
    ['view-change-started', 'view-entered'],
  );
  const r = multi();
  r.hear(1, 'accept 4 a1', 'accept 4 b2');
  t.same(r.events, [{ type: 'view-entered', view: 4, primary: 1 }]);
});

t.test(
  'PXS-M-1: a new leader fills free slots with no-ops, and proposes new values after the bound ones',
  async (t) => {
    const r = multi();
    r.alive();
    r.submit('a');
    t.equal(r.hear(1, 'promise 3 b2@1'), 'accept 3 _1; fetch b2 to 1; accepted 3 _1');
    t.equal(r.hear(1, 'accepted 3 _1'), 'decide _1');
    t.equal(r.hear(1, 'block-data b2'), 'accept 3 b2; accept 3 a3; accepted 3 b2 a3');
  },
);

t.test('PXS-M-4: a leader rejects a lower ballot, and resigns for a higher one', async (t) => {
  for (const message of ['status 4 active', 'prepare 4']) {
    const r = leader();
    t.equal(r.hear(1, 'prepare 1'), 'reject 3 to 1');
    t.equal(r.status?.active, true);
    r.hear(1, message);
    t.notMatch(r.submit('a'), /accept/);
  }
});

t.test('PXS-M-4: a leader resigns when it has heard no majority for T', async (t) => {
  const r = leader();
  r.silence(2);
  t.equal(r.wait(5 * T), '');
  t.equal(r.status?.active, true);
  r.silence(1);
  t.equal(r.until(isLeaderless(r)), T + HEARTBEAT);
  const cutOff = leader();
  cutOff.disconnect(1);
  cutOff.disconnect(2);
  t.equal(cutOff.until(isLeaderless(cutOff)), T + 1, 'a new leader has T in any case');
});

t.test('PXS-P-2: a leader resigns if it cannot fetch a bound value', async (t) => {
  const r = leader('promise 3 b1@1');
  t.equal(r.until(isLeaderless(r)), 4 * T + HEARTBEAT);
});

t.test('PBFT-B-2: an acceptor takes values up to four windows ahead', async (t) => {
  t.equal(follower().hear(1, 'accept 4 a16', 'accept 4 b17'), 'accepted 4 a16');
});

t.test('PXS-M-6: a leader transfers leadership only when all that binds it is chosen', async (t) => {
  const r = leader('promise 3 b1@1');
  t.equal(r.step({ type: 'hand-over' }), '');
  t.equal(r.hear(1, 'block-data b1'), 'accept 3 b1; accepted 3 b1');
  t.equal(r.hear(1, 'accepted 3 b1'), 'decide b1; take-over 3 to 1');
  t.equal(r.until(isLeaderless(r)), 0);
  r.step({ type: 'hand-over' });
  t.equal(r.events.filter(({ type }) => type === 'handing-over').length, 1, 'it leads no more');
});

t.test('CFT-H-3: a take-over counts only from the last leader, and only if nothing higher was promised', async (t) => {
  t.equal(follower().hear(1, 'take-over 4'), 'promise 5 to self; prepare 5');
  const r = follower();
  r.hear(1, 'prepare 7');
  t.equal(r.hear(1, 'take-over 4'), '');
  t.equal(r.hear(1, 'take-over 7'), '');
});

t.test(
  'CFT-RP-2, PXS-R-1: a leader answers a read after a majority, at the highest slot that it has proposed in',
  async (t) => {
    const r = leader();
    r.submit('a');
    t.equal(r.read(), 'read-query 3');
    t.equal(r.hear(1, 'read-reply 3'), '');
    t.equal(r.hear(1, 'accepted 3 a1'), 'decide a1; read 1');
  },
);

t.test('CFT-RP-3: a follower asks only a leader that it hears, and confirms none below its promise', async (t) => {
  const r = follower();
  t.equal(r.hear(0, 'read-query 3'), '');
  t.equal(r.read(), 'read-query 4 to 1');
  t.equal(multi({ self: 2 }).read(), '');
});

t.test('PXS-R-2, PXS-R-3: during a lease an acceptor answers no other proposer and starts no election', async (t) => {
  const r = multi({ parameters: { leaseMs: T } });
  t.equal(r.hear(1, 'read-query 4', 'prepare 4'), '', 'it has just started');
  r.wait(T);
  t.equal(r.hear(1, 'read-query 4'), 'read-reply 4 height=0 to 1');
  t.equal(r.hear(2, 'read-query 5', 'prepare 5'), '');
  t.equal(r.hear(1, 'prepare 4'), 'promise 4 to 1');
  r.alive();
  t.equal(r.until(/prepare 6/), T);
});
