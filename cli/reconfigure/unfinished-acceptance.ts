// [REC-55] A note in the data directory, which lets a killed `synod recover accept` complete when it is repeated.
//
// A node that gives up an epoch first gets the new epoch proofs, and then has its key's freeze moved back (REC-46).
// Between these two writes, its files look like those of a member that was frozen after the acceptance, and that freeze
// must never end. Only this note tells the two apart. So `synod recover freeze` deletes the note before it freezes.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { syncDirectory } from '../../storage/files.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';

const notePathOf = ({ dataDir }: NodeConfig): string => join(dataDir, 'recovery-unfinished');

export const noteUnfinishedAcceptance = (config: NodeConfig, recovery: Bytes): Promise<void> =>
  updateFile(notePathOf(config), recovery, PRIVATE);

export async function isAcceptanceUnfinished(config: NodeConfig, recovery: Bytes): Promise<boolean> {
  const path = notePathOf(config);
  return existsSync(path) && equalBytes((await readStoredFile(path)).bytes, recovery);
}

export async function forgetUnfinishedAcceptance(config: NodeConfig): Promise<void> {
  if (!existsSync(notePathOf(config))) return;
  await rm(notePathOf(config));
  await syncDirectory(config.dataDir);
}
