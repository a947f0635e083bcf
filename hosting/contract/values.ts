// The limits and codes that a node shares with its application. The ledger kit enforces the limits (MAP-6).

/**
 * Sizes count UTF-16 units, like `length`. A value's size is that of its JSON.
 * A transaction or timer that passes a limit is refused with a code that names it: `keyChars` gives `limit-key-chars`.
 * Catching the error does not change that.
 */
export const LEDGER_LIMITS = {
  keyChars: 256,
  valueChars: 65_536,
  valueDepth: 64,
  /** The depth of a signed body. It leaves room to store a part of the body inside another value. */
  bodyDepth: 32,
  /** For the `value` and the `events` of one outcome, together. */
  outcomeChars: 4_096,
  /** For the code of a refusal. */
  refusalChars: 64,
  scanEntries: 1_000,
  /** This one refuses nothing: the other timers that are due run in the next blocks. */
  timersPerBlock: 100,
} as const;

export type Limit = keyof typeof LEDGER_LIMITS;

export const refusalCodeForLimit = (limit: Limit): string => `limit-${limit.replace(/[A-Z]/g, '-$&').toLowerCase()}`;

/** The answer to a query for data that is being healed. The node tells the user to try again. */
export const NOT_NOW = { refused: 'synod/not-now' } as const;

/** A node asks this query once a second. Any answer will do, also a refusal or an exception. */
export const TRIAL_PATH = 'synod/trial';

/** The refusals that an application did not choose. The cast: Object.keys forgets the names. */
export const APP_FAILURES = ['app-threw', ...(Object.keys(LEDGER_LIMITS) as Limit[]).map(refusalCodeForLimit)];
