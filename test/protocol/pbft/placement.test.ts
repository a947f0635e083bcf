// The lead moves to a member near the users, and liars cannot move it. In virtual time.
// Suite: long, background.

import t from 'tap';
import { Random } from '../../../lab/sim/random.ts';
import { stageOf } from '../../../lab/sim/search/stage.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { findBetterPrimary, type Geography, predictReceiptTimes } from '../../../protocol/pbft/geography.ts';
import { type Region, spread, tripsBetween } from '../../support/core/regions.ts';

t.setTimeout(0);

const OUTLIER: readonly Region[] = ['Frankfurt', 'Singapore', 'London', 'Paris'];
const NOISE_MS = 4;

const even = (n: number, tripMs: number): number[][] =>
  Array.from({ length: n }, (_, a) => Array.from({ length: n }, (_, b) => (a === b ? 0 : tripMs)));
const ofFour = (trips: number[][], weights = [1, 1, 1, 1]): Geography => ({ trips, weights, quorum: 3, f: 1 });
// A running PBFT member.
const distanceAt = (cluster: Cluster, id: number) => cluster.nodes[id]!.core!.explain().distance!;

function restart(cluster: Cluster, id: number): void {
  cluster.crash(id);
  cluster.run(3_000);
  cluster.boot(id);
}

t.test('[PLACE-2] a receipt takes three delays at the primary, and four at a backup', async (t) => {
  t.same(predictReceiptTimes(ofFour(even(4, 40)), 1), [80, 60, 80, 80]);
});

t.test('[PLACE-3] a better primary follows distance and load, but not the load of one member', async (t) => {
  t.equal(findBetterPrimary(ofFour(tripsBetween(OUTLIER)), 1, [2, 3, 0], NOISE_MS), 2);
  t.equal(findBetterPrimary(ofFour(tripsBetween(OUTLIER)), 0, [1, 2, 3], NOISE_MS), null);
  const world = tripsBetween(['Frankfurt', 'Virginia', 'Tokyo', 'Singapore']);
  t.equal(findBetterPrimary(ofFour(world), 0, [1, 2, 3], NOISE_MS), null);
  t.equal(findBetterPrimary(ofFour(world, [1, 1, 99, 99]), 0, [1, 2, 3], NOISE_MS), 2);
  t.equal(findBetterPrimary(ofFour(even(4, 100), [1, 1, 9_999, 1]), 0, [1, 2, 3], NOISE_MS), null);
});

t.test('[PLACE-3] whatever f liars report, no move leaves a primary that is as good as any other', async (t) => {
  const random = new Random(1);
  const moves = [];
  for (let trial = 0; trial < 4_000; trial++) {
    const f = random.between(1, 2);
    const ids = [...Array(3 * f + 1).keys()];
    const liars = random.shuffled(ids.slice(1)).slice(0, f);
    const trips = even(ids.length, 100);
    for (const liar of liars)
      for (const other of ids.filter((id) => id !== liar && random.chance(0.5))) {
        const ms = random.between(100, 10_000);
        trips[liar]![other] = ms;
        trips[other]![liar] = ms;
      }
    const weights = ids.map((id) => (liars.includes(id) ? random.pick([4, 100, 2 ** 40]) : 100));
    moves.push(findBetterPrimary({ trips, weights, quorum: 2 * f + 1, f }, 0, ids.slice(1), NOISE_MS) ?? []);
  }
  t.same(moves.flat(), []);
});

t.test('[PLACE-3] at one site, a member does not look nearer because its uplink is faster', async (t) => {
  const cluster = stageOf('near', (id) => (id >= 1 && id <= 6 ? 100 : 5), { n: 19, checksMessages: false });
  const seesBetter = () => cluster.live().some((id) => distanceAt(cluster, id).betterPrimary !== null);
  for (let seconds = 4; seconds <= 16; seconds += 4) {
    cluster.run(4_000);
    t.notOk(seesBetter(), `after ${seconds} s`);
  }
});

t.test('[PLACE-1] [PLACE-4] a minute after a restart, the users wait as long as before', async (t) => {
  const { cluster, load } = spread(OUTLIER, { perSecond: 3, at: [2, 3] });
  const before = load.measure(10_000).medianMs;
  t.same(distanceAt(cluster, 0).tripsMs, [0, 162, 18, 12]);
  t.equal(distanceAt(cluster, 2).receiptMs, 36);
  restart(cluster, 0);
  t.ok(load.measure(18_000).medianMs > 4 * before, 'Singapore leads');
  t.equal(distanceAt(cluster, 1).betterPrimary, 2);
  cluster.run(30_000);
  t.ok(load.measure(9_000).medianMs <= 1.25 * before);
  t.same(load.primaries, [0, 1, 2]);
  t.equal(cluster.nodes[2]!.core!.explain().viewChanges, 1, 'the move is not counted'); // it runs
});

t.test('[PLACE-4] the lead passes the members in between, but none that is down', async (t) => {
  const regions: Region[] = ['Singapore', 'Tokyo', 'Oregon', 'Frankfurt', 'London', 'Paris', 'Virginia'];
  const { cluster, load } = spread(regions, { perSecond: 2, at: [3, 4, 5] });
  cluster.crash(1);
  cluster.run(32_000);
  t.same(load.primaries, [0]);
  cluster.boot(1);
  t.ok(cluster.until(() => cluster.primary === 1, 40_000));
  cluster.run(6_000);
  t.ok([3, 4, 5].includes(cluster.primary), 'the members in between have not waited 20 s each');
});

t.test('[PLACE-5] a deposed member gets the lead back after 30 s, and the next time after 60 s', async (t) => {
  // Frankfurt and London decline the lead, so it must pass them on its way from Tokyo back to Paris.
  const { cluster } = spread(['Paris', 'Tokyo', 'Frankfurt', 'London'], { perSecond: 1, at: [2, 3] });
  for (const id of [2, 3]) cluster.nodes[id]!.input({ type: 'transfer-leadership' }); // a member
  const secondsAway = () => {
    cluster.run(2_000);
    const left = cluster.now;
    restart(cluster, 0);
    t.ok(cluster.until(() => cluster.primary === 1, 1_000) && cluster.until(() => cluster.primary === 0, 200_000));
    return (cluster.now - left) / 1_000;
  };
  const first = secondsAway();
  t.ok(first >= 30 && first < 50, `${first} s`);
  const second = secondsAway();
  t.ok(second >= 60 && second < 80, `${second} s`);
});

t.test('[PLACE-1] an echo counts only with the challenge, and a peer gets at most two echoes a second', async (t) => {
  const { cluster } = spread(OUTLIER, { perSecond: 1 });
  const epoch = asEpoch(0);
  const challenge = new Uint8Array(32);
  let echoes = 0;
  cluster.network.watch = (from, to, { message }) => {
    if (from === 0 && to === 1 && message.kind === 'echo') echoes += 1;
  };
  for (let ms = 0; ms < 5_000; ms += 10) {
    cluster.inject(1, 0, { kind: 'echo', epoch, challenge });
    cluster.inject(1, 0, { kind: 'distances', epoch, challenge, tripsMs: [], load: 0, mayLead: true });
    cluster.run(10);
  }
  t.equal(distanceAt(cluster, 0).tripsMs[1], 162);
  t.ok(echoes >= 5 && echoes <= 10, `${echoes} echoes`);
});
