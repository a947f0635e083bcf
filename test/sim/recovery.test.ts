// The seeds recover networks under every protocol, and find the faults of a recovery without knowing them. Each fault
// is planted in a copy of the built code, by taking a rule out of the product.
// Suite: long, split, background.

import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import type { CheckName } from '../../lab/sim/failure.ts';
import { drawPlan } from '../../lab/sim/plan.ts';
import type { SimulationOptions, simulate } from '../../lab/sim/run.ts';
import { checkRecovery, type RecoveryTrialOptions } from '../../lab/sim/trials/recovery/recovery.ts';
import { isByzantine, type Protocol, protocols } from '../../protocol/base/modes.ts';
import { patchedBuild } from '../support/hosts/builds.ts';
import { casesOf, runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** The default range of `npm run sim`. */
const SEEDS = Array.from({ length: 100 }, (_, i) => i + 1);

/** The trial of a recovery does not depend on `ms`, or on the other faults. */
const runOf = (protocol: Protocol, seed: number): SimulationOptions => ({
  seed,
  protocol,
  n: null,
  ms: 1_000,
  realSignatures: null,
});

/** Returns the default seeds that lose a quorum: the run without its other faults, and the trial alone. */
function listRecoveries(protocol: Protocol): { run: SimulationOptions; trial: RecoveryTrialOptions }[] {
  return SEEDS.flatMap((seed) => {
    const run = runOf(protocol, seed);
    const plan = drawPlan(run);
    return plan.faults.flatMap((fault, number) =>
      fault.kind === 'lost-quorum'
        ? { run: { ...run, only: [number] }, trial: { protocol, plan, seed: fault.seed } }
        : [],
    );
  });
}

if (runsIn('long')) {
  t.test('under every protocol many default seeds lose a quorum, in crash-fault mode often of three', async (t) => {
    for (const protocol of protocols) {
      const sizes = listRecoveries(protocol).map(({ trial }) => trial.plan.n);
      t.ok(sizes.length > SEEDS.length / 3, `${protocol}: ${sizes.length} recoveries`);
      if (isByzantine(protocol)) continue;

      const ofThree = SEEDS.filter((seed) => drawPlan(runOf(protocol, seed)).n === 3);
      t.ok(ofThree.length > SEEDS.length / 3, `${protocol}: ${ofThree.length} seeds with three members`);
      t.ok(sizes.includes(3));
    }
  });

  t.test('the lost quorum is the last fault, so the other faults keep their numbers', async (t) => {
    for (const { run, trial } of listRecoveries('pbft')) t.strictSame(run.only, [trial.plan.faults.length - 1]);
  });

  t.test('GRD-10: a lone main takes an auxiliary into an epoch that begins at a signed checkpoint', async (t) => {
    const plan = drawPlan(runOf('cheap-paxos', 142));
    const [seed] = plan.faults.flatMap((fault) => (fault.kind === 'lost-quorum' ? fault.seed : []));
    const lines: string[] = [];
    checkRecovery({ protocol: 'cheap-paxos', plan, seed: seed!, onLine: (line) => lines.push(line) });
    const trace = lines.join('\n');
    t.match(trace, /node-0 absent, node-1 survivor, node-2 replaced/);
    t.match(trace, /^old [^\n]* node-1 checkpoint-stable (\S+)$.*^new [^\n]* node-1 checkpoint-stable \1$/ms);
  });

  t.test('REC-24: an auxiliary gives up a log that is two epochs ahead of the recovery', async (t) => {
    const plan = drawPlan({ ...runOf('cheap-paxos', 3201154270), ms: 30_000 });
    const [seed] = plan.faults.flatMap((fault) => (fault.kind === 'lost-quorum' ? fault.seed : []));
    const lines: string[] = [];
    checkRecovery({ protocol: 'cheap-paxos', plan, seed: seed!, onLine: (line) => lines.push(line) });
    t.match(
      lines.join('\n'),
      /node-4 starts in epoch 2 .*ends epoch 0 .*node-4 accepts the recovery, with [^\n]* 0$/ms,
    );
  });

  t.test('GEN-2: the same recovery goes the same way', async (t) => {
    const { trial } = listRecoveries('raft')[0]!;
    t.strictSame(checkRecovery(trial), checkRecovery(trial));
  });
}

if (runsIn('release'))
  for (const protocol of protocols)
    t.test(`${protocol}: the default seeds recover in every way, and pass`, async (t) => {
      const lines = new Set<string>();
      const onLine = (line: string) =>
        void (line.includes(' hears ') || lines.add(line.replace(/^(\w+) \| *[\d.]+/, '$1')));
      for (const { trial } of listRecoveries(protocol)) checkRecovery({ ...trial, onLine });

      const ways = {
        'from a survivor': /the quorum is lost:.* survivor/,
        'from backups alone': /the quorum is lost:(?!.* survivor)/,
        'with lost blocks': /a recovery ends .* at block (\d+) of (?!\1\b)/,
        'with a member that needs a new key to rejoin': /new history submit: replace-replica-key/,
        ...(!isByzantine(protocol) && { 'with an old member that stops': /sees the recovery, and freezes/ }),
      };
      for (const [way, pattern] of Object.entries(ways))
        t.ok(
          [...lines].some((line) => pattern.test(line)),
          way,
        );
    });

interface Bug {
  readonly name: string;
  readonly patch: readonly [file: string, from: RegExp, to: string];
  readonly protocols: readonly Protocol[];
  readonly by: CheckName;
}

const BUGS: readonly Bug[] = [
  {
    name: 'REC-42: a vote counts in any epoch that has its number',
    patch: ['protocol/epoch/history.js', /export function countsInHistory\(.*\) \{/, '$& return true;'],
    protocols: ['raft', ...protocols.filter((protocol) => protocol !== 'raft')],
    by: 'histories-stay-apart',
  },
  {
    name: 'REC-44: a member waits for blocks that an auxiliary has skipped',
    patch: ['protocol/engine/recovery-state.js', /height < state\.gapEnd/, 'false'],
    protocols: ['cheap-paxos'],
    by: 'recovered-chain-orders',
  },
  {
    name: 'REC-44: the base need not be reachable',
    patch: ['protocol/engine/recovery-plan.js', /canReach = canReachBase/, 'canReach = () => true'],
    protocols: ['cheap-paxos'],
    by: 'recovered-chain-orders',
  },
  {
    name: 'REC-45: the plan names no block below its base',
    patch: ['protocol/engine/recovery-plan.js', /lostBlocks: \[.*\.\.\.above\]/, 'lostBlocks: above'],
    protocols: ['cheap-paxos'],
    by: 'losses-are-named',
  },
];

const cases = BUGS.flatMap((bug) => bug.protocols.map((protocol) => ({ ...bug, protocol })));
/** Each landing has one fault of the votes and one of the draft, which the first seeds find. */
const quickCases = [cases[0]!, cases.at(-1)!];

for (const { name, patch, protocol, by } of casesOf(cases, quickCases))
  t.test(`${name}: the default seeds of ${protocol} find that`, async (t) => {
    const dist = dirname(dirname(patchedBuild(testdir(t), '0.0.0', [patch])));
    const load = (path: string) => import(pathToFileURL(join(dist, 'lab/sim', path)).href);
    const planted: { simulate: typeof simulate; checkRecovery: typeof checkRecovery } = {
      ...(await load('run.js')),
      ...(await load('trials/recovery/recovery.js')),
    };
    const fails = (trial: RecoveryTrialOptions) => {
      try {
        planted.checkRecovery(trial);
        return false;
      } catch {
        return true;
      }
    };

    // To save time, the search plays only the trial. The seed's run must then report the failure.
    const found = listRecoveries(protocol).find(({ trial }) => fails(trial));
    if (found === undefined) return t.fail(`not found in ${SEEDS.length} seeds`);
    const { failure } = planted.simulate(found.run);
    t.equal(failure?.check, by, `seed ${found.run.seed}: ${failure?.message}`);
    t.doesNotThrow(() => checkRecovery(found.trial), 'the trial passes without the bug');
  });
