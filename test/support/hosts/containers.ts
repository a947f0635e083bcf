// Starts containers as a runtime would: each is process 1 in a read-only root, and all share one private network.

import { execFile } from 'node:child_process';
import { chmodSync, chownSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { eventually } from '../eventually.ts';
import { Program } from '../program.ts';
import { enterRoot, plainDebian, succeeded } from './debian.ts';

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

const run = promisify(execFile);

export class Runtime {
  readonly root: string;
  readonly #scratch: string;
  readonly #dockerfile: string;
  readonly #network = new Program(['--net', 'sh', '-ec', 'ip link set lo up; echo ready; read -r _'], {
    executable: 'unshare',
    input: null,
  });
  readonly #started: Program[] = [];

  /** Builds the image of a release folder. The names lead to the private network. */
  static async build(release: string, scratch: string, names: readonly string[]): Promise<Runtime> {
    const runtime = new Runtime(release, scratch);
    await runtime.#network.printed(/^ready$/m);
    await run('cp', ['-a', '--reflink=auto', plainDebian(/:(\w+)/.exec(runtime.#step('FROM'))![1]!), runtime.root]);
    const [, target, script] = /^--mount=type=bind,target=(\S+) (.*)/.exec(runtime.#step('RUN'))!;
    await succeeded(runtime.#enter('build', release, target!, 'sh', '-c', script!));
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

  start({ user, workdir, entrypoint, args, mounts }: Container): Program {
    const command = entrypoint ?? JSON.parse(this.#step('ENTRYPOINT'));
    const rest = args ?? (entrypoint ? [] : JSON.parse(this.#step('CMD')));
    const where = [user ?? this.#step('USER'), workdir ?? this.#step('WORKDIR'), ...mounts];
    return this.#enter('run', ...where, '--', this.#step('ENV'), ...command, ...rest);
  }

  /** Runs a command with a container's user and mounts. Rejects unless the exit code is 0. */
  exec(container: Container, ...entrypoint: string[]) {
    return succeeded(this.start({ ...container, entrypoint, args: [] }));
  }

  /** Repeats a command until it succeeds, as a probe does. Rejects at once if one of the running containers ends. */
  async passes(container: Container, command: readonly string[], running: readonly Program[]): Promise<void> {
    const look = async () => {
      if (!running.every(({ isRunning }) => isRunning)) throw new Error('a container has ended');
      return (await this.start({ ...container, entrypoint: command, args: [] }).ended).code === 0;
    };
    await eventually(`${command.join(' ')} succeeds`, look, { pauseMs: 1_000 });
  }

  /** Sends the image's stop signal. Rejects unless the container ends with exit code 0. */
  async stop(started: Program): Promise<void> {
    const { stdout } = await run('pgrep', ['-P', `${started.child.pid}`]);
    process.kill(Number.parseInt(stdout, 10), this.#step('STOPSIGNAL'));
    await succeeded(started);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#started, this.#network].map((each) => each.end()));
  }

  #step(name: string): string {
    return new RegExp(`^${name} (.*)$`, 'm').exec(this.#dockerfile)![1]!;
  }

  #enter(...args: string[]): Program {
    const started = enterRoot([this.root, ...args], ['nsenter', '-t', `${this.#network.child.pid}`, '--net']);
    this.#started.push(started);
    return started;
  }
}
