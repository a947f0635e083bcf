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
// Opening a log changes its files, so the check works on a copy in a temporary folder. The application runs on a trial
// state. Neither the backup nor a running node is changed.

import { copyFileSync, existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { type Bytes, concat, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { AppProcess } from '../../daemon/app/app-process.ts';
import { isCertified, readCertified } from '../../daemon/app/certified.ts';
import { appHostOf } from '../../daemon/app/create-host.ts';
import { blockHashIn, orderedBlock } from '../../daemon/app/executor.ts';
import { type AppHost, factsOf, type StartOptions } from '../../daemon/app/host.ts';
import { readSaved, restoreSaved } from '../../daemon/app/saved-state.ts';
import { dataPaths, type NodeConfig } from '../../daemon/config.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { contiguousFrom, withGap, without } from '../../protocol/chain/gaps.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import type { StoredBlock } from '../../protocol/chain/log-records.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { canDecide, verifyVotes } from '../../protocol/verify/verify-certificate.ts';
import { decodeCertificate, decodeStoredBlock, isRefusal } from '../../protocol/wire/codec.ts';
import { logFilesIn } from '../../storage/damage/aside.ts';
import { describeStorageDamage, isDamage, reasonOf } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { fileNameOf, type HeightRange, intersect, overlaps } from '../../storage/segments/names.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { Complaint } from '../shared/errors.ts';
import { inspectKeyFile } from '../shared/key-files.ts';
import { DATA_DIRECTORY } from '../shared/network-files.ts';
import { type OwnFiles, withCheckedLog } from '../shared/own-keys.ts';
import {
  describeBlocks,
  describeOutcomes,
  markSegmentsProved,
  openBackup,
  readManifest,
  STATE_FOLDER,
  verifyFiles,
} from './backup-folder.ts';
import { startOptionsOf } from './backup-state.ts';
import { provesChainState } from './history-state.ts';

/** The engines never change these files, so a link serves as a copy. */
const unchanging = /\.(ldb|sst)$|^bodies-/;
const READ_BYTES = 1 << 20;

/** A backup's folder `data`, which holds no secret, and the application that is to restore it. */
interface History extends Pick<NodeConfig, 'dataDir' | 'app' | 'appOptions' | 'appSocket' | 'pruneWithoutSnapshots'> {
  readonly genesis: Genesis;
  readonly callMsMax?: number;
  /** True if this command has just written the backup, so that its manifest can be trusted. */
  readonly isNew?: boolean;
}

/** Returns what the backup would restore, in words. @throws Complaint */
export async function checkBackupFolder(
  from: string,
  { appSocket, isNew = false }: Pick<History, 'appSocket' | 'isNew'> = {},
): Promise<string> {
  const { config, genesis, keys } = await openBackup(from);
  if (!isNew) await verifyFiles(config.dataDir);
  for (const { path } of keys) inspectKeyFile(path);

  const callMsMax = config.limits.appCallMsMax;
  const content = await checkHistory({
    ...config,
    genesis,
    callMsMax,
    isNew,
    appSocket: appSocket ?? config.appSocket,
  });
  if (isNew) markSegmentsProved(config.dataDir);
  return content;
}

/**
 * Like `checkBackupFolder`, without the keys. Without an application, it checks only the log.
 * For another member's log, pass `onUnproved`. It is called if the chain state rests on that member's word.
 */
export async function checkHistory(history: History, onUnproved?: () => void): Promise<string> {
  const { genesis, dataDir } = history;
  const { epochsFile, logDir: stored } = dataPaths(dataDir);
  const epochs = loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);
  const { log: blocks, segments } = readManifest(dataDir) ?? {};
  if (!blocks) throw unproven('it has no log', 'Make a backup with --with-log.');
  const files = segments?.files ?? [];
  const proved = files.filter(({ isProved }) => history.isNew && isProved).reduce<readonly HeightRange[]>(withGap, []);

  const scratch = mkdtempSync(join(tmpdir(), 'synod-backup-'));
  try {
    const logDir = join(scratch, 'log');
    for (const name of logFilesIn(stored)) {
      mkdirSync(dirname(join(logDir, name)), { recursive: true });
      (unchanging.test(name) ? symlinkSync : copyFileSync)(join(stored, name), join(logDir, name));
    }
    symlinkSync(resolve(stored, SEGMENTS_FOLDER), join(logDir, SEGMENTS_FOLDER));

    return await withCheckedLog(
      { genesis, config: { logDir, retainBlocks: 'all' } },
      null,
      async ({ log, recovered }) => {
        const stored = new Observer({ crypto: native, genesis }, recovered);
        const { epoch } = stored.document;
        if (epochs.last.epoch < epoch) throw unproven(`it lacks the proof of epoch ${epoch}`);
        if (log.head !== blocks.to) throw unproven(`its log ends at block ${log.head}, not at ${blocks.to}`);
        const stray = files.find(
          (file) => file.to > log.head || !overlaps(log.sealed, file) || overlaps(log.gaps, file),
        );
        if (stray !== undefined) throw unproven(`its log does not use the segment ${fileNameOf(stray)}`);

        const state = await checkState({ ...history, epochs, log, proved }, scratch);
        if (onUnproved && !(await provesChainState(stored, log, genesis, epochs).catch(() => false))) onUnproved();
        return `${describeBlocks(blocks)}${state}`;
      },
      files.filter((file) => !overlaps(proved, file)),
    );
  } catch (error) {
    throw isDamage(error) ? unproven(`its log is damaged (${describeStorageDamage(error)})`) : error;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

type Opened = History & {
  readonly epochs: EpochChain;
  readonly log: LogStore;
  readonly proved: readonly HeightRange[];
};

/** Restores the snapshot beside any running state, and executes the blocks above it. */
async function checkState(history: Opened, scratch: string): Promise<string> {
  const { genesis, log, callMsMax } = history;
  const host = appHostOf({ ...history, dataDir: scratch });
  if (host === null) return readBlocks(history, null).then(() => '');

  const saved = readSaved(join(history.dataDir, STATE_FOLDER));
  const needed = (saved?.height ?? 0) + 1;
  const isStateOmitted = saved === null && contiguousFrom(log) > 1 && history.pruneWithoutSnapshots === true;
  if (isStateOmitted)
    return readBlocks(history, null).then(() => ", but NOT the application's state (`pruneWithoutSnapshots`)");
  if (needed < contiguousFrom(log))
    throw unproven(`the state needs block ${needed}`, 'Give the application snapshots, or `export` and `import`.');

  const options = { chain: factsOf(genesis), callMsMax };
  const certified = await inTrial(host, options, history, async () => {
    const app = await host.start('trial', options);
    return readBlocks(history, app).finally(() => app.close());
  });

  const words = certified === null ? 'not certified' : `certified at height ${certified}`;
  return `, and the application's state (${words})${saved === null ? '' : describeOutcomes(saved)}`;
}

/**
 * Throws unless the snapshot of a new backup restores. Statements certify only a hash, and only the
 * application can tell whether the bytes have that hash.
 */
export async function checkSnapshot(files: OwnFiles, backup: string): Promise<void> {
  const dataDir = join(backup, DATA_DIRECTORY);
  const scratch = join(backup, 'trial');
  const host = appHostOf({ ...files.config, dataDir: scratch });
  if (host === null || !existsSync(join(dataDir, STATE_FOLDER))) return;
  await inTrial(host, startOptionsOf(files), { ...files.config, dataDir }, async () => {});
  rmSync(scratch, { recursive: true, force: true });
}

/** Calls `use` while the slot `trial` has the backup's snapshot, or is empty if the backup has none. */
async function inTrial<Result>(
  host: AppHost,
  options: StartOptions,
  history: Omit<History, 'genesis'>,
  use: () => Promise<Result>,
) {
  const folder = join(history.dataDir, STATE_FOLDER);
  const saved = readSaved(folder);

  try {
    await host.clearDraft('trial');
    if (saved !== null && !(await restoreSaved(host, 'trial', options, folder, saved)))
      throw unproven('its outcomes are not those of its state');
    const result = await use();
    await host.clearDraft('trial');
    return result;
  } catch (error) {
    await host.clearDraft('trial').catch(() => undefined); // the first error says more
    if (error instanceof Complaint) throw error;
    throw unproven(
      printableUpTo(1_000)(reasonOf(error)),
      `Check that the application (${history.appSocket ?? history.app}) runs on this host, and that it restores its own snapshots (\`synod app check\`).`,
    );
  }
}

/**
 * Checks that each block extends the one before, and that every certificate is valid, also below a gap.
 * Returns the last height at which the application has a certified hash.
 */
async function readBlocks({ dataDir, epochs, log, proved }: Opened, app: AppProcess | null): Promise<number | null> {
  const known = [readSaved(join(dataDir, STATE_FOLDER)), readCertified(dataDir)].flatMap((each) =>
    each !== null && isCertified(each, epochs) ? each : [],
  );

  let certified: number | null = null;
  const compareState = (height: number, hashOfBlock: Bytes | undefined) => {
    if (app?.position.height !== height || hashOfBlock === undefined) return;
    const block = toHex(hashOfBlock);
    // A recovery may have replaced the block of a certified state.
    for (const { hash } of known.filter(({ blockHash }) => blockHash === block)) {
      if (hash !== toHex(app.position.hash))
        throw unproven(
          `the state at height ${height} is not the certified one`,
          'Run `synod why` and `synod app check`.',
        );
      certified = height;
    }
  };

  // The snapshot may be of a block that the log lacks.
  const executed = app?.position.height ?? log.head;
  compareState(executed, await blockHashIn(log, executed));

  // A block of a proved file may have a newer copy in the engine.
  const skipped = without(proved, { from: executed + 1, to: log.head }).flatMap((each) => intersect(log.sealed, each));
  for (const range of [...log.gaps, ...skipped].reduce(without, [{ from: log.lowest, to: log.head }]))
    for await (const block of readVerifiedBlocks(log, range, epochs)) {
      const { height } = block.header;
      if (app?.position.height === height - 1) await app.executeCompact(orderedBlock(block, epochs.documents));
      compareState(height, block.hash);
    }
  return certified;
}

async function* readVerifiedBlocks(
  log: LogStore,
  { from, to }: HeightRange,
  epochs: EpochChain,
): AsyncGenerator<Block> {
  let parent = await blockHashIn(log, from - 1);
  for (let height = from; height <= to; ) {
    const query = { from: asHeight(height), to: asHeight(to), bytesMax: READ_BYTES, toCertificate: true };
    const { blocks } = await log.readDecidedRange(query);
    if (blocks.length === 0) throw unproven(`block ${height} is damaged`);
    const digests = await log.readBundleDigests(blocks);

    for (const [i, stored] of blocks.entries()) {
      const block = verifyBlock(stored, parent, epochs);
      // With a false list, a restored node would tell a client that its bundle was never ordered (SEG-4).
      if (!equalBytes(digests[i]!, concat(...block.bundles.map(({ digest }) => digest))))
        throw unproven(`the index of block ${stored.height} is false`, 'Take the backup of another member.');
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
  if (!extendsParent) throw unproven(`block ${height} is damaged`);

  if (certificate !== null && !decides(certificate, block, epochs))
    throw unproven(`no quorum has certified block ${height}`, 'Take the backup of another member.');
  return block;
}

function decides(bytes: Bytes, { header, hash }: Block, epochs: EpochChain): boolean {
  const certificate = decodeCertificate(bytes);
  const signers = epochs.signersOf(header.epoch);
  if (isRefusal(certificate) || signers === undefined || !equalBytes(certificate.hash, hash)) return false;
  return canDecide(certificate, signers) && verifyVotes(certificate, signers) === null;
}

const unproven = (problem: string, remedy = 'Make the backup again.'): Complaint =>
  new Complaint({ code: 'backup-unproven', sentence: `the backup would not restore: ${problem}`, remedy });
