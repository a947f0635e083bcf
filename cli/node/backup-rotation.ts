// [DMG-14] Decides which numbered backups `synod backup --keep n` deletes.
//
// The newest n backups stay. But if the newest backup has a gap, or ends below an older one, the older one may hold the
// only copy of those blocks. So for each such block, the newest backup that has the block stays too. That backup goes
// when the node has the block again, or has pruned it.
//
// Example: with `--keep 2`, block 9,000 is lost between the backups 4 and 5. After backup 7, the folder has the
// backups 4, 6 and 7.

import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { toHex } from '../../crypto/bytes.ts';
import { type Gap, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import { listFolderContent } from '../../storage/files.ts';
import { intersect } from '../../storage/segments/names.ts';
import { CONFIG_FILE, DATA_DIRECTORY } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { type BackedUpLog, findNewestBackup, listNumberedBackups, readManifest } from './backup-folder.ts';

const missingBlocksOf = ({ gaps, lost = [], to }: BackedUpLog): readonly Gap[] =>
  [...lost, { from: to + 1, to: Number.POSITIVE_INFINITY }].reduce(withGap, gaps);

/** Returns those of the `wanted` blocks that the backup has. An older manifest does not name its lowest block. */
function storedBlocksOf(log: BackedUpLog, wanted: readonly Gap[]): readonly Gap[] {
  const lowest = log.lowest ?? (log.gaps.length === 0 ? log.from : 1);
  return missingBlocksOf(log).reduce(gapsWithout, intersect(wanted, { from: lowest, to: log.to }));
}

/** Deletes this member's old backups in the folder. Returns the backups that stay only for missing blocks. */
export function deleteOldBackups(out: string, keep: number, { config, genesis }: NodeFiles): string[] {
  const all = listNumberedBackups(out);
  const own = all
    .slice(0, all.indexOf(findNewestBackup(out)) + 1)
    .map((path) => ({ path, manifest: readManifest(join(path, DATA_DIRECTORY)) }))
    .filter(
      ({ manifest }) =>
        manifest === null || (manifest.member === config.member && manifest.chainId === toHex(genesis.chainId)),
    );
  // A killed command or a file manager may have left a folder, which must not count as a backup.
  const newest = own.filter(({ path }) => existsSync(join(path, CONFIG_FILE))).slice(-keep);

  const newestLog = own.findLast(({ manifest }) => manifest?.log)?.manifest?.log;
  let wanted = newestLog ? missingBlocksOf(newestLog) : [];
  const spared: string[] = [];
  for (const backup of own.toReversed()) {
    const stored = backup.manifest?.log ? storedBlocksOf(backup.manifest.log, wanted) : [];
    wanted = stored.reduce(gapsWithout, wanted);
    if (newest.includes(backup)) continue;

    if (stored.length > 0) spared.push(backup.path);
    else rmSync(backup.path, { recursive: true });
  }
  return spared;
}

/** Returns the folder for the next numbered backup. That may be an empty one, which a killed command has left. */
export function chooseNextBackupFolder(out: string): string {
  const last = listNumberedBackups(out).findLast((path) => listFolderContent(path).length > 0);
  return join(out, `backup-${String(Number(last?.slice(-6) ?? 0) + 1).padStart(6, '0')}`);
}
