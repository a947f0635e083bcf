// The insider finds planted bugs of authority and of replays by itself, in the search and in the seeds.
// Suite: long, split, background.

import t from 'tap';
import { AuthorityChecks } from '../../lab/sim/checks/authority-checks.ts';
import { drawPlan } from '../../lab/sim/plan.ts';
import { simulate } from '../../lab/sim/run.ts';
import { attackIn, type Upheaval } from '../../lab/sim/search/attack.ts';
import { playTask } from '../../lab/sim/search/safety.ts';
import { AttackSearch } from '../../lab/sim/search/search.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { INSIDER_BUGS } from '../support/planted/authority-and-replay.ts';
import { npmRunSim } from '../support/program.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

/** A bug must be found within this many runs with an insider. So no test depends on one seed. */
const RUNS_MAX = 30;
const SEARCH_SEED = 1;
const HOLES_OF_0_4_0 = INSIDER_BUGS.slice(0, 2);

/** Returns the first upheavals that a search plays. */
function drawUpheavals(count: number): Upheaval[] {
  const search = new AttackSearch(SEARCH_SEED);
  const upheavals: Upheaval[] = [];
  while (upheavals.length < count) {
    const task = search.nextTask();
    if ('upheaval' in task) upheavals.push(task);
  }
  return upheavals;
}

/** Yields the runs of the first seeds that have an insider. */
function* runsWithInsider() {
  for (let seed = 1, runs = 0; runs < RUNS_MAX; seed++) {
    const run = { seed, n: null, ms: 15_000, realSignatures: false };
    if (!drawPlan(run).faults.some(({ kind }) => kind === 'insider')) continue;
    runs += 1;
    yield run;
  }
}

for (const { name, Replica, by } of casesOf(INSIDER_BUGS, HOLES_OF_0_4_0))
  t.test(`[BLK-12] [LANE-11] the search finds that ${name}`, async (t) => {
    for (const upheaval of drawUpheavals(RUNS_MAX)) {
      const result = playTask(upheaval, { Replica });
      if (!('failure' in result) || result.failure === null) continue;
      t.equal(result.failure.check, by, `${JSON.stringify(upheaval)}: ${result.failure.message}`);
      return;
    }
    t.fail(`not found in ${RUNS_MAX} upheavals`);
  });

for (const { name, Replica, by } of casesOf(HOLES_OF_0_4_0, []))
  t.test(`[BLK-12] [LANE-11] the seeds find that ${name}`, async (t) => {
    for (const run of runsWithInsider()) {
      const { failure } = simulate({ ...run, Replica });
      if (failure?.check !== by) continue;
      t.equal(simulate(run).failure, null, `seed ${run.seed} passes without the bug, and with it: ${failure.message}`);
      return;
    }
    t.fail(`not found in ${RUNS_MAX} seeds`);
  });

const upheavals = drawUpheavals(6);
for (const upheaval of casesOf(upheavals, upheavals.slice(0, 1)))
  t.test(`without a bug, upheaval ${upheaval.upheaval} passes`, async (t) => {
    t.same(playTask(upheaval), { attack: upheaval, failure: null });
  });

if (runsIn('long'))
  t.test('a script keeps its insider or upheaval, and a wrong seed names its field', async (t) => {
    const upheaval = upheavals[0]!; // six were drawn
    const attack = { setting: upheaval.setting, lies: [], insider: 7 };
    t.same(attackIn(upheaval), upheaval);
    t.same(attackIn(attack), attack);
    t.match(attackIn({ ...upheaval, upheaval: -1 }), /^upheaval: a whole number/);
    t.match(attackIn({ ...attack, insider: 'yes' }), /^insider: a whole number/);
  });

if (runsIn('release'))
  t.test('npm run sim -- --attack replays an upheaval', async (t) => {
    t.match(await npmRunSim(['--attack', JSON.stringify(upheavals[0])]), { code: 0, stdout: /^held +safety/ });
  });

if (runsIn('long'))
  t.test('EPO-4: the judge demands the signature of a new key, but not of a key that stays', async (t) => {
    const cluster = new Cluster({ operators: true });
    const operators = new Operators(cluster);
    cluster.submit(0, operators.bundle([{ change: 'change-address', name: 'node-1', address: 'ws://moved:5' }]));
    const blocks: Block[] = [];
    cluster.stepTaps.push((_, { deliver }) => blocks.push(...deliver.map(({ block }) => block)));
    cluster.until(() => cluster.latestEpoch.epoch === 1, 5_000);

    const checkUnsignedKey = (publicKey: Uint8Array) => {
      const bundles = [operators.bundle([{ change: 'replace-replica-key', name: 'node-1', publicKey }])];
      new AuthorityChecks(cluster.crypto).checkBlock({ ...blocks[0]!, bundles }, cluster.latestEpoch);
    };
    t.doesNotThrow(() => checkUnsignedKey(cluster.keys[1]!.publicKey));
    t.throws(() => checkUnsignedKey(operators.newKey('node-1').publicKey), /its new key has not signed/);
  });
