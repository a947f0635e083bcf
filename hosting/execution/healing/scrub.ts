// Finds damage in an application's files, and records it. A running node and `synod node repair` share this file.

import type { DamageRecord } from '../../../daemon/shared/damage-record.ts';
import { errorMessageOf } from '../../../storage/errors.ts';
import type { Lack } from '../../contract/application.ts';
import type { AppProcess } from '../../process/app-process.ts';
import type { AppHost } from '../../process/host.ts';

const NOTES = ['synod-chain', 'synod-epoch', 'synod-diverged'] as const;

type Recorder = Pick<DamageRecord, 'recordDamage'>;

/**
 * [HEAL-3] If an application or its host has failed because of damage, records the damage and returns it in words.
 * Only the start of the message counts, because a user may have chosen the rest.
 */
export async function maybeRecordStateDamage(damage: Recorder, error: unknown): Promise<string | undefined> {
  const what = /^(?:app-failed: )?(?:readNote: )?state-damaged: (.{0,200})/.exec(errorMessageOf(error))?.[1];
  if (what !== undefined) await damage.recordDamage('state', what);
  return what;
}

/** Returns which outcomes the application lacks from the block `lowest` on, and records it if they are damaged. */
export async function checkMissingOutcomes(damage: Recorder, app: AppProcess, lowest = 0): Promise<Lack | null> {
  const lack = app.has.healing ? await app.fillOutcomes(lowest) : null;
  if (lack?.isDamaged) await damage.recordDamage('outcomes', `the outcomes just below number ${lack.end}`);
  return lack;
}

/** Checks the state's folder in small steps. If the state is damaged, ends the application and throws. */
export async function* scrubState(damage: Recorder, app: AppProcess, host: AppHost): AsyncGenerator<void> {
  try {
    for (const name of NOTES) await host.readNote(name);
    for (let cursor = await app.scrub(''); cursor !== null; cursor = await app.scrub(cursor)) yield;
    await checkMissingOutcomes(damage, app);
  } catch (error) {
    const what = await maybeRecordStateDamage(damage, error);
    if (what !== undefined) await app.kill(`state-damaged: ${what}`);
    throw error;
  }
}
