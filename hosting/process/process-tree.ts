// Ends an application's process tree: the process, and every program that it has started.
// A leftover program, such as geth, would keep its port and its database, and the next start would fail.
// The tree is found by its process group, and on Linux also by a variable that all descendants inherit.
//
// This file also runs as a thread of the application's process, so it works while the main thread is in a loop.
// That thread ends the tree if the parent has died, and names a transaction that does not end.

import { write } from 'node:fs';
import { readdir, readFile } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';
import { workerData } from 'node:worker_threads';

/** Descendants inherit this variable, so it also finds those that have left the process group. */
export const PROCESS_TREE = 'SYNOD_APP_FAMILY';
const ROUNDS_MAX = 50;
const POLL_MS = 200;
/** A slow transaction is named this often. */
export const REPORT_MS = 1_000;

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // It has ended.
  }
}

/** Kills the other processes that have the mark, and waits for their end. Only Linux shows marks. */
export async function killMarkedProcesses(mark = process.env[PROCESS_TREE], variable = PROCESS_TREE): Promise<void> {
  const killIfMarked = async (pid: number) => {
    const isMarked = (await readFile(`/proc/${pid}/environ`, 'latin1').catch(() => '')).includes(`${variable}=${mark}`);
    if (isMarked) kill(pid);
    return isMarked;
  };

  for (let round = 0; round < ROUNDS_MAX; round++) {
    const pids = (await readdir('/proc').catch(() => [])).map(Number).filter((pid) => pid > 0 && pid !== process.pid);
    if (!(await Promise.all(pids.map(killIfMarked))).includes(true)) return;
    await pause(20);
  }
}

export async function killProcessTree(leader: number, mark: string): Promise<void> {
  kill(-leader);
  await killMarkedProcesses(mark);
}

// [APP-1] A looping application notices nothing. The parent passes its id, because it may have died before this runs.
if (workerData?.appParent !== undefined) {
  for (let position = '', polls = 0; process.ppid === workerData.appParent; await pause(POLL_MS)) {
    const [height, index] = workerData.running;
    const now = index < 0 ? '' : `still in block ${height}, transaction ${index}\n`;
    [position, polls] = [now, now === position ? polls + 1 : 0];
    // [MAP-7] This thread's `process.stderr` would wait for the main thread.
    if (position !== '' && polls % (REPORT_MS / POLL_MS) === 2) write(2, position, () => undefined);
  }

  await killMarkedProcesses();
  kill(-process.pid);
}
