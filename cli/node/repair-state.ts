// Checks the application's files of a stopped node, for `synod node repair`. It only records the damage, because
// the node heals at its next start.

import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import type { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { detectLostBlocks } from '../../hosting/execution/chain-binding.ts';
import { FALLBACK_DAMAGE, fallbackFolder } from '../../hosting/execution/healing/fallback.ts';
import { maybeRecordStateDamage, scrubState } from '../../hosting/execution/healing/scrub.ts';
import { checkSavedState } from '../../hosting/execution/saved-state.ts';
import { createAppHost } from '../../hosting/process/create-host.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { finishPendingMoves, listFolderContent } from '../../storage/files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { isBackupConfig } from './backup-app.ts';
import { appStartOptionsOf } from './backup-state.ts';

export interface StateFinding {
  readonly status: 'sound' | 'damaged' | 'unchecked';
  readonly words: string;
}

/** Returns null if the node has no application. The caller holds the lock of the data folder. */
export async function checkStoppedState(
  files: Pick<NodeFiles, 'config' | 'genesis'>,
  damage: Pick<DamageRecord, 'recordDamage'>,
): Promise<StateFinding | null> {
  const host = createAppHost(withLastStartedApp(files.config));
  if (host === null) return null;
  // [REC-41] Only the backup names this application.
  if (await isBackupConfig(files.config))
    return { status: 'unchecked', words: 'not checked (this folder is a backup)' };

  let finding: StateFinding | undefined;
  const recordDamage: DamageRecord['recordDamage'] = (part, what) => {
    finding ??= { status: 'damaged', words: `damaged (${what}); the node heals this at its next start` };
    return damage.recordDamage(part, what);
  };

  const scrubAppFiles = async function* () {
    const app = await host.start('state', appStartOptionsOf(files));
    try {
      const lost = await detectLostBlocks(files.config.dataDir, host, app);
      if (lost !== undefined) await recordDamage('state', lost);
      yield* scrubState({ recordDamage }, app, host);
    } finally {
      await app.close();
    }
    if (!app.has.healing) throw new Error('the application has no `healing`');

    const fallback = fallbackFolder(files.config.dataDir);
    await finishPendingMoves(fallback);
    if (listFolderContent(fallback).length > 0 && !(yield* checkSavedState(fallback)))
      await recordDamage('state', FALLBACK_DAMAGE);
    finding ??= { status: 'sound', words: `sound at height ${app.position.height}` };
  };

  try {
    for await (const _ of scrubAppFiles());
  } catch (error) {
    await maybeRecordStateDamage({ recordDamage }, error);
    finding ??= { status: 'unchecked', words: `not checked (${printableUpTo(200)(errorMessageOf(error))})` };
  }
  return finding!;
}
