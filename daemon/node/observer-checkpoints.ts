// Finds checkpoints for an observer, and installs them: from other nodes, from a recovery, or to repair a lost state.
// This is step 3 of observer.ts. The file also fetches the certificates of the log's own checkpoints, for step 4.

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { FetchedState, OwnState } from '../../protocol/engine/observer.ts';
import { verifyRecoveryState } from '../../protocol/engine/recovery-state.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../../protocol/wire/codec.ts';
import type { NodeConfig } from '../config.ts';
import { fetchCheckpoint, fetchCheckpointProof } from './checkpoint-fetch.ts';
import type { LogHealer } from './log-healer.ts';
import { isRecovering, type ObserverContext } from './observer-context.ts';
import { fetchAndCompareEpochs } from './observer-epochs.ts';
import { assertSegmentsInChain } from './own-log.ts';
import { readRecoveryState } from './recovery-state.ts';
import { repairState } from './state-repair.ts';

/**
 * [EPO-20] Installs a checkpoint above the head, from any node or else from a recovery (REC-33).
 * False if there is none.
 */
export async function tryInstallCheckpoint(following: ObserverContext, answerMs?: number): Promise<boolean> {
  const { observer, nodes, config, logger } = following;
  const folder = checkpointDownloadDir(config);
  let state = await fetchCheckpoint({ nodes, folder, above: observer.height, logger, ...(answerMs && { answerMs }) });
  state ??= await readStateOfRecovery(following);
  if (state === null || state.certificate.height <= observer.height) return false;

  await installState(following, state);
  return true;
}

/** [REC-33] Returns the checkpoint that came with the latest recovery, if this log is still behind that recovery. */
export async function readStateOfRecovery(following: ObserverContext) {
  const { config, epochs } = following;
  if (!isRecovering(following)) return null;
  return verifyRecoveryState(await readRecoveryState(config), epochs, epochs.last.epoch - 1, native);
}

/** Makes a checkpoint the log's head. */
export async function installState(following: ObserverContext, state: FetchedState | OwnState): Promise<void> {
  const { observer, port, writeRecords, saveEpochs, config, epochs, logger } = following;
  await assertSegmentsInChain(port.log, epochs);

  // Store the earlier epoch proofs first, because this log will not have their blocks.
  await saveEpochs();
  await writeRecords(observer.install(state));
  port.onCheckpointInstalled(observer.height);
  if ('content' in state) return;

  logger.info({ height: observer.height, epoch: state.certificate.epoch }, 'a certified checkpoint was taken');
  await rm(checkpointDownloadDir(config), { recursive: true, force: true });
}

/** [DMG-11] Brings the state of a new log up to `goal`, as far as the peers or the node's own blocks allow. */
export function repairLostState(following: ObserverContext, healer: LogHealer, goal: number): Promise<void> {
  const { port, nodes, config, genesis, epochs, logger } = following;
  port.recordSeenHeight(asHeight(goal));
  return repairState({
    ...following,
    goal,
    async fetchState(above, signal) {
      await fetchAndCompareEpochs({ ...following, signal });
      return fetchCheckpoint({ nodes, folder: checkpointDownloadDir(config), above, logger, signal });
    },
    replayState: () => healer.replayState(port.log, { crypto: native, genesis, epochs }),
    async installState(state) {
      await installState(following, state);
      await healer.restoreOldBlocks(port.log);
    },
  });
}

/**
 * [EPO-36] Returns the record that makes one of the log's checkpoints stable. Null if no node has the certificate of
 * a newer one. Never rejects.
 */
export async function fetchCheckpointCertificate({ port, nodes, logger }: ObserverContext): Promise<LogRecord | null> {
  const readStoredCheckpoint = (height?: Height) => port.log.readCheckpoint(height).catch(() => undefined);
  const above = (await readStoredCheckpoint())?.height ?? asHeight(0);

  let record: LogRecord | null = null;
  await nodes.createTransfer({ what: "a checkpoint's certificate", logger }).tryEachSource(async ({ connection }) => {
    const { checkpoint } = await fetchCheckpointProof(connection, above);
    const { height } = checkpoint;

    const content = encodeCheckpointContent(checkpoint);
    const own = await readStoredCheckpoint(height);
    if (own !== undefined && equalBytes(own.content, content))
      record = { type: 'checkpoint', height, content, certificate: encodeCheckpointCertificate(checkpoint) };
    return record !== null;
  });
  return record;
}

export const checkpointDownloadDir = ({ dataDir }: NodeConfig): string => join(dataDir, 'fetched-checkpoints');
