// A box with the real Docker and the real Kubernetes (box.sh), and a way to type commands there.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../eventually.ts';
import { debianMirror, plainDebian } from '../hosts/debian.ts';
import { Program } from '../program.ts';

export const engineScript = (name: string): string => projectPath(`test/support/engines/${name}.sh`);
const COMMAND_SECONDS = 400;

export class Box {
  /** The box sees this folder as /shared. */
  readonly work: string;
  readonly #shell: Program;
  #commands = 0;

  constructor(scratch: string) {
    // The box has no network, from which the Dockerfile could install this library.
    const debian = plainDebian('bookworm', ['libatomic1']);
    // A changed script fetches anew.
    const edition = hash('sha256', readFileSync(engineScript('fetch'))).slice(0, 12);
    const programs = join(dirname(debian), `engines-${process.arch}-${edition}`);
    if (!existsSync(programs)) execFileSync('bash', [engineScript('fetch'), programs, debianMirror()]);
    this.work = join(scratch, 'shared');
    mkdirSync(this.work);
    execFileSync('tar', ['-cf', join(this.work, 'debian.tar'), '-C', debian, '.']);
    // The script must outlive a killed test, to remove its control groups.
    const through = ['setsid', '--fork', '--wait'];
    this.#shell = new Program([engineScript('box'), programs, scratch], { executable: 'bash', through, input: null });
  }

  /** Runs a script in the release folder, and returns its standard output. Throws if a command fails. */
  async run(script: string): Promise<string> {
    const name = `command-${++this.#commands}`;
    const read = (end: string) => readFileSync(join(this.work, `${name}.${end}`), 'utf8').trim();
    writeFileSync(join(this.work, name), `cd release\n${script}`);
    const line = `timeout --foreground ${COMMAND_SECONDS} bash -e ${name} </dev/null >${name}.out 2>${name}.err`;
    this.#shell.child.stdin!.write(`(${line}; echo "${name}: $?.") &\n`);
    const ended = () => {
      assert(this.#shell.isRunning, `this machine cannot make the box:\n${this.#shell.stderr}`);
      return new RegExp(`${name}: (\\d+)\\.`).exec(this.#shell.stdout);
    };
    const [, code] = await eventually(script, ended, 2_000 * COMMAND_SECONDS);
    assert.equal(code, '0', `${script}\n${read('out').slice(-2_000)}\n${read('err').slice(-2_000)}`);
    return read('out');
  }

  /** Repeats a command until it succeeds. */
  until(command: string): Promise<string> {
    return this.run(`until ${command}; do sleep 3; done`);
  }

  async close(): Promise<void> {
    this.#shell.child.stdin!.end();
    await this.#shell.ended;
  }
}
