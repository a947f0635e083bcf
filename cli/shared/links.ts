// Resolves the symbolic links of a path that a command is about to write, or to open as a key.
//
// [KEY-3] Under sudo, a command works in folders of the node's user. That user could replace a file by a link, and so
// have root overwrite any file of the host, or sign with the key of another user. So root follows only its own links.

import { lstatSync, readlinkSync } from 'node:fs';
import { basename, dirname, isAbsolute, join } from 'node:path';
import { usageError } from './errors.ts';

/** As in Linux. */
const LINKS_MAX = 40;

/**
 * Returns the path without links. The file need not exist.
 * @throws CommandError if this process is root, and one of the links belongs to another user
 */
export function resolveLinks(path: string, linksLeft = LINKS_MAX): string {
  if (dirname(path) === path) return path;
  const folder = resolveLinks(dirname(path), linksLeft);
  const entry = join(folder, basename(path));
  const stats = lstatSync(entry, { throwIfNoEntry: false });
  if (!stats?.isSymbolicLink()) return entry;

  if (process.geteuid?.() === 0 && stats.uid !== 0)
    throw usageError(
      `${entry} is a link of user ${stats.uid}, and root follows only its own links`,
      'Check where the link leads, and give that path.',
    );
  if (linksLeft === 0) throw usageError(`${entry}: the links form a loop`, 'Give another path.');

  const target = readlinkSync(entry);
  return resolveLinks(isAbsolute(target) ? target : `${folder}/${target}`, linksLeft - 1);
}
