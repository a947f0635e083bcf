// `synod restore`: turns a backup (backup.ts) into a node's directory that can be started.
//
// The danger of a restore is a key that votes twice. So the command accepts only a directory that `synod backup` wrote,
// whose sign-states are in quarantine. The restored replica follows the chain, and votes only
// when its forgotten votes no longer matter. The steps:
//   1. Validate the backup and the hashes of its files (backup-folder.ts). It must bring no code (backup-app.ts).
//   2. With `--history`, take the log and the state from another member's backup if they reach further. That log is
//      verified first, and that state must be signed by a quorum.
//   3. Check that the node itself no longer answers (original-node.ts), and that a quorum of the other members can
//      vote during the quarantine (shared/quorum-check.ts).
//   4. Write the new directory completely or not at all. The backup is only read, so it may be on a read-only
//      medium. If files of its log have changed, the copy of the log is checked (lost-blocks.ts).
//   5. Print which blocks may be lost, and what the operator must do before the start.
//
// With `--new-key` the replica gets a key that has signed nothing, so it needs no quorum. The network must then learn
// that key, by `synod change member rotate` or by a recovery.
//
// A backup cannot know whether the operator has closed the node since. So on a permissioned chain the restored node
// requires tokens, unless `--leave-open` is given.
//
// A silent process may start again, so the command cannot tell that it has ended for good.
//
// Example: node-2 and node-3 of four members have both lost their disks. Step 3 refuses each of them, because only two
// members vote and a quorum is three. Their operators restore with `--new-key`, and continue with `synod recover`.

import { existsSync, mkdirSync, statSync } from 'node:fs';
import { isIP } from 'node:net';
import { dirname, join, relative, resolve } from 'node:path';
import { Command } from 'commander';
import { withAcceptedRecoveries } from '../../client/genesis.ts';
import { toHex } from '../../crypto/bytes.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { accessModeOf, listOpenFields } from '../../daemon/access/openness.ts';
import { httpListenersOf, roles } from '../../daemon/access/roles.ts';
import { TokenStore, tokenSetSchema } from '../../daemon/access/tokens.ts';
import { dataPaths, hasApp, type NodeConfig, type NodeConfigDocument, recoveriesFile } from '../../daemon/config.ts';
import { driverNameOf } from '../../daemon/process/project-files.ts';
import { HighWaterMarks, isCertified, readCertifiedState } from '../../hosting/execution/certified.ts';
import { pendingSnapshotFolder, readSavedState } from '../../hosting/execution/saved-state.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { readPassphrase } from '../../keys/passphrase.ts';
import type { Gap } from '../../protocol/chain/gaps.ts';
import { describeStorageDamage, errorMessageOf, isDamage } from '../../storage/errors.ts';
import { fillFolderAtomically } from '../../storage/files.ts';
import { createMarkerFile } from '../../storage/segments/catalog.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { fileNameOf } from '../../storage/segments/names.ts';
import { isOwnAddress } from '../shared/addresses.ts';
import { allowHttpConfigOption, leaveOpenOption, readConfigDocument } from '../shared/config-edits.ts';
import { guardConfig } from '../shared/config-guard.ts';
import { CommandError } from '../shared/errors.ts';
import { readBoundedFile, tryReadJsonFile } from '../shared/input-files.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { readNodeConfig } from '../shared/network.ts';
import { CONFIG_FILE, createSignState, DATA_DIRECTORY, requireEmptyDirectory } from '../shared/network-files.ts';
import { loadNodeFiles, type NodeFiles } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';
import { requirePassphrase } from '../shared/passphrase.ts';
import { findQuorumLossError, loadNodeEpochs } from '../shared/quorum-check.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { parseHash } from '../shared/values.ts';
import { describeOpenFields, requireTokens } from './anonymous-access.ts';
import {
  appArgumentOption,
  appOption,
  assertNoCodeFromBackup,
  describeAppFromBackup,
  parseAppFlags,
} from './backup-app.ts';
import { checkBackupData } from './backup-check.ts';
import { copyOwnFolder, copyReadableBytes, HELD_TOKENS_FILE, listBackupEntries } from './backup-files.ts';
import {
  chooseBackup,
  describeBlocks,
  describeOutcomes,
  findBackupData,
  isAuxiliaryBackup,
  isInsideDirectory,
  isNumberedBackup,
  type LogChanges,
  listLostBlocksOfBackup,
  listNumberedBackups,
  MANIFEST_FILE,
  NO_CHANGES,
  openBackup,
  openBackupData,
  readManifest,
  STATE_FOLDER,
  verifyBackupFiles,
} from './backup-folder.ts';
import { segmentPath } from './backup-segments.ts';
import { blocksLostError, withSalvagedLog } from './lost-blocks.ts';
import { describeStepsToStart } from './new-key.ts';
import { assertOriginalSilent } from './original-node.ts';
import { describeRecoveryNeeds, isMember, needsNewKey } from './restore-advice.ts';
import { publicKeysOf, replaceSignedStatesIfLost } from './signed-states.ts';

/** Stored beside the key that it replaces. */
const NEW_KEY_FILE = 'new.key';
/** Far more than the records of all tokens and revocations take. */
const HELD_TOKENS_BYTES_MAX = 64 << 20;

const define = () =>
  new Command('restore')
    .summary('restore a node from a backup')
    .description(
      'On success, the new directory holds the node with every block of its backup, and the original does not answer. ' +
        "Make sure that the old process never runs again. A plain copy of a node's directory is refused, because " +
        'it could double-sign. The ' +
        'restored replica has forgotten its votes, so it starts in quarantine. In quarantine it follows the chain ' +
        'but does not vote, until the others have decided past every height at which it could have voted (at most ' +
        '33 blocks by default) and have changed the leader. That happens by itself, and `synod why` shows the ' +
        'progress. Wait for the end of the quarantine before you restore another member. Only pbft has a ' +
        'quarantine; with the other protocols, use --new-key.',
    )
    .argument('<backup>', 'the directory that `synod backup` wrote; if it holds numbered backups, the newest is used')
    .requiredOption('--to <dir>', "create the node's directory here; it must be new or empty")
    .option(
      '--passphrase-file <file>',
      "write this path into the restored config, as the file with the key's passphrase (default: the old path, if " +
        'that file exists)',
    )
    .option(
      '--new-key',
      'give the replica a newly generated key, which needs no quarantine; the network must then accept that key, ' +
        'through `synod change member rotate` or, if it has no quorum left, `synod recover`',
    )
    .option(
      '--history <data>',
      "take the blocks and the application's state from another member's backup, if that has more blocks; give " +
        "that backup's directory, or only its folder `data`, which holds no secret key",
    )
    .option(
      '--recovery <hash>',
      'the published hash of a disaster recovery that the network has had since the backup; the restored node ' +
        'accepts that recovery; repeat for several',
      parseRecoveryHash,
    )
    .addOption(
      appOption(
        'write this application into the restored config: a JavaScript module, `evm` or `abci` (default: the one ' +
          "that the backup names, unless that is a file of the backup or a driver's command line)",
      ),
    )
    .addOption(appArgumentOption())
    .option('--app-socket <path>', 'write this socket of `synod app serve` into the restored config')
    .addOption(leaveOpenOption())
    .addOption(allowHttpConfigOption())
    .option(
      '--force',
      'skip the safety checks: restore even if the original node still answers, if a file of the backup has ' +
        'changed, if no quorum has signed the state of --history, or if the other members do not show a voting ' +
        'quorum; without such a quorum the quarantine can never end',
    )
    .addHelpText(
      'after',
      `
First stop the old process permanently, on whatever host it runs. Two processes with one key can double-sign.
Then restore, and start the node. The quarantine ends by itself, and \`synod why\` says what it waits for.
While this replica does not vote, a quorum of the other members must vote, so the command asks them first. Restore
one member, wait until its quarantine has ended, and only then restore the next one.
If you have only a plain copy of a node's directory, put the copy in place without the file data/sign-state, and run
\`synod node repair CONFIG\`.
With every protocol except pbft, give --new-key: a replica that has lost its sign-state never votes with that key again.
The backup is only read, so it may be on a read-only medium. Files that synod never writes are reported, and left out.
If the backup has lost blocks, the command restores all others, and exits with 9.
The backup's tokens stay unconfirmed until \`synod node token import\`.
On a permissioned chain, a node that served callers without a token does so again only with --leave-open.

Examples:
  $ synod restore backup/node-3 --to net/node-3
  $ synod start net/node-3`,
    );

type Options = OptionsOf<typeof define>;

export const restoreCommand = () =>
  define().action((backup, options) =>
    restoreNode(backup, options).catch((error) => {
      throw error?.code === 'recovery-unknown' ? unknownRecoveryError() : error;
    }),
  );

function parseRecoveryHash(text: string, before: readonly string[] = []): readonly string[] {
  return [...before, toHex(parseHash(text))];
}

/** The usual remedy, `synod recover accept`, would write into the backup. */
const unknownRecoveryError = (): CommandError =>
  new CommandError({
    refused: 'recovery-unknown',
    sentence: 'the network has had a recovery that this backup does not know',
    remedy: 'Run this command again, with `--recovery HASH` for each hash that the operators have published.',
  });

/** The folder `data` that gives the restored node its log, its state and its epochs. */
interface HistorySource {
  readonly dataDir: string;
  readonly changes: LogChanges;
}

/**
 * [REC-7] [REC-11] Validates the backup, checks that the other members keep a quorum, and writes the node's directory.
 */
async function restoreNode(backup: string, options: Options): Promise<void> {
  const { to, passphraseFile: given, newKey, history, recovery, force, leaveOpen, allowHttp } = options;
  const application = parseAppFlags(options);
  const directory = resolve(to);
  await requireEmptyDirectory(directory);

  const from = chooseBackup(backup);
  const opened = await openBackup(from, readNodeConfig);
  const own = { ...opened, genesis: withAcceptedRecoveries(opened.genesis, recovery) };
  const throwUnlessForced = (problem: Error) => {
    if (force !== true) throw problem;
    printNotice(`taken as it is: ${problem.message}`);
  };
  const changes = await verifyBackupFiles(own.config.dataDir, { withKeys: true }).catch(throwUnlessForced);

  const newer = history === undefined ? null : await openNewerHistory(own, history, throwUnlessForced);
  const source = newer ?? { dataDir: own.config.dataDir, changes: changes ?? NO_CHANGES };
  const data = source.dataDir;
  const files = { ...own, config: { ...own.config, ...application, epochsFile: dataPaths(data).epochsFile } };
  const { config, genesis, keys } = files;
  if (application === null)
    assertNoCodeFromBackup(config, (path) => [backup, from].some((each) => isInsideDirectory(each, path)));

  if (given !== undefined) await readPassphrase({ from: 'file', path: given });
  const named = given === undefined ? config.passphraseFile : resolve(given);
  const passphraseFile = named !== null && existsSync(named) ? named : null;

  if (force !== true)
    await assertOriginalSilent(
      files,
      'To test a backup, run `synod backup --check`. --force restores all the same: two processes with one key can double-sign.',
    );
  const problem = force === true || newKey === true ? null : await findQuorumLossError(files);
  if (problem !== null) throw problem;

  const isEncrypted = newKey === true && inspectKeyFile(config.key).encrypted;
  const passphrase = isEncrypted
    ? await requirePassphrase({ file: passphraseFile ?? undefined, purpose: 'the new key', isNew: true })
    : null;
  const secret = newKey === true ? SecretKey.generate() : null;

  let lost = readManifest(data)?.log?.lost ?? [];
  await fillFolderAtomically(directory, async (draft) => {
    const dataDir = join(draft, DATA_DIRECTORY);
    await copyBackup(config, data, dataDir);
    // The config may also name a file of the backup at its new place.
    if (application === null)
      assertNoCodeFromBackup(config, (path) => isInsideDirectory(draft, join(draft, relative(directory, path))));
    lost = (await checkRestoredLog(files, source, dataDir).catch(throwUnlessForced)) ?? lost;
    await holdTokens(from, dataDir);
    await applyLaterTokenChanges(from, history, dataDir);

    // The operator may have put the passphrase into the backup, and the restored config must not point there.
    if (passphraseFile !== null && isInsideDirectory(from, passphraseFile))
      await copyReadableBytes(passphraseFile, join(draft, relative(from, passphraseFile)));
    const recoveries = new Set(genesis.recoveries?.map(toHex));
    if (recoveries.size > 0)
      await updateFile(recoveriesFile(join(draft, relative(from, config.genesis))), `${[...recoveries].join('\n')}\n`);

    // Adopt only a certified state, because another member's record of its own signatures proves nothing (REC-29).
    const known = readCertifiedState(data);
    const epochs = loadNodeEpochs(files);
    await replaceSignedStatesIfLost(dataDir, publicKeysOf(keys));
    const marks = new HighWaterMarks(dataDir, epochs);
    if (known !== null && isCertified(known, epochs)) marks.tryApply({ type: 'certified', state: known });
    await marks.flush();

    const key = secret === null ? config.key : join(from, NEW_KEY_FILE);
    const document = buildRestoredConfig(from, { ...config, key, passphraseFile });
    if (!leaveOpen && hasEverHadIssuers(epochs) && listOpenFields(config).length > 0) requireTokens(document);
    const file = join(draft, CONFIG_FILE);
    const remedies = { allowHttp: 'Give --leave-open to serve callers without a token, as the backup did' };
    const check = { epochs: epochs.documents, before: config, consent: { allowHttp }, remedies };
    await guardConfig(file, document, check).write(file, PRIVATE);
    if (secret !== null) {
      await writeKeyFile(join(draft, NEW_KEY_FILE), secret, passphrase);
      await createSignState(join(draft, `${NEW_KEY_FILE}.sign-state`), secret, genesis);
    }
  });

  await writeLine(describeLoss(data, config, lost));
  if (application === null) await writeLine(describeAppFromBackup(config));
  if (given === undefined && passphraseFile !== null && !isInsideDirectory(from, passphraseFile))
    await writeLine(`from the backup, the node has this passphrase file: ${passphraseFile}`);
  await printPreparations(files, to);
  await (secret === null ? printStepsToStart(files, to, passphraseFile) : printStepsForNewKey(files, to, secret));
  if (lost.length > 0) throw blocksLostError(lost, `${to} is restored, and the steps above apply`);
}

/** Prints what the operator must do or know before the start. */
async function printPreparations(files: NodeFiles, to: string): Promise<void> {
  const { config } = files;
  const file = join(to, CONFIG_FILE);
  if (config.app !== undefined && !existsSync(config.app))
    await writeLine(`first: install the application as ${config.app}, or change \`app\` in ${file}`);
  if (config.appSocket !== undefined && !existsSync(config.appSocket))
    await writeLine(`first: start the application's supervisor on ${config.appSocket}, as enable.sh does`);

  const remote = [config.listen, ...(config.http === null ? [] : httpListenersOf(config.http))].find(
    ({ host }) => isIP(host) !== 0 && !isOwnAddress(host),
  );
  if (remote !== undefined)
    await writeLine(
      `first: change ${remote.host} in ${file}, which is not an address of this host, and see \`synod change member address\``,
    );

  const restored = readNodeConfig(file);
  for (const path of Object.values(restored.http?.tls ?? {}))
    if (!existsSync(path)) await writeLine(`first: provide ${path}, because a backup has no file of \`http.tls\``);
  const isPermissioned = hasEverHadIssuers(loadNodeEpochs(files));
  const openFields = isPermissioned ? listOpenFields(config) : [];
  if (openFields.length > 0)
    await writeLine(
      listOpenFields(restored).length > 0
        ? `warning: as at the time of the backup, ${describeOpenFields(openFields)}`
        : `warning: the node now requires tokens; to open ${openFields.join(', ')} as in the backup, empty ${to}, and restore with --leave-open before any start`,
    );
  await writeLine(describeTokens(restored, to, isPermissioned));
  if (statSync(file).uid === 0) await writeLine(`first: change the owner of ${to}, unless root is to run the replica`);
}

/** [AUTH-15] Returns the lines that say how the restored node gets its tokens. */
function describeTokens(config: NodeConfig, to: string, isPermissioned: boolean): string[] {
  const tokens = new TokenStore(join(to, DATA_DIRECTORY));
  const command = commandLine`synod node token import ${to}`;
  const held = [...tokens.readHeld().keys()];
  if (held.length > 0)
    return [
      `also: run \`${command} ${commandLine`--from-backup ${held}`}\`, without every token that was revoked after the backup`,
      "  or import a new export of another node; until then the backup's tokens are unconfirmed and refused, and the node is not ready",
    ];
  if (tokens.areLost)
    return [
      `also: run \`${command}\` with a new export of another node, or create new tokens and add --none; the node is not ready before that`,
    ];

  const asksForTokens = roles.some((role) => accessModeOf(config, role, isPermissioned) === 'token');
  return config.http !== null && asksForTokens
    ? ['warning: the node had no token at the time of the backup; import or create again any token that came later']
    : [];
}

async function printStepsForNewKey(files: NodeFiles, to: string, secret: SecretKey): Promise<void> {
  const { member } = files.config;
  await writeLine(`${to}: ${member}, with a new key: ${toHex(secret.publicKey)}`);
  const restored = await loadNodeFiles(to, readNodeConfig);
  await writeLine(describeStepsToStart(restored, loadNodeEpochs(files).last, to));
  await writeLine(describeRecoveryNeeds(files));
}

async function printStepsToStart(files: NodeFiles, to: string, passphraseFile: string | null): Promise<void> {
  const { config, keys } = files;
  const file = join(to, CONFIG_FILE);
  await writeLine(`${to}: ${config.member}, in quarantine`);
  if (needsNewKey(files)) {
    await writeLine(commandLine`next: synod node repair ${to} --new-key, because this key can never vote again`);
    return writeLine(describeRecoveryNeeds(files));
  }

  const needsPassphrase = passphraseFile === null && keys.some(({ path }) => inspectKeyFile(path).encrypted);
  const command = commandLine`synod start ${file} ${isMember(files) ? [] : '--observe'}`;
  const start = `${needsPassphrase ? 'SYNOD_PASSPHRASE=... ' : ''}${command}`;
  await writeLine(`next: ${suggestStartCommand(file, start)}, once no other process with this key runs, anywhere`);
}

/** [REC-29] Returns the checked backup of `--history`, or null if the own log reaches as far. */
async function openNewerHistory(
  own: NodeFiles,
  history: string,
  throwUnlessForced: (problem: Error) => void,
): Promise<HistorySource | null> {
  const { genesis, config } = own;
  const source = await openBackupData(history, genesis);
  const other = source.dataDir;
  if (isAuxiliaryBackup(other, genesis))
    throw new CommandError({
      code: 'backup-of-auxiliary',
      sentence: `${history} is the backup of an auxiliary, which keeps no log`,
      remedy: 'Give --history the backup of a main or of an observer.',
    });

  // The head of an auxiliary's log is only a checkpoint, so any log with blocks reaches further.
  const headOf = (data: string) => (isAuxiliaryBackup(data, genesis) ? 0 : (readManifest(data)?.log?.to ?? 0));
  if (headOf(other) <= headOf(config.dataDir)) {
    printNotice(
      "--history is not used, because the backup's own log reaches as far; a backup without a log always takes it",
    );
    return null;
  }

  const onUncertifiedState = (what: string) =>
    throwUnlessForced(
      new CommandError({
        code: 'backup-unproven',
        sentence: `${what} in ${history} is not certified, so it rests on the word of that member`,
        remedy:
          'Take a backup whose state is certified. If its blocks matter more and you trust that member, add --force.',
      }),
    );

  await checkBackupData({ ...source, genesis }, onUncertifiedState);
  const epochs = loadNodeEpochs({ ...own, config: { ...own.config, ...dataPaths(other) } });
  const saved = readSavedState(join(other, STATE_FOLDER));
  if (saved !== null && !isCertified(saved, epochs)) onUncertifiedState('the state');
  return source;
}

/** Copies the backup's own files into the new folder `data` and beside it. The history comes from `data`. */
async function copyBackup({ dataDir }: NodeConfig, data: string, target: string): Promise<void> {
  const handledElsewhere = [
    'log',
    'epochs',
    STATE_FOLDER,
    MANIFEST_FILE,
    `../${HELD_TOKENS_FILE}`,
    `../${CONFIG_FILE}`,
  ];
  mkdirSync(target, { mode: 0o700 });
  for (const path of listBackupEntries(dataDir, { withKeys: true }).own)
    if (!handledElsewhere.some((name) => path === name || path.startsWith(`${name}/`)))
      await copyReadableBytes(join(dataDir, path), join(target, path));

  const { epochsFile } = dataPaths(data);
  if (existsSync(epochsFile)) await copyReadableBytes(epochsFile, dataPaths(target).epochsFile);
  await copyOwnFolder(data, 'log', dataPaths(target).logDir);
  // The node gives the snapshot to its application, which may not run yet.
  await copyOwnFolder(data, STATE_FOLDER, pendingSnapshotFolder(target));
}

/**
 * [DMG-13] Names the damaged segments to the new node, so that it asks for their blocks at once. If files of the log
 * have changed since the backup, checks their copies, and returns all lost blocks.
 */
async function checkRestoredLog(files: NodeFiles, { dataDir, changes }: HistorySource, target: string) {
  const { logDir } = dataPaths(target);
  const damaged = readManifest(dataDir)?.segments?.files.filter(({ isDamaged }) => isDamaged) ?? [];
  for (const file of [...damaged, ...changes.segments].filter((each) => existsSync(segmentPath(logDir, each))))
    await createMarkerFile(segmentFolderOf(logDir), fileNameOf(file, 'damaged'));
  if (!changes.isEngineChanged && changes.segments.length === 0) return undefined;

  const copy = { genesis: files.genesis, epochs: loadNodeEpochs(files), logDir, segments: changes.segments };
  return withSalvagedLog(copy, async (salvaged) => listLostBlocksOfBackup(dataDir, changes, salvaged)).catch(
    (error) => {
      throw isDamage(error) ? unusableLogError(dataDir, describeStorageDamage(error)) : error;
    },
  );
}

const unusableLogError = (data: string, damage: string): CommandError =>
  new CommandError({
    code: 'backup-damaged',
    sentence: `the log in ${data} has lost the chain's state (${damage})`,
    remedy: 'Copy the backup again, or take an older one. If other nodes run, add --force: they supply the state.',
  });

/**
 * [AUTH-15] Stores the backup's tokens as unconfirmed. The mark `tokens-lost` came with the backup, if the node had
 * tokens.
 */
async function holdTokens(from: string, dataDir: string): Promise<void> {
  const tokens = new TokenStore(dataDir);
  const file = join(from, HELD_TOKENS_FILE);
  await (existsSync(file) ? tokens.hold(readBoundedFile(file, HELD_TOKENS_BYTES_MAX)) : tokens.markRestored());
}

/**
 * [AUTH-16] [AUTH-22] Takes the revocations of other backups, and discards the unconfirmed tokens that they show as
 * rotated. Both can only refuse a token, so they count from any backup, without a check of that backup.
 */
async function applyLaterTokenChanges(from: string, history: string | undefined, dataDir: string): Promise<void> {
  const series = isNumberedBackup(from) ? listNumberedBackups(dirname(from)) : [];
  const others = series.map((backup) => join(backup, DATA_DIRECTORY));
  if (history !== undefined) others.push(findBackupData(history));

  const revoked = new Set<string>();
  for (const other of others)
    try {
      for (const hash of new TokenStore(other).listRevoked()) revoked.add(hash);
    } catch (error) {
      printNotice(`the revoked tokens in ${other} are unknown: ${errorMessageOf(error)}`);
    }
  const tokens = new TokenStore(dataDir);
  await tokens.addRevoked([...revoked]);

  const files = others.map((other) => join(dirname(other), HELD_TOKENS_FILE));
  const sets = files.flatMap((file) => tryReadJsonFile(file, tokenSetSchema, HELD_TOKENS_BYTES_MAX) ?? []);
  const rotated = await tokens.discardOutdatedHeld(sets);
  if (rotated.length > 0)
    printNotice(
      `These tokens were rotated after this backup, so they are not restored: ${rotated.join(', ')}. To keep their ` +
        'grants, import a new export of another node, or restore the newest backup, with this one as --history.',
    );
}

/** Returns the lines that tell the operator what was restored, and which blocks may be lost. */
function describeLoss(data: string, config: NodeConfig, lost: readonly Gap[]): string[] {
  const blocks = readManifest(data)?.log;
  if (!blocks)
    return existsSync(dataPaths(data).logDir)
      ? []
      : ['the backup has no log: blocks and state come back only from other nodes'];

  const saved = readSavedState(join(data, STATE_FOLDER));
  const lacksState = hasApp(config) && saved === null && (blocks.from > 1 || lost.length > 0);
  return [
    `restored: ${describeBlocks({ ...blocks, lost })}${saved === null ? '' : `, and the application's state at height ${saved.height}${describeOutcomes(saved)}`}`,
    `every block after ${blocks.to} is lost, unless another node or a newer backup (--history) has it`,
    ...(lacksState ? ["the application's state is not in the backup"] : []),
  ];
}

/** Returns the restored config. No path in it points into the backup or to a missing file. */
function buildRestoredConfig(
  from: string,
  { file, genesis, key, nextKey, dataDir, passphraseFile, app, appOptions, appSocket }: NodeConfig,
): NodeConfigDocument {
  const relativeToBackup = (path: string | null) => (path === null ? undefined : relative(from, path));
  const own = {
    genesis: relativeToBackup(genesis),
    key: relativeToBackup(key),
    nextKey: relativeToBackup(nextKey),
    dataDir: relativeToBackup(dataDir),
  };
  const isOwn = passphraseFile !== null && isInsideDirectory(from, passphraseFile);
  const passphrase = { passphraseFile: isOwn ? relativeToBackup(passphraseFile) : (passphraseFile ?? undefined) };
  const application = { app: driverNameOf(app) ?? app, appOptions, appSocket };
  // Undefined fields are omitted.
  return { ...readConfigDocument(file), ...own, ...passphrase, ...application } as NodeConfigDocument;
}
