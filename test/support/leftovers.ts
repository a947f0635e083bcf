// Finds what a network has left behind, if it was started with a folder of its own as TMPDIR. Needs Linux.

import { readdirSync, readFileSync } from 'node:fs';

/** Returns the files in the folder, and the command lines of all processes whose TMPDIR is in it. */
export function listLeftovers(folder: string): string[] {
  const processes = readdirSync('/proc').flatMap((pid) => {
    try {
      const isOurs = /^\d+$/.test(pid) && readFileSync(`/proc/${pid}/environ`, 'utf8').includes(`TMPDIR=${folder}`);
      return isOurs ? readFileSync(`/proc/${pid}/cmdline`, 'utf8') : [];
    } catch {
      return []; // It has ended, or belongs to another user.
    }
  });
  return [...readdirSync(folder), ...processes];
}
