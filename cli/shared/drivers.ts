// Tells the commands whether `--app` names a built-in driver (`evm` for geth, `abci` for an ABCI program) or the user's
// own module.
//
// The commands check a driver's program, options and settings before they start anything. A mistake then gives one
// `driver-unusable` error, and not a node whose application fails again and again.

import { abciSetup } from '../../apps/drivers/abci/setup.ts';
import { evmSetup } from '../../apps/drivers/evm/setup.ts';
import { type DriverSetup, readOptions } from '../../apps/drivers/shared/setup.ts';
import { codeHashOf } from '../../daemon/app/code.ts';
import { appModule, driverOf } from '../../daemon/own-files.ts';
import type { AppVersion } from '../../protocol/chain/app.ts';
import { reasonOf } from '../../storage/errors.ts';
import { Complaint } from './errors.ts';

/** Returns undefined for a module that is no driver. */
export function setupOf(module: string | undefined): DriverSetup | undefined {
  const name = driverOf(module);
  return name && { evm: evmSetup, abci: abciSetup }[name];
}

/** True if the chain names a driver of synod, and not other code under such a name. */
export const isDriver = ({ name, code }: AppVersion): boolean =>
  setupOf(appModule(name)) !== undefined && codeHashOf(appModule(name)) === code;

export async function orDriverUnusable<Result>(check: () => Result): Promise<Awaited<Result>> {
  try {
    return await check();
  } catch (error) {
    throw new Complaint({
      code: 'driver-unusable',
      sentence: reasonOf(error),
      remedy: 'See docs/reference/drivers.md.',
    });
  }
}

/** Throws if the module is a driver that cannot run with these local options. */
export async function checkDriver(module: string | undefined, options: readonly string[] = []): Promise<void> {
  const setup = setupOf(module);
  await orDriverUnusable(() => setup?.checkProgram(readOptions(options, setup.rpcPort)));
}
