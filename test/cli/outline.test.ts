// The help and the completion come from the outline that the build has saved. They equal those of the real commands.
// Suite: long.

import type { CommandUnknownOpts } from 'commander';
import t from 'tap';
import { asksForHelp, commandFromOutline, type Outline, takeOutline } from '../../cli/outline.ts';
import { buildProgram } from '../../cli/program.ts';

const { commands } = await buildProgram();
const outlines: Outline[] = JSON.parse(JSON.stringify(commands.map(takeOutline)));

/** Returns the help of a command and of all its subcommands, in a terminal of this width. */
function helpPages(command: CommandUnknownOpts, width: number): string[] {
  let page = '';
  command.configureOutput({ writeOut: (text) => (page += text), getOutHelpWidth: () => width }).outputHelp();
  return [page, ...command.commands.flatMap((each) => helpPages(each, width))];
}

t.test('every page of help is the same from the outline, in any terminal', async (t) => {
  for (const [index, command] of commands.entries()) {
    const outlined = commandFromOutline(outlines[index]!);
    outlined.parent = command.parent;
    for (const width of [70, 200]) t.strictSame(helpPages(outlined, width), helpPages(command, width), command.name());
  }
});

t.test('only arguments that can run no action get the outline', async (t) => {
  const isHelp = (line: string) => asksForHelp(line.split(' ').filter(Boolean), outlines);
  for (const line of ['', '-h', 'help', 'help verify', 'verify --help', 'node', 'node help probe', 'node probe -h'])
    t.ok(isHelp(line), `synod ${line}`);
  for (const line of ['status', 'verify help', 'verify -- --help', 'submit --file --help', 'node probe', '--version'])
    t.notOk(isHelp(line), `synod ${line}`);
});
