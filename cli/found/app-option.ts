// The application of a new network, and the files of settings.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Option } from 'commander';
import { z } from 'zod';
import { AppProcess } from '../../daemon/app/app-process.ts';
import type { AppCode } from '../../inspect/why/diagnosis.ts';
import { type AppVersion, SETTINGS_PATTERN, UNNAMED } from '../../protocol/chain/app.ts';
import { reasonOf } from '../../storage/errors.ts';
import { usageError } from '../shared/errors.ts';
import { readJsonFile } from '../shared/input-files.ts';

export const appOption = () =>
  new Option('--app <module>', 'name this application in the genesis document; runs it once, with access to your keys');
export const appSettingsOption = () => new Option('--app-settings <file>', 'JSON for `block.settings`');

/** Returns the file's JSON as one line of ASCII. */
export function readSettings(file: string): string {
  const wrong = (problem: string) =>
    usageError(`${file}: ${problem}`, 'Give settings as JSON of at most 4,096 characters.');
  const escaped = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;
  const text = JSON.stringify(readJsonFile(file, z.unknown(), 1 << 16, wrong), (_, value) => {
    if (typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER)
      throw wrong('write large numbers as strings');
    return value;
  }).replace(/[^ -~]/g, escaped);
  if (!SETTINGS_PATTERN.test(text)) throw wrong(`${text.length} characters`);
  return text;
}

/** Opens the application on an empty state, in a child process. */
export async function codeOf(module: string): Promise<AppCode> {
  const directory = mkdtempSync(join(tmpdir(), 'synod-code-'));
  try {
    const app = await AppProcess.start({ module, chain: { chainId: new Uint8Array(32), name: 'new', directory } });
    await app.close();
    return app.code;
  } catch (error) {
    throw usageError(
      `${module} does not open: ${reasonOf(error)}`,
      'Give a JavaScript module whose default export is the application.',
    );
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** [APP-28] A new network begins with the highest version. */
export async function foundedApp({
  app,
  appSettings,
}: {
  app?: string;
  appSettings?: string;
}): Promise<AppVersion | undefined> {
  if (app === undefined && appSettings !== undefined) throw usageError('--app-settings needs --app');
  if (app === undefined) return undefined;
  const settings = appSettings === undefined ? UNNAMED.settings : readSettings(appSettings);
  const { name, versions, hash } = await codeOf(app);
  return { name, version: Math.max(...versions), code: hash, settings };
}
