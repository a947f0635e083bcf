// The `synod` command line as a whole: the list of commands, the top-level help, and the one place that prints errors.
//
// The commands that diagnose or repair a network are used on bad days, often from scripts, and sometimes against
// members that lie. So all of them keep the same rules:
//   - A command reports a failure by throwing. `run` prints one message with a stable code, and returns the exit code
//     (shared/errors.ts). A user's mistake never shows a stack trace.
//   - Standard output has only the result, so that a pipe can read it. Progress and remarks go to standard error.
//   - There is one way to name a node or a network (shared/network.ts).
//   - A command checks its inputs before it takes a step that cannot be undone, such as signing or writing keys.
//   - There is one reader (shared/input-files.ts), one parser for each kind of value (shared/values.ts), one writer
//     (shared/output-files.ts) and one printer (shared/output.ts).
//
// Each file of a command exports a function that builds the command with commander. The folders are:
//   dev/          demo and dev: try synod on one machine
//   genesis/      init, keys and genesis: create a network
//   node/         the commands about one node's process and files: start, doctor, backup, restore, repair, replay
//   log/          submit, ledger and follow: an ordinary client
//   audit/        verify and audit: proofs that can be checked offline
//   diagnose/     status, why and console: the health of a running network
//   reconfigure/  change, grant and recover: epoch changes and the allowlist
//   app/          test, run and upgrade an application
//   shared/       code that several of these folders use
//
// Example: for `synod verify a.receipt --network genesis.json`, `buildProgram` imports only audit/verify.ts, because
// the first argument names that command. If the receipt is invalid, the command throws a CommandError. `run` then
// prints `synod: not proved: a.receipt: ... [code]` and a remedy, and returns the exit code 3.
//
// The help and the completion load no command at all (outline.ts).
// `npm run docs` generates docs/reference/commands.md from the tree that `buildProgram` returns.

import { Command, CommanderError, type CommandUnknownOpts } from 'commander';
import { describeBuild, formats, version } from '../daemon/process/version.ts';
import { asksForHelp, commandFromOutline, readOutlines } from './outline.ts';
import { completionCommand, printCompletions } from './shared/completion.ts';
import { EXIT } from './shared/exit-codes.ts';
import { installPipeHandling, ReaderGone } from './shared/output.ts';

/** That module loads the errors of the whole program, which takes longer than printing the help or the version. */
const loadErrors = () => import('./shared/errors.ts');

/** Commands by name. Loading all of them takes longer than most commands do. `next` is the argument after the name. */
type Loaders = Record<string, (next?: string) => Promise<CommandUnknownOpts>>;

/** Returns the loader of a command that only groups others. If `next` names one of those, only that one is loaded. */
const commandGroupLoader =
  (name: string, summary: string, example: string, loaders: Loaders) =>
  async (next = '') => {
    const command = new Command(name).summary(summary).description(`Commands that ${summary}.`);
    for (const [each, load] of Object.entries(loaders))
      if (each === next || !Object.hasOwn(loaders, next)) command.addCommand(await load());
    return command.addHelpText('after', `\nExamples:\n  $ synod ${name} ${example}`);
  };

async function loadChangeCommand() {
  const { changeCommand } = await import('./reconfigure/control.ts');
  const { partyCommand } = await import('./reconfigure/party.ts');
  const { memberCommand, paramCommand } = await import('./reconfigure/member.ts');
  const { changeAppCommand } = await import('./app/change.ts');
  const { changesCommand } = await import('./reconfigure/changes.ts');
  return changeCommand([partyCommand(), memberCommand(), paramCommand(), changeAppCommand()]).addCommand(
    changesCommand(),
  );
}

/** The commands under their headings, in the order of the help. */
const groups: Record<string, Loaders> = {
  'Getting started:': {
    demo: async () => (await import('./dev/demo.ts')).demoCommand(),
    dev: async () => (await import('./dev/dev.ts')).devCommand(),
  },
  'Setup:': {
    init: async () => (await import('./genesis/init.ts')).initCommand(),
    keys: async () => (await import('./genesis/keys.ts')).keysCommand(),
    genesis: async () => (await import('./genesis/genesis.ts')).genesisCommand(),
    start: async () => (await import('./node/start.ts')).startCommand(),
    observe: async () => (await import('./node/observe.ts')).observeCommand(),
    app: async () => (await import('./app/app.ts')).appCommand(),
  },
  'Transactions and proofs:': {
    submit: async () => (await import('./log/submit.ts')).submitCommand(),
    follow: async () => (await import('./log/follow.ts')).followCommand(),
    ledger: async () => (await import('./log/ledger.ts')).ledgerCommand(),
    verify: async () => (await import('./audit/verify.ts')).verifyCommand(),
  },
  'Diagnostics:': {
    status: async () => (await import('./diagnose/status.ts')).statusCommand(),
    why: async () => (await import('./diagnose/why.ts')).whyCommand(),
    console: async () => (await import('./diagnose/console.ts')).consoleCommand(),
    doctor: async () => (await import('./node/doctor.ts')).doctorCommand(),
    audit: commandGroupLoader('audit', 'export blocks, and prove that members have lied', 'evidence --network net', {
      export: async () => (await import('./audit/export.ts')).exportCommand(),
      evidence: async () => (await import('./audit/evidence.ts')).evidenceCommand(),
      forks: async () => (await import('./audit/audit.ts')).forksCommand(),
    }),
  },
  'Maintenance:': {
    backup: async () => (await import('./node/backup.ts')).backupCommand(),
    restore: async () => (await import('./node/restore.ts')).restoreCommand(),
    node: commandGroupLoader('node', 'probe, repair and manage one node', 'probe net/node-0', {
      probe: async () => (await import('./node/probe.ts')).probeCommand(),
      token: async () => (await import('./node/token.ts')).tokenCommand(),
      party: async () => (await import('./node/party.ts')).partyCommand(),
      repair: async () => (await import('./node/repair.ts')).repairCommand(),
      replay: async () => (await import('./node/replay.ts')).replayCommand(),
      'convert-log': async () => (await import('./node/convert-log.ts')).convertLogCommand(),
      'transfer-leadership': async () => (await import('./node/transfer-leadership.ts')).transferLeadershipCommand(),
    }),
  },
  'Reconfiguration and recovery:': {
    change: loadChangeCommand,
    grant: async () => (await import('./reconfigure/grant.ts')).grantCommand(),
    recover: async () => (await import('./reconfigure/recover.ts')).recoverCommand(),
  },
  'Help:': { completion: async () => completionCommand() },
};

/** Runs `synod`. Returns the exit code; nothing is thrown. */
export const run = (args: readonly string[]): Promise<number> =>
  runAndReportErrors(async () => {
    // Node has replaced the invalid bytes already, so two different arguments may look the same here (EXACT-1).
    const damaged = args.findIndex((arg) => arg.includes('\uFFFD'));
    if (damaged >= 0)
      throw (await loadErrors()).usageError(
        `argument ${damaged + 1} is not UTF-8`,
        'Use UTF-8. To submit other bytes, give --file or --hex.',
      );

    const program = await buildProgramFor(args);
    if (args[0] === 'complete') await printCompletions(program, args.slice(2));
    else await program.parseAsync(args, { from: 'user' });
  });

/** Returns the program with as few loaded commands as these arguments allow. */
async function buildProgramFor(args: readonly string[]): Promise<Command> {
  const outlines = readOutlines();
  const isOutlineEnough = outlines !== undefined && (args[0] === 'complete' || asksForHelp(args, outlines));
  return isOutlineEnough ? assembleProgram(outlines.map(commandFromOutline)) : buildProgram(args[0], args[1]);
}

/** Runs another program's command on this process's arguments, with the errors and exit codes of `synod`. */
export const runCommand = (command: CommandUnknownOpts): Promise<number> =>
  runAndReportErrors(() => makeCommandsThrow(command).parseAsync());

async function runAndReportErrors(work: () => Promise<unknown>): Promise<number> {
  installPipeHandling();
  try {
    await work();
    // Commands that choose their own exit code (audit, demo) have set it.
    return typeof process.exitCode === 'number' ? process.exitCode : EXIT.ok;
  } catch (error) {
    // `synod follow | head`: the reader has finished.
    if (error instanceof ReaderGone) return EXIT.ok;

    // Commander throws after it has printed the help or the version. Help in place of a missing command is a mistake.
    if (error instanceof CommanderError && error.exitCode === 0) return EXIT.ok;
    if (error instanceof CommanderError && error.code === 'commander.help') return EXIT.usage;
    return (await loadErrors()).printError(error);
  }
}

/** If the first argument names a command, only that command is loaded. */
export async function buildProgram(first?: string, next?: string): Promise<Command> {
  const known = Object.entries(groups).flatMap(([heading, loaders]) =>
    Object.entries(loaders).map(([name, load]) => ({ heading, name, load })),
  );
  const named = known.filter(({ name }) => name === first);
  const commands = await Promise.all(
    (named.length > 0 || first === '--version' || first === '-V' ? named : known).map(async ({ heading, load }) =>
      (await load(next)).helpGroup(heading),
    ),
  );
  return assembleProgram(commands);
}

function assembleProgram(commands: readonly CommandUnknownOpts[]): Command {
  const all = new Command('synod')
    .description(
      'A replicated log that stays correct while fewer than a third of its servers crash or lie, with proofs that ' +
        'anyone can check offline.',
    )
    .version(describeBuild({ version: version(), ...formats }), '-V, --version')
    .showHelpAfterError(false)
    .configureHelp({ showGlobalOptions: false })
    .addHelpText(
      'after',
      `
Examples:
  $ synod demo                            # run a demonstration on this machine, in half a minute
  $ synod init net --unencrypted          # write the files of four replicas
  $ synod dev --network net               # run all four in this terminal
  $ echo hello | synod submit --network net --receipt hello.receipt
  $ synod verify hello.receipt --network net

A command about one node takes that node's directory as an argument. A command about a network takes --network.
If you give neither, the command uses the path in SYNOD_NETWORK, or else the current folder.

Exit codes:
  0    The command succeeded.
  1    The command failed. For \`why\`: there is a fault.
  2    An argument or a file is wrong.
  3    A proof is invalid, or the replicas would refuse a change.
  4    No replica answered.
  5    \`audit\` has proved that members broke the protocol.
  6    \`audit\` has found a fork, but cannot name enough of the members that caused it.
  7    \`ledger\` has proved that the transaction is never applied.
  8    \`ledger\` has no proved outcome: the transaction may have an effect.
  130  A signal interrupted the command.`,
    );

  for (const command of commands) all.addCommand(command);
  all.commandsGroup('Help:').helpCommand(true);
  return makeCommandsThrow(all);
}

/** Makes a command and its subcommands throw their errors, so that only `runAndReportErrors` prints them. */
function makeCommandsThrow<Some extends CommandUnknownOpts>(command: Some): Some {
  for (const each of command.commands) makeCommandsThrow(each);
  return command.exitOverride().configureOutput({ outputError: () => undefined });
}
