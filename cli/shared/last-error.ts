// The last fatal error of a node's process, in the file `last-error` beside its config. `synod why` quotes it.
//
// Peers see only that a member is absent. They cannot tell a stop from a wrong passphrase or a restart loop, and the
// advice to start the node helps only in the first case. The file stays until the node stops cleanly, and a quotation
// gives its age, because a process that is killed leaves no newer one.

import { readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { age } from '../../inspect/why/words.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';

const fileOf = (configFile: string): string => join(dirname(configFile), 'last-error');

/** `text` comes from `explainError`, and null forgets the last one. Never throws, since the disk may be the trouble. */
export function leaveError(configFile: string, text: string | null): void {
  try {
    rmSync(fileOf(configFile), { force: true });
    if (text !== null) writeFileSync(fileOf(configFile), text, { flag: 'wx', mode: 0o600 });
  } catch {
    // Standard error has the text too.
  }
}

/** Returns the error with its age and its remedy, in one line. Undefined if there is none, or it cannot be read. */
export function lastError(configFile: string): string | undefined {
  try {
    const lines = readFileSync(fileOf(configFile), 'utf8').replace('synod: ', '').trim().split(/\n */, 2);
    return `${age(Date.now() - statSync(fileOf(configFile)).mtimeMs)} ago: ${printableUpTo(1_000)(lines.join(' '))}`;
  } catch {
    return undefined;
  }
}
