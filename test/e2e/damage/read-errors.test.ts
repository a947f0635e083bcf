// Real nodes on a disk that cannot read some sectors. storage/read-errors tries every sector, and every error.
// Suite: wide.

import assert from 'node:assert/strict';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { isTable } from '../../../storage/damage/engine-files.ts';
import { listDamagedCopies } from '../../../storage/damage/preserve-files.ts';
import { openStore } from '../../../storage/open.ts';
import { backends } from '../../support/backends.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { lacksMockDisk, mountMockDisk, SECTOR_BYTES } from '../../support/chaos/mock-disk.ts';
import { eventually } from '../../support/eventually.ts';

t.setTimeout(0);

const options = { skip: lacksMockDisk() };
if (!options.skip) t.teardown(mountMockDisk());

const patient = 'node-2';
const peers = ['node-0', 'node-1'];
const MARK = 'the bad sector';
/** The text is so long that the sector in its middle holds no other block. */
const padded = (text: string) => text.padStart(SECTOR_BYTES + 100, '.').padEnd(2 * SECTOR_BYTES + 200, '.');

const hasBlock = async (net: DamageNet, height: number) =>
  (await net.get(patient, `/v1/blocks/${height}`)).status === 200;

/** Orders blocks up to beyond the first checkpoint, and stops all nodes. Returns the height of MARK, and the head. */
async function orderBlocks(net: DamageNet) {
  await net.found('raft', false, [patient]);
  await net.order(patient, 'first');
  const marked = await net.order(patient, padded(MARK));
  let head = marked;
  while (head < 20) head = await net.order(patient, `block ${head}`);
  await eventually('the last block is stored', () => hasBlock(net, head));
  await Promise.all(net.names.map(net.stop));
  return { marked, head };
}

/**
 * Opens the patient's engine, which turns its write-ahead log into a table. Returns the table that has MARK.
 * A node that stops during its start would keep a hard link to that log, and later heal from it.
 */
async function moveBlocksIntoTable(net: DamageNet): Promise<string> {
  const log = net.path(patient, 'data/log');
  await (await openStore(log)).close();

  const [table, ...copies] = filesIn(log).filter((file) => readFileSync(join(log, file)).includes(MARK));
  assert(table !== undefined && isTable(table) && copies.length === 0, `${[table, ...copies]} have the block`);
  return join(log, table);
}

for (const backend of backends)
  t.test(`[DMG-17] [DMG-4] ${backend}: a follower of Raft loses one sector, and goes on voting`, options, async (t) => {
    // LevelDB maps its tables, so a bad sector may end the process.
    const net = new DamageNet(t, { allowsExits: backend === 'classic-level' });
    const { marked, head } = await orderBlocks(net);
    await net.useEngine(patient, backend);
    const table = await moveBlocksIntoTable(net);
    harms.unreadable(table, readFileSync(table).indexOf(MARK) / statSync(table).size, { error: 'EUCLEAN' });

    t.match(await net.synod('backup', net.path(patient), '--out', 'backup', '--with-log'), {
      code: 0,
      stderr: `blocks 1 to ${marked} are lost`,
    });
    t.match(await net.synod('node', 'repair', net.path(patient)), {
      code: 1,
      stdout: /log: damaged[\s\S]*synod start/,
    });

    net.start(patient);
    await net.nodes.get(patient)!.printed(/the new log is built/);
    await eventually('the head is served', () => hasBlock(net, head));
    const lacking: number[] = [];
    for (let height = 1; height <= head; height++) if (!(await hasBlock(net, height))) lacking.push(height);
    t.same(
      [lacking.length, lacking.at(-1)],
      [marked, marked],
      'the small blocks before it share its unit of the table',
    );
    t.equal(listDamagedCopies(net.path(patient, 'data/log')).length, 1, 'the old files stay');

    await net.up([peers[0]!]);
    t.ok(await net.order(peers[0]!, 'with its vote'));
    await net.whole([patient]);
    t.ok(await hasBlock(net, marked));
  });

t.test('[DMG-4] the old files are read again, because a read error may end', options, async (t) => {
  const net = new DamageNet(t);
  const { marked, head } = await orderBlocks(net);
  const table = await moveBlocksIntoTable(net);
  const sound = readFileSync(table);
  for (let at = 0; at < sound.length; at += SECTOR_BYTES) harms.unreadable(table, (at + 0.5) / sound.length);

  net.start(patient);
  await net.nodes.get(patient)!.printed(/the new log is built/);
  const [folder] = listDamagedCopies(net.path(patient, 'data/log'));
  writeFileSync(`${folder}/${table.split('/').at(-1)}`, sound);

  await eventually('the blocks are served', async () => (await hasBlock(net, marked)) && hasBlock(net, head));
  t.pass('the node has taken its blocks from the table, after the read error has ended');
});
