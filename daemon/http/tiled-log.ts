// The GET routes that serve the log as a tiled transparency log (c2sp.org/tlog-tiles), for the tools of that standard.
//
// Every header has the root of a Merkle tree with one leaf for each block. A checkpoint is the size and root of that
// tree, as a note that the members have signed. A tile is a run of up to 256 hashes from the tree. A reader computes
// its own proofs from the tiles and compares them with the checkpoint, so tiles need no signature.

import { concat } from '../../crypto/bytes.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { isBlockMissing, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import { type EpochChain, exportCheckpointNote } from '../../protocol/verify/verify.ts';
import { decodeCheckpointCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import { TILE_WIDTH, type Tile } from '../../storage/log-tree.ts';
import type { ReplicaPort } from '../ports.ts';
import type { Exchange, Reply } from './exchange.ts';
import { httpProblem, type Problem } from './problem.ts';

const levelMax = 63;
const tilePath = /^(entries|0|[1-9]\d?)\/(?!x000)((?:x\d{3}\/){0,6}\d{3})(?:\.p\/([1-9]\d{0,2}))?$/;
/** The price of one item of a tile, in lookups. Leaves come from one scan; a higher node needs two reads of its own. */
const lookupsPer = { leaf: 1 / 4, node: 2 } as const;

/** [WIRE-50] Returns the newest stable checkpoint as a signed note, unless its epoch has ended (EPO-30). */
export async function serveCheckpointNote(
  { log, crypto, genesis, document, self }: ReplicaPort,
  epochs: EpochChain,
): Promise<Reply<never> | Problem> {
  const none = httpProblem('checkpoint-not-found');
  const stored = (await log.readCheckpoint())?.certificate ?? null;
  if (stored === null) return none;

  const checkpoint = decodeCheckpointCertificate(stored);
  if (isRefusal(checkpoint)) throw new Error(`log: a checkpoint is not what was written: ${checkpoint.refused}`);
  const { epoch, members } = epochs.last;
  if (checkpoint.epoch !== epoch) return none;
  if (isAuxiliaryIn(document, self) && isBlockMissing(log, checkpoint.height)) return none; // CHP-11

  const body = exportCheckpointNote(checkpoint, { crypto, chainId: genesis.chainId, members });
  return { status: 200, contentType: 'text/plain; charset=utf-8', body };
}

/**
 * [WIRE-50] Returns a hash tile or an entry bundle.
 * The address pays before the read, so parallel requests gain nothing.
 */
export async function serveTile({ log }: ReplicaPort, { path, account }: Exchange): Promise<Reply<never> | Problem> {
  const blame = { field: 'path' };
  const wanted = parseTilePath(path.get('path') ?? '');
  if (wanted === null)
    return httpProblem('path-invalid', 'name a tile like 0/x001/234, 1/000.p/17 or entries/000', blame);

  const { level, width } = wanted;
  const lookups = width * (level === 'entries' || level === 0 ? lookupsPer.leaf : lookupsPer.node);
  await account.runWhenSolvent(() => account.surcharge(lookups * account.prices.lookup));

  const items = await log.readTile(wanted);
  if (items === 'undecided')
    return httpProblem(
      'tile-not-found',
      `the log has ${log.head} leaves here: ask for a partial tile, or later`,
      blame,
    );
  if (items === 'pruned')
    return httpProblem(
      'tile-pruned',
      `blocks below ${lowestContiguousHeight(log)} are missing here: ask a node that has kept every block`,
      { ...blame, basis: { from: 1, to: log.head } },
    );

  const parts =
    level === 'entries' ? items.flatMap((item) => [Uint8Array.of(item.length >> 8, item.length & 255), item]) : items;
  return { status: 200, contentType: 'application/octet-stream', body: concat(...parts) };
}

/**
 * Returns the tile that `<L>/<N>[.p/<W>]` names, or null.
 * Slashes may be escaped, because generated clients escape them.
 */
export function parseTilePath(path: string): Tile | null {
  const [, level, index, width] = tilePath.exec(path.replace(/%2f/gi, '/')) ?? [];
  if (index === undefined || Number(level) > levelMax || Number(width) >= TILE_WIDTH) return null;
  return {
    level: level === 'entries' ? level : Number(level),
    index: Number(index.replace(/\D/g, '')),
    width: Number(width ?? TILE_WIDTH),
  };
}
