// Files that are replaced as a whole, such as a replica's epoch proofs.

import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import t from 'tap';
import { writeWhole } from '../../storage/files.ts';
import { testdir } from '../support/testdir.ts';

t.test('[EPO-11] writes of one file may overlap, and the last one stays', async (t) => {
  const dir = testdir(t);
  const path = join(dir, 'epochs');
  const spellings = [path, relative('.', path)];
  const writes = Array.from({ length: 16 }, (_, i) => writeWhole(spellings[i % 2]!, Buffer.alloc(1 << (16 - i), i)));
  await writes[0];
  await Promise.all([...writes, writeWhole(path, Buffer.from('last'))]);
  t.equal(readFileSync(path, 'utf8'), 'last');
  t.strictSame(readdirSync(dir), ['epochs']);
});

t.test('a failed write does not fail the next one', async (t) => {
  const path = join(testdir(t), 'epochs');
  // A number is no content, so this write throws after it has opened the draft.
  const writes = [writeWhole(path, 1 as never), writeWhole(path, Buffer.from('next'))];
  t.match(await Promise.allSettled(writes), [{ status: 'rejected' }, { status: 'fulfilled' }]);
  t.equal(readFileSync(path, 'utf8'), 'next');
});
