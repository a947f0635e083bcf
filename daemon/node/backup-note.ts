// Reads the note that `synod backup` leaves in the data directory: when the last backup was made, and what it holds.
// The backup itself belongs on another host, so the note is all that `synod doctor` and the metrics know of it. A
// missing or damaged note counts as no backup.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { NodeConfig } from '../config.ts';

const schema = z.object({
  at: z.int(),
  keys: z.array(z.string()),
  epochsBytes: z.int(),
  withLog: z.boolean().optional(),
});

export const backupNotePath = ({ dataDir }: NodeConfig): string => join(dataDir, 'last-backup');

export function readBackupNote(config: NodeConfig) {
  try {
    return schema.parse(JSON.parse(readFileSync(backupNotePath(config), 'utf8')));
  } catch {
    return null; // missing or damaged
  }
}
