// After wrong clocks are corrected, the chain must not stop for the length of the error (BLK-4, BLK-9). These tests use
// whole clusters in virtual time, and e2e/clocks.test.ts uses processes.
// Suite: long, background.

import t from 'tap';
import type { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asMillis, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import {
  blockClock,
  blockTimeSkewMs,
  type Clocks,
  clockOffset,
  explainClock,
} from '../../../protocol/engine/wall-clock.ts';
import { asVerified } from '../../../protocol/wire/replica-messages.ts';
import { begin, between, boundsOf, clientOf, everywhere, orders, text } from '../../support/core/cluster-world.ts';
import { genesis, quorums } from '../../support/core/engine-kit.ts';
import { parameters } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const HOUR_MS = 3_600_000;

/** Sets the clock offset of these replicas, or of all. */
function setClocks(cluster: Cluster, offsetMs: number, ids: readonly number[] = cluster.nodes.map(({ id }) => id)) {
  for (const id of ids) cluster.nodes[id]!.clock.offsetMs = offsetMs;
}

function restart(cluster: Cluster, id: number): void {
  cluster.crash(id);
  cluster.boot(id);
}

/** Restarts the replicas one by one, as in an upgrade. */
function rollingRestart(cluster: Cluster): void {
  for (const id of cluster.live()) {
    restart(cluster, id);
    cluster.run(2 * boundsOf(cluster).T);
  }
}

/**
 * True if one more transaction is ordered within a few view changes,
 * by all replicas or by the first three (auxiliaries keep no log).
 */
function goesOn(cluster: Cluster, client: SimClient): boolean {
  const { T, VC } = boundsOf(cluster);
  const ids = cluster.live().filter((id) => id < 3 || cluster.genesis.initial.protocol !== 'cheap-paxos');
  return orders(cluster, client, { at: 1, ids, ms: 2 * T + VC(1) });
}

/** Returns the time of the last block minus the current time. */
const chainAheadMs = (cluster: Cluster): number => cluster.delivered[1]!.at(-1)!.block.header.time - cluster.now;

const all: readonly Protocol[] = ['pbft', 'raft', 'multi-paxos', 'basic-paxos', 'fast-paxos', 'cheap-paxos'];

/** The wall clocks of a replica and its peers show these times. The drift is 100. */
const tightClocksOf = (own: number, peers: readonly (number | null)[], connected = true): Clocks => ({
  now: asMillis(0),
  wallAheadMs: own,
  peers: new Map(peers.map((wallAheadMs, id) => [asReplicaId(id), { connected, wallAheadMs }])),
  quorums,
  parameters: { ...genesis.initial.parameters, timeDriftMsMax: 100 },
});

// ---- the rules at their edges ---------------------------------------------------------------------------------------

const now = 1_000_000;
const drift = parameters.timeDriftMsMax;

/**
 * A replica of four or seven, with the offsets of its own and its peers' wall clocks from `now`. Null means unknown.
 */
function clocksOf(own: number, others: readonly (number | null)[], connected = true): Clocks {
  const peers = others.map((ahead, i) => [asReplicaId(i + 1), { connected, wallAheadMs: ahead }] as const);
  const quorums = byzantineQuorums(others.length + 1);
  return { now: asMillis(now), wallAheadMs: own, peers: new Map(peers), quorums, parameters };
}

t.test('[BLK-9] a clock counts unless it is off by more than D/4 from what a quorum has reached', async (t) => {
  const time = (own: number, others: readonly (number | null)[]) => blockClock(clocksOf(own, others)) - now;
  const quarter = drift / 4;
  t.equal(time(quarter, [0, 0, 0]), quarter, 'as far as it may be');
  t.equal(time(quarter + 1, [0, 0, 0]), 0, 'ahead');
  t.equal(time(-quarter - 1, [0, 0, 0]), 0, 'behind');
  t.equal(time(9_999, [0, 1, null]), 0, 'three of four are a quorum');
  t.equal(time(0, [9_999, 9_999, null]), 0, 'two of them move no time ahead');
  t.equal(time(0, [9_999, 9_999, 9_999]), 9_999, 'a quorum does');
  t.equal(time(9_999, [0, null, null]), 9_999, 'two are none');
  t.equal(blockClock(clocksOf(9_999, [0, 0, 0], false)) - now, 9_999, 'nor are those that are gone');
});

t.test('no clock is named if half of all clocks differ from the other half', async (t) => {
  const off = (own: number, others: readonly (number | null)[]) => clockOffset(clocksOf(own, others));
  t.equal(off(50, [0, 0, 0]), 50);
  t.equal(off(-50, [0, 0, 0]), -50);
  t.equal(off(50, [50, 0, 0]), 0);
  t.equal(off(0, [50, 50, 0]), 0);
  t.equal(off(50, [0, null, null]), null);
  const ahead = (ms: number) => explainClock(clocksOf(0, [0, 0, 0]), asWallTime(now + ms)).chainAheadMs;
  t.same([ahead(drift), ahead(drift + 1)], [0, drift + 1]);
});

t.test('a clock is off beyond the two middle ones, and a chain is ahead beyond the drift', async (t) => {
  t.same(
    [100, 450, 550, 900].map((own) => clockOffset(tightClocksOf(own, [400, 500, 600]))),
    [-300, 0, 0, 300],
  );
  t.equal(clockOffset(tightClocksOf(500, [])), null);
  t.same(
    [600, 601].map((head) => explainClock(tightClocksOf(500, []), asWallTime(head)).chainAheadMs),
    [0, 101],
  );
});

t.test('[BLK-4] a time is voted for from E - D to L + D, and f clocks widen nothing', async (t) => {
  /** Returns the earliest and the latest time that a voter accepts, relative to `now`. */
  const taken = (clocks: Clocks, parent: number, heldUpMs = 0) => {
    const problem = (ms: number) =>
      blockTimeSkewMs(clocks, asWallTime(now + ms), { parent: asWallTime(now + parent), heldUpMs });
    const isTaken = (ms: number) => problem(ms) === 0;
    const search = (good: number, bad: number): number => {
      if (Math.abs(good - bad) === 1) return good;
      const middle = Math.trunc((good + bad) / 2);
      return isTaken(middle) ? search(middle, bad) : search(good, middle);
    };
    t.ok(problem(-9 * drift) < 0 && problem(9 * drift) > 0);
    return [search(0, -9 * drift), search(0, 9 * drift)];
  };
  const long = -99 * drift;
  t.same(taken(clocksOf(0, [0, 0, 0]), long), [-drift, drift]);
  t.same(taken(clocksOf(0, [-900, 0, 800]), long), [-drift, drift], 'one of four lies either way');
  t.same(taken(clocksOf(0, [-900, -700, 800]), long), [-drift - 700, drift], 'two are wrong');
  t.same(taken(clocksOf(0, [700, 600, -800]), long), [-drift, drift], 'two are no quorum');
  t.same(taken(clocksOf(0, [drift, drift, null]), long), [-drift, drift], 'nor are they if one is down');
  t.same(taken(clocksOf(0, [drift, drift, drift]), long), [0, 2 * drift]);
  t.same(taken(clocksOf(0, [-drift, -drift, 0]), long), [-2 * drift, drift], 'two slow ones forbid no right time');
  t.same(taken(clocksOf(0, [-900, null, null]), long), [-drift, drift], 'without a quorum its own clock counts');
  t.same(taken(clocksOf(0, [0, 0, 0]), long, 500), [-drift - 500, drift], 'BLK-10');
  const ahead = { parent: asWallTime(now + 2 * drift), heldUpMs: 0 };
  const clocks = clocksOf(0, [0, 0, 0]);
  t.equal(blockTimeSkewMs(clocks, ahead.parent, ahead), 0, 'a chain that is ahead goes on at its own time');
  t.equal(blockTimeSkewMs(clocks, asWallTime(ahead.parent + 1), ahead), 2 * drift + 1, 'and no faster');
});

// ---- whole clusters -------------------------------------------------------------------------------------------------

t.test('[BLK-4] clocks that were an hour ahead are corrected, then a rolling restart', async (t) => {
  for (const protocol of all) {
    const { cluster, client } = begin({ protocol });
    setClocks(cluster, HOUR_MS);
    for (const id of cluster.live()) restart(cluster, id);
    cluster.run(2 * boundsOf(cluster).T);
    t.ok(goesOn(cluster, client), `${protocol}: an hour ahead`);
    setClocks(cluster, 0);
    t.ok(goesOn(cluster, client), `${protocol}: put right`);
    rollingRestart(cluster);
    t.ok(goesOn(cluster, client), `${protocol}: started again`);
  }
});

t.test('[BLK-9] hosts that start with wrong clocks, which are corrected at once', async (t) => {
  // After a power cut, each clock has a different error until the time server answers.
  const { cluster, client } = begin();
  for (const [id, hours] of [-3, 1, 0, 2].entries()) setClocks(cluster, hours * HOUR_MS, [id]);
  for (const id of cluster.live()) restart(cluster, id);
  cluster.run(100);
  setClocks(cluster, 0);
  t.ok(goesOn(cluster, client));
});

t.test('[BLK-4] a single leader whose clock was ahead, before the chain changed to PBFT', async (t) => {
  const { cluster, client } = begin({ protocol: 'raft', operators: true });
  const operators = new Operators(cluster, false);
  t.ok(goesOn(cluster, client));
  const { primary } = cluster;
  setClocks(cluster, HOUR_MS, [primary]);
  restart(cluster, primary);
  cluster.run(4 * boundsOf(cluster).T);
  for (let i = 0; i < 8 && cluster.primary !== primary; i++) {
    restart(cluster, cluster.primary);
    cluster.run(4 * boundsOf(cluster).T);
  }
  t.equal(cluster.primary, primary, 'it leads');
  t.ok(goesOn(cluster, client));
  setClocks(cluster, 0);
  restart(cluster, primary);
  const change = operators.bundle([{ change: 'set-protocol', protocol: 'pbft' }]);
  for (const id of cluster.live()) cluster.submit(id, change);
  t.ok(cluster.until(() => cluster.nodes.every(({ core, epoch }) => core !== null && epoch.epoch === 1), 30_000));
  t.ok(goesOn(cluster, client), 'PBFT orders');
});

t.test('[BLK-9] clocks that are corrected one by one, each with a restart', async (t) => {
  for (const offsetMs of [HOUR_MS, -HOUR_MS]) {
    const { cluster, client } = begin();
    setClocks(cluster, offsetMs);
    for (const id of cluster.live()) restart(cluster, id);
    cluster.run(2 * boundsOf(cluster).T);
    t.ok(goesOn(cluster, client));
    for (const id of cluster.live()) {
      setClocks(cluster, 0, [id]);
      restart(cluster, id);
      cluster.run(2 * boundsOf(cluster).T);
      t.ok(goesOn(cluster, client), `${offsetMs}: ${id + 1} are right`);
    }
  }
});

t.test('[BLK-9] clocks that leap while blocks are in flight, as when machines are resumed', async (t) => {
  const { cluster, client } = begin();
  for (const offsetMs of [HOUR_MS, -HOUR_MS, 0, 30 * 24 * HOUR_MS, 0]) {
    for (let i = 0; i < 20; i++) cluster.submit(1, client.bundle([text(`${i}`)]));
    cluster.run(3);
    setClocks(cluster, offsetMs);
    t.ok(goesOn(cluster, client), `${offsetMs}`);
  }
  t.equal(Math.round(chainAheadMs(cluster) / HOUR_MS), 30 * 24, 'the chain goes on at its own time');
});

t.test('[BLK-9] a single wrong clock dates no block under any leader, and its replica blames no peer', async (t) => {
  for (const protocol of all)
    for (const offsetMs of [HOUR_MS, -HOUR_MS]) {
      const { cluster, client } = begin({ protocol });
      setClocks(cluster, offsetMs, [cluster.primary]);
      restart(cluster, cluster.primary);
      cluster.run(2 * boundsOf(cluster).T);
      for (let turn = 0; turn < 4; turn++) {
        t.ok(goesOn(cluster, client), `${protocol} ${offsetMs}`);
        t.ok(Math.abs(chainAheadMs(cluster)) < 1_000, `${protocol} ${offsetMs}: ${chainAheadMs(cluster)}`);
        cluster.nodes[cluster.primary]!.input({ type: 'transfer-leadership' });
        cluster.run(boundsOf(cluster).T);
      }
    }
});

t.test('BLK-9: the clock of a quorum replaces a clock that differs by more than D/4', async (t) => {
  t.same(
    [525, 526].map((own) => blockClock(tightClocksOf(own, [500, 500]))),
    [525, 500],
  );
  t.equal(blockClock(tightClocksOf(900, [400, 500, 600])), 500);
  t.equal(blockClock(tightClocksOf(900, [500, null])), 900);
  t.equal(blockClock(tightClocksOf(900, [500, 500], false)), 900);
});

t.test('[BLK-4] half of the clocks are wrong, and a connection is broken', async (t) => {
  for (const offsetMs of [HOUR_MS, -HOUR_MS])
    for (const wrong of [
      [0, 1],
      [0, 2],
      [0, 3],
      [1, 2],
      [1, 3],
      [2, 3],
    ]) {
      const { cluster, client } = begin();
      setClocks(cluster, offsetMs, wrong);
      // The two disconnected replicas know three clocks each, and may trust the wrong ones.
      cluster.disconnect(0, 1);
      cluster.run(2 * boundsOf(cluster).T);
      const { T, VC } = boundsOf(cluster);
      t.ok(orders(cluster, client, { at: 1, ms: 2 * T + VC(2) }), `${wrong}: ${offsetMs}`);
      setClocks(cluster, 0);
      t.ok(goesOn(cluster, client), `${wrong}: put right`);
    }
});

t.test('[BLK-4] a lying primary and one wrong clock do not move the time ahead', async (t) => {
  const YEAR_MS = 365 * 24 * HOUR_MS;
  for (const isCut of [false, true]) {
    const { cluster, client } = begin();
    cluster.byzantine.add(0);
    setClocks(cluster, YEAR_MS, [0, 3]);
    // The liar's core believes that all clocks agree with its own.
    between(cluster, 0, (step, inputs, now) =>
      step(
        inputs.map((input) => {
          if (input.type !== 'message' || input.signed.message.kind !== 'status') return input;
          const message = { ...input.signed.message, time: asWallTime(cluster.now + YEAR_MS) };
          return { ...input, signed: asVerified({ ...input.signed, message }) };
        }),
        now,
      ),
    );
    // Replicas 1 and 2 then know only one right clock each.
    if (isCut) cluster.disconnect(1, 2);
    cluster.run(500);
    const { T, VC } = boundsOf(cluster);
    cluster.submit(0, clientOf(cluster, 'bob').bundle([text('dated by the liar')]));
    cluster.run(2 * T);
    cluster.connect(1, 2);
    t.ok(orders(cluster, client, { at: 1, ids: [1, 2, 3], ms: 2 * T + VC(2) }));
    t.ok(Math.abs(chainAheadMs(cluster)) < 10_000, `${chainAheadMs(cluster)}`);
  }
});

t.test('[BLK-4] with one slow clock and one member down, blocks go on at the old time', async (t) => {
  const { cluster, client } = begin();
  t.ok(goesOn(cluster, client));
  setClocks(cluster, -HOUR_MS, [2]);
  cluster.crash(3);
  cluster.run(30_000);
  t.ok(goesOn(cluster, client));
  t.ok(chainAheadMs(cluster) < -30_000);
  setClocks(cluster, 0);
  cluster.run(500);
  t.ok(goesOn(cluster, client));
  t.ok(Math.abs(chainAheadMs(cluster)) < 1_000);
});

t.test('[BLK-4] a primary cannot hold the time back, and lies about its clock have no effect', async (t) => {
  const { cluster, client } = begin();
  t.ok(goesOn(cluster, client));
  // Its core believes that all clocks are behind.
  const behindMs = 20_000;
  between(cluster, 0, (step, inputs, now) =>
    step(
      inputs.map((input) => {
        if (input.type !== 'message' || input.signed.message.kind !== 'status') return input;
        const { message } = input.signed;
        const time = asWallTime(message.time - behindMs);
        return { ...input, signed: asVerified({ ...input.signed, message: { ...message, time } }) };
      }),
      now,
    ),
  );
  setClocks(cluster, -behindMs, [0]);
  cluster.run(behindMs);
  cluster.run(200);
  t.ok(orders(cluster, client, { at: 1, ids: [1, 2, 3], ms: 2 * boundsOf(cluster).T + boundsOf(cluster).VC(1) }));
  t.not(cluster.primary, 0, 'it is replaced');
  t.ok(Math.abs(chainAheadMs(cluster)) < 1_000);
});

t.test('BLK-4, BLK-10: a time may lie D beyond the clocks of the voter and of a quorum', async (t) => {
  const problem = (time: number, parent = 0, heldUpMs = 0) =>
    blockTimeSkewMs(tightClocksOf(500, [100, 600, 900]), asWallTime(time), { parent: asWallTime(parent), heldUpMs });
  t.same(
    [399, 400, 600, 601].map((time) => problem(time)),
    [-101, 0, 0, 101],
  );
  t.same([problem(800, 800), problem(801, 800)], [0, 301], 'a chain that is ahead goes on at its own time');
  t.same(
    [problem(300, 300), problem(299, 300)],
    [-200, 0],
    "a time below the parent's is for the chain state to refuse",
  );
  const confirmed = (time: number) =>
    blockTimeSkewMs(tightClocksOf(700, [100, 100, 900]), asWallTime(time), { parent: asWallTime(0), heldUpMs: 0 });
  t.same([800, 801].map(confirmed), [0, 101], 'one other clock confirms its own');
  t.same([problem(390, 0, 10), problem(389, 0, 10)], [0, -111]);
});

t.test(
  '[BLK-10] a proposal that a partition held back for longer than the drift is voted for, in its view',
  async (t) => {
    const { cluster, client } = begin({ parameters: { window: 8 } });
    t.ok(goesOn(cluster, client));
    const bundles = Array.from({ length: 4 }, (_, i) => client.bundle([text(`${i}`)]));
    for (const bundle of bundles) cluster.submit(0, bundle);
    cluster.run(1);
    cluster.partition = [[0], [1], [2], [3]];
    for (const a of [0, 1, 2, 3]) for (const b of [0, 1, 2, 3]) if (a < b) cluster.disconnect(a, b);
    cluster.run(60_000);
    cluster.partition = null;
    for (const a of [0, 1, 2, 3]) for (const b of [0, 1, 2, 3]) if (a < b) cluster.connect(a, b);
    t.ok(cluster.until(() => bundles.every((bundle) => everywhere(cluster, bundle)), boundsOf(cluster).T));
    t.equal(cluster.viewChanges, 0);
  },
);
