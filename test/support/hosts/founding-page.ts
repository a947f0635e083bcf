// Reads docs/how-to/found-a-network.md, for the tests that count its commands or run them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const foundingPage = readFileSync(projectPath('docs/how-to/found-a-network.md'), 'utf8');

/** Every line of every fenced block of the page, in order, without `sudo`. */
export class FoundingCommands {
  readonly left = [...foundingPage.matchAll(/```.*\n([\s\S]*?)\n *```/g)]
    .flatMap(([, block]) => block!.split('\n'))
    .map((line) => line.replace(/^sudo /, ''));

  /** Takes the next command. Throws unless the command has this text. */
  next(text: string): string {
    const command = this.left.shift() ?? '';
    assert(command.includes(text), `the page has "${command}" instead of ${text}`);
    return command;
  }
}
