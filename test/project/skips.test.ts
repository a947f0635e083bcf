// CI fails if a test is skipped, unless `.ci/skips` expects that on this machine.
// Suite: long.

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { modulePath, projectPath } from '../../daemon/process/project-files.ts';
import { isExpected, readSkips } from '../support/skips.ts';
import { testFiles } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('a skip is expected only with its file, its reason and its condition', async (t) => {
  const list = readSkips('# A comment.\nif true\n  a/b: needs root\n\nif false\n  a/b: needs geth\n');
  t.ok(isExpected(list, 'a/b', 'needs root rights'));
  t.notOk(isExpected(list, 'a/c', 'needs root rights'));
  t.notOk(isExpected(list, 'a/b', 'needs Helm'));
  t.notOk(isExpected(list, 'a/b', 'needs geth'));
  for (const text of ['  a/b: no condition', 'if true\n  a/b: ', 'if true\na/b: not indented'])
    t.throws(() => readSkips(text), /malformed line/, text);
});

t.test('the list of CI names test files, and its conditions are commands', async (t) => {
  const list = readSkips(readFileSync(projectPath('.ci/skips'), 'utf8'));
  const names = testFiles().map(({ name }) => name);
  t.strictSame(
    list.filter(({ file }) => !names.includes(file)),
    [],
  );
  t.equal(spawnSync('sh', ['-n'], { input: list.map(({ condition }) => condition).join('\n') }).status, 0);
});

t.test('the runner fails a skip that its list does not expect', async (t) => {
  const lists = testdir(t, {
    here: 'if true\n  project/suite: filter\n',
    elsewhere: 'if false\n  project/suite: filter\n',
  });
  // With TAP_GREP, tap skips the first test of that file.
  const run = (...args: string[]) =>
    spawnSync(process.execPath, [modulePath('test/run.ts'), '--no-checks', 'project/suite', ...args], {
      env: { ...process.env, TAP_GREP: '/^(?!the name gives)/' },
      encoding: 'utf8',
    });
  const passes = { status: 0, stdout: /1 skipped\n {2}skipped "the name.*: filter.*\n\d+ passed, 0 failed\n$/s };
  t.match(run(), passes, 'without a list');
  t.match(run('--skips', join(lists, 'here')), passes);
  t.match(run('--skips', join(lists, 'elsewhere')), { status: 1, stdout: /not expect.*\n\d+ passed, 1 failed\n$/s });
});
