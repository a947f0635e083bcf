// The last fatal error of a process, which `synod why` quotes. A node leaves it beside its config. An application's
// supervisor leaves it beside its socket, because the node's user can read no other folder of the application.
//
// Peers see only that a member is absent. They cannot tell a stop from a wrong passphrase or a restart loop, and the
// advice to start the node helps only in the first case. The file stays until a start succeeds.

import { lstatSync, rmSync } from 'node:fs';
import { formatDuration } from '../../daemon/inspect/why/words.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { explainError } from './errors.ts';
import { readBoundedFile } from './input-files.ts';
import { createFile } from './output-files.ts';

const FILE_BYTES_MAX = 1 << 16;
const GROUP_READS = 0o640;
const lastErrorPath = (beside: string): string => `${beside}.last-error`;

/** Saves the error, or deletes the saved one if `error` is null. Never throws, because the disk may be at fault. */
export function saveLastError(beside: string, error: unknown): void {
  try {
    rmSync(lastErrorPath(beside), { force: true });
    if (error === null) return;

    createFile(lastErrorPath(beside), Buffer.from(explainError(error).text).subarray(0, FILE_BYTES_MAX), GROUP_READS);
  } catch {
    // Nothing is lost, because the error is also printed to standard error.
  }
}

/** Returns the error with its age and its remedy, in one line. Undefined if there is none, or it cannot be read. */
export function readLastError(beside: string): string | undefined {
  try {
    const stats = lstatSync(lastErrorPath(beside));
    if (!stats.isFile()) return undefined;
    const text = readBoundedFile(lastErrorPath(beside), FILE_BYTES_MAX).toString();
    const lines = text.replace('synod: ', '').trim().split(/\n */, 2);
    return `${formatDuration(Date.now() - stats.mtimeMs)} ago: ${printableUpTo(1_000)(lines.join(' '))}`;
  } catch {
    return undefined;
  }
}
