// [DMG-12] Moves a node's log to another engine: at a start that cannot load the log's engine, and for
// `synod node convert-log`. storage/convert.ts builds and checks the copy, and this file switches to it.
//
//   1. Copy the log.                      A failure or a crash leaves the old log as it was.
//   2. Set the old files aside, and move the copy in.
//   3. Give the sign-states a floor in the new log.
//   4. Delete the old files.
//
// A crash after step 1 leaves what an interrupted repair leaves, and log-healer.ts finishes that at the next start.

import { rm } from 'node:fs/promises';
import { native } from '../../crypto/native.ts';
import { encodeSignState } from '../../keys/guard/sign-state.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { replaceLogWithCopy, withLogCopy } from '../../storage/convert.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { describeStorageDamage, isDamage, isVolumeFull, noSpaceError, StorageError } from '../../storage/errors.ts';
import { noPosition, requiredPositions } from '../../storage/journal.ts';
import { findUnavailableEngine } from '../../storage/open.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { deleteLastWriteFile, readLastWrite } from './last-write.ts';
import { type LogHealer, measureRoomForRepair } from './log-healer.ts';
import { type OpenSignState, type OwnKey, withSignStates } from './node-keys.ts';

export interface ConversionParts {
  readonly config: NodeConfig;
  readonly genesis: Genesis;
}

interface StartParts extends ConversionParts {
  readonly keys: readonly OwnKey[];
  readonly healer: LogHealer;
  readonly logger: Logger;
}

/**
 * Converts the log of a node whose locked sign-states these are.
 * @throws StorageError; `storage-conversion-failed` if the copy would lose anything, with the damage as its cause
 */
export async function convertLog(parts: ConversionParts, signStates: readonly OpenSignState[], backend: Backend) {
  const { config, genesis } = parts;
  const { logDir, dataDir } = config;
  const requireRoom = async () => {
    const { needed, free } = await measureRoomForRepair(config);
    if (free < needed) throw noSpaceError('converting the log', needed, free);
  };

  const [latest, ...others] = signStates.toSorted((a, b) => b.state.floor.sequence - a.state.floor.sequence);
  const floors = requiredPositions({ floor: latest?.state.floor ?? null, lastWrite: await readLastWrite(dataDir) });

  const options = { crypto: native, genesis, backend, floors, parent: logDir, requireRoom };
  await withLogCopy(logDir, options, async (copy) => {
    const aside = await replaceLogWithCopy(logDir, copy);

    // The old files are sound, so the lagging floor alone leads a repair to their last write.
    await deleteLastWriteFile(dataDir);
    for (const { file, state } of others) await file.write(encodeSignState({ ...state, floor: noPosition }));
    if (latest !== undefined && floors.length > 0)
      await latest.file.write(encodeSignState({ ...latest.state, floor: copy.position }));

    await rm(aside, { recursive: true });
  }).catch(async (error) => {
    // On a full volume, even the lock fails.
    if (isVolumeFull(error)) await requireRoom();
    if (!isDamage(error)) throw error;
    throw new StorageError('storage-conversion-failed', { reason: describeStorageDamage(error) }, error);
  });
}

/**
 * Converts the log to LevelDB if this installation cannot load its engine. Leaves a damaged log to the healer.
 * @throws StorageError, GuardError
 */
export async function maybeConvertLog(parts: StartParts): Promise<void> {
  const { config, genesis, keys, healer, logger } = parts;
  const reason = await findUnavailableEngine(config.logDir);
  if (reason === undefined) return;

  logger.warn({ reason }, 'RocksDB is not available: converting the log to LevelDB');
  try {
    await withSignStates(config, keys, genesis.chainId, (files) => convertLog(parts, files, 'classic-level'));
    logger.warn({}, 'the log is converted');
  } catch (error) {
    // Without a sign of damage, the loss may be the copy's fault, and RocksDB might still read the log.
    const cause = error instanceof StorageError ? error.cause : undefined;
    if (!isDamage(cause) || !(cause.fields.kind === 'engine' || healer.damage.has('log'))) throw error;
    healer.onFatalDamage(cause);
  }
}
