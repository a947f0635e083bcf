// `synod backup`: copies the files that a replica needs on another disk, and nothing that could make it vote twice. Copied marks would be
// outdated at once, so a backup holds a sign-state in quarantine instead.

import {
  chmodSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  realpathSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Command } from 'commander';
import { dataPaths, type NodeConfig, type NodeConfigDocument, recoveriesFile } from '../../daemon/config.ts';
import { EVIDENCE_SUFFIX } from '../../daemon/replica/evidence-book.ts';
import { createQuarantined } from '../../keys/guard/sign-state-file.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { fillFolder } from '../../storage/files.ts';
import { nodeArgument } from '../shared/network.ts';
import {
  CLIENT_KEY_FILE,
  CONFIG_FILE,
  DATA_DIRECTORY,
  GENESIS_FILE,
  REPLICA_KEY_FILE,
  refuseToOverwrite,
  SCHEMA_FILE,
  writeSchema,
} from '../shared/network-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { note, writeLine } from '../shared/output.ts';
import { ownFilesOf, whileLocked } from '../shared/own-keys.ts';
import { votesProblem } from '../shared/votes.ts';
import { noteBackup } from './doctor/backup.ts';

/** The file's name in a backup. */
const NEXT_KEY_FILE = 'next.key';

const define = () =>
  new Command('backup')
    .description('back up a replica, so that it can be restored without voting twice')
    .addArgument(nodeArgument())
    .requiredOption('--out <dir>', 'a new or empty directory')
    .option('--with-log', 'the log too; the replica must be stopped')
    .addHelpText(
      'after',
      `
The copy is a replica's directory: config, genesis document, epoch proofs, its keys (sealed if they are sealed), the evidence
it has kept, and for each key a sign-state in quarantine, never the replica's own. \`synod restore\` restores it. The replica then does not vote until its forgotten votes are
obsolete. The quarantine ends by itself. Restore one member at a time: a quorum of the others must be able to vote meanwhile. Without --with-log the replica may run meanwhile; the log comes back from its peers.

Keep it as safe as the key that is in it.

Examples:
  $ synod backup net/node-3 --out backup/node-3
  $ synod backup net/node-3 --out backup/node-3 --with-log`,
    );

type Options = OptionsOf<typeof define>;

export const backupCommand = () => define().action(backup);

/** [REC-7] [REC-11] */
async function backup(node: string | undefined, { out, withLog }: Options): Promise<void> {
  const files = await ownFilesOf(node);
  const { config, keys } = files;
  const directory = resolve(out);
  await refuseToOverwrite(directory);
  await fillFolder(directory, async (draft) => {
    const data = dataPaths(join(draft, DATA_DIRECTORY));
    mkdirSync(join(draft, DATA_DIRECTORY), { recursive: true, mode: 0o700 });
    copyFileSync(config.genesis, join(draft, GENESIS_FILE));
    const recoveries = recoveriesFile(config.genesis);
    if (existsSync(recoveries)) copyFileSync(recoveries, recoveriesFile(join(draft, GENESIS_FILE)));
    // Without the epoch proofs, a member of a later epoch would not know that it is a member.
    if (existsSync(config.epochsFile)) copyFileSync(config.epochsFile, data.epochsFile);
    for (const { path, signState, owner } of keys) {
      const copy = join(draft, path === config.key ? REPLICA_KEY_FILE : NEXT_KEY_FILE);
      copyFileSync(path, copy);
      chmodSync(copy, 0o600);
      await createQuarantined(
        signState === config.signState ? data.signState : `${copy}.sign-state`,
        owner,
        asEpoch(0),
      );
    }
    // A founder's client key may hold a grant.
    const clientKey = join(dirname(config.file), CLIENT_KEY_FILE);
    if (existsSync(clientKey)) copyFileSync(clientKey, join(draft, CLIENT_KEY_FILE));
    writeSchema(draft);
    writeFileSync(join(draft, CONFIG_FILE), configOf(config));
    copyEvidence(config, data.evidenceDir);
    // The copy of an active log would be torn. A link to another disk would be copied as a link to the log that is in use.
    if (withLog === true)
      await whileLocked(keys, () =>
        cpSync(realpathSync(config.logDir), data.logDir, { recursive: true, errorOnExist: true }),
      );
  });
  await writeLine(`${out}: ${config.member}, ${withLog === true ? 'with its log' : 'without its log'}, in quarantine`);
  try {
    noteBackup(config);
  } catch {
    note(`the backup is complete, but \`synod doctor\` will not know: ${config.dataDir} is not writable`);
  }
  const problem = await votesProblem(files);
  if (problem !== null) note(`do not restore it now: ${problem.message} [${problem.code}]`);
}

/** Returns the original config, with the paths of copied files changed to the copies. */
function configOf({ file, passphraseFile, nextKey }: NodeConfig): string {
  const document: NodeConfigDocument = JSON.parse(readTextFile(file));
  // Release 0.1.0 refuses `$schema`, so a config that lacks it must not gain it.
  const $schema = document.$schema && `./${SCHEMA_FILE}`;
  const next = { nextKey: nextKey === null ? undefined : NEXT_KEY_FILE };
  const own = { genesis: GENESIS_FILE, key: REPLICA_KEY_FILE, ...next, dataDir: DATA_DIRECTORY };
  const moved = passphraseFile === null ? own : { ...own, passphraseFile };
  return `${JSON.stringify({ ...document, $schema, ...moved }, null, 2)}\n`;
}

/** Copies the complete evidence files. Each piece has its own file, so the replica may write more meanwhile. */
function copyEvidence({ evidenceDir }: NodeConfig, to: string): void {
  if (!existsSync(evidenceDir)) return;
  mkdirSync(to, { mode: 0o700 });
  for (const name of readdirSync(evidenceDir).filter((each) => each.endsWith(EVIDENCE_SUFFIX))) {
    try {
      // The file's time records when the piece was stored.
      cpSync(join(evidenceDir, name), join(to, name), { preserveTimestamps: true });
    } catch (error) {
      // The replica deletes an old new-view when it has enough newer ones.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
}
