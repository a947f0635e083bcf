// A plain Debian root for tests. It is made once, and kept in the user's cache.

import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../eventually.ts';
import { Program, type Run } from '../program.ts';

const privately = ['--mount', '--propagation=private', '--pid', '--kill-child', '--mount-proc'];

/** Returns why this machine cannot enter a Debian root, or false if it can. */
export function whyNoRoot(): string | false {
  if (process.geteuid?.() !== 0) return 'no Debian root without root rights';
  if (spawnSync('unshare', [...privately, 'true']).status !== 0) return 'no Debian root without namespaces';
  return /^ID=debian$/m.test(readFileSync('/etc/os-release', 'utf8')) ? false : 'no Debian root on another system';
}

export function debianMirror(): string {
  const [mirror] = `${execFileSync('apt-get', ['indextargets', '--format', '$(REPO_URI)', 'Label: Debian'])}`.split(
    '\n',
  );
  if (!mirror) throw new Error('apt knows no mirror of Debian: run apt-get update');
  return mirror;
}

/** Returns the cached root, with these further packages. Copy it before you change it. */
export function plainDebian(suite: string, packages: readonly string[] = []): string {
  const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'synod');
  const root = join(cache, ['debian', suite, process.arch, ...packages].join('-'));
  if (existsSync(root)) return root;
  const mirror = debianMirror();
  mkdirSync(cache, { recursive: true });
  const draft = mkdtempSync(`${root}-`);
  try {
    chmodSync(draft, 0o755);
    const options = ['--variant=minbase', ...packages.map((name) => `--include=${name}`)];
    const made = spawnSync('unshare', [...privately, 'debootstrap', ...options, suite, draft, mirror]);
    if (made.status !== 0) throw new Error(`debootstrap failed, or is not installed:\n${made.stdout}${made.stderr}`);
    if (!existsSync(root)) renameSync(draft, root);
  } finally {
    rmSync(draft, { recursive: true, force: true });
  }
  return root;
}

/** Returns the folder of this process's control group, of version 2. Empty if none is writable. */
export function ownControlGroup(): string {
  const mount = /^\S+ (\S+) cgroup2 rw/m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1];
  const path = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1];
  return mount === undefined || path === undefined ? '' : join(mount, path);
}

/** Starts enter-root.sh with these arguments, and with nothing of the test's environment. */
export function enterRoot(args: readonly string[], through: readonly string[] = []): Program {
  return new Program([projectPath('test/support/hosts/enter-root.sh'), ...args], {
    executable: 'sh',
    through: ['env', '-i', 'PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', ...through],
    name: args.slice(args.lastIndexOf('--') + 1).join(' '),
    input: null,
  });
}

/** Waits for the program's end. Unless the exit code is 0, throws an error that has the fields of the run. */
export async function succeeded(program: Program): Promise<Run> {
  const run = await eventually(`${program.name} ends`, () => program.ended, 600_000);
  if (run.code !== 0) throw Object.assign(new Error(program.report()), run);
  return run;
}
