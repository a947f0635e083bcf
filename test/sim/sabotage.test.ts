// Sabotage of the untrusted parts (lab/sim/faults/sabotage.ts) breaks nothing, unless a trusted check is missing.
// Suite: long, split, background.

import t from 'tap';
import { describeFault } from '../../lab/sim/faults/faults.ts';
import { type Sabotage, UNTRUSTED_PARTS } from '../../lab/sim/faults/untrusted-parts.ts';
import { drawPlan, type Plan } from '../../lab/sim/plan.ts';
import { type SimulationOptions, simulate } from '../../lab/sim/run.ts';
import { shrink } from '../../lab/sim/shrink.ts';
import { SimReplica } from '../../lab/sim/world/replica.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import { MISSING_CHECKS, type MissingCheck } from '../support/planted/chain-state.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

const RUNS_MAX = 8;
const base = { n: 4, ms: 3_000, realSignatures: false } as const;

/** Yields runs in which this part is sabotaged in all nodes, with no other fault. So no test depends on one seed. */
function* runsWith(part: Sabotage['part'], protocol: Protocol, fits = (_: Plan) => true) {
  for (let seed = 1, runs = 0; runs < RUNS_MAX; seed++) {
    const plan = drawPlan({ ...base, protocol, seed });
    const number = plan.faults.findIndex(
      (fault) => fault.kind === 'sabotage' && fault.part === part && fault.nodes === null && fault.everyMs <= 100,
    );
    const isCheap = plan.troubleMs === 0 && plan.habits.bytesMax <= 1_024;
    if (number < 0 || !isCheap || !fits(plan)) continue;
    runs += 1;
    yield { ...base, protocol, seed, only: [number] } satisfies SimulationOptions;
  }
}

function simulateWithout({ Replica = SimReplica, plant }: MissingCheck, run: SimulationOptions) {
  const takeOut = plant?.();
  try {
    return simulate({ ...run, Replica });
  } finally {
    takeOut?.();
  }
}

for (const check of MISSING_CHECKS)
  for (const part of casesOf(check.reachedBy, ['lanes']))
    t.test(`[BLK-12] sabotage of ${part} finds a chain state that does not check ${check.name}`, async (t) => {
      for (const run of runsWith(part, 'pbft', ({ issuers }) => !check.needsIssuers || issuers !== undefined)) {
        const { failure } = simulateWithout(check, run);
        if (failure?.check !== 'logs-verify') continue;
        t.match(failure.message, check.flaw, `seed ${run.seed}: ${failure.message}`);
        t.has(simulate(run), { failure: null, sabotaged: true }, 'with the check, the same run passes');
        return;
      }
      t.fail(`not caught in ${RUNS_MAX} runs`);
    });

for (const part of casesOf(['mempool', 'proposing'] as const, ['mempool'] as const))
  t.test(`[BLK-12] in crash-fault mode, sabotage of ${part} gets nothing invalid decided`, async (t) => {
    for (const protocol of ['raft', 'multi-paxos', 'fast-paxos', 'basic-paxos'] as const) {
      const [run] = runsWith(part, protocol, ({ issuers }) => issuers !== undefined);
      t.same(simulate(run!).failure, null, `${protocol}, seed ${run!.seed}`);
    }
  });

if (runsIn('release'))
  t.test('under PBFT each part is sabotaged in some seed, which stays safe', async (t) => {
    for (const part of UNTRUSTED_PARTS) {
      const [run] = runsWith(part, 'pbft');
      const lines: string[] = [];
      const { failure, blocks } = simulate({ ...run!, onLine: (line) => lines.push(line) });
      t.same(failure, null, `${part}, seed ${run!.seed}`);
      t.ok(blocks > 0 && lines.some((line) => line.includes(`sabotage of ${part}`)));
    }
  });

if (runsIn('release'))
  t.test('a sabotaged run repeats, and shrinks to its sabotage', async (t) => {
    const [check] = MISSING_CHECKS;
    const run = (options: SimulationOptions) => simulateWithout(check!, options);
    for (const { only, ...options } of runsWith('lanes', 'pbft')) {
      const noisy = { ...options, only: [0, 1, ...only] };
      const { failure, digest } = run(noisy);
      if (failure?.check !== 'logs-verify') continue;
      t.equal(run(noisy).digest, digest);

      const { faults } = await shrink(noisy, failure, { runsMax: 10, run });
      t.same(faults, only, describeFault(drawPlan(options).faults[only[0]!]!));
      return;
    }
    t.fail(`not caught in ${RUNS_MAX} runs`);
  });
