// Checks the application's files of a stopped node, for `synod node repair`. It only records the damage, because
// the node heals at its next start.

import { withLastApp } from '../../daemon/access/own-reader.ts';
import { lostBlocks } from '../../daemon/app/chain-binding.ts';
import { appHostOf } from '../../daemon/app/create-host.ts';
import { FALLBACK_DAMAGE, fallbackFolder } from '../../daemon/app/healing/fallback.ts';
import { recordFailure, scrubState } from '../../daemon/app/healing/scrub.ts';
import { checkSaved } from '../../daemon/app/saved-state.ts';
import type { DamageRecord } from '../../daemon/damage.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { reasonOf } from '../../storage/errors.ts';
import { contentOf, settleFolder } from '../../storage/files.ts';
import type { OwnFiles } from '../shared/own-keys.ts';
import { startOptionsOf } from './backup-state.ts';

export interface StateFinding {
  readonly status: 'sound' | 'damaged' | 'unchecked';
  readonly words: string;
}

/** Returns null if the node has no application. The caller must keep the node from starting meanwhile. */
export async function checkStoppedState(
  files: Pick<OwnFiles, 'config' | 'genesis'>,
  damage: Pick<DamageRecord, 'found'>,
): Promise<StateFinding | null> {
  const host = appHostOf(withLastApp(files.config));
  if (host === null) return null;

  let finding: StateFinding | undefined;
  const found: DamageRecord['found'] = (part, what) => {
    finding ??= { status: 'damaged', words: `damaged (${what}); the node heals this at its next start` };
    return damage.found(part, what);
  };

  const pass = async function* () {
    const app = await host.start('state', startOptionsOf(files));
    try {
      const lost = await lostBlocks(files.config.dataDir, host, app);
      if (lost !== undefined) await found('state', lost);
      yield* scrubState({ found }, app, host);
    } finally {
      await app.close();
    }
    if (!app.has.healing) throw new Error('the application has no `healing`');

    const fallback = fallbackFolder(files.config.dataDir);
    await settleFolder(fallback);
    if (contentOf(fallback).length > 0 && !(yield* checkSaved(fallback))) await found('state', FALLBACK_DAMAGE);
    finding ??= { status: 'sound', words: `sound at height ${app.position.height}` };
  };

  try {
    for await (const _ of pass());
  } catch (error) {
    await recordFailure({ found }, error);
    finding ??= { status: 'unchecked', words: `not checked (${printableUpTo(200)(reasonOf(error))})` };
  }
  return finding!;
}
