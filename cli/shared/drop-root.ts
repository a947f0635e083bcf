// Drops root's rights before a command touches a node's files.
//
// Operators often run commands with sudo. A file that root creates in the data directory would be unreadable for the
// node's own user, and the next start would fail. So the process becomes the user that owns the node's files, and
// cannot become root again. For any other user these functions do nothing.

import { existsSync, lchownSync, lstatSync, mkdirSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import type { NodeConfig } from '../../daemon/config.ts';
import { listFolderContent } from '../../storage/files.ts';
import { printNotice } from './output.ts';

/**
 * If this process is root, it becomes the owner of the first path that exists, for good. A container's secret does not
 * count. That user first gets the folder `out`, if it is missing, or empty and root's alone.
 */
export function dropRootToOwnerOf(paths: readonly string[], out?: string): void {
  if (process.geteuid?.() !== 0) return;
  const path = paths.find((each) => existsSync(each) && (statSync(each).mode & 0o777) !== 0o440);
  if (path === undefined) return;
  const { uid, gid } = statSync(path);
  if (uid === 0) return;

  if (out !== undefined && listFolderContent(out).length === 0) {
    mkdirSync(dirname(out), { recursive: true });
    mkdirSync(out, { recursive: true, mode: 0o700 });
    // A link could lead to any folder of this host.
    const folder = lstatSync(out);
    if (folder.uid === 0 && (folder.mode & 0o002) === 0) lchownSync(out, uid, gid);
  }

  // A process with user ids has these functions.
  process.setgroups!([gid]);
  process.setgid!(gid);
  process.setuid!(uid);
  printNotice(`running as user ${uid}, who owns ${path}; that user needs access to every path of this command`);
}

export const dropRootToNodeUser = ({ key, signState, dataDir }: NodeConfig, out?: string): void =>
  dropRootToOwnerOf([key, signState, dataDir], out);
