// Finds how many files this process may have open, and gives the log's engine a quarter of them, from 74 to 1,000.
// Sockets count against the same limit, so the daemon sizes its connections by these numbers too. Otherwise many
// clients could leave the engine unable to open a file.

import { execFileSync } from 'node:child_process';

let cachedLimit: number | undefined;

/** Returns the limit of this process, sockets included. Returns Infinity if the system has none, or does not tell. */
export function openFilesMax(): number {
  try {
    // Node cannot ask for the limit, but a child inherits it.
    cachedLimit ??=
      Number(execFileSync('/bin/sh', ['-c', 'ulimit -n'], { env: {}, encoding: 'utf8' })) || Number.POSITIVE_INFINITY;
  } catch {
    cachedLimit = Number.POSITIVE_INFINITY;
  }
  return cachedLimit;
}

/** LevelDB uses this many files, even with a lower setting. */
const ENGINE_FILES_MIN = 74;
const ENGINE_FILES_MAX = 1_000;

/** Returns how many files the engine may keep open: a quarter of the limit, within the two bounds. */
export const engineFilesMax = (limit = openFilesMax()): number =>
  Math.max(ENGINE_FILES_MIN, Math.min(ENGINE_FILES_MAX, Math.floor(limit / 4)));
