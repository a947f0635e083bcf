// `synod app serve`: runs an application for a node that belongs to another user of the host.
//
// An application that runs as the node's child can read the replica's key. This command is a supervisor under its own
// user: it listens on a Unix socket, and starts the application when the node asks. Only the socket's owner and group
// can connect. A leftover socket file is removed only if nobody listens on it, so a second supervisor cannot displace
// the first.

import { once } from 'node:events';
import { accessSync, chmodSync, constants, existsSync, lstatSync, rmSync } from 'node:fs';
import { createConnection } from 'node:net';
import { resolve } from 'node:path';
import { Command } from 'commander';
import { exitNow } from '../../daemon/process/exit.ts';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { ChildHost } from '../../hosting/process/host.ts';
import { Supervisor } from '../../hosting/process/supervisor.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { makeDirectory } from '../../storage/files.ts';
import { checkDriver } from '../shared/drivers.ts';
import { dropRootToOwnerOf } from '../shared/drop-root.ts';
import { appMissingError, usageError } from '../shared/errors.ts';
import { saveLastError } from '../shared/last-error.ts';
import { printProgress } from '../shared/output.ts';

/** Some versions of Node silently cut a longer path. */
const SOCKET_PATH_BYTES_MAX = 103;

export const serveCommand = () =>
  new Command('serve')
    .summary('run the application under its own user, apart from the node')
    .description(
      'Run the application as a separate service, to which the node connects through a Unix socket. Run it under ' +
        "another user than the node, so that the application cannot read the replica's key.",
    )
    .argument(
      '<module>',
      "the path of the application's JavaScript module, `evm` for geth, or `abci` for an ABCI program",
    )
    .argument('[options...]', 'arguments for the application, written after `--`')
    .requiredOption('--state <folder>', 'the folder in which the application stores its state')
    .requiredOption(
      '--socket <path>',
      "listen on this Unix socket, which the node's config names as `appSocket`; only this user and the socket's " +
        'group may connect',
    )
    .addHelpText(
      'after',
      '\nExamples:\n  $ synod app serve ledger.js --state /var/lib/synod-app --socket /run/synod-app/app.sock\n  $ synod app serve evm --state evm --socket app.sock -- --rpc 10.0.0.1:8545 geth --cache 4096',
    )
    .action((module, words, options) =>
      serveApplication(module, words, options).catch((error) => {
        saveLastError(options.socket, error);
        throw error;
      }),
    );

async function serveApplication(
  module: string,
  options: string[],
  { state, socket }: { state: string; socket: string },
): Promise<void> {
  const host = new ChildHost(resolveAppModule(module), resolve(state), options);
  const supervisor = new Supervisor(host, printProgress);
  const stopped = Promise.race([once(process, 'SIGTERM'), once(process, 'SIGINT')]);

  dropRootToOwnerOf([state]);
  if (!existsSync(host.module)) throw appMissingError(host.module);
  await wrapAsUsageError('the module', 'Give a file that this user can read; the unit takes it from SYNOD_APP.', () =>
    accessSync(host.module, constants.R_OK),
  );
  await checkDriver(host.module, options);

  await wrapAsUsageError('--state', 'Give a folder that this user can create or write to.', () =>
    makeDirectory(state).then(() => accessSync(state, constants.W_OK)),
  );
  await wrapAsUsageError(
    '--socket',
    `Give an unused path of at most ${SOCKET_PATH_BYTES_MAX} bytes, in a folder that this user can write to.`,
    async () => {
      if (Buffer.byteLength(socket) > SOCKET_PATH_BYTES_MAX) throw new Error('the path is too long');
      await removeStaleSocket(socket);
      await once(supervisor.server.listen({ path: socket }), 'listening');
      chmodSync(socket, 0o660);
    },
  );

  saveLastError(socket, null);
  printProgress(`serving ${host.module} at ${socket}`);

  await stopped;
  await supervisor.close();
  // Exit explicitly, because a client's open connection would keep the process alive.
  exitNow(0);
}

async function removeStaleSocket(path: string): Promise<void> {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSocket() !== true) return;
  const probe = createConnection(path);
  await once(probe, 'connect').catch(({ code }) => code === 'ECONNREFUSED' && rmSync(path));
  probe.destroy();
}

async function wrapAsUsageError(what: string, remedy: string, work: () => unknown): Promise<void> {
  try {
    await work();
  } catch (error) {
    throw usageError(`${what} cannot be used: ${errorMessageOf(error)}`, remedy);
  }
}
