// Acceptor, proposer and learner at their edges: alone, and inside Basic Paxos and Multi-Paxos. paxos-solo.ts explains the notation.

import t from 'tap';
import type { Accepted, PaxosPledge, PaxosPromise, ReplicaMessage } from '../protocol/messages.ts';
import { Outbox } from '../protocol/outbox.ts';
import { Acceptor } from '../protocol/paxos/acceptor.ts';
import { decodeHardState, encodeHardState } from '../protocol/paxos/hard-state.ts';
import { Learner } from '../protocol/paxos/learner.ts';
import { Proposer } from '../protocol/paxos/proposer.ts';
import { asHeight, asReplicaId, asView } from '../protocol/types.ts';
import { ACCEPTED_SLOTS_MAX } from '../protocol/wire/paxos-payloads.ts';
import { HEARTBEAT, PaxosSolo, RETRANSMIT, signedBy } from './paxos-solo.ts';
import { altered, epoch, other, T } from './solo.ts';

const [one, two] = [asHeight(1), asHeight(2)];
const four = asView(4);
const peer = asReplicaId(1);

function acceptorOf() {
  const out = new Outbox<ReplicaMessage, PaxosPledge>();
  const values = new PaxosSolo('multi-paxos');
  const host = { epoch, self: asReplicaId(0), ledger: { height: asHeight(0) }, out };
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
      signedBy<Accepted>(0, { kind: 'accepted', epoch, ballot: four, places: [{ slot, hash: other(1) }] }),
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
