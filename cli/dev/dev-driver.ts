// The part of `synod dev` for the built-in drivers, `--app evm` and `--app abci`.
//
// Each replica runs its own copy of geth or of the ABCI program, and all run on one machine. So each copy needs its own
// RPC port. The first gets the program's usual port if possible, so that wallets and tools work with their defaults.
// The addresses are printed only when every RPC shows a block.

import { constants } from 'node:buffer';
import { setTimeout as pause } from 'node:timers/promises';
import { type DriverSetup, readOptions, sha256 } from '../../hosting/contract/driver.ts';
import { checkGenesisFile, wrapDriverErrors } from '../shared/drivers.ts';
import { usageError } from '../shared/errors.ts';
import { readBoundedFile } from '../shared/input-files.ts';
import type { KnownReplica } from '../shared/network.ts';
import { formatUrlHost } from '../shared/options.ts';
import { arePortsFree, claimFreePortRange, portsOf } from '../shared/ports.ts';

const HOST = '127.0.0.1';
const POLL_MS = 100;

export const rpcUrlsOf = (setup: DriverSetup, all: readonly string[][]): string[] =>
  all.map((args) => readOptions(args, setup.rpcPort)).map(({ host, port }) => `http://${formatUrlHost(host)}:${port}`);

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

  if (new Set(rpcUrlsOf(setup, local)).size === all.length) return local;
  throw usageError(
    '--rpc gives several replicas one address',
    'Write {replica} in it, as in --rpc 0.0.0.0:854{replica}.',
  );
}

/** Returns the lines for the user, once every RPC shows a block. */
export async function awaitRpcWelcomeLines(
  setup: DriverSetup,
  settings: string,
  all: readonly string[][],
): Promise<string[]> {
  const urls = rpcUrlsOf(setup, all);
  for (const url of urls)
    while ((await setup.heightAt(url).catch(() => 0)) === 0) await pause(POLL_MS, null, { ref: false });
  return ['', `RPC: ${urls.join('  ')}`, ...setup.welcome(settings, urls[0]!), 'ready'];
}
