// `synod observe`: makes an observer's folder from a genesis document, and runs the observer.
//
// This observer is the light client of a ledger on the same host. It verifies every block, so the ledger can believe its
// HTTP API. So the API listens only on loopback, needs no token, and submits under the observer's key. One grant then
// covers reading and writing.
//
// The folder is an ordinary node's folder, and is written completely or not at all. If it exists, the command only runs
// the node, so a supervisor can repeat the same command.

import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { Command } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import {
  dataPaths,
  type LoadedGenesis,
  loadConfig,
  loadGenesis,
  type NodeConfigDocument,
  recoveriesFile,
} from '../../daemon/config.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { fillFolder } from '../../storage/files.ts';
import { orComplain, usageError } from '../shared/errors.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import * as files from '../shared/network-files.ts';
import { collected, type OptionsOf, wholeNumber } from '../shared/options.ts';
import { note } from '../shared/output.ts';
import { freePortRange } from '../shared/ports.ts';
import { start } from './start.ts';

const LOOPBACK = '127.0.0.1';
const DEFAULT_PORT = 8100;

const define = () =>
  new Command('observe')
    .summary('make and run an observer for your own ledger')
    .description(
      'Run an observer (a full node without a vote) that verifies and keeps every block, and serves the HTTP API ' +
        "on loopback without a token. The first run makes the node's folder, and later runs go on from there.",
    )
    .argument('<genesis>', "the network's genesis document, from somebody whom you trust")
    .argument('[folder]', "the folder for the observer's key, config and log", 'observer')
    .option(
      '--port <port>',
      `the port of the HTTP API (default: that of the first run, or ${DEFAULT_PORT})`,
      wholeNumber(1, 65_535),
    )
    .option(
      '--source <url>',
      'on the first run: also read from the node at this ws:// address, if the members of the genesis document are ' +
        'hidden or gone; repeat for several',
      collected,
    )
    .addHelpText(
      'after',
      `
On a permissioned network the observer waits until an issuer has granted its key.
The key is stored without a passphrase, and every program on this host can submit under it.

Examples:
  $ synod observe genesis.json
  $ synod observe genesis.json /var/lib/observer --port 8200 --source ws://10.0.0.9:7000`,
    );

type Options = OptionsOf<typeof define>;

export const observeCommand = () => define().action(observe);

async function observe(file: string, folder: string, options: Options): Promise<void> {
  const loaded = orComplain(loadGenesis(native, file));
  const path = join(folder, files.CONFIG_FILE);
  if (!existsSync(path)) await createObserver(folder, loaded, options);
  const config = orComplain(loadConfig(path));
  if (!equalBytes(orComplain(loadGenesis(native, config.genesis)).genesis.chainId, loaded.genesis.chainId))
    throw usageError(`${folder} belongs to another chain than ${file}`, 'Give a new folder.');
  if (options.source?.some((url) => !config.sources.some((source) => source.url === url)))
    throw usageError(`--source: ${folder} exists already`, `Add the node to \`sources\` in ${path}.`);
  const http = config.http && { ...config.http, port: options.port ?? config.http.port };
  note(`The observer's key is ${inspectKeyFile(config.key).publicKey}`);
  if (http !== null) note(`Its HTTP API is http://${http.host}:${http.port}`);
  await start(path, { observe: true, http });
}

async function createObserver(folder: string, { genesis, document }: LoadedGenesis, options: Options): Promise<void> {
  const { port = DEFAULT_PORT, source = [] } = options;
  await files.refuseToOverwrite(resolve(folder));
  if (source.length === 0 && genesis.initial.members.every(({ address }) => address === undefined))
    throw usageError('the genesis document has no addresses', "Give a node's address with --source.");
  const secret = SecretKey.generate();
  const open = { access: 'open' } as const;
  const config = {
    genesis: files.GENESIS_FILE,
    member: `observer-${toHex(secret.publicKey.subarray(0, 4))}`,
    key: files.REPLICA_KEY_FILE,
    dataDir: files.DATA_DIRECTORY,
    listen: { host: LOOPBACK, port: await freePortRange(LOOPBACK, 1, [port]) },
    http: { host: LOOPBACK, port, roles: { read: open, submit: open, metrics: open }, signWithNodeKey: true },
    peers: {},
    sources: Object.fromEntries(source.map((url, index) => [`source-${index}`, url])),
    retainBlocks: 'all',
    log: { format: 'pretty' },
  } satisfies NodeConfigDocument;
  const checked = loadConfig(folder, JSON.stringify(config));
  if ('refused' in checked) throw usageError(`--source: give ${checked.problem}`);
  await fillFolder(resolve(folder), async (draft) => {
    const copy = join(draft, files.GENESIS_FILE);
    mkdirSync(join(draft, files.DATA_DIRECTORY), { mode: 0o700 });
    writeFileSync(copy, document);
    if (genesis.recoveries) writeFileSync(recoveriesFile(copy), `${genesis.recoveries.map(toHex).join('\n')}\n`);
    writeFileSync(join(draft, files.CONFIG_FILE), files.json(config));
    await writeKeyFile(join(draft, files.REPLICA_KEY_FILE), secret, null);
    await files.createSignState(dataPaths(join(draft, files.DATA_DIRECTORY)).signState, secret, genesis);
  });
}
