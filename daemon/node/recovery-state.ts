// [REC-33] Reads the checkpoint that travels in the file of a recovery: from a log, and from the data directory, where
// `synod recover accept` stores it. protocol/engine/recovery-state.ts explains and verifies that checkpoint.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import { encodeRecoveryState } from '../../protocol/engine/recovery-state.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { NodeConfig } from '../config.ts';

export const recoveryStatePath = ({ dataDir }: Pick<NodeConfig, 'dataDir'>): string => join(dataDir, 'recovery-state');

/** Returns the state that `synod recover accept` has stored, or null. */
export const readRecoveryState = (config: Pick<NodeConfig, 'dataDir'>): Promise<Bytes | null> =>
  readFile(recoveryStatePath(config)).catch(() => null);

/** Returns the certificate, the header and the chunks of the log's newest stable checkpoint. Null if it has none. */
export async function packRecoveryState(
  log: Pick<LogStore, 'readCheckpoint' | 'readStateChunk'>,
): Promise<Bytes | null> {
  const stable = await log.readCheckpoint();
  if (!stable?.certificate || stable.header === null) return null;

  const chunks: Bytes[] = [];
  for (let chunk = 0; chunk < STATE_CHUNKS; chunk++)
    chunks.push((await log.readStateChunk(stable.height, chunk)) ?? new Uint8Array(0));
  return encodeRecoveryState({ certificate: stable.certificate, header: stable.header, chunks });
}
