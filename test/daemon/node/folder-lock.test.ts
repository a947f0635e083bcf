// The lock of a folder, on real folders and processes. test/cli/folder-lock.test.ts has the nodes and the commands.

import { chmodSync, existsSync, mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { FolderLock } from '../../../daemon/node/folder-lock.ts';
import { testdir } from '../../support/testdir.ts';

async function take(folder: string): Promise<FolderLock> {
  const lock = await FolderLock.tryTake(folder);
  if (lock === 'held') throw new Error(`${folder} is locked`);
  return lock;
}

t.test('[REC-51] a folder has one holder, under each of its names', async (t) => {
  const root = testdir(t, { data: {} });
  symlinkSync('data', join(root, 'link'));
  const attempts = await Promise.all(['data', 'link', 'data'].map((name) => FolderLock.tryTake(join(root, name))));
  const locks = attempts.filter((each) => each !== 'held');
  t.equal(locks.length, 1);

  locks[0]!.release();
  (await take(join(root, 'link'))).release();
  t.ok(existsSync(join(root, 'data')), 'an empty folder that was there stays');
});

t.test('[REC-51] the lock writes nothing, so a read-only folder has one too', async (t) => {
  const folder = testdir(t);
  chmodSync(folder, 0o500);
  const lock = await take(folder);
  t.equal(await FolderLock.tryTake(folder), 'held');
  t.same(readdirSync(folder), []);
  lock.release();
  chmodSync(folder, 0o700);
});

t.test('[REC-51] a missing folder is locked too, and stays only if it gets content', async (t) => {
  const root = testdir(t);
  const folder = join(root, 'volume', 'data');
  const unused = await take(folder);
  t.equal(await FolderLock.tryTake(folder), 'held');
  unused.release();
  t.same(readdirSync(root), []);

  const used = await take(folder);
  writeFileSync(join(folder, 'sign-state'), '');
  used.release();
  t.same(readdirSync(folder), ['sign-state']);
});

t.test('[REC-51] a link to a volume that is not mounted is refused', async (t) => {
  const root = testdir(t);
  symlinkSync('volume/data', join(root, 'data'));
  await t.rejects(FolderLock.tryTake(join(root, 'data')), { code: 'storage-not-writable', message: /mounted/ });
  t.same(readdirSync(root), ['data']);
});

t.test('[REC-51] the lock moves with its folder, and its holder can tell', async (t) => {
  const root = testdir(t, { data: {} });
  const lock = await take(join(root, 'data'));
  t.ok(lock.isInPlace);

  renameSync(join(root, 'data'), join(root, 'moved'));
  t.notOk(lock.isInPlace);
  mkdirSync(join(root, 'data'));
  t.notOk(lock.isInPlace);
  t.equal(await FolderLock.tryTake(join(root, 'moved')), 'held');
  lock.release();
});
