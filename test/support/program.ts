// Runs `synod` as a child process, and captures its output and exit code.

import { type ChildProcess, spawn } from 'node:child_process';
import { basename, join } from 'node:path';
import { modulePath } from '../../daemon/own-files.ts';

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
 * fewer than 1,024 blocks, and new keys get the cheapest encrypt that a reader accepts.
 */
export const CHEAPER: Readonly<Record<string, readonly [old: string, fresh: string]>> = {
  'daemon/config.js': ['union([count(1_024,', 'union([count(1,'],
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
  /** The main module of another build. */
  readonly main?: string;
  readonly cwd?: string;
  /** Null keeps standard input open. */
  readonly input?: string | null;
  /** A command that executes Node, such as `nsenter` with its options. */
  readonly through?: readonly string[];
  /** Added to the test's environment. A passphrase and a default network are never inherited. */
  readonly env?: Readonly<Record<string, string>>;
}

export class Program {
  readonly child: ChildProcess;
  readonly ended: Promise<Run>;
  stdout = '';
  stderr = '';

  constructor(args: readonly string[], { main = program, cwd, input = '', env = {}, through = [] }: RunOptions = {}) {
    const { SYNOD_PASSPHRASE: _, SYNOD_NETWORK: __, ...inherited } = process.env;
    const [command, ...words] = [...through, process.execPath, main, ...args];
    const child = spawn(command!, words, {
      ...(cwd === undefined ? {} : { cwd }),
      env: { ...inherited, ...env },
      stdio: ['pipe', 'pipe', 'pipe'],
    });
    this.child = child;
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      this.stdout += chunk;
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
      this.stderr += chunk;
    });
    // It may end without reading.
    child.stdin.on('error', () => undefined);
    if (input !== null) child.stdin.end(input);
    this.ended = new Promise((resolve) => {
      child.on('close', (code) => resolve({ code, stdout: this.stdout, stderr: this.stderr }));
    });
  }
}

/** Runs to its end. */
export const synod = (args: readonly string[], options?: RunOptions): Promise<Run> => new Program(args, options).ended;
