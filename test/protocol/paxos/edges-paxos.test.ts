// Acceptor, proposer, learner, Basic Paxos and Multi-Paxos at their edges. test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { CoreOutbox } from '../../../protocol/engine/outbox.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import { decodeHardState, encodeHardState } from '../../../protocol/paxos/hard-state.ts';
import { Learner } from '../../../protocol/paxos/learner.ts';
import { Proposer } from '../../../protocol/paxos/proposer.ts';
import { ACCEPTED_SLOTS_MAX } from '../../../protocol/wire/paxos-payloads.ts';
import type { AcceptedMessage, PaxosPromise } from '../../../protocol/wire/replica-messages.ts';
import { HEARTBEAT, type Options, PaxosSolo, RETRANSMIT, signedBy } from '../../support/core/paxos-solo.ts';
import { altered, epoch, other, T } from '../../support/core/solo.ts';

const [one, two] = [asHeight(1), asHeight(2)];
const four = asView(4);
const peer = asReplicaId(1);

function acceptorOf() {
  const out = new CoreOutbox();
  const values = new PaxosSolo('multi-paxos');
  const host = { epoch, self: asReplicaId(0), chainState: { height: asHeight(0) }, out };
  const slotsSaid = () =>
    out.pledges.map(({ pledge }) => ('places' in pledge ? pledge.places.map(({ slot }) => slot) : []));
  return { acceptor: new Acceptor(), host, out, slotsSaid, value: (slot: number) => values.value(`_${slot}`) };
}

t.test('PXS-A-3: a value, a promise and a working set are each written once', async (t) => {
  const { acceptor, host, out, value } = acceptorOf();
  const written = () =>
    out.records
      .splice(0)
      .map(({ type }) => type)
      .join();
  acceptor.accept(host, asView(1), value(1));
  t.equal(written(), 'hard-state,block,accepted');
  acceptor.accept(host, four, value(1));
  t.equal(written(), 'hard-state,accepted');
  for (const expected of ['hard-state', '']) {
    acceptor.configure(host, { ballot: four, floor: one, members: [peer] }, peer);
    t.equal(written(), expected);
  }
});

t.test('PXS-L-1: acceptances leave by rising slot, in messages that are neither empty nor too large', async (t) => {
  const { acceptor, host, slotsSaid, value } = acceptorOf();
  const slots = Array.from({ length: 2 * ACCEPTED_SLOTS_MAX }, (_, i) => i + 1);
  for (const slot of slots.toReversed()) acceptor.accept(host, four, value(slot));
  t.equal(acceptor.topOf(), slots.length);
  acceptor.flush(host);
  acceptor.flush(host);
  t.same(slotsSaid().map(String), [slots.slice(0, ACCEPTED_SLOTS_MAX), slots.slice(ACCEPTED_SLOTS_MAX)].map(String));
});

t.test('PBFT-HB-2: an acceptor retransmits for open slots only', async (t) => {
  const { acceptor, host, out } = acceptorOf();
  for (const slot of [1, 2, 3].map(asHeight))
    acceptor.said(
      signedBy<AcceptedMessage>(0, { kind: 'accepted', epoch, ballot: four, places: [{ slot, hash: other(1) }] }),
      one,
    );
  acceptor.repeat(host, 'all');
  t.equal(out.resend.splice(0).length, 2);
  acceptor.forget(two);
  acceptor.repeat(host, 'all');
  t.equal(out.resend.length, 1);
});

t.test('PXS-A-4: after a restart an acceptor keeps nothing of a slot that gets decided', async (t) => {
  const { acceptor, host, value } = acceptorOf();
  acceptor.restore(
    host,
    null,
    four,
    [one, two].map((height) => ({ height, ballot: four, value: value(height) })),
  );
  acceptor.forget(one);
  t.equal(acceptor.open, 1);
  t.same([...acceptor.dump().untold], [2]);
});

t.test('CHP-6: an acceptor neither keeps nor reports an acceptance up to the floor', async (t) => {
  const { acceptor, host, out, slotsSaid, value } = acceptorOf();
  for (const slot of [2, 3]) acceptor.accept(host, four, value(slot));
  out.records.length = 0;
  acceptor.forsake(host, one);
  acceptor.forsake(host, two);
  acceptor.flush(host);
  t.same(out.records, [{ type: 'forget-accepted', height: 2 }]);
  t.same(slotsSaid(), [[3]]);
  t.equal(acceptor.open, 1);
});

t.test('PXS-A-3: a hard state of another version, or with a working set without members, is not read', async (t) => {
  const state = { epoch, promised: four, working: { ballot: four, floor: one, members: [peer] } };
  const bytes = encodeHardState(state);
  t.same(decodeHardState(bytes), state);
  t.equal(decodeHardState(bytes.subarray(0, -1)), undefined);
  t.equal(decodeHardState(Uint8Array.of(0x22, ...bytes.subarray(1))), undefined);
});

t.test('PXS-L-1: a learner counts the highest acceptance of each acceptor, and forgets decided slots', async (t) => {
  const learner = new Learner();
  const hear = (slot: number, ballot: number, by: number) =>
    learner.onAccepted(
      asHeight(slot),
      { ballot: asView(ballot), hash: other(1) },
      asReplicaId(by),
      ({ length }) => length >= 2,
    );
  for (const slot of [1, 2]) {
    hear(slot, 3, 0);
    hear(slot, 4, 0);
    hear(slot, 3, 0);
    hear(slot, 4, 1);
  }
  learner.forget(one);
  t.equal(learner.chosen(one), undefined);
  t.same(learner.votes(one), []);
  t.same(learner.chosen(two)?.holders, [0, 1]);
});

t.test('PXS-P-2: promises bind once, and in no slot that one of them has decided', async (t) => {
  const accepted = [one, two].map((slot) => ({ slot, ballot: asView(1), hash: other(1) }));
  const promise: PaxosPromise = { kind: 'promise', epoch, ballot: four, decided: asHeight(0), accepted, working: null };
  const proposer = new Proposer();
  proposer.begin(four);
  proposer.onPromise(promise, asReplicaId(0), () => false);
  const bounds = proposer.onPromise({ ...promise, decided: one, accepted: [] }, peer, () => true);
  t.same([...bounds!.slots.keys()], [2]);
  t.equal(
    proposer.onPromise(promise, asReplicaId(2), () => true),
    null,
  );
});

for (const protocol of ['basic-paxos', 'multi-paxos'] as const) {
  const acceptor = () => new PaxosSolo(protocol, { self: 2 });
  /** Replica 0 has begun ballot 3, and holds bundle "a". */
  const candidate = ({ isDiskSlow = false } = {}) => {
    const r = new PaxosSolo(protocol);
    r.isDiskSlow = isDiskSlow;
    r.alive();
    r.submit('a');
    return r;
  };

  t.test(`PXS-A-3, PXS-A-4: ${protocol} keeps promises and acceptances over a restart`, async (t) => {
    const r = acceptor();
    t.equal(r.hear(1, 'prepare 4'), 'promise 4 to 1');
    r.restart();
    t.equal(r.hear(0, 'prepare 3'), 'reject 4 to 0');
    t.equal(r.hear(0, 'accept 3 a1'), 'reject 4 to 0');
    t.equal(r.hear(1, 'accept 4 b1'), 'accepted 4 b1');
    r.restart();
    t.equal(r.hear(1, 'accept 4 b1'), 'accepted 4 b1');
    t.equal(r.hear(1, 'accept 4 b1'), 'again accepted 4 b1 to 1');
    r.restart();
    t.equal(r.hear(0, 'prepare 6'), 'promise 6 b1@4 to 0');
    t.equal(r.hear(0, 'accept 6 c1'), 'accepted 6 c1');
    t.equal(r.hear(0, 'accept 6 c1'), 'again accepted 6 c1 to 0');
    r.restart();
    t.equal(r.hear(1, 'prepare 7'), 'promise 7 c1@6 to 1');
  });

  t.test(
    `PXS-A-5: ${protocol} reports each acceptance in its own ballot if two ballots come in one step`,
    async (t) => {
      const r = acceptor();
      t.equal(r.step(r.from(0, 'accept 3 a1'), r.from(1, 'accept 4 b1')), 'accepted 3 a1; accepted 4 b1');
    },
  );

  t.test(`PXS-A-2, CFT-V-1: ${protocol} refuses a second value of one proposal, and a chained block`, async (t) => {
    const r = acceptor();
    const value = altered(r.value('a1'), { parent: other(1) });
    t.equal(r.hear(1, { kind: 'accept', epoch, ballot: four, value }), 'refuse not-a-value');
    r.hear(1, 'accept 4 a1');
    t.equal(r.hear(1, 'accept 4 b1'), 'refuse two-values');
    t.equal(r.hear(1, 'accepted 4 a1'), 'decide a1');
    t.equal(r.hear(1, 'accept 4 a1'), '', 'the slot is decided');
  });

  t.test(`PXS-L-1: ${protocol} fetches a chosen value that it lacks`, async (t) => {
    const r = acceptor();
    t.equal(r.hear(0, 'accepted 4 a1'), '');
    t.equal(r.hear(1, 'accepted 4 a1'), 'fetch a1 to 0');
    t.equal(r.hear(0, 'block-data a1'), 'decide a1');
  });

  t.test(`PBFT-B-2: ${protocol} counts acceptances up to four windows ahead`, async (t) => {
    const r = acceptor();
    r.hear(1, 'accepted 4 a16 b17');
    t.same(
      [16, 17].map((slot) => r.core.explainHeight(asHeight(slot)).stage),
      ['proposed', 'unknown'],
    );
  });

  t.test(
    `PXS-P-1: ${protocol} wants a ballot from its owner only, and only answers that can change something`,
    async (t) => {
      const r = acceptor();
      t.equal(r.wanted(1, 'prepare 3', 'prepare 4', 'accept 3 a1', 'accept 4 a1'), 'prepare 4; accept 4 a1');
      r.hear(1, 'accept 4 a1');
      r.hear([0, 1], 'accepted 4 a1 c3');
      t.equal(r.wanted(1, 'accept 4 a1', 'accept 4 b2', 'accept 4 b18'), 'accept 4 b2');
      t.equal(r.wanted(1, 'accepted 4 a1', 'accepted 4 b2', 'accepted 4 c3'), 'accepted 4 b2');
      t.equal(r.wanted(1, 'reject 4', 'reject 6'), 'reject 6');
      const proposer = candidate();
      t.equal(proposer.wanted(1, 'promise 3', 'promise 6', 'reject 3'), 'promise 3; reject 3');
      proposer.hear(1, 'promise 3');
      t.equal(proposer.wanted(2, 'promise 3'), '');
    },
  );

  t.test(`PXS-P-3: ${protocol} sends a prepare only after its own promise of that ballot is durable`, async (t) => {
    const r = candidate({ isDiskSlow: true });
    t.equal(r.connect(1), '');
    r.hear(1, 'reject 4');
    r.until(/promise 6 to self/);
    t.equal(r.sync(), '', 'the promise of ballot 3');
    t.equal(r.sync(), 'prepare 6');
    t.equal(r.core.explain().viewChanges, 2);
  });

  t.test(
    `PXS-P-1: ${protocol} gives up when it meets a higher ballot, and takes its next one above that`,
    async (t) => {
      for (const message of ['reject 10', 'prepare 10', 'accepted 10 b1', 'accept 10 b1']) {
        const r = candidate();
        r.hear(1, message);
        t.equal(r.hear(2, 'promise 3'), '', message);
        r.hear(1, 'reject 4');
        t.equal(/prepare \d+/.exec(r.wait(3 * T))?.[0], 'prepare 12', message);
      }
    },
  );

  t.test(`PBFT-HB-2: a proposer of ${protocol} retransmits the phase that it is in`, async (t) => {
    const r = candidate();
    t.equal(r.until(/prepare 3/), RETRANSMIT);
    t.equal(r.hear(1, 'promise 3'), 'accept 3 a1; accepted 3 a1');
    t.equal(r.hear(2, 'promise 3', 'reject 3'), '');
    t.equal(r.connect(2), 'accept 3 a1 to 2; again accepted 3 a1 to 2');
    t.equal(r.hear(1, 'accepted 3 a1'), 'decide a1');
    t.equal(r.connect(2), '');
  });

  t.test(`PBFT-HB-2: an acceptor of ${protocol} retransmits only after it has waited`, async (t) => {
    const r = acceptor();
    r.wait(2 * HEARTBEAT);
    r.hear(1, 'accept 4 a1');
    t.equal(r.until(/again accepted 4 a1/), RETRANSMIT);
  });

  t.test(`CFT-T-1: ${protocol} waits T for promises, not counting its own stall`, async (t) => {
    const r = candidate();
    r.stall(2 * T);
    t.equal(
      r.until(() => !r.wanted(1, 'promise 3')),
      T + 1,
    );
  });

  t.test(`PXS-P-2: ${protocol} fetches the value that binds it, and proposes no other in that slot`, async (t) => {
    const r = candidate();
    t.equal(r.hear(1, 'promise 3 b1@1'), 'fetch b1 to 1');
    t.match(r.hear(1, 'block-data b1'), /^accept 3 b1; .*accepted 3 b1/);
  });

  t.test(`PXS-P-2: ${protocol} proposes nothing in a slot that a promise calls decided`, async (t) => {
    t.equal(candidate().hear(1, 'promise 3 decided=1'), '');
  });
}

t.test('GEN-1: an acceptor stops if its caller gives it two values of one classic proposal', async (t) => {
  const { acceptor, host, value } = acceptorOf();
  acceptor.accept(host, four, value(1));
  t.throws(() => acceptor.accept(host, four, altered(value(1), { proposer: asReplicaId(2) })));
});

// ---- Basic Paxos: when a replica begins a synod, and how long it rests

const basic = (options: Options = {}) => new PaxosSolo('basic-paxos', options);

t.test('PXS-B-1: each slot has both phases, and the replica says which one it waits for', async (t) => {
  const r = basic();
  r.alive();
  t.equal(r.wait(2 * T), '', 'nothing to order');
  t.equal(r.waits, '');
  t.equal(r.submit('a'), 'promise 3 to self; prepare 3');
  t.equal(r.waits, 'phase-1 1: 1/2 without 1,2');
  t.equal(r.hear(1, 'promise 3'), 'accept 3 a1; accepted 3 a1');
  t.equal(r.waits, 'commit 1: 1/2 without 1,2');
  t.equal(r.submit('b'), '');
  t.equal(r.hear(1, 'accepted 3 a1'), 'decide a1; promise 6 decided=1 to self; prepare 6');
});

t.test('PXS-B-1: only a value for the next slot is accepted', async (t) => {
  t.equal(basic().hear(1, 'accept 4 a2'), '');
});

t.test('PXS-B-1: a replica completes a synod that was left open for T', async (t) => {
  const r = basic();
  r.hear(1, 'accept 4 a1');
  t.equal(r.until(/prepare 6/), T + HEARTBEAT);
  t.equal(r.hear(2, 'promise 6'), 'accept 6 a1; accepted 6 a1');
});

t.test('PXS-B-1: a replica begins only while it hears a majority', async (t) => {
  const r = basic();
  r.disconnect(1);
  r.disconnect(2);
  t.equal(r.submit('a'), '');
  t.equal(r.connect(1), 'promise 3 to self; prepare 3');
});

t.test('PBFT-PP-7: no synod begins more than four checkpoint intervals above the stable checkpoint', async (t) => {
  const r = basic({ parameters: { window: 2, checkpointInterval: 4 } });
  for (let slot = 1; slot < 16; slot++) r.hear(1, `accept 1 _${slot}`, `accepted 1 _${slot}`);
  t.match(r.submit('a'), /prepare 3/);
  r.hear(1, 'promise 3');
  t.equal(r.hear(1, 'accepted 3 a16'), 'decide a16');
  t.equal(r.submit('b'), '');
});

t.test('PXS-B-2: a replica that has answered a prepare waits for a heartbeat', async (t) => {
  const r = basic();
  r.wait(30);
  r.hear(1, 'prepare 4');
  t.equal(r.submit('a'), '');
  t.equal(r.until(/prepare 6/), HEARTBEAT);
});

t.test('PXS-B-3: rests grow with each failure up to a bound, and a prepare does not shorten them', async (t) => {
  const heartbeatMs = 10;
  const restsAfter = (kind: string) => {
    const r = basic({ parameters: { heartbeatMs } });
    r.alive();
    r.submit('a');
    return [4, 7, 10, 13, 16].map((ballot) => {
      r.hear(1, `${kind} ${ballot}`);
      return r.until(/prepare/);
    });
  };
  const rests = restsAfter('reject');
  t.ok(rests.every((ms, i) => ms <= 4 * heartbeatMs * 2 ** (i + 1)));
  t.ok(Math.max(...rests) > 8 * heartbeatMs);
  t.same(
    restsAfter('prepare'),
    rests.map((ms) => Math.max(ms, heartbeatMs)),
  );
});

t.test('PXS-B-3: a replica that has begun nothing does not rest', async (t) => {
  const r = basic();
  r.hear(1, 'reject 5');
  t.equal(r.submit('a'), 'promise 6 to self; prepare 6');
});

t.test('PXS-B-4: a read needs a majority, and waits for the slot that the replica has accepted in', async (t) => {
  const r = basic();
  r.hear(1, 'accept 4 a1');
  t.equal(r.hear(1, 'read-query 4'), 'read-reply 4 height=1 to 1');
  t.equal(r.read(), 'read-query 3');
  t.equal(r.hear(2, 'read-reply 3'), '');
  t.equal(r.hear(1, 'accepted 4 a1'), 'decide a1; read 1');
});

// ---- Multi-Paxos: elections, leases, and what binds a new leader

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

t.test('CFT-E-1: after a promise a replica waits again, by its place after that proposer', async (t) => {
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

t.test('PXS-M-7: a leader resigns if it cannot fetch a block that a promise reports as decided', async (t) => {
  const r = leader('promise 3 decided=1');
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
