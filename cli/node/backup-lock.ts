// [REC-52] Lets one backup of a node run at a time. A second one would delete the first one's draft as the remains of a
// crash, and both would use the application's one snapshot and its one trial state.
//
// A running node holds the lock of its data folder, so a backup locks the folder of the log, which no repair renames.
// A node without a log has at least the folder of its config. Neither lock needs free space or a right to write.

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { NodeConfig } from '../../daemon/config.ts';
import { FolderLock } from '../../daemon/node/folder-lock.ts';
import { CommandError } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';

const WAIT_MS_MAX = 600_000;
const RETRY_MS = 500;

/** Runs `backUp` when no other backup of this node runs. @throws CommandError backup-conflict after `waitMsMax` */
export async function withBackupLock(
  { logDir, file, member }: NodeConfig,
  backUp: () => Promise<void>,
  waitMsMax = WAIT_MS_MAX,
): Promise<void> {
  const folder = existsSync(logDir) ? logDir : dirname(file);
  const deadline = performance.now() + waitMsMax;

  let lock = await FolderLock.tryTake(folder);
  if (lock === 'held') printNotice(`another backup of ${member} is running; waiting until it has ended`);
  while (lock === 'held') {
    if (performance.now() >= deadline)
      throw new CommandError({
        code: 'backup-conflict',
        sentence: `no backup, because another backup of ${member} is still running`,
        remedy: 'Wait until that backup has ended, or stop it. Then run this command again.',
      });
    await pause(RETRY_MS);
    lock = await FolderLock.tryTake(folder);
  }

  await backUp().finally(() => lock.release());
}
