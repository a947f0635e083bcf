// Tests the judge: no excuse hides the planted fault beside it, and a faulty member's trouble excuses nothing.
// Suite: long, split, background.

import t from 'tap';
import { addCoverage, describeCoverage, emptyCoverage } from '../../lab/sim/checks/coverage.ts';
import { EXCUSES, type Excuse, withExcuses } from '../../lab/sim/checks/excuses.ts';
import { CheckFailure } from '../../lab/sim/failure.ts';
import { Random } from '../../lab/sim/random.ts';
import { simulate } from '../../lab/sim/run.ts';
import { checkRate } from '../../lab/sim/trials/slowed.ts';
import { watchWaits } from '../../lab/sim/trials/waits.ts';
import { OpenLoad } from '../../lab/sim/users/open-load.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import { FOR_EVER, SCENES, Stage, T } from '../support/planted/excuses.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

/** Plays an excuse's scene. Returns the judge's failure or null, and whether the excuse's condition ever held. */
function playScene(excuse: Excuse, { isPlanted = false, isWithdrawn = false }) {
  let wasAsked = false;
  const decide = (asked: Excuse) => {
    wasAsked ||= asked === excuse;
    return asked !== excuse || !isWithdrawn;
  };

  try {
    withExcuses(decide, () => SCENES[excuse].play(isPlanted));
    return { failure: null, wasAsked };
  } catch (error) {
    if (!(error instanceof CheckFailure)) throw error;
    return { failure: `${error.check}: ${error.message}`, wasAsked };
  }
}

// Each excuse has a scene by its type, and a missing one would also throw here.
const excuses = Object.keys(EXCUSES) as Excuse[]; // the keys of a literal
const quick = excuses.filter((excuse) => SCENES[excuse].isSlow !== true);

for (const excuse of casesOf(excuses, quick))
  t.test(`${excuse}: the judge still fails if ${SCENES[excuse].fault}`, async (t) => {
    t.equal(playScene(excuse, {}).failure, null, `the scene passes, because ${EXCUSES[excuse]}`);
    t.not(playScene(excuse, { isWithdrawn: true }).failure, null, 'the scene fails without the excuse');

    const { failure, wasAsked } = playScene(excuse, { isPlanted: true });
    t.match(failure ?? 'no failure', SCENES[excuse].caughtBy, 'the planted fault is caught');
    t.ok(wasAsked, 'although the excuse was granted');
  });

// ---- what excuses nothing -------------------------------------------------------------------------------------------

const users = () => ({ key: standInKey('users'), random: new Random(1) });

if (runsIn('long')) {
  for (const delayMs of [50, 1_000])
    t.test(`a faulty member's links of ${delayMs} ms do not widen bound 5`, async (t) => {
      const stage = new Stage();
      stage.slowLinksOf([3], delayMs);
      stage.judgeWaits(3);
      stage.plantStandstill();
      t.throws(() => stage.pass(8), /the chain stays at height/);
    });

  t.test('a faulty backup with slow links does not widen bound 1', async (t) => {
    const stage = new Stage();
    stage.slowLinksOf([3], 300);
    stage.judgeWaits(3);
    stage.keepSubmitting([2], 1);
    stage.pass(11);
    stage.lose('batch', FOR_EVER, 1);
    stage.submitAt(1);
    t.throws(() => stage.pass(22), /the oldest bundle of node-1 waits/);
  });

  t.test("a faulty member's distance does not widen bounds 2 to 4", async (t) => {
    const stage = new Stage();
    const load = new OpenLoad(stage, { ...users(), members: [1], bundlesPerSecond: 1, bytes: 1 });
    const nearMs = load.bounds.behindMs;
    stage.network.distanceMs = (from, to) => (from === 3 || to === 3 ? 170 : 0);
    t.ok(load.bounds.behindMs > nearMs, "an honest member's distance does");
    stage.byzantine.add(3);
    t.equal(load.bounds.behindMs, nearMs);
  });

  t.test('a faulty member that is alone in the next epoch does not hide a standstill', async (t) => {
    const stage = new Stage({ operators: true });
    stage.byzantine.add(3);
    stage.judgeWaits(3);
    stage.tamper = (from, to, message) => {
      const isLost = from === 3 ? message.kind !== 'prepare' : message.kind === 'commit' && to !== 3;
      return isLost ? null : message;
    };
    stage.submit(1, new Operators(stage).bundle([{ change: 'set-parameter', parameter: 'window', value: 3 }]));
    stage.pass(0.5);
    stage.crash(3);
    t.same([stage.latestEpoch.epoch, stage.chain.size], [1, 0]);
    t.throws(() => stage.pass(120), /the chain stays at height/);
  });

  // ---- coverage -----------------------------------------------------------------------------------------------------

  t.test('the time of bounds 1 and 5 is either checked or excused', async (t) => {
    const stage = new Stage();
    const coverage = emptyCoverage();
    watchWaits(stage, new Set(), coverage);
    stage.pass(4.1);
    for (const id of [2, 3]) stage.crash(id);
    stage.pass(6);
    t.same(coverage.restedMs, { settling: 4 * T, 'too-many-away': 6 * T });
    t.same(coverage.checkedMs, { wait: 0, rate: 0, median: 0, behind: 0, standstill: 4 * T, deposed: 0 });
  });

  t.test('bounds 2 to 4 count as checked while a slow primary is tried', async (t) => {
    const stage = new Stage();
    const coverage = emptyCoverage();
    const began = stage.now;
    checkRate(stage, { how: 'censor' }, { ...users(), members: [0, 1, 2, 3] }, coverage);
    t.match(coverage.checkedMs, { rate: 24 * T, median: 24 * T, behind: stage.now - began });
  });

  t.test('a run accounts for its time after the faults, and the summary adds runs up', async (t) => {
    const { coverage, simulatedMs } = simulate({ seed: 7, n: 4, ms: 1_000, realSignatures: false, only: [] });
    const accountedMs = Object.values(coverage.restedMs).reduce((sum, ms) => sum + ms, coverage.checkedMs.wait);
    t.equal(coverage.healedMs, simulatedMs - 1_000);
    t.ok(coverage.checkedMs.wait > 0 && Math.abs(coverage.healedMs - accountedMs) <= T / 2, JSON.stringify(coverage));

    const sum = emptyCoverage();
    const checkedMs = { wait: 10, rate: 0, median: 0, behind: 20, standstill: 50, deposed: 30 };
    addCoverage(sum, { healedMs: 50, checkedMs, restedMs: { settling: 40 } });
    addCoverage(sum, { ...emptyCoverage(), healedMs: 50, restedMs: { 'too-many-away': 50 } });
    t.same(describeCoverage(sum, 200), [
      'bounds checked, of all time: wait 5 %, rate 0 %, median 0 %, behind 10 %, standstill 25 %, deposed 15 %',
      'bounds checked, of the time after the faults: wait 10 %, rate 0 %, median 0 %, behind 20 %, standstill 50 %, deposed 30 %',
      'excused, of the time after the faults: too-many-away 50 %, settling 40 %',
    ]);
  });
}
