// [OPS-16] Under sudo, a command becomes the user of the node before it touches the node's files. That user could not open root's files.

import { existsSync, statSync } from 'node:fs';
import type { NodeConfig } from '../../daemon/config.ts';
import { note } from './output.ts';

/** If this process is root, it becomes the owner of the first path that exists, for good. A container's secret does not count. */
export function becomeOwnerOf(...paths: readonly string[]): void {
  if (process.geteuid?.() !== 0) return;
  const path = paths.find((each) => existsSync(each) && (statSync(each).mode & 0o777) !== 0o440);
  if (path === undefined) return;
  const { uid, gid } = statSync(path);
  if (uid === 0) return;
  // A process with user ids has these functions.
  process.setgroups!([gid]);
  process.setgid!(gid);
  process.setuid!(uid);
  note(`running as user ${uid}, who owns ${path}; that user needs access to every path of this command`);
}

export const becomeUserOf = ({ key, signState, dataDir }: NodeConfig): void => becomeOwnerOf(key, signState, dataDir);
