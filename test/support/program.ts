// The one way in which a test starts a process that runs beside it: `synod`, or any other program.
//
// A `Program` keeps its output, and a wait that fails shows the end of that output (eventually.ts). A program that
// still runs when the test's process exits is killed. If a node logs a bug that it has survived, the test fails.

import { type ChildProcess, spawn } from 'node:child_process';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { ANSWER_BUG } from '../../daemon/gateway/failures.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { addWitness, eventually } from './eventually.ts';

/**
 * Returns the module to run for one of the programs of bundle.ts.
 * If the runner offers its bundle, the module is from there.
 */
export function programPath(source: string): string {
  const bundle = process.env.SYNOD_TEST_BUNDLE;
  return bundle ? join(bundle, `${basename(source, '.ts')}.mjs`) : modulePath(source);
}

export const program = programPath('cli/main.ts');

/**
 * Two edits of built files that save much processor time, in the bundle and in the drill's release. A config may keep
 * fewer than 1,024 blocks, and new keys get the cheapest encryption that a reader accepts.
 */
export const CHEAPER: Readonly<Record<string, readonly [old: string, fresh: string]>> = {
  'daemon/config.js': ['union([intBetween(1_024,', 'union([intBetween(1,'],
  'crypto/encrypt.js': ['defaultCost = { n: 2 ** 17,', 'defaultCost = { n: 2 ** 15,'],
};

/**
 * A small `retainBlocks` that `program` accepts. A test that only needs a pruned log need not wait for 1,024 blocks.
 */
export const FEW_BLOCKS = process.env.SYNOD_TEST_BUNDLE ? 256 : 1_024;

export interface Run {
  /** Null when a signal ended it. */
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface RunOptions {
  /** The module that Node runs. Default: `synod`. */
  readonly main?: string;
  /** A program to run instead of Node and `main`, such as `haproxy`. */
  readonly executable?: string;
  /** A command that executes the program, such as `nsenter` with its options. */
  readonly through?: readonly string[];
  /** The program's name in the report of a failed wait. Default: its command line. */
  readonly name?: string;
  readonly cwd?: string;
  /** Null keeps standard input open. */
  readonly input?: string | Uint8Array | null;
  /** Added to the test's environment; undefined removes. A passphrase and a default network are never inherited. */
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** Receives each line of standard output. */
  readonly onLine?: (line: string) => void;
}

const REPORT_LINES = 12;
const REPORT_COLUMNS = 400;
/** A failed wait shows all programs that run, and this many of those that have ended last. */
const ENDED_REPORTS = 4;

const running = new Set<Program>();
const lastEnded: Program[] = [];

addWitness({ report: () => [...lastEnded, ...running].map((each) => each.report()).join('\n') });
process.on('exit', () => {
  for (const { child } of running) child.kill('SIGKILL');
});

export class Program {
  readonly name: string;
  readonly child: ChildProcess;
  /** Resolves when the process has exited and its output has closed. */
  readonly ended: Promise<Run>;
  stdout = '';
  stderr = '';

  constructor(args: readonly string[], options: RunOptions = {}) {
    const { main = program, executable, through = [], cwd, input = '', env = {}, onLine } = options;
    const { SYNOD_PASSPHRASE: _, SYNOD_NETWORK: __, ...inherited } = process.env;
    const [command, ...words] = [...through, ...(executable ? [executable] : [process.execPath, main]), ...args];
    const child = spawn(command!, words, { ...(cwd === undefined ? {} : { cwd }), env: { ...inherited, ...env } });
    this.name = options.name ?? [basename(executable ?? main), ...args].join(' ');
    this.child = child;
    running.add(this);
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      this.stdout += chunk;
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
      this.stderr += chunk;
    });
    createInterface({ input: child.stdout }).on('line', (line) => {
      if (line.includes(ANSWER_BUG)) throw new Error(`${this.name}: ${line}`);
      onLine?.(line);
    });
    // It may end without reading.
    child.stdin.on('error', () => undefined);
    if (input !== null) child.stdin.end(input);
    this.ended = new Promise((resolve) => {
      child.on('close', (code) => {
        running.delete(this);
        if (lastEnded.push(this) > ENDED_REPORTS) lastEnded.shift();
        resolve({ code, stdout: this.stdout, stderr: this.stderr });
      });
    });
  }

  get isRunning(): boolean {
    return (this.child.exitCode ?? this.child.signalCode) === null;
  }

  /** Waits until standard output or standard error has this text. Fails at once if the program ends without it. */
  printed(text: string | RegExp): Promise<true> {
    const has = (output: string) => (typeof text === 'string' ? output.includes(text) : text.test(output));
    return eventually(`${this.name} prints ${text}`, () => {
      if (has(this.stdout) || has(this.stderr)) return true;
      if (!running.has(this)) throw new Error('the program has ended');
      return false;
    });
  }

  /** Sends a signal, by default the one that simulates a crash, and waits until the program has ended. */
  end(signal: NodeJS.Signals = 'SIGKILL'): Promise<Run> {
    this.child.kill(signal);
    return eventually(`${this.name} ends after ${signal}`, () => this.ended);
  }

  /** Returns the program's state and the end of its output. */
  report(): string {
    const state = this.isRunning ? 'running' : (this.child.signalCode ?? `exit code ${this.child.exitCode}`);
    const tail = (output: string) => output.split('\n').filter(Boolean).slice(-REPORT_LINES);
    const lines = [`(${state}) ${this.name}`, ...tail(this.stdout), ...tail(this.stderr)];
    return lines.map((line) => line.slice(0, REPORT_COLUMNS)).join('\n  ');
  }
}

/** Runs to its end. */
export const synod = (args: readonly string[], options?: RunOptions): Promise<Run> => new Program(args, options).ended;

/** Runs the program of `npm run sim` to its end. */
export const npmRunSim = (args: readonly string[], options?: RunOptions): Promise<Run> =>
  synod(args, { ...options, main: modulePath('lab/sim/cli/sim.ts') });
