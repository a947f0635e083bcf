// Adds up the results of many runs, for the summary that `npm run sim` prints. The totals show that the seeds did
// exercise something: blocks, crashes, view changes, epochs. The order in which runs finish does not change them.

import { addCoverage, type Coverage, emptyCoverage } from './checks/coverage.ts';
import type { RunResult } from './run.ts';

/** The fields of a result that are added up. */
const SUMS = {
  realSignatures: 0,
  sabotaged: 0,
  simulatedMs: 0,
  events: 0,
  messages: 0,
  blocks: 0,
  acknowledged: 0,
  reads: 0,
  viewChanges: 0,
  crashes: 0,
  epochs: 0,
  readmissions: 0,
  recoveries: 0,
  faults: 0,
};
type Summed = keyof typeof SUMS;

/** `recoveryMsMax` is the longest time that a healed quorum took to order everything. */
export type Totals = Readonly<Record<Summed | 'seeds' | 'failed' | 'recoveryMsMax', number>> & {
  readonly coverage: Coverage;
};

export class RunTotals {
  readonly #totals = { seeds: 0, failed: 0, ...SUMS, recoveryMsMax: 0 };
  readonly #coverage = emptyCoverage();

  get totals(): Totals {
    return { ...this.#totals, coverage: structuredClone(this.#coverage) };
  }

  add(result: RunResult): void {
    const totals = this.#totals;
    totals.seeds += 1;
    if (result.failure !== null) totals.failed += 1;
    // The cast: Object.keys loses the type of the keys.
    for (const field of Object.keys(SUMS) as Summed[]) totals[field] += Number(result[field]);
    totals.recoveryMsMax = Math.max(totals.recoveryMsMax, result.recoveryMs);
    addCoverage(this.#coverage, result.coverage);
  }
}
