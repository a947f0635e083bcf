// Finds how many files this process may have open, and gives the log's engine a quarter of them, from 74 to 1,000.
// Sockets count against the same limit, so the daemon sizes its connections by these numbers too. Otherwise many
// clients could leave the engine unable to open a file.

import { execFileSync } from 'node:child_process';

let known: number | undefined;

/** Returns the limit of this process, sockets included. Returns Infinity if the system has none, or does not tell. */
export function openFilesMax(): number {
  try {
    // Node cannot ask for the limit, but a child inherits it.
    known ??=
      Number(execFileSync('/bin/sh', ['-c', 'ulimit -n'], { env: {}, encoding: 'utf8' })) || Number.POSITIVE_INFINITY;
  } catch {
    known = Number.POSITIVE_INFINITY;
  }
  return known;
}

/** LevelDB uses at least 74, even with a lower setting. */
export const engineFilesMax = (limit = openFilesMax()): number => Math.max(74, Math.min(1_000, Math.floor(limit / 4)));
