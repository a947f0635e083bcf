// How many files this process may have open, and how many of them the engine of the log may take.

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
