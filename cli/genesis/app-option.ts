// The options `--app` and `--app-settings`, with which `init`, `genesis assemble` and `dev` name the application of a
// new network.
//
// The genesis document records the application's name, version, settings and the hash of its code, so that all members
// run the same state machine. To learn the name and the versions of a user's module, this file runs the module once, in
// a child process on an empty state. A built-in driver is not run.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Option } from 'commander';
import { z } from 'zod';
import type { AppCode } from '../../daemon/inspect/why/schema.ts';
import { driverNameOf, resolveAppModule } from '../../daemon/process/project-files.ts';
import { AppProcess } from '../../hosting/process/app-process.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { type AppVersion, SETTINGS_PATTERN, toNamedVersion } from '../../protocol/chain/app.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { loadDriverSetup, wrapDriverErrors } from '../shared/drivers.ts';
import { usageError } from '../shared/errors.ts';
import { readJsonFile } from '../shared/input-files.ts';

export const appOption = () =>
  new Option(
    '--app <module>',
    'the application that executes the blocks: the path of a JavaScript module, `evm` for geth, or `abci` for ' +
      'an ABCI program; the genesis file records only its name, version and code hash, and each node is told how ' +
      'to run it at its start; this command executes a module once, under your user account',
  );
export const appSettingsOption = () =>
  new Option(
    '--app-settings <file>',
    "a JSON file with the application's settings, which are recorded in the genesis file and are the same for " +
      'all members',
  );

/** Returns the file's JSON as one line of ASCII. */
export function readAppSettings(file: string): string {
  const invalidSettingsError = (problem: string) =>
    usageError(`${file}: ${problem}`, 'Give settings as JSON of at most 4,096 characters.');
  const escapeUnicode = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;
  const text = JSON.stringify(readJsonFile(file, z.unknown(), 1 << 16, invalidSettingsError)).replace(
    /[^ -~]/g,
    escapeUnicode,
  );
  if (!SETTINGS_PATTERN.test(text)) throw invalidSettingsError(`${text.length} characters`);
  return text;
}

/** Opens the application on an empty state, in a child process. */
export async function probeAppCode(module: string, settings = '{}', options?: readonly string[]): Promise<AppCode> {
  const directory = mkdtempSync(join(tmpdir(), 'synod-code-'));
  try {
    const chain = { chainId: new Uint8Array(32), name: 'new', directory, settings };
    const app = await AppProcess.start({ module, options, chain });
    await app.close();
    return app.code;
  } catch (error) {
    throw usageError(
      `${module} does not open: ${errorMessageOf(error)}`,
      'Give a JavaScript module whose default export is the application.',
    );
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

interface AppChoice {
  readonly app?: string | undefined;
  readonly appSettings?: string | undefined;
}

/**
 * [APP-28] [FATE-12] A new network begins with the highest version, and keeps ids for ever if its code can.
 * @param local for a network on this machine: a driver's default settings, and the local options
 */
export async function resolveGenesisApp(
  { app, appSettings }: AppChoice,
  local?: { readonly settings: object | undefined; readonly options?: readonly string[] },
): Promise<AppVersion | undefined> {
  if (app === undefined && appSettings !== undefined) throw usageError('--app-settings needs --app');
  if (app === undefined) return undefined;

  const module = resolveAppModule(app);
  const settings = appSettings === undefined ? JSON.stringify(local?.settings ?? {}) : readAppSettings(appSettings);
  const setup = await loadDriverSetup(module);
  if (setup !== undefined) {
    await wrapDriverErrors(() => setup.checkSettings(settings));
    return { name: driverNameOf(module)!, version: setup.versionOf(settings), code: codeHashOf(module), settings };
  }

  const { name, versions, hash, canKeepIds } = await probeAppCode(module, settings, local?.options);
  return {
    name,
    version: toNamedVersion({ version: Math.max(...versions), keepsIds: canKeepIds }),
    code: hash,
    settings,
  };
}

/** Returns the protocol parameters that a driver prefers. */
export const loadDriverParameters = async ({ app }: AppChoice) =>
  (await loadDriverSetup(app && resolveAppModule(app)))?.parameters;

/**
 * Throws if a driver is chosen for a chain without issuers. A driver limits the work for each client key,
 * which is useless if anybody can make keys.
 */
export function requireIssuerForDriver({ app }: AppChoice, issuers: readonly string[] | undefined): void {
  if (app === undefined || driverNameOf(resolveAppModule(app)) === undefined || issuers !== undefined) return;
  throw usageError(
    `--app ${app} needs a permissioned chain, or anybody could crowd out the users' transactions`,
    'Make a key with `synod keys generate issuer.key`, and give it as --issuer.',
  );
}
