// `synod app set-aside`: moves the application's state of a stopped node away, so that the next start builds it again.
// Operators use it if the state is damaged or has diverged.
//
// The state may be the last copy, if the log is pruned. So the command first looks for a source of a new state: a
// backup's snapshot, the node's complete log, or a snapshot that enough other members confirm. Without a source it
// refuses, unless it is forced. The old state is never deleted.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import { equalBytes } from '../../crypto/bytes.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import { DURABLE_FILE } from '../../daemon/config.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { isCertified } from '../../hosting/execution/certified.ts';
import { AppPeers } from '../../hosting/execution/peers.ts';
import {
  deletePendingSnapshot,
  pendingSnapshotFolder,
  readUsableSavedState,
} from '../../hosting/execution/saved-state.ts';
import { requestSnapshotOffer, requireConfirmedState } from '../../hosting/execution/state-sync.ts';
import { createAppHost } from '../../hosting/process/create-host.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { fillFolderAtomically } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { copyOwnFolder } from '../node/backup-files.ts';
import { openBackupData, STATE_FOLDER } from '../node/backup-folder.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { nodeArgument } from '../shared/network.ts';
import { type NodeFiles, withNodeLog, withStoppedNode } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';

const define = () =>
  new Command('set-aside')
    .summary("make a stopped node rebuild its application's state")
    .description(
      "On success, this stopped node rebuilds its application's state at its next start. Use this if the state is damaged or " +
        'has diverged. The old state is moved to another folder, whose path is printed, and is not deleted. The ' +
        "command refuses unless the node's own blocks, a backup or another node's snapshot can supply a new state.",
    )
    .addArgument(nodeArgument())
    .option(
      '--from <backup>',
      "rebuild the state from the snapshot in this backup, which may be of any member; the backup's folder `data` " +
        'is enough',
    )
    .option(
      '--passphrase-file <file>',
      "read the passphrase of the node's key from this file; the key is needed to ask the other nodes of a " +
        'permissioned network',
    )
    .option(
      '--force',
      'continue even if no source of a new state is found (the application then has no state until another node ' +
        "offers a snapshot), or if no quorum has signed the backup's state",
    )
    .addHelpText(
      'after',
      '\nExamples:\n  $ synod app set-aside net/node-3\n  $ synod app set-aside --from /var/backups/synod',
    );

type Options = OptionsOf<typeof define>;

export const setAsideCommand = () =>
  define().action((node, options) => withStoppedNode(node, (files) => setAppStateAside(files, options)));

/** Moves the state aside, after `prepareStateSource` has found a source for a new one. */
async function setAppStateAside(files: NodeFiles, options: Options): Promise<void> {
  const config = withLastStartedApp(files.config);
  const host = createAppHost(config);
  if (host === null)
    throw usageError('this node has no application', `If it has one, set \`app\` or \`appSocket\` in ${config.file}.`);

  const moveStateAside = async (source: string) => {
    rmSync(join(config.dataDir, DURABLE_FILE), { force: true });
    await writeLine(`the old state is in ${await host.setAside()}; delete it when a state is certified again`);
    await writeLine(`next: start the node; its new state comes from ${source}`);
  };

  if (!hasNodeEverRun(config)) return moveStateAside(await prepareStateSource(files, null, options));
  const findSourceAndMove = async ({ log }: { log: LogStore }) => {
    // [DMG-13] A log with a lost block cannot rebuild the state, so the known damage must show as gaps.
    if (log.hasDamagedSegments) for await (const _ of log.scrubEngine());
    await moveStateAside(await prepareStateSource(files, log, options));
  };
  await withNodeLog(files, null, findSourceAndMove, { onDamage: () => {} });
}

/**
 * Returns the words for the source of the new state, and throws if there is none. With `--from`, first copies the
 * backup's snapshot to the node. `own` is null if the node has no log yet.
 */
async function prepareStateSource(files: NodeFiles, own: LogStore | null, options: Options): Promise<string> {
  const { dataDir } = files.config;
  const log = own ?? { lowest: 1, gaps: [], head: 0 };
  const first = lowestContiguousHeight(log);
  const epochs = loadNodeEpochs(files);

  if (options.from !== undefined) {
    const backup = await openBackupData(options.from, files.genesis);
    const saved = readUsableSavedState(join(backup.dataDir, STATE_FOLDER), epochs);
    if (saved === null || saved.height + 1 < first)
      throw noSourceError(
        `this log begins at block ${first}, and ${options.from} has no state of this history that reaches it`,
      );
    if (!isCertified(saved, epochs) && options.force !== true)
      throw noSourceError(`the state in ${options.from} is not certified`);

    await deletePendingSnapshot(dataDir);
    await fillFolderAtomically(pendingSnapshotFolder(dataDir), (draft) =>
      copyOwnFolder(backup.dataDir, STATE_FOLDER, draft),
    );
  }

  const pending = readUsableSavedState(pendingSnapshotFolder(dataDir), epochs);
  if (pending !== null && pending.height + 1 >= first) return `the backup's snapshot at height ${pending.height}`;
  if (own !== null && first <= 1) return 'its own log';
  if (options.force === true) return 'the other nodes, if they have one';

  const peers = await createPeers(files, options);
  for (const node of peers.nodes.all) {
    const state = await requestSnapshotOffer(peers, node, log, log.head)
      .then(({ height }) => requireConfirmedState(peers, height))
      .catch((error) => printNotice(`${node.url}: ${errorMessageOf(error)}`));
    if (state) return `a snapshot of another node, such as ${hidePasswordOf(node.url)}`;
  }

  const lack = own === null ? 'this node has no log' : `this log begins at block ${first}`;
  throw noSourceError(`${lack}, and no other node offers a state that enough members confirm`);
}

async function createPeers(files: NodeFiles, { passphraseFile }: Options): Promise<AppPeers> {
  const { config, keys } = files;
  const epochs = loadNodeEpochs(files);
  const current = keys.find(({ owner }) =>
    epochs.last.members.some((each) => equalBytes(each.publicKey, owner.publicKey)),
  );

  const key =
    hasEverHadIssuers(epochs) || config.reading === 'closed'
      ? await openKeyFile(current?.path ?? config.key, passphraseFile ?? config.passphraseFile ?? undefined)
      : SecretKey.generate();
  return new AppPeers(RemoteNodes.fromConfig(config, epochs, () => key));
}

const noSourceError = (problem: string): CommandError =>
  new CommandError({
    code: 'app-no-source',
    sentence: `the state stays: ${problem}`,
    remedy: 'Start the other members with their applications, or give a recent backup of any member as --from.',
  });
