// The generated reference pages say what the code says.

import { readdirSync, readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { seriesTable } from '../../daemon/telemetry/series.ts';
import { rowsOf } from './config.ts';
import { errorsPage } from './errors.ts';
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

// The compiler checks all other codes. The readers of files give theirs as plain strings.
t.test('every code that a reader of files refuses with is described', async (t) => {
  const patterns = [...errorsPage().matchAll(/(?<=^\| |`, )`([a-z*-]+)`/gm)].map(
    ([, pattern = '']) => new RegExp(`^${pattern.replace('*', '.+')}$`),
  );
  const readers = ['cli/audit', 'client/proofs'].flatMap((folder) =>
    readdirSync(projectPath(folder)).map((file) => `${folder}/${file}`),
  );
  const codes = [...readers, 'cli/shared/chain-file.ts'].flatMap(
    (path) => readFileSync(projectPath(path), 'utf8').match(/(?<=refused: ')[a-z-]+/g) ?? [],
  );
  t.ok(codes.includes('chain-file-malformed'));
  t.strictSame(
    codes.filter((code) => !patterns.some((pattern) => pattern.test(code))),
    [],
  );
});

t.test('a setting without a description stops the generator', async (t) => {
  t.throws(() => rowsOf({ properties: { limits: { properties: { newMax: { type: 'integer' } } } } }), /limits.newMax/);
});
