// Tries a driver's settings on the real program, before anybody signs them.
//
// The driver's own check knows only the form of the settings. So the commands also start the program on an empty state
// in a temporary folder, and have it execute one block that is later than any fork. geth then measures the worst block.
// A machine with an operator's key need not have the program. In that case the command says that nothing was tried.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Option } from 'commander';
import { z } from 'zod';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { type DriverSetup, readOptions } from '../../hosting/contract/driver.ts';
import { AppProcess } from '../../hosting/process/app-process.ts';
import type { AppVersion } from '../../protocol/chain/app.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { checkGenesisFile, isDriver, loadDriverSetup, parseDriverSettings, wrapDriverErrors } from './drivers.ts';
import { collectValues } from './options.ts';
import { commandLine, printNotice } from './output.ts';

/** A block time in the year 2109, which is later than any scheduled fork. */
const FAR_FUTURE_MS = 2 ** 42;
const CALL_MS_MAX = 120_000;

export const driverArgumentOption = () =>
  new Option(
    '--app-option <argument>',
    "for `evm` and `abci`: an argument of the driver, such as the program's command or `--genesis FILE`, with which " +
      'this command tries the settings; repeat for several',
  ).argParser(collectValues);

/** `remedy` is null if all is well. */
export type TrialResult = { readonly found: string; readonly remedy: string | null };

/** @throws CommandError `driver-unusable` if the driver or the program refuses the settings */
async function runDriverTrial(app: AppVersion, setup: DriverSetup, options: readonly string[]): Promise<TrialResult> {
  const { name, settings, version } = app;
  await wrapDriverErrors(() => setup.checkSettings(settings));

  try {
    const local = readOptions(options, setup.rpcPort);
    await setup.checkProgram(local);
    checkGenesisFile(settings, local.genesis);
  } catch (error) {
    return {
      found: `the settings were not tried on the program: ${errorMessageOf(error)}`,
      remedy: 'try them on a host that has it',
    };
  }

  const directory = mkdtempSync(join(tmpdir(), 'synod-trial-'));
  const chain = { chainId: new Uint8Array(32), name: 'trial', directory, settings };
  const block = {
    height: 1,
    hash: chain.chainId,
    time: FAR_FUTURE_MS,
    version,
    settings,
    transactions: [],
    submitters: [],
  };
  const cost = await wrapDriverErrors(async () => {
    const started = await AppProcess.start({
      module: resolveAppModule(name),
      options,
      chain,
      callMsMax: CALL_MS_MAX,
      output() {},
    });
    const measured = started
      .execute(block)
      .then(() => (setup.blockSecondsMax ? started.query('cost', Buffer.of()) : null));
    return measured.finally(() => started.close());
  }).finally(() => rmSync(directory, { recursive: true, force: true }));

  if (!cost || 'refused' in cost) return { found: 'the program accepts the settings', remedy: null };

  const seconds = z.coerce.number().parse(Buffer.from(cost.value ?? []).toString());
  const found = `the worst block takes ${seconds.toFixed(1)} s on this host, and may take ${setup.blockSecondsMax}`;
  const remedy = 'lower the setting gasLimit, or use a faster host; otherwise a user can make this node fall behind';
  return { found, remedy: seconds > setup.blockSecondsMax! ? remedy : null }; // it was measured
}

function printTrialWarning(result: TrialResult | undefined): void {
  if (result?.remedy) printNotice(`beware: ${result.found}; ${result.remedy}`);
}

/** Tries the settings of a new network, and prints a warning if there is one. Does nothing for other applications. */
export async function testGenesisDriverSettings(
  app: AppVersion | undefined,
  options: readonly string[] = [],
): Promise<void> {
  if (app !== undefined && isDriver(app))
    printTrialWarning(await runDriverTrial(app, (await loadDriverSetup(resolveAppModule(app.name)))!, options));
}

/** Tries the settings that a switch can change, on a small first state. Undefined if they do not affect the program. */
export async function testSwitchableDriverSettings(app: AppVersion | undefined, options: readonly string[] = []) {
  const setup = app && isDriver(app) ? await loadDriverSetup(resolveAppModule(app.name)) : undefined;
  if (app === undefined || setup?.blockSecondsMax === undefined) return undefined;

  const given = Object.entries(parseDriverSettings(app.settings)).filter(([field]) => setup.switchable.includes(field));
  const settings = JSON.stringify({ ...setup.devSettings, ...Object.fromEntries(given) });
  const { anyVersion, command } = readOptions(options, setup.rpcPort);
  return runDriverTrial({ ...app, settings }, setup, [...(anyVersion ? ['--any-version'] : []), ...command]);
}

/** The versions that each member's application offers. Null if the members cannot be asked. */
type OfferedVersions = readonly (readonly number[])[] | null;

/**
 * [DRV-21] Throws unless a driver can follow the switch from `first`, the application of the genesis document, and from
 * `current` to `next`. A new version needs a quorum of the members.
 */
export async function checkDriverSwitch(
  apps: { readonly first: AppVersion | undefined; readonly current: AppVersion | undefined; readonly next: AppVersion },
  offers: OfferedVersions,
  quorum: number,
): Promise<void> {
  const { first, current, next } = apps;
  if (first === undefined || !isDriver(next)) return;

  const setup = (await loadDriverSetup(resolveAppModule(next.name)))!; // it is a driver
  await wrapDriverErrors(() => {
    const [before = [], after = []] = [first, next].map(({ settings }) =>
      Object.entries(setup.checkSettings(settings)),
    );
    const findChangedFixedSetting = (one: typeof before, other: typeof before) =>
      one.find(
        ([field, value]) => !setup.switchable.includes(field) && !isDeepStrictEqual(value, new Map(other).get(field)),
      );
    const [field] = findChangedFixedSetting(before, after) ?? findChangedFixedSetting(after, before) ?? [];
    if (field !== undefined)
      throw new Error(
        `settings.${field}: only ${setup.switchable.join(', ')} can change; keep the value of the genesis document`,
      );

    const needed = (setup.lowestVersionOf ?? setup.versionOf)(next.settings);
    if (next.version < needed)
      throw new Error(
        `these settings need the version ${needed}: \`${commandLine`synod change app switch ${needed}`}\``,
      );

    const supportingCount = offers?.filter((versions) => versions.includes(next.version)).length ?? quorum;
    if (next.version > (current?.version ?? 1) && supportingCount < quorum)
      throw new Error(
        `${supportingCount} members report a program that knows the version ${next.version}, and ${quorum} must`,
      );
  });

  printTrialWarning(await testSwitchableDriverSettings(next));
}
