// The `synod` command line as a whole: the list of commands, the top-level help, and the one place that prints errors.
//
// The commands that diagnose or repair a network are used on bad days, often from scripts, and sometimes against
// members that lie. So all of them keep the same rules:
//   - A command reports a failure by throwing. `run` prints one message with a stable code, and returns the exit code
//     (shared/errors.ts). A user's mistake never shows a stack trace.
//   - Standard output has only the result, so that a pipe can read it. Progress and remarks go to standard error.
//   - There is one way to name a node or a network (shared/network.ts).
//   - A command checks its inputs before it takes a step that cannot be undone, such as signing or writing keys.
//   - Text from other members or from foreign files is made printable before it reaches the terminal.
//
// Each file of a command exports a function that builds the command with commander. The folders are:
//   dev/          demo and dev: try synod on one machine
//   genesis/      init, keys and genesis: create a network
//   node/         the commands about one node's process and files: start, doctor, backup, restore, repair, replay
//   log/          submit, ledger and follow: an ordinary client
//   audit/        export, verify, evidence and audit: proofs that can be checked offline
//   diagnose/     status, why, explain and console: the health of a running network
//   reconfigure/  member, param, control, grant and recover: epoch changes (reconfiguration) and the allowlist
//   app/          test, run and upgrade an application
//   shared/       code that several of these folders use
//
// Example: for `synod verify a.receipt --network genesis.json`, `program` imports only audit/verify.ts, because the
// first argument names that command. If the receipt is invalid, the command throws a Complaint. `run` then prints
// `synod: not proved: a.receipt: ... [code]` and a remedy, and returns the exit code 3.
//
// `npm run docs` generates docs/reference/commands.md from the tree that `program` returns.

import { Command, type CommandUnknownOpts } from 'commander';
import { describeBuild, formats, version } from '../daemon/version.ts';
import { complete, completionCommand } from './shared/completion.ts';
import { EXIT, explainError, usageError } from './shared/errors.ts';
import { installPipeHandling, ReaderGone } from './shared/output.ts';

/**
 * The commands under their headings, in the order of the help. Loading all of them takes longer than most commands do.
 */
const groups: Record<string, Record<string, () => Promise<CommandUnknownOpts>>> = {
  'Try it:': {
    demo: async () => (await import('./dev/demo.ts')).demoCommand(),
    dev: async () => (await import('./dev/dev.ts')).devCommand(),
  },
  'Set up and run:': {
    init: async () => (await import('./genesis/init.ts')).initCommand(),
    keys: async () => (await import('./genesis/keys.ts')).keysCommand(),
    genesis: async () => (await import('./genesis/genesis.ts')).genesisCommand(),
    token: async () => (await import('./node/token.ts')).tokenCommand(),
    app: async () => (await import('./app/app.ts')).appCommand(),
    start: async () => (await import('./node/start.ts')).startCommand(),
    observe: async () => (await import('./node/observe.ts')).observeCommand(),
    probe: async () => (await import('./node/probe.ts')).probeCommand(),
    'transfer-leadership': async () => (await import('./node/transfer-leadership.ts')).transferLeadershipCommand(),
  },
  'Write and read the log:': {
    submit: async () => (await import('./log/submit.ts')).submitCommand(),
    ledger: async () => (await import('./log/ledger.ts')).ledgerCommand(),
    follow: async () => (await import('./log/follow.ts')).followCommand(),
    export: async () => (await import('./audit/export.ts')).exportCommand(),
  },
  'Check proofs:': {
    verify: async () => (await import('./audit/verify.ts')).verifyCommand(),
    evidence: async () => (await import('./audit/evidence.ts')).evidenceCommand(),
    audit: async () => (await import('./audit/audit.ts')).auditCommand(),
  },
  'Diagnose:': {
    doctor: async () => (await import('./node/doctor.ts')).doctorCommand(),
    status: async () => (await import('./diagnose/status.ts')).statusCommand(),
    console: async () => (await import('./diagnose/console.ts')).consoleCommand(),
    why: async () => (await import('./diagnose/why.ts')).whyCommand(),
    explain: async () => (await import('./diagnose/explain.ts')).explainCommand(),
    replay: async () => (await import('./node/replay.ts')).replayCommand(),
  },
  'Change members and parameters:': {
    member: async () => (await import('./reconfigure/member.ts')).memberCommand(),
    param: async () => (await import('./reconfigure/member.ts')).paramCommand(),
    grant: async () => (await import('./reconfigure/grant.ts')).grantCommand(),
    changes: async () => (await import('./reconfigure/changes.ts')).changesCommand(),
    control: async () => (await import('./reconfigure/control.ts')).controlCommand(),
  },
  'Back up and repair:': {
    backup: async () => (await import('./node/backup.ts')).backupCommand(),
    restore: async () => (await import('./node/restore.ts')).restoreCommand(),
    repair: async () => (await import('./node/repair.ts')).repairCommand(),
    'convert-log': async () => (await import('./node/convert-log.ts')).convertLogCommand(),
    recover: async () => (await import('./reconfigure/recover.ts')).recoverCommand(),
  },
  'Help:': { completion: async () => completionCommand() },
};

/** Runs `synod`. Returns the exit code; nothing is thrown. */
export const run = (args: readonly string[]): Promise<number> =>
  exitCodeOf(async () => {
    // [EXACT-1] Node has replaced the invalid bytes already, so two different arguments may look the same here.
    const damaged = args.findIndex((arg) => arg.includes('\uFFFD'));
    if (damaged >= 0)
      throw usageError(
        `argument ${damaged + 1} is not UTF-8`,
        'Use UTF-8. To submit other bytes, give --file or --hex.',
      );
    // `synod complete -- ARGUMENTS`: the last argument may be half a command's name.
    if (args[0] === 'complete') await complete(await program(args.length > 3 ? args[2] : undefined), args.slice(2));
    else await (await program(args[0])).parseAsync(args, { from: 'user' });
  });

/** Runs another program's command on this process's arguments, with the errors and exit codes of `synod`. */
export const runCommand = (command: CommandUnknownOpts): Promise<number> =>
  exitCodeOf(() => throwing(command).parseAsync());

async function exitCodeOf(work: () => Promise<unknown>): Promise<number> {
  installPipeHandling();
  try {
    await work();
    // Commands that choose their own exit code (audit, demo) have set it.
    return typeof process.exitCode === 'number' ? process.exitCode : EXIT.ok;
  } catch (error) {
    // `synod follow | head`: the reader has finished.
    if (error instanceof ReaderGone) return EXIT.ok;
    const { text, exit } = explainError(error);
    process.stderr.write(text);
    return exit;
  }
}

/** If the first argument names a command, only that command is loaded. */
export async function program(first?: string): Promise<Command> {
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
  $ synod init net --unencrypted             # write the files of four replicas
  $ synod dev --network net               # run all four in this terminal
  $ echo hello | synod submit --network net --receipt hello.receipt
  $ synod verify hello.receipt --network net

A command about one node takes that node's directory as an argument. A command about a network takes --network.
If you give neither, the command uses the path in SYNOD_NETWORK, or else the current folder.

Exit codes:
  0    The command succeeded.
  1    The command failed. For \`why\`: the network is not healthy.
  2    An argument or a file is wrong.
  3    A proof is invalid, or the replicas would refuse a change.
  4    No replica answered.
  5    \`audit\` has proved that members broke the protocol.
  6    \`audit\` has found a fork, but cannot name enough of the members that caused it.
  7    \`ledger\` has proved that the transaction is never applied.
  8    \`ledger\` has no proved fate: the transaction may have an effect.
  130  A signal interrupted the command.`,
    );
  const known = Object.entries(groups).flatMap(([heading, loaders]) =>
    Object.entries(loaders).map(([name, load]) => ({ heading, name, load })),
  );
  const named = known.filter(({ name }) => name === first);
  const commands = await Promise.all(
    (named.length > 0 || first === '--version' || first === '-V' ? named : known).map(async ({ heading, load }) =>
      (await load()).helpGroup(heading),
    ),
  );
  for (const command of commands) all.addCommand(command);
  all.commandsGroup('Help:').helpCommand(true);
  return throwing(all);
}

/** Makes a command and its subcommands throw their errors, so that only `exitCodeOf` prints them. */
function throwing<Some extends CommandUnknownOpts>(command: Some): Some {
  for (const each of command.commands) throwing(each);
  return command.exitOverride().configureOutput({ outputError: () => undefined });
}
