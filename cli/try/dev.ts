// `synod dev`: a whole network on this machine, every replica a process, their logs in this terminal, until Ctrl-C.

import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { Command, Option } from 'commander';
import { deferred } from '../../daemon/deferred.ts';
import { modulePath } from '../../daemon/own-files.ts';
import { appSettingsOption, foundedApp } from '../found/app-option.ts';
import { describeExit, END_SIGNALS, LocalCluster, readableEntry } from '../shared/cluster.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { findNetwork, type KnownReplica } from '../shared/network.ts';
import { CONFIG_FILE, createLocalNetwork, GENESIS_FILE } from '../shared/network-files.ts';
import { type OptionsOf, protocolOption, replicasHelp, replicasOf, wholeNumber } from '../shared/options.ts';
import { note, paletteFor, ReaderGone, writeLine } from '../shared/output.ts';

const define = () =>
  new Command('dev')
    .description('run a network on this machine, all logs in this terminal')
    .addOption(protocolOption())
    .option('--replicas <n>', replicasHelp('for a new network'), wholeNumber(3, 128))
    .option('--network <path>', 'the directory of `init`, created if needed (default: a temporary one)')
    .addOption(new Option('--dir <dir>').hideHelp().conflicts('network'))
    .option('--base-port <port>', 'for a new network (default: free ports)', wholeNumber(1, 65_000))
    .option('--app <module>', 'run this application on every replica')
    .addOption(appSettingsOption())
    .addHelpText(
      'after',
      `
A replica that ends is not started again. Ctrl-C stops all of them.

Examples:
  $ synod dev
  $ synod dev --network net --replicas 7
  $ synod dev --protocol multi-paxos`,
    );

type Options = OptionsOf<typeof define>;

export const devCommand = () => define().action(dev);

async function dev(options: Options): Promise<void> {
  // [OPS-8] No default: the keys in the current folder may already run on other hosts.
  const given = options.network ?? options.dir;
  const directory = given ?? join(mkdtempSync(join(tmpdir(), 'synod-dev-')), 'net');
  const { protocol, basePort } = options;
  try {
    if (!existsSync(join(directory, GENESIS_FILE))) {
      const plan = { directory, name: 'dev', protocol, parameters: {}, app: await foundedApp(options) };
      await createLocalNetwork(plan, replicasOf(options), basePort);
    }
    await runReplicas(directory, options);
  } finally {
    if (given === undefined) rmSync(dirname(directory), { recursive: true, force: true });
  }
}

async function runReplicas(directory: string, { app }: Options): Promise<void> {
  const program = [modulePath('cli/main.ts'), 'start', '--dev', ...(app === undefined ? [] : ['--app', app])];
  const { replicas } = findNetwork({ network: directory });
  const members = replicas
    .map(({ name }) => ({ name, program, config: join(directory, name, CONFIG_FILE), logFile: null }))
    .filter(({ config }) => existsSync(config));
  if (members.length === 0)
    throw usageError(`${directory} holds no replica's directory`, 'Give the directory that `synod init` wrote.');
  const paint = prefixes(members.map(({ name }) => name));
  const { promise: ended, resolve: end } = deferred<Complaint | null>();
  const show = (name: string, text: string) => {
    writeLine(`${paint(name)} ${text}`).catch((error) => end(error instanceof ReaderGone ? null : lastWords(error)));
  };
  const cluster = new LocalCluster(members, {
    line: (name, entry, text) => show(name, entry === null ? text : readableEntry(entry)),
    exit: (name, exit) => {
      if (!exit.asked) show(name, `ended: ${describeExit(exit)}`);
      if (!members.some((member) => cluster.isRunning(member.name)) && !exit.asked) end(allEnded);
    },
  });
  for (const signal of END_SIGNALS) process.on(signal, () => end(null));
  announce(directory, replicas);
  cluster.startAll();
  const complaint = await ended;
  note('stopping all replicas');
  await cluster.stopAll();
  if (complaint !== null) throw complaint;
}

const allEnded = new Complaint({
  code: 'all-replicas-ended',
  sentence: 'every replica has ended',
  remedy: 'Their last lines above say why.',
});

const lastWords = (error: unknown): Complaint =>
  new Complaint({ code: 'output', sentence: error instanceof Error ? error.message : 'standard output failed' });

function announce(directory: string, replicas: readonly KnownReplica[]): void {
  for (const { name, url, http } of replicas) note(`${name}  ${url}  ${http ?? 'no HTTP API'}`);
  const served = replicas.find(({ http }) => http !== null);
  if (served !== undefined) note(`console: ${served.http}/`);
  note(`try: synod status --network ${directory}    end with Ctrl-C`);
}

/** Each name padded, in a colour of its own. */
function prefixes(names: readonly string[]): (name: string) => string {
  const { cyan, green, yellow, dim } = paletteFor(process.stdout);
  const colours = [cyan, green, yellow, dim];
  const width = Math.max(...names.map((name) => name.length));
  return (name) => (colours[names.indexOf(name) % colours.length] ?? dim)(`${name.padEnd(width)} |`);
}
