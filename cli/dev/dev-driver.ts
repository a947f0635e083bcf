// The part of `synod dev` for the built-in drivers, `--app evm` and `--app abci`.
//
// Each replica runs its own copy of geth or of the ABCI program, and all run on one machine. So each copy needs its own
// RPC port. The first gets the program's usual port if possible, so that wallets and tools work with their defaults.
// The addresses are printed only when every RPC shows a block.
// On a permissioned chain the RPC needs a secret. The network gets one, which is a part of the printed URLs.

import { constants } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { type DriverSetup, readOptions, readRpcSecrets, sha256 } from '../../hosting/contract/driver.ts';
import { checkGenesisFile, wrapDriverErrors } from '../shared/drivers.ts';
import { usageError } from '../shared/errors.ts';
import { readBoundedFile } from '../shared/input-files.ts';
import type { KnownReplica } from '../shared/network.ts';
import { formatUrlHost } from '../shared/options.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';
import { arePortsFree, claimFreePortRange, portsOf } from '../shared/ports.ts';

const HOST = '127.0.0.1';
const POLL_MS = 100;
const SECRET_FILE = 'rpc-secret';

function rpcOriginOf(setup: DriverSetup, args: readonly string[]): string {
  const { host, port } = readOptions(args, setup.rpcPort);
  return `http://${formatUrlHost(host)}:${port}`;
}

/** Returns the URL of each RPC, with its secret if it has one. */
export const rpcUrlsOf = (setup: DriverSetup, all: readonly string[][]): string[] =>
  all.map((args) =>
    [rpcOriginOf(setup, args), ...readRpcSecrets(readOptions(args, setup.rpcPort)).slice(0, 1)].join('/'),
  );

/** Adds the network's own secret to the arguments of a replica, unless they name another one, or open the RPC. */
export async function addRpcSecret(setup: DriverSetup, directory: string, args: string[]): Promise<string[]> {
  const { secretFile, isOpen } = readOptions(args, setup.rpcPort);
  if (secretFile !== undefined || isOpen) return args;

  const file = resolve(directory, SECRET_FILE);
  if (!existsSync(file)) await updateFile(file, `${randomBytes(32).toString('hex')}\n`, PRIVATE);
  return ['--rpc-secret-file', file, ...args];
}

/** Returns the settings of a new network. They name the file of `--genesis`, if there is one. */
export const devSettingsOf = (setup: DriverSetup, args: readonly string[]) =>
  wrapDriverErrors(() => {
    const { genesis } = readOptions(args, setup.rpcPort);
    if (genesis === undefined) return setup.devSettings;

    const genesisSha256 = sha256(readBoundedFile(genesis, constants.MAX_STRING_LENGTH)).toString('hex');
    // A network that names a broken file could never run.
    checkGenesisFile(JSON.stringify({ genesisSha256 }), genesis);
    return { ...setup.devSettings, genesisSha256 };
  });

/** Gives each replica its own port for the RPC: if preferred and free, the usual one and those above it. */
export async function assignRpcPorts(
  setup: DriverSetup,
  settings: string,
  all: readonly string[][],
  replicas: readonly KnownReplica[],
  prefersUsualPorts: boolean,
) {
  await wrapDriverErrors(() => {
    setup.checkSettings(settings);
    const { genesis } = readOptions(all[0] ?? [], setup.rpcPort);
    checkGenesisFile(settings, genesis);
  });

  const isUsual =
    prefersUsualPorts && process.env.SYNOD_PORTS === undefined && (await arePortsFree(HOST, setup.rpcPort, all.length));
  const first = isUsual ? setup.rpcPort : await claimFreePortRange(HOST, all.length, portsOf(replicas));
  const local = all.map((args, index) => ['--rpc', `${HOST}:${first + index}`, ...args]);

  if (new Set(local.map((args) => rpcOriginOf(setup, args))).size === all.length) return local;
  throw usageError(
    '--rpc gives several replicas one address',
    'Write {replica} in it, as in --rpc 0.0.0.0:854{replica}.',
  );
}

/** Returns the lines for the user, once every RPC shows a block. They show no secret but the network's own. */
export async function awaitRpcWelcomeLines(
  setup: DriverSetup,
  settings: string,
  all: readonly string[][],
  directory: string,
): Promise<string[]> {
  const urls = rpcUrlsOf(setup, all);
  for (const url of urls)
    while ((await setup.heightAt(url).catch(() => 0)) === 0) await pause(POLL_MS, null, { ref: false });

  const shown = all.map((args, index) => {
    const { secretFile } = readOptions(args, setup.rpcPort);
    const isUsersSecret = secretFile !== undefined && secretFile !== resolve(directory, SECRET_FILE);
    return isUsersSecret ? `${rpcOriginOf(setup, args)}/SECRET` : urls[index]!;
  });
  return ['', `RPC: ${shown.join('  ')}`, ...setup.welcome(settings, shown[0]!), 'ready'];
}
