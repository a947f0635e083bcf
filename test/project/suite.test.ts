// The name and the header of a test file determine when it runs.

import t from 'tap';
import { tests } from '../support/sources.ts';
import { casesOf, readMarks, select, testFiles } from '../support/suite.ts';

t.test('the name gives the default, and the header overrides it', async (t) => {
  t.has(readMarks('protocol/a', ''), { suites: ['short'], background: false, noBuild: false });
  t.has(readMarks('daemon/a', ''), { suites: ['short'], again: ['release'] });
  t.has(readMarks('storage/a', ''), { suites: ['short'], again: ['long'] });
  t.has(readMarks('e2e/a', ''), { suites: ['long'] });
  for (const name of ['protocol/a', 'e2e/a']) t.strictSame(readMarks(name, '').again, []);
  t.has(readMarks('e2e/a', '// Suite: short, no build.\n'), { suites: ['short'], again: ['release'], noBuild: true });
  t.has(readMarks('a', '// Title.\n// Suite: long, background, every Node, 90 s.\n'), {
    suites: ['long'],
    background: true,
    again: ['release'],
    seconds: 90,
  });
  t.strictSame(readMarks('e2e/a', '// Suite: release, 9 s.\n').suites, ['release']);
  t.equal(readMarks('e2e/a', '// Suite: release, alone.\n').alone, true);
  t.strictSame(readMarks('a', '// Suite: long, split.\n').suites, ['long', 'release']);
  t.throws(() => readMarks('a', '// Suite: lnog.\n'), /unknown mark "lnog"/);
});

t.test('each case of a split file runs in exactly one suite, and all run if the file runs by itself', async (t) => {
  const cases = () => casesOf(['pbft', 'raft', 'paxos'], ['pbft']);
  delete process.env.SYNOD_TEST_SUITE;
  t.strictSame(cases(), ['pbft', 'raft', 'paxos']);
  process.env.SYNOD_TEST_SUITE = 'long';
  t.strictSame(cases(), ['pbft']);
  process.env.SYNOD_TEST_SUITE = 'release';
  t.strictSame(cases(), ['raft', 'paxos']);
});

t.test('a file asks for its part if and only if it has the mark `split`', async (t) => {
  // Without the mark, no suite would run the other part.
  const asking = tests.filter(({ path, text }) => !path.includes('/suite.') && /\b(runsIn|casesOf)\(/.test(text));
  const split = testFiles().filter(({ suites }) => suites.length > 1);
  t.strictSame(asking.map(({ path }) => path).sort(), split.map(({ name }) => `test/${name}.test.ts`).sort());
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
