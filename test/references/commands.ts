// Generates docs/reference/commands.md from the program's tree of commands.

import type { Argument, CommandUnknownOpts, Option } from 'commander';
import { buildProgram } from '../../cli/program.ts';
import { code, page, table } from './markdown.ts';

/** An option with one meaning in this many commands is described once. */
const SHARED_MIN = 4;

const leavesOf = (command: CommandUnknownOpts): CommandUnknownOpts[] =>
  command.commands.length === 0 ? [command] : command.commands.flatMap(leavesOf);

const nameOf = ({ parent }: CommandUnknownOpts, name: string): string =>
  parent === null ? name : nameOf(parent, `${parent.name()} ${name}`);

const optionsOf = ({ options }: CommandUnknownOpts) => options.filter(({ hidden }) => !hidden);

/** Escapes what Markdown would take for a tag. */
const text = (help: string): string => help.replace(/<(\w+)>/g, '`<$1>`');

/** Returns a command's description with one sentence a line. */
const aboutOf = (command: CommandUnknownOpts): string =>
  text(command.description()).replace(/(?<=\.) (?=[A-Z`])/g, '\n');

export async function commandsPage(): Promise<string> {
  const all = await buildProgram();
  const help = all.createHelp();
  const rowOf = (option: Option) => [code(option.flags), text(help.optionDescription(option))];
  const keyOf = (option: Option) => rowOf(option).join();
  const every = leavesOf(all).flatMap(optionsOf);
  const isShared = (option: Option) =>
    !option.mandatory && every.filter((other) => keyOf(other) === keyOf(option)).length >= SHARED_MIN;
  const shared = new Map(every.filter(isShared).map((option) => [keyOf(option), rowOf(option)]));
  const usageOf = (argument: Argument) => {
    const name = `${argument.name()}${argument.variadic ? '...' : ''}`;
    return argument.required ? `<${name}>` : `[${name}]`;
  };
  const sectionOf = (command: CommandUnknownOpts): string[] => {
    const heading = `### ${nameOf(command, command.name()).replace('synod ', '')}`;
    if (command.commands.length > 0) return [heading, aboutOf(command), ...command.commands.flatMap(sectionOf)];
    const options = optionsOf(command);
    const args = command.registeredArguments;
    const line = [
      nameOf(command, command.name()),
      ...args.map(usageOf),
      ...options.filter(({ mandatory }) => mandatory).map(({ flags }) => flags),
      ...options.filter(isShared).map(({ long }) => `[${long}]`),
    ];
    const rows = [
      ...args
        .filter(({ description }) => description !== '' && !description.startsWith("the node's directory"))
        .map((argument) => [code(usageOf(argument)), text(help.argumentDescription(argument))]),
      ...options.filter((option) => !isShared(option)).map(rowOf),
    ];
    return [
      heading,
      code(line.join(' ')),
      aboutOf(command),
      ...(rows.length === 0 ? [] : [rows.map(([name, meaning]) => `- ${name}: ${meaning}`).join('\n')]),
    ];
  };
  const headings = [...new Set(all.commands.map((command) => command.helpGroup()))];
  return page('Commands', 'the commands in `cli/`', [
    '`synod COMMAND --help` adds explanations and examples.\n[Errors](errors.md) lists the exit codes.',
    `A *node* is one synod process.
A *member* is a participant that votes, like a validator, and its node is a *replica*.
An *operator* is the person who runs a member, and who approves reconfigurations with a separate key.
A *quorum* is the number of members that must agree, such as 3 of 4.
A block is *decided*, or committed, when it is final.
The [glossary](glossary.md) has all terms.`,
    '## Where',
    `A command about one node takes the argument \`[node]\`: the node's directory or config file.
A command about a network takes \`--network\`.
A few of those can also work on one node's files, such as \`audit export --offline\`; then \`--network\` names that node's directory.
If you give neither, the command uses the path in the environment variable \`SYNOD_NETWORK\`, or else the current folder.
\`verify\` and \`audit\` never use the current folder by default, because the sender of a proof could have put a false genesis file there.
Before a step that cannot be undone, a command that uses a default prints which node or network that is, on standard error.
If a node's HTTP API needs an access token, commands read it from the file that \`SYNOD_TOKEN_FILE\` names, or else from the file \`tokens\` in the directory of the node or network.`,
    '## Shared options',
    'Several commands take these options.\nThe usage line of each command lists the ones that it takes, in brackets.',
    table(['option', 'meaning'], [...shared.values()]),
    ...headings.flatMap((heading) => [
      `## ${heading.replace(':', '')}`,
      ...all.commands.filter((command) => command.helpGroup() === heading).flatMap(sectionOf),
    ]),
  ]);
}
