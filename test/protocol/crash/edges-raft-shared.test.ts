// Parts that crash-fault protocols share, each by itself at its edges: pre-vote, leadership transfer and read points.

import t from 'tap';
import { asEpoch, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { leaderless } from '../../../protocol/crash/election.ts';
import { beginHandOver, handOver, isWell, type Lead } from '../../../protocol/crash/leadership-transfer.ts';
import { countedMs } from '../../../protocol/crash/lease.ts';
import { READS_PENDING_MAX, type ReadContext } from '../../../protocol/crash/reads.ts';
import { type CrashState, newState } from '../../../protocol/crash/state.ts';
import type { SharedPeer } from '../../../protocol/engine/state.ts';
import { chainOf, statusWith } from '../../support/core/crash-solo.ts';
import { sha256 } from '../../support/core/epoch-world.ts';
import { epoch, small, T } from '../../support/core/solo.ts';

const LEASE = 400;
const plain = chainOf('multi-paxos', small);
const leased = chainOf('multi-paxos', { leaseMs: LEASE });
const HEARTBEAT = plain.initial.parameters.heartbeatMs;
const NOW = 10_000;

/** The state of node 2 of three, which has decided five blocks. */
function stateOf(genesis = plain): CrashState {
  const self = asReplicaId(2);
  const actions = { noteCertificate() {}, decideFetched() {}, install() {} };
  const s = newState({ genesis, self, sha256 }, null, asMillis(NOW), actions);
  while (s.chainState.height < 5)
    s.chainState.apply(s.chainState.build([], { bundles: [], time: asWallTime(0), proposer: self })!);
  return s;
}

/** The same with peers from node 0 on. They are well and hear no leader, but for these changes. */
function withPeers(...changes: Partial<SharedPeer>[]): CrashState {
  const s = stateOf();
  const well = {
    connected: true,
    heardAt: s.now,
    heard: 'status',
    status: statusWith({ height: s.chainState.height }),
    wallAheadMs: 0,
  };
  for (const [id, change] of changes.entries()) s.peers.set(asReplicaId(id), { ...well, ...change });
  return s;
}

const silentFor = (ms: number) => ({ heardAt: asMillis(NOW - ms) });
const inOtherEpoch = { status: statusWith({ epoch: asEpoch(1), height: asHeight(5) }) };

t.test('RAFT-E-4: a peer counts as leaderless if it is connected and said so in this epoch, within 2 T', async (t) => {
  t.same(leaderless(withPeers(silentFor(2 * T))), [2, 0]);
  for (const change of [
    silentFor(2 * T + 1),
    inOtherEpoch,
    { connected: false },
    { status: statusWith({ active: true }) },
  ])
    t.same(leaderless(withPeers(change)), [2]);
});

// ---- leadership transfer --------------------------------------------------------------------------------------------------

const willing: Lead = { mayLead: () => true, holdsAll: () => true, yieldTo() {} };

t.test('CFT-H-1: a peer is well if it is connected, in this epoch, heard within T and within a window', async (t) => {
  const at = (height: number) => ({ status: statusWith({ height: asHeight(height) }) });
  for (const change of [silentFor(T), at(3)]) t.ok(isWell(withPeers(change), asReplicaId(0)));
  for (const change of [silentFor(T + 1), at(2), inOtherEpoch, { connected: false }, { status: null }])
    t.notOk(isWell(withPeers(change), asReplicaId(0)));
});

t.test('CFT-H-1: the successor is the next replica that is well and may lead, and is chosen once', async (t) => {
  const successors = (s: CrashState, lead: Lead | null) => {
    beginHandOver(s, lead);
    beginHandOver(s, lead);
    return s.out.events.flatMap((event) => (event.type === 'handing-over' ? event.to : []));
  };
  t.same(successors(withPeers({}, {}), willing), [0]);
  t.same(successors(withPeers({ connected: false }, {}), willing), [1]);
  t.same(successors(withPeers({}, {}), { ...willing, mayLead: (replica) => replica !== 0 }), [1]);
  t.same(successors(withPeers(), willing), []);
  t.same(successors(withPeers({}, {}), null), []);
});

t.test('CFT-H-2: a transfer ends when the successor holds all, after T, or with the leadership', async (t) => {
  const after = (ms: number, { holdsAll = true, leads = true } = {}) => {
    const s = withPeers({});
    const told: number[] = [];
    beginHandOver(s, willing);
    s.now = asMillis(NOW + ms);
    s.mayPropose = false;
    handOver(s, leads ? { ...willing, holdsAll: () => holdsAll, yieldTo: (to) => told.push(to) } : null);
    return { told, isOver: s.handOver === null && s.mayPropose };
  };
  t.same(after(T), { told: [0], isOver: true });
  t.same(after(T, { holdsAll: false }), { told: [], isOver: false });
  t.same(after(T + 1), { told: [], isOver: true });
  t.same(after(T + 1, { holdsAll: false }), { told: [], isOver: true });
  t.same(after(0, { leads: false }), { told: [], isOver: true });
});

// ---- read points ----------------------------------------------------------------------------------------------------------

/** Ballots 5 and 8 belong to node 2, ballots 3 and 6 to node 0. */
const leading = (ballot = 5): ReadContext => ({
  leads: asView(ballot),
  follows: null,
  top: asHeight(3),
  held: asHeight(0),
  back: () => true,
  confirms: ({ size }) => size >= 2,
});
const following = (ballot = 3): ReadContext => ({ ...leading(), leads: null, follows: asView(ballot) });

/** The reads of node 2. Times, and so the numbers of questions, count from NOW. */
class Reader {
  readonly s: CrashState;
  reading: ReadContext;

  constructor(reading: ReadContext, genesis = plain) {
    this.s = stateOf(genesis);
    this.reading = reading;
  }

  read(id: number): this {
    this.s.reads.ask(this.s, id, this.reading);
    return this;
  }

  query(from: number, round: number, ballot = 5): this {
    const message = { kind: 'read-query', epoch, ballot: asView(ballot), round: NOW + round } as const;
    this.s.reads.onMessage(this.s, message, asReplicaId(from), this.reading);
    return this;
  }

  /** Node 0 replies. */
  reply(round: number, { ballot = 5, height = 0 } = {}): this {
    const message = {
      kind: 'read-reply',
      epoch,
      ballot: asView(ballot),
      round: NOW + round,
      height: asHeight(height),
    } as const;
    this.s.reads.onMessage(this.s, message, asReplicaId(0), this.reading);
    return this;
  }

  /** Ends a step at this time, as a core does. Returns the answers to users and the messages. */
  at(ms: number): string[] {
    const { s } = this;
    s.now = asMillis(NOW + ms);
    if (!s.reads.isIdle(s.parameters)) s.reads.tick(s, this.reading);
    return [
      ...s.out.reads.splice(0).map((read) => `read ${read.id}: ${'height' in read ? read.height : read.refused}`),
      ...s.out.send
        .splice(0)
        .map(({ to, message }) => `${to}: ${message.kind} ${'round' in message ? message.round - NOW : ''}`),
    ];
  }

  get dueAt(): number {
    return this.s.reads.dueAt(this.s.now) - NOW;
  }
}

t.test('CFT-RP-2: only a reply to this question in this ballot counts, and only for earlier reads', async (t) => {
  const reader = new Reader(leading());
  t.same(reader.reply(0).read(1).at(0), ['all: read-query 0']);
  t.same(reader.read(2).reply(-1).reply(0, { ballot: 2 }).at(1), []);
  t.same(reader.reply(0).at(2), ['read 1: 3', 'all: read-query 2']);
  t.same(reader.reply(2, { height: 4 }).at(3), ['read 2: 4'], 'a reply may raise the read point');
});

t.test('CFT-RP-2: a follower is answered after a question that the leader asked later', async (t) => {
  const reader = new Reader(leading());
  t.same(reader.query(0, 70, 2).at(0), [], 'not in a ballot that the leader has left');
  t.same(reader.query(0, 70).at(0), ['all: read-query 0']);
  t.same(reader.query(0, 70).query(1, 80).reply(0).at(1), ['0: read-reply 70', 'all: read-query 1']);
  t.same(reader.query(1, 81).reply(1).at(2), ['all: read-query 2'], 'a new question replaces the old one');
  t.same(reader.reply(2).at(3), ['1: read-reply 81']);
});

t.test('CFT-RP-2: a question that comes again in a new ballot is answered in that ballot', async (t) => {
  const reader = new Reader(leading());
  reader.query(1, 70).at(0);
  reader.reading = leading(8);
  reader.query(1, 70, 8).at(1);
  reader.reply(1, { ballot: 8 });
  reader.s.reads.tick(reader.s, reader.reading);
  t.match(reader.s.out.send, [{ to: 1, message: { kind: 'read-reply', ballot: 8 } }]);
});

t.test('CFT-RP-2: a former leader drops the questions of its followers', async (t) => {
  const reader = new Reader(leading());
  reader.query(1, 70).at(0);
  reader.reading = following(6);
  t.same(reader.at(1), []);
});

t.test('CFT-RP-2: a leader that needs no other replica answers at once', async (t) => {
  t.same(new Reader({ ...leading(), confirms: () => true }).read(1).at(0), ['read 1: 3']);
});

t.test('CFT-RP-2: a second question waits for the next millisecond, and only that needs a timer', async (t) => {
  const never = Number.POSITIVE_INFINITY;
  const reader = new Reader(leading());
  t.same([reader.read(1).at(0), reader.dueAt], [['all: read-query 0'], never]);
  t.same([reader.reply(0).at(0), reader.dueAt], [['read 1: 3'], never]);
  t.same([reader.read(2).at(0), reader.dueAt], [[], 1]);
  t.same(reader.at(1), ['all: read-query 1']);
  reader.reading = { ...following(), follows: null };
  t.same([reader.at(2), reader.dueAt], [[], never]);
});

t.test(
  'CFT-RP-1, CFT-RP-3: a follower waits until it has decided the read point, and asks again if the leader changes',
  async (t) => {
    const reader = new Reader(following());
    t.same(reader.read(1).at(0), ['0: read-query 0']);
    t.same(reader.reply(0, { ballot: 3, height: 6 }).at(1), []);
    reader.reading = following(6);
    t.same(reader.at(2), ['0: read-query 2']);
    t.same(reader.reply(2, { ballot: 6, height: 5 }).at(3), ['read 1: 5']);
  },
);

t.test('CFT-RP-3: a question is retransmitted at each heartbeat until it is answered', async (t) => {
  const reader = new Reader(following());
  const question = reader.read(1).at(0);
  t.same(
    [HEARTBEAT - 1, HEARTBEAT, HEARTBEAT + 1].map((ms) => reader.at(ms)),
    [[], question, []],
  );
  reader.at(4 * T);
  t.same(reader.at(5 * T), question, 'also without its read: the next read would wait behind it');
});

t.test('CFT-RP-4: a read is refused once, after 4 T, or at once if too many wait', async (t) => {
  const reader = new Reader({ ...following(), follows: null }).read(1);
  t.same(
    [4 * T - 1, 4 * T, 4 * T + 1].map((ms) => reader.at(ms)),
    [[], ['read 1: read-unconfirmed'], []],
  );
  for (let id = 0; id <= READS_PENDING_MAX; id++) reader.read(id);
  t.same(reader.at(5 * T), [`read ${READS_PENDING_MAX}: reads-full`]);
});

t.test('PXS-R-2: a lease is renewed at each heartbeat, and lasts from when it was asked for', async (t) => {
  const reader = new Reader(leading(), leased);
  t.same(reader.at(0), ['all: read-query 0']);
  t.same(reader.reply(0).at(HEARTBEAT - 1), []);
  t.same(reader.at(HEARTBEAT), [`all: read-query ${HEARTBEAT}`]);
  const end = countedMs(LEASE);
  reader.at(end - 2);
  t.same(
    reader
      .read(1)
      .query(1, 70)
      .at(end - 1),
    ['read 1: 3', '1: read-reply 70'],
  );
  t.same(reader.read(2).at(end), []);
});

t.test('PXS-R-2: a lease holds in its own ballot only, and only a leader with leaseMs asks for one', async (t) => {
  const reader = new Reader(leading(), leased);
  reader.at(0);
  reader.reply(0).at(1);
  reader.reading = leading(8);
  t.same(reader.at(2), ['all: read-query 2']);
  t.same(reader.read(1).at(3), []);
  t.same(new Reader(following(), leased).at(0), []);
  const without = new Reader(leading());
  without.read(1).at(0);
  t.same(without.reply(0).at(HEARTBEAT), ['read 1: 3']);
});
