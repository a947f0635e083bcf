// The commands refuse a node's folder from an earlier release by name, and change nothing in it.
// Suite: long, every Node.

import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { FORMAT_VERSION_MIN } from '../../storage/layout.ts';
import { openStore } from '../../storage/open.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const run = (...args: string[]) => synod(args, { cwd });
await run('init', 'net', '--unencrypted');

const filesIn = (folder: string) =>
  readdirSync(join(cwd, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => [join(parentPath, name), readFileSync(join(parentPath, name), 'hex')]);

t.test('a backup without its list of hashes is not restored', async (t) => {
  await run('backup', 'net/node-0', '--out', 'copy', '--without-log');
  rmSync(join(cwd, 'copy/data/backup.json'));
  t.match(await run('restore', 'copy', '--to', 'back'), { stderr: /backup\.json is missing.*\[backup-damaged\]/ });
});

t.test('a node does not start on an earlier log', async (t) => {
  const log = 'net/node-1/data/log';
  await (await openStore(join(cwd, log))).close();
  writeFileSync(join(cwd, log, 'FORMAT'), `${FORMAT_VERSION_MIN - 1}\n`);
  const before = filesIn(log);
  t.match(await run('start', 'net/node-1'), { code: 1, stderr: /\[storage-format-older\]\n {2}Run the release/ });
  t.strictSame(filesIn(log), before);
});

t.test('[VER-7] no command uses a node or a backup with earlier rules', async (t) => {
  await run('backup', 'net/node-2', '--out', 'old', '--without-log');
  for (const folder of ['net/node-2', 'old']) {
    const file = join(cwd, folder, 'genesis.json');
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), rules: 3 }));
  }
  const before = filesIn('.');
  for (const args of [
    ['start', 'net/node-2'],
    ['node', 'repair', 'net/node-2', '--log'],
    ['restore', 'old', '--to', 'new', '--force'],
  ])
    t.match(
      await run(...args),
      { code: 2, stderr: /names 3, .*\[genesis-older\]\n {2}Use the release/ },
      args.join(' '),
    );
  t.strictSame(filesIn('.'), before);
});
