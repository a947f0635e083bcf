// [DMG-8] The two kinds of step in which the scrubber reads a log through its engine. Each step is short, and returns
// the place at which the next one begins. Both throw `storage-damaged`.
//
// check-files.ts does not make these steps needless. The files of bodies have no checksums of their own, and a
// compaction of LevelDB copies damaged bytes into a new table, under a new checksum that fits.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { nextStoredHeight } from '../../protocol/chain/gaps.ts';
import { StorageError } from '../errors.ts';
import { checkBundleIndex } from '../journal.ts';
import type { KvEntry } from '../kv.ts';
import { checksum, keys, parseKey, storedCrcOf } from '../layout.ts';
import { type ReaderContext, readDecidedRange } from '../reader.ts';
import { RecentBlocks } from '../recent.ts';

const STEP_BYTES = 1 << 20;
const STEP_RECORDS = 512;
/** Each digest in a block's list of bundles costs a lookup, so a list counts this many times. */
const LIST_WEIGHT = 32;

/** Reads some decided blocks with their proofs from the disk, even if they are in memory. Returns the next height. */
export async function checkBlocks(
  context: ReaderContext,
  height: number,
  toCertificate = true,
  last = Number.POSITIVE_INFINITY,
): Promise<number> {
  const from = nextStoredHeight(context.view, height);
  const query = { from, to: asHeight(Math.min(last, from + STEP_RECORDS - 1)), bytesMax: STEP_BYTES, toCertificate };
  const { blocks } = await readDecidedRange({ ...context, recent: new RecentBlocks(0) }, query);
  return from + Math.max(1, blocks.length);
}

/** Checks some records of any kind but bodies, from this key on. Returns the next key, or null at the end. */
export async function checkRecords({ kv, view }: ReaderContext, gte: Bytes): Promise<Bytes | null> {
  let next: Bytes | null = null;
  let bytes = 0;
  const lists: KvEntry[] = [];

  for await (const { key, value } of kv.range({ gte, lt: keys.end('journal'), limit: STEP_RECORDS })) {
    const kind = parseKey(key)?.kind ?? 'unknown';
    const payload = value.subarray(0, -4);
    // The error names no height, because the key itself may be damaged.
    if (checksum(key, payload) !== storedCrcOf(value))
      throw new StorageError('storage-damaged', { kind, why: 'record' });

    if (kind === 'bundles') lists.push({ key, value: payload });
    next = concat(key, Uint8Array.of(0));
    bytes += value.length * (kind === 'bundles' ? LIST_WEIGHT : 1);
    if (bytes > STEP_BYTES) break;
  }

  await checkBundleIndex(kv, lists, view);
  return next;
}
