// Runs replicas as child processes, for `synod dev`, `synod demo` and `synod/testing`. Each child is a real
// `synod start`.
//
// No child may outlive this process, because it would keep its ports and go on voting. Three things ensure that:
//   1. `stopAll` sends SIGTERM, and SIGKILL to a child that has not ended in time.
//   2. If this process exits without `stopAll`, its exit handler kills the children.
//   3. If this process is killed, the children's standard input closes, and `--with-parent` makes them stop.
//      A paused child cannot notice that, so a cluster whose children may be paused also needs ../dev/dev-reaper.ts.

import { type ChildProcess, spawn } from 'node:child_process';
import { createWriteStream, openSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { debuggerOption } from '../../daemon/process/debugger.ts';
import { modulePath } from '../../daemon/process/project-files.ts';

const program = modulePath('cli/main.ts');
/** Longer than a replica's drain time. A replica that still runs then is killed. */
const stopMsMax = 15_000;

/** These end a command that runs a cluster. SIGHUP comes when its terminal has closed. */
export const END_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

export interface ClusterMember {
  readonly name: string;
  readonly config: string;
  /** The arguments before the config file. Default: `synod start`. */
  readonly program?: readonly string[];
  /** A command that sets something up and then executes Node, such as `ip netns exec a`. */
  readonly launcher?: readonly string[];
  /** Added to the replica's environment. */
  readonly variables?: Readonly<Record<string, string>>;
  /** If given, Node opens its debugger on this port. */
  readonly debuggerPort?: number | undefined;
  /** If not null, the replica's log is also appended to this file. */
  readonly logFile: string | null;
}

export interface ClusterEvents {
  /** Receives a line of the replica's log. `entry` is null if the line is not JSON. */
  line?(name: string, entry: LogEntry | null, text: string): void;
  /** The listener decides how to handle an unexpected exit. */
  exit?(name: string, exit: ReplicaExit): void;
}

export interface LogEntry {
  readonly level?: string;
  readonly time?: string;
  readonly msg?: string;
  readonly [field: string]: unknown;
}

export interface ReplicaExit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  /** True if this process ended the replica, with `stopAll` or `kill`. */
  readonly wasRequested: boolean;
  /** The end of standard error, which explains a failed start. */
  readonly stderr: string;
  /** The last error in its log, in one line. */
  readonly lastError: string | null;
}

interface RunningReplica {
  readonly child: ChildProcess;
  readonly ended: Promise<ReplicaExit>;
  isStopRequested: boolean;
}

export class LocalCluster {
  readonly members: readonly ClusterMember[];
  readonly #events: ClusterEvents;
  readonly #running = new Map<string, RunningReplica>();
  readonly #onExit = () => this.#killAll();

  constructor(members: readonly ClusterMember[], events: ClusterEvents) {
    this.members = members;
    this.#events = events;
    // If this process exits without `stopAll`, kill the children. An exit handler cannot wait for a graceful stop.
    process.on('exit', this.#onExit);
  }

  startAll(): void {
    for (const { name } of this.members) this.start(name);
  }

  /** `member` may be one that the cluster does not list, or have other arguments than the listed one. */
  start(name: string, member = this.members.find((other) => other.name === name)): void {
    if (member === undefined || this.#running.has(name)) throw new Error(`cluster: cannot start ${name}`);

    // Without a listener the log goes straight to its file, and costs this process nothing.
    const file = member.logFile === null ? null : openSync(member.logFile, 'a', 0o600);
    const isDirect = file !== null && this.#events.line === undefined;
    const [command, ...args] = commandOf(member);

    // The child gets its own process group. So Ctrl-C reaches only this process, which then stops the children.
    const child = spawn(command!, args, {
      env: { ...process.env, ...member.variables },
      stdio: ['pipe', isDirect ? file : 'pipe', 'pipe'],
      detached: true,
    });
    // Write errors do not matter once the replica has exited.
    child.stdin?.on('error', () => undefined);

    let stderr = '';
    let lastError: string | null = null;
    child.stderr?.setEncoding('utf8').on('data', (chunk: string) => {
      stderr = `${stderr}${chunk}`.slice(-4096);
    });

    const log = file === null ? null : createWriteStream('', { fd: file });
    if (child.stdout !== null)
      createInterface({ input: child.stdout, crlfDelay: Infinity }).on('line', (text) => {
        log?.write(`${text}\n`);
        const entry = parseLogEntry(text);
        if (entry?.level === 'error' || entry?.level === 'fatal') lastError = formatLogEntry(entry);
        this.#events.line?.(name, entry, text);
      });

    const running: RunningReplica = {
      child,
      isStopRequested: false,
      ended: new Promise((resolve) => {
        const onChildExit = (code: number | null, signal: NodeJS.Signals | null) => {
          if (this.#running.get(name) !== running) return;
          this.#running.delete(name);
          log?.end();
          const exit: ReplicaExit = {
            code,
            signal,
            wasRequested: running.isStopRequested,
            stderr: stderr.trim(),
            lastError,
          };
          this.#events.exit?.(name, exit);
          resolve(exit);
        };

        child.on('close', onChildExit);
        child.on('error', (error) => {
          stderr += error.message;
          onChildExit(null, null);
        });
      }),
    };
    this.#running.set(name, running);
  }

  isRunning(name: string): boolean {
    return this.#running.has(name);
  }

  pidOf(name: string): number | undefined {
    return this.#running.get(name)?.child.pid;
  }

  /** Sends a signal that does not end the replica, such as SIGSTOP. */
  signal(name: string, signal: NodeJS.Signals): void {
    this.#running.get(name)?.child.kill(signal);
  }

  /** By default, simulates a crash. Resolves when the process has exited. */
  async kill(name: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const running = this.#running.get(name);
    if (running === undefined) return;
    running.isStopRequested = true;
    running.child.kill(signal);
    await running.ended;
  }

  /** Sends SIGTERM to all replicas, and resolves when all have exited. Kills those that take too long. */
  async stopAll(): Promise<readonly ReplicaExit[]> {
    const all = [...this.#running.values()];
    for (const running of all) {
      running.isStopRequested = true;
      running.child.kill('SIGTERM');
      // A paused replica handles the signal only when it continues.
      running.child.kill('SIGCONT');
    }

    const timer = setTimeout(() => this.#killAll(), stopMsMax);
    const exits = await Promise.all(all.map(({ ended }) => ended));
    clearTimeout(timer);
    process.off('exit', this.#onExit);
    return exits;
  }

  #killAll(): void {
    for (const { child } of this.#running.values()) child.kill('SIGKILL');
  }
}

/** Returns the program and the arguments that start this member. */
export const commandOf = (member: ClusterMember): string[] => [
  ...(member.launcher ?? []),
  process.execPath,
  debuggerOption(member.debuggerPort),
  ...(member.program ?? [program, 'start']),
  member.config,
  '--with-parent',
];

function parseLogEntry(text: string): LogEntry | null {
  try {
    const value: unknown = JSON.parse(text);
    // The cast is safe, because each field's type is checked where the field is used.
    return typeof value === 'object' && value !== null ? (value as LogEntry) : null;
  } catch {
    return null;
  }
}

/** One log line for human eyes: time, level, sentence, then the fields. */
export function formatLogEntry(entry: LogEntry): string {
  const { level, time, msg, member: _member, pid: _pid, hostname: _hostname, ...fields } = entry;
  const clock = typeof time === 'string' ? time.slice(11, 23) : '';
  const rest = Object.entries(fields).map(
    ([name, value]) => `${name}=${isFreeTextField(name, value) ? value : abbreviateValue(value)}`,
  );
  return [clock, String(level ?? '').padEnd(5), String(msg ?? ''), ...rest].join(' ').trimEnd();
}

/** True for a field that must not be shortened: an application's output, or its error. */
const isFreeTextField = (name: string, value: unknown) =>
  typeof value === 'string' && (name === 'text' || name === 'error');

function abbreviateValue(value: unknown): string {
  if (typeof value === 'object' && value !== null && 'message' in value) return String(value.message);
  const text = typeof value === 'string' ? value : JSON.stringify(value);
  return text.length > 120 ? `${text.slice(0, 117)}...` : text;
}

/** Returns in one line how a child process ended. */
export function describeExit({ code, signal, stderr, lastError }: ReplicaExit): string {
  const how = signal === null ? `exit code ${code ?? 'unknown'}` : signal;
  const why = stderr === '' ? lastError : stderr.replace(/\n */g, ' ');
  return why === null ? how : `${how}: ${why}`;
}
