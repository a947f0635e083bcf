// The states that a node remembers outside the state's folder.

import { mkdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { Anchors, CERTIFIED_FILE, readCertified } from '../../daemon/app/certified.ts';
import { testdir } from '../support/testdir.ts';

const at = (height: number) => ({ height, epoch: 0, blockHash: 'b'.repeat(64), hash: 'a'.repeat(64) });
const open = (dataDir: string, ...starts: number[]) =>
  new Anchors(dataDir, { documents: [0, ...starts].map((height) => ({ start: { height } })) } as never);
const heights = ({ all }: Anchors) => all.map(({ height }) => height);

t.test('APP-33: only the highest states are kept, until a recovery drops their blocks', async (t) => {
  const dataDir = testdir(t);
  const anchors = open(dataDir);
  for (const height of [5, 3]) void anchors.noteCertified({ ...at(height), statements: [] });
  void anchors.noteSigned(at(9));
  await anchors.noteSigned(at(7));
  t.same(
    [heights(open(dataDir)), readCertified(dataDir)?.height],
    [[5, 9], 5],
    'a lower state waits for the write too',
  );
  t.same([anchors.floor, open(dataDir).floor], [0, 9]);
  t.same([heights(open(dataDir, 9)), heights(open(dataDir, 8)), open(dataDir, 4).floor], [[5, 9], [5], 0]);
});

t.test('APP-33: a write that has failed is repeated', async (t) => {
  const dataDir = testdir(t);
  const anchors = open(dataDir);
  const obstacle = join(dataDir, `${CERTIFIED_FILE}.partial`);
  mkdirSync(obstacle);
  for (const height of [2, 1]) await t.rejects(anchors.noteSigned(at(height)));
  rmdirSync(obstacle);
  await anchors.noteSigned(at(2));
  t.same(heights(open(dataDir)), [2]);
});
