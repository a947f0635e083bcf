// Finds the tests that reach a mutant, and runs them until one fails: first those that name a rule of the changed
// function, then the quickest.

import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Mutant } from './plant.ts';
import type { Answer, Reach, Task } from './worker.ts';

/** One test of a test file. */
export interface NearTest extends Omit<Reach, 'places'> {
  readonly file: string;
  readonly places: ReadonlySet<number>;
  /** Of its file. */
  readonly print: string;
}

export interface Job {
  readonly mutant: Mutant;
  readonly place: number;
  readonly tests: readonly NearTest[];
  /** A hash of the code and the tests that a verdict depends on. */
  readonly print: string;
}

/** The limit of processor time for the tests of one mutant, except the first test. */
const budgetMillis = 3_000;
/** The budget never skips a test that is this quick, because such a test is often the only one for a mutant. */
const quickMillis = 250;

/**
 * The tests of a file, with the places that they reach. Runs them once, unless nothing has changed since the last time.
 */
export async function reachOf(workshop: string, file: string): Promise<NearTest[]> {
  const print = printOf(readFileSync(join(workshop, 'test', `${file}.test.js`)));
  const path = join(workshop, 'test', `${file}.${printOf(print, readFileSync(join(workshop, 'places.json')))}.reach`);
  // This function alone writes the file.
  if (existsSync(path)) return nearTests(JSON.parse(readFileSync(path, 'utf8')) as readonly Reach[], file, print);
  const { lines, isWhole } = await work<Reach>(workshop, file, null, 900);
  const bad = lines.filter(({ isGood }) => !isGood);
  if (isWhole && bad.length === 0) writeFileSync(path, JSON.stringify(lines));
  if (!isWhole && bad.length === 0)
    console.log(`left out: ${file}, from the test after "${lines.at(-1)?.title}" on  [its process ended]`);
  for (const { title } of bad) console.log(`left out: ${file}: ${title}  [fails without any mistake]`);
  return nearTests(lines, file, print);
}

function nearTests(tests: readonly Reach[], file: string, print: string): NearTest[] {
  const good = tests.filter(({ isGood }) => isGood);
  return good.map((test) => ({ ...test, file, places: new Set(test.places), print }));
}

export function jobOf(workshop: string, near: readonly NearTest[], mutant: Mutant, place: number): Job {
  const isNamed = ({ title }: NearTest) => mutant.rules.some((rule) => title.includes(rule));
  const isQuick = ({ millis }: NearTest) => millis <= quickMillis;
  const cost = (test: NearTest) => test.millis + (isQuick(test) || isNamed(test) ? 0 : budgetMillis);
  let spent = 0;
  const tests = near
    .filter(({ places }) => places.has(place))
    .sort((a, b) => cost(a) - cost(b))
    .filter((test, index) => {
      if (isQuick(test)) return true;
      spent += test.millis;
      return index === 0 || spent <= budgetMillis;
    });
  const prints = new Set(tests.map((test) => test.print));
  const code = readFileSync(join(workshop, '../dist', mutant.path));
  return { mutant, place, tests, print: printOf(code, ...[...prints].sort()) };
}

/**
 * Yields each job as soon as it is decided, with the first failing test or null. One process for each test file tries
 * many mutants. Jobs are skipped if time runs out.
 */
export async function* verdictsOf(
  workshop: string,
  jobs: readonly Job[],
  until: number,
): AsyncGenerator<readonly [Job, string | null]> {
  let open = jobs.map((job) => ({ job, files: [...new Set(job.tests.map((test) => test.file))] }));
  for (;;) {
    for (const { job, files } of open) if (files.length === 0) yield [job, null];
    open = open.filter(({ files }) => files.length > 0);
    const file = mostCommon(open.map(({ files }) => files[0] ?? ''));
    if (file === null) return;
    const here = open.filter(({ files }) => files.includes(file));
    open = open.filter(({ files }) => !files.includes(file));
    const killers = await tryAll(
      workshop,
      file,
      here.map(({ job }) => job),
      until,
    );
    for (const { job, files } of here) {
      const killer = killers.get(job.place);
      if (killer === null) open.push({ job, files: files.filter((each) => each !== file) });
      else if (killer !== undefined) yield [job, killer];
    }
  }
}

/** If a process ends early, its current mutant ended it. That counts only for the first mutant of the process. */
async function tryAll(workshop: string, file: string, jobs: readonly Job[], until: number) {
  const killers = new Map<number, string | null>();
  for (let left = jobs; left.length > 0 && Date.now() < until; left = left.filter(({ place }) => !killers.has(place))) {
    const tries = left.map(({ place, tests }) => ({
      place,
      tests: tests.filter((test) => test.file === file).map(({ title, millis }) => ({ title, millis })),
    }));
    const millis = tries.flatMap(({ tests }) => tests).reduce((sum, test) => sum + test.millis, 0);
    const seconds = 60 + Math.ceil((5 * millis) / 1000);
    const { lines: answers } = await work<Answer>(workshop, file, { until, tries }, seconds);
    for (const { place, killer } of answers) killers.set(place, killer === null ? null : `${file}: ${killer}`);
    const [first] = left;
    if (answers.length === 0 && first !== undefined && Date.now() < until)
      killers.set(first.place, `${file}: its process ended`);
  }
  return killers;
}

function mostCommon(names: readonly string[]): string | null {
  const counts = new Map<string, number>();
  for (const name of names) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts].sort(([, a], [, b]) => b - a)[0]?.[0] ?? null;
}

let tasks = 0;

/** `seconds` of processor time: a busy machine must not look like an endless loop. */
async function work<Line>(workshop: string, file: string, given: Task | null, seconds: number) {
  const task = join(workshop, `task-${process.pid}-${++tasks}`);
  const answers = `${task}.answers`;
  writeFileSync(task, JSON.stringify(given));
  writeFileSync(answers, '');
  const script = `ulimit -c 0; ulimit -t ${seconds}; exec "$@"`;
  const worker = join(workshop, 'test/mutation/worker.js');
  const path = join(workshop, 'test', `${file}.test.js`);
  const node = [process.execPath, '--max-old-space-size=2048', worker, path, task, answers];
  const child = spawn('sh', ['-c', script, 'sh', ...node], {
    cwd: join(workshop, '..'),
    env: { ...process.env, TAP: '1', TAP_DIAG: '0', TAP_TIMEOUT: '3600', NO_COLOR: '1' },
    stdio: 'ignore',
  });
  const end = () => child.kill('SIGKILL');
  process.on('exit', end);
  const code = await new Promise((resolve) => child.on('close', resolve));
  process.off('exit', end);
  const lines = readFileSync(answers, 'utf8').split('\n').filter(Boolean);
  for (const each of [task, answers]) rmSync(each);
  // The worker writes lines of this kind for such a task.
  return { lines: lines.map((line) => JSON.parse(line) as Line), isWhole: code === 0 };
}

function printOf(...parts: readonly (string | Buffer)[]): string {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(part);
  return hash.digest('hex').slice(0, 16);
}
