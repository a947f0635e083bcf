// `synod dev`: runs a whole network on this machine, with all logs in this terminal, until Ctrl-C. This is the main
// file of its folder.
//
// A developer needs a real network without setting one up. The command does this:
//   1. If the directory has no network, create one with unencrypted keys, on the loopback interface.
//   2. Start a real `synod start` for each replica (shared/cluster.ts), with the application if `--app` is given.
//   3. Print each line of their logs after the replica's name.
//   4. On Ctrl-C stop all replicas. A temporary directory is then removed, and one from `--network` stays.
//
// Three things differ from production:
//   - Replicas run with `--dev`, so they execute changed application code without the operators' signatures.
//   - A replica that ends is not restarted, so the developer can kill one and watch the failover.
//   - Unlike other commands, this one ignores SYNOD_NETWORK and the current folder. The keys there may already
//     run on other hosts, and one key must never run twice.
//
// Example: `synod dev --app ledger.js --watch` starts four replicas, each with its own process of ledger.js. After each
// edit of the file, they execute the chain again under the new code (dev-watch.ts).
//
// With `--json`, the logs go to standard error, and standard output gets one line for a test in any language.
//
// `synod/testing` (testing.ts) shares these files with the command:
//   dev-network.ts   creates a network, and plans its processes
//   dev-access.ts    gives a permissioned chain its issuer, token and grants
//   dev-serving.ts   runs the processes, and waits until they serve
//   dev-reaper.ts    cleans up after a SIGKILL
//   dev-driver.ts    helps with geth and ABCI
// dev-inspect.ts opens a debugger, and demo.ts is a scripted demonstration.

import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { Command } from 'commander';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { appSettingsOption, probeAppCode, readAppSettings } from '../genesis/app-option.ts';
import { parseParameters } from '../genesis/init.ts';
import { describeExit, END_SIGNALS, formatLogEntry, type LogEntry } from '../shared/cluster.ts';
import { checkDriver, loadDriverSetup } from '../shared/drivers.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { findGenesis, type KnownReplica } from '../shared/network.ts';
import { GENESIS_FILE } from '../shared/network-files.ts';
import { type OptionsOf, paramOption, protocolOption, replicaCountOf, replicasHelp } from '../shared/options.ts';
import {
  commandLine,
  type Lines,
  paletteFor,
  printNotice,
  ReaderGone,
  writeJson,
  writeLine,
} from '../shared/output.ts';
import { integerParser } from '../shared/values.ts';
import { hasDevAccess } from './dev-access.ts';
import { awaitRpcWelcomeLines } from './dev-driver.ts';
import { DEFAULT_INSPECT_PORT, printDebuggerAddresses } from './dev-inspect.ts';
import { appArgumentsFor, createDevNetwork, planDevProcesses } from './dev-network.ts';
import { Reaper } from './dev-reaper.ts';
import { DevCluster, SERVING_TIMEOUT_MS } from './dev-serving.ts';
import { replayOnEdits, requireReplayable } from './dev-watch.ts';

const define = () =>
  new Command('dev')
    .summary('run a whole network on this machine, for development')
    .description(
      'Run a whole network on this machine for development, with the logs of all replicas in this terminal. The ' +
        'network is created first if it does not exist.',
    )
    .argument(
      '[options...]',
      "arguments for the application, written after `--`; {replica} in an argument is replaced by each replica's " +
        'number, from 0',
    )
    .addOption(protocolOption())
    .option('--replicas <n>', replicasHelp('of a new network'), integerParser(3, 128))
    .option(
      '--network <path>',
      'run the network in this directory, as `synod init` writes it, or create one there (default: a temporary ' +
        'directory that is removed at the end)',
    )
    .option(
      '--base-port <port>',
      'a new network uses consecutive ports from this one on, two for each replica (default: any free ports)',
      integerParser(1, 65_000),
    )
    .addOption(paramOption())
    .option(
      '--permissioned',
      'a new network gets an issuer, and a token with a grant, which the file `tokens` in its directory holds',
    )
    .option(
      '--app <module>',
      'run this application on every replica: the path of a JavaScript module, `evm` for geth, or `abci` for an ' +
        'ABCI program',
    )
    .addOption(appSettingsOption())
    .option(
      '--watch',
      "whenever the application's code is edited, delete its state and execute all blocks again with the new code",
    )
    .option(
      '--inspect [replica]',
      "open Node's debugger in this replica and in its application (default: the first replica)",
    )
    .option(
      '--inspect-port <port>',
      `the port of the replica's debugger; the application uses the next port (default: ${DEFAULT_INSPECT_PORT})`,
      integerParser(1024, 65_534),
    )
    .option(
      '--json',
      'when every replica serves, print one line of JSON with the addresses, process ids and token, and print the ' +
        'logs to standard error (docs/how-to/test-a-ledger.md)',
    )
    .option('--with-parent', 'stop when standard input ends, so that the network never outlives a test')
    .addHelpText(
      'after',
      `
A replica that exits is not restarted. Ctrl-C stops all replicas.

Examples:
  $ synod dev
  $ synod dev --network net --replicas 7
  $ synod dev --protocol multi-paxos
  $ synod dev --json --with-parent --permissioned
  $ synod dev --app ledger.js --watch
  $ synod dev --app ledger.js --inspect
  $ synod dev --app evm
  $ synod dev --app abci -- abci-cli kvstore --address {socket} --persist {dir}`,
    );

type Options = OptionsOf<typeof define>;

export const devCommand = () => define().action(runDevNetwork);

async function runDevNetwork(
  args: string[],
  options: Options,
  command: Pick<Command, 'getOptionValueSource'>,
): Promise<void> {
  if (options.app === undefined && args.length > 0) throw usageError(`${args[0]} is unknown without --app`);
  const module = options.app && resolveAppModule(options.app);
  if (options.watch && (module === undefined || (await loadDriverSetup(module)) !== undefined))
    throw usageError('--watch needs --app with a module of your own');
  await checkDriver(module, appArgumentsFor(0, args));

  // The command asks only its own replicas, with the tokens in their directory.
  delete process.env.SYNOD_TOKEN_FILE;

  // No default: the keys in the current folder may already run on other hosts.
  const given = options.network;
  const directory = given ?? join(mkdtempSync(join(tmpdir(), 'synod-dev-')), 'net');
  const temporaryFolder = given === undefined ? dirname(directory) : null;
  // A program that has the process ids may pause a replica.
  const reaper = options.json ? new Reaper(temporaryFolder) : null;

  try {
    if (existsSync(join(directory, GENESIS_FILE))) {
      requireSameNetwork(directory, options, command.getOptionValueSource('protocol') === 'cli');
    } else {
      const parameters = parseParameters(options.param ?? []);
      await createDevNetwork(directory, { ...options, count: replicaCountOf(options), parameters, args });
    }
    await runReplicas(directory, module, args, options, reaper);
  } finally {
    if (temporaryFolder !== null) rmSync(temporaryFolder, { recursive: true, force: true });
    await reaper?.dismiss();
  }
}

/** Throws if the options ask for another network than the one that exists. It would run as if they had no effect. */
function requireSameNetwork(directory: string, options: Options, isProtocolGiven: boolean): void {
  const { initial } = findGenesis({ network: directory }).genesis;
  const { protocol, replicas, appSettings } = options;
  const differences = {
    '--protocol': isProtocolGiven && protocol !== initial.protocol,
    '--replicas': replicas !== undefined && replicas !== initial.members.length,
    '--param': Object.entries(parseParameters(options.param ?? [])).some(
      ([name, value]) => Reflect.get(initial.parameters, name) !== value,
    ),
    '--permissioned': options.permissioned === true && !hasDevAccess(directory),
    '--app-settings': appSettings !== undefined && readAppSettings(appSettings) !== initial.app?.settings,
  };

  const [flag] = Object.entries(differences).find(([, differs]) => differs) ?? [];
  if (flag === undefined) return;
  throw usageError(
    `${flag}: the network in ${directory} exists, and was created with another value`,
    `Leave out ${flag} to run that network, or give a new directory as --network.`,
  );
}

async function runReplicas(
  directory: string,
  module: string | undefined,
  args: readonly string[],
  options: Options,
  reaper: Reaper | null,
): Promise<void> {
  const plan = await planDevProcesses(directory, { ...options, module, args, isForTest: options.json === true });
  const { members, replicas, driver, settings, debugTarget } = plan;
  if (options.watch) requireReplayable(members);

  const formatPrefix = createPrefixFormatter(
    members.map(({ name }) => name),
    options.json ? process.stderr : process.stdout,
  );
  const { promise: ended, resolve: end } = deferred<Error | null>();
  const onOutputError = (error: unknown) => end(error instanceof ReaderGone ? null : outputFailure(error));
  const print = options.json ? printNotice : (lines: Lines) => void writeLine(lines).catch(onOutputError);
  const printReplicaLine = (name: string, text: string) => print(`${formatPrefix(name)} ${text}`);

  const cluster = new DevCluster(plan, reaper, {
    line: (name, entry, text) => {
      for (const line of entry === null ? [text] : formatLogLines(entry)) printReplicaLine(name, line);
    },
    exit: (name, exit) => {
      if (!exit.wasRequested) printReplicaLine(name, `ended: ${describeExit(exit)}`);
      if (!members.some((member) => cluster.isRunning(member.name)) && !exit.wasRequested) end(allEndedError);
    },
  });
  for (const signal of END_SIGNALS) process.on(signal, () => end(null));
  if (options.withParent) for (const event of ['end', 'error']) process.stdin.resume().on(event, () => end(null));

  printAddresses(directory, replicas);
  if (module !== undefined && driver === undefined) printLedgerHints(directory);
  if (debugTarget !== null) printDebuggerAddresses(debugTarget);
  cluster.startAll();
  if (driver !== undefined) void awaitRpcWelcomeLines(driver.setup, settings, driver.options, directory).then(print);
  if (options.json || hasDevAccess(directory))
    cluster
      .prepareToServe(SERVING_TIMEOUT_MS)
      .then((facts) => (options.json ? writeJson(facts).catch(onOutputError) : printNotice(`token: ${facts.token}`)))
      .catch(end);

  const stopping = new AbortController();
  const checkCodeOpens = () => probeAppCode(module!, settings, appArgumentsFor(0, args));
  const watching = options.watch && replayOnEdits(module!, cluster, checkCodeOpens, stopping.signal).catch(end);

  const failure = await ended;
  stopping.abort();
  await watching;
  printNotice('stopping all replicas');
  await cluster.close();
  if (options.withParent) process.stdin.destroy();
  if (failure !== null) throw failure;
}

/** Returns a whole log line for each line of an application's output, so that none can pass for a replica's own. */
function formatLogLines(entry: LogEntry): string[] {
  if (typeof entry.text !== 'string') return [formatLogEntry(entry)];
  return entry.text.split(/\r?\n/).map((text) => formatLogEntry({ ...entry, text }));
}

const allEndedError = new CommandError({
  code: 'all-replicas-ended',
  sentence: 'every replica has ended',
  remedy: 'Their last lines above say why.',
});

const outputFailure = (error: unknown): CommandError =>
  new CommandError({ code: 'output', sentence: error instanceof Error ? error.message : 'standard output failed' });

function printAddresses(directory: string, replicas: readonly KnownReplica[]): void {
  for (const { name, url, http } of replicas) printNotice(`${name}  ${url}  ${http ?? 'no HTTP API'}`);
  const served = replicas.find(({ http }) => http !== null);
  if (served !== undefined) printNotice(`console: ${served.http}/`);
  printNotice(commandLine`try: synod status --network ${directory}    end with Ctrl-C`);
}

function printLedgerHints(directory: string): void {
  printNotice('if the application is a Ledger, use it from another terminal:');
  printNotice('  synod keys generate user.key --unencrypted');
  for (const words of [['send', '{"your":"body"}', '--key', 'user.key'], ['list'], ['get', 'KEY']])
    printNotice(commandLine`  synod ledger ${words} --network ${directory}`);
}

/** Each name padded, in a colour of its own. */
function createPrefixFormatter(names: readonly string[], stream: NodeJS.WriteStream): (name: string) => string {
  const { cyan, green, yellow, dim } = paletteFor(stream);
  const colours = [cyan, green, yellow, dim];
  const width = Math.max(...names.map((name) => name.length));
  return (name) => (colours[names.indexOf(name) % colours.length] ?? dim)(`${name.padEnd(width)} |`);
}
