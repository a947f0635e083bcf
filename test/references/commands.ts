// Generates docs/reference/commands.md from the program's tree of commands.

import type { Argument, CommandUnknownOpts, Option } from 'commander';
import { program } from '../../cli/program.ts';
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

export async function commandsPage(): Promise<string> {
  const all = await program();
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
    const [options, args] = [optionsOf(command), command.registeredArguments];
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
    const about = command.description().replace(/^./, (first) => first.toUpperCase());
    return [
      `### ${nameOf(command, command.name()).replace('synod ', '')}`,
      `${about}: ${code(line.join(' '))}.`,
      ...(rows.length === 0 ? [] : [rows.map(([name, meaning]) => `- ${name}: ${meaning}`).join('\n')]),
    ];
  };
  const headings = [...new Set(all.commands.map((command) => command.helpGroup()))];
  return page('Commands', 'the commands in `cli/`', [
    '`synod COMMAND --help` adds explanations and examples.\n[Errors](errors.md) lists the exit codes.',
    '## Where',
    `A command about one node takes \`[node]\`: the node's directory or config file.
A command about a network takes \`--network\`.
The default of both is \`SYNOD_NETWORK\`, or else the current folder.
\`verify\` and \`audit\` never take the current folder.
Before a step that cannot be undone, a command names the default that it took, on standard error.
Tokens come from the file that \`SYNOD_TOKEN_FILE\` names, or else from the file \`tokens\` in that directory.`,
    '## Shared options',
    'A command names those that it takes in brackets.',
    table(['option', 'meaning'], [...shared.values()]),
    ...headings.flatMap((heading) => [
      `## ${heading.replace(':', '')}`,
      ...all.commands
        .filter((command) => command.helpGroup() === heading)
        .flatMap(leavesOf)
        .flatMap(sectionOf),
    ]),
  ]);
}
