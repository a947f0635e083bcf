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
import { describeGenesis } from './genesis-words.ts';
import { parametersOf } from './init.ts';
import { isAddress, ownPartyIn, readParty, signStateIn } from './party-files.ts';

export function genesisCommand() {
  const genesis = new Command('genesis')
    .summary('create a network among organisations that do not trust each other')
    .description(
      'Create a network among organisations that do not trust each other, so that no secret key leaves its owner. ' +
        'Each organisation, called a party, runs one member. Each party first runs `synod keys generate --party`. ' +
        'One of them runs `genesis assemble`, and then each runs `genesis show` and `genesis accept`.',
    )
    .addHelpText(
      'after',
      `
docs/how-to/found-a-network.md has all steps.

Examples:
  $ synod genesis assemble north.json south.json east.json west.json --name harbour --out genesis.json
  $ synod genesis show genesis.json --party north
  $ synod genesis accept genesis.json --party north --chain CHAIN_ID`,
    );
  genesis.addCommand(defineAssemble().action(assemble));
  genesis
    .command('show')
    .summary('review a genesis file before you accept it')
    .description(
      'Print the members, parameters and fault tolerance of a genesis file. Its hash, the chain id, is also ' +
        'printed as 32 English words, which you compare with every other party, for example by telephone.',
    )
    .argument('<file>', 'the genesis file to review')
    .option(
      '--party <dir>',
      'the directory that `synod keys generate --party` made for you; the exit code is 3 unless the genesis file ' +
        'has your name, keys and address unchanged',
    )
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
    .summary('build a genesis file from the public files of all parties')
    .description(
      'Build a genesis file from the public files of all parties. This needs no secret key, so anybody can do it.',
    )
    .argument(
      '<parties...>',
      'one party.json from each member, as `synod keys generate --party` wrote it; the members are numbered in ' +
        'this order',
    )
    .requiredOption('--name <name>', 'the name of the network')
    .requiredOption('--out <file>', 'the genesis file to create')
    .addOption(protocolOption())
    .option(
      '--param <name=value>',
      'set a consensus parameter, such as viewTimeoutMs=1000 (docs/reference/wire.md lists them); repeat for ' +
        'several',
      collected,
    )
    .option(
      '--issuer <key>',
      'make the network permissioned: only clients that this issuer puts on the allowlist may write and, by ' +
        "default, read; give the issuer's key file or public key in hex, and repeat for several (default: anybody " +
        'may write and read)',
      collected,
    )
    .addOption(appOption())
    .addOption(appSettingsOption())
    .option(
      '--policy <n>',
      'the number of operators who must sign a later reconfiguration (default: the size of a quorum at that time, ' +
        'such as 3 of 4)',
      wholeNumber(1, 128),
    );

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
  for (const line of describeGenesis(genesis, Date.now())) await writeLine(line);
  if (own === null) return writeLine('no party was checked: if you are a founder, add --party DIR');
  await writeLine(`${own.name} is in the document unchanged`);
  await writeLine(`first: compare all the words with each of the ${genesis.initial.members.length - 1} other members`);
  await writeLine(`next: synod genesis accept ${file} --party ${party} --chain ${toHex(genesis.chainId)}`);
}

const defineAccept = () =>
  new Command('accept')
    .summary('install a reviewed genesis file, and write your config')
    .description(
      "Copy a reviewed genesis file into your party's directory, and write your replica's config there. The " +
        'replica can then be started.',
    )
    .argument('<file>', 'the genesis file that you have reviewed with `synod genesis show`')
    .requiredOption('--party <dir>', 'the directory that `synod keys generate --party` made for you')
    .requiredOption(
      '--chain <id>',
      'the chain id in hex, as `synod genesis show` printed it when you compared it with the other parties; a ' +
        'file with another id is refused',
    )
    .option(
      '--listen <host:port>',
      'listen here for other replicas and for clients (default: all interfaces, on the port of your address in ' +
        'party.json)',
      hostAndPort,
    )
    .option(
      '--http <host:port>',
      `serve the HTTP API here (default: 127.0.0.1, on the port of --listen plus ${HTTP_PORT_OFFSET})`,
      hostAndPort,
    )
    .option(
      '--passphrase-file <file>',
      "write this path into the config, so that the replica reads its key's passphrase from there at each start " +
        '(default: the replica uses SYNOD_PASSPHRASE)',
    );

type AcceptOptions = OptionsOf<typeof defineAccept>;

/**
 * [FND-2] Writes the genesis document and a config into the party's directory, if the document has the compared chain
 * id and the party's own entry unchanged.
 */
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
