// Spreads the tasks of the simulator over several child processes (worker.ts), because one simulation uses only one
// core.
//
// All workers draw from one iterator, and each takes its next task when it has answered the last one. So results arrive
// in any order, and a search can choose its next task from the results so far. If a worker dies, the whole call fails
// and names the task, so that no seed is silently skipped.

import { type ChildProcess, fork } from 'node:child_process';
import { CommandError } from '../../../cli/shared/errors.ts';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { moduleUrl } from '../../../daemon/process/project-files.ts';
import type { RunResult, SimulationOptions } from '../run.ts';
import { simulateWithLog } from '../trials/real-log.ts';

/**
 * Most allocations of a run are short-lived. With the default of 16 MB, garbage collection takes a fifth of the time
 * (seeds 1 to 24). With 64 from the start, a run takes 7 % less time than with up to 32 (seeds 13 to 32).
 */
const YOUNG_MEGABYTES = 64;

/** Simulates the runs in any order, and calls `done` once for each. Rejects if a process exits before it answers. */
export async function simulateAll(
  setups: Iterator<SimulationOptions>,
  { jobs, done }: { readonly jobs: number; readonly done: (result: RunResult, setup: SimulationOptions) => void },
): Promise<void> {
  if (jobs === 1) {
    for (let next = setups.next(); next.done !== true; next = setups.next()) {
      done(await simulateWithLog(next.value), next.value);
      // Let signals and output be handled between runs.
      await new Promise((resolve) => setImmediate(resolve));
    }
    return;
  }
  await askAll(moduleUrl('lab/sim/cli/worker.ts'), setups, {
    jobs,
    nameOf: ({ seed }) => `seed ${seed}`,
    // The worker answers with an Outcome.
    done: (answer, setup) => done(answer as RunResult, setup),
  });
}

/**
 * Each task goes to a process of this program, which answers it with one message. Tasks and answers must survive JSON.
 */
export async function askAll<Task extends object>(
  program: URL,
  tasks: Iterator<Task>,
  { jobs, nameOf, done }: { jobs: number; nameOf(task: Task): string; done(answer: unknown, task: Task): void },
): Promise<void> {
  const children: ChildProcess[] = [];
  try {
    await Promise.all(
      Array.from({ length: jobs }, async () => {
        const child = fork(program, {
          stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
          // Under `node --watch`, a child with this variable would send its imports as messages.
          env: { ...process.env, WATCH_REPORT_DEPENDENCIES: undefined },
          execArgv: [
            ...process.execArgv,
            NO_DEBUGGER,
            `--min-semi-space-size=${YOUNG_MEGABYTES}`,
            `--max-semi-space-size=${YOUNG_MEGABYTES}`,
          ],
        });
        children.push(child);
        for (let next = tasks.next(); next.done !== true; next = tasks.next())
          done(await ask(child, next.value, nameOf(next.value)), next.value);
        child.disconnect();
      }),
    );
  } finally {
    for (const child of children) if (child.connected) child.kill();
  }
}

function ask(child: ChildProcess, task: object, name: string): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const ended = (code: number | null, signal: NodeJS.Signals | null) =>
      reject(
        new CommandError({
          code: 'sim-worker-ended',
          sentence: `the process with ${name} ended (${signal ?? `exit code ${code}`})`,
          remedy: 'Run that seed or attack alone; was there enough memory for so many --jobs?',
        }),
      );
    child.once('exit', ended);
    child.once('message', (answer) => {
      child.off('exit', ended);
      resolve(answer);
    });
    child.send(task);
  });
}
