// A failure in the answer to a client ends that client's connection, and never the replica.
//
// A broken invariant of the core must stop the process (GEN-1). But an answer only reads the chain, so a bug there
// cannot break agreement. If that bug stopped the process, one request could stop every replica in turn.
//
// So all work for a client runs inside `runCatching`, whoever starts it: the socket, a timer, a promise or a decided
// block. A contained bug must not stay hidden. It is logged and counted, and the log line fails any test of processes.

import { GuardError, GuardRefusal } from '../../keys/errors.ts';
import { StorageError } from '../../storage/errors.ts';
import type { Logger, Meter } from '../ports.ts';

export type OnFailure = (error: unknown) => void;

/** The log message of a contained bug. */
export const ANSWER_BUG = 'answer-bug: a client got no answer because of a bug in synod; please report this line';

/** Returns the result of the work, or undefined if it throws. Passes an exception or a rejection to `onFailure`. */
export function runCatching<Result>(work: () => Result, onFailure: OnFailure): Result | undefined {
  try {
    const result = work();
    if (result instanceof Promise) result.catch(onFailure);
    return result;
  } catch (error) {
    onFailure(error);
    return undefined;
  }
}

/** False if the log, the vote guard or a call to the system has failed, which also happens while a node stops. */
export const isBug = (error: unknown): boolean =>
  ![StorageError, GuardError, GuardRefusal].some((kind) => error instanceof kind) && !('syscall' in Object(error));

/** Returns the function that logs a failed answer, and counts it if it is a bug. */
export function createFailureReporter({ meter, logger }: { readonly meter: Meter; readonly logger: Logger }) {
  return (error: unknown, route?: string): void => {
    if (!isBug(error)) return logger.warn({ route, error: String(error) }, 'a client got no answer');
    meter.count('synod_answer_bugs_total');
    logger.error({ route, error: Object(error).stack ?? String(error) }, ANSWER_BUG);
  };
}
