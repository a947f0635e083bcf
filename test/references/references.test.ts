// The generated reference pages say what the code says.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../daemon/own-files.ts';
import { seriesTable } from '../../daemon/series.ts';
import { pages } from './pages.ts';

for (const [path, generate] of Object.entries(pages))
  t.test(`${path} is current`, async (t) => {
    t.equal(readFileSync(projectPath(path), 'utf8'), await generate(), 'if not, run `npm run docs`');
  });

t.test('every series has a description', async (t) => {
  t.strictSame(
    Object.entries(seriesTable).filter(([, { help }]) => !help.endsWith('.')),
    [],
  );
});
