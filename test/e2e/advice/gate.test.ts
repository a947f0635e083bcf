// One case of an operator who follows the printed advice, and the check that every file has a case.
// Suite: long.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { harmedFiles, runCase } from '../../support/advice/cases.ts';
import { nodeFiles } from '../../support/advice/files.ts';
import { Site } from '../../support/advice/site.ts';

t.setTimeout(0);

t.test('[DMG-15] the cases harm exactly the files that the reference lists', async (t) => {
  const [, table = ''] = readFileSync(projectPath('docs/reference/node.md'), 'utf8').split(/^## .*$/m);
  const listed = table.split('\n').flatMap((row) => {
    const names = [...(row.split('|')[1] ?? '').matchAll(/`([^`]+)`/g)];
    return names.map(([, name]) => [name, row.includes('**rollback**')]);
  });
  const harmed = nodeFiles.map(({ name, hidesRollback = false }) => [name, hidesRollback]);
  t.strictSame(Object.fromEntries(harmed), Object.fromEntries(listed));
});

t.test('[DMG-15] [DMG-16] a member of Raft has lost its config, its key and its sign-state', async (t) => {
  const site = new Site(t);
  await site.open('raft', ['node-2']);
  const diary = await runCase(site, harmedFiles('node-2', 'setup', 'lost'));
  t.match(diary, /copy it from the newest backup[\s\S]*--new-key[\s\S]*synod change submit/);
});
