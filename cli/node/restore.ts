// `synod restore`: turns a backup (backup.ts) into a node's directory that can be started.
//
// The danger of a restore is a key that votes twice. So the command accepts only a directory that `synod backup` wrote,
// whose sign-states are in quarantine. The restored replica follows the chain, and votes only
// when its forgotten votes no longer matter. The steps:
//   1. Validate the backup and the hashes of its files (backup-folder.ts).
//   2. With `--history`, take the log and the state from another member's backup if they reach further. That log is
//      verified first, and that state must be signed by a quorum.
//   3. Check that a quorum of the other members can vote during the quarantine (shared/quorum-check.ts).
//   4. Write the new directory completely or not at all. The backup itself stays unchanged.
//   5. Print which blocks may be lost, and what the operator must do before the start.
//
// With `--new-key` the replica gets a key that has signed nothing, so step 3 is not needed. The network must then learn
// that key, by `synod change member rotate` or by a recovery.
//
// The command cannot check that the old process has ended for good. The operator must make sure of that.
//
// Example: node-2 and node-3 of four members have both lost their disks. Step 3 refuses each of them, because only two
// members vote and a quorum is three. Their operators restore with `--new-key`, and continue with `synod recover`.

import { chmodSync, cpSync, existsSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { join, relative, resolve } from 'node:path';
import { Command } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { hasIssuers } from '../../daemon/access/access.ts';
import { accessModeOf, listOpenFields } from '../../daemon/access/openness.ts';
import { httpListenersOf, roles } from '../../daemon/access/roles.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { HighWaterMarks, isCertified, readCertifiedState } from '../../daemon/app/certified.ts';
import { hasApp } from '../../daemon/app/host.ts';
import { pendingSnapshotFolder, readSavedState } from '../../daemon/app/saved-state.ts';
import { dataPaths, type NodeConfig } from '../../daemon/config.ts';
import { remedyFor } from '../../daemon/inspect/why/damage.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { readPassphrase } from '../../keys/passphrase.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { fillFolderAtomically, listFolderContent } from '../../storage/files.ts';
import { isOwnAddress } from '../shared/addresses.ts';
import { CommandError } from '../shared/errors.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { readNodeConfig } from '../shared/network.ts';
import { CONFIG_FILE, createSignState, requireEmptyDirectory } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { requirePassphrase } from '../shared/passphrase.ts';
import { findQuorumLossError, loadNodeEpochs } from '../shared/quorum-check.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { describeOpenFields } from './anonymous-access.ts';
import { checkBackupData } from './backup-check.ts';
import {
  describeBlocks,
  describeOutcomes,
  findNewestBackup,
  isAuxiliaryBackup,
  isInsideDirectory,
  MANIFEST_FILE,
  openBackup,
  openBackupData,
  readManifest,
  STATE_FOLDER,
  verifyBackupFiles,
} from './backup-folder.ts';
import { describeRecoveryNeeds, isMember, needsNewKey } from './restore-advice.ts';
import { replaceSignedStatesIfLost } from './signed-states.ts';

/** This file records a sign-state's location. A restored copy records its own at the first start. */
const HOME_SUFFIX = '.home';

/** Stored beside the key that it replaces. */
const NEW_KEY_FILE = 'new.key';

const define = () =>
  new Command('restore')
    .summary('restore a node from a backup')
    .description(
      "Restore a node from a backup that `synod backup` wrote. A plain copy of a node's directory is refused, " +
        'because it could double-sign. Before you restore, make sure that the old process never runs again. The ' +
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
      '--force',
      'skip the safety checks: restore even if a file of the backup has changed, if no quorum has signed the ' +
        'state of --history, or if the other members do not show a voting quorum; without such a quorum the ' +
        'quarantine can never end',
    )
    .addHelpText(
      'after',
      `
First stop the old process permanently, on whatever host it runs. Two processes with one key can double-sign.
Then restore, and start the node. The quarantine ends by itself, and \`synod why\` says what it waits for.
While this replica does not vote, a quorum of the other members must vote, so the command asks them first. Restore
one member, wait until its quarantine has ended, and only then restore the next one.
If you have only a plain copy of a node's directory, put the copy in place without the file data/sign-state, and run
\`synod node repair CONFIG --readmit\`.
With every protocol except pbft, give --new-key: a replica that has lost its sign-state never votes with that key again.
The backup itself is not changed.

Examples:
  $ synod restore backup/node-3 --to net/node-3
  $ synod start net/node-3`,
    );

type Options = OptionsOf<typeof define>;

export const restoreCommand = () => define().action(restoreNode);

/**
 * [REC-7] [REC-11] Validates the backup, checks that the other members keep a quorum, and writes the node's directory.
 */
async function restoreNode(
  backup: string,
  { to, passphraseFile: given, newKey, history, force }: Options,
): Promise<void> {
  const from = findNewestBackup(backup);
  const own = await openBackup(from, readNodeConfig);
  const throwUnlessForced = (problem: Error) => {
    if (force !== true) throw problem;
    printNotice(`taken as it is: ${problem.message}`);
  };
  await verifyBackupFiles(own.config.dataDir).catch(throwUnlessForced);

  const data =
    history === undefined ? own.config.dataDir : await chooseNewerBackupData(own, history, throwUnlessForced);
  const files = { ...own, config: { ...own.config, epochsFile: dataPaths(data).epochsFile } };
  const { config, genesis, keys } = files;

  if (given !== undefined) await readPassphrase({ from: 'file', path: given });
  const named = given === undefined ? config.passphraseFile : resolve(given);
  const passphraseFile = named !== null && existsSync(named) ? named : null;

  const directory = resolve(to);
  await requireEmptyDirectory(directory);
  const problem = force === true || newKey === true ? null : await findQuorumLossError(files);
  if (problem !== null) throw problem;

  const isEncrypted = newKey === true && inspectKeyFile(config.key).encrypted;
  const passphrase = isEncrypted
    ? await requirePassphrase({ file: passphraseFile ?? undefined, purpose: 'the new key', isNew: true })
    : null;
  const secret = newKey === true ? SecretKey.generate() : null;

  // Tokens may have been made after the backup.
  const isPermissioned = hasIssuers(loadNodeEpochs(files).last);
  const asksForTokens = roles.some((role) => accessModeOf(config, role, isPermissioned) === 'token');
  const usesTokens = config.http !== null && (asksForTokens || new TokenStore(config.dataDir).areLost);

  await fillFolderAtomically(directory, async (draft) => {
    copyBackup(from, config, data, draft);

    // Adopt only a certified state, because another member's record of its own signatures proves nothing (REC-29).
    const known = readCertifiedState(data);
    const epochs = loadNodeEpochs(files);
    const dataDir = join(draft, relative(from, config.dataDir));
    await replaceSignedStatesIfLost(dataDir, keys);
    const marks = new HighWaterMarks(dataDir, epochs);
    if (known !== null && isCertified(known, epochs)) marks.tryApply({ type: 'certified', state: known });
    await marks.flush();
    if (usesTokens) await new TokenStore(dataDir).markLost();

    makePrivate(draft);
    const key = secret === null ? config.key : join(from, NEW_KEY_FILE);
    writeFileSync(join(draft, CONFIG_FILE), encodeRestoredConfig(from, { ...config, key, passphraseFile }));
    if (secret !== null) {
      await writeKeyFile(join(draft, NEW_KEY_FILE), secret, passphrase);
      await createSignState(join(draft, `${NEW_KEY_FILE}.sign-state`), secret, genesis);
    }
  });

  const file = join(to, CONFIG_FILE);
  for (const line of describeLoss(data, config)) await writeLine(line);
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

  for (const path of Object.values(readNodeConfig(file).http?.tls ?? {}))
    if (!existsSync(path)) await writeLine(`first: provide ${path}, because a backup has no file of \`http.tls\``);
  const openFields = isPermissioned ? listOpenFields(config) : [];
  if (openFields.length > 0)
    await writeLine(`warning: as at the time of the backup, ${describeOpenFields(openFields)}`);
  if (usesTokens) await writeLine(`also: ${remedyFor('tokens')}; the node is not ready before that`);
  if (statSync(file).uid === 0) await writeLine(`first: change the owner of ${to}, unless root is to run the replica`);

  if (secret !== null) {
    await writeLine(`${to}: ${config.member}, with a new key: ${toHex(secret.publicKey)}`);
    await writeLine(
      `next: \`synod recover freeze\` here and \`synod recover draft\` with --key ${config.member}=${join(to, NEW_KEY_FILE)}, or \`synod change member rotate\` with that file as --key`,
    );
    return writeLine(describeRecoveryNeeds(files));
  }

  await writeLine(`${to}: ${config.member}, in quarantine`);
  if (needsNewKey(files)) {
    await writeLine(`next: delete ${to}, and restore again with --new-key, because this key can never vote again`);
    return writeLine(describeRecoveryNeeds(files));
  }

  const needsPassphrase = passphraseFile === null && keys.some(({ path }) => inspectKeyFile(path).encrypted);
  const start = `${needsPassphrase ? 'SYNOD_PASSPHRASE=... ' : ''}synod start ${file}${isMember(files) ? '' : ' --observe'}`;
  await writeLine(`next: ${suggestStartCommand(file, start)}, once no other process with this key runs, anywhere`);
}

/** [REC-29] Returns the folder `data` whose log reaches further: the backup's own, or that of `--history`. */
async function chooseNewerBackupData(
  own: NodeFiles,
  history: string,
  throwUnlessForced: (problem: Error) => void,
): Promise<string> {
  const { genesis, config } = own;
  const other = await openBackupData(history, genesis);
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
    return config.dataDir;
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

  await checkBackupData({ genesis, dataDir: other }, () => onUncertifiedState('the table of sessions and grants'));
  const epochs = loadNodeEpochs({ ...own, config: { ...own.config, ...dataPaths(other) } });
  const saved = readSavedState(join(other, STATE_FOLDER));
  if (saved !== null && !isCertified(saved, epochs)) onUncertifiedState('the state');
  return other;
}

/** Copies the backup, with the log, the state and the epochs of `data`. */
function copyBackup(from: string, { dataDir }: NodeConfig, data: string, draft: string): void {
  const copy = (path: string, to: string, filter = (_path: string) => true) =>
    cpSync(path, to, { recursive: true, preserveTimestamps: true, filter });
  const target = join(draft, relative(from, dataDir));
  const history = ['log', 'epochs', STATE_FOLDER];
  const skipped = [...history, MANIFEST_FILE].map((name) => join(dataDir, name));
  for (const name of listFolderContent(from))
    copy(join(from, name), join(draft, name), (path) => !path.endsWith(HOME_SUFFIX) && !skipped.includes(path));

  // The node gives the snapshot to its application, which may not run yet.
  for (const name of history.filter((each) => existsSync(join(data, each))))
    copy(join(data, name), name === STATE_FOLDER ? pendingSnapshotFolder(target) : join(target, name));
}

/** Returns the lines that tell the operator what was restored, and which blocks may be lost. */
function describeLoss(data: string, config: NodeConfig): string[] {
  const blocks = readManifest(data)?.log;
  if (!blocks)
    return existsSync(dataPaths(data).logDir)
      ? []
      : ['the backup has no log: blocks and state come back only from other nodes'];

  const saved = readSavedState(join(data, STATE_FOLDER));
  const lacksState = hasApp(config) && saved === null && blocks.from > 1;
  return [
    `restored: ${describeBlocks(blocks)}${saved === null ? '' : `, and the application's state at height ${saved.height}${describeOutcomes(saved)}`}`,
    `every block after ${blocks.to} is lost, unless another node or a newer backup (--history) has it`,
    ...(lacksState ? ["the application's state is not in the backup"] : []),
  ];
}

/** Returns the restored config. No path in it points into the backup or to a missing file. */
function encodeRestoredConfig(
  from: string,
  { file, genesis, key, nextKey, dataDir, passphraseFile }: NodeConfig,
): string {
  const document: unknown = JSON.parse(readTextFile(file));
  const relativeToBackup = (path: string | null) => (path === null ? undefined : relative(from, path));
  const own = {
    genesis: relativeToBackup(genesis),
    key: relativeToBackup(key),
    nextKey: relativeToBackup(nextKey),
    dataDir: relativeToBackup(dataDir),
  };
  const isOwn = passphraseFile !== null && isInsideDirectory(from, passphraseFile);
  const passphrase = { passphraseFile: isOwn ? relativeToBackup(passphraseFile) : (passphraseFile ?? undefined) };
  // The config schema has checked that this is an object. Undefined fields are omitted.
  return `${JSON.stringify({ ...(document as object), ...own, ...passphrase }, null, 2)}\n`;
}

/**
 * Makes all files private to their owner. A medium or an archive may have changed the modes, and a node refuses a key
 * that others can read.
 */
function makePrivate(directory: string): void {
  for (const name of ['.', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })]) {
    const path = join(directory, name);
    chmodSync(path, statSync(path).isDirectory() ? 0o700 : 0o600);
  }
}
