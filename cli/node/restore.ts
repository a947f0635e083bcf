// `synod restore`: restores a backup. To prevent double votes, it accepts only a self-contained directory with a quarantined sign-state for
// each key.

import { chmodSync, cpSync, existsSync, lstatSync, readdirSync, realpathSync, statSync, writeFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { isAbsolute, join, relative, resolve, sep } from 'node:path';
import { Command } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { listenersOf } from '../../daemon/access/roles.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { inspectSignState } from '../../keys/guard/sign-state-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { readPassphrase } from '../../keys/passphrase.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { contentOf, fillFolder } from '../../storage/files.ts';
import { Complaint } from '../shared/errors.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { readNode } from '../shared/network.ts';
import { CONFIG_FILE, createSignState, refuseToOverwrite } from '../shared/network-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { writeLine } from '../shared/output.ts';
import { type OwnFiles, ownFilesOf } from '../shared/own-keys.ts';
import { needPassphrase } from '../shared/passphrase.ts';
import { epochsOf, votesProblem } from '../shared/votes.ts';

/** This file records a sign-state's location. A restored copy records its own at the first start. */
const HOME_SUFFIX = '.home';

/** Stored beside the key that it replaces. */
const NEW_KEY_FILE = 'new.key';

const define = () =>
  new Command('restore')
    .description('restore a backup; refuses any copy that could vote twice')
    .argument('<backup>', 'a directory that `synod backup` wrote')
    .requiredOption('--to <dir>', 'the destination: a new or empty directory')
    .option('--passphrase-file <file>', 'the new `passphraseFile` (default: the old one, if that file exists)')
    .option(
      '--new-key',
      'give the replica another key, which has signed nothing: for a network that has lost too many sign-states (`synod recover`), or for `synod member rotate`',
    )
    .option('--force', 'restore even if too few members would vote, or nobody can be asked')
    .addHelpText(
      'after',
      `
First end the old process for good, on whatever host it runs: a second one with this key is a second voter. Then restore, and start. The
replica does not vote until any votes since the backup are obsolete; the quarantine ends by itself, and \`synod why\` says
what it waits for.

The other members are asked first: while the replica has no vote, a quorum of them must have theirs. So restore one member, wait until its
quarantine has ended, then restore the next one.

Any other copy of a replica is refused, because its sign-state may be older than what the key has signed: leave data/sign-state out of it, put it
in its place, and run \`synod repair CONFIG --readmit\`. The backup itself stays as it is. In crash-fault mode (every protocol but
pbft) a backup is only for reading: a replica that has lost its sign-state never votes with that key again.

Examples:
  $ synod restore backup/node-3 --to net/node-3
  $ synod start net/node-3`,
    );

type Options = OptionsOf<typeof define>;

export const restoreCommand = () => define().action(restore);

/** [REC-7] [REC-11] */
async function restore(backup: string, { to, passphraseFile: given, newKey, force }: Options): Promise<void> {
  const from = resolve(backup);
  const files = await ownFilesOf(join(from, CONFIG_FILE), readNode);
  const { config, genesis, keys } = files;
  for (const path of [config.genesis, config.key, config.nextKey ?? config.key, config.dataDir])
    if (!isInside(from, path)) throw refused(`it names ${path}, which is not in it`);
  for (const { signState, owner } of keys) {
    const found = isInside(from, signState) ? await inspectSignState(signState, owner) : undefined;
    if (found === undefined) throw refused(`${signState} is missing`);
    if (!found.quarantined)
      throw refused(`${signState} is not from a backup: it may be older than what the key has signed`);
  }
  refuseLinksIn(from);
  if (given !== undefined) await readPassphrase({ from: 'file', path: given });
  const named = given === undefined ? config.passphraseFile : resolve(given);
  const passphraseFile = named !== null && existsSync(named) ? named : null;
  const directory = resolve(to);
  await refuseToOverwrite(directory);
  const problem = force === true || newKey === true ? null : await votesProblem(files);
  if (problem !== null) throw problem;
  const isSealed = newKey === true && inspectKeyFile(config.key).sealed;
  const passphrase = isSealed
    ? await needPassphrase({ file: passphraseFile ?? undefined, purpose: 'the new key', isNew: true })
    : null;
  const secret = newKey === true ? SecretKey.generate() : null;
  await fillFolder(directory, async (draft) => {
    const filter = (path: string) => !path.endsWith(HOME_SUFFIX);
    for (const name of contentOf(from))
      cpSync(join(from, name), join(draft, name), { recursive: true, preserveTimestamps: true, filter });
    makePrivate(draft);
    const key = secret === null ? config.key : join(from, NEW_KEY_FILE);
    writeFileSync(join(draft, CONFIG_FILE), configOf(from, { ...config, key, passphraseFile }));
    if (secret !== null) {
      await writeKeyFile(join(draft, NEW_KEY_FILE), secret, passphrase);
      await createSignState(join(draft, `${NEW_KEY_FILE}.sign-state`), secret, genesis);
    }
  });
  const file = join(to, CONFIG_FILE);
  const remote = [config.listen, ...(config.http === null ? [] : listenersOf(config.http))].find(
    ({ host }) => !isHere(host),
  );
  if (remote !== undefined)
    await writeLine(
      `first: change ${remote.host} in ${file}, which is not an address of this host, and see \`synod member address\``,
    );
  if (statSync(file).uid === 0) await writeLine(`first: change the owner of ${to}, unless root is to run the replica`);
  if (secret !== null) {
    await writeLine(`${to}: ${config.member}, with a new key: ${toHex(secret.publicKey)}`);
    return writeLine(
      `next: \`synod recover draft\` with --key ${config.member}=${join(to, NEW_KEY_FILE)}, or \`synod member rotate\` with that file as --key`,
    );
  }
  await writeLine(`${to}: ${config.member}, in quarantine`);
  const needsPassphrase = passphraseFile === null && keys.some(({ path }) => inspectKeyFile(path).sealed);
  const start = `${needsPassphrase ? 'SYNOD_PASSPHRASE=... ' : ''}synod start ${file}${isMember(files) ? '' : ' --observe'}`;
  await writeLine(`next: ${start}, once no other process with this key runs, anywhere`);
}

/** A backup holds files and directories only. A link could lead to any file of this host. */
function refuseLinksIn(directory: string): void {
  for (const name of contentOf(directory)) {
    const path = join(directory, name);
    const entry = lstatSync(path);
    if (entry.isDirectory()) refuseLinksIn(path);
    else if (!entry.isFile()) throw refused(`${path} is a link, or not a regular file`);
  }
}

/** Returns the restored config. No path in it points into the backup or to a missing file. */
function configOf(from: string, { file, genesis, key, nextKey, dataDir, passphraseFile }: NodeConfig): string {
  const document: unknown = JSON.parse(readTextFile(file));
  const here = (path: string | null) => (path === null ? undefined : relative(from, path));
  const own = { genesis: here(genesis), key: here(key), nextKey: here(nextKey), dataDir: here(dataDir) };
  const isOwn = passphraseFile !== null && isInside(from, passphraseFile);
  const passphrase = { passphraseFile: isOwn ? here(passphraseFile) : (passphraseFile ?? undefined) };
  // The config schema has checked that this is an object. Undefined fields are omitted.
  return `${JSON.stringify({ ...(document as object), ...own, ...passphrase }, null, 2)}\n`;
}

/** A key that others may read is refused at the start, and a medium or an archive may have changed the modes. */
function makePrivate(directory: string): void {
  for (const name of ['.', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })]) {
    const path = join(directory, name);
    chmodSync(path, statSync(path).isDirectory() ? 0o700 : 0o600);
  }
}

/** True if the replica is a member in the backup's last epoch. */
function isMember(files: OwnFiles): boolean {
  const { config, keys } = files;
  const { last } = epochsOf(files);
  const self = last.members.find(({ name }) => name === config.member);
  return self !== undefined && keys.some(({ owner }) => equalBytes(owner.publicKey, self.publicKey));
}

/** False: an IP address that no interface of this host has. */
function isHere(host: string): boolean {
  if (isIP(host) === 0 || ['0.0.0.0', '::'].includes(host) || host.startsWith('127.')) return true;
  return Object.values(networkInterfaces()).some((each) => each?.some(({ address }) => address === host));
}

/** True if the path exists and is inside the directory, after resolving symbolic links. */
function isInside(directory: string, path: string): boolean {
  if (!existsSync(path)) return false;
  const way = relative(realpathSync(directory), realpathSync(path));
  return !isAbsolute(way) && way.split(sep)[0] !== '..';
}

const refused = (problem: string): Complaint =>
  new Complaint({
    code: 'not-a-backup',
    sentence: `this is not what \`synod backup\` wrote: ${problem}`,
    remedy:
      'Restore what `synod backup` wrote; or leave data/sign-state out, put the rest in its place and run `synod repair CONFIG --readmit`.',
  });
