// Starts containers as a runtime would: each is process 1 in a read-only root, and all share one private network.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, chownSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { projectPath } from '../../../daemon/own-files.ts';
import { plainDebian } from './debian.ts';

/** What a Compose file or a pod sets. The image supplies the rest. */
export interface Container {
  /** As `UID:GID`. */
  readonly user?: string | undefined;
  readonly workdir?: string | undefined;
  readonly entrypoint?: readonly string[] | null | undefined;
  readonly args?: readonly string[] | null | undefined;
  /** Each as `FOLDER:TARGET`. */
  readonly mounts: readonly string[];
}

const run = (command: string, args: readonly string[]) =>
  promisify(execFile)(command, args, {
    env: { PATH: '/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' },
    killSignal: 'SIGKILL',
    timeout: 600_000,
    maxBuffer: 1 << 28,
  });

export class Runtime {
  readonly root: string;
  readonly #scratch: string;
  readonly #dockerfile: string;
  readonly #network = spawn('unshare', ['--net', 'sh', '-ec', 'ip link set lo up; echo up; read -r _']);
  readonly #isUp = once(this.#network.stdout, 'data');
  readonly #running = new Set<ReturnType<typeof run>>();

  /** Builds the image of a release folder. The names lead to the private network. */
  static async build(release: string, scratch: string, names: readonly string[]): Promise<Runtime> {
    const runtime = new Runtime(release, scratch);
    await runtime.#isUp;
    await run('cp', ['-a', '--reflink=auto', plainDebian(/:(\w+)/.exec(runtime.#step('FROM'))![1]!), runtime.root]);
    const [, target, script] = /^--mount=type=bind,target=(\S+) (.*)/.exec(runtime.#step('RUN'))!;
    await runtime.#enter('build', release, target!, 'sh', '-c', script!);
    writeFileSync(join(runtime.root, 'etc/hosts'), `127.0.0.1 localhost ${names.join(' ')}\n`);
    return runtime;
  }

  private constructor(release: string, scratch: string) {
    this.root = join(scratch, 'image');
    this.#scratch = scratch;
    this.#dockerfile = readFileSync(join(release, 'Dockerfile'), 'utf8');
  }

  /** Returns a new, empty volume. */
  volume(uid: number, gid: number, mode: number): string {
    mkdirSync(join(this.#scratch, 'volumes'), { recursive: true });
    const path = mkdtempSync(join(this.#scratch, 'volumes', 'v'));
    chownSync(path, uid, gid);
    chmodSync(path, mode);
    return path;
  }

  start({ user, workdir, entrypoint, args, mounts }: Container) {
    const command = entrypoint ?? JSON.parse(this.#step('ENTRYPOINT'));
    const rest = args ?? (entrypoint ? [] : JSON.parse(this.#step('CMD')));
    const where = [user ?? this.#step('USER'), workdir ?? this.#step('WORKDIR'), ...mounts];
    return this.#enter('run', ...where, '--', this.#step('ENV'), ...command, ...rest);
  }

  /** Runs a command with a container's user and mounts. */
  exec(container: Container, ...entrypoint: string[]) {
    return this.start({ ...container, entrypoint, args: [] });
  }

  /** Sends the image's stop signal. Rejects unless the container ends with exit code 0. */
  async stop(started: ReturnType<Runtime['start']>): Promise<void> {
    const { stdout } = await run('pgrep', ['-P', `${started.child.pid}`]);
    process.kill(Number.parseInt(stdout, 10), this.#step('STOPSIGNAL'));
    await started;
  }

  async close(): Promise<void> {
    for (const { child } of this.#running) child.kill('SIGKILL');
    this.#network.stdin.end();
    await Promise.allSettled(this.#running);
  }

  #step(name: string): string {
    return new RegExp(`^${name} (.*)$`, 'm').exec(this.#dockerfile)![1]!;
  }

  #enter(...args: string[]) {
    const script = projectPath('test/support/hosts/enter-root.sh');
    const started = run('nsenter', ['-t', `${this.#network.pid}`, '--net', 'sh', script, this.root, ...args]);
    this.#running.add(started);
    void started.catch(() => undefined).then(() => this.#running.delete(started));
    return started;
  }
}
