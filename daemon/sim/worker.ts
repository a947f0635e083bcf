// A process that lives one life after the other, as its parent asks. It ends with its parent.

import type { LifeOptions } from '../../sim/life.ts';
import { liveWithLog } from '../../sim/real-log.ts';

process.on('message', async (options: LifeOptions) => {
  process.send?.(await liveWithLog(options));
});
process.on('disconnect', () => process.exit(0));
