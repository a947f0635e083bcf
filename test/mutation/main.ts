// `npm run test:mutants`: tries one-line mutants of the protocols, the chain state, the verifiers, the guard and the
// log, one at a time. Prints those that no nearby test detects.
//
// A rule's tag in a test says little if the test also passes without the rule. All mutants go into one copy of `dist/`,
// each behind a switch, and only the tests that reach a mutant run.
//
// This is our own tool, because StrykerJS chooses among test files, and ours are few and large. StrykerJS also knows
// nothing of rule tags, and its type checker needs an API that TypeScript 7 lacks.
//
// A survivor means only that no near test fails within 3 seconds; the simulator's seeds are left out. The log and
// catch-up have had no whole run, so survivors remain there.

import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { projectPath } from '../../daemon/process/project-files.ts';
import { Random } from '../../lab/sim/random.ts';
import { select, testFiles } from '../support/suite.ts';
import { harmless } from './harmless.ts';
import { type Mutant, plant } from './plant.ts';
import { placesMax } from './switch.ts';
import { type Job, jobOf, type NearTest, reachOf, verdictsOf } from './trials.ts';

const usage = `Usage: npm run test:mutants -- [options] [part of a name ...]

Tries the mistakes whose names contain one of the parts; all without a part. A name begins with its file: "protocol/raft".
Goes on where the last run stopped. Exit code 1: a mistake survived that test/mutation/harmless/ does not explain.

  --minutes N   begin nothing new after this time (default: 60)
  --seed N      the order of the mistakes (default: drawn, and printed)
  --jobs N      processes at the same time (default: 2)
  --tests LIST  only these test files or folders, with commas between them
  --again       try all again, also those whose code and tests are as before
  --list        print the names of the mistakes and end
`;

/** The code to mutate: code that decides, not code that only describes. */
const targets = [
  /^protocol\/(app|crash|epoch|paxos|pbft|raft)\/(?!explain)/,
  /^protocol\/base\/(bounds|quorum)\.js$/,
  /^protocol\/(shell|chain\/gaps|chain\/grant|engine\/start)\.js$/,
  /^protocol\/engine\/(begin-epoch|catch-up|checkpoints|client-sessions|crash-proof|fetch-scheduler|grants|chain-state|observer|recover|votes|wall-clock)\.js$/,
  /^protocol\/verify\/(conflict|epoch-chain|evidence|place|verify.*)\.js$/,
  /^keys\/guard\/(guard|rules|marks|pledges|sign-state|slots)\.js$/,
  // Not the disk in memory, which only tests and the simulator use, and not the words of errors.
  /^storage\/(?!memory|errors)/,
];

/** Returns the test files that the filters name. The default is those of four folders, and those marked `mutants`. */
function nearTests(filters?: readonly string[]): string[] {
  const all = testFiles();
  const near = all.filter(({ name, mutants }) => mutants || /^(protocol|keys|storage|loop)\//.test(name));
  return (filters?.flatMap((filter) => select(all, filter)) ?? near).map(({ name }) => name);
}

const root = projectPath('.');
const built = join(root, 'dist');
/** Holds a copy of dist/ with all mutants, each behind its switch, and their results. */
const workshop = join(root, 'dist-mutants');
const verdictsPath = join(workshop, 'verdicts.jsonl');

interface Verdict {
  readonly name: string;
  /** The first test that failed, or null. */
  readonly killer: string | null;
  readonly print: string;
}

async function main(): Promise<number> {
  const settings = readSettings();
  const mutants = prepare();
  const isMeant = ({ name }: Mutant) =>
    settings.parts.length === 0 || settings.parts.some((part) => name.includes(part));
  const meant = mutants.filter(isMeant);
  if (settings.list) {
    for (const { name } of meant) console.log(name);
    return 0;
  }
  const endsAt = Date.now() + settings.minutes * 60_000;
  console.log(`${meant.length} mistakes, seed ${settings.seed}, ${settings.minutes} minutes`);
  const tests: NearTest[] = [];
  await inParallel(settings.tests, settings.jobs, async (name) => {
    tests.push(...(await reachOf(workshop, name)));
  });
  const known = settings.again ? new Map<string, Verdict>() : readVerdicts();
  const survivors: string[] = [];
  let tried = 0;
  const conclude = (job: Job, killer: string | null) => {
    tried += 1;
    if (killer !== null) return;
    survivors.push(job.mutant.name);
    const [first] = job.tests;
    const tests = first === undefined ? 'no near test comes here' : `${job.tests.length} tests, first "${first.title}"`;
    console.log(`survived: ${job.mutant.name}  [${tests}]`);
  };
  const places = new Map(mutants.map((mutant, place) => [mutant, place]));
  const jobs = spread(meant, settings.seed).map((mutant) => jobOf(workshop, tests, mutant, places.get(mutant) ?? 0));
  const isKnown = ({ mutant, print }: Job) => known.get(mutant.name)?.print === print;
  for (const job of jobs.filter(isKnown)) conclude(job, known.get(job.mutant.name)?.killer ?? null);
  await inParallel(chunksOf(jobs.filter((job) => !isKnown(job))), settings.jobs, async (chunk) => {
    for await (const [job, killer] of verdictsOf(workshop, chunk, endsAt)) {
      const verdict: Verdict = { name: job.mutant.name, killer, print: job.print };
      appendFileSync(verdictsPath, `${JSON.stringify(verdict)}\n`);
      conclude(job, killer);
    }
  });
  return report(mutants, survivors, { tried, meant: meant.length });
}

/** The number of mutants in one batch. Each process tries several. */
function chunksOf(jobs: readonly Job[], size = 1000): Job[][] {
  return Array.from({ length: Math.ceil(jobs.length / size) }, (_, i) => jobs.slice(i * size, (i + 1) * size));
}

function report(mutants: readonly Mutant[], survivors: readonly string[], counts: { tried: number; meant: number }) {
  const unexplained = survivors.filter((name) => !harmless.has(name));
  const names = new Set(mutants.map(({ name }) => name));
  for (const name of harmless)
    if (!names.has(name)) console.log(`test/mutation/harmless/ explains a mistake that no longer exists: ${name}`);
  if (unexplained.length > 0) console.log('\nSurvivors that nothing explains:');
  for (const name of unexplained.sort()) console.log(`  ${name}`);
  const explained = survivors.length - unexplained.length;
  console.log(
    `${counts.tried} of ${counts.meant} tried: ${counts.tried - survivors.length} noticed, ${explained} harmless, ${unexplained.length} survived`,
  );
  return unexplained.length > 0 ? 1 : 0;
}

/** Copies what was built, and prepares the files that are changed. */
function prepare(): Mutant[] {
  if (!existsSync(built)) throw new Error('build first: node tools/setup.mjs');
  mkdirSync(workshop, { recursive: true });
  const isNew = (from: string, to: string) => {
    const before = statSync(to, { throwIfNoEntry: false });
    const after = statSync(from);
    if (from.endsWith('.compile-cache')) return false;
    return after.isDirectory() || (!/\.map$|\/\.[^/]*$/.test(from) && !((before?.mtimeMs ?? 0) > after.mtimeMs));
  };
  cpSync(built, workshop, { recursive: true, filter: isNew });
  const paths = readdirSync(built, { recursive: true, encoding: 'utf8' }).map((path) => path.replaceAll('\\', '/'));
  const mutants: Mutant[] = [];
  for (const path of paths
    .filter((path) => path.endsWith('.js') && targets.some((target) => target.test(path)))
    .sort()) {
    const planted = plant(path, readFileSync(join(built, path), 'utf8'), mutants.length);
    writeFileSync(join(workshop, path), planted.code);
    mutants.push(...planted.mutants);
  }
  writeFileSync(join(workshop, 'places.json'), JSON.stringify(mutants.map(({ name }) => name)));
  if (mutants.length > placesMax) throw new Error(`${mutants.length} places: enlarge placesMax`);
  return mutants;
}

function readVerdicts(): Map<string, Verdict> {
  if (!existsSync(verdictsPath)) return new Map();
  const lines = readFileSync(verdictsPath, 'utf8').split('\n').filter(Boolean);
  // Written by `main` alone.
  return new Map(lines.map((line) => JSON.parse(line) as Verdict).map((verdict) => [verdict.name, verdict]));
}

/** Orders mutants round-robin by function, so that a short run samples everything. */
function spread(mutants: readonly Mutant[], seed: number): Mutant[] {
  const counts = new Map<string, number>();
  const ranked = new Random(seed).shuffled(mutants).map((mutant) => {
    const member = mutant.name.slice(0, mutant.name.indexOf(':'));
    const rank = counts.get(member) ?? 0;
    counts.set(member, rank + 1);
    return { mutant, rank };
  });
  return ranked.sort((a, b) => a.rank - b.rank).map(({ mutant }) => mutant);
}

async function inParallel<T>(all: readonly T[], width: number, run: (each: T) => Promise<void>): Promise<void> {
  const queue = [...all];
  const worker = async () => {
    for (let each = queue.shift(); each !== undefined; each = queue.shift()) await run(each);
  };
  await Promise.all(Array.from({ length: width }, worker));
}

function readSettings() {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      minutes: { type: 'string', default: '60' },
      seed: { type: 'string', default: String(Math.floor(Math.random() * 1_000_000)) },
      jobs: { type: 'string', default: String(Math.min(2, availableParallelism())) },
      tests: { type: 'string' },
      again: { type: 'boolean', default: false },
      list: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  const minutes = Number(values.minutes);
  const seed = Number(values.seed);
  const jobs = Number(values.jobs);
  if (values.help || !(minutes > 0) || !Number.isInteger(seed) || !Number.isInteger(jobs) || jobs < 1) {
    process.stdout.write(usage);
    process.exit(values.help ? 0 : 2);
  }
  return {
    minutes,
    seed,
    jobs,
    tests: nearTests(values.tests?.split(',')),
    again: values.again,
    list: values.list,
    parts: positionals,
  };
}

// With `exit`, so that the process under way ends as well.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(130));

process.exitCode = await main();
