// A process that simulates the runs and attacks that its parent requests, one at a time. It exits with its parent.

import { takeSignals } from '../../daemon/signals.ts';
import type { SimulationOptions } from '../../sim/run.ts';
import type { Attack } from '../../sim/search/attack.ts';
import { tryAttack } from '../../sim/search/trial.ts';
import { simulateWithLog } from '../../sim/trials/real-log.ts';

takeSignals({ hold: false });
process.on('message', async (task: SimulationOptions | Attack) => {
  process.send?.('lies' in task ? tryAttack(task, { isHasty: true }) : await simulateWithLog(task));
});
// A worker has nothing to save, and `process.exit` can hang in a busy process (see daemon/exit.ts).
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
