// `synod observe`: the one command that makes an observer's folder, for a terminal, for systemd and for Kubernetes.
//
// An observer is the light client of a ledger. It verifies every block, so the ledger can believe its HTTP API. By
// default that API listens only on loopback, and gives no more access than the chain does: on a permissioned chain it
// needs tokens. With `--leave-open` it needs none, and submits under the observer's key, so one grant covers reading
// and writing.
//
// Invariant: no option offers access without a token to other hosts, unless the operator allows that too
// (shared/config-guard.ts). A new observer whose HTTP API other hosts can reach requires tokens. An existing one may have
// callers without a token, so its operator must choose.
//
// The folder is an ordinary node's folder, and is written completely or not at all. All options are saved in its
// config, so the other commands and the systemd unit see the same node. A supervisor can repeat the same command.

import { existsSync, mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Command, Option } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { hasIssuers } from '../../daemon/access/access.ts';
import { accessModeOf } from '../../daemon/access/openness.ts';
import { type TokenSet, TokenStore, tokenSetSchema } from '../../daemon/access/tokens.ts';
import {
  dataPaths,
  type LoadedGenesis,
  loadConfig,
  loadGenesis,
  type NodeConfig,
  type NodeConfigDocument,
  recoveriesFile,
} from '../../daemon/config.ts';
import { loadKeyPair } from '../../daemon/http/key-pair.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { fillFolderAtomically } from '../../storage/files.ts';
import {
  allowHttpConfigOption,
  exposeOption,
  hostNameOption,
  httpsSettingsOf,
  metricsOption,
  metricsRoleAt,
  readConfigDocument,
  tlsCertOption,
  tlsKeyOption,
  validateConfigDocument,
} from '../shared/config-edits.ts';
import { guardConfig, listHttpEntrances } from '../shared/config-guard.ts';
import { applySetting, configSettingOption } from '../shared/config-setting.ts';
import { unwrapOrThrow, usageError } from '../shared/errors.ts';
import { readJsonFile } from '../shared/input-files.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { httpUrlOf, loadNodeConfigAsOwner } from '../shared/network.ts';
import * as files from '../shared/network-files.ts';
import { collectValues, type OptionsOf, parseHostAndPort, passphraseFileOption } from '../shared/options.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { createFile } from '../shared/output-files.ts';
import type { PartyFile } from '../shared/party-files.ts';
import { keepPartyFiles, readKeptPartyFiles } from '../shared/party-record.ts';
import { asksKeyboard, readNewKeyPassphrase } from '../shared/passphrase.ts';
import { findFreePortRange } from '../shared/ports.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { integerParser } from '../shared/values.ts';
import { closeOption, leaveOpenOption, requireTokens, saveEditedConfig } from './anonymous-access.ts';
import { runNode } from './start.ts';
import { EXPORT_BYTES_MAX, importTokenSet } from './token.ts';

const LOOPBACK = '127.0.0.1';
const DEFAULT_PORT = 8100;
const remedies = { leaveOpen: 'Add --close to require a token from every caller' };

const define = () =>
  new Command('observe')
    .summary('make and run an observer (a node without a vote)')
    .description(
      'On success, the folder holds an observer of this chain with your options, and other hosts get no access ' +
        'that you have not allowed. An observer is a full node without a vote, which verifies and keeps every block. ' +
        'By default its HTTP API listens on loopback, and needs tokens if the chain is permissioned. The first run ' +
        'makes the folder. Without --init, the command then runs the observer.',
    )
    .argument('<genesis>', "the network's genesis document, from somebody whom you trust")
    .argument('[folder]', "the folder for the observer's key, config and log", 'observer')
    .option('--init', "only write the folder and print the observer's public key, for systemd or Kubernetes")
    .option('--port <port>', `the port of the HTTP API (default: ${DEFAULT_PORT})`, integerParser(1, 65_535))
    .addOption(
      new Option('--http <host:port>', 'the address and port of the HTTP API')
        .argParser(parseHostAndPort)
        .conflicts('port'),
    )
    .addOption(hostNameOption())
    .addOption(tlsCertOption())
    .addOption(tlsKeyOption())
    .addOption(allowHttpConfigOption())
    .addOption(metricsOption())
    .option('--tokens <file>', 'import this output of `synod node token export`, such as the tokens of your member')
    .addOption(closeOption())
    .addOption(leaveOpenOption())
    .option(
      '--listen <host:port>',
      'listen here for the SDK and for other observers (default: a free port on loopback)',
      parseHostAndPort,
    )
    .addOption(exposeOption())
    .option(
      '--source <url>',
      'also use the node at this ws:// address, such as your own member, which is enough if the other members are ' +
        'hidden or gone; repeat for several',
      collectValues,
    )
    .addOption(configSettingOption())
    .addOption(passphraseFileOption())
    .addOption(
      new Option('--unencrypted', 'with --init: store the key without a passphrase').conflicts('passphraseFile'),
    )
    .addHelpText(
      'after',
      `
On a permissioned network the observer waits until an issuer has granted its key.
A new observer requires tokens on such a network, and also if it has a host name, a certificate, or an HTTP address
beyond loopback. With --leave-open it requires none: every caller can read, and submit under the observer's key.
Without --init, a new key is encrypted only if --passphrase-file or SYNOD_PASSPHRASE gives a passphrase.

Examples:
  $ synod observe genesis.json
  $ synod observe genesis.json /var/lib/synod --init --close
  $ synod observe genesis.json --http 0.0.0.0:8100 --host-name node.example --tls-cert tls.crt --tls-key tls.key`,
    );

type Options = OptionsOf<typeof define>;

export const observeCommand = () => define().action(runObserver);

async function runObserver(file: string, folder: string, options: Options): Promise<void> {
  const loaded = unwrapOrThrow(loadGenesis(native, file));
  const tokens = options.tokens === undefined ? null : readTokenExport(options.tokens);
  const path = join(folder, files.CONFIG_FILE);
  let newPassphrase: string | null = null;
  if (existsSync(path)) {
    const existing = loadNodeConfigAsOwner(path);
    if (!equalBytes(unwrapOrThrow(loadGenesis(native, existing.genesis)).genesis.chainId, loaded.genesis.chainId))
      throw usageError(`${folder} belongs to another chain than ${file}`, 'Give a new folder.');
    await updateObserver(existing, options);
  } else newPassphrase = await createObserver(folder, loaded, readKeptPartyFiles(file), options);
  if (tokens !== null) await importTokenSet(loadNodeConfigAsOwner(path), tokens, options);

  const config = unwrapOrThrow(loadConfig(path));
  const { publicKey } = inspectKeyFile(config.key);
  printNotice(`The observer's key is ${publicKey}`);
  if (config.http !== null) printNotice(`Its HTTP API is ${httpUrlOf(config)}`);

  if (config.http !== null && accessModeOf(config, 'read', hasIssuers(loaded.genesis.initial)) === 'token') {
    const create = commandLine`synod node token create NAME ${folder} --role submit,read`;
    const names = new TokenStore(config.dataDir).listNames();
    printNotice(
      `That API requires tokens. ${names.length > 0 ? `It has: ${names.join(', ')}` : `To get one: ${create}`}`,
    );
    if (options.leaveOpen) printNotice(`--leave-open opens no closed observer. For that, edit http.roles in ${path}.`);
  }

  const { init, passphraseFile } = options;
  if (!init && newPassphrase !== null) {
    // A pipe or the environment gives the passphrase only once. The node deletes the variable when it opens the key.
    process.env.SYNOD_PASSPHRASE = newPassphrase;
    return runNode(path, { observe: true });
  }
  if (!init) return runNode(path, { observe: true, ...(passphraseFile && { passphraseFile }) });

  await writeLine(publicKey);
  printNotice(`next: ${suggestStartCommand(path, commandLine`synod start ${folder} --observe`)}`);
}

const readTokenExport = (file: string): TokenSet =>
  readJsonFile(file, tokenSetSchema, EXPORT_BYTES_MAX, (problem) =>
    usageError(`--tokens ${file}: ${problem}`, 'Give the output of `synod node token export`.'),
  );

/** Writes the options into the document, and returns the resulting config. @throws CommandError, TlsFileError */
async function applyOptions(file: string, document: NodeConfigDocument, options: Options): Promise<NodeConfig> {
  const { port, metrics } = options;
  const { names, tls } = httpsSettingsOf(options);
  // A pod repeats its options at each start, which a half-finished renewal must not stop (HTTP-14).
  if (tls && !isDeepStrictEqual(tls, document.http?.tls)) await loadKeyPair(tls);
  const http = {
    ...options.http,
    ...(port && { port }),
    ...(names && { names }),
    ...(tls && { tls }),
    ...(metrics && { roles: { ...document.http?.roles, ...metricsRoleAt(metrics) } }),
  };
  if (Object.keys(http).length > 0) document.http = { host: LOOPBACK, port: DEFAULT_PORT, ...document.http, ...http };

  if (options.listen) Object.assign(document.listen, options.listen);
  for (const url of options.source ?? []) addSource(document, url);
  for (const setting of options.set ?? []) applySetting(document, setting);
  return validateConfigDocument(file, document);
}

function addSource(document: NodeConfigDocument, url: string): void {
  if (!/^wss?:\/\//.test(url) || !URL.canParse(url))
    throw usageError('--source: give an address such as ws://10.0.0.2:7000 or wss://host:7000');

  const { sources = {} } = document;
  if (Object.values(sources).some((source) => (typeof source === 'string' ? source : source.url) === url)) return;

  let index = 0;
  while (`source-${index}` in sources) index += 1;
  document.sources = { ...sources, [`source-${index}`]: url };
}

async function updateObserver(before: NodeConfig, options: Options): Promise<void> {
  const { file } = before;
  const document = readConfigDocument(file);
  await applyOptions(file, document, options);
  if (options.close) requireTokens(document);

  if (await saveEditedConfig(before, document, { consent: options, remedies }))
    printNotice(`The options are saved in ${file}. If the observer is running already, restart it.`);
}

async function buildObserverConfig(
  file: string,
  { publicKey }: SecretKey,
  isPermissioned: boolean,
  options: Options,
): Promise<NodeConfigDocument> {
  const port = options.http?.port ?? options.port ?? DEFAULT_PORT;
  const open = { access: 'open' } as const;
  // Without `roles`, the access follows the chain, which may get its issuers after the genesis document.
  const roles = options.leaveOpen && { roles: { read: open, submit: open, metrics: open } };
  const document: NodeConfigDocument = {
    genesis: files.GENESIS_FILE,
    member: `observer-${toHex(publicKey.subarray(0, 4))}`,
    key: files.REPLICA_KEY_FILE,
    dataDir: files.DATA_DIRECTORY,
    listen: options.listen ?? { host: LOOPBACK, port: await findFreePortRange(LOOPBACK, 1, [port]) },
    http: { host: LOOPBACK, port, ...roles, signWithNodeKey: true },
    peers: {},
    sources: {},
    retainBlocks: 'all',
    log: { format: options.init ? 'json' : 'pretty' },
  };
  if (isPermissioned && !options.leaveOpen) requireTokens(document);

  const config = await applyOptions(file, document, options);
  const isExposed = (['read', 'submit'] as const).some((role) => listHttpEntrances(config, role).length > 0);
  if (options.close || (isExposed && !options.leaveOpen)) requireTokens(document);

  // Only `--close` outranks a `--set` that opens a role, as it does in each later run of the same command.
  if (!options.close) await applyOptions(file, document, options);
  return document;
}

/** Returns the passphrase of the new key, or null if it has none. */
async function createObserver(
  folder: string,
  { genesis, document }: LoadedGenesis,
  partyFiles: readonly PartyFile[],
  options: Options,
) {
  await files.requireEmptyDirectory(resolve(folder));
  const secret = SecretKey.generate();
  const file = join(folder, files.CONFIG_FILE);
  const config = await buildObserverConfig(file, secret, hasIssuers(genesis.initial), options);
  const guarded = guardConfig(file, config, { epochs: [genesis.initial], consent: options, remedies });

  const hasGivenAddress = Object.keys({ ...config.peers, ...config.sources }).length > 0;
  if (!hasGivenAddress && genesis.initial.members.every(({ address }) => usableAddress(address) === undefined))
    throw usageError('the genesis document has no addresses', "Give a node's address with --source.");

  // The backups of a service leave its host, and hold the key.
  const passphrase = options.init || !asksKeyboard(options.passphraseFile) ? await readNewKeyPassphrase(options) : null;
  await fillFolderAtomically(resolve(folder), async (draft) => {
    const copy = join(draft, files.GENESIS_FILE);
    mkdirSync(join(draft, files.DATA_DIRECTORY), { mode: 0o700 });
    createFile(copy, document);
    await keepPartyFiles(copy, partyFiles);
    if (genesis.recoveries) createFile(recoveriesFile(copy), `${genesis.recoveries.map(toHex).join('\n')}\n`);
    await guarded.write(join(draft, files.CONFIG_FILE));
    await writeKeyFile(join(draft, files.REPLICA_KEY_FILE), secret, passphrase);
    await files.createSignState(dataPaths(join(draft, files.DATA_DIRECTORY)).signState, secret, genesis);
  });
  return passphrase;
}
