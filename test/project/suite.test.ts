// The name and the header of a test file determine when it runs.

import t from 'tap';
import { readMarks, select } from '../support/suite.ts';

t.test('the name gives the default, and the header overrides it', async (t) => {
  t.has(readMarks('protocol/a', ''), { long: false, background: false, everyNode: false, noBuild: false });
  t.has(readMarks('daemon/a', ''), { long: false, everyNode: true });
  t.has(readMarks('e2e/a', ''), { long: true, everyNode: false });
  t.has(readMarks('e2e/a', '// Suite: short, no build.\n'), { long: false, everyNode: true, noBuild: true });
  t.has(readMarks('a', '// Title.\n// Suite: long, background, every Node, 90 s.\n'), {
    long: true,
    background: true,
    everyNode: true,
    seconds: 90,
  });
  t.throws(() => readMarks('a', '// Suite: lnog.\n'), /unknown mark "lnog"/);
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
