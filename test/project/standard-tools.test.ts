// The tools that a Node developer uses without reading our documents work in a clone.
// Suite: long, every Node.

import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { Program } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('tap runs a test file, and reports its coverage', async (t) => {
  // tap deletes the coverage of the last run, so it runs in a project of its own.
  // That project cannot be a `testdir`, because tap measures no coverage there.
  const cwd = mkdtempSync(join(tmpdir(), 'synod-tap-'));
  t.teardown(() => rmSync(cwd, { recursive: true }));
  symlinkSync(projectPath('node_modules'), join(cwd, 'node_modules'));
  const test = 'test/client/backoff.test.ts';
  for (const path of ['.taprc', 'package.json', 'tsconfig.json', 'client/net/backoff.ts', test])
    cpSync(projectPath(path), join(cwd, path));
  const inherited = Object.keys(process.env).filter((name) => /^_?TAP/.test(name));
  const env = Object.fromEntries(inherited.map((name) => [name, undefined]));

  const tap = new Program([test], { main: projectPath('node_modules/.bin/tap'), cwd, env });

  t.match(await tap.ended, { code: 0, stdout: /backoff\.ts +\| +[1-9]/ });
});

t.test("the quick start's hello.ts has its types", async (t) => {
  const example = /```ts\n(.*?)\n```/s.exec(readFileSync(projectPath('docs/manual/first-network.md'), 'utf8'))![1]!;
  // The folder is inside the package, so 'synod' resolves as it does in a clone.
  const cwd = testdir(t, { 'hello.ts': `${example}\n// @ts-expect-error\nreceipt.noSuchField;` });
  const options = '--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext --types node'.split(' ');

  const compiler = new Program([...options, 'hello.ts'], { main: projectPath('node_modules/typescript/bin/tsc'), cwd });

  t.has(await compiler.ended, { code: 0, stdout: '' });
});
