// The check of `synod doctor` that asks whether this node has a useful backup.
//
// Backups belong on other hosts, so the check cannot look at them. Instead `synod backup` leaves a note in the data
// directory, and the check compares that note with the node. A backup is outdated by its age, after a new key, or
// after an epoch change. The note does not show that the backup still exists.

import { existsSync, rmSync, statSync } from 'node:fs';
import type { NodeConfig } from '../../../daemon/config.ts';
import { BACKUP_AGE_MS_MAX } from '../../../daemon/inspect/why/checks.ts';
import { formatDuration } from '../../../daemon/inspect/why/words.ts';
import { backupNotePath, readBackupNote } from '../../../daemon/node/backup-note.ts';
import { hasNodeEverRun } from '../../../daemon/node/node-keys.ts';
import { inspectKeyFile } from '../../shared/key-files.ts';
import { commandLine } from '../../shared/output.ts';
import { createFile } from '../../shared/output-files.ts';
import { type DoctorFinding, okFinding, warningFinding } from './finding.ts';

const CLOCK_MS_MAX = 60_000;

/** Lists the parts that make a backup outdated when they change. The epochs file grows with each epoch. */
const backupFingerprintOf = ({ key, nextKey, epochsFile }: NodeConfig) => ({
  keys: [key, nextKey].flatMap((path) => (path === null ? [] : inspectKeyFile(path).publicKey)),
  epochsBytes: existsSync(epochsFile) ? statSync(epochsFile).size : 0,
});

/** Call this only for a backup with the log. */
export function recordBackup(config: NodeConfig): void {
  // Delete the old note instead of overwriting it, because it may belong to another user.
  rmSync(backupNotePath(config), { force: true });
  const note = { at: Date.now(), ...backupFingerprintOf(config), withLog: true };
  createFile(backupNotePath(config), JSON.stringify(note));
}

export function checkBackup(config: NodeConfig, epoch: number, now: number): DoctorFinding {
  const backUp = commandLine`synod backup ${config.file} --out DIR`;
  const remedy = `${hasNodeEverRun(config) ? '' : 'start the node, '}run \`${backUp}\`, and move DIR to another host`;

  const lastBackup = readBackupNote(config);
  if (lastBackup === null) return warningFinding('no backup is recorded', remedy);
  if (lastBackup.at > now + CLOCK_MS_MAX)
    return warningFinding('its date is in the future, so its age is unknown', remedy);

  const { keys, epochsBytes } = backupFingerprintOf(config);
  const made = `made ${formatDuration(now - lastBackup.at)} ago`;
  if (keys.some((key) => !lastBackup.keys.includes(key)))
    return warningFinding(`${made}, without the newest key`, remedy);
  if (epoch > 0 && epochsBytes > lastBackup.epochsBytes)
    return warningFinding(`${made}, before the last epoch change`, remedy);
  return now - lastBackup.at > BACKUP_AGE_MS_MAX ? warningFinding(made, remedy) : okFinding(made);
}
