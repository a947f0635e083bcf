// Reads a list of the tests that may be skipped. `.ci/skips` is such a list, and explains the format.

import { spawnSync } from 'node:child_process';
import { projectPath } from '../../daemon/process/project-files.ts';

export interface ExpectedSkip {
  /** A shell command. The skip is expected only on a machine where this command succeeds. */
  readonly condition: string;
  /** The path below test/, without `.test.ts`. */
  readonly file: string;
  /** The beginning of the reason that the test gives. */
  readonly reason: string;
}

/** @throws if a line is malformed */
export function readSkips(text: string): ExpectedSkip[] {
  const skips: ExpectedSkip[] = [];
  let condition: string | undefined;
  for (const line of text.split('\n').filter((line) => !/^(#|$)/.test(line))) {
    const [, file, reason] = /^ +(\S+): (\S.*)$/.exec(line) ?? [];
    if (line.startsWith('if ')) condition = line.slice('if '.length);
    else if (condition && file && reason) skips.push({ condition, file, reason });
    else throw new Error(`the list of skipped tests has a malformed line: ${line}`);
  }
  return skips;
}

/** Returns true if the list expects this skip on this machine. */
export function isExpected(list: readonly ExpectedSkip[], file: string, reason: string): boolean {
  return list
    .filter((each) => each.file === file && reason.startsWith(each.reason))
    .some(({ condition }) => spawnSync('sh', ['-c', condition], { cwd: projectPath('.') }).status === 0);
}
