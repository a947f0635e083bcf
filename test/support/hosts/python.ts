// Runs the example verifier in Python.

import { spawnSync } from 'node:child_process';
import { dirname } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const VERIFY_PY = projectPath('apps/examples/python/verify.py');

/** Debian's PyNaCl belongs to Debian's Python, which need not be the first on the PATH. */
const program = ['python3', '/usr/bin/python3'].find((name) => spawnSync(name, ['-c', 'import nacl']).status === 0);

/** The value of tap's option `skip`. */
export const withoutPython = program === undefined && 'python3 with PyNaCl is not on the PATH';

/** Runs Python, without the files in which it caches modules. */
export const python = (args: readonly string[], options: { cwd?: string; input?: string } = {}) =>
  spawnSync(program!, ['-B', ...args], { ...options, encoding: 'utf8', maxBuffer: 64 << 20 });

/** Runs a script that has imported the example, and returns the JSON that it prints. */
export function withExample(script: string, input: string) {
  const args = ['-c', `import json, sys\nfrom verify import *\n${script}`];
  const { stdout, stderr, status } = python(args, { cwd: dirname(VERIFY_PY), input });
  if (status !== 0) throw new Error(stderr);
  return JSON.parse(stdout);
}
