// Reads docs/how-to/found-a-network.md, for the tests that count its commands or run them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const foundingPage = readFileSync(projectPath('docs/how-to/found-a-network.md'), 'utf8');

export interface FoundingCommand {
  /** The comment that opens the command's block, such as `on the host`. */
  readonly place: string;
  /** The command on one line, without `sudo`. */
  readonly line: string;
}

/** Every command of the page, in order. */
export const foundingCommands: readonly FoundingCommand[] = [...foundingPage.matchAll(/```sh\n(.*?)\n```/gs)].flatMap(
  ([, block = '']) => {
    const [comment = '', ...lines] = block.replace(/ \\\n +/g, ' ').split('\n');
    assert(comment.startsWith('# '), `this block does not say where it runs: ${block}`);
    return lines.map((line) => ({ place: comment.slice(2), line: line.replace(/^sudo /, '') }));
  },
);

/** Returns the page's only command with this text, up to the option `before`. For tests that vary the recipe. */
export function foundingCommand(text: string, before?: string): string {
  const [found, ...others] = foundingCommands.filter(({ line }) => line.includes(text));
  assert(found !== undefined && others.length === 0, `the page must have exactly one command with ${text}`);
  if (before === undefined) return found.line;

  assert(found.line.includes(` ${before} `), `no ${before} in: ${found.line}`);
  return found.line.slice(0, found.line.indexOf(` ${before} `));
}
