// Plays one task of the search, and turns a failed check into data, so that a worker can send it to the command.

import { CheckFailure, type CheckName } from '../failure.ts';
import type { Attack, Upheaval } from './attack.ts';
import { type AttackResult, type TrialOptions, tryAttack } from './trial.ts';
import { playUpheaval } from './upheaval.ts';

/** The verdict on an upheaval, or on an attack that has ended at a failed check. */
export interface SafetyResult {
  readonly attack: Attack | Upheaval;
  /** Null if every check has held. */
  readonly failure: { readonly check: CheckName; readonly message: string } | null;
}

/** Returns an attack's harm if every check holds. Otherwise, and for an upheaval, returns the verdict on safety. */
export function playTask(attack: Attack | Upheaval, options: TrialOptions = {}): AttackResult | SafetyResult {
  try {
    if ('lies' in attack) return tryAttack(attack, options);
    playUpheaval(attack.setting, attack.upheaval, options.Replica);
    return { attack, failure: null };
  } catch (error) {
    if (!(error instanceof CheckFailure)) throw error;
    return { attack, failure: { check: error.check, message: error.message } };
  }
}
