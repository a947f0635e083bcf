// The last trials of a PBFT run (lab/sim/ending.ts), and the change of the rules. Each catches a planted bug.
// Suite: long, split, background.

import t from 'tap';
import type { CheckName } from '../../lab/sim/failure.ts';
import type { Fault } from '../../lab/sim/faults/faults.ts';
import { drawPlan } from '../../lab/sim/plan.ts';
import { simulate } from '../../lab/sim/run.ts';
import type { SimReplica } from '../../lab/sim/world/replica.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { Input } from '../../protocol/core.ts';
import type { PbftState } from '../../protocol/pbft/state.ts';
import { Wrong } from '../support/planted/pbft.ts';
import { ChangeWaitsForLanes, WEAKENINGS } from '../support/planted/weakenings.ts';
import { casesOf } from '../support/suite.ts';

t.setTimeout(0);

/** Takes no bundle after a pause of the chain, until the votes for another node's write have woken it. */
class SleepsOnQuietChain extends Wrong {
  #busyAt = Number.POSITIVE_INFINITY;

  protected override before(inputs: readonly Input[]): readonly Input[] {
    const { now } = this.world.timeline;
    const isWoken = inputs.some((input) => input.type === 'message' && input.signed.message.kind === 'commit');
    if (isWoken) this.#busyAt = now;
    return now - this.#busyAt > 3_000 ? inputs.filter(({ type }) => type !== 'bundle') : inputs;
  }
}

/** Never suspects a primary whose heartbeats arrive. */
class TrustsHeartbeats extends Wrong {
  protected override spoil(s: PbftState): void {
    s.suspicion.lateMs = 0;
    s.progressAt = s.now;
  }
}

class KnowsOnlyFirstRules extends Wrong {
  protected override before(inputs: readonly Input[]): readonly Input[] {
    assert(this.epoch.rules === this.world.genesis.initial.rules, 'the rules never change');
    return inputs;
  }
}

interface Bug {
  readonly name: string;
  readonly by: readonly CheckName[];
  readonly Replica: typeof SimReplica;
  /** Selects the faults of the runs. Default: none. */
  readonly needs?: (fault: Fault) => boolean;
}

const BUGS: readonly Bug[] = [
  {
    name: 'LANE-14: a change waits for the lanes',
    by: ['change-needs-no-lane'],
    Replica: ChangeWaitsForLanes,
    needs: ({ kind }) => kind === 'lossy-lanes',
  },
  {
    name: 'VER-7: a replica cannot run under later rules',
    by: ['no-invariant-breaks'],
    Replica: KnowsOnlyFirstRules,
    needs: (fault) => fault.kind === 'change' && fault.what === 'rules',
  },
  {
    name: 'PBFT-VC-7: f suspicions are joined',
    by: ['honest-primary-stays', 'standstill-ends', 'nobody-is-slowed'],
    Replica: WEAKENINGS['PBFT-VC-7: f suspicions are joined'],
  },
  { name: 'a node sleeps on a quiet chain', by: ['quiet-node-serves'], Replica: SleepsOnQuietChain },
  {
    name: 'PBFT-VC-1: a sick primary stays',
    by: ['sick-member-is-survived', 'standstill-ends'],
    Replica: TrustsHeartbeats,
  },
];

const RUNS_MAX = 30;

/** Yields runs that have only the faults that the bug needs, and no slow primary. So no test depends on one seed. */
function* runsFor({ needs }: Bug) {
  for (let seed = 1, runs = 0; runs < RUNS_MAX; seed++) {
    const run = { seed, n: 4, ms: 1_000, realSignatures: false };
    const { faults, dawdling, troubleMs } = drawPlan(run);
    const only = faults.flatMap((fault, number) => (needs?.(fault) ? number : []));
    if (dawdling !== null || troubleMs > 0 || (needs !== undefined && only.length === 0)) continue;
    runs += 1;
    yield { ...run, only };
  }
}

for (const bug of casesOf(BUGS, BUGS.slice(0, 2)))
  t.test(`the seeds catch this bug: ${bug.name}`, async (t) => {
    for (const run of runsFor(bug)) {
      const { failure } = simulate({ ...run, Replica: bug.Replica });
      if (failure === null) continue;
      t.ok(bug.by.includes(failure.check), `seed ${run.seed}, ${failure.check}: ${failure.message}`);
      t.equal(simulate(run).failure, null, 'the seed passes without the bug');
      return;
    }
    t.fail(`not caught in ${RUNS_MAX} runs`);
  });
