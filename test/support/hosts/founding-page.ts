// Reads docs/manual/found-a-network.md, for the tests that count its commands or run them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const foundingPage = readFileSync(projectPath('docs/manual/found-a-network.md'), 'utf8');

export interface FoundingCommand {
  /** The comment that opens the command's block, such as `on the host`. */
  readonly place: string;
  /** The command on one line, without `sudo`. */
  readonly line: string;
}

const commandsIn = (text: string): FoundingCommand[] =>
  [...text.matchAll(/```sh\n(.*?)\n```/gs)].flatMap(([, block = '']) => {
    const [comment = '', ...lines] = block.replace(/ \\\n +/g, ' ').split('\n');
    assert(comment.startsWith('# '), `this block does not say where it runs: ${block}`);
    return lines.map((line) => ({ place: comment.slice(2), line: line.replace(/^sudo /, '') }));
  });

const [steps = '', afterSteps = ''] = foundingPage.split('\n## Keep the tokens of both hosts equal\n');

/** Every command of the numbered steps, in order, for one host and for two. */
export const stepCommands: readonly FoundingCommand[] = commandsIn(steps);

/** The commands of a firm with one host. */
export const foundingCommands = stepCommands.filter(({ place }) => !place.includes('second host'));

/** The commands of a firm with two hosts. A block that says `instead` replaces the command before it. */
export const twoHostCommands = stepCommands.filter((_, index) => !stepCommands[index + 1]?.place.includes('instead'));

/** The commands that change the tokens of a firm later. */
export const tokenCommands: readonly FoundingCommand[] = commandsIn(afterSteps);

/** Returns the only one of these commands that has this text. */
export function onlyCommand(commands: readonly FoundingCommand[], text: string): FoundingCommand {
  const [found, ...others] = commands.filter(({ line }) => line.includes(text));
  assert(found !== undefined && others.length === 0, `the page must have exactly one command with ${text}`);
  return found;
}

/** Returns one host's only command with this text, up to the option `before`. For tests that vary the recipe. */
export function foundingCommand(text: string, before?: string): string {
  const { line } = onlyCommand(foundingCommands, text);
  if (before === undefined) return line;

  assert(line.includes(` ${before} `), `no ${before} in: ${line}`);
  return line.slice(0, line.indexOf(` ${before} `));
}
