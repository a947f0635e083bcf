// Checks the workflows for GitHub without running them.
// Suite: long.

import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';

const workflows = readdirSync(projectPath('.github/workflows')).map((name) => projectPath(`.github/workflows/${name}`));
const noActionlint = spawnSync('actionlint', ['-version']).status !== 0 && 'actionlint is not on PATH';

t.test('actionlint accepts every workflow, and refuses a planted fault', { skip: noActionlint }, async (t) => {
  const actionlint = (files: string[], input = '') => spawnSync('actionlint', files, { input, encoding: 'utf8' });
  t.has(actionlint(workflows), { status: 0, stdout: '' });
  const planted = readFileSync(workflows[0]!, 'utf8').replace('runs-on:', 'run-on:');
  t.match(actionlint(['-'], planted), { status: 1, stdout: /run-on/ });
});

t.test('the workflows call only scripts that package.json has', async (t) => {
  const { scripts } = JSON.parse(readFileSync(projectPath('package.json'), 'utf8'));
  const called = workflows.flatMap((path) => readFileSync(path, 'utf8').match(/(?<=npm run )\S+/g) ?? []);
  t.ok(called.length > 0);
  t.strictSame(
    called.filter((name) => !(name in scripts)),
    [],
  );
});

t.test('every action is pinned to a commit, because a tag can be moved', async (t) => {
  const used = workflows.flatMap((path) => readFileSync(path, 'utf8').match(/(?<=uses: ).*/g) ?? []);
  t.ok(used.length > 0);
  t.strictSame(
    used.filter((action) => !/^[\w/-]+@[0-9a-f]{40} # v\d+\.\d+\.\d+$/.test(action)),
    [],
  );
});
