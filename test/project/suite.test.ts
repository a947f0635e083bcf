// The name and the header of a test file determine when it runs.

import t from 'tap';
import { longestFirst, readDurations, withMeasurements } from '../support/durations.ts';
import { tests } from '../support/sources.ts';
import { casesOf, readMarks, select, testFiles } from '../support/suite.ts';

t.test('the name gives the default, and the header overrides it', async (t) => {
  t.has(readMarks('protocol/a', ''), { suites: ['short'], background: false, noBuild: false });
  t.has(readMarks('daemon/a', ''), { suites: ['short'], again: ['release'] });
  t.has(readMarks('storage/a', ''), { suites: ['short'], again: ['long'] });
  t.has(readMarks('e2e/a', ''), { suites: ['wide'] });
  for (const name of ['protocol/a', 'e2e/a']) t.strictSame(readMarks(name, '').again, []);
  t.has(readMarks('e2e/a', '// Suite: short, no build.\n'), { suites: ['short'], again: ['release'], noBuild: true });
  t.has(readMarks('a', '// Title.\n// Suite: long, background, every Node.\n'), {
    suites: ['long'],
    background: true,
    again: ['release'],
  });
  t.strictSame(readMarks('e2e/a', '// Suite: long.\n').suites, ['long']);
  t.equal(readMarks('e2e/a', '// Suite: release, alone.\n').alone, true);
  t.strictSame(readMarks('a', '// Suite: long, split.\n').suites, ['long', 'release']);
  t.strictSame(readMarks('a', '// Suite: wide, split.\n').suites, ['wide', 'release']);
  t.throws(() => readMarks('a', '// Suite: lnog.\n'), /unknown mark "lnog"/);
  t.throws(() => readMarks('a', '// Suite: long, 90 s.\n'), /unknown mark "90 s"/);
});

t.test('each case of a split file runs in exactly one suite, and all run if the file runs by itself', async (t) => {
  const cases = () => casesOf(['pbft', 'raft', 'paxos'], ['pbft']);
  delete process.env.SYNOD_TEST_SUITE;
  t.strictSame(cases(), ['pbft', 'raft', 'paxos']);
  for (const suite of ['long', 'wide']) {
    process.env.SYNOD_TEST_SUITE = suite;
    t.strictSame(cases(), ['pbft']);
  }
  process.env.SYNOD_TEST_SUITE = 'release';
  t.strictSame(cases(), ['raft', 'paxos']);
});

t.test('a file asks for its part if and only if it has the mark `split`', async (t) => {
  // Without the mark, no suite would run the other part.
  // `Cases` of support/advice/cases.ts asks for the file that uses it.
  const asks = /\b(runsIn|casesOf|Cases)\(/;
  const asking = tests.filter(({ path, text }) => !/\/(suite\.|advice\/cases)/.test(path) && asks.test(text));
  const split = testFiles().filter(({ suites }) => suites.length > 1);
  t.strictSame(asking.map(({ path }) => path).sort(), split.map(({ name }) => `test/${name}.test.ts`).sort());

  // No suite would run a part that asks for a suite of other files.
  for (const { name, suites } of split) {
    const { text } = asking.find(({ path }) => path === `test/${name}.test.ts`)!;
    t.notMatch(text, suites[0] === 'long' ? /runsIn\([^)]*'wide'/ : /runsIn\([^)]*'long'/, name);
  }
});

t.test('a filter names a file or a folder, or else a part of a name', async (t) => {
  const files = ['cli/audit', 'cli/keys', 'client/a', 'keys/b', 'keys/guard/c'].map((name) => readMarks(name, ''));
  const names = (filter: string) => select(files, filter).map(({ name }) => name);
  t.strictSame(names('keys'), ['keys/b', 'keys/guard/c']);
  t.strictSame(names('test/cli/'), ['cli/audit', 'cli/keys']);
  t.strictSame(names('test/cli/keys.test.ts'), ['cli/keys']);
  t.strictSame(names('guard'), ['keys/guard/c']);
  t.strictSame(names('raft'), []);
});

t.test('the longest files start first, after those that nobody has measured', async (t) => {
  const files = ['quick', 'slow', 'new'].map((name) => readMarks(name, '// Suite: long, split.\n'));
  const durations = { long: { quick: 1, slow: 9 }, release: { quick: 20, slow: 1 } };
  const order = (suite?: 'long' | 'release') => longestFirst(files, suite, durations).map(({ name }) => name);
  t.strictSame(order('long'), ['new', 'slow', 'quick']);
  t.strictSame(order('release'), ['new', 'quick', 'slow']);
  t.strictSame(order(), ['new', 'quick', 'slow'], 'a whole file takes as long as its parts');
});

t.test('a recording keeps the other measurements, and drops the files that have left the suite', async (t) => {
  const files = [...['a', 'b', 'c'].map((name) => readMarks(name, '')), readMarks('moved', '// Suite: long.\n')];
  const before = { short: { a: 1, b: 2, moved: 3, gone: 4 }, long: { moved: 5 } };
  const after = withMeasurements(before, 'short', files, new Map([['a', 6.2]]));
  t.strictSame(after, { short: { a: 7, b: 2 }, long: { moved: 5 } });
  t.ok(Object.keys(readDurations().long ?? {}).length > 0, 'the repository has measurements');
});
