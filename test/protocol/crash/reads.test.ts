// Read points in crash-fault mode: which replica answers and how, why no answer is stale, and the client APIs.
// Suite: long.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { CheckFailure } from '../../../lab/sim/checks/checks.ts';
import { Linearizability } from '../../../lab/sim/checks/linearizability.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { READS_PENDING_MAX } from '../../../protocol/base/bounds.ts';
import { mainMemberIds, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { type Parameters, parameterProblem } from '../../../protocol/chain/genesis.ts';
import { restoreCore } from '../../../protocol/cores.ts';
import { Lease, usableLeaseMs } from '../../../protocol/crash/lease.ts';
import type { ReadContext } from '../../../protocol/crash/reads.ts';
import type { CrashState } from '../../../protocol/crash/state.ts';
import { decodeEpoch, encodeEpoch, epochDocument, genesisEpoch } from '../../../protocol/epoch/document.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { batch } from '../../support/core/batches.ts';
import { CrashSolo, chainOf, connected, heard, plain, stateOf } from '../../support/core/crash-solo.ts';
import { multi, follower as paxosFollower, leader as paxosLeader } from '../../support/core/paxos-solo.ts';
import {
  bundleOf,
  candidate,
  holds,
  follower as raftFollower,
  leader as raftLeader,
  submit,
  viewOf,
} from '../../support/core/raft-solo.ts';
import { epoch, T } from '../../support/core/solo.ts';
import { PLANTED_LEASES } from '../../support/planted/reads.ts';
import { world } from '../../support/sockets/gateway-world.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const family = protocols.filter((protocol) => protocol !== 'pbft');

interface Options {
  readonly protocol?: Protocol;
  readonly n?: number;
  readonly leaseMs?: number;
}

/** Returns a cluster with a leader, if the protocol has one. */
function begin({ protocol = 'multi-paxos', n = 3, leaseMs = 0 }: Options = {}) {
  const cluster = new Cluster({ n, protocol, parameters: { checkpointInterval: 16, leaseMs } });
  const client = new SimClient(cluster.genesis, 'alice');
  cluster.run(3 * T);
  return { cluster, client, mains: mainMemberIds(cluster.genesis.initial).map(Number) };
}

function orders(cluster: Cluster, client: SimClient, ids: readonly number[], ms = 4 * T): boolean {
  const bundle = client.bundle([Buffer.from(`at ${cluster.now}`)]);
  for (const id of ids) cluster.submit(id, bundle);
  return cluster.until(() => ids.some((id) => cluster.has(id, bundle)), ms);
}

function read(cluster: Cluster, at: number): void {
  cluster.nodes[at]!.input({ type: 'read', id: cluster.checks.history.begin() });
}

const answered = (cluster: Cluster) => cluster.checks.history.answered;

/** Records the messages about reads from now on. */
function listen(cluster: Cluster, drops: (from: number, to: number, message: ReplicaMessage) => boolean = () => false) {
  const heard: { readonly from: number; readonly to: number; readonly kind: string }[] = [];
  cluster.tamper = (from, to, message) => {
    if (drops(from, to, message)) return null;
    if (message.kind === 'read-query' || message.kind === 'read-reply') heard.push({ from, to, kind: message.kind });
    return message;
  };
  return heard;
}

const query = (from: number, term: number, asked = from) =>
  heard(from, { kind: 'read-query', epoch, ballot: viewOf(asked, term), round: 1 });
const readPoints = ({ outs }: CrashSolo) => outs.flatMap(({ reads }) => reads);
const replyTo = (solo: CrashSolo) =>
  heard(0, { ...solo.sent('read-query').at(-1)!, kind: 'read-reply', height: asHeight(0) });

const LEASE = 400;
const leased = chainOf('multi-paxos', { leaseMs: LEASE });
const HEARTBEAT = plain.initial.parameters.heartbeatMs;
const NOW = 10_000;

/** Ballots 5 and 8 belong to node 2, ballots 3 and 6 to node 0. */
const leading = (ballot = 5): ReadContext => ({
  leads: asView(ballot),
  follows: null,
  top: asHeight(3),
  held: asHeight(0),
  tryConfirmLeader: () => true,
  isReadQuorum: ({ size }) => size >= 2,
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
    this.s.reads.enqueue(this.s, id, this.reading);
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

t.test(
  'CFT-RP-1 CFT-RP-2 CFT-RP-3 PXS-B-4 FST-R-1: every replica that keeps a log has read points, and each covers what was decided before',
  async (t) => {
    for (const protocol of family)
      for (const n of [3, 5]) {
        const { cluster, client, mains } = begin({ protocol, n });
        for (let i = 0; i < 6; i++) {
          t.ok(orders(cluster, client, mains), `${protocol} of ${n}`);
          // Once one replica has decided the block, every replica's answer covers it.
          for (const id of mains) read(cluster, id);
          const before = answered(cluster);
          t.ok(
            cluster.until(() => answered(cluster) === before + mains.length, T),
            'all answered',
          );
        }
      }
  },
);

t.test('CFT-RP-2: concurrent reads share one request', async (t) => {
  const { cluster, client, mains } = begin({ protocol: 'raft' });
  t.ok(orders(cluster, client, mains));
  const leader = cluster.primary;
  const heard = listen(cluster);
  for (let i = 0; i < 100; i++) read(cluster, leader);
  t.ok(cluster.until(() => answered(cluster) === 100, T));
  t.same(
    heard.map(({ kind }) => kind),
    ['read-query', 'read-query', 'read-reply', 'read-reply'],
  );
});

t.test('CFT-RP-2: a question that came over an old connection is not answered over a new one', async (t) => {
  const solo = raftLeader();
  solo.take(query(0, 2, 2), query(1, 2, 2));
  solo.take(connected(1));
  t.same(solo.take(replyTo(solo)), ['0: read-reply']);
});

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
  t.same(new Reader({ ...leading(), isReadQuorum: () => true }).read(1).at(0), ['read 1: 3']);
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
  'CFT-RP-2, PXS-R-1: a leader answers a read after a majority, at the highest slot that it has proposed in',
  async (t) => {
    const r = paxosLeader();
    r.submit('a');
    t.equal(r.read(), 'read-query 3');
    t.equal(r.hear(1, 'read-reply 3'), '');
    t.equal(r.hear(1, 'accepted 3 a1'), 'decide a1; read 1');
  },
);

t.test('CFT-RP-1: an isolated leader answers no read, and its refusals have a code', async (t) => {
  for (const protocol of ['raft', 'multi-paxos', 'cheap-paxos', 'fast-paxos', 'basic-paxos'] as const) {
    const { cluster, client, mains } = begin({ protocol, n: 5 });
    t.ok(orders(cluster, client, mains));
    const leader = cluster.primary;
    const rest = [0, 1, 2, 3, 4].filter((id) => id !== leader);
    cluster.partition = [[leader], rest];
    const others = mains.filter((id) => id !== leader);
    const core = cluster.nodes[leader]!.core!;
    const refused: string[] = [];
    const step = core.step.bind(core);
    core.step = (inputs, now) => {
      const ready = step(inputs, now);
      for (const each of ready.reads) refused.push('refused' in each ? each.refused : 'answered');
      return ready;
    };
    const before = answered(cluster);
    for (let i = 0; i < 40; i++) {
      read(cluster, leader);
      cluster.run(50);
    }
    t.ok(orders(cluster, client, others, 8 * T), `${protocol}: the others go on`);
    for (let i = 0; i < 40; i++) {
      read(cluster, leader);
      cluster.run(50);
    }
    cluster.run(5 * T);
    t.equal(answered(cluster), before, 'nothing is answered');
    t.equal(refused.length, 80, 'CFT-RP-4: every read has its answer in its time');
    t.same([...new Set(refused)], ['read-unconfirmed']);
    cluster.partition = null;
    t.ok(orders(cluster, client, mains, 8 * T));
    read(cluster, leader);
    t.ok(
      cluster.until(() => answered(cluster) === before + 1, 4 * T),
      'and answers again',
    );
  }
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

t.test('CFT-RP-3: a follower asks only a leader that it hears, and backs no leader of an earlier term', async (t) => {
  t.same(raftFollower().take({ type: 'read', id: 7 }), ['0: read-query']);
  t.same(candidate().take({ type: 'read', id: 7 }), []);
  t.same(raftFollower().take(query(0, 1)), ['0: read-reply']);
  t.same(candidate().take(query(0, 1)), []);
  t.same(raftLeader().take(query(0, 2)), [], 'a leader backs no other');
});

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

t.test('CFT-RP-3: a follower asks only a leader that it hears, and confirms none below its promise', async (t) => {
  const r = paxosFollower();
  t.equal(r.hear(0, 'read-query 3'), '');
  t.equal(r.read(), 'read-query 4 to 1');
  t.equal(multi({ self: 2 }).read(), '');
});

t.test('CFT-RP-4: pending reads are bounded; without read points, reads are refused at once', async (t) => {
  const results = (cluster: Cluster, at: number, count: number): string[] => {
    const { core, clock } = cluster.nodes[at]!;
    const reads = Array.from({ length: count }, (_, id) => ({ type: 'read', id }) as const);
    return core!.step(reads, clock.now()).reads.map((each) => ('refused' in each ? each.refused : 'answered'));
  };
  const { cluster } = begin({ protocol: 'raft' });
  const follower = (cluster.primary + 1) % 3;
  t.same(results(cluster, follower, READS_PENDING_MAX + 2), ['reads-full', 'reads-full']);
  const cheap = begin({ protocol: 'cheap-paxos' });
  t.same(results(cheap.cluster, 2, 1), ['reads-unsupported'], 'an auxiliary decides nothing');
});

t.test('CFT-RP-4: an auxiliary takes no bundles and has no part in reads', async (t) => {
  const solo = new CrashSolo(chainOf('cheap-paxos'));
  const forward = heard(0, batch([bundleOf(solo)]));
  t.same(solo.take(submit(solo), forward, query(0, 1), { type: 'read', id: 7 }), []);
  t.equal(solo.core.explain().mempool.bundles, 0);
  t.same(readPoints(solo), [{ id: 7, refused: 'reads-unsupported' }]);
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

t.test('reads that wait are in a keyframe', async (t) => {
  const { cluster } = begin({ protocol: 'raft' });
  const { core, clock, epoch } = cluster.nodes[(cluster.primary + 1) % 3]!;
  core!.step([{ type: 'read', id: 7 }], clock.now());
  const keyframe = core!.encodeKeyframe();
  const options = { genesis: cluster.genesis, epoch: epoch.epoch, document: epoch, self: core!.explain().self };
  const restored = restoreCore({ ...options, crypto: native }, keyframe);
  if ('refused' in restored) return t.fail(restored.problem);
  t.same(restored.encodeKeyframe(), keyframe);
  const late = asMillis(clock.now() + 5 * T);
  t.same(restored.step([], late), core!.step([], late), 'and goes on as the other does');
});

t.test('RAFT-R-1: a new leader answers when an entry of its own term is decided', async (t) => {
  const { cluster, client, mains } = begin({ protocol: 'raft' });
  t.ok(orders(cluster, client, mains));
  const old = cluster.primary;
  cluster.crash(old);
  let appends = true;
  // Heads and votes pass, so a new leader is elected and confirmed. Its appends are not confirmed.
  listen(cluster, (_, __, { kind }) => kind === 'appended' && appends);
  t.ok(
    cluster.until(
      () => cluster.primary !== old && cluster.nodes[cluster.primary]!.core!.explain().phase !== 'view-change',
      8 * T,
    ),
  );
  const { height } = cluster.nodes[cluster.primary]!.core!.explain();
  const before = answered(cluster);
  read(cluster, cluster.primary);
  cluster.run(T / 2);
  t.equal(answered(cluster), before, 'its own first entry is not decided');
  appends = false;
  t.ok(cluster.until(() => answered(cluster) > before, 4 * T));
  t.ok(cluster.nodes[cluster.primary]!.core!.explain().height > height);
});

t.test('RAFT-R-1: a read at a leader waits for the first entry of its term, and for a majority', async (t) => {
  const solo = raftLeader(1);
  t.same(solo.take({ type: 'read', id: 7 }), ['all: read-query']);
  solo.take(replyTo(solo));
  t.same(readPoints(solo), []);
  solo.wait(1);
  solo.take(holds(0, 2, 2), { type: 'read', id: 8 });
  t.same(readPoints(solo), [{ id: 7, height: 2 }]);
});

t.test('PXS-R-1: the read point of the leader covers blocks that a follower decided first', async (t) => {
  const { cluster, client, mains } = begin();
  t.ok(orders(cluster, client, mains));
  const leader = cluster.primary;
  const head = cluster.height(leader);
  let deaf = true;
  listen(
    cluster,
    (_, to, { kind }) => deaf && to === leader && (kind === 'accepted' || kind === 'blocks' || kind === 'block-data'),
  );
  t.ok(orders(cluster, client, mains));
  t.equal(cluster.height(leader), head, 'the leader does not know');
  t.ok(cluster.chain.size > head, 'and the others do');
  const before = answered(cluster);
  read(cluster, leader);
  cluster.run(60);
  t.equal(answered(cluster), before, 'it waits');
  deaf = false;
  t.ok(cluster.until(() => answered(cluster) > before, 4 * T));
});

t.test('CHP-8: the working set is enough, and no auxiliary is asked', async (t) => {
  for (const n of [3, 5]) {
    const { cluster, client, mains } = begin({ protocol: 'cheap-paxos', n });
    t.ok(orders(cluster, client, mains));
    // One main fails: the others are fewer than a majority.
    const leader = cluster.primary;
    const failed = mains.find((id) => id !== leader)!;
    cluster.crash(failed);
    t.ok(
      orders(
        cluster,
        client,
        mains.filter((id) => id !== failed),
        12 * T,
      ),
    );
    cluster.run(2 * T);
    const heard = listen(cluster);
    const before = answered(cluster);
    for (const id of mains) if (id !== failed) read(cluster, id);
    t.ok(cluster.until(() => answered(cluster) === before + mains.length - 1, T));
    t.same(
      heard.filter(({ to }) => !mains.includes(to)),
      [],
    );
  }
});

// ---- leases ---------------------------------------------------------------------------------------------------------

const leaseMs = 400;

t.test('PXS-R-2: with a lease the leader answers by itself, until it ends', async (t) => {
  const { cluster, client, mains } = begin({ leaseMs });
  t.ok(orders(cluster, client, mains));
  const leader = cluster.primary;
  // Each heartbeat's lease renewal is answered before the reads arrive.
  let asks = 0;
  cluster.tamper = (_, __, message) => {
    if (message.kind === 'read-query') asks += 1;
    return message;
  };
  t.ok(cluster.until(() => asks >= 2, T));
  cluster.run(30);
  asks = 0;
  const before = answered(cluster);
  for (let i = 1; i <= 20; i++) {
    read(cluster, leader);
    cluster.run(1);
    t.equal(answered(cluster), before + i, 'at once');
  }
  t.equal(asks, 0, 'and nobody was asked');
  cluster.partition = [[leader], [0, 1, 2].filter((id) => id !== leader)];
  read(cluster, leader);
  cluster.run(2);
  t.equal(answered(cluster), before + 21, 'also where nobody hears it');
  cluster.run(leaseMs);
  read(cluster, leader);
  cluster.run(5 * T);
  t.equal(answered(cluster), before + 21, 'as long as it lasts');
});

t.test('PXS-R-2 PXS-R-3: what an acceptor keeps of a lease', async (t) => {
  const one = asReplicaId(1);
  const two = asReplicaId(2);
  const at = (ms: number) => asMillis(1_000 + ms);
  const lease = new Lease(at(0), leaseMs);
  t.ok(lease.forbidsPromiseTo(one, at(leaseMs - 1)), 'after a start it may have granted one to anybody');
  t.notOk(lease.tryGrant(one, at(0), leaseMs), 'and grants none to another meanwhile');
  t.notOk(lease.forbidsPromiseTo(one, at(leaseMs)));
  t.ok(lease.tryGrant(one, at(500), leaseMs));
  t.notOk(lease.forbidsPromiseTo(one, at(501)), 'its holder may have a higher ballot');
  t.ok(lease.forbidsPromiseTo(two, at(500 + leaseMs - 1)));
  t.notOk(lease.tryGrant(two, at(600), leaseMs), 'one holder at a time');
  t.ok(lease.tryGrant(two, at(500 + leaseMs), leaseMs));
  t.notOk(new Lease(at(0), 0).forbidsPromiseTo(one, at(0)), 'without leases nothing is waited for');
  t.equal(usableLeaseMs(0), 0);
  t.ok(usableLeaseMs(leaseMs) * 10 < leaseMs * 9, 'its holder counts on nine tenths, less what clocks round off');
});

t.test('PXS-R-2: a lease is renewed at each heartbeat, and lasts from when it was asked for', async (t) => {
  const reader = new Reader(leading(), leased);
  t.same(reader.at(0), ['all: read-query 0']);
  t.same(reader.reply(0).at(HEARTBEAT - 1), []);
  t.same(reader.at(HEARTBEAT), [`all: read-query ${HEARTBEAT}`]);
  const end = usableLeaseMs(LEASE);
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

t.test('PXS-R-2, PXS-R-3: during a lease an acceptor answers no other proposer and starts no election', async (t) => {
  const r = multi({ parameters: { leaseMs: T } });
  t.equal(r.hear(1, 'read-query 4', 'prepare 4'), '', 'it has just started');
  r.wait(T);
  t.equal(r.hear(1, 'read-query 4'), 'read-reply 4 height=0 to 1');
  t.equal(r.hear(2, 'read-query 5', 'prepare 5'), '');
  t.equal(r.hear(1, 'prepare 4'), 'promise 4 to 1');
  r.wait(T);
  r.hear(1, 'read-query 4');
  r.alive();
  t.equal(r.until(/prepare 6/), T);
});

/**
 * Reads from an isolated leader while the other two continue. The third replica waits to lead, and the acceptor that
 * granted the lease may restart.
 */
function orphanedLease(restarts: boolean): { readonly answered: number; readonly handedOverMs: number } {
  const { cluster, client, mains } = begin({ leaseMs });
  if (!orders(cluster, client, mains)) throw new Error('nothing is ordered');
  const leader = cluster.primary;
  const acceptor = (leader + 1) % 3;
  const third = (leader + 2) % 3;
  listen(cluster, (from, to) => (from === leader && to === third) || (from === third && to === leader));
  cluster.run(2 * T);
  cluster.partition = [[leader], [acceptor, third]];
  if (restarts) {
    cluster.crash(acceptor);
    cluster.boot(acceptor);
  }
  const since = cluster.now;
  const before = answered(cluster);
  const bundle = client.bundle([Buffer.from('after')]);
  let handedOverMs = 0;
  for (let ms = 0; ms < 4 * T; ms += 5) {
    cluster.submit(third, bundle);
    read(cluster, leader);
    cluster.run(5);
    if (handedOverMs === 0 && cluster.has(third, bundle)) handedOverMs = cluster.now - since;
  }
  return { answered: answered(cluster) - before, handedOverMs };
}

t.test('PXS-R-3: a restarted acceptor promises nothing until any lease it may have granted has expired', async (t) => {
  for (const restarts of [true, false]) {
    const { answered, handedOverMs } = orphanedLease(restarts);
    t.ok(answered > 0, `${answered} reads are answered while the lease lasts`);
    t.ok(handedOverMs >= usableLeaseMs(leaseMs) - 100 && handedOverMs > 0, `another leads after ${handedOverMs} ms`);
  }
});

t.test('planted bugs in leases are caught', async (t) => {
  for (const [name, plant] of Object.entries(PLANTED_LEASES)) {
    const takeOut = plant();
    try {
      t.throws(() => orphanedLease(true), CheckFailure, name);
      orphanedLease(true);
    } catch (error) {
      t.equal((error as CheckFailure).check, 'reads-linearizable', name);
    } finally {
      takeOut();
    }
  }
});

t.test('WIRE-32: only Multi-Paxos has a lease parameter, and it is off by default', async (t) => {
  const { genesis } = settingOf(3, {}, { realSignatures: false, protocol: 'multi-paxos' });
  const { parameters } = genesis.initial;
  t.equal(parameters.leaseMs, 0);
  const problem = (more: Partial<Parameters>, protocol: Protocol = 'multi-paxos') =>
    parameterProblem({ ...parameters, ...more }, protocol)?.field ?? null;
  for (const ok of [0, 200, 500]) t.equal(problem({ leaseMs: ok }), null);
  for (const bad of [1, 199, 501, -1, 1.5]) t.equal(problem({ leaseMs: bad }), 'leaseMs');
  for (const protocol of protocols.filter((each) => each !== 'multi-paxos')) {
    t.equal(problem({ leaseMs: 400 }, protocol), 'leaseMs', protocol);
    t.equal(problem({}, protocol), null);
  }
  const first = genesisEpoch(native.sha256, genesis);
  const { hash: _, ...fields } = { ...first, epoch: asEpoch(1), start: { ...first.start, height: asHeight(3) } };
  for (const more of [{}, { leaseMs: 400 }, { retainBlocksMin: 5 }, { leaseMs: 400, clientMempoolPercent: 60 }]) {
    const document = epochDocument(native.sha256, { ...fields, parameters: { ...parameters, ...more } });
    t.same(decodeEpoch(native.sha256, encodeEpoch(document)), document);
  }
});

// ---- the check and the client APIs ----------------------------------------------------------------------------------

t.test('the checks of what clients see', async (t) => {
  let head = 0;
  const history = new Linearizability(() => head);
  const failsWith = (check: string, run: () => void) => {
    try {
      run();
      t.fail(`${check} does not notice`);
    } catch (error) {
      t.equal((error as CheckFailure).check, check);
    }
  };
  head = 3;
  const a = history.begin();
  const b = history.begin();
  const c = history.begin();
  const d = history.begin();
  history.answers(0, [{ id: a, height: asHeight(3) }], 3);
  history.answers(0, [{ id: d, refused: 'read-unconfirmed' }], 3);
  t.equal(history.answered, 1);
  failsWith('reads-linearizable', () => history.answers(0, [{ id: b, height: asHeight(2) }], 3));
  failsWith('reads-linearizable', () => history.answers(0, [{ id: c, height: asHeight(4) }], 3));
  failsWith('reads-linearizable', () => history.answers(0, [{ id: a, height: asHeight(3) }], 3));
  history.submitted('x');
  history.acknowledged('x', 2);
  history.submitted('y');
  history.submitted('x');
  failsWith('writes-linearizable', () => history.acknowledged('y', 2));
  history.acknowledged('y', 3);
});

t.test('HTTP: a read point, or why there is none', async (t) => {
  const { replica, url } = await world(t);
  const ask = async () => {
    const response = await fetch(`${url}/v1/read-point`);
    const body = (await response.json()) as { height?: number; error?: { code: string } };
    return [response.status, body.height ?? body.error?.code, response.headers.get('retry-after')];
  };
  t.same(await ask(), [501, 'reads-unsupported', null]);
  replica.point = { height: asHeight(12) };
  t.same(await ask(), [200, 12, null]);
  for (const refused of ['reads-full', 'read-unconfirmed'] as const) {
    replica.point = { refused };
    t.same(await ask(), [503, refused, '1']);
  }
});
