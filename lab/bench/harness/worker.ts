// A process of the bench that does one task and ends: a load, an attack, or the measurement of a baseline. task.ts
// starts it and sends the task. It also ends with its parent, and after 30 minutes at the latest.
//
// A task's module is imported only when the task has arrived. So a load can install the stand-ins for signatures before
// the SDK is loaded.

import { z } from 'zod';
import { install } from './stand-ins.ts';
import type { Task } from './task.ts';
import type { Report } from './worker-report.ts';

/** Whatever happens, no worker outlives this. */
const lifeMsMax = 30 * 60_000;
setTimeout(() => process.exit(1), lifeMsMax).unref();
process.on('disconnect', () => process.exit(1));

const tell = (report: Report): void => {
  process.send?.(report);
};

const stopped = new Promise<void>((resolve) => {
  process.on('message', (message) => {
    if (message === 'stop') resolve();
  });
});

process.once('message', (message) => {
  const { kind } = z.object({ kind: z.string() }).parse(message);
  // The cast: our own parent sent it, and `kind` tells its shape.
  run(kind, message as Task).then(
    (value) => process.send?.({ type: 'done', value } satisfies Report, () => process.disconnect()),
    (error: unknown) => {
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
      process.send?.({ type: 'failed', error: text } satisfies Report, () => process.disconnect());
    },
  );
});

async function run(kind: string, task: Task): Promise<unknown> {
  if (task.kind === 'load') {
    await install({ sign: task.noSign, sync: false });
    const { runLoad } = await import('./load.ts');
    return runLoad(task, tell, stopped);
  }
  if (task.kind === 'users') return (await import('./http-users.ts')).runUsers(task, tell);
  if (task.kind === 'subscribers') {
    const ending = new AbortController();
    void stopped.then(() => ending.abort());
    return (await import('./subscribers.ts')).follow(task, ending.signal, () => tell({ type: 'mark', name: 'live' }));
  }
  if (task.kind === 'attack' || task.kind === 'member') {
    if (task.kind === 'attack') (await import('../attacks.ts')).attack(task);
    else await (await import('../faulty-member.ts')).attackAsMember(task);
    tell({ type: 'mark', name: 'begun' });
    return stopped;
  }
  const { measure } = await import('../baseline-tasks.ts');
  if (task.kind === kind) return measure(task, tell);
  throw new Error(`no such task: ${kind}`);
}
