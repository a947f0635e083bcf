// The daemon builds and runs in a copy of the tree that has neither apps/ nor lab/.
// Suite: wide.

import { cpSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { projectFiles } from '../support/links.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('without apps/ and lab/, the daemon builds, and passes its demo', async (t) => {
  const cwd = testdir(t);
  // The tests import both.
  for (const path of projectFiles) if (!/^(apps|lab|test)\//.test(path)) cpSync(projectPath(path), join(cwd, path));
  symlinkSync(projectPath('node_modules'), join(cwd, 'node_modules'));
  t.has(await synod(['--build-only'], { main: 'tools/setup.mjs', cwd }), { code: 0, stdout: '' });
  const alone = (...args: string[]) => synod(args, { main: 'dist/cli/main.js', cwd });
  t.match(await alone('--help'), { code: 0 }, 'the build has loaded every command for the outline');
  t.match(await alone('demo', '--once'), { code: 0, stdout: /all checks passed/ });
  t.match(await alone('dev', '--app', 'evm'), { stderr: /\[driver-unusable\]/ });
});
