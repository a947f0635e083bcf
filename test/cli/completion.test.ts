// Completion, by typing Tab into a real bash. A stand-in for `synod` prints the line that the shell has completed.
// Suite: wide.

import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const library = '/usr/share/bash-completion/bash_completion';
const skip = !existsSync(library) && 'needs bash-completion';

t.test('bash completes commands, options, choices and paths', { skip }, async (t) => {
  const cwd = testdir(t, { bin: {}, harbour: { 'node-0': {} } });
  const script = `case $1 in complet*) exec '${process.execPath}' '${program}' "$@";; *) echo "ran $*";; esac`;
  writeFileSync(join(cwd, 'bin/synod'), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const lines = {
    'doc\t': 'doctor',
    'change member rot\teast --pl\t': 'change member rotate east --plan',
    'init net --protocol ra\t': 'init net --protocol raft',
    'why --network har\t': 'why --network harbour/',
    'start harbour/no\t': 'start harbour/node-0/',
    'verify --gen\t': 'verify --gen',
  };
  const typed = Object.keys(lines).map((line) => `synod ${line}\n`);
  const { stdout } = spawnSync('bash', ['--norc', '-i'], {
    cwd,
    input: [`source ${library}\n`, 'source <(synod completion bash)\n', ...typed].join(''),
    env: { PATH: `${cwd}/bin:${process.env.PATH}`, HOME: cwd, TERM: 'dumb' },
    encoding: 'utf8',
    // Without a session of its own, an interactive shell would take the terminal of the test.
    ...{ detached: true },
  });
  t.strictSame(
    stdout.trimEnd().split('\n'),
    Object.values(lines).map((line) => `ran ${line}`),
  );
});

t.test('zsh gets its script, and other shells are refused', async (t) => {
  t.match(await synod(['completion', 'zsh']), { code: 0, stdout: /^#compdef synod\n/ });
  t.match(await synod(['completion', 'csh']), { code: 2, stderr: /bash, zsh.*\[usage\]/ });
});

t.test('the hidden command that the shell calls is not offered', async (t) => {
  t.match((await synod(['complete', '--', 'comp'])).stdout, /^completion\t.*\n:0\n$/);
});
