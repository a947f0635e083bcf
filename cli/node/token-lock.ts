// Lets one command at a time change the records of a node's tokens. A rotation and an import each read a record and
// write it again, so without the lock one of them could drop a token that the other has just printed.
//
// The lock is on the folder `tokens`, so a running node neither needs it nor holds it.

import { closeSync, constants, existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { tokenFolderOf } from '../../daemon/access/tokens.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { tryOpenLocked } from '../../keys/file-lock.ts';
import { usageError } from '../shared/errors.ts';

const WAIT_MS_MAX = 30_000;
const RETRY_MS = 50;

/** Runs `change` when no other command changes the tokens. A node without the folder has no record to lose. */
export async function withTokenLock<Result>({ dataDir }: NodeConfig, change: () => Promise<Result>): Promise<Result> {
  const folder = tokenFolderOf(dataDir);
  if (!existsSync(folder)) return change();

  const deadline = performance.now() + WAIT_MS_MAX;
  for (;;) {
    const lock = await tryOpenLocked(folder, constants.O_RDONLY | constants.O_DIRECTORY);
    if (lock !== 'held') return change().finally(() => closeSync(lock));

    if (performance.now() >= deadline)
      throw usageError(
        'another command is changing the tokens of this node',
        'Let it end, or stop it. Then try again.',
      );
    await pause(RETRY_MS);
  }
}
