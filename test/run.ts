// The test command: builds, checks style and purity, then runs each test file in its own process, two at a time.
// The last line is `N passed, N failed`, where N counts assertions and checks. The line before it counts the tests.
// A file that crashes, times out or asserts nothing is one failure.
// tap's own runner is not used: it costs 1 to 2 seconds a file.

import { spawn, spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Parser, type Result } from 'tap-parser';
import { PORTS } from '../cli/shared/ports.ts';
import { modulePath, projectPath } from '../daemon/process/project-files.ts';
import { bundlePrograms } from './support/bundle.ts';
import { longestFirst, readDurations, withMeasurements, writeDurations } from './support/durations.ts';
import { isExpected, readSkips } from './support/skips.ts';
import { type Suite, select, type TestFile, testFiles } from './support/suite.ts';

const usage = `Usage: npm test -- [options] [filter ...]

Runs the checks and the short test files. With filters, runs all tests of what they name, in any suite.
A filter is a file or a folder below test/, such as "keys", or else a part of a name.

  --suite long        run the long files instead (npm run test:all)
  --suite wide        run the files of the wide run instead (npm run test:wide also installs what they need)
  --suite release     run the slow rest instead (npm run test:release also installs what they need)
  --second-node N     the version of Node that these suites get through npx, or "none" (default: 20, or 26 under 20)
  --list              print what would run, and end
  --no-checks         leave out style and purity
  --record-durations  write the processor time of each file that passes to test/durations.json (only on Linux)
  --skips FILE        count a skipped test as a failure, unless this list expects it (CI uses .ci/skips)
  --jobs N            files at the same time (default: 2, or 1 on a machine with one core)
  --timeout SECONDS   for one file (default: 900; a file in the background gets six times that)
`;

const root = projectPath('.');
const outputBytesMax = 16 << 20;
const failuresShownMax = 20;
const backgroundTimeoutFactor = 6;

interface Job {
  readonly name: string;
  /** The test file, as the list of skipped tests names it. */
  readonly file?: string;
  readonly command: readonly string[];
  /** The folder with the bundled programs, if the job uses them. */
  readonly bundle?: string;
  /** True if the output is TAP. Otherwise the exit code counts as one check. */
  readonly tap: boolean;
  /** Runs beside the other jobs at the lowest priority, so that it does not delay tests with real timers. */
  readonly background?: boolean;
  /** Runs before the other jobs of the foreground, and not beside them. */
  readonly alone?: boolean;
}

interface Outcome {
  /** The calls of `t.test` at the top level of the file. */
  readonly tests: number;
  readonly passed: number;
  /** Title and details, to print. */
  readonly failures: readonly string[];
  /** The title and the reason of each skipped test that is no failure. */
  readonly skipped: readonly string[];
  /** Notes that the tests print, such as measurements. */
  readonly remarks: readonly string[];
  readonly processorSeconds: number;
}

const settings = readSettings();
/** Process groups, to end with this process. */
const running = new Set<number>();
/** True while the jobs in the background must yield to others. */
let isYielding = false;

async function main(): Promise<number> {
  const all = testFiles();
  const { filters, suite } = settings;
  const unknown = filters.find((filter) => select(all, filter).length === 0);
  if (unknown !== undefined) return giveUp(`No file below test/ matches "${unknown}".`);
  const isNamed = (file: TestFile) => filters.length === 0 || filters.some((each) => select(all, each).includes(file));
  const named = longestFirst(all.filter(isNamed), suite, readDurations());
  const files = named.filter(({ suites }) => suite === undefined || suites.includes(suite));
  const again = settings.secondNode === 'none' ? [] : named.filter(({ again }) => suite && again.includes(suite));
  if (files.length + again.length === 0)
    return giveUp(`None of these files is in the suite "${suite}". Run them with \`npm test\`.`);
  if (settings.list) {
    for (const name of [...files.map(({ name }) => name), ...again.map(secondName)]) console.log(name);
    return 0;
  }
  const exitCode = build();
  if (exitCode !== undefined) return exitCode;
  const bundle = await bundlePrograms();
  const second = underSecondNode(again, bundle);
  if (second === null) return giveUp(`npx could not get Node ${settings.secondNode}. Try --second-node none.`);
  const first = files.map((file) =>
    testJob(file, process.execPath, Boolean(Reflect.get(process.features, 'typescript')), bundle),
  );
  const outcomes = await runAll([...(settings.checks ? checks() : []), ...first, ...second]);
  if (settings.recordsDurations && suite !== undefined) recordDurations(suite, all, outcomes);

  const report = [...outcomes].flatMap(([{ name }, { failures }]) => failures.map((each) => `--- ${name}: ${each}`));
  if (report.length > 0) console.log(`\n${report.slice(0, failuresShownMax).join('\n\n')}`);
  if (report.length > failuresShownMax) console.log(`\n... and ${report.length - failuresShownMax} more failures`);
  if (suite === 'short')
    console.log(`\nLeft out: ${all.length - files.length} slow files. test/README.md has their commands.`);
  const sum = (key: 'tests' | 'passed' | 'processorSeconds', jobs = [...outcomes.keys()]) =>
    Math.round(jobs.reduce((total, job) => total + (outcomes.get(job)?.[key] ?? 0), 0));
  console.log(`\n${Math.round(process.uptime())} s${processorTime(sum('processorSeconds'))}`);
  const repeats = second.length > 0 ? `, and ${sum('tests', second)} under Node ${settings.secondNode}` : '';
  console.log(`${sum('tests', first)} tests in ${first.length} files${repeats}. Their assertions:`);
  console.log(`${sum('passed')} passed, ${report.length} failed`);
  return report.length > 0 || sum('passed') === 0 ? 1 : 0;
}

function giveUp(reason: string): number {
  console.log(`${reason}\n0 passed, 1 failed`);
  return 1;
}

function recordDurations(suite: Suite, all: readonly TestFile[], outcomes: ReadonlyMap<Job, Outcome>): void {
  const measured = [...outcomes]
    .filter(([, { failures, processorSeconds }]) => failures.length === 0 && processorSeconds > 0)
    .map(([{ name }, { processorSeconds }]) => [name, processorSeconds] as const);
  writeDurations(withMeasurements(readDurations(), suite, all, new Map(measured)));
}

/** Runs the jobs, and prints a line for each as it ends. */
async function runAll(jobs: readonly Job[]): Promise<Map<Job, Outcome>> {
  const outcomes = new Map<Job, Outcome>();
  const width = Math.max(...jobs.map(({ name }) => name.length));
  const run = async (job: Job, ports: string) => {
    const startedAt = performance.now();
    const outcome = await runJob(job, ports);
    outcomes.set(job, outcome);
    const { tests, passed, failures, skipped, remarks, processorSeconds } = outcome;
    const counts = `${job.tap ? `${tests} tests` : ''}`.padStart(10) + `${passed} passed`.padStart(13);
    const seconds = ((performance.now() - startedAt) / 1000).toFixed(1).padStart(7);
    const bad = failures.length > 0 ? `, ${failures.length} FAILED` : '';
    const skips = skipped.length > 0 ? `, ${skipped.length} skipped` : '';
    console.log(`${job.name.padEnd(width)}${counts}${seconds} s${processorTime(processorSeconds)}${bad}${skips}`);
    if (job.background) for (const remark of remarks) console.log(`  ${remark}`);
    for (const skip of skipped) console.log(`  ${skip}`);
    // A slow suite ends much later, so it shows the details at once too.
    for (const failure of failures.slice(0, 3))
      console.log(`  ${settings.isSlow ? failure : failure.split('\n', 1)[0]}`);
  };
  const front = jobs.filter(({ background }) => !background);
  const back = jobs.filter(({ background }) => background);
  // The build is no job.
  childrenSecondsSinceLastCall();
  isYielding = front.length > 0;
  const runFront = async () => {
    for (const job of front.filter(({ alone }) => alone)) await run(job, PORTS.join('-'));
    const shared = front.filter(({ alone }) => !alone);
    await inParallel(shared, run);
    isYielding = false;
    for (const group of running) setNiceness(group, 0);
  };
  await Promise.all([runFront(), inParallel(back, run)]);
  return outcomes;
}

const processorTime = (seconds: number) => (seconds > 0 ? `, ${seconds.toFixed(1)} s of processor time` : '');

/** Brings dist/ up to date, which also checks the types. Returns an exit code if this process must not go on. */
function build(): number | undefined {
  const node = (args: readonly string[]) => spawnSync(process.execPath, args, { stdio: 'inherit' }).status ?? 1;
  const ownCode = () =>
    ['run', 'support/suite', 'support/durations', 'support/skips', 'support/bundle']
      .map((name) => readFileSync(modulePath(`test/${name}.ts`), 'utf8'))
      .join();
  const before = ownCode();
  if (node([projectPath('tools/setup.mjs'), '--build-only']) !== 0) return giveUp('The build failed.');
  // If the runner itself was stale, the new runner takes over.
  return ownCode() === before ? undefined : node(process.argv.slice(1));
}

function checks(): Job[] {
  const tool = (path: string) => join(root, 'node_modules', path);
  const tsc = [process.execPath, tool('typescript/bin/tsc'), '-p'];
  return [
    {
      name: 'style (biome)',
      command: [process.execPath, tool('@biomejs/biome/bin/biome'), 'check', '--error-on-warnings', '--colors=off'],
      tap: false,
    },
    { name: 'purity of protocol/ (tsc)', command: [...tsc, 'protocol/tsconfig.json'], tap: false },
    { name: 'types of the pages of lab/ (tsc)', command: [...tsc, 'lab/tsconfig.json'], tap: false },
    { name: 'types of web-ui/ (tsc)', command: [...tsc, 'daemon/web-ui/tsconfig.json'], tap: false },
  ];
}

function testJob(file: TestFile, node: string, runsTypeScript: boolean, bundle: string): Job {
  const { name, alone, background, noBuild } = file;
  // Source maps cost a seventh of a short file's time. Naming a failed file runs it again with them.
  const sourceMaps = settings.suite === 'short' ? [] : ['--enable-source-maps'];
  const built = [...sourceMaps, projectPath(`dist/test/${name}.test.js`)];
  // A file that only computes makes much short-lived garbage, and a large young generation collects it more cheaply.
  const heap = background ? ['--min-semi-space-size=64', '--max-semi-space-size=64'] : [];
  const args = [...heap, ...(noBuild && runsTypeScript ? [projectPath(`test/${name}.test.ts`)] : built)];
  const job = {
    name,
    file: name,
    alone,
    background: background && settings.isSlow,
    command: [node, ...args],
    tap: true,
  };
  return noBuild ? job : { ...job, bundle };
}

const secondName = ({ name }: TestFile) => `${name} (Node ${settings.secondNode})`;

/** Returns null if npx cannot get that Node. */
function underSecondNode(files: readonly TestFile[], bundle: string): Job[] | null {
  if (files.length === 0) return [];
  const question = "[process.execPath, Boolean(process.features.typescript)].join('\\n')";
  // The package `node` fetches its binary in an install script, which our .npmrc would turn off.
  const npx = ['--yes', '--ignore-scripts=false', `node@${settings.secondNode}`];
  const { status, stdout } = spawnSync('npx', [...npx, '-p', question], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: 300_000,
  });
  if (status !== 0) return null;
  const [node = '', runsTypeScript] = stdout.split('\n');
  return files.map((file) => ({ ...testJob(file, node, runsTypeScript === 'true', bundle), name: secondName(file) }));
}

async function runJob(job: Job, ports: string): Promise<Outcome> {
  const failures: string[] = [];
  let tests = 0;
  let passed = 0;
  const skipped: string[] = [];
  const parser = new Parser();
  // `result` events are the leaf assertions, each with its full name. The summary line of a subtest is not one.
  parser.on('pass', () => {
    passed += 1;
  });
  parser.on('fail', (result: Result) => failures.push(describe(result)));
  for (const kind of ['skip', 'todo'] as const)
    parser.on(kind, (result: Result) => {
      const reason = result[kind] === true ? 'no reason given' : String(result[kind]);
      const text = `skipped "${result.name}": ${reason}`;
      if (settings.skips === null || isExpected(settings.skips, job.file ?? '', reason)) skipped.push(text);
      else failures.push(`${text}\n  The list of skipped tests does not expect this on this machine.`);
    });
  const remarks: string[] = [];
  parser.on('child', (child: Parser) => {
    tests += 1;
    child.on('comment', (line: string) => {
      if (!/^# (Subtest|time=)/.test(line)) remarks.push(line.slice(2).trimEnd());
    });
  });
  const ended = await execute(job, ports, (chunk) => {
    if (job.tap) parser.write(chunk);
  });
  if (job.tap) {
    await new Promise<void>((resolve) => {
      parser.on('complete', () => resolve());
      parser.end();
    });
  }
  const tail = lastLines(job.tap ? ended.stderr : `${ended.stdout}${ended.stderr}`, 60);
  if (ended.problem !== undefined) failures.push(`${ended.problem}\n${lastLines(ended.stdout, 15)}\n${tail}`.trim());
  else if (!job.tap && ended.code === 0) passed += 1;
  else if (!job.tap) failures.push(`exit code ${ended.code}\n${tail}`);
  else if (failures.length === 0 && (ended.code !== 0 || parser.results?.ok !== true))
    failures.push(`ended with exit code ${ended.code} ${planProblem(parser)}\n${tail}`.trim());
  else if (failures.length === 0 && passed === 0) failures.push(`asserted nothing\n${tail}`.trim());
  return { tests, passed, failures, skipped, remarks, processorSeconds: ended.processorSeconds };
}

function planProblem(parser: Parser): string {
  const problem = parser.results?.failures.find((failure) => 'tapError' in failure && failure.tapError !== null);
  return problem === undefined ? '' : `(${String(problem.tapError)})`;
}

interface Ended {
  readonly code: number | null;
  /** Why the code does not count: a signal, the time, the amount of output. */
  readonly problem?: string;
  readonly stdout: string;
  readonly stderr: string;
  /** Of the process and of the children that it waited for. Zero if the system does not tell. */
  readonly processorSeconds: number;
}

/** Runs in a process group of its own, so that whatever a hanging test has started ends with it. */
function execute(job: Job, ports: string, onOutput: (chunk: Buffer) => void): Promise<Ended> {
  return new Promise((resolve) => {
    const [file = '', ...args] = job.command;
    const seconds = settings.timeoutSeconds * (job.background ? backgroundTimeoutFactor : 1);
    const env = {
      // From Node 22 on, the processes of all tests share their compiled code.
      NODE_COMPILE_CACHE: projectPath('dist/.compile-cache'),
      ...process.env,
      SYNOD_PORTS: ports,
      SYNOD_TEST_BUNDLE: job.bundle,
      SYNOD_TEST_SUITE: settings.suite,
      TAP: '1',
      TAP_TIMEOUT: String(seconds),
      NO_COLOR: '1',
      FORCE_COLOR: '0',
    };
    const child = spawn(file, args, { cwd: root, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true });
    if (child.pid !== undefined) {
      running.add(child.pid);
      if (job.background && isYielding) setNiceness(child.pid, 19);
    }
    const out = { stdout: '', stderr: '', processorSeconds: 0 };
    let problem: string | undefined;
    const stop = (why: string) => {
      problem ??= why;
      killGroup(child.pid);
    };
    const timer = setTimeout(() => stop(`out of time after ${seconds} s`), seconds * 1000);
    const keep = (name: 'stdout' | 'stderr') => (chunk: Buffer) => {
      out[name] += chunk.toString('utf8');
      if (out[name].length > outputBytesMax) stop('too much output');
      if (name === 'stdout') onOutput(chunk);
    };
    child.stdout.on('data', keep('stdout'));
    child.stderr.on('data', keep('stderr'));
    child.on('error', (error) => {
      problem ??= `could not be started: ${error.message}`;
    });
    // Act on `exit`, not on `close`:
    // processes that the test left behind may hold the pipe open, and must not outlive the test.
    child.on('exit', () => {
      out.processorSeconds = childrenSecondsSinceLastCall();
      killGroup(child.pid);
    });
    child.on('close', (code, signal) => {
      clearTimeout(timer);
      if (child.pid !== undefined) running.delete(child.pid);
      if (signal !== null) problem ??= `ended by ${signal}`;
      resolve({ code, ...out, ...(problem === undefined ? {} : { problem }) });
    });
  });
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, () => {
    for (const pid of running) killGroup(pid);
    process.exit(130);
  });
}

function killGroup(pid: number | undefined): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // The group has ended by itself.
  }
}

/** Sets the priority of a process group, as far as the system allows: 19 is the lowest, and 0 is normal. */
function setNiceness(group: number, niceness: number): void {
  spawnSync('renice', [String(niceness), '-g', String(group)]);
  try {
    // Linux may share the processor among sessions first, and each job is a session.
    writeFileSync(`/proc/${group}/autogroup`, String(niceness));
  } catch {
    // This system has no such file, or the group has ended.
  }
}

let childrenTicks = 0;

/** Returns the processor time of the children that have ended since the last call. Only Linux tells it. */
function childrenSecondsSinceLastCall(): number {
  if (!existsSync('/proc/self/stat')) return 0;
  // proc(5): cutime and cstime, in hundredths of a second, are fields 14 and 15 after the name.
  const fields = readFileSync('/proc/self/stat', 'utf8')
    .replace(/^.*\) /, '')
    .split(' ');
  const before = childrenTicks;
  childrenTicks = Number(fields[13]) + Number(fields[14]);
  return (childrenTicks - before) / 100;
}

/** Jobs that run at the same time get different ranges of ports. */
async function inParallel(jobs: readonly Job[], run: (job: Job, ports: string) => Promise<void>): Promise<void> {
  const width = settings.jobs;
  const queue = [...jobs];
  const border = (lane: number) => PORTS[0] + Math.floor((lane * (PORTS[1] - PORTS[0])) / width);
  const worker = async (_: unknown, lane: number) => {
    const ports = `${border(lane)}-${border(lane + 1)}`;
    for (let job = queue.shift(); job !== undefined; job = queue.shift()) await run(job, ports);
  };
  await Promise.all(Array.from({ length: width }, worker));
}

/** The parts of tap's diagnostics that help a reader. */
function describe(result: Result): string {
  // tap-parser types the YAML diagnostics as any; only strings are taken from it.
  const diag: Readonly<Record<string, unknown>> = result.diag ?? {};
  const at: unknown = diag.at;
  const lines = [result.fullname === '' ? result.name : `${result.fullname} > ${result.name}`];
  if (typeof at === 'object' && at !== null && 'fileName' in at && 'lineNumber' in at)
    lines.push(`at ${String(at.fileName)}:${String(at.lineNumber)}`);
  for (const key of ['error', 'message', 'diff', 'source', 'stack', 'compare', 'found', 'wanted']) {
    const value = diag[key];
    if (value === undefined || (key === 'source' && 'diff' in diag)) continue;
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    lines.push(text.includes('\n') ? `${key}:\n${indent(lastLines(text, 40))}` : `${key}: ${text.slice(0, 400)}`);
  }
  return lines.join('\n  ');
}

const indent = (text: string) => text.trimEnd().replace(/^/gm, '    ');

function lastLines(text: string, count: number): string {
  const lines = text.trimEnd().split('\n');
  return lines.slice(-count).join('\n');
}

function readSettings() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      allowNegative: true,
      options: {
        list: { type: 'boolean', default: false },
        checks: { type: 'boolean', default: true },
        suite: { type: 'string' },
        'record-durations': { type: 'boolean', default: false },
        'second-node': { type: 'string', default: process.version.startsWith('v20.') ? '26' : '20' },
        jobs: { type: 'string', default: String(Math.min(2, availableParallelism())) },
        skips: { type: 'string' },
        timeout: { type: 'string', default: '900' },
        help: { type: 'boolean', default: false },
      },
    });
    const jobs = Number(values.jobs);
    const timeoutSeconds = Number(values.timeout);
    if (!Number.isInteger(jobs) || jobs < 1) throw new Error('--jobs: a whole number from 1');
    if (!(timeoutSeconds > 0)) throw new Error('--timeout: seconds');
    if (values.help) {
      process.stdout.write(usage);
      process.exit(0);
    }
    const isSlow = values.suite !== undefined;
    const suite = suiteOf(values.suite, positionals);
    if (values['record-durations'] && suite === undefined)
      throw new Error('--record-durations: a filter needs --suite');
    return {
      list: values.list,
      checks: values.checks && !isSlow,
      isSlow,
      suite,
      recordsDurations: values['record-durations'],
      secondNode: values['second-node'],
      skips: values.skips === undefined ? null : readSkips(readFileSync(values.skips, 'utf8')),
      jobs,
      timeoutSeconds,
      filters: positionals,
    };
  } catch (error) {
    process.stderr.write(`${error instanceof Error ? error.message : 'invalid arguments'}\n\n${usage}`);
    process.exit(2);
  }
}

/** Returns undefined for filters without `--suite`: the files that they name then run whole. */
function suiteOf(flag: string | undefined, filters: readonly string[]): Suite | undefined {
  if (flag === undefined) return filters.length === 0 ? 'short' : undefined;
  if (flag === 'long' || flag === 'wide' || flag === 'release') return flag;
  throw new Error('--suite: long, wide or release');
}

process.exitCode = await main();
