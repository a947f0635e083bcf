// Tells the commands whether `--app` names a built-in driver (`evm` for geth, `abci` for an ABCI program) or the user's
// own module.
//
// The commands check a driver's program, options and settings before they start anything. A mistake then gives one
// `driver-unusable` error, and not a node whose application fails again and again.

import { parseExact } from '../../crypto/exact-json.ts';
import { driverNameOf, moduleUrl, resolveAppModule } from '../../daemon/process/project-files.ts';
import { type DriverSetup, readGenesisFile, readOptions, readRpcSecrets } from '../../hosting/contract/driver.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import type { AppVersion } from '../../protocol/chain/app.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { CommandError } from './errors.ts';
import { parseJsonText } from './input-files.ts';

/** Returns undefined for a module that is no driver. */
export async function loadDriverSetup(module: string | undefined): Promise<DriverSetup | undefined> {
  const name = driverNameOf(module);
  return (
    name && (await wrapDriverErrors(() => import(moduleUrl(`apps/drivers/${name}/setup.ts`).href)))[`${name}Setup`]
  );
}

/** True if the chain names a driver of synod, and not other code under such a name. */
export const isDriver = ({ name, code }: AppVersion): boolean =>
  driverNameOf(resolveAppModule(name)) !== undefined && codeHashOf(resolveAppModule(name)) === code;

export async function wrapDriverErrors<Result>(check: () => Result): Promise<Awaited<Result>> {
  try {
    return await check();
  } catch (error) {
    throw new CommandError({
      code: 'driver-unusable',
      sentence: errorMessageOf(error),
      remedy: 'See docs/applications/drivers.md.',
    });
  }
}

/** Returns the fields of settings that the driver has checked. */
export const parseDriverSettings = (settings: string): { readonly genesisSha256?: string } =>
  Object(parseJsonText(settings, 'the settings'));

/** Throws unless `file` is the JSON file that these settings name, or neither names one. */
export function checkGenesisFile(settings: string, file: string | undefined): void {
  readGenesisFile(parseDriverSettings(settings).genesisSha256, file, parseExact);
}

/** Throws if the module is a driver that cannot run with these local options. */
export async function checkDriver(module: string | undefined, options: readonly string[] = []): Promise<void> {
  const setup = await loadDriverSetup(module);
  if (setup === undefined) return;

  await wrapDriverErrors(() => {
    const local = readOptions(options, setup.rpcPort);
    readRpcSecrets(local);
    return setup.checkProgram(local);
  });
}
