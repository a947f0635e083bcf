// `npm run bench`: measures whole clusters of real processes on this machine. This is the main file of lab/bench/. It
// parses the options, runs the chosen parts one after the other, and prints their tables. docs/explain/benchmarks.md
// explains the results.
//
// A bare number, such as 5 ms, says more about the machine than about synod. So the bench also measures baselines in
// the same run: the best that this disk, processor and loopback interface can do. Speed is then judged as a ratio to a
// baseline or to another measurement of the run, which a slow machine affects too.
//
// Three rules keep the results honest:
//   - The replicas are `synod start` processes, and are watched only from outside. A run that replaces signatures or
//     synced writes with stand-ins says so in its name.
//   - The main loads run in processes of their own, and each part starts a fresh cluster.
//   - Failed submissions and view changes are shown beside the rates.
//
// Example: `npm run bench -- --only throughput --n 4 --check` measures the baselines, and then four replicas under full
// load, half load and one bundle at a time. It exits with 1 if the latency is more than three times its baseline, or if
// another target is missed.
//
// How the folder fits together:
//   harness/                                  clusters, hosts, loads and worker processes (begin with cluster.ts)
//   baselines.ts, baseline-tasks.ts, exchange.ts    the baselines; paths.ts counts what a commit needs
//   scenarios.ts                              throughput and latency
//   failover.ts, epochs.ts, catch-up.ts       a crashed primary, an epoch change, and a new node
//   siege.ts, attacks.ts, faulty-member.ts    the rate under attack
//   delays.ts, distance.ts, sweeps.ts         slow and thin links, and comparisons with CometBFT and etcd
//   trade-offs.ts                             the six protocols side by side, for a lone user and for a crowd
//   payments.ts, execution.ts                 signed payments up to their proved outcomes, and their execution
//   evm.ts, state.ts                          other costs of applications (state.ts is a program of its own)
//   features.ts, features/                    every feature through each interface, at two sizes
//   capacity.ts                               the resources that a host needs
//   age.ts                                    the chores of a node with a long history
//   targets.ts, report.ts, figures.ts         the targets, the tables and the drawings

import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { END_SIGNALS } from '../../cli/shared/cluster.ts';
import { integerParser } from '../../cli/shared/values.ts';
import { membersMin, type Protocol, protocols } from '../../protocol/base/modes.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { measureAge } from './age.ts';
import { measureBaselines } from './baselines.ts';
import { measureCapacity } from './capacity.ts';
import { type CatchUpResult, measureCatchUp } from './catch-up.ts';
import { type DelaysResult, measureDelays } from './delays.ts';
import { distanceTable, measureDistance, type Placement, placements } from './distance.ts';
import { type EpochsResult, measureEpochs } from './epochs.ts';
import { measureEvm } from './evm.ts';
import { measureExecution } from './execution.ts';
import { type FailoverResult, measureFailover } from './failover.ts';
import { MEMBER_ATTACKS, type MemberAttack } from './faulty-member.ts';
import { featuresTable, measureFeatures } from './features.ts';
import { drawResults } from './figures.ts';
import { makeDirectory, removeDirectory } from './harness/cluster.ts';
import { isIsolated, isolate } from './harness/hosts.ts';
import { hotSpots } from './harness/hot-spots.ts';
import { findRivals } from './harness/systems.ts';
import { measurePayments } from './payments.ts';
import { asJson, asTables, describeMachine, loadNow, revisionNow } from './report.ts';
import type { RunResult } from './run-result.ts';
import { runScenario, type Scenario, type ScenarioResult } from './scenarios.ts';
import { measureCrowd, measureFaultyMember, measureSiege } from './siege.ts';
import {
  LEDGER_LINES,
  protocolLike,
  SWEEPS,
  type SweepPlan,
  SYSTEMS,
  type SystemName,
  sweep,
  sweepTable,
} from './sweeps.ts';
import { targetsOf } from './targets.ts';
import { measureTradeOffs, tradeOffsTable } from './trade-offs.ts';

const parts = [
  'throughput',
  'ceiling',
  'soak',
  'failover',
  'epochs',
  'catch-up',
  'baselines',
  'family',
  'delays',
  'siege',
  'member',
  'crowd',
  'features',
  'payments',
  'execution',
  'capacity',
  'evm',
  'age',
  'distance',
  'protocols',
  ...SWEEPS,
  'ledger',
] as const;
const skippedInHaste: readonly string[] = [
  'soak',
  'family',
  'delays',
  'siege',
  'member',
  'crowd',
  'features',
  'payments',
  'execution',
  'capacity',
  'distance',
  'protocols',
  ...SWEEPS,
  'ledger',
];
type Part = (typeof parts)[number];
const withOwnTable: readonly Part[] = [
  'capacity',
  'features',
  'payments',
  'execution',
  'member',
  'evm',
  'age',
  'distance',
  'protocols',
  ...SWEEPS,
  'ledger',
];

interface Options {
  readonly quick?: true;
  readonly only?: readonly Part[];
  readonly seconds?: number;
  readonly json?: string;
  readonly protocol?: readonly Protocol[];
  readonly attack?: readonly MemberAttack[];
  readonly placement?: readonly Placement[];
  readonly n?: number;
  readonly size?: number;
  readonly bundle?: number;
  readonly sync?: 'on' | 'off';
  readonly viewTimeout?: number;
  readonly recorder?: readonly number[];
  readonly chain?: number;
  readonly blocks?: number;
  readonly engine: Backend;
  readonly rows?: readonly string[];
  readonly seed: number;
  readonly users?: readonly number[];
  readonly rates?: readonly number[];
  readonly systems?: readonly SystemName[];
  readonly mbit?: readonly number[];
  readonly delay: number;
  readonly relay?: true;
  readonly warmup: number;
  readonly rounds: number;
  readonly results: string;
  readonly draw?: true;
  readonly profile?: string;
  readonly check?: true;
}

const wholeNumbers =
  (low: number, high: number) =>
  (text: string, before: readonly number[] = []) => [...before, integerParser(low, high)(text)];

const program = new Command('bench')
  .description('measure a whole cluster on this machine, beside the baselines that the machine sets')
  .option('--quick', 'a few short runs in place of all of them; features: only the usual sizes')
  .addOption(new Option('--only <part...>', 'one or more parts').choices(parts))
  .option(
    '--seconds <n>',
    'length of each measured phase (default: 10; quick: 3; distance, protocols: 15)',
    integerParser(1, 3600),
  )
  .addOption(
    new Option('--protocol <name...>', 'protocols (default: all; links, users: pbft and raft)').choices(protocols),
  )
  .addOption(new Option('--attack <name...>', 'attacks for the part `member` (default: all)').choices(MEMBER_ATTACKS))
  .addOption(new Option('--placement <name...>', 'distance: where the members are (default: all)').choices(placements))
  .option('--n <n>', 'replicas (default: 4 and 7; links: 4; users: the fewest)', integerParser(3, 31))
  .option(
    '--size <bytes>',
    'size of a transaction (default: 256 and 1024; links: 1024; users: 256)',
    integerParser(1, 100_000),
  )
  .option('--bundle <n>', 'transactions in a bundle (default: 1 and 500)', integerParser(1, 1024))
  .addOption(new Option('--sync <which>', 'only with, or only without, waiting for the disk').choices(['on', 'off']))
  .option('--view-timeout <ms>', 'view timeout (default: as in a new chain)', integerParser(300, 600_000))
  .option(
    '--recorder <mib...>',
    'flight recorder sizes, assigned to the replicas in rotation; 0: none (default: as in a new node)',
    wholeNumbers(0, 65_536),
  )
  .option('--chain <mib>', 'size of the chain for catch-up (default: 1024; quick: 64)', integerParser(1, 65_536))
  .option('--blocks <n>', 'age: blocks of the older log (default: 1000000; quick: 100000)', integerParser(1, 1e9))
  .addOption(
    new Option('--engine <name>', 'age: the storage engine')
      .choices(['rocksdb', 'classic-level'] as const)
      .default('rocksdb' as const),
  )
  .option('--rows <text...>', 'features: only the rows that contain one of these texts; saves no results')
  .option('--seed <n>', 'features: the seed of the inputs', integerParser(0, 1e9), 1)
  .option(
    '--users <n...>',
    'links, users, ledger: the loads (default: 4 to 1500; 1 to 10000; 1 to 1000)',
    wholeNumbers(1, 20_000),
  )
  .option(
    '--rates <n...>',
    'links, users, ledger: open loops after those loads, in requests per second (default: none)',
    wholeNumbers(1, 20_000),
  )
  .addOption(
    new Option(
      '--systems <name...>',
      'links, users: the systems (default: those of --protocol, the observer, and the rivals on the PATH)',
    ).choices(SYSTEMS),
  )
  .option('--mbit <n...>', "links: each member's uplink; the last repeats (default: 20)", wholeNumbers(1, 100_000))
  .option('--delay <ms>', 'links: delay between members, in each direction; uses the relay', integerParser(0, 1_000), 0)
  .option('--relay', 'links: use the relay in user space, even as root')
  .option(
    '--warmup <seconds>',
    'links, users, ledger, distance, protocols: seconds of load before synod is first measured',
    integerParser(0, 600),
    15,
  )
  .option(
    '--rounds <n>',
    'links, users, ledger, distance: how often each system gets its turn',
    integerParser(1, 99),
    1,
  )
  .option(
    '--results <dir>',
    'links, users, distance, protocols, features: where their results are saved',
    'bench-results',
  )
  .option('--draw', 'measure nothing, and draw the saved results as SVG')
  .option('--json <file>', 'also write the results of the other parts to this file')
  .option('--profile <dir>', 'leave CPU profiles there, and print where the time went; slows the run')
  .option('--check', 'exit with 1 if a target is missed')
  .action((options: Options) => (options.draw ? draw(options) : bench(options)));

// Exit handlers end all children.
for (const signal of END_SIGNALS) process.on(signal, () => process.exit(130));

await program.parseAsync();

function draw({ results }: Options): void {
  const figures = drawResults(results);
  if (figures.length === 0)
    program.error(`${results} holds no results; run --only links, users, distance or protocols first`);
  process.stdout.write(`${figures.join('\n')}\n`);
}

async function bench(options: Options): Promise<void> {
  const startedAt = new Date().toISOString();
  const loadBefore = loadNow();
  const seconds = options.seconds ?? (options.quick ? 3 : 10);
  const only = options.only ?? (options.protocol === undefined ? undefined : ['family']);
  const wants = (part: Part) => only?.includes(part) ?? !(skippedInHaste.includes(part) && options.quick);
  const profileDirectory = options.profile === undefined ? null : resolve(options.profile);
  const viewTimeoutMs = options.viewTimeout ?? null;
  const recorderMiB = options.recorder ?? [];
  if (options.n !== undefined && options.n < membersMin('pbft') && (wants('throughput') || wants('failover')))
    program.error(
      `--n ${options.n}: pbft needs at least ${membersMin('pbft')} replicas; --only family measures others`,
    );
  if (profileDirectory !== null) mkdirSync(profileDirectory, { recursive: true });

  await printOwnTables(options, seconds, wants);
  // Those tables need no baselines.
  if (only?.every((part) => withOwnTable.includes(part)) && options.json === undefined) return;
  say('baselines');
  const baselines = await inDirectory((directory) =>
    measureBaselines({
      directory,
      processes: options.n ?? 4,
      replicas: chosen(options.n, options.quick ? [4] : [4, 7]).filter((n) => n >= membersMin('pbft')),
      ms: options.quick ? 300 : 1_000,
    }),
  );
  const scenarios: ScenarioResult[] = [];
  for (const scenario of plan(options, seconds, wants)) {
    say(scenario.name);
    scenarios.push(await runScenario(scenario, { profileDirectory, viewTimeoutMs, recorderMiB }));
  }
  const failover: FailoverResult[] = [];
  for (const n of wants('failover') ? chosen(options.n, options.quick ? [4] : [4, 7]) : []) {
    say(`failover, n = ${n}`);
    failover.push(await measureFailover({ n, rounds: options.quick ? 1 : 3, viewTimeoutMs, recorderMiB }));
  }
  let epochs: EpochsResult | null = null;
  if (wants('epochs')) {
    say('changes of the epoch');
    epochs = await measureEpochs({ rounds: options.quick ? 1 : 3, viewTimeoutMs, recorderMiB });
  }
  let catchUp: CatchUpResult | null = null;
  if (wants('catch-up')) {
    const mib = options.chain ?? (options.quick ? 64 : 1_024);
    say(`catch-up over ${mib} MiB`);
    catchUp = await measureCatchUp({ mib, recorderMiB });
  }
  const delays: DelaysResult[] = [];
  for (const protocol of wants('delays') ? (options.protocol ?? protocols) : []) {
    say(`message delays of ${protocol}`);
    delays.push(await measureDelays({ protocol, requests: 20, recorderMiB }));
  }
  const siege = wants('siege') ? `\n${await measureSiege(seconds, say)}\n` : '';
  const crowd = wants('crowd') ? `\n${await measureCrowd(seconds)}\n` : '';
  const result: RunResult = {
    startedAt,
    machine: describeMachine(loadBefore),
    baselines,
    scenarios,
    failover,
    epochs,
    catchUp,
    delays,
  };
  const targets = targetsOf(result);
  process.stdout.write(asTables(result, targets) + siege + crowd);
  if (profileDirectory !== null) process.stdout.write(`\n${hotSpots(profileDirectory)}`);
  if (options.json !== undefined) {
    mkdirSync(dirname(resolve(options.json)), { recursive: true });
    writeFileSync(options.json, asJson(result, targets));
  }
  if (options.check && targets.some(({ met }) => !met)) process.exitCode = 1;
}

/** Runs the parts that print a table of their own. */
async function printOwnTables(options: Options, seconds: number, wants: (part: Part) => boolean): Promise<void> {
  const { only, viewTimeout: viewTimeoutMs = null } = options;
  const plans = SWEEPS.filter(wants).map((part) => [part, sweepPlan(part, options, seconds)] as const);
  if (wants('links') && !isIsolated && !options.relay && options.delay === 0) {
    const exitCode = await isolate();
    if (exitCode !== null) process.exit(exitCode);
    say('network namespaces need Linux, root and iproute2, so a relay in user space limits the links');
  }
  for (const [part, plan] of plans) {
    const result = await sweep(plan, (what) => say(`${part}, ${what}`));
    process.stdout.write(`${sweepTable(result)}\n`);
    save(options.results, part, result);
  }
  if (wants('ledger')) {
    const plan = { ...sweepPlan('users', options, seconds), users: options.users ?? [1, 10, 100, 1_000] };
    process.stdout.write(`${sweepTable(await sweep(plan, (what) => say(`ledger, ${what}`), LEDGER_LINES))}\n`);
  }
  const times = { seconds: options.seconds ?? 15, warmupSeconds: options.warmup };
  if (wants('distance')) {
    const result = await measureDistance(
      { placements: options.placement ?? placements, rounds: options.rounds, ...times },
      say,
    );
    process.stdout.write(`${distanceTable(result)}\n`);
    save(options.results, 'distance', result);
  }
  if (wants('protocols')) {
    const result = await measureTradeOffs({ protocols: options.protocol ?? protocols, ...times }, say);
    process.stdout.write(`${tradeOffsTable(result)}\n`);
    save(options.results, 'protocols', result);
  }
  if (wants('capacity')) {
    say('capacity');
    process.stdout.write(`${await measureCapacity(seconds)}\n\n`);
  }
  if (wants('features')) await printFeatures(options);
  if (wants('payments')) process.stdout.write(`${await measurePayments(seconds)}\n\n`);
  if (wants('execution')) process.stdout.write(`${measureExecution(seconds)}\n\n`);
  // It needs geth, so it runs only if it is named.
  if (only?.includes('evm')) process.stdout.write(`${await measureEvm(seconds, say)}\n\n`);
  // It takes half an hour, so it too runs only if it is named.
  const blocks = options.blocks ?? (options.quick ? 100_000 : 1_000_000);
  if (only?.includes('age')) process.stdout.write(`${await measureAge({ blocks, engine: options.engine }, say)}\n\n`);
  if (wants('member'))
    process.stdout.write(
      `${await measureFaultyMember(options.attack ?? MEMBER_ATTACKS, { seconds, viewTimeoutMs }, say)}\n\n`,
    );
}

async function printFeatures({ rows, seed, quick, profile, results }: Options): Promise<void> {
  const profileDirectory = profile === undefined ? null : resolve(profile);
  const plan = { rows, seed, isUsualSizeOnly: quick === true, profileDirectory };
  const result = await measureFeatures(plan, (what) => say(`features, ${what}`));
  if (result.rows.length === 0) program.error(`--rows: no row contains ${rows?.join(' or ')}`);

  process.stdout.write(`${featuresTable(result)}\n`);
  if (profileDirectory !== null) process.stdout.write(hotSpots(profileDirectory));
  if (result.rows.some(({ samples }) => samples.includes(null))) process.exitCode = 1;
  // A few rows must not replace the whole table.
  if (rows === undefined) save(results, 'features', result);
}

/** Saves a result, and draws it. */
function save(directory: string, part: Part, result: object): void {
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, `${part}.json`), `${JSON.stringify(result, null, 2)}\n`);
  drawResults(directory);
}

function plan(options: Options, seconds: number, wants: (part: Part) => boolean): Scenario[] {
  const { quick } = options;
  const sizes = chosen(options.size, quick ? [256] : [256, 1024]);
  const bundles = chosen(options.bundle, [1, 500]);
  const replicas = chosen(options.n, quick ? [4] : [4, 7]);
  const defaultSyncs = quick ? [true] : [true, false];
  const syncs = options.sync === undefined ? defaultSyncs : [options.sync === 'on'];
  const scenario = (n: number, size: number, bundle: number, sync: boolean, sign = true, times = 1): Scenario => ({
    protocol: 'pbft',
    name: `n=${n} ${size} B x ${bundle}${sync ? '' : ', no sync'}${sign ? '' : ', no signatures'}${times > 1 ? ', soak' : ''}`,
    n,
    transactionBytes: size,
    bundle,
    standIns: { sign: !sign, sync: !sync },
    seconds: seconds * times,
    withLatency: times === 1 && sign,
  });
  // The fewest replicas that tolerate one fault.
  const ofFamily = (protocol: Protocol, bundle: number): Scenario => {
    const n = options.n ?? membersMin(protocol);
    return { ...scenario(n, size, bundle, true), protocol, name: `${protocol}, n=${n} ${size} B x ${bundle}` };
  };
  const first = options.n ?? 4;
  const size = options.size ?? 256;
  const large = options.bundle ?? 500;
  return [
    ...(wants('throughput')
      ? replicas.flatMap((n) =>
          sizes.flatMap((size) => bundles.flatMap((bundle) => syncs.map((sync) => scenario(n, size, bundle, sync)))),
        )
      : []),
    ...(wants('family')
      ? bundles.flatMap((bundle) => (options.protocol ?? protocols).map((protocol) => ofFamily(protocol, bundle)))
      : []),
    ...(wants('ceiling') ? [scenario(first, size, large, false, false)] : []),
    ...(wants('soak') ? [scenario(first, size, large, true, true, 6)] : []),
  ];
}

function sweepPlan(part: (typeof SWEEPS)[number], options: Options, seconds: number): SweepPlan {
  const { n, rounds, mbit = [20], protocol: protocols = ['pbft', 'raft'] } = options;
  const transactionBytes = options.size ?? (part === 'links' ? 1_024 : 256);
  const users = options.users ?? (part === 'links' ? [4, 40, 150, 400, 1_500] : [1, 10, 100, 1_000, 10_000]);
  const uplinks = Array.from({ length: n ?? 4 }, (_, i) => mbit[i] ?? mbit.at(-1)!);
  if (transactionBytes < 32) program.error(`--size ${transactionBytes}: ${part} needs at least 32 bytes`);
  if (mbit.length > uplinks.length) program.error(`--mbit: more uplinks than the ${uplinks.length} members; give --n`);
  const observer = protocols.includes('pbft') ? (['observer'] as const) : [];
  const systems = options.systems ?? [...protocols, ...observer, 'cometbft', 'etcd'];
  const missing = options.systems?.find((name) => (name === 'cometbft' || name === 'etcd') && !findRivals().has(name));
  if (missing !== undefined) program.error(`--systems: ${missing} is not on the PATH`);
  for (const name of options.systems ?? protocols)
    if (uplinks.length < membersMin(protocolLike(name))) program.error(`--n ${n}: too few replicas for ${name}`);
  const links = part === 'links' ? { mbit: uplinks, delayMs: options.delay } : null;
  return {
    revision: revisionNow(),
    links,
    n,
    systems,
    users,
    rates: options.rates ?? [],
    transactionBytes,
    seconds,
    warmupSeconds: options.warmup,
    rounds,
  };
}

function chosen(asked: number | undefined, all: readonly number[]): readonly number[] {
  return asked === undefined ? all : [asked];
}

async function inDirectory<T>(run: (directory: string) => Promise<T>): Promise<T> {
  const directory = makeDirectory();
  try {
    return await run(directory);
  } finally {
    removeDirectory(directory);
  }
}

/** Writes progress to standard error, apart from the tables. */
function say(sentence: string): void {
  process.stderr.write(`bench: ${sentence}\n`);
}
