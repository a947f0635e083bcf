// The outline of the commands: all that the help and the completion show, as plain data.
//
// A command's name, summary and options are written once, in the file that also has its action. That file imports most
// of the program. So the build loads every command once, and saves the outline (write-outline.ts). For the help and for
// a press of Tab, program.ts turns the outline back into commands without actions. Commander still formats the help,
// so the lines fit the terminal.
//
// Example: `synod node token --help` reads dist/cli/outline.json, and never loads node/token.ts.
// TypeScript that runs without a build has no outline, and loads the commands themselves.

import { existsSync, readFileSync } from 'node:fs';
import { Argument, Command, type CommandUnknownOpts, Option } from 'commander';
import { modulePath } from '../daemon/process/project-files.ts';

export const OUTLINE_FILE = modulePath('cli/outline.json');

export interface Outline {
  readonly name: string;
  readonly summary: string;
  readonly description: string;
  /** The heading under which the parent's help lists this command. */
  readonly heading: string;
  /** The text after the generated help, such as examples. */
  readonly epilogue: string;
  /** The fields of commander's objects. JSON leaves out their parsers. */
  readonly arguments: readonly { readonly name: string; readonly fields: object }[];
  readonly options: readonly Pick<Option, 'flags'>[];
  readonly commands: readonly Outline[];
}

/** Returns the outline of a command and its subcommands. Redirects their output, so do not run them afterwards. */
export function takeOutline(command: CommandUnknownOpts): Outline {
  // Commander has no getter for added text.
  let help = '';
  command.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();

  return {
    name: command.name(),
    summary: command.summary(),
    description: command.description(),
    heading: command.helpGroup(),
    epilogue: help.slice(command.helpInformation().length, -1),
    arguments: command.registeredArguments.map((argument) => ({ name: argument.name(), fields: argument })),
    options: command.options,
    commands: command.commands.map(takeOutline),
  };
}

/** Returns a command that has the same help and the same completions as the outlined one, but no action. */
export function commandFromOutline(outline: Outline): CommandUnknownOpts {
  const command = new Command(outline.name)
    .summary(outline.summary)
    .description(outline.description)
    .helpGroup(outline.heading)
    .addHelpText('after', outline.epilogue);

  for (const { name, fields } of outline.arguments) command.addArgument(Object.assign(new Argument(name), fields));
  for (const option of outline.options) command.addOption(Object.assign(new Option(option.flags), option));
  for (const subcommand of outline.commands) command.addCommand(commandFromOutline(subcommand));
  return command;
}

/** Returns the outlines of the top-level commands, or undefined if this code runs without a build. */
export const readOutlines = (): readonly Outline[] | undefined =>
  existsSync(OUTLINE_FILE) ? JSON.parse(readFileSync(OUTLINE_FILE, 'utf8')) : undefined;

/** True if commander answers these arguments with a page of help. `commands` may come next; a leaf has none. */
export function asksForHelp(args: readonly string[], commands: readonly Outline[]): boolean {
  const [first, ...rest] = args;
  const named = commands.find(({ name }) => name === first);
  if (named !== undefined) return asksForHelp(rest, named.commands);

  const isGroup = commands.length > 0;
  if (isGroup && first === undefined) return true;
  if (isGroup && first === 'help') return !rest.some((arg) => arg.startsWith('-'));
  return rest.length === 0 && (first === '--help' || first === '-h');
}
