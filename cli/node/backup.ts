// `synod backup`: copies what a replica needs to come back on another disk, and nothing that could make it vote twice.
//
// A plain copy of a replica's directory is dangerous. Its sign-state is outdated with the next
// vote, and a replica that starts from it could contradict its own later votes. So a backup never has the real
// sign-state. It has a new one in quarantine: the restored replica does not vote until its forgotten votes no longer
// matter (REC-7).
//
// A backup has the layout of a node's directory: config, genesis document, party files, keys, the records of the
// tokens, epoch proofs and evidence. With `--with-log` it also has the log and a snapshot of the application. The
// replica may run meanwhile, and no passphrase is needed.
//
// The invariants:
//   - The folder is written completely or not at all, and `--keep n` always leaves the newest n complete backups.
//   - A lost block fails no backup. The backup has all sound blocks, and names the lost ones (lost-blocks.ts).
//   - The snapshot is chosen first, and the log is cut afterwards, so that the log reaches the snapshot. A backup that
//     could not rebuild the application is refused, unless `pruneWithoutSnapshots` is set.
//   - A backup on the node's own volume must leave twice the node's reserve of free space.
//
// Example: the log is pruned to the blocks 900 to 1,200, and the snapshot is at height 1,150. A restored node loads the
// snapshot, executes the blocks from 1,151 on, and fetches newer ones from its peers. Without a snapshot the command
// fails, because blocks 1 to 899 are gone.
//
// backup-log.ts and backup-segments.ts copy the live log, backup-state.ts gets the snapshot, backup-check.ts tests a
// backup with the code that backup-app.ts chooses, backup-rotation.ts deletes old ones, backup-folder.ts and
// backup-files.ts read one, backup-lock.ts keeps two backups apart, and restore.ts restores one.

import { chmodSync, copyFileSync, existsSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Command } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { dataPaths, fileBytesMax, hasApp, type NodeConfig, recoveriesFile } from '../../daemon/config.ts';
import { describeDamage, remedyFor } from '../../daemon/inspect/why/damage.ts';
import { readDiskSpace } from '../../daemon/node/disk.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { driverNameOf } from '../../daemon/process/project-files.ts';
import { EVIDENCE_SUFFIX } from '../../daemon/replica/evidence-store.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { CERTIFIED_FILE, findSigningRecordProblem, isCertified } from '../../hosting/execution/certified.ts';
import type { OwnOffer } from '../../hosting/execution/saved-state.ts';
import { writeSavedState } from '../../hosting/execution/saved-state.ts';
import { createAppHost } from '../../hosting/process/create-host.ts';
import { createQuarantinedSignState } from '../../keys/guard/sign-state-file.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { printable } from '../../protocol/base/printable.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { withGap } from '../../protocol/chain/gaps.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import { isWriteAhead } from '../../storage/damage/engine-files.ts';
import { describeStorageDamage, errorMessageOf, isDamage, StorageError } from '../../storage/errors.ts';
import { fillFolderAtomically, listFolderContent } from '../../storage/files.ts';
import { createMarkerFile } from '../../storage/segments/catalog.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { fileNameOf, parseFileNames } from '../../storage/segments/names.ts';
import { guardConfig } from '../shared/config-guard.ts';
import { dropRootToNodeUser } from '../shared/drop-root.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { parseJsonText, readTextFile } from '../shared/input-files.ts';
import { inspectKeyFile } from '../shared/key-files.ts';
import { nodeArgument, readNodeConfig } from '../shared/network.ts';
import {
  CLIENT_KEY_FILE,
  CONFIG_FILE,
  DATA_DIRECTORY,
  GENESIS_FILE,
  REPLICA_KEY_FILE,
  requireEmptyDirectory,
  SCHEMA_FILE,
  writeConfigSchema,
} from '../shared/network-files.ts';
import { loadNodeFiles, type NodeFiles } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { createFile, PRIVATE } from '../shared/output-files.ts';
import { keepPartyFiles, partyRecordPathOf, readKeptPartyFiles } from '../shared/party-record.ts';
import { findQuorumLossError, loadNodeEpochs } from '../shared/quorum-check.ts';
import { integerParser } from '../shared/values.ts';
import {
  type AppChoice,
  appArgumentOption,
  appOption,
  findTrustedApplication,
  NO_APPLICATION,
  parseAppFlags,
  untestedStateError,
} from './backup-app.ts';
import { checkBackupFolder, checkSnapshot } from './backup-check.ts';
import { copyReadableBytes, HELD_TOKENS_FILE, listBackupEntries } from './backup-files.ts';
import {
  type BackedUpLog,
  chooseBackup,
  describeBlocks,
  describeOutcomes,
  extentOf,
  isAuxiliaryBackup,
  lowestHeightIfHealed,
  openBackup,
  readManifest,
  STATE_FOLDER,
  writeManifest,
} from './backup-folder.ts';
import { withBackupLock } from './backup-lock.ts';
import { pinLog } from './backup-log.ts';
import { deleteOldBackups, listOwnBackups, withNextBackupFolder } from './backup-rotation.ts';
import { copySegments, type PreviousBackup, removeUnusedSegments } from './backup-segments.ts';
import { type SnapshotConsumer, withAppSnapshot } from './backup-state.ts';
import { recordBackup } from './doctor/backup.ts';
import {
  blocksLostError,
  describeLostBlocks,
  isSegmentDamaged,
  listLostBlocks,
  withSalvagedLog,
} from './lost-blocks.ts';
import { describeRestoreNeeds } from './restore-advice.ts';

/** The file's name in a backup. */
const NEXT_KEY_FILE = 'next.key';

const define = () =>
  new Command('backup')
    .summary('back up a node, in a form that cannot double-sign')
    .description(
      "Back up a node's config, keys, tokens and evidence. The blocks and the application's state are included only if " +
        'you give --with-log; "log" means the block store here. The node may be running. Unlike a plain copy, the ' +
        'backup cannot double-sign, because a restored replica begins without a vote (see `synod restore`).',
    )
    .addArgument(nodeArgument())
    .option(
      '--out <dir>',
      'write the backup into this new or empty directory; with --keep, the directory that holds the numbered ' +
        'backups; required unless you only check an existing backup',
    )
    .option(
      '--with-log',
      "also back up the blocks (the log) and the application's state; without them, a restored node must fetch " +
        'both from other nodes',
    )
    .option(
      '--keep <n>',
      "rotate backups: write a new numbered backup below --out, and delete all but this node's newest n; an older " +
        'backup stays if it has a block that the newer ones have lost; old blocks are hard links to the previous backup (an incremental backup); implies --with-log',
      integerParser(1, 10_000),
    )
    .option(
      '--check [backup]',
      'test that a backup would restore; `--check PATH` tests an existing backup and writes none; `--out DIR ' +
        '--check` writes a new backup with its blocks, and tests what the previous backup has not proved',
    )
    .addOption(
      appOption(
        'with --check BACKUP: test the restore with this application, which is a JavaScript module, `evm` or `abci` ' +
          '(default: the application of the node; code that only the backup names is never run)',
      ),
    )
    .addOption(appArgumentOption())
    .option(
      '--app-socket <path>',
      'with --check BACKUP: test the restore with the application that `synod app serve` runs at this socket, for ' +
        'example a new version',
    )
    .addHelpText(
      'after',
      `
A backup has the layout of a node's directory: config, genesis file, party files, the proofs of past reconfigurations,
the keys, the hashes of the tokens, and the stored evidence. Encrypted keys stay encrypted, so no passphrase is needed.
A backup never has the replica's real sign-state, which would be outdated at once.
It has a sign-state in quarantine instead, with which the replica does not vote at first.
The backup contains the replica's key, so protect it like the key. \`synod restore\` restores it.

If damage has taken some blocks, the backup has all others, names the lost ones, and exits with 0.
\`--check BACKUP\` only reads the backup, and exits with 9 if it would restore all but some lost blocks.
It exits with 3 if the backup has an application that neither the node nor an option names.

Examples:
  $ synod backup net/node-3 --out backup/node-3
  $ synod backup net/node-3 --out /var/backups/synod --keep 3 --check
  $ synod backup --check /var/backups/synod`,
    );

type Options = OptionsOf<typeof define>;

export const backupCommand = () => define().action(runBackup);

/**
 * [REC-7] Writes a backup whose sign-states are in quarantine, or only checks an existing backup. [REC-11] Warns if
 * restoring the backup now would leave the network without a quorum.
 */
async function runBackup(node: string | undefined, options: Options): Promise<void> {
  const { out, keep, check } = options;
  const application = parseAppFlags(options);

  if (typeof check === 'string' && (out ?? keep) === undefined) return checkExistingBackup(check, node, application);
  if (out === undefined || typeof check === 'string' || application !== null)
    throw usageError('give --out DIR for a new backup, or only --check BACKUP for one that exists');

  const config = readNodeConfig(node);
  dropRootToNodeUser(config, resolve(out));
  await withBackupLock(config, () => writeBackup(node, out, options));
}

async function writeBackup(node: string | undefined, out: string, options: Options): Promise<void> {
  const { keep, check } = options;
  const withLog = (options.withLog ?? keep ?? check) !== undefined;
  const own = await loadNodeFiles(node);
  const files = { ...own, config: withLastStartedApp(own.config) };
  const { config } = files;
  if (withLog && !hasNodeEverRun(config))
    throw new CommandError({
      code: 'no-log',
      sentence: `${config.logDir} holds no log`,
      remedy: 'Start the node first, or leave out --with-log.',
    });

  if (keep !== undefined) deleteOldBackups(out, keep, files);
  const previous = keep === undefined ? null : findPreviousBackup(out, files, check === true);
  if (keep === undefined) await requireEmptyDirectory(resolve(out));
  let content = hasApp(config) ? "without its log and its application's state" : 'without its log';

  const damage = new DamageRecord(config.dataDir);
  const unsound = findSigningRecordProblem(config.dataDir);
  if (unsound !== undefined) await damage.recordDamage('signed-states', unsound);
  for (const each of damage.all) if (!each.isHealed) printNotice(`${describeDamage(each, config.member)} [damaged]`);

  const writeInto = async (folder: string): Promise<string> => {
    await fillFolderAtomically(resolve(folder), async (draft) => {
      content = (await copyNodeFiles(files, draft, withLog, previous)) ?? content;
      if (check === true) await checkBackupFolder(await openBackup(draft), config, { isNew: true });
      else await checkSnapshot(files, draft);
    }).catch(async (error) => {
      if (isDamage(error)) await recordLogDamage(config, [error]);
      throw error;
    });
    return folder;
  };
  const directory = await (keep === undefined ? writeInto(out) : withNextBackupFolder(out, files, writeInto));
  const spared = keep === undefined ? [] : deleteOldBackups(out, keep, files);

  const lost = readManifest(join(directory, DATA_DIRECTORY))?.log?.lost ?? [];
  if (lost.length > 0) printNotice(`${describeLostBlocks(lost)}: ${remedyFor('log')} [blocks-lost]`);
  for (const path of spared) printNotice(`${path} is kept, because it has blocks that the newer backups lack`);

  await writeLine(
    `${directory}: ${config.member}, ${content}, in quarantine${check === true ? '; it would restore' : ''}`,
  );
  if (check === true) await writeLine(describeRestoreNeeds(await openBackup(directory)));

  try {
    recordBackup(config, withLog);
  } catch {
    printNotice(`the backup is complete, but \`synod doctor\` will not know: ${config.dataDir} is not writable`);
  }

  const problem = await findQuorumLossError(files);
  if (problem !== null) printNotice(`do not restore it now: ${problem.message} [${problem.code}]`);
}

/** [REC-41] Without an application that the person has named, proves the blocks, and then fails. */
async function checkExistingBackup(path: string, node: string | undefined, given: AppChoice | null): Promise<void> {
  const from = chooseBackup(path);
  const backup = await openBackup(from);
  const application = given ?? (await findTrustedApplication(backup, node));
  const { content, lost } = await checkBackupFolder(backup, application ?? NO_APPLICATION);

  const isStateUntested = application === null && !isAuxiliaryBackup(backup.config.dataDir, backup.genesis);
  await writeLine(`${from} ${isStateUntested ? 'has' : 'would restore'} ${content}`);
  if (isStateUntested) throw untestedStateError(backup.config);
  await writeLine(describeRestoreNeeds(backup));
  if (lost.length > 0) throw blocksLostError(lost, 'all other blocks have passed the check');
}

/** Records the damage of the node's log, and names the damaged segments. A running node then checks its log at once. */
async function recordLogDamage({ dataDir, logDir }: NodeConfig, findings: readonly StorageError[]): Promise<void> {
  for (const file of parseFileNames(findings.map(({ fields }) => String(fields.file))))
    await createMarkerFile(segmentFolderOf(logDir), fileNameOf(file, 'damaged')).catch(() => undefined);
  if (findings[0] !== undefined)
    await new DamageRecord(dataDir).recordDamage('log', describeStorageDamage(findings[0]));
}

/** Returns this member's newest numbered backup that lists its segments, or null. */
function findPreviousBackup(out: string, files: NodeFiles, hashesUnproved: boolean): PreviousBackup | null {
  for (const { path, manifest } of listOwnBackups(out, files).reverse()) {
    const { logDir } = dataPaths(join(path, DATA_DIRECTORY));
    if (manifest.segments !== undefined) return { ...manifest.segments, logDir, hashesUnproved };
  }
  return null;
}

/** Returns what the backup holds of the log and the state, in words. Null without a log. */
async function copyNodeFiles(
  files: NodeFiles,
  draft: string,
  withLog: boolean,
  previous: PreviousBackup | null,
): Promise<string | null> {
  const { config, genesis, keys } = files;
  const folder = join(draft, DATA_DIRECTORY);
  const data = dataPaths(folder);
  mkdirSync(folder, { recursive: true, mode: 0o700 });

  const history = withLog ? await copyLogAndAppState(files, folder, previous) : null;

  copyFileSync(config.genesis, join(draft, GENESIS_FILE));
  const recoveries = recoveriesFile(config.genesis);
  if (existsSync(recoveries)) copyFileSync(recoveries, recoveriesFile(join(draft, GENESIS_FILE)));
  await keepPartyFiles(join(draft, GENESIS_FILE), readKeptPartyFiles(config.genesis));
  if (history === null) {
    await copyProofFiles(config, folder);
    // The manifest must not vouch for damaged proofs. If the original is damaged too, the error names that file.
    for (const file of [config.epochsFile, data.epochsFile].filter(existsSync)) loadEpochs(genesis, file);
  }

  for (const { path, signState, owner } of keys) {
    const copy = join(draft, path === config.key ? REPLICA_KEY_FILE : NEXT_KEY_FILE);
    copyKeyFile(path, copy);
    // A backup does not hold the lock of the data folder, so `node repair --new-key` may have run meanwhile.
    if (inspectKeyFile(copy).publicKey !== toHex(owner.publicKey))
      throw new CommandError({
        code: 'backup-conflict',
        sentence: `no backup, because ${path} was replaced meanwhile`,
        remedy: 'Run this command again.',
      });
    await createQuarantinedSignState(
      signState === config.signState ? data.signState : `${copy}.sign-state`,
      owner,
      asEpoch(0),
    );
  }

  // Copy a founder's client key too, because it may hold a grant.
  const clientKey = join(dirname(config.file), CLIENT_KEY_FILE);
  if (existsSync(clientKey)) copyKeyFile(clientKey, join(draft, CLIENT_KEY_FILE));

  writeConfigSchema(draft);
  const file = join(draft, CONFIG_FILE);
  await guardConfig(file, buildBackupConfig(config), { epochs: [genesis.initial], before: config }).write(file);
  await copyEvidence(config, data.evidenceDir);
  await copyTokens(config, draft);

  const { own } = listBackupEntries(folder, { withKeys: true });
  const manifest = {
    chainId: toHex(genesis.chainId),
    member: config.member,
    log: history?.log ?? null,
    segments: history?.segments,
    files: own.filter((path) => !path.endsWith('.segment')),
  };
  // Each entry of the backup and of its folder `data` has one hash. The revocations are only names.
  const roots = new Set(own.map((path) => (path.startsWith('../') ? path : path.split('/')[0]!)));
  roots.delete('tokens');
  // The party files have signatures instead, and their damage must not stop a restore.
  roots.delete(partyRecordPathOf(`../${GENESIS_FILE}`));
  await writeManifest(folder, manifest, [...roots]);
  return history && `with its log (${describeBlocks(history.log)})${history.state}`;
}

function copyKeyFile(source: string, target: string): void {
  copyFileSync(source, target);
  chmodSync(target, PRIVATE);
}

/**
 * Copies the epoch proofs and the record of certified states. Without the proofs, a member of a later epoch would not
 * know that it is a member.
 */
async function copyProofFiles({ dataDir }: NodeConfig, to: string, names = ['epochs', CERTIFIED_FILE]): Promise<void> {
  for (const name of names)
    if (existsSync(join(dataDir, name))) await copyReadableBytes(join(dataDir, name), join(to, name));
}

/** Copies the state, and the log of the moment after it. Refuses if the two cannot rebuild the ledger. */
async function copyLogAndAppState(files: NodeFiles, folder: string, previous: PreviousBackup | null) {
  const { config, genesis } = files;
  const { logDir, epochsFile } = dataPaths(folder);
  const copySnapshotAndLog = async (...[offer, chunks, readBatch]: Parameters<SnapshotConsumer<unknown>>) => {
    await copyProofFiles(config, folder);
    const pinned = await pinLog(config.logDir);
    let unreadable: readonly string[];
    try {
      const requireRoomBesideLog = (bytes: number) => requireFreeSpace(config, folder, pinned.bytes + bytes);
      await requireRoomBesideLog(0);
      if (typeof offer !== 'string' && chunks !== undefined)
        offer = await writeSavedState(join(folder, STATE_FOLDER), offer, chunks, readBatch, requireRoomBesideLog).catch(
          (error) => {
            throw 'syscall' in error || error instanceof CommandError
              ? error
              : missingStateError(
                  printable(errorMessageOf(error)),
                  'Run the command again, when the node has healed any damage that `synod why` names.',
                );
          },
        );

      unreadable = await pinned.copyTo(logDir);
    } finally {
      pinned.close();
    }

    const requireRoom = (bytes: number) => requireFreeSpace(config, folder, bytes);
    const names = pinned.segmentNames;
    const segments = await copySegments({ nodeLogDir: config.logDir, logDir, names, previous, requireRoom });
    return { offer, segments, unreadable, sealedBefore: pinned.sealedBefore };
  };

  // An auxiliary runs no application (CHP-10).
  const isAuxiliary = isAuxiliaryIn(loadNodeEpochs(files).last, config.member);
  const host = isAuxiliary ? null : createAppHost(config);
  const { offer, segments, unreadable, sealedBefore } = await (host === null
    ? copySnapshotAndLog('empty')
    : withAppSnapshot(files, host, copySnapshotAndLog));

  const epochs = loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);
  const copy = { genesis, epochs, logDir, segments: segments.copied, unreadable };
  const { log, sealed, findings } = await withSalvagedLog(copy, async ({ log, recovered, lost, findings }) => {
    // [DMG-11] The copy would lose the segments above its head.
    if (log.head < sealedBefore && (await log.findSegmentsAboveHead()) > 0)
      throw new StorageError('storage-damaged', { kind: 'engine', why: 'it lacks its state until the repair ends' });

    const isEpochUnproved = epochs.last.epoch < epochOfLog(native.sha256, genesis, recovered).epoch;
    if (isEpochUnproved) await copyProofFiles(config, folder, ['epochs']);

    const last = await log.readDecided(log.head);
    const time = (last && decodeHeader(last.bytes.header)?.time) ?? null;
    const extent = extentOf(log, listLostBlocks(log, config.logDir).reduce(withGap, lost));
    return { log: { ...extent, time }, sealed: log.sealed, findings };
  });
  await recordLogDamage(config, findings);
  // No record tells how many blocks the end of the log had.
  if (unreadable.some(isWriteAhead))
    printNotice(`the disk cannot read all of the last writes, so blocks above ${log.to} may be lost [blocks-lost]`);

  const segmentFiles = removeUnusedSegments(logDir, segments.files, sealed).map((file) =>
    isSegmentDamaged(file, findings) ? { ...file, isProved: false, isDamaged: true } : file,
  );

  if (host === null && !isAuxiliary && listFolderContent(join(config.dataDir, 'app')).length > 0)
    printNotice(
      `the application's state is left out: ${config.file} names no application, and the last start had none`,
    );
  return {
    log,
    segments: { files: segmentFiles, recheckFrom: segments.recheckFrom },
    state: host === null ? '' : describeStateOrThrow(offer, log, files),
  };
}

const missingStateReasons = {
  'no-snapshots': [
    'it has neither snapshots nor an export',
    'Give it `export` and `import`, or set `pruneWithoutSnapshots`.',
  ],
  diverged: ['its state differs from those of the others', 'Do what `synod why` says, or back up another node.'],
  empty: ['it has executed no block', 'Wait until `synod why` names no trouble of the application.'],
  unavailable: ['it does not answer', 'Do what `synod why` says, and run this command again.'],
} as const;

/**
 * Returns the words for the state in the backup. Throws if the backup could not rebuild the application, unless only
 * lost blocks are in the way, and no later backup could do better.
 */
function describeStateOrThrow(offer: OwnOffer | 'unavailable', log: BackedUpLog, files: NodeFiles): string {
  const first = lowestHeightIfHealed(log);
  if (typeof offer !== 'string') {
    if (offer.height + 1 < first)
      throw missingStateError('the log has dropped the blocks above it', 'Run the command again.');
    const isProven = isCertified(offer, loadNodeEpochs(files));
    return ` and the application's ${isProven ? 'certified' : 'uncertified'} state at height ${offer.height}${describeOutcomes(offer)}`;
  }

  const [problem, remedy] = missingStateReasons[offer];
  if (log.from <= 1) return `, from which the application builds its state again (${problem})`;
  if (offer === 'no-snapshots' && first <= 1)
    return `, from which the application builds its state only below the lost blocks (${problem})`;
  if (offer === 'no-snapshots' && files.config.pruneWithoutSnapshots === true)
    return ", but WITHOUT the application's state (`pruneWithoutSnapshots`)";
  throw missingStateError(`the log is whole only from block ${log.from} on, and ${problem}`, remedy);
}

const missingStateError = (problem: string, remedy: string): CommandError =>
  new CommandError({
    code: 'backup-without-state',
    sentence: `no backup, because it could not restore the application: ${problem}`,
    remedy,
  });

/**
 * Throws if the backup is on the node's own volume, and `bytes` more would leave less than twice the node's reserve.
 */
export async function requireFreeSpace(config: NodeConfig, folder: string, bytes: number): Promise<void> {
  const { free, reserve } = await readDiskSpace(config);
  if (statSync(folder).dev === statSync(config.dataDir).dev && free - bytes < 2 * reserve)
    throw new CommandError({
      code: 'backup-no-room',
      sentence: `the backup takes at least ${Math.ceil(bytes / 2 ** 20)} MiB more, which would leave the node's volume nearly full`,
      remedy: 'Give an --out on another volume, or a lower --keep.',
    });
}

/** Returns the original config, with the paths of copied files changed to the copies. */
function buildBackupConfig({ file, passphraseFile, nextKey, app, appOptions, appSocket }: NodeConfig): object {
  const document = parseJsonText(readTextFile(file, fileBytesMax), file) as object; // the config's schema has checked it
  const $schema = `./${SCHEMA_FILE}`;
  const next = { nextKey: nextKey === null ? undefined : NEXT_KEY_FILE };
  const application = { app: driverNameOf(app) ?? app, appOptions, appSocket };
  const own = { genesis: GENESIS_FILE, key: REPLICA_KEY_FILE, ...next, dataDir: DATA_DIRECTORY, ...application };
  const moved = passphraseFile === null ? own : { ...own, passphraseFile };
  return { ...document, $schema, ...moved };
}

/** [AUTH-15] Copies the revocations, and the tokens' records. The mark keeps a restored node unready until an import. */
async function copyTokens({ dataDir }: NodeConfig, draft: string): Promise<void> {
  const own = new TokenStore(dataDir);
  const saved = new TokenStore(join(draft, DATA_DIRECTORY));
  const set = own.exportForBackup();
  await saved.addRevoked(set.revoked);

  const hasRecords = Object.keys(set.tokens).length > 0;
  if (hasRecords) createFile(join(draft, HELD_TOKENS_FILE), `${JSON.stringify(set)}\n`, PRIVATE);
  if (hasRecords || own.areLost || own.listNames().length > 0) await saved.markLost();
}

/** Copies the complete evidence files. Each piece has its own file, so the replica may write more meanwhile. */
async function copyEvidence({ evidenceDir }: NodeConfig, to: string): Promise<void> {
  if (!existsSync(evidenceDir)) return;

  mkdirSync(to, { mode: 0o700 });
  for (const name of readdirSync(evidenceDir).filter((each) => each.endsWith(EVIDENCE_SUFFIX))) {
    try {
      // The file's time records when the piece was stored.
      await copyReadableBytes(join(evidenceDir, name), join(to, name));
    } catch (error) {
      // The replica deletes an old new-view when it has enough newer ones.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
}
