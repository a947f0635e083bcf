// The numbers of the three bounds of progress, as SECURITY.md states them: no bundle waits long, a faulty primary
// cannot slow the users much, and an honest primary is not deposed. trials/ and search/ measure against them.
//
// The numbers are written here again, so that no change to the protocol's own constants can loosen a check. Times are
// in view timeouts (T), unless their names say otherwise.

/** 5 Mbit/s. */
const ASSUMED_BYTES_PER_MS = 625;

/**
 * The first bound: returns the longest wait of a member's oldest bundle, in ms,
 * behind `faultyPrimaries` faulty primaries in a row.
 */
export function waitMsMax(bound: { timeoutMs: number; faultyPrimaries: number; n: number; bytes: number }): number {
  const { timeoutMs, faultyPrimaries, n, bytes } = bound;
  return 20 * timeoutMs * (faultyPrimaries + 1) + ((n - 1) * bytes) / ASSUMED_BYTES_PER_MS;
}

/**
 * The second bound: over this time, users keep this share of their rate, and their median wait grows by this factor at
 * most. Two faulty members that imitate a far network can raise the median to `imitatedTimeouts`.
 */
export const SLOWED = { timeouts: 120, rateShareMin: 1 / 2, medianFactorMax: 3, imitatedTimeouts: 6 } as const;

/** The third bound: a view changes for a readmission at most once in this time. */
export const READMISSION_TIMEOUTS = 64;

/** The bounds hold from this time after the end of an outage. */
export const SETTLED_TIMEOUTS = 180;
