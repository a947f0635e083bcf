// A process that lives one life after the other, as its parent asks. It ends with its parent.

import { simulateWithLog } from '../../sim/real-log.ts';
import type { SimulationOptions } from '../../sim/run.ts';

process.on('message', async (options: SimulationOptions) => {
  process.send?.(await simulateWithLog(options));
});
process.on('disconnect', () => process.exit(0));
