// `synod genesis`: creates a network among organisations ("parties") that do not trust each other.
// docs/manual/found-a-network.md has the steps for operators.
//
// `synod init` (init.ts) makes all keys on one machine, so its user could sign for every member. Here no secret leaves
// its owner:
//   1. Each party runs `keys generate --party` (keys.ts) on its host, which writes a file with its name, address and
//      public keys (party-files.ts). On its own machine, the party signs that file with `genesis sign`.
//   2. Anybody runs `genesis assemble` on these files, and sends the document and the signed files to all parties.
//   3. Each party runs `genesis show`, reviews the document, and compares its chain id with every other party.
//   4. Each party runs `genesis accept`, which writes all of that and a config into the party's directory.
//
// A node that comes later runs `genesis join` instead of all four steps. The chain exists by then, so one command can
// write the key, its sign-state and the config. Either way, deploy/enable.sh then starts the node.
//
// Nobody needs to trust the assembler:
//   - `show` and `accept` fail unless the document has the party's own name, keys and address unchanged (FND-2).
//   - `show` names an issuer's party only from a file that has this document's keys (FND-10, party-record.ts).
//   - The chain id is the hash of the whole document. Parties with the same id have the same members and parameters.
//   - `accept` takes the id that was compared, so the file cannot be swapped between the two steps.
//   - `accept` refuses once the key has started on a chain, and writes the config last. An interrupted call leaves
//     nothing that could start.
//
// The reasons for this design:
//   - The sign-state is made with the key, in its final folder, because only then is it certain that the key has signed
//     nothing. A first start could not tell a new directory from a wiped one. The chain id depends on the key, so the
//     file begins with a chain id of zeros (FND-4).
//   - The parties' signatures stay out of the document. They cannot show who a party is, because a dishonest assembler
//     can sign a false party with new keys. Once the members are confirmed, they do show whose issuer is whose.
//   - `show` writes nothing, so it is safe on any file. `accept` must refuse a document that lacks the party, so `join`
//     is another command and no option.
//   - A step that needs a person is a command, and all other steps are enable.sh. That is a shell script, so that an
//     administrator can read what root will do. `accept` gives up root, and can be repeated until the first start.
//
// A shorter recipe must also keep these safeguards:
//   - Only checked files of the release are installed, and the services run without privileges.
//   - Keys are encrypted, and no passphrase is an argument. Each party has an operator key and an issuer key, which
//     have their own passphrases and stay offline.
//   - The application's code never runs where it can read a key. Only root can change that code, or read the stored
//     passphrase.
//   - The HTTP API listens on loopback by default, and no token exists unless somebody makes one.
//   - Backups are daily and checked, hold neither a passphrase nor the real sign-state, and leave the host.
//
// Example: the assembler replaces the key of south with a key of its own. If south gets that document, `show` fails
// there. If south gets the correct document and the others get the false one, their chain ids differ in step 3.

import { existsSync, mkdirSync, rmSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { z } from 'zod';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { hasIssuers } from '../../daemon/access/access.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import {
  configJsonSchema,
  fileBytesMax,
  type LoadedGenesis,
  loadGenesis,
  type NodeConfigDocument,
} from '../../daemon/config.ts';
import { GuardError } from '../../keys/errors.ts';
import { isBoundToChain } from '../../keys/guard/sign-state.ts';
import { openSignState } from '../../keys/guard/sign-state-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Party } from '../../keys/party.ts';
import { isAuxiliaryIn, membersMin } from '../../protocol/base/modes.ts';
import { type Genesis, ISSUERS_MAX } from '../../protocol/chain/genesis.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { fillFolderAtomically } from '../../storage/files.ts';
import { hostOfUrl } from '../shared/addresses.ts';
import {
  allowHttpConfigOption,
  exposeOption,
  hostNameOption,
  httpsSettingsOf,
  leaveOpenOption,
  metricsOption,
  metricsRoleAt,
  tlsCertOption,
  tlsKeyOption,
  validateConfigDocument,
} from '../shared/config-edits.ts';
import { type GuardedConfig, guardConfig } from '../shared/config-guard.ts';
import { applySetting, configSettingOption } from '../shared/config-setting.ts';
import { driverArgumentOption, testGenesisDriverSettings } from '../shared/driver-trial.ts';
import { isDriver } from '../shared/drivers.ts';
import { dropRootToOwnerOf } from '../shared/drop-root.ts';
import { CommandError, unwrapOrThrow, usageError } from '../shared/errors.ts';
import { fromCheckedHex, tryReadJsonFile } from '../shared/input-files.ts';
import { openSigningKey, resolvePublicKey, signWithOption, writeKeyFile } from '../shared/key-files.ts';
import {
  CONFIG_FILE,
  createSignState,
  DATA_DIRECTORY,
  encodePrettyJson,
  GENESIS_FILE,
  HTTP_PORT_OFFSET,
  listenHostFor,
  newGenesis,
  REPLICA_KEY_FILE,
  requireEmptyDirectory,
  SCHEMA_FILE,
} from '../shared/network-files.ts';
import {
  collectValues,
  type OptionsOf,
  paramOption,
  parseHostAndPort,
  passphraseFileOption,
  protocolOption,
} from '../shared/options.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { PUBLIC, planOutput, updateFile } from '../shared/output-files.ts';
import {
  checkNameAndAddress,
  describeSigningStep,
  encodeNewPartyFile,
  findUnsignedRole,
  PARTY_FILE,
  type PartyFile,
  readPartyFile,
  requireOwnPartyUnchanged,
  signPartyFile,
  signStatePathIn,
} from '../shared/party-files.ts';
import {
  encodePartyRecord,
  keepPartyFiles,
  matchIssuers,
  membershipOf,
  namesIssuer,
  partyRecordPathOf,
  readKeptPartyFiles,
} from '../shared/party-record.ts';
import { readNewKeyPassphrase } from '../shared/passphrase.ts';
import { integerParser, parseHash } from '../shared/values.ts';
import {
  appOption,
  appSettingsOption,
  loadDriverParameters,
  requireIssuerForDriver,
  resolveGenesisApp,
} from './app-option.ts';
import { describeGenesis } from './describe-genesis.ts';
import { parseParameters } from './init.ts';
import { openOption, requireIssuerOrOpen } from './open-option.ts';

/** The application listens here under deploy/synod-app.service, and in the Helm chart. */
const APP_SOCKET = '/run/synod-app/app.sock';

export function genesisCommand() {
  const genesis = new Command('genesis')
    .summary('run a genesis ceremony among independent organisations')
    .description(
      'Create a network among organisations that do not trust each other, so that no secret key leaves its owner. ' +
        'Each organisation, called a party, runs one member. Each party first runs `synod keys generate --party` ' +
        'and `genesis sign`. One of them runs `genesis assemble`, and then each runs `genesis show` and `genesis accept`.',
    )
    .addHelpText(
      'after',
      `
docs/manual/found-a-network.md has all steps.

Examples:
  $ synod genesis assemble north.json south.json east.json west.json --name harbour --out genesis.json
  $ synod genesis show genesis.json --party north
  $ synod genesis accept genesis.json --party north --chain CHAIN_ID`,
    );

  genesis.addCommand(defineSign().action(signOwnParty));
  genesis.addCommand(defineAssemble().action(assembleGenesis));
  genesis
    .command('show')
    .summary('review a genesis file before you accept it')
    .description(
      'Print the members, parameters and fault tolerance of a genesis file. Its hash, the chain id, is also ' +
        'printed as 32 English words, which you compare with every other party, for example by telephone. Each ' +
        'issuer is matched against the signed party files beside the genesis file, such as genesis.parties.json.',
    )
    .argument('<file>', 'the genesis file to review')
    .option(
      '--party <dir>',
      'the directory that `synod keys generate --party` made for you; the exit code is 3 unless the genesis file ' +
        'has your name, keys and address unchanged',
    )
    .action(showGenesis);

  genesis.addCommand(defineAccept().action(acceptGenesis));
  genesis.addCommand(defineJoin().action(joinNetwork));
  return genesis;
}

const defineSign = () =>
  new Command('sign')
    .summary("sign your party's public file with your operator key and issuer key")
    .description(
      'On success, the party file has a valid signature of each key that you gave. It needs that of your operator ' +
        'key, and that of your issuer key if it names one. Run this on a machine that runs no node.',
    )
    .argument('<file>', 'a copy of party.json; the signatures are added to this file')
    .requiredOption(
      '--key <file>',
      'your operator key file or your issuer key file; repeat for both, which then share a passphrase unless you ' +
        'type one for each, or run the command once for each key',
      collectValues,
    )
    .addOption(passphraseFileOption())
    .addOption(signWithOption());

async function signOwnParty(file: string, options: OptionsOf<typeof defineSign>): Promise<void> {
  // Opening a key erases the variable, and the next key needs it too.
  const { SYNOD_PASSPHRASE } = process.env;
  const keys = [];
  for (const key of options.key) {
    if (SYNOD_PASSPHRASE) process.env.SYNOD_PASSPHRASE = SYNOD_PASSPHRASE;
    keys.push(await openSigningKey({ ...options, key }));
  }

  const unsigned = findUnsignedRole(await signPartyFile(file, ...keys));
  await writeLine(
    unsigned === undefined
      ? `next: send ${file} to the assembler, or to the other parties if the network runs already`
      : commandLine`next: synod genesis sign ${file} --key ${unsigned === 'issuer' ? 'ISSUER-KEY' : 'OPERATOR-KEY'}`,
  );
}

const defineAssemble = () =>
  new Command('assemble')
    .summary('build a genesis file from the public files of all parties')
    .description(
      "On success, the genesis file has every party's name, keys and address unchanged, so each party can accept " +
        'it. This needs no secret key, so anybody can do it. The issuers come from the party files, which are then ' +
        'written beside the genesis file, such as into genesis.parties.json.',
    )
    .argument(
      '<parties...>',
      'one party.json from each member, as `synod genesis sign` has left it; the members are numbered in ' +
        'this order',
    )
    .requiredOption('--name <name>', 'the name of the network')
    .requiredOption('--out <file>', 'the genesis file to create')
    .addOption(protocolOption())
    .addOption(paramOption())
    .option(
      '--issuer <key>',
      'also let this issuer admit clients, although no party file names it, such as a common issuer of all parties; ' +
        "give the issuer's key file or public key in hex, and repeat for several",
      collectValues,
    )
    .addOption(openOption())
    .addOption(appOption())
    .addOption(appSettingsOption())
    .addOption(driverArgumentOption())
    .option(
      '--policy <n>',
      'the number of operators who must sign a later reconfiguration (default: the size of a quorum at that time, ' +
        'such as 3 of 4)',
      integerParser(1, 128),
    );

async function assembleGenesis(files: readonly string[], options: OptionsOf<typeof defineAssemble>): Promise<void> {
  const { name, out, protocol, param = [], policy } = options;
  const genesisFile = planOutput('--out', out);
  const partyFiles = files.map(readPartyFile);
  const members = partyFiles.map(({ party: { issuer: _, ...member } }) => member);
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

  const recorded = partyFiles.filter(namesIssuer);
  // A pipe or a terminal has no place beside it.
  const isStream = statSync(out, { throwIfNoEntry: false }) !== undefined;
  const recordFile = recorded.length === 0 || isStream ? undefined : planOutput('--out', partyRecordPathOf(out));

  const issuers = collectIssuers(recorded, options);
  requireIssuerForDriver(options, issuers);
  requireIssuerOrOpen(
    members.map(({ address }) => hostOfUrl(address!)), // checked above
    { ...options, ...(issuers && { issuer: issuers }) },
  );
  const rest = {
    ...(policy === undefined ? {} : { policy: { signatures: policy } }),
    issuers,
    app: await resolveGenesisApp(options),
  };
  const { document } = newGenesis(
    {
      name,
      protocol,
      members,
      parameters: { ...(await loadDriverParameters(options)), ...parseParameters(param) },
      ...rest,
    },
    () => 'Correct that option or party. Members count from 0, in the order of the files.',
  );

  await testGenesisDriverSettings(rest.app, options.appOption);
  await genesisFile.write(document, PUBLIC);
  await recordFile?.write(encodePartyRecord(recorded), PUBLIC);

  const written = recordFile === undefined ? out : `${out} and ${recordFile.path}`;
  await writeLine(
    `next: send ${written} to all ${members.length} parties, for \`synod genesis show FILE --party DIR\``,
  );
}

/** Returns the issuers of the party files and of `--issuer`, each once. Undefined for an open chain. */
function collectIssuers(
  recorded: readonly PartyFile[],
  { issuer = [], open }: OptionsOf<typeof defineAssemble>,
): string[] | undefined {
  if (open && recorded.length > 0)
    throw usageError(
      `an open network has no issuers, but the file of ${recorded.map(({ party }) => party.name).join(', ')} names one`,
      'Leave out --open, or have each of these parties make a new directory without --issuer.',
    );

  const named = recorded.flatMap(({ party }) => party.issuer ?? []);
  const issuers = [...new Set([...named, ...issuer.map((key) => toHex(resolvePublicKey(key)))])];
  if (issuers.length > ISSUERS_MAX)
    throw usageError(
      `these are ${issuers.length} issuers, and a chain has at most ${ISSUERS_MAX}`,
      'Let several parties name the same issuer, as docs/reference/access-control.md describes.',
    );
  return issuers.length === 0 ? undefined : issuers;
}

async function showGenesis(file: string, { party }: { readonly party?: string }): Promise<void> {
  const { genesis } = unwrapOrThrow(loadGenesis(native, file));
  // Check before printing, so that a party whose entry was changed gets no chain id to confirm.
  const own = party === undefined ? null : requireOwnPartyUnchanged(genesis, party);
  const partyFiles = readKeptPartyFiles(file);
  for (const line of describeGenesis(genesis, Date.now(), partyFiles)) await writeLine(line);
  for (const line of describeUnmatchedIssuers(file, genesis, partyFiles)) await writeLine(line);

  if (party === undefined || own === null)
    return writeLine('no party was checked: if you are a founder, add --party DIR');
  await writeLine(`${own.name} is in the document unchanged`);
  await writeLine(`first: compare all the words with each of the ${genesis.initial.members.length - 1} other members`);
  await writeLine(commandLine`next: synod genesis accept ${file} --party ${party} --chain ${toHex(genesis.chainId)}`);
}

/** Returns the lines that say what to do about the issuers that no party file accounts for. */
function describeUnmatchedIssuers(file: string, { initial }: Genesis, partyFiles: readonly PartyFile[]): string[] {
  const matches = matchIssuers([initial], partyFiles);
  if (matches.every(({ parties }) => parties.length > 0)) return [];

  const record = partyRecordPathOf(file);
  return [
    ...(existsSync(record) ? [] : [`there is no ${record}: if the assembler has sent the party files, put them there`]),
    'first: ask the other members by telephone who holds each unmatched issuer, which may belong to the assembler',
  ];
}

/** Returns a new command that writes a genesis document and a config into a node's directory. */
const configuringCommand = (name: string) =>
  new Command(name)
    .argument('<file>', 'the genesis file that you have reviewed with `synod genesis show`')
    .requiredOption('--chain <id>', 'the chain id in hex, which you have compared with the other parties', parseHash)
    .option(
      '--listen <host:port>',
      'listen here for other replicas and for clients (default: the port of your address, on all interfaces unless that address is loopback)',
      parseHostAndPort,
    )
    .option(
      '--http <host:port>',
      `serve the HTTP API here (default: 127.0.0.1, on the port of --listen plus ${HTTP_PORT_OFFSET})`,
      parseHostAndPort,
    )
    .addOption(hostNameOption())
    .addOption(tlsCertOption())
    .addOption(tlsKeyOption())
    .addOption(allowHttpConfigOption())
    .addOption(exposeOption())
    .addOption(leaveOpenOption())
    .addOption(metricsOption())
    .addOption(configSettingOption());

type ConfigOptions = OptionsOf<typeof configuringCommand>;

/** [FND-2] Returns the genesis document, if it has the chain id that the party has compared. @throws CommandError */
function loadGenesisWithChainId(file: string, chain: Bytes): LoadedGenesis {
  const loaded = unwrapOrThrow(loadGenesis(native, file));
  if (equalBytes(loaded.genesis.chainId, chain)) return loaded;
  throw new CommandError({
    code: 'genesis-differs',
    sentence: `${file} does not have the chain id ${toHex(chain)}`,
    remedy:
      'Run `synod genesis show` on this file, and compare the words again. Mail or an editor may have changed its line ends: it must be the same, byte for byte.',
  });
}

const defineAccept = () =>
  configuringCommand('accept')
    .summary('install a reviewed genesis file, and write your config')
    .description(
      "On success, your party's directory holds a member of exactly the chain that you have compared, and other " +
        'hosts get no access that you have not allowed. The command writes your config there, and copies the ' +
        'genesis file and the party files beside it.',
    )
    .requiredOption('--party <dir>', 'the directory that `synod keys generate --party` made for you')
    .addOption(driverArgumentOption());

/**
 * [FND-2] Writes the genesis document and a config into the party's directory, if the document has the compared chain
 * id and the party's own entry unchanged.
 */
async function acceptGenesis(file: string, options: OptionsOf<typeof defineAccept>): Promise<void> {
  const { genesis, document } = loadGenesisWithChainId(file, options.chain);
  const { chainId } = genesis;
  const { party: directory } = options;
  const party = requireOwnPartyUnchanged(genesis, directory);
  // Every party file has a valid address, so the assembler has changed such an entry.
  const altered = genesis.initial.members.find(({ address }) => usableAddress(address) === undefined);
  if (altered) throw usageError(`${altered.name} has no usable address`, 'Have the document assembled again.');

  const partyFiles = readKeptPartyFiles(file).filter(
    (each) => membershipOf(each.party, [genesis.initial]) === 'current',
  );
  dropRootToOwnerOf([join(directory, REPLICA_KEY_FILE)]);
  const config = buildPartyConfig(genesis, party, options);
  await testGenesisDriverSettings(genesis.initial.app, options.appOption);

  const configFile = join(directory, CONFIG_FILE);
  const path = signStatePathIn(directory);
  const opened = await openSignState(path, { publicKey: fromCheckedHex(party.publicKey), chainId });
  if (opened === undefined) throw new GuardError('guard-missing', { path });
  try {
    if (isBoundToChain(opened.state))
      throw usageError(`${party.name} has already started on this chain`, `To change a setting, edit ${configFile}.`);

    const ownConfig = z.object({ member: z.literal(party.name) });
    if (existsSync(configFile) && tryReadJsonFile(configFile, ownConfig, fileBytesMax) === undefined)
      throw usageError(`${configFile} exists, and is not a config of ${party.name}`, 'Move that file away.');

    // The config comes last, so that an interrupted call leaves nothing that could start.
    rmSync(configFile, { force: true });
    await keepPartyFiles(join(directory, GENESIS_FILE), partyFiles);
    await writeGenesisAndConfig(directory, document, config);
  } finally {
    await opened.file.close();
  }

  const isOwnFileKept = readKeptPartyFiles(join(directory, GENESIS_FILE)).some(
    (each) => each.party.publicKey === party.publicKey,
  );
  if (party.issuer !== undefined && !isOwnFileKept)
    printNotice(
      `your signed party file is not in ${partyRecordPathOf(file)}; to keep the missing files, run ` +
        `\`${commandLine`synod node party add FILE --network ${directory}`}\``,
    );
  await printStartAdvice(genesis, directory, []);
}

const defineJoin = () =>
  configuringCommand('join')
    .summary('create the files of a new member for a running network')
    .description(
      'On success, the directory holds a node of exactly this chain with a new key, and other hosts get no ' +
        'access that you have not allowed. The node votes only after the operators have added the printed public ' +
        'key. The party files beside the genesis file are copied too.',
    )
    .requiredOption('--to <dir>', 'the new or empty directory of the node')
    .requiredOption('--name <name>', 'the name of the new member, or of the member whose host is lost')
    .requiredOption('--address <url>', 'the address at which others reach this node, such as ws://10.0.0.5:7000')
    .option(
      '--operator <key>',
      "also write party.json for a new party, with this operator's public key, in hex or as a file .pub",
    )
    .option('--issuer <key>', "with --operator: the public key of the new party's issuer, in the same form")
    .addOption(passphraseFileOption())
    .addOption(new Option('--unencrypted', 'store the key without a passphrase').conflicts('passphraseFile'));

/** Fills an empty directory, completely or not at all. The key is new, so its empty sign-state is safe. */
async function joinNetwork(file: string, options: OptionsOf<typeof defineJoin>): Promise<void> {
  const { genesis, document } = loadGenesisWithChainId(file, options.chain);
  checkNameAndAddress(options.name, options.address);
  const config = buildPartyConfig(genesis, options, options);
  const [operatorKey, issuer] = [options.operator, options.issuer].map((key) =>
    key === undefined ? undefined : toHex(resolvePublicKey(key)),
  );
  if (issuer !== undefined && operatorKey === undefined) throw usageError('--issuer needs --operator');
  await requireEmptyDirectory(options.to);

  const passphrase = await readNewKeyPassphrase(options);
  const secret = SecretKey.generate();
  await fillFolderAtomically(resolve(options.to), async (draft) => {
    mkdirSync(join(draft, DATA_DIRECTORY), { mode: 0o700 });
    await writeKeyFile(join(draft, REPLICA_KEY_FILE), secret, passphrase);
    await createSignState(signStatePathIn(draft), secret, genesis);
    await writeGenesisAndConfig(draft, document, config);
    // The files of later parties count once the node has their epochs.
    await keepPartyFiles(join(draft, GENESIS_FILE), readKeptPartyFiles(file));
    if (operatorKey !== undefined)
      await updateFile(join(draft, PARTY_FILE), encodeNewPartyFile(secret, { ...options, operatorKey, issuer }));
    // If this node replaces a lost host, a load balancer may still send users here. So mark their tokens as lost.
    if (hasIssuers(genesis.initial) && genesis.initial.members.some(({ name }) => name === options.name))
      await new TokenStore(join(draft, DATA_DIRECTORY)).markLost();
  });

  await writeLine(toHex(secret.publicKey));
  await printStartAdvice(genesis, options.to, ['--observe']);
  if (operatorKey !== undefined) await writeLine(describeSigningStep(join(options.to, PARTY_FILE)));
}

async function writeGenesisAndConfig(directory: string, genesis: Bytes, config: GuardedConfig): Promise<void> {
  await updateFile(join(directory, GENESIS_FILE), genesis);
  await updateFile(join(directory, SCHEMA_FILE), encodePrettyJson(configJsonSchema()));
  await config.write(join(directory, CONFIG_FILE));
}

async function printStartAdvice({ initial: { app } }: Genesis, directory: string, flags: string[]): Promise<void> {
  if (app && isDriver(app)) await writeLine(`first: set up ${app.name}, as docs/applications/run-a-driver.md says`);
  const enable = commandLine`sh /opt/synod/enable.sh ${flags} ${app && !isDriver(app) ? ['APPLICATION'] : []}`;
  const start = commandLine`synod start ${directory} ${flags}`;
  await writeLine(`next: ${enable}, or without systemd: ${start}`);
}

/** Returns the writer of a node's config file. @throws CommandError if the config is invalid, or exposes the node */
function buildPartyConfig(
  { initial }: Genesis,
  own: Pick<Party, 'name' | 'address'>,
  options: ConfigOptions,
): GuardedConfig {
  const { members, app } = initial;
  const url = new URL(own.address);
  const behindProxy = url.protocol === 'wss:';
  if (behindProxy && options.listen === undefined)
    throw usageError(`${own.address} is a TLS proxy`, 'Give --listen HOST:PORT, to which the proxy forwards.');

  // A URL leaves out the default port.
  const listen = options.listen ?? {
    host: listenHostFor(hostOfUrl(own.address)),
    port: integerParser(0)(url.port || '80'),
  };
  const http = options.http ?? { host: '127.0.0.1', port: listen.port + HTTP_PORT_OFFSET };
  if (http.port > 65_535) throw usageError(`there is no port ${http.port} for the HTTP API`, 'Give --http HOST:PORT.');

  const peers = members
    .filter(({ name, address }) => name !== own.name && usableAddress(address) !== undefined)
    .map(({ name, address }) => [name, address]);

  const isAuxiliary = isAuxiliaryIn(initial, own.name);
  const config: NodeConfigDocument = {
    $schema: `./${SCHEMA_FILE}`,
    genesis: GENESIS_FILE,
    member: own.name,
    key: REPLICA_KEY_FILE,
    ...(app === undefined || isAuxiliary ? {} : { appSocket: APP_SOCKET }),
    dataDir: DATA_DIRECTORY,
    listen: behindProxy ? { ...listen, behindProxy } : listen,
    peers: Object.fromEntries(peers),
    http: {
      ...http,
      ...httpsSettingsOf(options),
      ...(options.metrics && { roles: metricsRoleAt(options.metrics) }),
    },
    retainBlocks: 'all',
  };

  for (const setting of options.set ?? []) applySetting(config, setting);
  validateConfigDocument(CONFIG_FILE, config);
  return guardConfig(CONFIG_FILE, config, { epochs: [initial], consent: options });
}
