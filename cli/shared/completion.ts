// `synod completion`: tab completion for bash and zsh, built on @bomb.sh/tab.
//
// The printed script contains no list of commands. At each Tab it runs `synod complete -- ARGUMENTS`, which program.ts
// passes to `printCompletions` below. So the completions always match the installed version.

import { Argument, Command, type CommandUnknownOpts } from 'commander';
import { writeLine } from './output.ts';

export const completionCommand = () =>
  new Command('completion')
    .summary('print a script for tab completion in bash or zsh')
    .description("Print a script that lets your shell complete synod's commands, options and paths with the Tab key.")
    .addArgument(
      new Argument('<shell>', 'your shell; bash also needs the package bash-completion').choices(['bash', 'zsh']),
    )
    .addHelpText(
      'after',
      `
Examples:
  $ echo 'source <(synod completion bash)' >> ~/.bashrc
  $ echo 'source <(synod completion zsh)' >> ~/.zshrc        (after compinit)`,
    )
    .action(async (shell) => {
      const { script } = await import('@bomb.sh/tab');
      script(shell, 'synod', 'synod');
      // The library's script would not fall back on file names.
      if (shell === 'bash') await writeLine('complete -o default -F __synod_complete synod');
    });

/** Prints the candidates for the last argument. If there are none, the shell offers file names. */
export async function printCompletions(program: Command, args: readonly string[]): Promise<void> {
  const { default: tab } = await import('@bomb.sh/tab/commander');

  // The library shows descriptions beside the candidates, but only a summary fits there.
  const useSummaryAsDescription = (command: CommandUnknownOpts): void => {
    command.description(command.summary() || command.description());
    command.commands.forEach(useSummaryAsDescription);
  };
  useSummaryAsDescription(program);

  const root = tab(program);
  root.commands.delete('complete');
  // The library always forbids file names, and has no setting for that. The directive 0 allows them.
  Object.defineProperty(root, 'directive', { get: () => 0, set: () => undefined });

  root.parse([...args]);
}
