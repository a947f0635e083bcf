// Writes the files of a new network, for `synod init`, `dev` and `demo`:
//
//   genesis.json, client.key   the genesis document, and the key of a first client
//   operators/NAME.key         one operator key for each member
//   NAME/                      all that one replica's host needs: genesis.json, config.json, replica.key, data/
//
// The directory is written completely or not at all, and existing files are never overwritten. Each replica key is
// created together with its empty sign-state (the file of the double-sign protection). An empty sign-state is safe only
// for a new key, which cannot have voted yet.

import { mkdirSync } from 'node:fs';
import { isIPv4 } from 'node:net';
import { join, relative, resolve } from 'node:path';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { encodeUtf8 } from '../../crypto/utf8.ts';
import { configJsonSchema, dataPaths, type LoadedGenesis, type NodeConfigDocument } from '../../daemon/config.ts';
import { openGuard } from '../../keys/guard/guard.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { thisBuild } from '../../protocol/base/versions.ts';
import { type Genesis, type GenesisDocument, parseGenesis } from '../../protocol/chain/genesis.ts';
import { isValidAddress } from '../../protocol/epoch/address.ts';
import { foundingProblem } from '../../protocol/epoch/successor.ts';
import { fillFolderAtomically, finishPendingMoves, listFolderContent } from '../../storage/files.ts';
import { isLoopback } from './addresses.ts';
import { type ConfigCheck, guardConfig } from './config-guard.ts';
import { CommandError, usageError } from './errors.ts';
import { writeKeyFile } from './key-files.ts';
import { formatUrlHost, type HostAndPort } from './options.ts';
import { createFile } from './output-files.ts';
import { findFreePortRange } from './ports.ts';

export const GENESIS_FILE = 'genesis.json';
export const CONFIG_FILE = 'config.json';
export const SCHEMA_FILE = 'config.schema.json';
export const REPLICA_KEY_FILE = 'replica.key';
export const CLIENT_KEY_FILE = 'client.key';
/**
 * Holds one operator key for each member.
 * Move the keys off this machine, and away from the replicas, once the network exists.
 */
export const OPERATORS_DIRECTORY = 'operators';
export const DATA_DIRECTORY = 'data';
/** On a real host the HTTP API listens this far above the replica's port, on the loopback interface. */
export const HTTP_PORT_OFFSET = 1000;

export interface NetworkPlan extends Pick<ConfigCheck, 'consent' | 'remedies'> {
  readonly directory: string;
  readonly name: string;
  /** Default: pbft. */
  readonly protocol?: Protocol;
  readonly replicas: readonly PlannedReplica[];
  readonly parameters: NonNullable<GenesisDocument['parameters']>;
  /** Public keys in hex. Default: an open chain. */
  readonly issuers?: string[] | undefined;
  readonly app?: GenesisDocument['app'];
  /** Null: keys are kept without a passphrase. */
  readonly passphrase: string | null;
  /** Written into the configs of a local network, so that it starts without the environment. */
  readonly passphraseFile: string | null;
}

export interface PlannedReplica {
  readonly name: string;
  readonly listen: { readonly host: string; readonly port: number };
  readonly http: { readonly host: string; readonly port: number };
  /** The address that peers connect to. */
  readonly url: string;
}

/** Replicas on this machine: listening ports from `basePort` on, then the HTTP ports. */
export function planLocalReplicas(count: number, host: string, basePort: number): PlannedReplica[] {
  return Array.from({ length: count }, (_, index) => ({
    name: `node-${index}`,
    listen: { host, port: basePort + index },
    http: { host, port: basePort + count + index },
    url: `ws://${formatUrlHost(host)}:${basePort + index}`,
  }));
}

/**
 * Returns the address to listen on for a member's host: every interface, unless the host is loopback.
 * A name may lead to either family of addresses.
 */
export function listenHostFor(host: string): string {
  if (isLoopback(host)) return host;
  return isIPv4(host) ? '0.0.0.0' : '::';
}

/** Replicas on hosts of their own. Their HTTP API listens on loopback only. */
export function planRemoteReplicas(hosts: readonly HostAndPort[]): PlannedReplica[] {
  const addresses = hosts.flatMap(({ host, port }) =>
    [port, port + HTTP_PORT_OFFSET].map((each) => `${formatUrlHost(host).toLowerCase()}:${each}`),
  );
  const shared = addresses.find((address, index) => addresses.indexOf(address) < index);
  if (shared !== undefined)
    throw usageError(
      `--hosts: two replicas would listen at ${shared}`,
      `Give each replica of a host its own port. Its HTTP port is ${HTTP_PORT_OFFSET} above that.`,
    );

  return hosts.map(({ name, host, port }, index) => {
    if (port + HTTP_PORT_OFFSET > 65_535)
      throw usageError(`--hosts: port ${port} leaves no room for the HTTP port, which is ${HTTP_PORT_OFFSET} above it`);
    return {
      name: name ?? `node-${index}`,
      listen: { host: listenHostFor(host), port },
      http: { host: '127.0.0.1', port: port + HTTP_PORT_OFFSET },
      url: `ws://${formatUrlHost(host)}:${port}`,
    };
  });
}

export interface CreatedNetwork {
  readonly genesis: Genesis;
  /** The config file of each replica, in the order of the members. */
  readonly configs: readonly string[];
  readonly clientKey: string;
  /** The directory of the operators' keys. */
  readonly operators: string;
}

export async function createNetwork(plan: NetworkPlan): Promise<CreatedNetwork> {
  const directory = resolve(plan.directory);
  await requireEmptyDirectory(directory);
  if (plan.replicas.some(({ name }) => name === OPERATORS_DIRECTORY))
    throw usageError(`no replica can be named ${OPERATORS_DIRECTORY}: that directory is for the operators' keys`);
  const invalid = plan.replicas.find(({ url }) => !URL.canParse(url));
  if (invalid !== undefined)
    throw usageError(`the address of ${invalid.name}, ${invalid.url}, is not a valid URL`, 'Correct its host or port.');

  const secrets = plan.replicas.map(() => SecretKey.generate());
  const operators = plan.replicas.map(() => SecretKey.generate());
  const { name, protocol = 'pbft', parameters, issuers, app } = plan;
  const members = plan.replicas.map((replica, index) => ({
    name: replica.name,
    publicKey: toHex(secrets[index]!.publicKey),
    operatorKey: toHex(operators[index]!.publicKey),
    ...(isValidAddress(replica.url) ? { address: replica.url } : {}),
  }));
  const { genesis, document } = newGenesis({ name, protocol, members, parameters, issuers, app }, (field) =>
    field.startsWith('parameters.')
      ? 'Change the --param; docs/reference/wire.md lists the protocol parameters.'
      : 'Names come from --name, --hosts and --replicas.',
  );

  const { consent = {}, remedies = {} } = plan;
  const configs = plan.replicas.map((replica) =>
    guardConfig(join(directory, replica.name, CONFIG_FILE), buildReplicaConfig(plan, replica, directory), {
      epochs: [genesis.initial],
      consent,
      remedies,
    }),
  );

  await fillFolderAtomically(directory, async (draft) => {
    createFile(join(draft, GENESIS_FILE), document);
    await writeKeyFile(join(draft, CLIENT_KEY_FILE), SecretKey.generate(), plan.passphrase);
    mkdirSync(join(draft, OPERATORS_DIRECTORY), { mode: 0o700 });

    for (const [index, replica] of plan.replicas.entries()) {
      await writeKeyFile(join(draft, OPERATORS_DIRECTORY, `${replica.name}.key`), operators[index]!, plan.passphrase);
      const folder = join(draft, replica.name);
      mkdirSync(join(folder, DATA_DIRECTORY), { recursive: true, mode: 0o700 });
      // A copy of the genesis document in each: a replica's directory is all that its host needs.
      createFile(join(folder, GENESIS_FILE), document);
      writeConfigSchema(folder);
      await configs[index]!.write(join(folder, CONFIG_FILE));
      await writeKeyFile(join(folder, REPLICA_KEY_FILE), secrets[index]!, plan.passphrase);
      await createSignState(dataPaths(join(folder, DATA_DIRECTORY)).signState, secrets[index]!, genesis);
    }
  });

  return {
    genesis,
    configs: plan.replicas.map(({ name }) => join(directory, name, CONFIG_FILE)),
    clientKey: join(directory, CLIENT_KEY_FILE),
    operators: join(directory, OPERATORS_DIRECTORY),
  };
}

/**
 * Creates a network of `count` replicas on the loopback interface, with unencrypted keys.
 * The default ports are free ones.
 */
export async function createLocalNetwork(
  plan: Pick<NetworkPlan, 'directory' | 'name' | 'protocol' | 'issuers' | 'app' | 'parameters'>,
  count: number,
  basePort?: number,
): Promise<CreatedNetwork> {
  const replicas = planLocalReplicas(count, '127.0.0.1', basePort ?? (await findFreePortRange('127.0.0.1', 2 * count)));
  return createNetwork({ ...plan, replicas, passphrase: null, passphraseFile: null });
}

function buildReplicaConfig(
  { replicas, passphraseFile }: NetworkPlan,
  replica: PlannedReplica,
  directory: string,
): NodeConfigDocument {
  const others = replicas.filter(({ name }) => name !== replica.name);
  return {
    $schema: `./${SCHEMA_FILE}`,
    genesis: GENESIS_FILE,
    member: replica.name,
    key: REPLICA_KEY_FILE,
    ...(passphraseFile === null
      ? {}
      : { passphraseFile: relative(join(directory, replica.name), resolve(passphraseFile)) }),
    dataDir: DATA_DIRECTORY,
    listen: replica.listen,
    peers: Object.fromEntries(others.map(({ name, url }) => [name, url])),
    http: replica.http,
    log: { level: 'info', format: 'json' },
    retainBlocks: 'all',
  };
}

/** Writes the config's JSON Schema beside the config. So `$schema` resolves offline, wherever the directory moves. */
export const writeConfigSchema = (directory: string): void =>
  createFile(join(directory, SCHEMA_FILE), encodePrettyJson(configJsonSchema()));

/** Creates an empty sign-state. This is safe only for a key that was just generated. */
export async function createSignState(path: string, secret: SecretKey, { chainId }: Genesis): Promise<void> {
  const guard = await openGuard({
    path,
    secret,
    chainId,
    epoch: asEpoch(0),
    create: true,
    checkpointSigningBytes: () => {
      throw new Error('init signs nothing');
    },
  });
  await guard.close();
}

/** Returns a genesis document of this build and moment. Throws if replicas would refuse it at their start. */
export function newGenesis(
  { name, protocol, ...rest }: Omit<GenesisDocument, 'synod' | 'rules' | 'createdAt'>,
  remedyFor: (field: string) => string,
): LoadedGenesis {
  const document = encodePrettyJson({
    synod: 1,
    name,
    protocol,
    rules: thisBuild.rules,
    createdAt: Date.now(),
    ...rest,
  });
  const genesis = parseGenesis(native, document, new TextDecoder().decode(document));
  const checked = 'refused' in genesis ? genesis : (foundingProblem(genesis) ?? genesis);
  if ('refused' in checked) throw usageError(`${checked.field}: ${checked.problem}`, remedyFor(checked.field));
  return { genesis: checked, document };
}

export async function requireEmptyDirectory(directory: string): Promise<void> {
  await finishPendingMoves(directory);
  if (listFolderContent(directory).length === 0) return;
  throw new CommandError({
    code: 'directory-not-empty',
    sentence: `${directory} exists and is not empty`,
    remedy: 'Keys and chains are never overwritten: give a new directory.',
  });
}

export const encodePrettyJson = (value: unknown): Bytes => encodeUtf8(`${JSON.stringify(value, null, 2)}\n`);
