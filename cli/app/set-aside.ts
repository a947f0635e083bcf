// `synod app set-aside`: moves the application's state of a stopped node away, so that the next start builds it again.
// Operators use it if the state is damaged or has diverged.
//
// The state may be the last copy, if the log is pruned. So the command first looks for a source of a new state: a
// backup's snapshot, the node's complete log, or a snapshot that enough other members confirm. Without a source it
// refuses, unless it is forced. The old state is never deleted.

import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import { equalBytes } from '../../crypto/bytes.ts';
import { hasIssuers } from '../../daemon/access/access.ts';
import { withLastApp } from '../../daemon/access/own-reader.ts';
import { isCertified } from '../../daemon/app/certified.ts';
import { DURABLE_FILE } from '../../daemon/app/chain-binding.ts';
import { appHostOf } from '../../daemon/app/create-host.ts';
import { Peers } from '../../daemon/app/peers.ts';
import { dropPending, pendingFolder, readUsable } from '../../daemon/app/saved-state.ts';
import { confirmedAt, offerOf } from '../../daemon/app/state-sync.ts';
import { hasRun } from '../../daemon/node/node-keys.ts';
import { Nodes } from '../../daemon/nodes/nodes.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { contiguousFrom } from '../../protocol/chain/gaps.ts';
import { reasonOf } from '../../storage/errors.ts';
import { fillFolder } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { openHistory, STATE_FOLDER } from '../node/backup-folder.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { nodeArgument } from '../shared/network.ts';
import type { OptionsOf } from '../shared/options.ts';
import { note, writeLine } from '../shared/output.ts';
import { type OwnFiles, ownFilesOf, withOwnLog } from '../shared/own-keys.ts';
import { epochsOf } from '../shared/votes.ts';

const define = () =>
  new Command('set-aside')
    .summary("make a stopped node rebuild its application's state")
    .description(
      "Make a stopped node rebuild its application's state at the next start. Use this if the state is damaged or " +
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

export const setAsideCommand = () => define().action(setAside);

/** Moves the state aside, after `sourceOf` has found a source for a new one. */
async function setAside(node: string | undefined, options: Options): Promise<void> {
  const files = await ownFilesOf(node);
  const config = withLastApp(files.config);
  const host = appHostOf(config);
  if (host === null)
    throw usageError('this node has no application', `If it has one, set \`app\` or \`appSocket\` in ${config.file}.`);

  const move = async (source: string) => {
    rmSync(join(config.dataDir, DURABLE_FILE), { force: true });
    await writeLine(`the old state is in ${await host.setAside()}; delete it when a state is certified again`);
    await writeLine(`next: start the node; its new state comes from ${source}`);
  };

  if (!hasRun(config)) return move(await sourceOf(files, null, options));
  // The lock of the log excludes a running node.
  await withOwnLog(files, null, async ({ log }) => move(await sourceOf(files, log, options)));
}

/**
 * Returns the words for the source of the new state, and throws if there is none. With `--from`, first copies the
 * backup's snapshot to the node. `own` is null if the node has no log yet.
 */
async function sourceOf(files: OwnFiles, own: LogStore | null, options: Options): Promise<string> {
  const { dataDir } = files.config;
  const log = own ?? { lowest: 1, gaps: [], head: 0 };
  const first = contiguousFrom(log);
  const epochs = epochsOf(files);

  if (options.from !== undefined) {
    const folder = join(await openHistory(options.from, files.genesis), STATE_FOLDER);
    const saved = readUsable(folder, epochs);
    if (saved === null || saved.height + 1 < first)
      throw noSource(
        `this log begins at block ${first}, and ${options.from} has no state of this history that reaches it`,
      );
    if (!isCertified(saved, epochs) && options.force !== true)
      throw noSource(`the state in ${options.from} is not certified`);

    await dropPending(dataDir);
    await fillFolder(pendingFolder(dataDir), async (draft) => cpSync(folder, draft, { recursive: true }));
  }

  const pending = readUsable(pendingFolder(dataDir), epochs);
  if (pending !== null && pending.height + 1 >= first) return `the backup's snapshot at height ${pending.height}`;
  if (own !== null && first <= 1) return 'its own log';
  if (options.force === true) return 'the other nodes, if they have one';

  const peers = await peersOf(files, options);
  for (const node of peers.nodes.all) {
    const state = await offerOf(peers, node, log, log.head)
      .then(({ height }) => confirmedAt(peers, height))
      .catch((error) => note(`${node.url}: ${reasonOf(error)}`));
    if (state) return `a snapshot of another node, such as ${node.url}`;
  }

  const lack = own === null ? 'this node has no log' : `this log begins at block ${first}`;
  throw noSource(`${lack}, and no other node offers a state that enough members confirm`);
}

async function peersOf(files: OwnFiles, { passphraseFile }: Options): Promise<Peers> {
  const { config, keys } = files;
  const epochs = epochsOf(files);
  const current = keys.find(({ owner }) =>
    epochs.last.members.some((each) => equalBytes(each.publicKey, owner.publicKey)),
  );

  const key =
    hasIssuers(epochs.last) || config.reading === 'closed'
      ? await openKeyFile(current?.path ?? config.key, passphraseFile ?? config.passphraseFile ?? undefined)
      : SecretKey.generate();
  return new Peers(Nodes.of(config, epochs, () => key));
}

const noSource = (problem: string): Complaint =>
  new Complaint({
    code: 'app-no-source',
    sentence: `the state stays: ${problem}`,
    remedy: 'Start the other members with their applications, or give a recent backup of any member as --from.',
  });
