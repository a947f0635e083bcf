// `synod keys`: creates key files, prints their public keys, and encrypts or decrypts them with a passphrase.
//
// Clients, operators, issuers and replicas all use the same kind of key file. A replica's key also needs a sign-state,
// the file of its double-sign protection. `generate` creates that file only together with a new key. No command makes
// an empty sign-state for an existing key, because that key may already have voted.

import { existsSync, realpathSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { loadConfig } from '../../daemon/config.ts';
import { withFolderLock } from '../../daemon/node/folder-lock.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { dropRootToOwnerOf } from '../shared/drop-root.ts';
import { usageError } from '../shared/errors.ts';
import {
  inspectKeyFile,
  openKeyFile,
  requireNewKeyPath,
  resolvePublicKey,
  rewriteKeyFile,
  writeKeyFile,
} from '../shared/key-files.ts';
import { announceDefaultTarget, findGenesis, offlineCommand } from '../shared/network.ts';
import {
  CONFIG_FILE,
  createSignState,
  DATA_DIRECTORY,
  REPLICA_KEY_FILE,
  requireEmptyDirectory,
} from '../shared/network-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { passphraseFileOption } from '../shared/options.ts';
import { writeJson, writeLine } from '../shared/output.ts';
import { planOutput } from '../shared/output-files.ts';
import { checkNameAndAddress, createParty, describeSigningStep } from '../shared/party-files.ts';
import { asksKeyboard, readNewKeyPassphrase, requirePassphrase } from '../shared/passphrase.ts';

export function keysCommand() {
  const keys = new Command('keys')
    .summary('create, show, encrypt and decrypt key files')
    .description(
      'Create, show, encrypt and decrypt key files. Replicas, operators, issuers and clients all use the same ' +
        'kind of Ed25519 key file.',
    )
    .addHelpText(
      'after',
      `
Examples:
  $ synod keys generate operator.key issuer.key
  $ synod keys generate north --party north --address ws://10.0.0.1:7000 --operator OPERATOR-PUBLIC-KEY \\
      --issuer ISSUER-PUBLIC-KEY
  $ synod keys show net/node-0/replica.key
  $ synod keys encrypt net/client.key --passphrase-file passphrase.txt`,
    );

  keys.addCommand(defineGenerate().action(generateKeys));
  keys.addCommand(defineShow().action(showKey));

  keys
    .command('encrypt')
    .summary('encrypt a key file with a passphrase')
    .description(
      'On success, this file has the same key, and opens only with the passphrase. Its copies stay unencrypted.',
    )
    .argument('<file>', 'the key file')
    .addOption(passphraseFileOption())
    .action(encryptKeyFile);

  keys
    .command('decrypt')
    .summary('remove the passphrase from a key file')
    .description('On success, this file has the same key, and opens without a passphrase.')
    .argument('<file>', 'the key file')
    .addOption(passphraseFileOption())
    .action(decryptKeyFile);
  return keys;
}

const defineGenerate = () =>
  offlineCommand('generate')
    .summary('create a new key, and print its public key')
    .description(
      'On success, each file has a new key that opens with the passphrase as you see it, or with none if you give ' +
        "--unencrypted. The command prints the public keys. With --party, it prepares one organisation's files for " +
        '`synod genesis` instead.',
    )
    .argument(
      '<files...>',
      'the key files to create, which share a passphrase unless you type one for each; with --party, the one ' +
        'directory to create',
    )
    .addOption(passphraseFileOption())
    .addOption(new Option('--unencrypted', 'store the key without a passphrase').conflicts('passphraseFile'))
    .option(
      '--sign-state [network]',
      'also create FILE.sign-state, the file that protects a replica from double-signing (its sign-state); every ' +
        'new replica key for an existing network needs this; the optional path names that network (default: ' +
        '--network)',
    )
    .addOption(
      new Option(
        '--party <name>',
        "prepare your organisation's part of a new network, under this member name: create a directory with a " +
          'replica key, its sign-state, a client key, and the public file party.json for `synod genesis assemble`; ' +
          'needs --address and --operator',
      ).conflicts('signState'),
    )
    .option(
      '--address <url>',
      'with --party: the address at which the other members reach your replica, such as ws://10.0.0.1:7000',
    )
    .option(
      '--operator <key>',
      'with --party: the public key with which you will approve reconfigurations, in hex or as a file .pub',
    )
    .option(
      '--issuer <key>',
      'with --party: the public key with which you will admit your users, in hex or as a file .pub (default: your ' +
        'party has no issuer of its own)',
    );

type GenerateOptions = OptionsOf<typeof defineGenerate>;

async function generateParty(directory: string, options: GenerateOptions): Promise<void> {
  const { party: name, address, operator, issuer } = options;
  if (name === undefined || address === undefined || operator === undefined)
    throw usageError(
      'a founder needs --party, --address and --operator',
      "Give all three. `synod keys generate FILE` makes the operator's key.",
    );
  checkNameAndAddress(name, address);
  await requireEmptyDirectory(directory);

  const file = await createParty(
    directory,
    { name, address, issuer: issuer === undefined ? undefined : toHex(resolvePublicKey(issuer)) },
    resolvePublicKey(operator),
    await readNewKeyPassphrase(options),
  );
  await writeLine(describeSigningStep(file));
}

async function generateKeys(files: readonly string[], options: GenerateOptions): Promise<void> {
  const { signState, party, address, operator, issuer } = options;
  const isParty = (party ?? address ?? operator ?? issuer) !== undefined;
  const [first = ''] = files;
  if (files.length === 1) return (isParty ? generateParty : generateKey)(first, options);

  if (isParty || signState !== undefined) throw usageError('--party and --sign-state take only one path');
  const paths = files.map((file) => resolve(file));
  const taken = files.find((file, index) => existsSync(file) || paths.indexOf(resolve(file)) < index);
  if (taken !== undefined) throw usageError(`${taken}: the file already exists, or is named twice`, 'Give a new path.');
  for (const file of files) requireNewKeyPath(file);

  // A mistyped passphrase must leave no file, so that the same command can be repeated.
  const passphrases: (string | null)[] = [];
  const isShared = !asksKeyboard(options.passphraseFile);
  for (const file of files)
    passphrases.push((isShared ? passphrases[0] : undefined) ?? (await readNewKeyPassphrase(options, file)));

  for (const [index, file] of files.entries())
    await writeLine(`${await writeNewKey(file, passphrases[index]!, null)}  ${file}`);
}

async function generateKey(file: string, options: GenerateOptions): Promise<void> {
  const { signState } = options;
  if (signState === undefined && options.network !== undefined)
    throw usageError(
      '--network is only for --sign-state',
      "Add --sign-state for a replica's key, or leave --network out.",
    );

  requireNewKeyPath(file);
  if (signState !== undefined) planOutput('--sign-state', `${file}.sign-state`);

  const where = typeof signState === 'string' ? { network: signState } : options;
  if (signState !== undefined) announceDefaultTarget(where);
  const genesis = signState === undefined ? null : findGenesis(where).genesis;
  await writeLine(await writeNewKey(file, await readNewKeyPassphrase(options), genesis));
}

/** Writes a new key file, and a sign-state if a chain is given. Returns the public key in hex. */
async function writeNewKey(file: string, passphrase: string | null, genesis: Genesis | null): Promise<string> {
  const folder = dirname(file);
  const ofNode = [join(folder, REPLICA_KEY_FILE), join(folder, DATA_DIRECTORY, 'sign-state')];
  dropRootToOwnerOf([...ofNode, ...(genesis === null ? [] : [folder])]);

  const secret = SecretKey.generate();
  await writeKeyFile(file, secret, passphrase);
  if (genesis !== null) await createSignState(`${file}.sign-state`, secret, genesis);
  return toHex(secret.publicKey);
}

const defineShow = () =>
  new Command('show')
    .summary('print the public key of a key file')
    .description('Print the public key of a key file, and whether the file is encrypted.')
    .argument('<file>', 'the key file')
    .option(
      '--check',
      'also load the secret key, to check the passphrase and that the secret key matches the public key',
    )
    .option('--json', 'print JSON')
    .addOption(passphraseFileOption());

async function showKey(file: string, { json, check, passphraseFile }: OptionsOf<typeof defineShow>): Promise<void> {
  const { publicKey, encrypted } = inspectKeyFile(file);
  if (check === true) await openKeyFile(file, passphraseFile);
  if (json === true) return writeJson({ publicKey, encrypted, ...(check === true ? { checked: true } : {}) });
  await writeLine(
    `${publicKey}  ${encrypted ? 'encrypted' : 'not encrypted'}${check === true ? ', opens, and the secret key matches' : ''}`,
  );
}

async function encryptKeyFile(file: string, { passphraseFile }: { passphraseFile?: string }): Promise<void> {
  if (inspectKeyFile(file).encrypted)
    throw usageError(
      `${file} is encrypted already`,
      'To change the passphrase: `synod keys decrypt`, then encrypt again.',
    );

  const passphrase = await requirePassphrase({ file: passphraseFile, purpose: file, isNew: true });
  await changePassphrase(file, { oldFile: undefined, passphrase });
  await writeLine(`${file} is encrypted now; a copy of the old file elsewhere is not`);
}

async function decryptKeyFile(file: string, { passphraseFile }: { passphraseFile?: string }): Promise<void> {
  if (!inspectKeyFile(file).encrypted) throw usageError(`${file} is not encrypted`, 'There is nothing to do.');
  await changePassphrase(file, { oldFile: passphraseFile, passphrase: null });
  await writeLine(`${file} is not encrypted any more: anyone who reads it can sign with it`);
}

/** [REC-51] If the config beside the key names that key, holds the node's lock. A repair could replace the key. */
async function changePassphrase(
  file: string,
  { oldFile, passphrase }: { readonly oldFile: string | undefined; readonly passphrase: string | null },
): Promise<void> {
  dropRootToOwnerOf([file]);
  const rewrite = async () => rewriteKeyFile(file, await openKeyFile(file, oldFile), passphrase);

  const config = loadConfig(join(dirname(file), CONFIG_FILE));
  const isThisKey = (path: string | null) =>
    path !== null && existsSync(path) && realpathSync(path) === realpathSync(file);
  const isKeyOfNode = !('refused' in config) && [config.key, config.nextKey].some(isThisKey);
  await (isKeyOfNode ? withFolderLock(config, rewrite) : rewrite());
}
