// Files and folders that are replaced as a whole, such as a replica's epoch proofs, or a backup.

import {
  existsSync,
  mkdirSync,
  promises,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join, relative } from 'node:path';
import t from 'tap';
import {
  createDraftFolder,
  fillFolderAtomically,
  finishPendingMoves,
  listFolderContent,
  replaceWithDraft,
  setContentAside,
  writeFileAtomically,
} from '../../storage/files.ts';
import { testdir } from '../support/testdir.ts';

t.test('[EPO-11] writes of one file may overlap, and the last one stays', async (t) => {
  const dir = testdir(t);
  const path = join(dir, 'epochs');
  const spellings = [path, relative('.', path)];
  const writes = Array.from({ length: 16 }, (_, i) =>
    writeFileAtomically(spellings[i % 2]!, Buffer.alloc(1 << (16 - i), i)),
  );
  await writes[0];
  await Promise.all([...writes, writeFileAtomically(path, Buffer.from('last'))]);
  t.equal(readFileSync(path, 'utf8'), 'last');
  t.strictSame(readdirSync(dir), ['epochs']);
});

t.test('a failed write does not fail the next one', async (t) => {
  const path = join(testdir(t), 'epochs');
  // A number is no content, so this write throws after it has opened the draft.
  const writes = [writeFileAtomically(path, 1 as never), writeFileAtomically(path, Buffer.from('next'))];
  t.match(await Promise.allSettled(writes), [{ status: 'rejected' }, { status: 'fulfilled' }]);
  t.equal(readFileSync(path, 'utf8'), 'next');
});

const NAMES = ['config.json', 'data', 'z'];
const fillWith = (text: string) => async (folder: string) => {
  mkdirSync(join(folder, 'data'), { recursive: true });
  for (const name of ['config.json', 'data/file', 'z']) writeFileSync(join(folder, name), text);
};
const textsIn = (folder: string) =>
  listFolderContent(folder)
    .map((name) => readFileSync(join(folder, name, name === 'data' ? 'file' : ''), 'utf8'))
    .join(' ');

t.test('a folder is filled in its place, behind a link and beside lost+found', async (t) => {
  const dir = testdir(t);
  const volume = join(dir, 'volume');
  const link = join(dir, 'link');
  mkdirSync(join(volume, 'lost+found'), { recursive: true });
  symlinkSync(volume, link);
  const identity = () => [statSync(volume).ino, statSync(dir).mtimeMs];
  const before = identity();
  await fillFolderAtomically(link, fillWith('new'));
  t.strictSame(readdirSync(volume), [...NAMES, 'lost+found'].sort());
  t.strictSame(identity(), before, 'neither the folder nor its parent was touched');
  await t.rejects(fillFolderAtomically(link, fillWith('newer')), { code: 'ENOTEMPTY' });
  t.equal(textsIn(volume), 'new new new');
  await t.rejects(fillFolderAtomically(join(dir, 'missing'), () => Promise.reject(new Error('disk full'))));
  t.notOk(existsSync(join(dir, 'missing')));
});

t.test('of two that fill one folder, only the second succeeds', async (t) => {
  const folder = testdir(t);
  const first = fillFolderAtomically(folder, async (draft) => {
    await createDraftFolder(folder);
    await fillWith('the rest')(draft);
  });
  await t.rejects(first, { code: 'ENOENT' });
  t.strictSame(listFolderContent(folder), []);
});

t.test('a crash at any step leaves the old content or the new one', async (t) => {
  const dir = testdir(t);
  const replace = async (folder: string) => {
    const draft = await createDraftFolder(folder);
    await fillWith('new')(draft);
    await replaceWithDraft(folder, draft);
  };
  /** Returns false if the work ended in fewer steps. Otherwise the work hangs for ever before this step. */
  const crashes = (step: number, work: () => Promise<unknown>) => {
    const real = { rename: promises.rename, rm: promises.rm, rmdir: promises.rmdir };
    return new Promise<boolean>((resolve, reject) => {
      let left = step;
      for (const [name, call] of Object.entries(real))
        Reflect.set(promises, name, (...args: unknown[]) =>
          left-- > 0 ? Reflect.apply(call, promises, args) : new Promise(() => resolve(true)),
        );
      syncBuiltinESMExports();
      work().then(() => resolve(false), reject);
    }).finally(() => {
      Object.assign(promises, real);
      syncBuiltinESMExports();
    });
  };
  for (const [name, before, work, after] of [
    ['fill', '', (folder: string) => fillFolderAtomically(folder, fillWith('new')), 'new new new'],
    ['replace', 'old old old', replace, 'new new new'],
    ['aside', 'old old old', setContentAside, ''],
  ] as const) {
    const seen: string[] = [];
    for (let crashed = true; crashed;) {
      const folder = join(dir, `${name}-${seen.length}`);
      if (before !== '') await fillWith('old')(folder);
      crashed = await crashes(seen.length, () => work(folder));
      if (name === 'fill' && listFolderContent(folder).includes('config.json'))
        t.strictSame(listFolderContent(folder), NAMES);
      await finishPendingMoves(folder);
      seen.push(textsIn(folder));
      if (name === 'aside') t.equal(textsIn(join(folder, readdirSync(folder)[0]!)), before);
    }
    t.ok(seen.length > 4, `${name} has steps`);
    t.strictSame([...new Set([before, ...seen])], [before, after], name);
  }
});
