// The acceptor of Paxos: promises, acceptances, and what a restart keeps.
// test/support/core/paxos-solo.ts explains the notation.

import t from 'tap';
import { simulate } from '../../../lab/sim/run.ts';
import { asEpoch, asHeight, asReplicaId, asView, type ReplicaId } from '../../../protocol/base/types.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import { decodeHardState, encodeHardState } from '../../../protocol/paxos/hard-state.ts';
import type { AcceptedMessage, PaxosPledge } from '../../../protocol/wire/replica-messages.ts';
import { valueIn } from '../../support/core/paxos-kit.ts';
import {
  bareAcceptor,
  follower,
  four,
  HEARTBEAT,
  one,
  PaxosSolo,
  peer,
  RETRANSMIT,
  signedBy,
  two,
} from '../../support/core/paxos-solo.ts';
import { altered, epoch, other, T } from '../../support/core/solo.ts';

t.setTimeout(0);

function acceptorOf(height = 0) {
  const records: LogRecord[] = [];
  const pledges: { readonly pledge: PaxosPledge; readonly to: ReplicaId | undefined }[] = [];
  const host = {
    epoch,
    self: asReplicaId(0),
    chainState: { height: asHeight(height) },
    out: {
      records,
      resend: { push: () => 0 },
      pledge: (pledge: PaxosPledge, { to }: { to?: ReplicaId } = {}) => void pledges.push({ pledge, to }),
    },
  };
  return { acceptor: new Acceptor(), host, records, pledges };
}

t.test('PXS-A-1: a promise tells the highest-numbered proposal of each open slot, and is kept', async (t) => {
  const { acceptor, host, pledges, records } = acceptorOf(4);
  const old = valueIn(5);
  const other = valueIn(5, 2);
  t.equal(acceptor.accept(host, asView(2), old), 'accepted');
  t.equal(acceptor.accept(host, asView(5), other), 'accepted', 'a higher number takes its place');
  t.ok(acceptor.prepare(host, asView(7), asReplicaId(1)));
  const { pledge, to } = pledges.at(-1)!;
  t.same(pledge, {
    kind: 'promise',
    epoch,
    ballot: 7,
    decided: 4,
    accepted: [{ slot: 5, ballot: 5, hash: other.hash }],
    working: null,
  });
  t.equal(to, 1, 'to its proposer alone');
  t.equal(pledges.at(-2)?.pledge.kind, 'accepted', 'what was accepted before is said before');
  const hard = records.findLast((record) => record.type === 'hard-state');
  t.equal(decodeHardState(hard!.type === 'hard-state' ? hard!.bytes : new Uint8Array(0))?.promised, 7, 'PXS-A-3');
  t.notOk(acceptor.prepare(host, asView(6), asReplicaId(0)), 'a lower one is passed');
  t.ok(acceptor.prepare(host, asView(7), asReplicaId(1)), 'the same again is answered again');
  t.equal(decodeHardState(new Uint8Array(9)), undefined, "another protocol's");
});

t.test('PXS-A-2: nothing below a promise is accepted, and one value in a ballot', async (t) => {
  const { acceptor, host, records } = acceptorOf();
  acceptor.prepare(host, asView(4), asReplicaId(1));
  t.equal(acceptor.accept(host, asView(3), valueIn(1)), 'passed');
  t.equal(acceptor.accept(host, asView(4), valueIn(1)), 'accepted');
  t.equal(acceptor.accept(host, asView(4), valueIn(1)), 'again');
  t.throws(() => acceptor.accept(host, asView(4), valueIn(1, 2)));
  t.equal(acceptor.accept(host, asView(6), valueIn(2)), 'accepted', 'a promise is not needed first');
  t.equal(acceptor.promised, 6, 'and is made with it');
  t.same(
    records.filter(({ type }) => type === 'accepted').map((record) => 'view' in record && record.view),
    [4, 6],
  );
  const again = new Acceptor();
  again.restore(host, { epoch: asEpoch(0), promised: asView(6), working: null }, asView(8), [
    { height: asHeight(2), ballot: asView(6), value: valueIn(2) },
  ]);
  t.equal(again.promised, 8, 'the guard remembers what the log has lost');
  t.equal(records.at(-1)?.type, 'hard-state', 'which the log learns again');
  t.equal(again.accept(host, asView(7), valueIn(3)), 'passed');
});

t.test('PXS-A-3: a value, a promise and a working set are each written once', async (t) => {
  const { acceptor, host, out, value } = bareAcceptor();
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
    acceptor.recordWorkingSet(host, { ballot: four, cutoff: one, members: [peer] }, peer);
    t.equal(written(), expected);
  }
});

t.test('PXS-A-3: a hard state of another version, or with a working set without members, is not read', async (t) => {
  const state = { epoch, promised: four, working: { ballot: four, cutoff: one, members: [peer] } };
  const bytes = encodeHardState(state);
  t.same(decodeHardState(bytes), state);
  t.equal(decodeHardState(bytes.subarray(0, -1)), undefined);
  t.equal(decodeHardState(Uint8Array.of(0x22, ...bytes.subarray(1))), undefined);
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
      t.equal(
        proposer.wanted(2, 'promise 3'),
        protocol === 'multi-paxos' ? 'promise 3' : '',
        'a leader keeps late ones',
      );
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
    t.equal(r.until(/prepare 3/), protocol === 'basic-paxos' ? (3 * HEARTBEAT) / 4 : RETRANSMIT);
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

t.test('PXS-A-4: an acceptance from before a restart is sent when it is requested again', async (t) => {
  const { acceptor, host, pledges } = acceptorOf();
  const accepted = [1, 2, 3].map((slot) => ({ height: asHeight(slot), ballot: asView(4), value: valueIn(slot) }));
  acceptor.restore(host, { epoch: asEpoch(0), promised: asView(4), working: null }, asView(4), accepted);
  acceptor.discardUpTo(asHeight(1));
  const said = () => {
    acceptor.flush(host);
    return pledges
      .splice(0)
      .map(({ pledge }) => ('positions' in pledge ? pledge.positions.map(({ slot }) => slot) : []));
  };
  t.same(said(), [], 'unasked it says nothing');
  t.equal(acceptor.accept(host, asView(4), valueIn(2)), 'again');
  t.same(said(), [[2]], 'for it may never have left');
  t.equal(acceptor.accept(host, asView(4), valueIn(2)), 'again');
  t.same(said(), [], 'once: from then on it is there to be repeated');
  t.equal(acceptor.accept(host, asView(5), valueIn(3)), 'accepted');
  t.equal(acceptor.accept(host, asView(5), valueIn(3)), 'again');
  t.same(said(), [[3]]);
  // The only other healthy replica stored an acceptance and crashed.
  // Its leader waits for it and has no reason to step down.
  t.equal(
    simulate({ seed: 908, protocol: 'multi-paxos', n: null, ms: 10_000, realSignatures: null, coreOnly: true }).failure,
    null,
  );
});

t.test('PXS-A-4: after a restart an acceptor keeps nothing of a slot that gets decided', async (t) => {
  const { acceptor, host, value } = bareAcceptor();
  acceptor.restore(
    host,
    null,
    four,
    [one, two].map((height) => ({ height, ballot: four, value: value(height) })),
  );
  acceptor.discardUpTo(one);
  t.equal(acceptor.openSlotCount, 1);
  t.same([...acceptor.dump().unsentSlots], [2]);
});

t.test(
  'PXS-A-5, GEN-3: an acceptance is sent with its own ballot, even if that ballot ends in the same step',
  async (t) => {
    const four = asView(4);
    const five = asView(5);
    const cutoff = asHeight(0);
    const endings: readonly ((with_: ReturnType<typeof acceptorOf>) => unknown)[] = [
      ({ acceptor, host }) => acceptor.accept(host, five, valueIn(2)),
      ({ acceptor, host }) => acceptor.prepare(host, five, asReplicaId(1)),
      ({ acceptor, host }) => acceptor.recordWorkingSet(host, { ballot: five, cutoff, members: [] }, asReplicaId(1)),
    ];
    for (const [number, end] of endings.entries()) {
      const made = acceptorOf();
      const { acceptor, host, pledges } = made;
      acceptor.accept(host, four, valueIn(1));
      end(made);
      acceptor.accept(host, five, valueIn(3));
      acceptor.flush(host);
      const said = pledges.map(({ pledge }) => [
        pledge.kind,
        'ballot' in pledge ? pledge.ballot : null,
        'positions' in pledge ? pledge.positions.map(({ slot }) => slot) : [],
      ]);
      const ended = [[], [['promise', 5, []]], [['configured', 5, []]]][number]!;
      t.same(said, [['accepted', 4, [1]], ...ended, ['accepted', 5, number === 0 ? [2, 3] : [3]]]);
    }
  },
);

t.test('PBFT-HB-2: an acceptor retransmits for open slots only', async (t) => {
  const { acceptor, host, out } = bareAcceptor();
  for (const slot of [1, 2, 3].map(asHeight))
    acceptor.keepForRetransmission(
      signedBy<AcceptedMessage>(0, { kind: 'accepted', epoch, ballot: four, positions: [{ slot, hash: other(1) }] }),
      one,
    );
  acceptor.retransmitAcceptances(host, 'all');
  t.equal(out.resend.splice(0).length, 2);
  acceptor.discardUpTo(two);
  acceptor.retransmitAcceptances(host, 'all');
  t.equal(out.resend.length, 1);
});

t.test('CHP-6: an acceptor neither keeps nor reports an acceptance up to the cutoff', async (t) => {
  const { acceptor, host, out, slotsSaid, value } = bareAcceptor();
  for (const slot of [2, 3]) acceptor.accept(host, four, value(slot));
  out.records.length = 0;
  acceptor.deleteAcceptedUpTo(host, one);
  acceptor.deleteAcceptedUpTo(host, two);
  acceptor.flush(host);
  t.same(out.records, [{ type: 'forget-accepted', height: 2 }]);
  t.same(slotsSaid(), [[3]]);
  t.equal(acceptor.openSlotCount, 1);
});

t.test('GEN-1: an acceptor stops if its caller gives it two values of one classic proposal', async (t) => {
  const { acceptor, host, value } = bareAcceptor();
  acceptor.accept(host, four, value(1));
  t.throws(() => acceptor.accept(host, four, altered(value(1), { proposer: asReplicaId(2) })));
});

t.test('PBFT-B-2: an acceptor takes values up to four windows ahead', async (t) => {
  t.equal(follower().hear(1, 'accept 4 a16', 'accept 4 b17'), 'accepted 4 a16');
});
