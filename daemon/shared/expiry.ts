// The one rule for everything that has an end: tokens, grants and certificates.

/** Two weeks leave time to fetch an offline key, or for a colleague to return from a holiday. */
const WARNING_MS = 14 * 86_400_000;

/** [WHY-34] True from two weeks before the end, and also after the end. Both times are milliseconds since 1970. */
export const isRenewalDue = (end: number, now: number): boolean => end - now <= WARNING_MS;
