// Minimizes the faults of a failing run by delta debugging (Zeller and Hildebrandt, 2002). `npm run sim` calls it after
// a failure. It removes halves of the list first, then smaller pieces. If the same check still fails, the removed
// faults were not needed.
//
// This works because the faults are drawn before the run (plan.ts): removing one leaves the others unchanged. No single
// fault can be removed from the result, unless `runsMax` ended the search. A different, shorter list may still exist.

import { drawPlan } from './plan.ts';
import type { Failure, RunResult, SimulationOptions } from './run.ts';
import { simulateWithLog } from './trials/real-log.ts';

export interface Shrunk {
  /** The numbers of the remaining faults. Each is needed, unless `runsMax` was reached. */
  readonly faults: readonly number[];
  readonly of: number;
  readonly failure: Failure;
  readonly runs: number;
}

export interface ShrinkOptions {
  readonly runsMax: number;
  readonly run?: (options: SimulationOptions) => RunResult | Promise<RunResult>;
  readonly onRun?: (runs: number, faults: number) => void;
}

/** @param failure the failure of the run with these options; only failures of the same check count */
export async function shrink(
  options: SimulationOptions,
  failure: Failure,
  { runsMax, run = simulateWithLog, onRun }: ShrinkOptions,
): Promise<Shrunk> {
  const of = drawPlan(options).faults.length;
  let faults: readonly number[] = options.only ?? Array.from({ length: of }, (_, number) => number);
  let last = failure;
  let runs = 0;
  for (let size = Math.ceil(faults.length / 2); size >= 1 && faults.length > 0;) {
    let hasShrunk = false;
    for (let from = 0; from < faults.length && runs < runsMax;) {
      const fewer = [...faults.slice(0, from), ...faults.slice(from + size)];
      const { failure: found } = await run({ ...options, only: fewer });
      runs += 1;
      onRun?.(runs, fewer.length);
      if (found === null || found.check !== failure.check) {
        from += size;
        continue;
      }
      faults = fewer;
      last = found;
      hasShrunk = true;
    }
    if (runs >= runsMax || (size === 1 && !hasShrunk)) break;
    size = Math.max(1, Math.min(Math.ceil(size / 2), Math.ceil(faults.length / 2)));
  }
  return { faults, of, failure: last, runs };
}
