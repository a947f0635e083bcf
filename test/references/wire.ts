// Generates the last section of docs/reference/wire.md. The rest of that page is written by hand.

import { readFileSync } from 'node:fs';
import { projectPath } from '../../daemon/process/project-files.ts';
import { examplesOf } from './examples.ts';
import { sentences } from './markdown.ts';

const MARK = '<!-- `npm run docs` generates the rest of this page from `test/references/examples.ts`. -->';

export function wirePage(): string {
  const [handWritten, generated] = readFileSync(projectPath('docs/reference/wire.md'), 'utf8').split(MARK);
  if (generated === undefined) throw new Error(`docs/reference/wire.md lacks the line ${MARK}`);
  const introduction = sentences(
    'Frames travel only over WebSockets, but the [HTTP API](http.md) serves several other formats of this page. ' +
      '`$API` is the address of that API at any node. ' +
      'The answers were recorded from the same network as the [HTTP examples](http.md#examples), ' +
      'which also show a receipt and a block.',
  );
  return `${[handWritten + MARK, introduction, ...examplesOf('wire')].join('\n\n')}\n`;
}
