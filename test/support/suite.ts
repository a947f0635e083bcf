// Reads when a test file runs, from its name and from the `Suite:` line of its header. test/README.md lists the marks.
//
// There are four suites, and together they run every test:
//   short     `npm test`
//   long      `npm run test:all`. The gate, `.ci/run`, runs `short` and `long` for each landing.
//   wide      the wide run: most tests on real processes. It runs every night, and before an issue is resolved.
//   release   the slow rest
// A file belongs to one suite, unless it has the mark `split`. Such a file also runs in `release`, and asks `runsIn` or
// `casesOf` for its part.

import { readdirSync, readFileSync } from 'node:fs';
import { projectPath } from '../../daemon/process/project-files.ts';

export type Suite = 'short' | 'long' | 'wide' | 'release';

export interface TestFile {
  /** The path below test/, without `.test.ts`. */
  readonly name: string;
  readonly suites: readonly Suite[];
  /** True if the file only computes. Such a file can use the processor time that the others leave. */
  readonly background: boolean;
  /** True if the file's network needs the whole machine. Only files in the background run beside it. */
  readonly alone: boolean;
  /** The suites that run the file under the second Node. */
  readonly again: readonly Suite[];
  /** True if the file runs from its source when Node can do that. This proves that tests need no build. */
  readonly noBuild: boolean;
  /** True if the mutation tool uses the file, whatever its folder. */
  readonly mutants: boolean;
}

/** The product's code in these folders has no sockets, disks or processes, so the version of Node matters little. */
const pureFolders = /^(inspect|loop|protocol|sim|web-ui)\//;

const knownMark = /^(short|long|wide|release|split|background|alone|every Node|no build|mutants)$/;

/** Returns all test files, in the order of their names. */
export function testFiles(): TestFile[] {
  return readdirSync(projectPath('test'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.test.ts'))
    .sort()
    .map((file) => readMarks(file.slice(0, -'.test.ts'.length), readFileSync(projectPath(`test/${file}`), 'utf8')));
}

/** @throws if the header has an unknown mark */
export function readMarks(name: string, source: string): TestFile {
  const marks = /^\/\/ Suite: (.*?)\.?$/m.exec(source)?.[1]?.split(', ') ?? [];
  const unknown = marks.find((mark) => !knownMark.test(mark));
  if (unknown !== undefined)
    throw new Error(`test/${name}.test.ts: unknown mark "${unknown}". test/README.md lists the marks.`);
  const suites = suitesOf(name, marks);
  return {
    name,
    suites,
    background: marks.includes('background'),
    alone: marks.includes('alone'),
    again: secondSuitesOf(name, marks, suites),
    noBuild: marks.includes('no build'),
    mutants: marks.includes('mutants'),
  };
}

function suitesOf(name: string, marks: readonly string[]): Suite[] {
  const marked = (['release', 'wide', 'long', 'short'] as const).find((suite) => marks.includes(suite));
  const suite = marked ?? (name.startsWith('e2e/') ? 'wide' : 'short');
  return marks.includes('split') ? [suite, 'release'] : [suite];
}

/** The engines are native code, so each landing repeats the tests of storage. A release repeats the others. */
function secondSuitesOf(name: string, marks: readonly string[], suites: readonly Suite[]): Suite[] {
  if (!marks.includes('every Node') && (!suites.includes('short') || pureFolders.test(name))) return [];
  return [name.startsWith('storage/') ? 'long' : 'release'];
}

/** For a file with the mark `split`: true if its tests of this suite run now. A file that runs by itself runs all. */
export const runsIn = (suite: Suite): boolean => (process.env.SYNOD_TEST_SUITE ?? suite) === suite;

/**
 * For a file with the mark `split`: returns the cases that run now.
 * The file's own suite runs `often`, and a release runs the rest.
 */
export function casesOf<Case>(all: readonly Case[], often: readonly NoInfer<Case>[]): Case[] {
  const suite = process.env.SYNOD_TEST_SUITE;
  return all.filter((each) => suite === undefined || often.includes(each) === (suite !== 'release'));
}

/** Returns the file or the folder that the filter names. If there is none, returns the files whose names contain it. */
export function select(files: readonly TestFile[], filter: string): TestFile[] {
  const path = filter.replace(/^(\.\/)?test\/|\.test\.ts$|\/$/g, '');
  const named = files.filter(({ name }) => name === path || name.startsWith(`${path}/`));
  return named.length > 0 ? named : files.filter(({ name }) => name.includes(path));
}
