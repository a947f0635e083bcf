// Runs the seeds of `npm run sim`, or one script of the playground, and prints the result. sim.ts has the options.
//
// A seed and the options determine a run completely. So each failure is printed with the command that repeats it: at
// once on standard error, because a long run may be stopped, and again in the final report. The first failures are also
// shrunk: the seed is run again with fewer faults, to find a small set that still fails. The printed digest covers the
// traces in the order of the seeds, so it does not depend on `--jobs`. The real clock is used only for progress and
// speed.

import { createReadStream } from 'node:fs';
import { availableParallelism } from 'node:os';
import { buffer } from 'node:stream/consumers';
import { EXIT, usageError } from '../../../cli/shared/errors.ts';
import { paletteFor, printNotice, writeLine } from '../../../cli/shared/output.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { encodeUtf8 } from '../../../crypto/utf8.ts';
import { decodeTextFile } from '../../../keys/text-file.ts';
import { filmOf } from '../../course/film.ts';
import { describeEnding, play } from '../../course/play/play.ts';
import { momentIn, parseScript, SCRIPT_LIMITS, type Script, ScriptError } from '../../course/play/script.ts';
import { describeCoverage } from '../checks/coverage.ts';
import { describeFault, type Fault } from '../faults/faults.ts';
import { drawPlan } from '../plan.ts';
import type { Failure, RunResult, SimulationOptions } from '../run.ts';
import { type Shrunk, shrink } from '../shrink.ts';
import { RunTotals, type Totals } from '../tally.ts';
import { simulateWithLog } from '../trials/real-log.ts';
import type { SimOptions } from './options.ts';
import { recordTo, withReplayableSignatures } from './record.ts';
import { simulateAll } from './workers.ts';

const DEFAULT_SEEDS = { from: 1, to: 100 };
/**
 * Limits on the runs spent to shrink one failure, and on the failures shrunk.
 * The first few are enough to start debugging.
 */
const SHRINK_RUNS_MAX = 200;
const FAILURES_SHRUNK_MAX = 3;
const FAILURES_SHOWN_MAX = 20;
const PROGRESS_MS = 2_000;

/** Returns the exit code. */
export async function runSim(options: SimOptions): Promise<number> {
  const base = {
    protocol: options.protocol,
    n: options.n ?? null,
    f: options.f ?? null,
    ms: options.ms,
    realSignatures: options.realSignatures ?? null,
    changes: options.changes ?? null,
    only: options.faults ?? null,
  };
  if (options.seed !== undefined) {
    const setup = { ...base, seed: options.seed };
    return runOne(options.record === undefined ? setup : withReplayableSignatures(setup), options);
  }
  const { from, to } = options.seeds ?? DEFAULT_SEEDS;
  const began = performance.now();
  const tally = new RunTotals();
  const failures: RunResult[] = [];
  const digests = new Map<number, string>();
  const progress = new Progress(to - from + 1, began);
  const runs = Array.from(
    { length: to - from + 1 },
    (_, index): SimulationOptions => ({ ...base, seed: from + index }),
  );
  await simulateAll(runs.values(), {
    jobs: Math.min(options.jobs ?? availableParallelism(), runs.length),
    done: (result, setup) => {
      tally.add(result);
      digests.set(result.seed, result.digest);
      if (result.failure !== null) {
        progress.clear();
        noteFailure(setup, result.failure);
        if (failures.length < FAILURES_SHOWN_MAX) failures.push(result);
      }
      progress.show(tally.totals);
    },
  });
  progress.clear();
  const wallMs = performance.now() - began;
  failures.sort((a, b) => a.seed - b.seed);
  const found: Finding[] = [];
  for (const result of failures) {
    const mayShrink = options.shrink && found.length < FAILURES_SHRUNK_MAX;
    found.push(await findingOf({ ...base, seed: result.seed }, result, mayShrink));
  }
  await report(options, { totals: tally.totals, wallMs, found, digest: digestOf(digests) });
  return found.length === 0 ? EXIT.ok : EXIT.failure;
}

async function runOne(setup: SimulationOptions, options: SimOptions): Promise<number> {
  const drawn = drawPlan(setup).faults.length;
  const missing = setup.only?.find((number) => number >= drawn);
  if (missing !== undefined)
    throw usageError(
      `--faults ${missing}: seed ${setup.seed} has ${drawn} faults, numbered from 0`,
      'Give the options that the seed failed with.',
    );
  const began = performance.now();
  // Print at once: a trace is long, and the reader wants its beginning.
  const onLine = options.trace === true ? (line: string) => void process.stdout.write(`${line}\n`) : undefined;
  const record = options.record === undefined ? null : recordTo(options.record, setup);
  const result = await simulateWithLog({
    ...setup,
    ...(onLine === undefined ? {} : { onLine }),
    ...(record === null ? {} : { Replica: record.Replica }),
  });
  record?.end();
  const wallMs = performance.now() - began;
  const tally = new RunTotals();
  tally.add(result);
  const mayShrink = options.shrink && options.faults === undefined && options.trace !== true;
  // Shrinking may take many minutes.
  if (mayShrink && result.failure !== null) noteFailure(setup, result.failure);
  const found = result.failure === null ? [] : [await findingOf(setup, result, mayShrink)];
  await report(options, { totals: tally.totals, wallMs, found, digest: result.digest });
  return found.length === 0 ? EXIT.ok : EXIT.failure;
}

/** Returns the digest of all traces, ordered by seed. It does not depend on how the work was split. */
function digestOf(digests: ReadonlyMap<number, string>): string {
  const lines = [...digests].sort(([a], [b]) => a - b).map(([seed, digest]) => `${seed} ${digest}\n`);
  return toHex(native.sha256(encodeUtf8(lines.join('')))).slice(0, 32);
}

// ---- failures -------------------------------------------------------------------------------------------------------

interface Finding {
  readonly seed: number;
  readonly n: number;
  readonly failure: Failure;
  readonly replay: string;
  readonly shrunk: Shrunk | null;
  /** The command with the shrunk faults alone. */
  readonly replayShrunk: string | null;
  /** The faults left after shrinking, or all if the failure was not shrunk. */
  readonly faults: readonly (Fault & { readonly number: number })[];
}

/** Writes a failure to standard error, with the command that repeats it. */
function noteFailure(setup: SimulationOptions, { check, message }: Failure): void {
  printNotice([`seed ${setup.seed} fails ${check}: ${message}`, `      replay: ${replayOf(setup)}`]);
}

async function findingOf(setup: SimulationOptions, result: RunResult, mayShrink: boolean): Promise<Finding> {
  const failure = result.failure!; // asked for failures only
  let shrunk: Shrunk | null = null;
  if (mayShrink) {
    printNotice(`seed ${setup.seed}: looking for the faults that cause the failure`);
    shrunk = await shrink(setup, failure, {
      runsMax: SHRINK_RUNS_MAX,
      onRun: (runs, faults) => {
        if (runs % 20 === 0) printNotice(`  ${runs} runs, tried ${faults} faults`);
      },
    });
  }
  const all = drawPlan(setup).faults;
  const left = shrunk?.faults ?? setup.only ?? all.keys();
  return {
    seed: setup.seed,
    n: result.n,
    failure,
    replay: replayOf(setup),
    shrunk,
    replayShrunk: shrunk === null ? null : replayOf({ ...setup, only: shrunk.faults }),
    faults: [...left].flatMap((number) => (all[number] === undefined ? [] : [{ ...all[number], number }])),
  };
}

export function replayOf(setup: SimulationOptions): string {
  const { seed, n, f, ms, realSignatures, changes, only, protocol = 'pbft' } = setup;
  const parts = ['npm run sim -- --seed', seed, '--ms', ms];
  if (protocol !== 'pbft') parts.push('--protocol', protocol);
  if (n !== null) parts.push('--n', n);
  if (f != null) parts.push('--f', f);
  if (realSignatures === true) parts.push('--real-signatures');
  if (changes != null) parts.push(changes ? '--changes' : '--no-changes');
  if (only != null) parts.push('--faults', only.length === 0 ? 'none' : only.join(','));
  return parts.join(' ');
}

// ---- what is printed ------------------------------------------------------------------------------------------------

interface Report {
  readonly totals: Totals;
  readonly wallMs: number;
  readonly found: readonly Finding[];
  /** The digest of the trace, or of all traces in a range. */
  readonly digest: string;
}

async function report(options: SimOptions, { totals, wallMs, found, digest }: Report): Promise<void> {
  const hoursPerMinute = totals.simulatedMs / 3_600_000 / (wallMs / 60_000);
  if (options.json === true) {
    const summary = { ...totals, wallMs: Math.round(wallMs), simulatedHoursPerMinute: round(hoursPerMinute) };
    await writeLine(JSON.stringify({ protocol: options.protocol, ...summary, digest, failures: found }));
    return;
  }
  const { red, green, bold } = paletteFor(process.stdout);
  for (const { seed, n, failure, replay, shrunk, replayShrunk, faults } of found) {
    await writeLine(
      `${red('FAIL')}  seed ${seed}, ${n} replicas, at ${(failure.atMs / 1000).toFixed(3)} s: ${bold(failure.check)}`,
    );
    await writeLine(`      ${failure.message}`);
    if (failure.check === 'no-invariant-breaks')
      for (const line of failure.stack.split('\n').slice(1, 6)) await writeLine(`      ${line.trim()}`);
    await writeLine(`      replay: ${replay}`);
    if (shrunk !== null) {
      await writeLine(`      shrunk: ${replayShrunk}`);
      await writeLine(
        `      ${faults.length} of ${shrunk.of} faults are enough, found in ${shrunk.runs} runs; with them, at ${(shrunk.failure.atMs / 1000).toFixed(3)} s: ${shrunk.failure.message}`,
      );
    } else await writeLine(`      its ${faults.length} faults:`);
    for (const fault of faults) await writeLine(`      ${String(fault.number).padStart(5)} ${describeFault(fault)}`);
  }
  const label = totals.failed === 0 ? green('PASS') : red('FAIL');
  const seeds = totals.seeds === 1 ? '1 seed' : `${totals.seeds} seeds`;
  await writeLine(`${label}  ${seeds}, ${totals.failed} failed, ${totals.realSignatures} with real signatures`);
  if (totals.sabotaged > 0) await writeLine(`      ${totals.sabotaged} sabotaged, and judged only for safety`);
  await writeLine(
    `      ${(totals.simulatedMs / 3_600_000).toFixed(2)} simulated hours; ${round(hoursPerMinute)} in each minute, ${Math.round(totals.simulatedMs / wallMs)} times as fast as real`,
  );
  await writeLine(
    `      ${totals.events} events, ${totals.messages} messages, ${totals.blocks} blocks, ${totals.acknowledged} bundles acknowledged, ${totals.reads} reads answered`,
  );
  await writeLine(
    `      ${totals.faults} faults, ${totals.crashes} crashes, ${totals.readmissions} readmissions, ${totals.viewChanges} view changes, ${totals.epochs} changes of the epoch, ${totals.recoveries} recoveries`,
  );
  await writeLine(`      a healed quorum ordered everything within ${(totals.recoveryMsMax / 1000).toFixed(1)} s`);
  for (const line of describeCoverage(totals.coverage, totals.simulatedMs)) await writeLine(`      ${line}`);
  await writeLine(`      ${totals.seeds === 1 ? 'trace' : 'traces'} ${digest}`);
}

const round = (value: number): number => Number(value.toPrecision(3));

/** Shows progress on standard error: one updated line on a terminal, otherwise occasional lines. */
class Progress {
  readonly #total: number;
  readonly #began: number;
  readonly #onTerminal = process.stderr.isTTY === true;
  #shownAt: number;

  constructor(total: number, began: number) {
    this.#total = total;
    this.#began = began;
    this.#shownAt = began;
  }

  show({ seeds, failed, simulatedMs }: Totals): void {
    const now = performance.now();
    if (now - this.#shownAt < (this.#onTerminal ? PROGRESS_MS / 10 : PROGRESS_MS * 5)) return;
    this.#shownAt = now;
    const seconds = ((now - this.#began) / 1000).toFixed(0);
    const line = `${seeds} of ${this.#total} seeds, ${failed} failed, ${(simulatedMs / 3_600_000).toFixed(2)} simulated hours in ${seconds} s`;
    process.stderr.write(this.#onTerminal ? `\r\u001b[K${line}` : `${line}\n`);
  }

  /** Erases the line on a terminal. */
  clear(): void {
    if (this.#onTerminal) process.stderr.write('\r\u001b[K');
  }
}

/**
 * Runs a script from the playground. Returns the exit code:
 * 1 if the chain forked, a check failed, or the run ended early.
 */
export async function runScript(source: string, { json, trace, svg }: SimOptions): Promise<number> {
  if ([json, trace, svg].filter(Boolean).length > 1) throw usageError('--trace, --json and --svg exclude each other');
  const lines: string[] = [];
  const { script, moment } = await read(source);
  const run = play(script, trace ? (line) => void lines.push(line) : null);
  if (svg) {
    await writeLine(filmOf(run, Math.min(run.ms, moment ?? run.ms)).split('\n'));
    return 0;
  }
  const { ms, digest, failure, isBeyondPromise } = run;
  const fork = run.fork && { height: run.fork.height, culprits: run.fork.culprits.map(({ member }) => member.name) };
  lines.push(describeEnding(run), `${ms} simulated ms, ${run.flights.length} messages, trace ${digest}`);
  await writeLine(json ? JSON.stringify({ ms, digest, fork, failure, isBeyondPromise }) : lines);
  return fork === null && failure === null && ms >= run.script.ms ? 0 : 1;
}

async function read(source: string): Promise<{ readonly script: Script; readonly moment: number | null }> {
  try {
    const isLink = /^https?:|protocol=/.test(source);
    const text = isLink
      ? source
      : decodeTextFile(await buffer(createReadStream(source, { end: SCRIPT_LIMITS.characters })));
    return { script: parseScript(text), moment: momentIn(text) };
  } catch (error) {
    if (error instanceof ScriptError) throw usageError(error.message);
    throw usageError('--script: cannot read that file. Give a link from the playground, or a file that holds one.');
  }
}
