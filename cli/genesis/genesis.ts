// `synod genesis`: creates a network among organisations ("parties") that do not trust each other.
// docs/how-to/found-a-network.md has the steps for operators.
//
// `synod init` (init.ts) makes all keys on one machine, so its user could sign for every member. Here no secret leaves
// its owner:
//   1. Each party runs `keys generate --party` (keys.ts), and sends out a signed file with its name, address and public
//      keys (party-files.ts).
//   2. Anybody runs `genesis assemble` on these files, and sends the genesis document to all parties.
//   3. Each party runs `genesis show`, reviews the document, and compares its chain id with every other party.
//   4. Each party runs `genesis accept`, which writes the document and a config into the party's directory.
//
// Nobody needs to trust the assembler:
//   - `show` and `accept` fail unless the document has the party's own name, keys and address unchanged (FND-2).
//   - The chain id is the hash of the whole document. Parties with the same id have the same members and parameters.
//   - `accept` takes the id that was compared, so the file cannot be swapped between the two steps.
//   - `accept` refuses once the key has started on a chain, and writes the config last. An interrupted call leaves
//     nothing that could start.
//
// Example: the assembler replaces the key of south with a key of its own. If south gets that document, `show` fails
// there. If south gets the correct document and the others get the false one, their chain ids differ in step 3.

import { rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { type Address, type LoadedGenesis, loadGenesis, type NodeConfigDocument } from '../../daemon/config.ts';
import { GuardError } from '../../keys/errors.ts';
import { syncDirectory } from '../../keys/first-file.ts';
import { isBound } from '../../keys/guard/sign-state.ts';
import { openSignState } from '../../keys/guard/sign-state-file.ts';
import type { Party } from '../../keys/party.ts';
import { membersMin } from '../../protocol/base/modes.ts';
import { printable } from '../../protocol/base/printable.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { keyOf } from '../reconfigure/member.ts';
import { isDriver } from '../shared/drivers.ts';
import { Complaint, orComplain, usageError } from '../shared/errors.ts';
import { bytesOf } from '../shared/input-files.ts';
import {
  CONFIG_FILE,
  DATA_DIRECTORY,
  everyInterface,
  GENESIS_FILE,
  HTTP_PORT_OFFSET,
  json,
  newGenesis,
  REPLICA_KEY_FILE,
  SCHEMA_FILE,
  writeSchema,
} from '../shared/network-files.ts';
import { collected, hostList, type OptionsOf, protocolOption, wholeNumber } from '../shared/options.ts';
import { writeLine } from '../shared/output.ts';
import { becomeOwnerOf } from '../shared/owner.ts';
import { appOption, appSettingsOption, demandIssuer, foundedApp, parametersFor } from './app-option.ts';
import { genesisInWords } from './genesis-words.ts';
import { parametersOf } from './init.ts';
import { isAddress, ownPartyIn, readParty, signStateIn } from './party-files.ts';

export function genesisCommand() {
  const genesis = new Command('genesis')
    .description('found a network whose parties each make their own keys')
    .addHelpText(
      'after',
      `
Each party begins with \`synod keys generate --party\`. docs/how-to/found-a-network.md has all steps.

Examples:
  $ synod genesis assemble north.json south.json east.json west.json --name harbour --out genesis.json
  $ synod genesis show genesis.json --party north
  $ synod genesis accept genesis.json --party north --chain CHAIN_ID`,
    );
  genesis.addCommand(defineAssemble().action(assemble));
  genesis
    .command('show')
    .description('show members, parameters, tolerated faults, and the chain id in words')
    .argument('<file>')
    .option('--party <dir>', 'your directory: exit code 3 unless the document holds your party unchanged')
    .action(show);
  genesis.addCommand(defineAccept().action(accept));
  return genesis;
}

function hostAndPort(text: string): Address {
  if (/[,=]/.test(text)) throw new InvalidArgumentError('one host:port.');
  const { host, port } = hostList(text)[0]!;
  return { host, port };
}

const defineAssemble = () =>
  new Command('assemble')
    .description('write a genesis document from the files of all parties; needs no secret')
    .argument('<parties...>', 'the party.json of each member, in the order of the members')
    .requiredOption('--name <name>', 'name of the network')
    .requiredOption('--out <file>', 'a new file')
    .addOption(protocolOption())
    .option('--param <name=value>', 'a protocol parameter, such as viewTimeoutMs=1000; may be repeated', collected)
    .option(
      '--issuer <key>',
      'a public key or key file that may admit clients; may be repeated (default: anybody may write)',
      collected,
    )
    .addOption(appOption())
    .addOption(appSettingsOption())
    .option('--policy <n>', 'how many operators must sign a change (default: a quorum)', wholeNumber(1, 128));

async function assemble(files: readonly string[], options: OptionsOf<typeof defineAssemble>): Promise<void> {
  const { name, out, protocol, param = [], issuer, policy } = options;
  const members = files.map(readParty);
  if (members.length < membersMin(protocol))
    throw usageError(`${protocol} needs at least ${membersMin(protocol)} parties`, 'Give the file of every party.');
  for (const [index, { address }] of members.entries()) {
    const first = members.findIndex((other) => other.address === address);
    if (first < index)
      throw usageError(
        `${files[first]} and ${files[index]} both have the address ${address}`,
        'Give each party once, with its own address.',
      );
  }
  demandIssuer(options, issuer);
  const issuers = issuer?.map((key) => toHex(keyOf(key)));
  const rest = {
    ...(policy === undefined ? {} : { policy: { signatures: policy } }),
    issuers,
    app: await foundedApp(options),
  };
  const { document } = newGenesis(
    { name, protocol, members, parameters: { ...parametersFor(options), ...parametersOf(param) }, ...rest },
    () => 'Correct that option or party. Members count from 0, in the order of the files.',
  );
  writeFileSync(out, document, { flag: 'wx' });
  await writeLine(`next: send ${out} to all ${members.length} parties, for \`synod genesis show FILE --party DIR\``);
}

/** Loads the assembler's file. A parser's message may quote the file, which must not control the terminal. */
function loadUntrusted(file: string): LoadedGenesis {
  const loaded = loadGenesis(native, file);
  return 'refused' in loaded ? orComplain<LoadedGenesis>({ ...loaded, problem: printable(loaded.problem) }) : loaded;
}

async function show(file: string, { party }: { readonly party?: string }): Promise<void> {
  const { genesis } = loadUntrusted(file);
  // Check first: a party that was changed must have no words to read out.
  const own = party === undefined ? null : ownPartyIn(genesis, party);
  for (const line of genesisInWords(genesis, Date.now())) await writeLine(line);
  if (own === null) return writeLine('no party was checked: if you are a founder, add --party DIR');
  await writeLine(`${own.name} is in the document unchanged`);
  await writeLine(`first: compare all the words with each of the ${genesis.initial.members.length - 1} other members`);
  await writeLine(`next: synod genesis accept ${file} --party ${party} --chain ${toHex(genesis.chainId)}`);
}

const defineAccept = () =>
  new Command('accept')
    .description('write the genesis document and a config into your directory')
    .argument('<file>')
    .requiredOption('--party <dir>', 'your directory')
    .requiredOption('--chain <id>', 'the chain id whose words you have compared')
    .option(
      '--listen <host:port>',
      "for peers and clients (default: every interface, at your address's port)",
      hostAndPort,
    )
    .option('--http <host:port>', `the HTTP API (default: loopback, ${HTTP_PORT_OFFSET} above that port)`, hostAndPort)
    .option('--passphrase-file <file>', 'the replica reads its passphrase from this file (default: SYNOD_PASSPHRASE)');

type AcceptOptions = OptionsOf<typeof defineAccept>;

/** [FND-2] */
async function accept(file: string, options: AcceptOptions): Promise<void> {
  const { genesis, document } = loadUntrusted(file);
  const { chainId } = genesis;
  const { party: directory } = options;
  if (toHex(chainId) !== options.chain)
    throw new Complaint({
      code: 'genesis-differs',
      sentence: `${file} does not have the chain id ${options.chain}`,
      remedy:
        'Run `synod genesis show` on this file, and compare the words again. Mail or an editor may have changed its line ends: it must be the same, byte for byte.',
    });
  const party = ownPartyIn(genesis, directory);
  becomeOwnerOf([join(directory, REPLICA_KEY_FILE)]);
  const config = json(configOf(genesis, party, options));
  const configFile = join(directory, CONFIG_FILE);
  const path = signStateIn(directory);
  const opened = await openSignState(path, { publicKey: bytesOf(party.publicKey), chainId });
  if (opened === undefined) throw new GuardError('guard-missing', { path });
  try {
    if (isBound(opened.state))
      throw usageError(`${party.name} has already started on this chain`, `To change a setting, edit ${configFile}.`);
    // The config comes last, so that an interrupted call leaves nothing that could start.
    rmSync(configFile, { force: true });
    writeFileSync(join(directory, GENESIS_FILE), document, { flush: true });
    writeSchema(directory);
    writeFileSync(configFile, config, { flush: true });
    await syncDirectory(directory);
  } finally {
    await opened.file.close();
  }
  const { app } = genesis.initial;
  const page = app && isDriver(app) ? 'docs/how-to/run-a-stock-ledger.md' : 'docs/how-to/run-an-application.md';
  if (app !== undefined) await writeLine(`first: install the application ${app.name}, as ${page} says`);
  await writeLine(`next: synod start ${configFile}`);
}

function configOf({ initial: { members } }: Genesis, own: Party, options: AcceptOptions): NodeConfigDocument {
  const url = new URL(own.address);
  const behindProxy = url.protocol === 'wss:';
  if (behindProxy && options.listen === undefined)
    throw usageError(`${own.address} is a TLS proxy`, 'Give --listen HOST:PORT, to which the proxy forwards.');
  // A URL leaves out the default port.
  const listen = options.listen ?? { host: everyInterface(url.hostname), port: Number(url.port || 80) };
  const http = options.http ?? { host: '127.0.0.1', port: listen.port + HTTP_PORT_OFFSET };
  if (http.port > 65_535) throw usageError(`there is no port ${http.port} for the HTTP API`, 'Give --http HOST:PORT.');
  const peers = members
    .filter(({ name }) => name !== own.name)
    .map(({ name, address = '' }) => {
      if (!isAddress(address)) throw usageError(`${name} has no usable address`, 'Have the document assembled again.');
      return [name, address];
    });
  return {
    $schema: `./${SCHEMA_FILE}`,
    genesis: GENESIS_FILE,
    member: own.name,
    key: REPLICA_KEY_FILE,
    ...(options.passphraseFile === undefined ? {} : { passphraseFile: resolve(options.passphraseFile) }),
    dataDir: DATA_DIRECTORY,
    listen: behindProxy ? { ...listen, behindProxy } : listen,
    peers: Object.fromEntries(peers),
    http,
  };
}
