// `synod backup`: copies what a replica needs to come back on another disk, and nothing that could make it vote twice.
//
// A plain copy of a replica's directory is dangerous. Its sign-state is outdated with the next
// vote, and a replica that starts from it could contradict its own later votes. So a backup never has the real
// sign-state. It has a new one in quarantine: the restored replica does not vote until its forgotten votes no longer
// matter (REC-7).
//
// A backup has the layout of a node's directory: config, genesis document, party files, keys, the records of the
// tokens, epoch proofs, evidence, the log and a snapshot of the application. The replica may run meanwhile, and no
// passphrase is needed. `--without-log` leaves the last two out, and such a backup never counts as the node's backup.
//
// The invariants:
//   - The folder is written completely or not at all, and `--keep n` always leaves the newest n complete backups.
//   - With `--keep` 2 or more, the newest two backups share no file, so one damaged sector spoils only one of them.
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

import { existsSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { dataPaths, fileBytesMax, hasApp, type NodeConfig, recoveriesFile } from '../../daemon/config.ts';
import { describeDamage, remedyFor } from '../../daemon/inspect/why/damage.ts';
import { readBackupNote } from '../../daemon/node/backup-note.ts';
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
import { type Gap, withGap } from '../../protocol/chain/gaps.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import { isWriteAhead } from '../../storage/damage/engine-files.ts';
import { describeStorageDamage, errorMessageOf, isDamage, StorageError } from '../../storage/errors.ts';
import { fillFolderAtomically, listFolderContent } from '../../storage/files.ts';
import { createMarkerFile } from '../../storage/segments/catalog.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { fileNameOf, intersect, overlaps, parseFileNames } from '../../storage/segments/names.ts';
import { segmentDamageError } from '../../storage/segments/segment-file.ts';
import { guardConfig } from '../shared/config-guard.ts';
import { dropRootToNodeUser } from '../shared/drop-root.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { parseJsonText, readBoundedFile, readTextFile } from '../shared/input-files.ts';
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
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { createFile, PRIVATE } from '../shared/output-files.ts';
import { keepPartyFiles, partyRecordPathOf, readKeptPartyFiles } from '../shared/party-record.ts';
import { findQuorumLossError, loadNodeEpochs } from '../shared/quorum-check.ts';
import { integerParser, parseDuration } from '../shared/values.ts';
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
  hasListedHash,
  isAuxiliaryBackup,
  lowestHeightIfHealed,
  openBackup,
  readManifest,
  STATE_FOLDER,
  writeManifest,
} from './backup-folder.ts';
import { withBackupLock } from './backup-lock.ts';
import { pinLog } from './backup-log.ts';
import {
  deleteOldBackups,
  findEarlierBackups,
  listOwnBackups,
  type OwnBackup,
  withNextBackupFolder,
} from './backup-rotation.ts';
import {
  addMissingSegments,
  copySegments,
  type EarlierBackups,
  removeUnusedSegments,
  type SegmentCopyOptions,
} from './backup-segments.ts';
import { type SnapshotConsumer, withAppSnapshot } from './backup-state.ts';
import { recordBackup } from './doctor/backup.ts';
import { assertKeyFileSound } from './key-check.ts';
import {
  blocksLostError,
  describeHeights,
  describeLostBlocks,
  isSegmentDamaged,
  listLostBlocks,
  type SalvagedLog,
  withSalvagedLog,
} from './lost-blocks.ts';
import { describeRestoreNeeds } from './restore-advice.ts';

/** The file's name in a backup. */
const NEXT_KEY_FILE = 'next.key';

const define = () =>
  new Command('backup')
    .summary('back up a node, in a form that cannot double-sign')
    .description(
      "On success, you have a backup from which `synod restore` brings back this node's keys, tokens, evidence, " +
        "blocks and application's state. The node may be running. Unlike a plain copy, the backup cannot " +
        'double-sign, because a restored replica begins without a vote.',
    )
    .addArgument(nodeArgument())
    .option(
      '--out <dir>',
      'write the backup into this new or empty directory; with --keep, the directory that holds the numbered ' +
        'backups; required unless you only check an existing backup',
    )
    .addOption(
      new Option(
        '--without-log',
        "leave out the blocks (the log) and the application's state, which a restored node must then fetch from " +
          "other nodes; such a backup never counts as the node's backup",
      ).conflicts(['withLog', 'keep', 'check', 'ifOlderThan']),
    )
    .addOption(new Option('--with-log', 'the default').hideHelp())
    .option(
      '--keep <n>',
      "rotate backups: write a new numbered backup below --out, and delete all but this node's newest n; an older " +
        'backup stays if it has a block that the newer ones have lost; old blocks are hard links to the backup ' +
        'before last, so with 2 or more, one damaged sector never spoils all backups',
      integerParser(1, 10_000),
    )
    .option(
      '--if-older-than <duration>',
      "do nothing, and print nothing, if this node's last backup is younger than this, such as 12h",
      parseDuration,
    )
    .option(
      '--check [backup]',
      'test that a backup would restore; `--check PATH` reads all of an existing backup and writes none; `--out DIR ' +
        '--check` tests the new backup, and names the linked blocks that it has not read again',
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
  const { out, keep, check, ifOlderThan } = options;
  const application = parseAppFlags(options);

  const isCheckOnly = typeof check === 'string' && (out ?? keep ?? ifOlderThan) === undefined;
  if (isCheckOnly) return checkExistingBackup(check, node, application);
  if (out === undefined || typeof check === 'string' || application !== null)
    throw usageError('give --out DIR for a new backup, or only --check BACKUP for one that exists');

  const config = readNodeConfig(node);
  dropRootToNodeUser(config, resolve(out));
  await withBackupLock(config, async () => {
    if (ifOlderThan === undefined || !hasBackupYoungerThan(config, ifOlderThan)) await writeBackup(node, out, options);
  });
}

/** A backup with a date in the future has an unknown age. */
function hasBackupYoungerThan(config: NodeConfig, ageMsMax: number): boolean {
  const note = readBackupNote(config);
  return note !== null && note.at <= Date.now() && Date.now() - note.at < ageMsMax;
}

/** How a backup gets its log. */
interface LogPlan {
  readonly earlier: EarlierBackups;
  readonly isChecked: boolean;
}

/** What a new backup holds of the log and the state. */
interface BackupContent {
  readonly words: string;
  /** The blocks in linked files that this command has not read. */
  readonly unread: readonly Gap[];
}

async function writeBackup(node: string | undefined, out: string, options: Options): Promise<void> {
  const { keep } = options;
  const withLog = options.withoutLog !== true;
  const isChecked = options.check === true;
  const own = await loadNodeFiles(node);
  const files = { ...own, config: withLastStartedApp(own.config) };
  const { config } = files;
  if (withLog && !hasNodeEverRun(config))
    throw new CommandError({
      code: 'no-log',
      sentence: `${config.logDir} holds no log`,
      remedy: 'Start the node first. To save only its keys and settings, give --out DIR --without-log.',
    });

  await assertKeyFilesSound(files, keep === undefined ? [] : listOwnBackups(out, files));
  if (keep === undefined) await requireEmptyDirectory(resolve(out));
  else deleteOldBackups(out, keep, files);

  const damage = new DamageRecord(config.dataDir);
  const unsound = findSigningRecordProblem(config.dataDir);
  if (unsound !== undefined) await damage.recordDamage('signed-states', unsound);
  for (const each of damage.all) if (!each.isHealed) printNotice(`${describeDamage(each, config.member)} [damaged]`);

  let content: BackupContent = {
    words: hasApp(config) ? "without its log and its application's state" : 'without its log',
    unread: [],
  };
  const writeInto = async (folder: string): Promise<string> => {
    // Look only now, because the claim of the folder may have completed a killed backup.
    const earlier = keep === undefined ? { all: [] } : findEarlierBackups(out, keep, files);
    await fillFolderAtomically(resolve(folder), async (draft) => {
      content = (await copyNodeFiles(files, draft, withLog ? { earlier, isChecked } : null)) ?? content;
      if (isChecked) await checkBackupFolder(await openBackup(draft), config, { isNew: true });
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

  const verdict = isChecked ? describeCheck(directory, content.unread) : '';
  await writeLine(`${directory}: ${config.member}, ${content.words}, in quarantine${verdict}`);
  if (isChecked) await writeLine(describeRestoreNeeds(await openBackup(directory)));

  try {
    if (withLog) recordBackup(config);
  } catch {
    printNotice(`the backup is complete, but \`synod doctor\` will not know: ${config.dataDir} is not writable`);
  }

  const problem = await findQuorumLossError(files);
  if (problem !== null) printNotice(`do not restore it now: ${problem.message} [${problem.code}]`);
}

/** [DMG-18] Returns the words for a new backup that has passed its check. They vouch only for what was read. */
function describeCheck(directory: string, unread: readonly Gap[]): string {
  if (unread.length === 0) return '; it would restore';
  const command = commandLine`synod backup --check ${directory}`;
  return `; what was read would restore; not read: blocks ${describeHeights(unread)}, which an earlier check has proved (\`${command}\` reads all)`;
}

/** [DMG-19] A running node never reads its key file again, so a damaged one would replace every sound copy. */
async function assertKeyFilesSound({ config, keys }: NodeFiles, backups: readonly OwnBackup[]): Promise<void> {
  const copies: string[] = [];
  for (const { path, manifest } of backups)
    for (const name of [REPLICA_KEY_FILE, NEXT_KEY_FILE, CLIENT_KEY_FILE])
      if (await hasListedHash(join(path, DATA_DIRECTORY), manifest, `../${name}`)) copies.push(join(path, name));

  const clientKeys = [join(dirname(config.file), CLIENT_KEY_FILE)].filter(existsSync);
  for (const path of [...keys.map((key) => key.path), ...clientKeys]) await assertKeyFileSound(path, copies);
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

/** Without a plan, leaves the log out, and returns null. */
async function copyNodeFiles(files: NodeFiles, draft: string, plan: LogPlan | null): Promise<BackupContent | null> {
  const { config, genesis, keys } = files;
  const folder = join(draft, DATA_DIRECTORY);
  const data = dataPaths(folder);
  mkdirSync(folder, { recursive: true, mode: 0o700 });

  const history = plan && (await copyLogAndAppState(files, folder, plan));

  copySmallFile(config.genesis, join(draft, GENESIS_FILE));
  const recoveries = recoveriesFile(config.genesis);
  if (existsSync(recoveries)) copySmallFile(recoveries, recoveriesFile(join(draft, GENESIS_FILE)));
  await keepPartyFiles(join(draft, GENESIS_FILE), readKeptPartyFiles(config.genesis));
  if (history === null) {
    await copyProofFiles(config, folder);
    // The manifest must not vouch for damaged proofs. If the original is damaged too, the error names that file.
    for (const file of [config.epochsFile, data.epochsFile].filter(existsSync)) loadEpochs(genesis, file);
  }

  for (const { path, signState, owner } of keys) {
    const copy = join(draft, path === config.key ? REPLICA_KEY_FILE : NEXT_KEY_FILE);
    copySmallFile(path, copy, PRIVATE);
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
  if (existsSync(clientKey)) copySmallFile(clientKey, join(draft, CLIENT_KEY_FILE), PRIVATE);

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
  return history && { words: `with its log (${describeBlocks(history.log)})${history.state}`, unread: history.unread };
}

/** Writes the bytes anew, because the system's own copy may share its sectors with the source. */
function copySmallFile(source: string, target: string, mode?: number): void {
  createFile(target, readBoundedFile(source, fileBytesMax), mode);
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
async function copyLogAndAppState(files: NodeFiles, folder: string, { earlier, isChecked }: LogPlan) {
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

    const snapshotHeight = typeof offer === 'string' ? 0 : offer.height;
    const executedFrom = host === null ? Number.POSITIVE_INFINITY : snapshotHeight;
    const options: SegmentCopyOptions = {
      nodeLogDir: config.logDir,
      logDir,
      names: pinned.segmentNames,
      earlier,
      check: isChecked ? { executedFrom } : undefined,
      requireRoom: (bytes) => requireFreeSpace(config, folder, bytes),
    };
    return { offer, options, segments: await copySegments(options), unreadable, sealedBefore: pinned.sealedBefore };
  };

  // An auxiliary runs no application (CHP-10).
  const isAuxiliary = isAuxiliaryIn(loadNodeEpochs(files).last, config.member);
  const host = isAuxiliary ? null : createAppHost(config);
  const { offer, options, segments, unreadable, sealedBefore } = await (host === null
    ? copySnapshotAndLog('empty')
    : withAppSnapshot(files, host, copySnapshotAndLog));

  const epochs = loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);
  const copy = { genesis, epochs, logDir, segments: segments.unchecked, unreadable };
  const surveyLog = async ({ log, recovered, lost, findings, isRebuilt }: SalvagedLog) => {
    // [DMG-11] The copy would lose the segments above its head.
    if (log.head < sealedBefore && (await log.findSegmentsAboveHead()) > 0)
      throw new StorageError('storage-damaged', { kind: 'engine', why: 'it lacks its state until the repair ends' });

    const isEpochUnproved = epochs.last.epoch < epochOfLog(native.sha256, genesis, recovered).epoch;
    if (isEpochUnproved) await copyProofFiles(config, folder, ['epochs']);

    const last = await log.readDecided(log.head);
    const time = (last && decodeHeader(last.bytes.header)?.time) ?? null;
    const extent = extentOf(log, listLostBlocks(log, config.logDir).reduce(withGap, lost));
    return { log: { ...extent, time }, sealed: log.sealed, lost, findings, isRebuilt };
  };
  const ofNode = await withSalvagedLog(copy, surveyLog);
  const replaced = segments.damagedAtNode.map((file) => segmentDamageError(file, 'it differs from its backup', file));
  await recordLogDamage(config, [...ofNode.findings, ...replaced]);

  // [DMG-18] Only the engine can tell a file that is gone from one that was pruned.
  const missing = ofNode.isRebuilt ? [] : ofNode.lost.flatMap((gap) => intersect(ofNode.sealed, gap));
  const added = await addMissingSegments(options, segments.files, missing);
  const { log, sealed, findings } = added.length === 0 ? ofNode : await withSalvagedLog(copy, surveyLog);
  const rescued = [...segments.damagedAtNode, ...added].reduce<readonly Gap[]>(withGap, []);
  if (rescued.length > 0)
    printNotice(
      `blocks ${describeHeights(rescued)} come from an earlier backup, because the node's files are damaged or gone [damaged]`,
    );

  // No record tells how many blocks the end of the log had.
  if (unreadable.some(isWriteAhead))
    printNotice(`the disk cannot read all of the last writes, so blocks above ${log.to} may be lost [blocks-lost]`);

  const allFiles = [...segments.files, ...added].sort((a, b) => a.from - b.from);
  const segmentFiles = removeUnusedSegments(logDir, allFiles, sealed).map((file) =>
    isSegmentDamaged(file, findings) ? { ...file, isProved: false, isDamaged: true } : file,
  );

  if (host === null && !isAuxiliary && listFolderContent(join(config.dataDir, 'app')).length > 0)
    printNotice(
      `the application's state is left out: ${config.file} names no application, and the last start had none`,
    );
  return {
    log,
    segments: { files: segmentFiles, recheckFrom: segments.recheckFrom },
    unread: segments.unread.filter((file) => overlaps(sealed, file)).reduce<readonly Gap[]>(withGap, []),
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
