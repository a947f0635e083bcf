// Tests the simulator's checks: seeded runs must catch each bug that is planted in a protocol.
// Suite: release, background.

import { availableParallelism } from 'node:os';
import t from 'tap';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { askAll } from '../../lab/sim/cli/workers.ts';
import { ALL_PLANTED } from '../support/planted/all.ts';
import type { Caught } from '../support/planted/worker.ts';

// The runs take minutes, and longer on a busy machine.
t.setTimeout(0);

const PLANTED_MS = 20_000;
const jobs = Number(process.env.SEED_JOBS ?? availableParallelism());

t.test('every planted bug is caught within its budget of seeds', async (t) => {
  t.ok(ALL_PLANTED.length >= 15);
  const began = performance.now();
  const heard = new Set<number>();
  await askAll(
    moduleUrl('test/support/planted/worker.ts'),
    ALL_PLANTED.map(({ name, protocol }, index) => ({
      index,
      name: `${protocol}: ${name}`,
      ms: PLANTED_MS,
    })).values(),
    {
      jobs: Math.min(jobs, ALL_PLANTED.length),
      nameOf: ({ name }) => name,
      done: (answer, { index, name }) => {
        const { caught } = answer as Caught; // the worker's reply type
        heard.add(index);
        const bug = ALL_PLANTED[index]!; // one of the requested bugs
        if (caught === null) t.fail(`${name}: not caught in ${bug.seedsMax} seeds`);
        else
          t.ok(
            // A replica with a bug may first be refused by the others.
            caught.check === 'honest-is-not-refused' || bug.by.includes(caught.check),
            `${name}: seed ${caught.seed} of ${bug.seedsMax}, ${caught.check}: ${caught.message}`,
          );
      },
    },
  );
  t.equal(heard.size, ALL_PLANTED.length);
  t.comment(`${ALL_PLANTED.length} planted bugs in ${((performance.now() - began) / 1000).toFixed(1)} s`);
});
