// A process that lives one life after the other, as its parent asks. It ends with its parent.

import { liveWithLog } from '../../sim/real-log.ts';
import type { LifeOptions } from '../../sim/run.ts';

process.on('message', async (options: LifeOptions) => {
  process.send?.(await liveWithLog(options));
});
process.on('disconnect', () => process.exit(0));
