// Loads one test file and runs its tests repeatedly in one process: first to measure coverage, then with one mutant
// after another. Arguments: the file, a task, and a file for the answers, one a line.

import { appendFileSync, readFileSync } from 'node:fs';
import t from 'tap';
import { choose, reached } from './switch.ts';

/** The result of one test without any mutant. */
export interface Reach {
  readonly title: string;
  /** False if the test fails without a mutant, which makes it useless here. */
  readonly isGood: boolean;
  /** Processor time, and the time that it waits for timers and other processes. */
  readonly millis: number;
  readonly places: readonly number[];
}

export interface Try {
  readonly place: number;
  readonly tests: readonly Pick<Reach, 'title' | 'millis'>[];
}

export interface Task {
  /** No new work starts after this time (`Date.now`). */
  readonly until: number;
  readonly tries: readonly Try[];
}

export interface Answer {
  readonly place: number;
  /** The test that failed, or null. */
  readonly killer: string | null;
}

/** Tests with many seeds, killed processes or heap dumps take too long to run for each mutant. */
const isLong = (title: string) => /seeds|random|heap|kill|planted/.test(title);

const [file = '', taskPath = '', answersPath = ''] = process.argv.slice(2);
type Run = (title: string, ...rest: readonly unknown[]) => Promise<{ readonly ok: boolean } | null>;
// `test` has many overloads. The arguments are passed on unchanged.
const run = t.test.bind(t) as unknown as Run;
const tests = new Map<string, () => Promise<boolean>>();
const answer = (line: Reach | Answer) => appendFileSync(answersPath, `${JSON.stringify(line)}\n`);
const millisNow = () => Math.round(process.cpuUsage().user / 1000 + performance.eventLoopUtilization().idle);

// The file gives its tests to `t`, which keeps them here.
const keep: Run = async (title, ...rest) => {
  tests.set(title, async () => (await run(title, ...rest).catch(() => null))?.ok === true);
  return null;
};
// Its limit of time is for one run on a machine that is not busy.
t.setTimeout(0);
Object.assign(t, { test: keep, setTimeout: () => {} });
await import(file);

// The file is written by trials.ts.
const task = JSON.parse(readFileSync(taskPath, 'utf8')) as Task | null;
if (task === null) await look();
else for (const each of task.tries) if (Date.now() < task.until) await attempt(each, each === task.tries[0]);
process.exit(0);

async function look(): Promise<void> {
  for (const [title, test] of tests) {
    if (isLong(title)) continue;
    reached.fill(0);
    const since = millisNow();
    const isGood = await test();
    const places = [...reached.keys()].filter((place) => reached[place] === 1);
    answer({ title, isGood, millis: millisNow() - since, places });
  }
}

/**
 * A failure counts if the test passes without the mutant:
 * afterwards, or twice before if this is the first mutant of the process.
 */
async function attempt({ place, tests: chosen }: Try, isFirst: boolean): Promise<void> {
  for (const { title, millis } of chosen) {
    const test = tests.get(title);
    if (test === undefined) continue;
    if (isFirst && !((await test()) && (await test()))) {
      tests.delete(title);
      continue;
    }
    choose(place, 10 * millis + 2_000);
    // A test that hangs uses no processor time. This timeout is long enough for a busy machine.
    const patience = setTimeout(() => process.exit(1), 30 * millis + 60_000);
    const isGood = await test();
    clearTimeout(patience);
    choose(null);
    if (isGood) continue;
    const isClean = await test();
    if (isClean || isFirst) answer({ place, killer: title });
    // The mutant has left state behind, so the next one starts in a new process.
    if (!isClean) process.exit(0);
    return;
  }
  answer({ place, killer: null });
}
