// Runs a copy of setup.mjs in an empty project, with stand-ins for npm, the compiler and the bundler.

import { spawnSync } from 'node:child_process';
import { readFileSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/own-files.ts';
import { testdir } from '../support/testdir.ts';

t.test('setup installs nothing through a linked node_modules, but builds with it', async (t) => {
  const cwd = testdir(t, {
    'setup.mjs': readFileSync(projectPath('setup.mjs')),
    'package.json': '{}',
    'npm-cli.js': 'console.log("npm ran"); process.exitCode = 1;',
    page: { 'build.mjs': '' },
    dist: {},
    shared: { typescript: { bin: { tsc: '' } } },
    node_modules: t.fixture('symlink', 'shared'),
  });
  const env = { npm_execpath: join(cwd, 'npm-cli.js') };
  const setup = (...args: string[]) =>
    spawnSync(process.execPath, ['setup.mjs', ...args], { cwd, env, encoding: 'utf8' });
  t.match(setup(), { status: 1, stdout: /^$/, stderr: /symbolic link.*--build-only/ });
  t.has(setup('--build-only'), { status: 0, stdout: '' });
  unlinkSync(join(cwd, 'node_modules'));
  t.match(setup().stdout, 'npm ran');
});
