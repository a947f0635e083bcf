// Finds the node or the network that a command acts on. All commands use this file, so all name it in one way.
//
// A command about one node takes the argument `[node]`, and every other command takes `--network`. The default of both
// is SYNOD_NETWORK, or else the current folder. `locateNetworkFiles` resolves the path, and the `find` functions read
// from it what a command needs. The path can be one of three things:
//
//   the path is                         replicas' addresses come from           known HTTP APIs
//   a node's directory or config file   that config, and the last known epoch   only that node's
//   the directory of `synod init`       the configs in its subdirectories       those of all nodes
//   a genesis file                      the last known epoch                    none
//
// `--replica` adds an address or replaces one, and `--epochs` supplies the proofs of later epochs.
//
// A default is convenient, but can name the wrong network. Two rules limit the harm:
//   - Before a step that cannot be undone, a command calls `announceDefaultTarget`, which prints the default that was
//     taken. It refuses if SYNOD_NETWORK names one path and the current folder is another node.
//   - `verify` and `audit` call `findTrustedFiles`, which never takes the current folder. The sender of a forged
//     receipt could have put a matching genesis document beside it.
//
// Example: `synod status` runs in /etc/synod, which has a config.json. The genesis document is the one that this config
// names, and the epoch proofs come from the node's data directory. The command dials this node on its local port, and
// the other members at their addresses in the last epoch or in `peers`.

import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { Argument, Command, InvalidArgumentError, Option } from 'commander';
import { ClientError } from '../../client/errors.ts';
import { describeNonGenesis } from '../../client/proofs/not-proved.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { readOwnToken } from '../../daemon/access/local-credentials.ts';
import { type AccessRole, addressOfRole, isExemptFromTls, roles } from '../../daemon/access/roles.ts';
import { fileBytesMax, type LoadedGenesis, loadConfig, loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { chooseDialAddress, configuredAddress } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { dropRootToNodeUser } from './drop-root.ts';
import { loadKnownEpochs } from './epochs-file.ts';
import { CommandError, unwrapOrThrow, usageError } from './errors.ts';
import { parseJsonText, readBoundedFile, readTextFile } from './input-files.ts';
import { isAtLocalApi, LocalNode } from './local-apis.ts';
import { CLIENT_KEY_FILE, CONFIG_FILE, GENESIS_FILE } from './network-files.ts';
import { NodeApi } from './node-api.ts';
import { formatUrlHost, type OptionsOf } from './options.ts';
import { printNotice } from './output.ts';
import { findTokenFileIn } from './token-files.ts';

// ---- the command line -------------------------------------------------------------------------------------------

export type NetworkSelection = Omit<OptionsOf<typeof networkCommand>, 'network' | 'allowHttp'> & {
  readonly network?: string | undefined;
  readonly allowHttp?: true | undefined;
};

export interface AddressFlag {
  readonly name: string | null;
  readonly url: string;
}

const DEFAULT = '(default: SYNOD_NETWORK, or else the current folder)';
const CURRENT_FOLDER = 'the current folder';
const ADDRESSES_MAX = 256;

export const nodeArgument = (what = "the node's directory or config file") =>
  new Argument('[node]', `${what} ${DEFAULT}`);

const whereOption = <Flags extends string>(flags: Flags, help: string) => new Option(flags, help).helpGroup('Where:');

/** Returns a new command that needs only the files of a network. */
export const offlineCommand = (name: string) =>
  new Command(name).addOption(
    whereOption(
      '--network <path>',
      'the network to use: give the directory of any one of its nodes, the directory that `synod init` wrote, or ' +
        `its genesis file ${DEFAULT}`,
    ),
  );

/** Permits tokens in plain text. */
export const sendsOverHttpOption = () =>
  new Option(
    '--allow-http',
    'send tokens over http:// also beyond loopback, where anybody on the path can read them (or set SYNOD_ALLOW_HTTP=1)',
  );

/** Returns a new command that asks replicas. */
const onlineCommand = (name: string) =>
  offlineCommand(name)
    .addOption(
      whereOption(
        '--replica <url>',
        'the address of a replica to contact, besides those that --network names; write NAME=ws://HOST:PORT with ' +
          "the member's name for the port that peers and clients share, or http://HOST:PORT for the HTTP API; repeat " +
          'for several',
      ).argParser(parseReplicaAddress),
    )
    .addOption(sendsOverHttpOption().helpGroup('Where:'));

/** Returns a new command that asks replicas, and must know the current members. */
export const networkCommand = (name: string) =>
  onlineCommand(name).addOption(
    whereOption(
      '--epochs <file>',
      'a file that proves all reconfigurations since genesis (epoch proofs); you need it if the network has been ' +
        "reconfigured and you work offline from a genesis file; use a node's file data/epochs, or save the node's " +
        'answer to GET /v1/epochs',
    ),
  );

function parseReplicaAddress(text: string, before: readonly AddressFlag[] = []): readonly AddressFlag[] {
  const [, name = null, url = ''] = /^(?:([a-z0-9-]{1,32})=)?((?:ws|http)s?:\/\/\S+)$/i.exec(text) ?? [];
  if (!URL.canParse(url) || (name === null && !isHttp(url)))
    throw new InvalidArgumentError('an address such as http://127.0.0.1:8000 or node-0=ws://10.0.0.1:7000.');
  if (before.length >= ADDRESSES_MAX) throw new InvalidArgumentError(`at most ${ADDRESSES_MAX} of them.`);
  return [...before, { name, url: isHttp(url) ? url.replace(/\/+$/, '') : url }];
}

const isHttp = (url: string): boolean => /^http/i.test(url);

// ---- the path that it names -------------------------------------------------------------------------------------

interface Location {
  readonly genesisFile: string;
  /** Null for a genesis file. */
  readonly directory: string | null;
  /** Null unless the path names one node. */
  readonly config: NodeConfig | null;
}

/** Returns the path that the user means. `source` names the default that was taken, if any. */
function selectNetworkPath({ network }: NetworkSelection): { readonly path: string; readonly source: string | null } {
  if (network !== undefined) return { path: network, source: null };
  const { SYNOD_NETWORK } = process.env;
  return SYNOD_NETWORK ? { path: SYNOD_NETWORK, source: 'SYNOD_NETWORK' } : { path: '.', source: CURRENT_FOLDER };
}

const isDirectory = (path: string): boolean => existsSync(path) && statSync(path).isDirectory();
export const isDirectoryWithoutNetwork = (path: string): boolean =>
  isDirectory(path) && ![CONFIG_FILE, GENESIS_FILE].some((name) => existsSync(join(path, name)));

/** Throws if the path is a directory without a network. A file of unclear content counts as `wanted`. */
export function locateNetworkFiles(where: NetworkSelection, wanted: 'network' | 'node' = 'network'): Location {
  const { path, source } = selectNetworkPath(where);
  if (isDirectoryWithoutNetwork(path))
    throw usageError(
      `which ${wanted}? ${resolve(path)}${source ? ` (${source})` : ''} has no ${CONFIG_FILE} and no ${GENESIS_FILE}`,
      `Run this in a node's directory, set SYNOD_NETWORK, or give ${wanted === 'node' ? 'the directory' : '--network PATH'}.`,
    );

  const isFile = !isDirectory(path);
  if (isFile && !isConfigFile(path, wanted === 'node')) return { genesisFile: path, directory: null, config: null };

  const [directory, file] = isFile ? [dirname(path), path] : [path, join(path, CONFIG_FILE)];
  const config = isFile || existsSync(file) ? unwrapOrThrow(loadConfig(file)) : null;

  // In a copy of a node's directory, the config may name a path of another host.
  const beside = join(directory, GENESIS_FILE);
  const isBeside = config === null || (!isFile && !existsSync(config.genesis) && existsSync(beside));
  const isAmbiguous = !isBeside && !isFile && wanted === 'network' && haveDifferentContent(beside, config.genesis);
  if (isAmbiguous)
    throw usageError(
      `which network? ${beside} is not the genesis document that ${file} names`,
      'Give the right genesis file, or the config file, with --network.',
    );

  return { genesisFile: isBeside ? beside : config.genesis, directory, config };
}

const haveDifferentContent = (one: string, other: string): boolean =>
  existsSync(one) &&
  existsSync(other) &&
  !readBoundedFile(one, fileBytesMax).equals(readBoundedFile(other, fileBytesMax));

/** Tells a config from a genesis document by a field that only one of them has. */
function isConfigFile(path: string, otherwise: boolean): boolean {
  try {
    // Inspect only a regular file, because a pipe can be read only once.
    const json = statSync(path).isFile() ? Object(parseJsonText(readTextFile(path, fileBytesMax), path)) : {};
    return 'dataDir' in json || (otherwise && !('members' in json));
  } catch {
    return otherwise; // loading the file reports the problem
  }
}

/**
 * Names the node or network if the command line does not. Call it before a step that cannot be undone.
 * Throws if SYNOD_NETWORK names one path, and the current folder is another node.
 */
export function announceDefaultTarget(where: NetworkSelection): void {
  const { path, source } = selectNetworkPath(where);
  if (source === null) return;

  const { config } = locateNetworkFiles(where);
  const isInOtherNode =
    isConfigFile(CONFIG_FILE, false) && (config === null || haveDifferentContent(CONFIG_FILE, config.file));
  if (isInOtherNode)
    throw usageError(
      `which node? SYNOD_NETWORK names ${resolve(path)}, but the current folder is another node`,
      'Name the one that you mean on the command line, or unset SYNOD_NETWORK.',
    );

  const { name, chainId } = findGenesis(where).genesis;
  const node = config === null ? '' : `${config.member} of `;
  printNotice(`using ${node}network "${name}" (${toHex(chainId).slice(0, 8)}) in ${resolve(path)} (${source})`);
}

// ---- what is there ----------------------------------------------------------------------------------------------

/**
 * Returns the config of one node. If this process is root, it becomes the node's user. Throws if the path names a whole
 * network.
 */
export function loadNodeConfigAsOwner(node: NetworkSelection | string | undefined): NodeConfig {
  const config = readNodeConfig(node);
  dropRootToNodeUser(config);
  return config;
}

/**
 * Like `loadNodeConfigAsOwner`, for a command that changes no file of the node, and opens neither its log nor its
 * sign-state.
 */
export function readNodeConfig(node: NetworkSelection | string | undefined): NodeConfig {
  const { config, directory, genesisFile } = locateNetworkFiles(
    typeof node === 'object' ? node : { network: node },
    'node',
  );
  if (config !== null) return config;
  throw usageError(
    `which node? ${resolve(directory ?? genesisFile)} names a whole network`,
    `Give the directory of one node: it holds a ${CONFIG_FILE}.`,
  );
}

export const findGenesis = (where: NetworkSelection): LoadedGenesis =>
  unwrapOrThrow(loadGenesis(native, locateNetworkFiles(where).genesisFile));

/**
 * Returns the genesis document against which a proof is verified, and its folder. Refuses the current folder as a
 * default, because the sender of the proof may have put a false document there.
 */
export function findTrustedFiles(where: NetworkSelection): LoadedGenesis & Location {
  if (selectNetworkPath(where).source === CURRENT_FOLDER)
    throw usageError(
      'which network? A genesis document in the current folder may have come with the file to check',
      'If you trust this folder, give `--network .`. Otherwise give your own genesis file, or set SYNOD_NETWORK.',
    );

  const location = locateNetworkFiles(where);
  const loaded = loadGenesis(native, location.genesisFile);
  const isOtherJson = 'refused' in loaded && loaded.field === 'synod';
  const otherKind = isOtherJson ? describeNonGenesis(readTextFile(loaded.file, fileBytesMax)) : null;
  if (otherKind === null) return { ...location, ...unwrapOrThrow(loaded) };
  throw new CommandError({
    code: 'genesis-invalid',
    sentence: `${location.genesisFile} ${otherKind}`,
    remedy: "Give the network's genesis.json with --network.",
  });
}

export interface KnownReplica {
  readonly name: string;
  /** The address for peers and clients. */
  readonly url: string;
  /** The HTTP API, as far as known. */
  readonly http: string | null;
  /**
   * True if given on the command line, or the replica's own port.
   * A config's `peers` may be older than the current epoch.
   */
  readonly isGiven: boolean;
}

/** The HTTP API of a replica. */
export interface Endpoint {
  /** Null if only the address was given. The answer then supplies the name. */
  readonly name: string | null;
  /** Null if the config is missing or names no HTTP API. */
  readonly api: NodeApi | null;
}

export interface Network extends LoadedGenesis {
  /** The epochs that `--epochs` and the nodes in the folder prove, or only the first. */
  readonly epochs: EpochChain;
  /** The file that proves the most epochs, if there is any. */
  readonly epochsFile: string | undefined;
  readonly replicas: readonly KnownReplica[];
  /** Empty for a genesis file alone, because an operator's machine may be offline. */
  readonly endpoints: readonly Endpoint[];
  /** The name of the node, if the path names one node. */
  readonly localNode: string | undefined;
  /** That node's config. */
  readonly config: NodeConfig | null;
  /** The directory's client key, if any. */
  readonly clientKey: string | null;
}

/** Like `readNetwork`, but throws if no replica has an address. */
export function findNetwork(where: NetworkSelection): Network {
  let network: Network;
  try {
    network = readNetwork(where);
  } catch (error) {
    // The nodes would give the same answer as their files. So the command fails as it does when it asks them.
    const isFromNodes = where.epochs === undefined && error instanceof CommandError;
    throw isFromNodes && error.code === 'recovery-unknown' ? new ClientError('recovery-unknown') : error;
  }

  if (network.replicas.length > 0) return network;
  throw usageError('no replica of this network is known', 'Give --replica NAME=URL for each replica.');
}

export function readNetwork(where: NetworkSelection): Network {
  const location = locateNetworkFiles(where);
  const { directory, config } = location;
  const { genesis, document } = unwrapOrThrow(loadGenesis(native, location.genesisFile));
  const { epochs, epochsFile } = loadKnownEpochs(genesis, location, where.epochs);

  const given = replicasFromFlags(where, epochs);
  let configured: KnownReplica[] = [];
  if (config !== null) configured = replicasFromNodeConfig(config, epochs);
  else if (directory !== null) configured = readNodeFolders(directory, genesis).map(({ replica }) => replica);
  if (configured.length + given.length === 0) configured = replicasFromEpoch(epochs, new Map());

  const clientKey = directory === null ? null : join(directory, CLIENT_KEY_FILE);
  return {
    genesis,
    document,
    epochs,
    epochsFile,
    replicas: [...given, ...configured.filter(({ name }) => !given.some((other) => other.name === name))],
    endpoints: listHttpEndpoints(where, location, genesis),
    localNode: config?.member,
    config,
    clientKey: clientKey !== null && existsSync(clientKey) ? clientKey : null,
  };
}

/**
 * Returns the HTTP APIs for a command that asks nothing else. Throws if none is known. Given addresses need no network:
 * `genesis` is then null. Reads no epoch proofs, so that a diagnosis works if they are damaged.
 */
export function findEndpoints(where: NetworkSelection): { genesis: Genesis | null; endpoints: readonly Endpoint[] } {
  if (hasOnlyHttpAddresses(where)) {
    const endpoints = httpFlagsOf(where).map(({ name, url }) => ({
      name,
      api: new NodeApi(url, { allowHttp: where.allowHttp }),
    }));
    return { genesis: null, endpoints };
  }

  const { genesis } = findGenesis(where);
  const endpoints = listHttpEndpoints(where, locateNetworkFiles(where), genesis);
  if (endpoints.length > 0) return { genesis, endpoints };
  throw usageError('no HTTP API is known', "Give a node's directory with --network, or --replica http://HOST:PORT.");
}

/** True if the command line gives HTTP addresses and no network. */
export function hasOnlyHttpAddresses(where: NetworkSelection): boolean {
  const { path, source } = selectNetworkPath(where);
  return httpFlagsOf(where).length > 0 && source !== null && isDirectoryWithoutNetwork(path);
}

/** Returns the known HTTP APIs. One node's directory names only that node's own API. */
function listHttpEndpoints(where: NetworkSelection, location: Location, genesis: Genesis): Endpoint[] {
  const { config, directory } = location;
  const folders = config === null && directory !== null ? readNodeFolders(directory, genesis) : [];
  const configured =
    config === null ? folders.map(({ replica }) => replica) : [{ name: config.member, http: httpUrlOf(config) }];

  const given = httpFlagsOf(where).map(({ name, url }) => ({ name, http: url }));
  const notOverridden = configured.filter(({ name }) => !given.some((other) => other.name === name));
  const added = given.filter(({ name, http }) => name !== null || !notOverridden.some((other) => other.http === http));
  return [...notOverridden, ...added].map(({ name, http }) => ({
    name,
    api: http === null ? null : createNodeApi(http, location, where, folders),
  }));
}

const httpFlagsOf = ({ replica = [] }: NetworkSelection): AddressFlag[] => replica.filter(({ url }) => isHttp(url));

/** Returns the API that serves this role of the config's node, or null if the config names none. */
export function ownApiOf(config: NodeConfig, where: NetworkSelection, role?: AccessRole): NodeApi | null {
  const url = httpUrlOf(config, role);
  const location = { config, directory: dirname(config.file), genesisFile: config.genesis };
  return url === null ? null : createNodeApi(url, location, where);
}

/**
 * Returns the API at this URL, with the tokens of the location. The URL alone chooses the tokens and the local node.
 * So an address from `--replica` has the same protection as that address in a config (AUTH-18).
 */
function createNodeApi(
  url: string,
  { config, directory, genesisFile }: Location,
  { allowHttp }: NetworkSelection,
  folders: readonly NodeFolder[] = [],
): NodeApi {
  const namesUrl = (each: NodeConfig | undefined, dialled?: string) =>
    each !== undefined && roles.some((role) => isAtLocalApi(url, httpUrlOf(each, role, dialled)));
  const local =
    config && namesUrl(config) ? config : folders.findLast((each) => namesUrl(each.config, each.replica.url))?.config;

  const ownApis = config === null ? [] : [httpUrlOf(config), httpUrlOf(config, 'submit')];
  const isOwnApi = config !== null && ownApis.some((api) => `${url}/`.startsWith(`${api}/`));
  return new NodeApi(url, {
    tokenFile: directory === null ? undefined : findTokenFileIn(directory),
    readOwnToken: () => (isOwnApi ? readOwnToken(config) : null),
    localNode: local && new LocalNode(local, genesisFile, localUrl(local)),
    allowHttp,
  });
}

function replicasFromFlags({ replica = [] }: NetworkSelection, epochs: EpochChain): KnownReplica[] {
  const { epoch, members } = epochs.last;
  return replica.flatMap(({ name, url }) => {
    if (name === null || isHttp(url)) return [];
    if ([...epochs.documents[0]!.members, ...members].some((member) => member.name === name))
      return [{ name, url, http: null, isGiven: true }];
    throw usageError(
      `--replica ${name}: no member in the genesis document${epoch === 0 ? '' : `, or in epoch ${epoch}`}`,
      'For members that joined later, give --epochs FILE (GET /v1/epochs of a replica). Or give the name of any genesis member with an address: the replica there reports the others.',
    );
  });
}

/** Returns the members of the last epoch that have an address, there or in `peers`. */
function replicasFromEpoch(epochs: EpochChain, peers: NodeConfig['peers']): KnownReplica[] {
  return epochs.last.members.flatMap(({ name, address }) => {
    const url = chooseDialAddress(address, configuredAddress(epochs, name, peers.get(name)));
    return url === undefined ? [] : [{ name, url, http: null, isGiven: false }];
  });
}

/** Returns this replica and its peers. */
function replicasFromNodeConfig(config: NodeConfig, epochs: EpochChain): KnownReplica[] {
  const others = replicasFromEpoch(epochs, config.peers).filter(({ name }) => name !== config.member);
  return [{ name: config.member, url: localUrl(config), http: httpUrlOf(config), isGiven: true }, ...others];
}

/** Returns the node's address on its own host, which may not reach its own public address. */
export const localUrl = ({ listen: { host, port } }: NodeConfig): string =>
  `ws://${isWildcardHost(host) ? '127.0.0.1' : formatUrlHost(host)}:${port}`;

const isWildcardHost = (host: string): boolean => host === '0.0.0.0' || host === '::';

/** A replica in the directory of `synod init`. `config` is absent if only another node's config names the replica. */
interface NodeFolder {
  readonly replica: KnownReplica;
  readonly config: NodeConfig | undefined;
}

/**
 * Reads addresses from the configs. Prefers the address that peers dial, since a replica may listen on every interface.
 */
function readNodeFolders(directory: string, genesis: Genesis): NodeFolder[] {
  const configs = readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && existsSync(join(directory, entry.name, CONFIG_FILE)))
    .map((entry): NodeConfig => unwrapOrThrow(loadConfig(join(directory, entry.name, CONFIG_FILE))));

  // Members that joined later may also have a config here.
  const names = new Set([...genesis.initial.members.map(({ name }) => name), ...configs.map(({ member }) => member)]);
  return [...names].flatMap((name): NodeFolder[] => {
    const own = configs.find((config) => config.member === name);
    const dialled = configs.map((config) => config.peers.get(name)).find((url) => url !== undefined);
    if (own === undefined && dialled === undefined) return [];

    const url = dialled ?? `ws://${formatUrlHost(own?.listen.host ?? '')}:${own?.listen.port}`;
    const http = own === undefined ? null : httpUrlOf(own, 'read', url);
    return [{ replica: { name, url, http, isGiven: false }, config: own }];
  });
}

/** Returns the URL of the HTTP API, or null. If the API listens on every interface, the host comes from `url`. */
export function httpUrlOf(config: NodeConfig, role: AccessRole = 'read', url = 'ws://127.0.0.1'): string | null {
  if (config.http === null) return null;
  const http = addressOfRole(config.http, role);
  const scheme = config.http.tls && !isExemptFromTls(config.http, http) ? 'https' : 'http';
  return `${scheme}://${isWildcardHost(http.host) ? new URL(url).hostname : formatUrlHost(http.host)}:${http.port}`;
}
