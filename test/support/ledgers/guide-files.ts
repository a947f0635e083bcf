// The examples of docs/applications/first-application.md, as the files that a reader saves.

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';

/** Saves each example under the name in its first line, and lets the examples import this build as `synod`. */
export function saveGuideFiles(folder: string): void {
  const guide = readFileSync(projectPath('docs/applications/first-application.md'), 'utf8');
  for (const [, name, code] of guide.matchAll(/```js\n\/\/ (\S+)\n(.*?)```/gs))
    writeFileSync(join(folder, name!), code!);

  writeFileSync(join(folder, 'package.json'), '{"type":"module"}');
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(projectPath('.'), join(folder, 'node_modules/synod'));
}
