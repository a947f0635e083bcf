// Loads one test file and runs its tests as often as asked, in one process: first to see which places each of them reaches, later with one
// planted mistake after another. Arguments: the file, a task, and a file for the answers, one a line.

import { appendFileSync, readFileSync } from 'node:fs';
import t from 'tap';
import { choose, reached } from './switch.ts';

/** What one test does without any mistake. */
export interface Reach {
  readonly title: string;
  /** False: it fails by itself, and can tell nothing. */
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
  /** Nothing new is begun after this time, as `Date.now` has it. */
  readonly until: number;
  readonly tries: readonly Try[];
}

export interface Answer {
  readonly place: number;
  /** The test that failed; null: none did. */
  readonly killer: string | null;
}

/** Runs from many seeds, and processes that are killed or emptied, take too long for each mistake. */
const isLong = (title: string) => /seeds|random|heap|kill|planted/.test(title);

const [file = '', taskPath = '', answersPath = ''] = process.argv.slice(2);
type Run = (title: string, ...rest: readonly unknown[]) => Promise<{ readonly ok: boolean } | null>;
// `test` has many overloads. What a test file gives to one of them is given on as it is.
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

/** A failure counts if the test passes without the mistake: afterwards, or twice before if this is the first mistake of the process. */
async function attempt({ place, tests: chosen }: Try, isFirst: boolean): Promise<void> {
  for (const { title, millis } of chosen) {
    const test = tests.get(title);
    if (test === undefined) continue;
    if (isFirst && !((await test()) && (await test()))) {
      tests.delete(title);
      continue;
    }
    choose(place, 10 * millis + 2_000);
    // A test that waits for what never comes takes no processor time. This is long enough for a busy machine.
    const patience = setTimeout(() => process.exit(1), 30 * millis + 60_000);
    const isGood = await test();
    clearTimeout(patience);
    choose(null);
    if (isGood) continue;
    const isClean = await test();
    if (isClean || isFirst) answer({ place, killer: title });
    // The mistake has left something behind: the next one begins in a new process.
    if (!isClean) process.exit(0);
    return;
  }
  answer({ place, killer: null });
}
