// The parts of a replica in which a bug may cost only speed, and the fault that simulates such a bug. faults.ts
// schedules the fault, and sabotage.ts carries it out.

/** The untrusted parts. Crash-fault mode has no lanes, suspicion or placement. */
export const UNTRUSTED_PARTS = ['lanes', 'mempool', 'proposing', 'budgets', 'suspicion', 'placement'] as const;

export interface Sabotage {
  readonly kind: 'sabotage';
  readonly part: (typeof UNTRUSTED_PARTS)[number];
  /** The nodes with the bug. Null: all nodes. */
  readonly nodes: readonly number[] | null;
  /** The mean time between two acts, in milliseconds. */
  readonly everyMs: number;
  readonly seed: number;
}
