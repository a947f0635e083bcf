// Reads the note that `synod backup` leaves in the data directory: when the last backup was made, and what it holds.
// The backup itself belongs on another host, so the note is all that `synod doctor` and the metrics know of it. A
// missing or damaged note counts as no backup, and so does an older release's note of a backup without the log.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { NodeConfig } from '../config.ts';

const schema = z.object({
  at: z.int(),
  keys: z.array(z.string()),
  epochsBytes: z.int(),
  withLog: z.literal(true),
});

export const backupNotePath = ({ dataDir }: NodeConfig): string => join(dataDir, 'last-backup');

export function readBackupNote(config: NodeConfig) {
  try {
    return schema.parse(JSON.parse(readFileSync(backupNotePath(config), 'utf8')));
  } catch {
    return null; // missing, damaged, or without the log
  }
}
