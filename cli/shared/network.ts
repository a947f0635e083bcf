// Finds a network's genesis document and replica addresses, from options or from the directory that `synod init` wrote.

import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, Option } from 'commander';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { type AccessRole, addressOfRole } from '../../daemon/access/roles.ts';
import { loadConfig, loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { loadEpochs } from './epochs-file.ts';
import { orComplain, usageError } from './errors.ts';
import { CLIENT_KEY_FILE, CONFIG_FILE, GENESIS_FILE } from './network-files.ts';
import { collected, urlHost } from './options.ts';

export interface NetworkOptions {
  readonly network?: string;
  readonly genesis?: string;
  readonly replica?: readonly string[];
  readonly epochs?: string;
}

export interface KnownReplica {
  readonly name: string;
  /** The address for peers and clients. */
  readonly url: string;
  /** The HTTP API, as far as known. */
  readonly http: string | null;
  /** True if given on the command line, or the replica's own port. A config's `peers` may be older than the current epoch. */
  readonly isGiven: boolean;
}

export interface Network {
  readonly genesis: Genesis;
  /** The known epochs, from a file or from the replicas' HTTP APIs. */
  readonly epochs: EpochChain;
  readonly document: Bytes;
  readonly replicas: readonly KnownReplica[];
  /** The directory's client key, if any. */
  readonly clientKey: string | null;
}

export function addNetworkOptions(command: Command): Command {
  return command
    .option('--network <dir>', "one replica's directory, or the one that `synod init` wrote")
    .addOption(
      new Option(
        '--genesis <file>',
        'genesis.json of the network; without --replica, its addresses are used',
      ).conflicts('network'),
    )
    .option(
      '--replica <name=url>',
      'address of a replica, such as node-0=ws://10.0.0.1:7000; may be repeated',
      collected,
    )
    .option('--epochs <file>', 'a file of epoch proofs, if no HTTP API is known');
}

/** The file of the genesis document. */
export function genesisPath({ network, genesis }: NetworkOptions): string {
  if (genesis !== undefined) return genesis;
  if (network !== undefined) return join(network, GENESIS_FILE);
  throw usageError('which network?', 'Give --network DIR, or --genesis FILE and --replica NAME=URL for each replica.');
}

/** [FND-6] Returns the given file of epoch proofs, or else the one in a replica's own directory. */
export function epochsPath({ network, epochs }: NetworkOptions): string | undefined {
  const own = network === undefined ? null : ownConfigIn(network);
  return epochs ?? (own !== null && existsSync(own.epochsFile) ? own.epochsFile : undefined);
}

export function findNetwork(options: NetworkOptions): Network {
  const { network, replica } = options;
  const { genesis, document } = orComplain(loadGenesis(native, genesisPath(options)));
  const own = network === undefined ? null : ownConfigIn(network);
  const epochs = loadEpochs(genesis, epochsPath(options));
  const given = (replica ?? []).map(parseReplica);
  for (const { name } of given)
    if (![...genesis.initial.members, ...epochs.last.members].some((member) => member.name === name))
      throw usageError(
        `--replica ${name}: no member in the genesis document${epochs.last.epoch === 0 ? '' : `, or in epoch ${epochs.last.epoch}`}`,
        'For members that joined later, give --epochs FILE (GET /v1/epochs of a replica). Or give the name of any genesis member with an address: the replica there reports the others.',
      );
  let found: KnownReplica[] = [];
  if (own !== null) found = seenFrom(own, epochs);
  else if (network !== undefined) found = replicasOf(network, genesis);
  if (found.length + given.length === 0) found = membersOf(epochs, new Map());
  const replicas = [...given, ...found.filter(({ name }) => !given.some((other) => other.name === name))];
  if (replicas.length === 0)
    throw usageError('no replica of this network is known', 'Give --replica NAME=URL for each replica.');
  const clientKey = network === undefined ? undefined : join(network, CLIENT_KEY_FILE);
  return {
    genesis,
    epochs,
    document,
    replicas,
    clientKey: clientKey !== undefined && existsSync(clientKey) ? clientKey : null,
  };
}

/** Returns the config, if this is the directory of one replica. */
export function ownConfigIn(directory: string): NodeConfig | null {
  const file = join(directory, CONFIG_FILE);
  return existsSync(file) ? orComplain(loadConfig(file)) : null;
}

/** Returns the members of the last epoch that have an address, there or in `peers`. */
function membersOf(epochs: EpochChain, peers: NodeConfig['peers']): KnownReplica[] {
  return epochs.last.members.flatMap(({ name, address }) => {
    const url = addressOf(address, givenByConfig(epochs, name, peers.get(name)));
    return url === undefined ? [] : [{ name, url, http: null, isGiven: false }];
  });
}

/** [FND-6] Returns this replica and its peers. The replica is dialled locally, since a host may not reach its own public address. */
function seenFrom(config: NodeConfig, epochs: EpochChain): KnownReplica[] {
  const { member: name, listen, peers } = config;
  const url = `ws://${['0.0.0.0', '::'].includes(listen.host) ? '127.0.0.1' : urlHost(listen.host)}:${listen.port}`;
  const others = membersOf(epochs, peers).filter((other) => other.name !== name);
  return [{ name, url, http: httpOf(config, url), isGiven: true }, ...others];
}

function parseReplica(text: string): KnownReplica {
  const [, name, url] = /^([a-z0-9-]{1,32})=(wss?:\/\/\S+)$/.exec(text) ?? [];
  if (name === undefined || url === undefined || !URL.canParse(url))
    throw usageError(`--replica ${text}: name=url is required, such as node-0=ws://10.0.0.1:7000`);
  return { name, url, http: null, isGiven: true };
}

/** Reads addresses from the configs. Prefers the address that peers dial, since a replica may listen on every interface. */
function replicasOf(directory: string, genesis: Genesis): KnownReplica[] {
  const configs = readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && existsSync(join(directory, entry.name, CONFIG_FILE)))
    .map((entry): NodeConfig => orComplain(loadConfig(join(directory, entry.name, CONFIG_FILE))));
  // Members that joined later may also have a config here.
  const names = new Set([...genesis.initial.members.map(({ name }) => name), ...configs.map(({ member }) => member)]);
  return [...names].flatMap((name): KnownReplica[] => {
    const own = configs.find((config) => config.member === name);
    const dialled = configs.map((config) => config.peers.get(name)).find((url) => url !== undefined);
    if (own === undefined && dialled === undefined) return [];
    const url = dialled ?? `ws://${urlHost(own?.listen.host ?? '')}:${own?.listen.port}`;
    return [{ name, url, http: own === undefined ? null : httpOf(own, url), isGiven: false }];
  });
}

/** Returns the URL of the HTTP API, or null. If the API listens on every interface, the host comes from `url`. */
export function httpOf(config: NodeConfig, url: string, role: AccessRole = 'read'): string | null {
  if (config.http === null) return null;
  const http = addressOfRole(config.http, role);
  const isAny = http.host === '0.0.0.0' || http.host === '::';
  return `http://${isAny ? new URL(url).hostname : urlHost(http.host)}:${http.port}`;
}
