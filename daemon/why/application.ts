// The sentences about an application in trouble.

import type { AppTrouble } from '../ports.ts';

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
