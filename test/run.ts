// The test command: builds, checks style and purity, then runs each test file in its own process, two at a time.
// The last line is `N passed, N failed`. N counts assertions and checks. A file that crashes, times out or asserts nothing is one failure.
// tap's own runner is not used: it costs 1 to 2 seconds a file.

import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Parser, type Result } from 'tap-parser';
import { PORTS } from '../cli/shared/ports.ts';
import { modulePath, projectPath } from '../daemon/own-files.ts';
import { readMarks, type TestFile } from './support/suite.ts';

const usage = `Usage: npm test -- [options] [filter ...]

Runs the checks and the short test files. With filters, runs every file whose name contains one, short or long.

  --rest             run the long files, and the second Node, instead (npm run test:all)
  --second-node N    the version of Node that --rest gets through npx: 22 or later, or "none" (default: 24, or 22 under 24)
  --list             print what would run, and end
  --no-checks        leave out style and purity
  --jobs N           files at the same time (default: 2, or 1 on a machine with one core)
  --timeout SECONDS  for one file (default: 900; a file that runs alone gets three times that)
`;

const root = projectPath('.');
const outputBytesMax = 16 << 20;
const failuresShownMax = 20;
const aloneTimeoutFactor = 3;

interface Job {
  readonly name: string;
  readonly command: readonly string[];
  /** True if the output is TAP. Otherwise the exit code counts as one check. */
  readonly tap: boolean;
  /** Runs after all other jobs, because it uses every core and would slow down tests that have real timers. */
  readonly alone?: boolean;
}

interface Outcome {
  readonly passed: number;
  /** Title and details, to print. */
  readonly failures: readonly string[];
  readonly skipped: number;
  /** Notes that the tests print, such as measurements. */
  readonly remarks: readonly string[];
}

const settings = readSettings();
/** Process groups, to end with this process. */
const running = new Set<number | undefined>();

async function main(): Promise<number> {
  const all = testFiles();
  const { filters, rest } = settings;
  const named =
    filters.length === 0 ? all : all.filter(({ name }) => filters.some((filter) => isMeant(name, filter, all)));
  const files = filters.length > 0 && !rest ? named : named.filter(({ long }) => long === rest);
  const again = rest && settings.secondNode !== 'none' ? named.filter(({ everyNode }) => everyNode) : [];
  if (files.length + again.length === 0) {
    console.log('No test file matches. The names are those of test/*.test.ts.\n0 passed, 1 failed');
    return 1;
  }
  if (settings.list) {
    for (const name of [...files.map(({ name }) => name), ...again.map(secondName)]) console.log(name);
    return 0;
  }
  const exitCode = build();
  if (exitCode !== undefined) return exitCode;
  const second = underSecondNode(again);
  const planned = [...(settings.checks ? checks() : []), ...files.map(testJob), ...second];
  const jobs = planned.filter(({ alone }) => !alone);
  const last = planned.filter(({ alone }) => alone);
  const totals = { passed: 0, failed: 0, skipped: 0 };
  const report: string[] = [];
  const width = Math.max(...planned.map((job) => job.name.length), 0);
  const run = async (job: Job, ports: string) => {
    const startedAt = performance.now();
    const outcome = await runJob(job, ports);
    const seconds = ((performance.now() - startedAt) / 1000).toFixed(1).padStart(6);
    totals.passed += outcome.passed;
    totals.failed += outcome.failures.length;
    totals.skipped += outcome.skipped;
    const count = `${outcome.passed} passed`.padStart(13);
    const bad = outcome.failures.length > 0 ? `, ${outcome.failures.length} FAILED` : '';
    const skips = outcome.skipped > 0 ? `, ${outcome.skipped} skipped` : '';
    console.log(`${job.name.padEnd(width)}${count}${seconds} s${bad}${skips}`);
    if (last.includes(job)) for (const remark of outcome.remarks) console.log(`  ${remark}`);
    for (const failure of outcome.failures.slice(0, 3)) console.log(`  ${failure.split('\n', 1)[0]}`);
    for (const failure of outcome.failures) report.push(`--- ${job.name}: ${failure}`);
  };
  await inParallel(jobs, settings.jobs, run);
  await inParallel(last, 1, run);
  if (report.length > 0) console.log(`\n${report.slice(0, failuresShownMax).join('\n\n')}\n`);
  if (report.length > failuresShownMax) console.log(`... and ${report.length - failuresShownMax} more failures\n`);
  if (second.length < again.length) console.log(`Left out: Node ${settings.secondNode}, which npx could not get.`);
  if (filters.length === 0 && !rest) {
    const long = all.filter(({ long }) => long).map(({ name }) => name);
    console.log(`\nLeft out: a second version of Node, and ${long.length} long files: ${long.sort().join(', ')}.`);
    console.log('Run them with `npm run test:all`, or one of them with `npm test -- NAME`.\n');
  }
  console.log(`${totals.passed} passed, ${totals.failed} failed`);
  return totals.failed > 0 || totals.passed === 0 ? 1 : 0;
}

/** Brings dist/ up to date, which also checks the types. Returns an exit code if this process must not go on. */
function build(): number | undefined {
  const node = (args: readonly string[]) => spawnSync(process.execPath, args, { stdio: 'inherit' }).status ?? 1;
  const ownCode = () =>
    ['test/run.ts', 'test/support/suite.ts'].map((path) => readFileSync(modulePath(path), 'utf8')).join();
  const before = ownCode();
  if (node([projectPath('setup.mjs'), '--build-only']) !== 0) {
    console.log('0 passed, 1 failed');
    return 1;
  }
  // If the runner itself was stale, the new runner takes over.
  return ownCode() === before ? undefined : node(process.argv.slice(1));
}

/** Returns all test files, the longest first, so that no core waits for a long file at the end. */
function testFiles(): TestFile[] {
  return readdirSync(projectPath('test'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.test.ts'))
    .sort()
    .map((file) => readMarks(file.slice(0, -'.test.ts'.length), readFileSync(projectPath(`test/${file}`), 'utf8')))
    .sort((a, b) => b.seconds - a.seconds);
}

/** `cli` is cli.test.ts, and not client.test.ts as well. */
function isMeant(name: string, filter: string, all: readonly TestFile[]): boolean {
  return all.some((file) => file.name === filter) ? name === filter : name.includes(filter);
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
    { name: 'types of page/ (tsc)', command: [...tsc, 'page/tsconfig.json'], tap: false },
  ];
}

function testJob({ name, alone }: TestFile): Job {
  return {
    name,
    alone,
    command: [process.execPath, '--enable-source-maps', projectPath(`dist/test/${name}.test.js`)],
    tap: true,
  };
}

const secondName = ({ name }: TestFile) => `${name} (Node ${settings.secondNode})`;

/** Returns no jobs if npx cannot get that Node. The jobs run the sources, which also proves that tests need no build. */
function underSecondNode(files: readonly TestFile[]): Job[] {
  if (files.length === 0) return [];
  const { status, stdout } = spawnSync('npx', ['-y', `node@${settings.secondNode}`, '-p', 'process.execPath'], {
    encoding: 'utf8',
    timeout: 120_000,
  });
  if (status !== 0) return [];
  return files.map((file) => ({
    ...testJob(file),
    name: secondName(file),
    command: [stdout.trim(), projectPath(`test/${file.name}.test.ts`)],
  }));
}

async function runJob(job: Job, ports: string): Promise<Outcome> {
  const failures: string[] = [];
  let passed = 0;
  let skipped = 0;
  const parser = new Parser();
  // `result` events are the leaf assertions, each with its full name. The summary line of a subtest is not one.
  parser.on('pass', () => {
    passed += 1;
  });
  parser.on('fail', (result: Result) => failures.push(describe(result)));
  for (const kind of ['skip', 'todo'] as const)
    parser.on(kind, () => {
      skipped += 1;
    });
  const remarks: string[] = [];
  parser.on('child', (child: Parser) =>
    child.on('comment', (line: string) => {
      if (!/^# (Subtest|time=)/.test(line)) remarks.push(line.slice(2).trimEnd());
    }),
  );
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
  return { passed, failures, skipped, remarks };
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
}

/** Runs in a process group of its own, so that whatever a hanging test has started ends with it. */
function execute({ command, alone }: Job, ports: string, onOutput: (chunk: Buffer) => void): Promise<Ended> {
  return new Promise((resolve) => {
    const [file = '', ...args] = command;
    const seconds = settings.timeoutSeconds * (alone ? aloneTimeoutFactor : 1);
    const env = {
      // From Node 22 on, the processes of all tests share their compiled code.
      NODE_COMPILE_CACHE: projectPath('dist/.compile-cache'),
      ...process.env,
      SYNOD_PORTS: ports,
      TAP: '1',
      TAP_TIMEOUT: String(seconds),
      NO_COLOR: '1',
      FORCE_COLOR: '0',
    };
    const child = spawn(file, args, { cwd: root, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true });
    running.add(child.pid);
    const out = { stdout: '', stderr: '' };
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
    // Act on `exit`, not on `close`: processes that the test left behind may hold the pipe open, and must not outlive the test.
    child.on('exit', () => killGroup(child.pid));
    child.on('close', (code, signal) => {
      clearTimeout(timer);
      running.delete(child.pid);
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

/** Jobs that run at the same time get different ranges of ports. */
async function inParallel(
  jobs: readonly Job[],
  width: number,
  run: (job: Job, ports: string) => Promise<void>,
): Promise<void> {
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
        rest: { type: 'boolean', default: false },
        'second-node': { type: 'string', default: process.version.startsWith('v24.') ? '22' : '24' },
        jobs: { type: 'string', default: String(Math.min(2, availableParallelism())) },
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
    const checks = values.checks && !values.rest;
    return {
      list: values.list,
      checks,
      rest: values.rest,
      secondNode: values['second-node'],
      jobs,
      timeoutSeconds,
      filters: positionals,
    };
  } catch (error) {
    process.stderr.write(`${error instanceof Error ? error.message : 'invalid arguments'}\n\n${usage}`);
    process.exit(2);
  }
}

process.exitCode = await main();
