// Cleans up after this process if it is killed: ends its replicas, and removes its temporary folder.
//
// A running replica stops when its standard input closes, but a paused one notices nothing. So a small shell reads the
// list of process ids from a pipe. The system closes that pipe however this process ends, and the shell then acts.
// The list is replaced at each start and exit, so it names no id that another process may have got.

import { type ChildProcess, spawn } from 'node:child_process';

// An application notices the end of its replica within a second, and may write files until then.
const SCRIPT = `
  while read -r line; do pids=$line; done
  [ -z "$pids" ] || kill -KILL $pids
  [ -z "$1" ] || { sleep 1; rm -rf -- "$1"; }`;

export class Reaper {
  readonly #shell: ChildProcess;
  readonly #ended: Promise<unknown>;

  constructor(temporaryFolder: string | null) {
    this.#shell = spawn('/bin/sh', ['-c', SCRIPT, 'synod-reaper', temporaryFolder ?? ''], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    // On a system without a shell, the network runs without this protection.
    this.#ended = new Promise((resolve) => this.#shell.on('exit', resolve).on('error', resolve));
    this.#shell.stdin?.on('error', () => undefined);
  }

  setProcesses(pids: readonly number[]): void {
    this.#shell.stdin?.write(`${pids.join(' ')}\n`);
  }

  /** Ends the shell before it acts. Call this when the replicas and the folder are gone. */
  async dismiss(): Promise<void> {
    this.#shell.kill('SIGKILL');
    await this.#ended;
  }
}
