// Creates the files of a development network, and plans its processes, for `synod dev` and `synod/testing`.

import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { toHex } from '../../crypto/bytes.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { modulePath, resolveAppModule } from '../../daemon/process/project-files.ts';
import type { DriverSetup } from '../../hosting/contract/driver.ts';
import { chainFactsOf } from '../../hosting/process/host.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { isAuxiliaryIn, type Protocol } from '../../protocol/base/modes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { loadDriverParameters, resolveGenesisApp } from '../genesis/app-option.ts';
import type { ClusterMember } from '../shared/cluster.ts';
import { loadDriverSetup, wrapDriverErrors } from '../shared/drivers.ts';
import { loadKnownEpochs } from '../shared/epochs-file.ts';
import { usageError } from '../shared/errors.ts';
import { findGenesis, findNetwork, type KnownReplica } from '../shared/network.ts';
import { CONFIG_FILE, createLocalNetwork } from '../shared/network-files.ts';
import type { NodeApi } from '../shared/node-api.ts';
import { claimFreePortRange } from '../shared/ports.ts';
import { createDevAccess } from './dev-access.ts';
import { addRpcSecret, assignRpcPorts, devSettingsOf, rpcUrlsOf } from './dev-driver.ts';
import { chooseDebugTarget, type DebugTarget, type InspectOptions } from './dev-inspect.ts';

export interface DevNetworkChoice {
  readonly protocol: Protocol;
  readonly count: number;
  readonly basePort?: number | undefined;
  readonly parameters: Readonly<Record<string, number>>;
  readonly permissioned?: boolean | undefined;
  readonly app?: string | undefined;
  /** The path of a JSON file. */
  readonly appSettings?: string | undefined;
  /** The application's arguments. */
  readonly args: readonly string[];
}

export interface DevProcessChoice extends InspectOptions {
  readonly module: string | undefined;
  readonly args: readonly string[];
  /** If true, a driver does not take its usual ports, which parallel tests would all want. */
  readonly isForTest: boolean;
}

export interface DevMember extends ClusterMember {
  readonly url: string;
  readonly api: NodeApi | null;
  readonly rpcUrl: string | null;
}

export interface DevPlan {
  readonly directory: string;
  readonly genesis: Genesis;
  /** All replicas of the network. Only those with a folder in the directory are in `members`. */
  readonly replicas: readonly KnownReplica[];
  readonly members: readonly DevMember[];
  readonly settings: string;
  /** For `evm` and `abci`. `options` has the arguments of each replica that executes blocks. */
  readonly driver: { readonly setup: DriverSetup; readonly options: readonly string[][] } | undefined;
  readonly debugTarget: DebugTarget | null;
}

export const appArgumentsFor = (replica: number, args: readonly string[]): string[] =>
  args.map((arg) => arg.replaceAll('{replica}', String(replica)));

/** Creates a network with unencrypted keys, on the loopback interface. */
export async function createDevNetwork(directory: string, choice: DevNetworkChoice): Promise<void> {
  const { protocol, count, args } = choice;
  const setup = await loadDriverSetup(choice.app && resolveAppModule(choice.app));
  const local = { settings: setup && (await devSettingsOf(setup, args)), options: appArgumentsFor(0, args) };
  const app = await resolveGenesisApp(choice, local);
  const parameters = { ...(await loadDriverParameters(choice)), ...choice.parameters };

  const issuer = choice.permissioned ? SecretKey.generate() : undefined;
  const issuers = issuer && [toHex(issuer.publicKey)];
  const basePort = choice.basePort ?? (await claimFreePortRange('127.0.0.1', 2 * count));
  const plan = { directory, name: 'dev', protocol, parameters, issuers, app };
  const { configs } = await createLocalNetwork(plan, count, basePort);
  if (issuer !== undefined) await createDevAccess(directory, configs, issuer);
}

/** Returns how to run each replica that has its folder in the directory. */
export async function planDevProcesses(directory: string, choice: DevProcessChoice): Promise<DevPlan> {
  const { module, args, isForTest } = choice;
  const { replicas, endpoints } = findNetwork({ network: directory });
  const configPathOf = (name: string) => resolve(join(directory, name, CONFIG_FILE));
  const present = replicas.filter(({ name }) => existsSync(configPathOf(name)));
  const names = present.map(({ name }) => name);
  if (names.length === 0)
    throw usageError(`${directory} holds no replica's directory`, 'Give the directory that `synod init` wrote.');

  const setup = await loadDriverSetup(module);
  const { genesis } = findGenesis({ network: directory });
  const { settings = '{}' } = chainFactsOf(genesis);
  // An auxiliary has no blocks to execute (CHP-1).
  const executing = module === undefined ? [] : names.filter((name) => !isAuxiliaryIn(genesis.initial, name));
  const given = executing.map((_, index) => appArgumentsFor(index, args));
  const local = setup === undefined ? given : await assignRpcPorts(setup, settings, given, replicas, !isForTest);
  if (setup !== undefined && hasEverHadIssuers(loadKnownEpochs(genesis, { directory, config: null }, undefined).epochs))
    for (const [index, own] of local.entries()) local[index] = await addRpcSecret(setup, directory, own);
  const rpcUrls = setup === undefined ? [] : await wrapDriverErrors(() => rpcUrlsOf(setup, local));
  const debugTarget = await chooseDebugTarget(choice, names, executing);

  const members = present.map(({ name, url }): DevMember => {
    const own = local[executing.indexOf(name)]?.map((arg) => `--app-option=${arg}`);
    const program = [modulePath('cli/main.ts'), 'start', '--dev', ...(own ? [`--app=${module}`, ...own] : [])];
    const debuggerPort = name === debugTarget?.replica ? debugTarget.port : undefined;
    const rpcUrl = rpcUrls[executing.indexOf(name)] ?? null;
    const api = endpoints.find((each) => each.name === name)?.api ?? null;
    return { name, url, api, rpcUrl, program, config: configPathOf(name), debuggerPort, logFile: null };
  });

  const driver = setup && { setup, options: local };
  return { directory: resolve(directory), genesis, replicas, members, settings, driver, debugTarget };
}
