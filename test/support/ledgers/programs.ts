// The stock programs, and the tools of their users.

import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { machine, tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import type { Test } from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const folderOf = (program: string): string | undefined =>
  process.env.PATH?.split(delimiter).find((folder) => existsSync(join(folder, program)));

/** Returns the options of a test that needs this program. */
export function needs(program: string): { skip: string | false; timeout: 0 } {
  return {
    skip: folderOf(program) === undefined && `${program} is not on the PATH: .ci/ledgers builds it`,
    timeout: 0,
  };
}

/** Returns the environment for a program from Debian. If its package is only unpacked, its libraries lie beside it. */
export function environmentOf(program: string): NodeJS.ProcessEnv {
  return { ...process.env, LD_LIBRARY_PATH: join(folderOf(program) ?? '/usr/bin', `../lib/${machine()}-linux-gnu`) };
}

/** Returns a folder outside the repository, whose path is short enough for sockets. It outlives `stop`. */
export function shortFolder(t: Test, stop: () => unknown): string {
  const folder = mkdtempSync(join(tmpdir(), 'synod-'));
  t.teardown(async () => {
    await stop();
    rmSync(folder, { recursive: true, maxRetries: 20 });
  });
  return folder;
}

/** Installs the pinned ethers, solc, cast, OpenZeppelin and cosmjs. */
export function installTools(folder: string): void {
  for (const file of ['package.json', 'package-lock.json'])
    copyFileSync(projectPath(`test/support/ledgers/tools/${file}`), join(folder, file));
  execFileSync('npm', ['ci', '--prefer-offline', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: folder });
}
