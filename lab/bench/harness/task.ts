// The parent's side of a worker process (worker.ts). Loads, attackers and baselines run in workers, so that they do not
// share an event loop with the code that measures them.
//
// The parent sends one task. The worker may send marks, such as the beginning of a measured phase, and then one result
// or error. The result is handed on only after the worker has exited, because a CPU profile is written last. A worker
// is killed at its time limit, and when the parent exits.

import { type ChildProcess, fork } from 'node:child_process';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import type { AttackTask } from '../attacks.ts';
import type { BaselineTask } from '../baseline-tasks.ts';
import type { MemberTask } from '../faulty-member.ts';
import type { UsersTask } from './http-users.ts';
import type { LoadTask } from './load.ts';
import type { SubscribersTask } from './subscribers.ts';
import type { Report } from './worker-report.ts';

export type Task = LoadTask | UsersTask | BaselineTask | AttackTask | MemberTask | SubscribersTask;

export interface Worker {
  readonly pid: number | undefined;
  /** Resolves to the task's result. The caller chooses T unchecked, because both ends are in this folder. */
  result<T>(): Promise<T>;
  /** Ends the current phase early, as the last one. */
  stop(): void;
  /** Kills the worker. Does nothing if it has exited. */
  kill(): void;
}

export interface WorkerOptions {
  readonly task: Task;
  readonly msMax: number;
  readonly execArgv?: readonly string[];
  readonly onMark?: (name: string, value: number | undefined) => void;
}

const program = modulePath('lab/bench/harness/worker.ts');
const alive = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of alive) child.kill('SIGKILL');
});

export function startWorker({ task, msMax, execArgv = [], onMark }: WorkerOptions): Worker {
  const child = fork(program, {
    execArgv: [...execArgv, NO_DEBUGGER],
    serialization: 'advanced',
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  });
  alive.add(child);
  const result = new Promise<unknown>((resolve, reject) => {
    const timer = setTimeout(() => {
      child.kill('SIGKILL');
      reject(new Error(`bench: the ${task.kind} worker took more than ${msMax} ms`));
    }, msMax);
    let done: { readonly value: unknown } | undefined;
    child.on('message', (report: Report) => {
      if (report.type === 'mark') onMark?.(report.name, report.value);
      if (report.type === 'done') done = { value: report.value };
      if (report.type === 'failed') reject(new Error(report.error));
    });
    child.on('error', reject);
    // Wait for the exit, because a CPU profile is written last.
    child.on('exit', (code, signal) => {
      alive.delete(child);
      clearTimeout(timer);
      if (done !== undefined) resolve(done.value);
      else reject(new Error(`bench: the ${task.kind} worker ended early (${signal ?? code})`));
    });
    child.send(task);
  });
  // A caller that kills the worker does not await the result.
  result.catch(() => undefined);
  return {
    pid: child.pid,
    // The cast: see the interface.
    result: <T>() => result as Promise<T>,
    stop: () => {
      child.send('stop');
    },
    kill: () => {
      child.kill('SIGKILL');
    },
  };
}

export async function runWorker<T>(options: WorkerOptions): Promise<T> {
  return await startWorker(options).result<T>();
}
