// The measured processor time of each test file, so that the runner can start the longest files first.
// `--record-durations` of the runner writes test/durations.json. Nobody edits that file by hand.

import { readFileSync, writeFileSync } from 'node:fs';
import { projectPath } from '../../daemon/process/project-files.ts';
import type { Suite, TestFile } from './suite.ts';

/** Whole seconds of processor time, by suite and file. They include the processes that the test has started. */
export type Durations = Partial<Record<Suite, Record<string, number>>>;

const path = projectPath('test/durations.json');

export const readDurations = (): Durations => JSON.parse(readFileSync(path, 'utf8'));
export const writeDurations = (durations: Durations): void =>
  writeFileSync(path, `${JSON.stringify(durations, null, 2)}\n`);

/**
 * Returns the files with the longest first, so that no core waits for a long file at the end.
 * A file without a measurement may be long, so it comes before the others.
 * @param suite undefined if the files run whole, with the parts of all their suites
 */
export function longestFirst(files: readonly TestFile[], suite: Suite | undefined, durations: Durations): TestFile[] {
  const secondsOf = ({ name, suites }: TestFile) =>
    (suite !== undefined && suites.includes(suite) ? [suite] : suites).reduce(
      (sum, each) => sum + (durations[each]?.[name] ?? Number.MAX_SAFE_INTEGER),
      0,
    );
  return files.toSorted((a, b) => secondsOf(b) - secondsOf(a));
}

/** Returns the durations with these new measurements of a suite, and without the files that have left that suite. */
export function withMeasurements(
  durations: Durations,
  suite: Suite,
  all: readonly TestFile[],
  measured: ReadonlyMap<string, number>,
): Durations {
  const entries = all
    .filter(({ suites }) => suites.includes(suite))
    .flatMap(({ name }) => {
      const seconds = measured.get(name) ?? durations[suite]?.[name];
      return seconds === undefined ? [] : [[name, Math.ceil(seconds)]];
    });
  return { ...durations, [suite]: Object.fromEntries(entries) };
}
