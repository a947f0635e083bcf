// Holds tiles against the definitions of c2sp.org/tlog-tiles. e2e/openapi.test.ts checks them under a real checkpoint.
// Suite: mutants.

import t from 'tap';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { Frontier, leafHash, merkleRoot } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { isFrontierKept } from '../../../crypto/sparse-tree.ts';
import { TimeAccount } from '../../../daemon/access/budget.ts';
import { parseTilePath } from '../../../daemon/http/tiled-log.ts';
import { asHash } from '../../../protocol/base/types.ts';
import { decodeHeader, logLeafData } from '../../../protocol/chain/block.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { type LogStore, openLogStore } from '../../../storage/log-store.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { world } from '../../support/sockets/gateway-world.ts';
import { chain, checkpoint, decided, options, reset, settle } from '../../support/storage-compliance.ts';

t.setTimeout(0);

const { sha256 } = native;
const blocks = chain(520, { bytes: 10 });
const leaves = blocks.map(({ bytes }) => leafHash(sha256, logLeafData(decodeHeader(bytes.header)!)));
const frontier = Frontier.empty(sha256);
const trees = blocks.map(({ height }, i): LogRecord => {
  frontier.append(leaves[i]!);
  return { type: 'log-tree', height, hashes: frontier.state().hashes.map(asHash) };
});
const records = blocks.map((block, i) => [block, decided(block), ...(isFrontierKept(i + 1) ? [trees[i]!] : [])]);
const tiles = {
  '0/000': leaves.slice(0, 256),
  '0/001': leaves.slice(256, 512),
  '0/002.p/8': leaves.slice(512),
  '1/000.p/2': [0, 256].map((at) => merkleRoot(sha256, leaves.slice(at, at + 256))),
  '0/002.p/9': 'undecided',
  '1/000.p/3': 'undecided',
  '63/x999/999': 'undecided',
};
const shown = (tile: string | readonly Bytes[]) => (typeof tile === 'string' ? tile : tile.map(toHex).join());

t.test('[WIRE-50] a tile is right or gone, after pruning and after a state transfer', async (t) => {
  const holds = async (log: LogStore, gone: readonly string[]) => {
    for (const [path, tile] of Object.entries(tiles))
      t.equal(shown(await log.readTile(parseTilePath(path)!)), gone.includes(path) ? 'pruned' : shown(tile), path);
  };
  const { log } = await openLogStore(new MemoryDisk().open(), options({ retainBlocks: 20 }));
  await log.write(records.flat());
  await holds(log, []);
  for (const height of [510, 520]) await log.write([checkpoint(height)]);
  while (log.lowest < 500) await settle(log);
  await holds(log, ['0/000', '0/001', '1/000.p/2']);
  await log.close();
  for (const height of [255, 256]) {
    const { log } = await openLogStore(new MemoryDisk().open(), options());
    await log.write([trees[height - 1]!, reset(blocks[height - 1]!)]);
    await log.write(records.slice(height).flat());
    await holds(log, height === 255 ? ['0/000'] : ['0/000', '1/000.p/2']);
    await log.close();
  }
});

t.test('[WIRE-50] paths', async (t) => {
  t.same(parseTilePath('2/x001/x234/067'), { level: 2, index: 1234067, width: 256 });
  t.same(parseTilePath('entries%2F000.p%2F255'), { level: 'entries', index: 0, width: 255 });
  for (const path of '64/000 00/000 0/1 0/001/002 0/x000/001 0/x001 0/000.p/0 0/000.p/01 0/000.p/256 0/000/'.split(' '))
    t.equal(parseTilePath(path), null, path);
});

t.test('[WIRE-50] a tile costs its address more, the wider and higher it is', async (t) => {
  const { url } = await world(t);
  const charges = t.capture(TimeAccount.prototype, 'surcharge', () => {});
  let before = 0;
  for (const path of ['0/000.p/1', '0/000', '1/000']) {
    await (await fetch(`${url}/v1/log/tile/${path}`)).arrayBuffer();
    const price = charges().reduce((sum, { args }) => sum + Number(args[0]), 0);
    t.ok(price > 2 * before, path);
    before = price;
  }
});
