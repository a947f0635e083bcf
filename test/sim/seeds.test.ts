// Seeded simulator runs (docs/explain/simulator.md) on all cores: whole clusters under all kinds of faults.
// Replay a failing seed with the printed command or with SEED=n. SEEDS=5000 runs more seeds.
// Suite: long, split, background.

import { availableParallelism } from 'node:os';
import t from 'tap';
import { simulateAll } from '../../lab/sim/cli/workers.ts';
import type { RunResult, SimulationOptions } from '../../lab/sim/run.ts';
import { RunTotals } from '../../lab/sim/tally.ts';
import { protocols } from '../../protocol/base/modes.ts';
import { casesOf } from '../support/suite.ts';

// The runs take minutes, and longer on a busy machine.
t.setTimeout(0);

/** Each landing runs the first `share` of the seeds, and a release runs the rest. */
function seedsUpTo(last: number, share: number): number[] {
  const all = Array.from({ length: last }, (_, i) => i + 1);
  return casesOf(all, all.slice(0, Math.ceil(last * share)));
}

const SAFETY_MS = 60_000;
const only = process.env.SEED === undefined ? null : Number(process.env.SEED);
const PBFT_SEEDS = only === null ? seedsUpTo(Number(process.env.SEEDS ?? 24), 1 / 3) : [only];
const count = PBFT_SEEDS.length;
/** For each crash-fault protocol. */
const FAMILY_SEEDS = seedsUpTo(Number(process.env.FAMILY_SEEDS ?? 30), 1 / 5);
/** Many short runs, because each run draws its own faults. */
const FAMILY_MS = 10_000;
const jobs = Number(process.env.SEED_JOBS ?? availableParallelism());

t.test(
  'PBFT-Q-1, PBFT-C-3: faults of all kinds, then a quorum orders everything while f stay broken for ever',
  async (t) => {
    const tally = new RunTotals();
    const began = performance.now();
    const lives = PBFT_SEEDS.map((seed): SimulationOptions => ({ seed, n: null, ms: SAFETY_MS, realSignatures: null }));
    const failed: RunResult[] = [];
    await simulateAll(lives.values(), {
      jobs: Math.min(jobs, count),
      done: (result) => {
        tally.add(result);
        if (result.failure !== null) failed.push(result);
      },
    });
    for (const { seed, failure } of failed)
      t.fail(`npm run sim -- --seed ${seed} --ms ${SAFETY_MS}: ${failure?.check}, ${failure?.message}`);
    const { seeds, crashes, viewChanges, realSignatures, recoveries } = tally.totals;
    const { simulatedMs } = tally.totals;
    const minutes = (performance.now() - began) / 60_000;
    t.comment(
      `${seeds} seeds, ${(simulatedMs / 3_600_000).toFixed(2)} simulated hours in ${minutes.toFixed(2)} minutes on ${jobs} cores: ` +
        `${(simulatedMs / 3_600_000 / minutes).toFixed(2)} simulated hours per minute`,
    );
    t.equal(seeds, count, 'all of them lived');
    if (count < 8) return;
    t.ok(crashes > 2 * count && viewChanges > 2 * count, `${crashes} crashes, ${viewChanges} view changes`);
    t.ok(recoveries > 0, `${recoveries} recoveries`);
    t.ok(realSignatures >= Math.floor(count / 16), `${realSignatures} with real signatures`);
  },
);

t.test(
  'CFT-Q-1, CFT-V-2, EPO-12: the same in crash-fault mode, in every protocol and across protocol changes',
  { skip: only === null ? false : 'one seed' },
  async (t) => {
    const began = performance.now();
    const epochs = new Map<string, number>();
    const lived = new Map<string, number>();
    const family = protocols.filter((protocol) => protocol !== 'pbft');
    // All runs share the same processes, because each process needs seconds to compile its code.
    const lives = family.flatMap((protocol) =>
      FAMILY_SEEDS.map((seed): SimulationOptions => ({ seed, protocol, n: null, ms: FAMILY_MS, realSignatures: null })),
    );
    await simulateAll(lives.values(), {
      jobs: Math.min(jobs, lives.length),
      done: ({ seed, failure, epochs: last }, { protocol = 'pbft' }) => {
        lived.set(protocol, (lived.get(protocol) ?? 0) + 1);
        epochs.set(protocol, (epochs.get(protocol) ?? 0) + last);
        if (failure !== null)
          t.fail(
            `npm run sim -- --protocol ${protocol} --seed ${seed} --ms ${FAMILY_MS}: ${failure.check}, ${failure.message}`,
          );
      },
    });
    for (const protocol of family) t.equal(lived.get(protocol) ?? 0, FAMILY_SEEDS.length, protocol);
    const minutes = (performance.now() - began) / 60_000;
    t.comment(
      `${family.length} protocols, ${FAMILY_SEEDS.length} seeds of each in ${minutes.toFixed(2)} minutes on ${jobs} cores`,
    );
    if (FAMILY_SEEDS.length >= 20)
      for (const [protocol, count] of epochs) t.ok(count > FAMILY_SEEDS.length / 5, `${protocol}: ${count} changes`);
  },
);

const OUTAGES = {
  'its delayed messages block the links': 1340134379,
  'a restarted follower has not reached the primary': 3796094267,
};
for (const [cause, seed] of Object.entries(OUTAGES))
  t.test(`an outage lasts while ${cause}`, { skip: only === null ? false : 'one seed' }, async (t) => {
    const run: SimulationOptions = { seed, protocol: 'pbft', n: null, ms: 30_000, realSignatures: null };
    await simulateAll([run].values(), { jobs: 1, done: ({ failure }) => void t.equal(failure, null) });
  });
