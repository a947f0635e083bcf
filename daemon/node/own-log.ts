// Opens the log that a member or an observer starts from.
//
// If the operator has accepted a recovery (docs/explain/adr/0013-recovery.md), the log's epoch has ended without a last
// block that a core could decide. This file then moves the log to the next epoch before any core exists. It decides the
// accepted blocks up to the recovery's end, and writes the state of the next epoch. If the log has decided a block that
// the recovery leaves out, the node refuses to start.

import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogPosition, RecoveredLog } from '../../protocol/chain/log-records.ts';
import { acceptedBlocksUpTo } from '../../protocol/engine/accepted-chain.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { assertDecoded } from '../../protocol/engine/recover.ts';
import { knowsRules } from '../../protocol/epoch/rules.ts';
import type { EpochChain } from '../../protocol/verify/epoch-chain.ts';
import { decodeEpochProof } from '../../protocol/verify/epoch-proof.ts';
import { decodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import { deleteAbandonedCopies } from '../../storage/convert.ts';
import { checkAndHardLinkFiles, listDamagedCopies } from '../../storage/damage/preserve-files.ts';
import { isVolumeFull, StorageError } from '../../storage/errors.ts';
import type { KeyValueStore } from '../../storage/kv.ts';
import { type LogOptions, type LogStore, openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { keepsBlocksForApp, type NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { ENGINE_START_BYTES, pruneClosedLog, readDiskSpace, segmentBytesMaxOf } from './disk.ts';
import { readEpochs } from './epoch-files.ts';
import { blocksLeftOutError, historyForkError, unknownRulesError } from './history-error.ts';
import { readLastWrite } from './last-write.ts';
import type { NodeContext } from './node-context.ts';

export interface OwnLogOptions extends Pick<LogOptions, 'lastWrite' | 'onDamage'> {
  readonly config: Pick<NodeConfig, 'dataDir' | 'epochsFile' | 'retainBlocks' | 'retainMiB' | 'app' | 'appSocket'>;
  readonly genesis: Genesis;
  /** The position that the log must have reached. Null or sequence 0 allows any. */
  readonly floor: LogPosition | null;
  readonly logger: Logger;
}

export interface OwnLog {
  readonly log: LogStore;
  readonly recovered: RecoveredLog;
}

/** Opens the log in the node's data directory. The node's resources close it. */
export async function openNodeLog(context: NodeContext, floor: LogPosition | null): Promise<OwnLog> {
  const { config, genesis, logger, resources, damage, healer } = context;
  const lastWrite = await readLastWrite(config.dataDir);
  await checkAndHardLinkFiles(config.logDir, damage.has('log'));
  const kv = resources.closeOnExit(await openStoreAndMakeRoom(config, logger));
  const own = await openOwnLog(kv, { config, genesis, logger, floor, lastWrite, onDamage: healer.onDamage });
  resources.closeOnExit(own.log);
  if ((await own.log.findSegmentsAboveHead()) === 0) return own;

  const epochs = await readEpochs(config.epochsFile, genesis, logger);
  if (epochs !== null) await assertSegmentsInChain(own.log, epochs);

  // [DMG-11] Without a repair, the node would fetch the segments' blocks again, or never learn that it has them.
  const isUnderRepair = listDamagedCopies(config.logDir).length > 0;
  if (isUnderRepair) return own;
  throw new StorageError('storage-damaged', { kind: 'engine', why: 'it is missing, or older than the segments' });
}

/**
 * [DMG-11] Throws if the end of an epoch rules out the segments above the log's head. Call this before a checkpoint
 * passes those segments, because the log then takes them over by their names alone.
 * @throws HistoryError history-fork
 */
export async function assertSegmentsInChain(log: LogStore, epochs: EpochChain): Promise<void> {
  const last = await log.readFromSegment(asHeight(await log.findSegmentsAboveHead()));
  const header = last && decodeHeader(last.bytes.header);
  if (last && header) assertBlockInChain({ ...header, hash: last.hash }, epochs);
}

/** [REC-24] [EPO-30] @throws HistoryError history-fork if the known end of the block's epoch rules the block out */
export function assertBlockInChain(block: Parameters<EpochChain['rulesOutBlock']>[0], epochs: EpochChain): void {
  if (!epochs.rulesOutBlock(block)) return;
  const { epoch, height } = block;
  const isRecovered = epochs.endBlockOf(epoch)?.recovery !== undefined;
  throw isRecovered ? blocksLeftOutError(epoch, height) : historyForkError(epoch, height);
}

/** [LOG-22] Returns the certificate of the log's last block. Null if the log has only a checkpoint at its head. */
export async function readHeadCertificate(log: LogStore): Promise<Certificate | null> {
  const { blocks } = await log.readDecidedRange({ from: log.head, to: log.head, bytesMax: 1, headersOnly: true });
  const stored = blocks[0]?.certificate;
  return stored ? assertDecoded(decodeCertificate(stored)) : null;
}

/**
 * [SEG-6] Opens the engine, and applies `retainMiB` at once if the volume is nearly full. The engine comes first,
 * because its lock shows that no other process uses the segments.
 */
async function openStoreAndMakeRoom(config: NodeConfig, logger: Logger): Promise<KeyValueStore> {
  const pruneIfDiskShort = async () => {
    const { isShort, free } = await readDiskSpace({ ...config, dataDir: config.logDir });
    return isShort && pruneClosedLog(config, ENGINE_START_BYTES - free, logger);
  };

  try {
    const kv = await openStore(config.logDir, { onFallback: (warning) => logger.warn({}, warning) });
    // If this fails, the next start tries again.
    await deleteAbandonedCopies(config.logDir).catch(() => undefined);
    // If this fails, the open log tries again.
    await pruneIfDiskShort().catch(() => false);
    return kv;
  } catch (error) {
    if (!isVolumeFull(error) || !(await pruneClosedLog(config, ENGINE_START_BYTES, logger))) throw error;
    return openStore(config.logDir);
  }
}

/** @throws StorageError; HistoryError history-fork if a recovery has left out a block that is decided here */
export async function openOwnLog(
  kv: KeyValueStore,
  { config, genesis, floor, logger, ...checks }: OwnLogOptions,
): Promise<OwnLog> {
  const opened = await openLogStore(kv, {
    ...checks,
    sha256: native.sha256,
    chainId: genesis.chainId,
    floor,
    retainBlocks: config.retainBlocks,
    segmentBytes: segmentBytesMaxOf(config),
    // The application's height is not known yet [APP-2].
    ...(keepsBlocksForApp(config) ? { retainFrom: 0 } : {}),
  });
  return applyAcceptedRecovery(opened, { config, genesis, logger });
}

/**
 * [REC-24] If an accepted recovery has ended this log's epoch or a later one, decides the blocks up to the end and
 * writes the next epoch's state. If a block is missing, the log stays unchanged, and the node fetches the blocks from
 * others (EPO-19). A crash is harmless, because the next start repeats this.
 */
async function applyAcceptedRecovery(
  own: OwnLog,
  { config, genesis, logger }: Omit<OwnLogOptions, 'floor'>,
): Promise<OwnLog> {
  const { log, recovered } = own;
  const { sha256 } = native;
  const document = epochOfLog(sha256, genesis, recovered);
  if (!knowsRules(document)) throw unknownRulesError(document);
  log.retainAtLeast(document.parameters.retainBlocksMin);

  const epochs = await readEpochs(config.epochsFile, genesis, logger);
  if (epochs === null || epochs.lastRecovered <= document.epoch) return own;

  const observer = new Observer({ crypto: native, genesis }, recovered);
  const { height, hash } = observer;
  const { epoch } = document;
  assertBlockInChain({ epoch, height, hash }, epochs);

  // A later epoch is known, so this one has an end and a proof.
  const blocks = acceptedBlocksUpTo(native.sha256, epochs.endBlockOf(epoch)!, own);
  const proof = decodeEpochProof(native.sha256, epochs.proofs[epoch]!);
  if (blocks === null || isRefusal(proof)) return own;

  const records = blocks.flatMap((block) => {
    const next = epochs.recoveredAt(epoch, { height: block.header.height, hash: block.hash });
    return observer.take(block, block === blocks.at(-1) ? proof.certificate : null, next);
  });
  await log.write(records);
  await log.write(observer.applyRecoveries(epochs));

  log.retainAtLeast(observer.document.parameters.retainBlocksMin);
  logger.warn(
    { epoch: observer.document.epoch, height: observer.height },
    'a recovery has ended the epoch of this log',
  );
  return { log, recovered: await log.recover() };
}
