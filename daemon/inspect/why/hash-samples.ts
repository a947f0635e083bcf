// Chooses the heights at which a member reports the hash of its application's state.
// app-states.ts compares those hashes.
//
// Example: a member at height 70 reports the heights 70, 69, 68, 64, 48 and 0, as far as it has their hashes.

const STEPS = [1, 4, 16, 64, 256, 1_024];
export const HASHES_MAX = 2 * STEPS.length;

/**
 * Returns the heights whose hashes a member reports.
 * They are round numbers, so members at different heights have some in common.
 */
export const sampledHeights = (executed: number): number[] => [
  ...new Set(STEPS.flatMap((step) => [0, step].map((back) => executed - (executed % step) - back))),
];
