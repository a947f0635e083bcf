// A process that looks for planted bugs, one after the other, as planted.test.ts asks. It ends with its parent.

import type { CheckName } from '../../../lab/sim/checks/checks.ts';
import { ALL_PLANTED } from './all.ts';
import { caughtAt } from './pbft.ts';

export interface Caught {
  /** Null: no seed of its budget caught it. */
  readonly caught: { readonly seed: number; readonly check: CheckName; readonly message: string } | null;
}

process.on('message', ({ index, ms }: { readonly index: number; readonly ms: number }) => {
  const bug = ALL_PLANTED[index];
  if (bug === undefined) throw new Error(`no such bug: ${index}`);
  const found = caughtAt(bug, ms, bug.protocol);
  const failure = found?.outcome.failure ?? null;
  const caught = found === null || failure === null ? null : { seed: found.seed, ...failure };
  process.send?.({ caught } satisfies Caught);
});
// A worker has nothing to save, and `process.exit` can hang in a busy process (see daemon/process/exit.ts).
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
