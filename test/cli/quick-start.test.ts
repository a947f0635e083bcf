// The built command starts quickly: the help and the completion load no command.
// Suite: long.

import { fileURLToPath } from 'node:url';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const main = projectPath('dist/cli/main.js');

t.test('the help, the version and the completion load few modules, and no command', async (t) => {
  const cwd = testdir(t, {
    'register.mjs': `(await import('node:module')).register('./hooks.mjs', import.meta.url);`,
    'hooks.mjs': `import { writeSync } from 'node:fs';
      export const load = (url, context, next) => (writeSync(2, url + '\\n'), next(url, context));`,
  });
  const env = { NODE_OPTIONS: '--no-deprecation --import=./register.mjs' };
  const answers = {
    '--help': /^Diagnostics:\n {2}status /m,
    '--version': /wire/,
    'node token --help': /^Usage: synod node token /,
    'verify --help': /--renew.*Examples:/s,
    'complete -- doc': /^doctor\t/,
    'complete -- change member rot': /^rotate\t/,
    'complete -- init net --protocol ra': /^raft\t/,
  };

  for (const [line, answer] of Object.entries(answers)) {
    const { code, stdout, stderr } = await synod(line.split(' '), { main, cwd, env });
    t.match({ code, stdout }, { code: 0, stdout: answer }, line);

    const files = [...stderr.matchAll(/^file:.*/gm)].map(([url]) => fileURLToPath(url));
    t.ok(files.length > 5 && files.length < 50, `${files.length} modules`);
    t.notMatch(files.join('\n'), /dist\/cli\/(?!shared\/)\w+\/|node_modules\/zod\//);
  }
});
