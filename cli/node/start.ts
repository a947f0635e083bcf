// `synod start`: runs one node in the foreground, until a signal or a fatal error ends it.
//
// This file merges the options into the config, locks the data folder, sets up logging and signals, and chooses the
// exit code. daemon/node/lifecycle.ts runs the node. The first SIGTERM or SIGINT lets the node finish its work, and a
// second one ends the process at once. An uncaught error also ends the process, because a replica in an unknown state
// must not vote.
//
// The exit code tells a service manager whether to try again: 1 if a later start may work, and 2 if the configuration
// is wrong. A missing config, key or sign-state gives 1, because its volume may be mounted late.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { checkAgainstGenesis, hasApp, loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import { isLockedByOther, lockDataFolder } from '../../daemon/node/folder-lock.ts';
import type { NodeLifecycle } from '../../daemon/node/lifecycle.ts';
import { exitNow } from '../../daemon/process/exit.ts';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { describeProcessEvent, isShutdownSignal, onSignals } from '../../daemon/process/signals.ts';
import { createLogger, reloadLogLevel } from '../../daemon/telemetry/logging.ts';
import { errnoOf } from '../../keys/errors.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { appMissingError, EXIT, printError, unwrapOrThrow, usageError } from '../shared/errors.ts';
import { saveLastError } from '../shared/last-error.ts';
import {
  announceDefaultTarget,
  isDirectoryWithoutNetwork,
  loadNodeConfigAsOwner,
  nodeArgument,
} from '../shared/network.ts';
import { CONFIG_FILE } from '../shared/network-files.ts';
import { collectValues } from '../shared/options.ts';

interface Options {
  readonly app?: string;
  readonly appOption?: readonly string[];
  readonly appSocket?: string;
  readonly dev?: true;
  readonly observe?: true;
  readonly passphraseFile?: string;
  readonly withParent?: true;
}

export function startCommand() {
  return new Command('start')
    .summary('run one node in the foreground')
    .description('Run one node in the foreground, until SIGTERM or SIGINT stops it.')
    .addArgument(nodeArgument())
    .option(
      '--observe',
      'allow the node to run without being a member: it follows the chain without voting (as a learner or full ' +
        'node), and begins to vote when a reconfiguration adds it',
    )
    .option(
      '--app <module>',
      'run this application as a child process: a JavaScript module, `evm` or `abci`; a child can read the ' +
        "replica's key, so prefer --app-socket in production (default: `app` in the config)",
    )
    .option(
      '--app-option <argument>',
      'an argument for the application; repeat for several (default: `appOptions` in the config)',
      collectValues,
    )
    .option(
      '--app-socket <path>',
      'connect to the application that `synod app serve` runs at this Unix socket (default: `appSocket` in the ' +
        'config)',
    )
    .option(
      '--passphrase-file <file>',
      "read the passphrase of the replica's key from the first line of this file (default: `passphraseFile` in " +
        'the config, or else SYNOD_PASSPHRASE)',
    )
    .addOption(
      // For `dev` and `demo`: a replica must never outlive its parent process.
      new Option('--with-parent', 'stop when standard input ends').hideHelp(),
    )
    .addOption(new Option('--dev', "run changed code without the operators' signatures").hideHelp())
    .addHelpText(
      'after',
      `
The node logs to standard output.
On the first SIGTERM or SIGINT, the node finishes its current work and exits with code 0. A second signal ends it at
once. SIGHUP reloads log.level from the config; all other settings need a restart.
The files of http.tls are reloaded when they change. If they are unusable, the node runs, and its handshakes fail.
Exit code 1 means that a fatal error occurred or a file is missing, and that a later start may work.

Examples:
  $ synod start net/node-0
  $ SYNOD_PASSPHRASE=... synod start`,
    )
    .action((path, options) =>
      runNode(path, options).catch((error) => {
        if (!missingFileCodes.includes(errnoOf(error) ?? '')) throw error;
        process.exitCode = printStartError(error);
      }),
    );
}

/** A volume that is mounted late causes these errors, so a supervisor must try again. */
const missingFileCodes = ['config-unreadable', 'genesis-unreadable', 'key-file-missing', 'guard-missing'];

/** Prints the error, and returns the exit code. */
function printStartError(error: unknown): number {
  const exit = printError(error);
  return missingFileCodes.includes(errnoOf(error) ?? '') ? EXIT.failure : exit;
}

/** Checks what needs no key, and returns the genesis document. */
async function checkSetupAndLoadGenesis(config: NodeConfig, asObserver: boolean) {
  if (config.app !== undefined && config.appSocket !== undefined)
    throw usageError(
      'both a module and a socket are given for the application',
      'Remove `--app`, or `app` from the config.',
    );
  if (config.app !== undefined && !existsSync(config.app)) throw appMissingError(config.app);
  if (config.app !== undefined) {
    const { checkDriver } = await import('../shared/drivers.ts');
    await checkDriver(config.app, config.appOptions);
  }

  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));
  // A later epoch may have other members, which the log names.
  const problem = existsSync(config.epochsFile) || asObserver ? undefined : checkAgainstGenesis(config, genesis);
  if (problem !== undefined) unwrapOrThrow(problem);
  return genesis;
}

/** Runs the node at this path until it ends. The options override its config. */
export async function runNode(
  path: string | undefined,
  { observe: asObserver, withParent, app, appOption, ...overrides }: Options,
): Promise<void> {
  const config = {
    ...loadNodeConfigAsOwner(path !== undefined && isDirectoryWithoutNetwork(path) ? join(path, CONFIG_FILE) : path),
    ...overrides,
    ...(app && { app: resolveAppModule(app) }),
    ...(appOption && { appOptions: [...appOption] }),
  };
  // The first start binds a founder's key to the chain.
  announceDefaultTarget({ network: path });

  const recordLastError = (error: unknown) => {
    // Do not record the error of a second process, which says nothing about the running node. Also do not write into
    // a folder whose genesis document is too old.
    if (!isLockedByOther(error) && errnoOf(error) !== 'genesis-older') saveLastError(config.file, error);
    return error;
  };

  // [REC-51]
  const lock = await lockDataFolder(config).catch((error) => Promise.reject(recordLastError(error)));
  process.once('exit', () => lock.release());

  const genesis = await checkSetupAndLoadGenesis(config, asObserver === true).catch((error) =>
    Promise.reject(recordLastError(error)),
  );

  const { logger, flush } = createLogger({ ...config.log, member: config.member });
  if (config.app !== undefined && withParent !== true)
    logger.warn('the application can read the key; outside development, run it with `synod app serve`');

  const flushAndExit = (code: number): never => {
    flush();
    // Exit at once instead of setting `process.exitCode`, so that no open handle keeps a stopped replica alive.
    exitNow(code);
  };
  const onUncaughtError = (error: unknown) => {
    logger.fatal({ err: error }, 'uncaught error');
    printError(recordLastError(error));
    flushAndExit(EXIT.failure);
  };
  process.on('uncaughtException', onUncaughtError);
  process.on('unhandledRejection', onUncaughtError);

  let stopping = false;
  let lifecycle: NodeLifecycle | undefined;
  const onStopRequest = (reason: string) => {
    if (stopping) {
      logger.warn({ reason }, 'stopping at once');
      flushAndExit(EXIT.failure);
    }

    stopping = true;
    logger.info({ reason }, 'stopping');
    // Before the replica runs there is nothing to finish.
    if (lifecycle === undefined) flushAndExit(EXIT.ok);
    lifecycle?.stop().then(() => flushAndExit(EXIT.ok), onUncaughtError);
  };

  onSignals((event) => {
    if (isShutdownSignal(event)) onStopRequest(event);
    else if (event === 'SIGHUP') reloadLogLevel(logger, config.file);
    else logger.warn(describeProcessEvent(event));
  });
  if (withParent === true) {
    process.stdin.resume();
    process.stdin.on('end', () => onStopRequest('parent ended'));
    process.stdin.on('error', () => onStopRequest('parent ended'));
  }

  try {
    // Loaded only here: the other commands need neither the database nor the sockets.
    const { NodeLifecycle } = await import('../../daemon/node/lifecycle.ts');
    const hosting = hasApp(config) ? await import('../../hosting/open-hosting.ts') : undefined;
    lifecycle = new NodeLifecycle(config, logger, hosting?.openHosting);
    lifecycle.onRoleStarted = () => saveLastError(config.file, null);
    const outcome = await lifecycle.run(genesis, asObserver === true, lock);
    if (outcome === 'fatal') {
      printStartError(recordLastError(lifecycle.fatal));
      flushAndExit(EXIT.failure);
    }
    if (typeof outcome === 'string') return;

    // If the epochs file is invalid, that is the better explanation (REC-7).
    if (existsSync(config.epochsFile)) loadEpochs(genesis, config.epochsFile);
    throw outcome.refused;
  } catch (error) {
    logger.fatal({ err: error }, 'not started');
    flushAndExit(printStartError(recordLastError(error)));
  }
}
