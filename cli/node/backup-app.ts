// [REC-41] Chooses the application with which a backup is checked or restored.
//
// Nobody signs a backup, so anybody who has held it may have changed its config. That config can name a module, a
// driver's command line, or a socket.
//   A check    runs only what the person names: by an option, or by the node on which the command runs.
//   A restore  runs nothing. The restored config may name a module of this host, and the command prints that path. It
//              never gets code that has come in the backup, which is a file of the backup or a driver's command line.
// Both accept the socket of an installed host, because that host's supervisor chooses the code.

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { Option } from 'commander';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import { hasApp, loadConfig, loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import { signStatePathOf } from '../../daemon/node/node-keys.ts';
import { driverNameOf, resolveAppModule } from '../../daemon/process/project-files.ts';
import { identityNotePathOf, pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { readNodeConfig } from '../shared/network.ts';
import { CONFIG_FILE } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { collectValues } from '../shared/options.ts';
import { commandLine } from '../shared/output.ts';
import { hasManifest } from './backup-folder.ts';

/** The units, the chart and the image use this socket. */
const INSTALLED_SOCKET = '/run/synod-app/app.sock';

export type AppChoice = Pick<NodeConfig, 'app' | 'appOptions' | 'appSocket'>;

interface AppFlags {
  readonly app?: string | undefined;
  readonly appOption?: readonly string[] | undefined;
  readonly appSocket?: string | undefined;
}

export const NO_APPLICATION: AppChoice = { app: undefined, appOptions: undefined, appSocket: undefined };

export const appOption = (help: string) => new Option('--app <module>', help).conflicts('appSocket');

export const appArgumentOption = () =>
  new Option('--app-option <argument>', 'an argument for the application of --app; repeat for several').argParser(
    collectValues,
  );

export const applicationOf = ({ app, appOptions, appSocket }: AppChoice): AppChoice => ({
  app,
  appOptions,
  appSocket,
});

/** Returns the application that the options name, or null. */
export function parseAppFlags({ app, appOption, appSocket }: AppFlags): AppChoice | null {
  if (app !== undefined)
    return { ...NO_APPLICATION, app: resolveAppModule(app), appOptions: appOption && [...appOption] };
  if (appOption !== undefined) throw usageError('--app-option needs --app');
  return appSocket === undefined ? null : { ...NO_APPLICATION, appSocket: resolve(appSocket) };
}

/** Returns the application for a check without options, or null if only the backup names one. */
export async function findTrustedApplication(backup: NodeFiles, node: string | undefined): Promise<AppChoice | null> {
  if (!hasApp(backup.config)) return NO_APPLICATION;

  const config = node === undefined && !process.env.SYNOD_NETWORK ? await findNodeThatRanHere() : readNodeConfig(node);
  if (config !== null && !(await isBackupConfig(config))) {
    const loaded = loadGenesis(native, config.genesis);
    const isOfChain = 'genesis' in loaded && equalBytes(loaded.genesis.chainId, backup.genesis.chainId);
    const own = withLastStartedApp(config);
    if (isOfChain && hasApp(own)) return applicationOf(own);
  }
  return backup.config.appSocket === INSTALLED_SOCKET ? applicationOf(backup.config) : null;
}

/** A config in the current folder may have come with the backup, so it counts only if its node has run here. */
async function findNodeThatRanHere(): Promise<NodeConfig | null> {
  const config = loadConfig(CONFIG_FILE);
  return !('refused' in config) && (await hasRunHere(config)) ? config : null;
}

/** True for a backup's config. An operator may also have copied a backup into a node's folder, and started it there. */
export const isBackupConfig = async (config: NodeConfig): Promise<boolean> =>
  hasManifest(config.dataDir) && !(await hasRunHere(config));

/** A start records the identity of the sign-state file, which no copy or archive keeps (REC-8). */
async function hasRunHere(config: NodeConfig): Promise<boolean> {
  const signState = signStatePathOf(config, config.key);
  if (!existsSync(identityNotePathOf(signState))) return false;
  return pinOrCheckFileIdentity(signState).then(
    () => true,
    () => false,
  );
}

/** Returns the options that name this application. */
export function describeAppFlags({ app, appOptions = [], appSocket }: AppChoice): string {
  if (app === undefined) return commandLine`--app-socket ${appSocket ?? []}`;
  return commandLine`--app ${driverNameOf(app) ?? app} ${appOptions.map((each) => `--app-option=${each}`)}`;
}

/** Returns the error with which a check ends after it has proved the blocks. */
export const untestedStateError = (named: AppChoice): CommandError =>
  new CommandError({
    code: 'backup-unproven',
    sentence: "the blocks have passed the check, but the application's state is not tested: only the backup names code",
    remedy: [
      "Run this command in the node's folder, or name your own copy of the application with --app or --app-socket.",
      `The backup names: ${describeAppFlags(named)}`,
    ],
  });

/** Throws if the restored node would run code that has come in the backup. `isFromBackup` tells that for a path. */
export function assertNoCodeFromBackup(named: AppChoice, isFromBackup: (path: string) => boolean): void {
  const { app, appOptions = [] } = named;
  if (app === undefined) return;
  const isCommandLine = driverNameOf(app) !== undefined && appOptions.length > 0;
  if (!isCommandLine && !isFromBackup(app)) return;

  throw usageError(
    `the restored node would run ${isCommandLine ? 'a command line' : 'a file'} that has come in the backup`,
    [
      'Nothing was restored. Name your own copy of the application with --app and --app-option, or with --app-socket.',
      `The backup names: ${describeAppFlags(named)}`,
    ],
  );
}

/** Returns a line that shows the application which the restored config has from the backup, unless the host chooses. */
export const describeAppFromBackup = (named: AppChoice): string[] =>
  hasApp(named) && named.appSocket !== INSTALLED_SOCKET
    ? [`from the backup, the node has this application: ${describeAppFlags(named)}`]
    : [];
