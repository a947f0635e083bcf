// `synod backup --check`: proves that a backup would restore, by doing what a restored node would do.
//
// The check opens a copy of the log as a start does. Each block must extend the one before, and have a proof
// (LOG-22). A quorum must have signed every certificate, or else clients would refuse it.
// If there is an application, the check restores its snapshot, executes the later blocks, and compares the state
// with every certified hash in the backup.
//
// The check of a new backup leaves out the segments that an earlier backup has proved (backup-segments.ts), unless the
// application must execute their blocks. The check of an existing backup reads everything.
//
// Lost blocks do not end the check (lost-blocks.ts). It proves all other blocks, and returns the lost ones.
//
// Opening a log changes its files, so the check works on a copy in a temporary folder. The application runs on a trial
// state. Neither the backup nor a running node is changed.

import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { type Bytes, concat, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { dataPaths, type NodeConfig } from '../../daemon/config.ts';
import { isCertified, readCertifiedState } from '../../hosting/execution/certified.ts';
import { readBlockHash, toOrderedBlock } from '../../hosting/execution/executor.ts';
import { readSavedState, restoreSavedState } from '../../hosting/execution/saved-state.ts';
import type { AppProcess } from '../../hosting/process/app-process.ts';
import { createAppHost } from '../../hosting/process/create-host.ts';
import { type AppHost, chainFactsOf, type StartOptions } from '../../hosting/process/host.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { type Gap, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import type { StoredBlock } from '../../protocol/chain/log-records.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { hasDecidingPhase, verifyVotes } from '../../protocol/verify/verify-certificate.ts';
import { decodeCertificate, decodeStoredBlock, isRefusal } from '../../protocol/wire/codec.ts';
import { logFilesIn } from '../../storage/damage/preserve-files.ts';
import { describeStorageDamage, errorMessageOf, isDamage, type StorageError } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { fileNameOf, type HeightRange, intersect, overlaps } from '../../storage/segments/names.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError } from '../shared/errors.ts';
import { inspectKeyFile } from '../shared/key-files.ts';
import { DATA_DIRECTORY } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { type AppChoice, applicationOf } from './backup-app.ts';
import { copyReadableBytes, isOwnName } from './backup-files.ts';
import {
  describeBlocks,
  describeOutcomes,
  extentOf,
  isAuxiliaryBackup,
  type LogChanges,
  listLostBlocksOfBackup,
  lowestHeightIfHealed,
  markSegmentsProved,
  NO_CHANGES,
  readManifest,
  STATE_FOLDER,
  verifyBackupFiles,
} from './backup-folder.ts';
import { appStartOptionsOf } from './backup-state.ts';
import { verifyChainState } from './history-state.ts';
import { withSalvagedLog } from './lost-blocks.ts';

/** The engines never change these files, so a link serves as a copy. */
const IMMUTABLE_FILE = /\.(ldb|sst)$|^bodies-/;
const READ_BYTES = 1 << 20;

/** A backup's folder `data`, which holds no secret, and the application that is to restore it. */
interface History extends Pick<NodeConfig, 'dataDir' | 'app' | 'appOptions' | 'appSocket' | 'pruneWithoutSnapshots'> {
  readonly genesis: Genesis;
  readonly callMsMax?: number;
  /** True if this command has just written the backup, so that its manifest can be trusted. */
  readonly isNew?: boolean;
  readonly changes?: LogChanges;
}

export interface CheckResult {
  /** What the backup would restore, in words. */
  readonly content: string;
  readonly lost: readonly Gap[];
}

/**
 * Checks a backup from `openBackup`. [REC-41] Runs only `application`, and nothing that the backup's config names.
 * @throws CommandError
 */
export async function checkBackupFolder(
  { config, genesis, keys }: NodeFiles,
  application: AppChoice,
  { isNew = false }: Pick<History, 'isNew'> = {},
): Promise<CheckResult> {
  const { dataDir, pruneWithoutSnapshots } = config;
  const changes = isNew ? NO_CHANGES : await verifyBackupFiles(dataDir, { withKeys: true });
  for (const { path } of keys) inspectKeyFile(path);

  const callMsMax = config.limits.appCallMsMax;
  const history = { dataDir, pruneWithoutSnapshots, genesis, callMsMax, isNew, changes };
  const result = await checkBackupData({ ...history, ...applicationOf(application) });
  if (isNew) await markSegmentsProved(dataDir);
  return result;
}

/**
 * Like `checkBackupFolder`, without the keys. Without an application, it checks only the log.
 * For another member's log, pass `onUnproved`. It is called with each part that rests on that member's word.
 */
export async function checkBackupData(history: History, onUnproved?: (what: string) => void): Promise<CheckResult> {
  const { genesis, dataDir, changes = NO_CHANGES } = history;
  const { epochsFile, logDir: stored } = dataPaths(dataDir);
  const epochs = loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);
  const { log: blocks, segments } = readManifest(dataDir) ?? {};
  if (!blocks) throw unrestorableError('it has no log', 'Make a backup, and leave out --without-log.');
  const files = segments?.files ?? [];
  const proved = files.filter(({ isProved }) => history.isNew && isProved).reduce<readonly HeightRange[]>(withGap, []);

  const scratch = mkdtempSync(join(tmpdir(), 'synod-backup-'));
  try {
    const logDir = join(scratch, 'log');
    mkdirSync(logDir);
    for (const name of logFilesIn(stored).filter((each) => isOwnName(join('log', each)))) {
      mkdirSync(dirname(join(logDir, name)), { recursive: true });
      if (IMMUTABLE_FILE.test(name)) symlinkSync(resolve(stored, name), join(logDir, name));
      else await copyReadableBytes(join(stored, name), join(logDir, name));
    }
    symlinkSync(resolve(stored, SEGMENTS_FOLDER), join(logDir, SEGMENTS_FOLDER));

    const copy = { genesis, epochs, logDir, segments: files.filter((file) => !overlaps(proved, file)) };
    return await withSalvagedLog(copy, async (salvaged) => {
      const { log, recovered, findings, isRebuilt } = salvaged;
      const stored = new Observer({ crypto: native, genesis }, recovered);
      const { epoch } = stored.document;
      if (epochs.last.epoch < epoch) throw unrestorableError(`it lacks the proof of epoch ${epoch}`);
      const isCutOff = changes.isEngineChanged && log.head < blocks.to;
      if (log.head !== blocks.to && !isCutOff)
        throw unrestorableError(`its log ends at block ${log.head}, not at ${blocks.to}`);

      const lost = listLostBlocksOfBackup(dataDir, changes, salvaged);
      const skipped = lost.reduce(gapsWithout, log.gaps);
      const stray = files.find((file) => file.to > log.head || !overlaps(log.sealed, file) || overlaps(skipped, file));
      if (stray !== undefined && !isRebuilt)
        throw unrestorableError(`its log does not use the segment ${fileNameOf(stray)}`);

      const first = lowestHeightIfHealed(extentOf(log, lost));
      const state = await checkAppStateRestores({ ...history, epochs, log, proved, first }, scratch);
      if (isRebuilt || findings.some(leavesUnprovedBlocks)) onUnproved?.('a damaged part of the log');
      if (onUnproved && !(await verifyChainState(stored, log, genesis, epochs).catch(() => false)))
        onUnproved('the table of sessions and grants');
      return { content: `${describeBlocks({ ...blocks, lost })}${state}`, lost };
    });
  } catch (error) {
    throw isDamage(error) ? unrestorableError(`its log is damaged (${describeStorageDamage(error)})`) : error;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** [REC-29] True if the damage hides blocks from the check that a restored node could still read. */
const leavesUnprovedBlocks = ({ fields }: StorageError): boolean => /unprovable|another parent/.test(`${fields.why}`);

type OpenedHistory = History & {
  readonly epochs: EpochChain;
  readonly log: LogStore;
  readonly proved: readonly HeightRange[];
  /** From this height on, the log lacks only lost blocks. */
  readonly first: number;
};

/** Restores the snapshot beside any running state, and executes the blocks above it. */
async function checkAppStateRestores(history: OpenedHistory, scratch: string): Promise<string> {
  const { genesis, log, first, callMsMax } = history;
  const host = isAuxiliaryBackup(history.dataDir, genesis) ? null : createAppHost({ ...history, dataDir: scratch });
  if (host === null) return verifyAndExecuteBlocks(history, null).then(() => '');

  const saved = readSavedState(join(history.dataDir, STATE_FOLDER));
  const needed = (saved?.height ?? 0) + 1;
  const isStateOmitted = saved === null && first > 1 && history.pruneWithoutSnapshots === true;
  if (isStateOmitted)
    return verifyAndExecuteBlocks(history, null).then(
      () => ", but NOT the application's state (`pruneWithoutSnapshots`)",
    );
  if (needed < first)
    throw unrestorableError(
      `the state needs block ${needed}`,
      'Give the application snapshots, or `export` and `import`.',
    );

  const options = { chain: chainFactsOf(genesis), callMsMax };
  const { certified, executed } = await withTrialState(host, options, history, async () => {
    const app = await host.start('trial', options);
    const certified = await verifyAndExecuteBlocks(history, app).finally(() => app.close());
    return { certified, executed: app.position.height };
  });

  const words = certified === null ? 'not certified' : `certified at height ${certified}`;
  const limit = executed < log.head ? ` up to block ${executed}` : '';
  return `, and the application's state${limit} (${words})${saved === null ? '' : describeOutcomes(saved)}`;
}

/**
 * Throws unless the snapshot of a new backup restores. Statements certify only a hash, and only the
 * application can tell whether the bytes have that hash.
 */
export async function checkSnapshot(files: NodeFiles, backup: string): Promise<void> {
  const dataDir = join(backup, DATA_DIRECTORY);
  const scratch = join(backup, 'trial');
  const host = createAppHost({ ...files.config, dataDir: scratch });
  if (host === null || !existsSync(join(dataDir, STATE_FOLDER))) return;
  await withTrialState(host, appStartOptionsOf(files), { ...files.config, dataDir }, async () => {});
  rmSync(scratch, { recursive: true, force: true });
}

/** Calls `use` while the slot `trial` has the backup's snapshot, or is empty if the backup has none. */
async function withTrialState<Result>(
  host: AppHost,
  options: StartOptions,
  history: Omit<History, 'genesis'>,
  use: () => Promise<Result>,
) {
  const folder = join(history.dataDir, STATE_FOLDER);
  const saved = readSavedState(folder);

  try {
    await host.clearDraft('trial');
    if (saved !== null && !(await restoreSavedState(host, 'trial', options, folder, saved)))
      throw unrestorableError('its outcomes are not those of its state');
    const result = await use();
    await host.clearDraft('trial');
    return result;
  } catch (error) {
    await host.clearDraft('trial').catch(() => undefined); // the first error says more
    if (error instanceof CommandError) throw error;
    throw unrestorableError(
      printableUpTo(1_000)(errorMessageOf(error)),
      `Check that the application (${history.appSocket ?? history.app}) runs on this host, and that it restores its own snapshots (\`synod app check\`).`,
    );
  }
}

/**
 * Checks that each block extends the one before, and that every certificate is valid, also below a gap.
 * Returns the last height at which the application has a certified hash.
 */
async function verifyAndExecuteBlocks(
  { dataDir, epochs, log, proved }: OpenedHistory,
  app: AppProcess | null,
): Promise<number | null> {
  const known = [readSavedState(join(dataDir, STATE_FOLDER)), readCertifiedState(dataDir)].flatMap((each) =>
    each !== null && isCertified(each, epochs) ? each : [],
  );

  let certified: number | null = null;
  const compareState = (height: number, hashOfBlock: Bytes | undefined) => {
    if (app?.position.height !== height || hashOfBlock === undefined) return;
    const block = toHex(hashOfBlock);
    // A recovery may have replaced the block of a certified state.
    for (const { hash } of known.filter(({ blockHash }) => blockHash === block)) {
      if (hash !== toHex(app.position.hash))
        throw unrestorableError(
          `the state at height ${height} is not the certified one`,
          'Run `synod why` and `synod app check`.',
        );
      certified = height;
    }
  };

  // The snapshot may be of a block that the log lacks.
  const executed = app?.position.height ?? log.head;
  compareState(executed, await readBlockHash(log, executed));

  // A block of a proved file may have a newer copy in the engine.
  const skipped = gapsWithout(proved, { from: executed + 1, to: log.head }).flatMap((each) =>
    intersect(log.sealed, each),
  );
  for (const range of [...log.gaps, ...skipped].reduce(gapsWithout, [{ from: log.lowest, to: log.head }]))
    for await (const block of readVerifiedBlocks(log, range, epochs)) {
      const { height } = block.header;
      if (app?.position.height === height - 1) await app.executeCompact(toOrderedBlock(block, epochs.documents));
      compareState(height, block.hash);
    }
  return certified;
}

async function* readVerifiedBlocks(
  log: LogStore,
  { from, to }: HeightRange,
  epochs: EpochChain,
): AsyncGenerator<Block> {
  let parent = await readBlockHash(log, from - 1);
  for (let height = from; height <= to;) {
    const query = { from: asHeight(height), to: asHeight(to), bytesMax: READ_BYTES, toCertificate: true };
    const { blocks } = await log.readDecidedRange(query);
    if (blocks.length === 0) throw unrestorableError(`block ${height} is damaged`);
    const digests = await log.readBundleDigests(blocks);

    for (const [i, stored] of blocks.entries()) {
      const block = verifyBlock(stored, parent, epochs);
      // With a false list, a restored node would tell a client that its bundle was never ordered (SEG-4).
      if (!equalBytes(digests[i]!, concat(...block.bundles.map(({ digest }) => digest))))
        throw unrestorableError(`the index of block ${stored.height} is false`, 'Take the backup of another member.');
      parent = block.hash;
      yield block;
    }
    height += blocks.length;
  }
}

function verifyBlock(
  { height, bytes, certificate }: StoredBlock,
  parent: Bytes | undefined,
  epochs: EpochChain,
): Block {
  const block = decodeStoredBlock(bytes, { sha256: native.sha256, parameters: storedParameters });
  const extendsParent =
    !isRefusal(block) && block.header.height === height && parent && equalBytes(block.header.parent, parent);
  if (!extendsParent) throw unrestorableError(`block ${height} is damaged`);

  if (certificate !== null && !isValidCertificateFor(certificate, block, epochs))
    throw unrestorableError(`no quorum has certified block ${height}`, 'Take the backup of another member.');
  return block;
}

function isValidCertificateFor(bytes: Bytes, { header, hash }: Block, epochs: EpochChain): boolean {
  const certificate = decodeCertificate(bytes);
  const signers = epochs.signersOf(header.epoch);
  if (isRefusal(certificate) || signers === undefined || !equalBytes(certificate.hash, hash)) return false;
  return hasDecidingPhase(certificate, signers) && verifyVotes(certificate, signers) === null;
}

const unrestorableError = (problem: string, remedy = 'Make the backup again.'): CommandError =>
  new CommandError({ code: 'backup-unproven', sentence: `the backup would not restore: ${problem}`, remedy });
