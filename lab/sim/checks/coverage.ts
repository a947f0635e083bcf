// Counts for how much simulated time each bound of progress was checked, for the summary of `npm run sim`.
//
// A seed that passes says nothing about a bound whose check has rested all the time. So each run reports the checked
// time, and the excuses (excuses.ts) that took the rest.

import type { Excuse } from './excuses.ts';

/** Bounds 1 to 6 of docs/reference/progress.md, in their order. */
export const SEEDED_BOUNDS = ['wait', 'rate', 'median', 'behind', 'standstill', 'deposed'] as const;
export type SeededBound = (typeof SEEDED_BOUNDS)[number];

/** Plain data, so that a worker can send it. All times are simulated milliseconds. */
export interface Coverage {
  /** The time from the end of the safety phase to the end of the run. No bound is promised before. */
  healedMs: number;
  readonly checkedMs: Record<SeededBound, number>;
  /** Why bound 1 was not checked in `healedMs`. Bound 5 rests for the same excuses, except for `settling`. */
  readonly restedMs: Partial<Record<Excuse, number>>;
}

export const emptyCoverage = (): Coverage => ({
  healedMs: 0,
  checkedMs: { wait: 0, rate: 0, median: 0, behind: 0, standstill: 0, deposed: 0 },
  restedMs: {},
});

export function addRest({ restedMs }: Coverage, excuse: Excuse, ms: number): void {
  restedMs[excuse] = (restedMs[excuse] ?? 0) + ms;
}

/** Adds `more` to `sum`. */
export function addCoverage(sum: Coverage, more: Coverage): void {
  sum.healedMs += more.healedMs;
  for (const bound of SEEDED_BOUNDS) sum.checkedMs[bound] += more.checkedMs[bound];
  for (const [excuse, ms] of restsOf(more)) addRest(sum, excuse, ms);
}

/** Returns the lines of a summary. `simulatedMs` is the whole time of the same runs. */
export function describeCoverage(coverage: Coverage, simulatedMs: number): string[] {
  const { healedMs, checkedMs } = coverage;
  const percent = (ms: number, ofMs: number) => `${ofMs === 0 ? 0 : Math.round((100 * ms) / ofMs)} %`;
  const sharesOf = (ofMs: number) =>
    SEEDED_BOUNDS.map((bound) => `${bound} ${percent(checkedMs[bound], ofMs)}`).join(', ');
  const rests = restsOf(coverage).map(([excuse, ms]) => `${excuse} ${percent(ms, healedMs)}`);

  return [
    `bounds checked, of all time: ${sharesOf(simulatedMs)}`,
    `bounds checked, of the time after the faults: ${sharesOf(healedMs)}`,
    `excused, of the time after the faults: ${rests.join(', ') || 'nothing'}`,
  ];
}

/** Returns the excuses with their times, the longest first. */
function restsOf({ restedMs }: Coverage): [Excuse, number][] {
  const rests = Object.entries(restedMs) as [Excuse, number][]; // Object.entries loses the type of the keys
  return rests.sort(([a, aMs], [b, bMs]) => bMs - aMs || a.localeCompare(b));
}
