// The sentences about an application in trouble.

export const appStages = ['failed', 'hung', 'behind', 'restoring', 'stranded', 'diverged'] as const;

/** The problem of a node's application. `height` is its position, or the first height at which it is known to differ. */
export interface AppTrouble {
  readonly stage: (typeof appStages)[number];
  readonly height: number;
}

export function troubleWords({ stage, height }: AppTrouble): string {
  return {
    failed: `has failed after height ${height}, and is restarted`,
    hung: `has hung after height ${height}, and is restarted`,
    behind: `is far behind, at height ${height}, so that replica refuses submissions`,
    restoring: `lacks the blocks above height ${height}, and waits for a snapshot`,
    stranded: `lacks the blocks above height ${height} and has no snapshots, so it needs a copy of another replica's state`,
    diverged: `differs from the others, first seen at height ${height}`,
  }[stage];
}
