// The result of one check of `synod doctor`: ok, a warning or a failure, with what was found. A warning and a failure
// always come with a remedy.

import { errorMessageOf } from '../../../storage/errors.ts';

export interface DoctorFinding {
  readonly result: 'ok' | 'warn' | 'fail';
  readonly found: string;
  readonly remedy: string | null;
}

export const okFinding = (found: string): DoctorFinding => ({ result: 'ok', found, remedy: null });
export const warningFinding = (found: string, remedy: string): DoctorFinding => ({ result: 'warn', found, remedy });
export const failureFinding = (found: string, remedy: string): DoctorFinding => ({ result: 'fail', found, remedy });

/** Runs a check. An error becomes its finding, so that the other checks still run. */
export async function runCheck(check: string, run: () => DoctorFinding | Promise<DoctorFinding>) {
  try {
    return { check, ...(await run()) };
  } catch (error) {
    return {
      check,
      ...failureFinding(errorMessageOf(error), "check the paths in the config, and run this as the replica's user"),
    };
  }
}
