// When a sender waits for returning users, against a model of a network whose rounds take about the same time.

import t from 'tap';
import { Random } from '../../../lab/sim/random.ts';
import { newGathering, recordDecision, updateHold } from '../../../protocol/engine/gathering.ts';

const ROUND_MS = 6;
const WAIT_MS_MAX = 50;
const RUN_MS = 10_000;

interface Users {
  /** The times at which transactions arrive by themselves. */
  readonly arrivals: readonly number[];
  /** Returns after how many ms an answered user sends again. Absent if none does. */
  readonly returnsAfterMs?: () => number;
}

/** Runs a sender that has at most two rounds open. Without `waitMsMax`, nothing is ever held. */
function run({ arrivals, returnsAfterMs }: Users, waitMsMax = 0) {
  const gathering = newGathering();
  const jitter = new Random(7);
  const dueAt = new Map<number, number>();
  const schedule = (at: number) => dueAt.set(at, (dueAt.get(at) ?? 0) + 1);
  for (const at of arrivals) schedule(Math.floor(at));

  const rounds: { readonly endsAt: number; readonly arrivedAt: number[] }[] = [];
  const waits: number[] = [];
  let waiting: number[] = [];
  let blocks = 0;
  let longestHoldMs = 0;
  let decidedAt = 0;
  for (let now = 0; now < RUN_MS; now++) {
    while (rounds[0] !== undefined && rounds[0].endsAt <= now) {
      const { arrivedAt } = rounds.shift()!;
      recordDecision(gathering, { answered: arrivedAt.length, roundMs: ROUND_MS, waitMsMax }, now);
      waits.push(...arrivedAt.map((at) => now - at));
      if (returnsAfterMs) for (const _ of arrivedAt) schedule(now + returnsAfterMs());
      blocks += 1;
      decidedAt = now;
    }

    waiting.push(...Array<number>(dueAt.get(now) ?? 0).fill(now));
    if (waiting.length === 0) continue;
    const undecided = rounds.reduce((sum, { arrivedAt }) => sum + arrivedAt.length, 0);
    const heldUntil = updateHold(gathering, { waiting: waiting.length, undecided }, now);
    if (heldUntil > now) longestHoldMs = Math.max(longestHoldMs, heldUntil - decidedAt);
    if (heldUntil > now || rounds.length >= 2) continue;

    rounds.push({ endsAt: now + ROUND_MS + jitter.between(-1, 1), arrivedAt: waiting });
    waiting = [];
  }

  const meanMs = waits.reduce((sum, ms) => sum + ms, 0) / waits.length;
  return { meanMs, perBlock: waits.length / blocks, longestHoldMs };
}

const returningUsers = (count: number, random = new Random(count)): Users => ({
  arrivals: Array.from({ length: count }, (_, user) => user),
  returnsAfterMs: () => random.between(1, 2),
});

function randomArrivals(perSecond: number): number[] {
  const random = new Random(perSecond);
  const arrivals: number[] = [];
  for (let at = 0; at < RUN_MS; at += random.exponential(1e6 / perSecond) / 1e3) arrivals.push(at);
  return arrivals;
}

const evenArrivals = (perSecond: number): number[] =>
  Array.from({ length: (RUN_MS * perSecond) / 1_000 }, (_, index) => (1_000 * index) / perSecond);

t.test('[PACE-7] users who return at once get one block together, and wait no longer', async (t) => {
  for (const count of [4, 10, 100]) {
    const before = run(returningUsers(count));
    const after = run(returningUsers(count), WAIT_MS_MAX);
    t.ok(before.perBlock < 0.7 * count, `${count} users are split: ${before.perBlock} in a block`);
    t.ok(after.perBlock > 0.95 * count, `and then united: ${after.perBlock} in a block`);
    t.ok(after.meanMs <= 1.05 * before.meanMs, `${after.meanMs} ms against ${before.meanMs}`);
  }
});

t.test('[PACE-7] a lone user is never held', async (t) => {
  t.has(run(returningUsers(1), WAIT_MS_MAX), { longestHoldMs: 0 });
});

t.test('[PACE-7] users who come at their own pace hardly notice the trials', async (t) => {
  for (const perSecond of [20, 70, 110, 140, 160, 200, 330, 400, 1_000, 5_000])
    for (const arrivals of [randomArrivals(perSecond), evenArrivals(perSecond)]) {
      const before = run({ arrivals });
      const after = run({ arrivals }, WAIT_MS_MAX);
      t.ok(after.meanMs <= 1.04 * before.meanMs, `${perSecond}/s: ${after.meanMs} ms against ${before.meanMs}`);
    }
});

t.test('[PACE-7] users who think before they return are not awaited', async (t) => {
  const thinking = (random = new Random(1)): Users => ({
    ...returningUsers(40),
    returnsAfterMs: () => random.between(20, 200),
  });
  t.ok(run(thinking(), WAIT_MS_MAX).meanMs <= 1.03 * run(thinking()).meanMs);
});

t.test('[PACE-7] a trickle of arrivals cannot prolong a wait beyond its limits', async (t) => {
  for (const [waitMsMax, endsAfterMs] of [
    [50, 4 * ROUND_MS],
    [10, 10],
  ] as const) {
    const gathering = { ...newGathering(), stage: { name: 'resting' as const, decisionsLeft: 0 }, unanswered: 1_000 };
    recordDecision(gathering, { answered: 1_000, roundMs: ROUND_MS, waitMsMax }, 0);
    let now = 0;
    while (updateHold(gathering, { waiting: now + 1, undecided: 0 }, now) > now) now += 1;
    t.equal(now, endsAfterMs);
  }
});
