// A process that simulates the runs that its parent requests, one at a time. It exits with its parent.

import { takeSignals } from '../../daemon/signals.ts';
import type { SimulationOptions } from '../../sim/run.ts';
import { simulateWithLog } from '../../sim/trials/real-log.ts';

takeSignals({ hold: false });
process.on('message', async (options: SimulationOptions) => {
  process.send?.(await simulateWithLog(options));
});
process.on('disconnect', () => process.exit(0));
