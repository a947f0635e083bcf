// Plays one task of the search, and turns a failed check into data, so that a worker can send it to the command.

import { CheckFailure, type CheckName } from '../failure.ts';
import { type SimulationOptions, simulate } from '../run.ts';
import { playAmbush } from './ambush.ts';
import type { AttackScript } from './attack.ts';
import { type AttackResult, type TrialOptions, tryAttack } from './trial.ts';
import { playUpheaval } from './upheaval.ts';

/** A script, or the short run of a seed. */
export type SearchTask = AttackScript | { readonly run: SimulationOptions };

/** The verdict on a task that measures no harm, or on an attack that has ended at a failed check. */
export interface SafetyResult {
  readonly attack: SearchTask;
  /** Null if every check has held. */
  readonly failure: { readonly check: CheckName; readonly message: string } | null;
}

/** Returns an attack's harm if every check holds. Otherwise, and for any other task, returns the verdict. */
export function playTask(attack: SearchTask, options: TrialOptions = {}): AttackResult | SafetyResult {
  const { Replica } = options;
  if ('run' in attack) return { attack, failure: simulate({ ...attack.run, ...(Replica && { Replica }) }).failure };

  try {
    if ('lies' in attack) return tryAttack(attack, options);
    if ('ambush' in attack) playAmbush(attack.ambush, options);
    else playUpheaval(attack.setting, attack.upheaval, options);
    return { attack, failure: null };
  } catch (error) {
    if (!(error instanceof CheckFailure)) throw error;
    return { attack, failure: { check: error.check, message: error.message } };
  }
}
