// Installs and runs Z3. The package has 35 MB and only the proof needs it, so it has its own lockfile,
// and `npm start` never downloads it.
//
// Z3 is limited by its own count of work, so the load of the machine cannot change an answer.

import { execFileSync } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { projectPath } from '../../daemon/process/project-files.ts';

/**
 * Z3's own count of its work for one question, which does not depend on the machine or its load.
 * The hardest question needs a tenth.
 */
const WORK_MAX = 15_000_000;

/** The part of `z3-solver` that is used. Its own types are not installed when this file is compiled. */
interface Z3Package {
  init(): Promise<{
    readonly Z3: {
      mk_config(): number;
      del_config(config: number): void;
      mk_context(config: number): number;
      del_context(context: number): void;
    };
    readonly em: { ccall(name: string, result: 'string', types: string[], values: unknown[]): string };
  }>;
}

/**
 * Returns `sat` if the assertions can be true together, and `unsat` if they cannot.
 * Any other text, such as `unknown`, is no answer.
 */
export type Solve = (question: string) => string;

/** Installs Z3 in an empty directory. npm checks the package against the lockfile's hash, and keeps it in its cache. */
export async function installSolver(directory: string): Promise<Solve> {
  for (const file of ['package.json', 'package-lock.json'])
    copyFileSync(projectPath(`test/proof/z3/${file}`), join(directory, file));
  execFileSync('npm', ['ci', '--prefer-offline', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: directory });
  const z3: Z3Package = createRequire(join(directory, 'package.json'))('z3-solver');
  const { Z3, em } = await z3.init();
  return (question) => {
    // A new context for each question keeps the answers independent of their order.
    const config = Z3.mk_config();
    const context = Z3.mk_context(config);
    Z3.del_config(config);
    const script = `(set-option :rlimit ${WORK_MAX})\n${question}\n(check-sat)`;
    // The package's own wrapper of this call would start a thread.
    const answer = em.ccall('Z3_eval_smtlib2_string', 'string', ['number', 'string'], [context, script]);
    Z3.del_context(context);
    return answer.trim();
  };
}
