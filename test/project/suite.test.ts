// The name and the header of a test file determine when it runs.

import t from 'tap';
import { readMarks } from '../support/suite.ts';

t.test('the name gives the default, and the header overrides it', async (t) => {
  t.has(readMarks('a', ''), { long: false, alone: false, everyNode: false });
  t.has(readMarks('e2e/a', ''), { long: true });
  t.has(readMarks('e2e/a', '// Suite: short, every Node.\n'), { long: false, everyNode: true });
  t.has(readMarks('a', '// Title.\n// Suite: long, alone, 90 s.\n'), { long: true, alone: true, seconds: 90 });
  t.throws(() => readMarks('a', '// Suite: lnog.\n'), /unknown mark "lnog"/);
});
