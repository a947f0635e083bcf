// The child process of workers.ts. It receives one seed, attack or cell at a time, simulates it, and sends back the
// result.
//
// A result depends only on its task, so it does not matter which worker gets a task. The worker ends when its parent
// disconnects or dies.

import { installSignalHandlers } from '../../../daemon/process/signals.ts';
import type { SimulationOptions } from '../run.ts';
import { type GridCell, tryCell } from '../search/grid.ts';
import { playTask, type SearchTask } from '../search/safety.ts';
import { simulateWithLog } from '../trials/real-log.ts';

installSignalHandlers({ hold: false });
process.on('message', async (task: SimulationOptions | SearchTask | GridCell) => {
  if ('seed' in task) process.send?.(await simulateWithLog(task));
  else process.send?.('layout' in task ? tryCell(task) : playTask(task, { isHasty: true }));
});
// A worker has nothing to save, and `process.exit` can hang in a busy process (see daemon/process/exit.ts).
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
