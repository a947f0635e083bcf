// The ids that signers have used, as a part of the ledger's state. So snapshots and backups carry them, and the
// application hash proves that an id is unused (client/ledger/fate.ts).
//
// The problem: a busy ledger has far more ids than accounts. With a key for each id, and an index by time for deleting,
// the ids would cost several times as much as the payments, and would make the tree deep for all other keys.
// So ids share entries, by extendible hashing (Fagin et al., TODS 1979). An id's *name* is a hash of signer and id.
// A *bucket* is one entry of the state, and has the names that begin with its prefix of bits. A full bucket splits.
//
// Invariants:
//   - Exactly one bucket's prefix begins each name. So one entry proves that an id is absent.
//   - An id stays at least until its `keptUntil`, whatever the ledger promises to later ids.
//   - A bucket's `since` is after the use of every id that the bucket has dropped.
//   - Only a bucket that is visited drops ids. Each transaction visits its own bucket, and each block one more pair.
//   - While the state has the entry `KEPT_IDS_KEY`, no id is dropped, not even one with a shorter promise.
//
// Example: the bucket 01 gets its 33rd name, and becomes the buckets 010 and 011. Two days later, a block visits them.
// Nearly all their ids are due, so the two become the bucket 01 again.

import {
  encodeIdBucket,
  hashSignerAndId,
  ID_KEY_PREFIX,
  type IdBucket,
  KEPT_IDS_KEY,
  type KeptIds,
  parseIdBucket,
  parseIdUse,
  toBitString,
} from '../../client/ledger/id-bucket.ts';
import type { OrderedBlock } from '../../hosting/contract/application.ts';
import { assertUndamaged } from './sqlite.ts';
import type { StoredMap } from './stored-map.ts';

const BUCKET_IDS_MAX = 32;

/** Returns the bucket of a name, as it is stored. */
export function loadIdBucket(map: StoredMap, name: string): IdBucket {
  const bits = toBitString(name);
  const { key, text } = map.entryBefore(ID_KEY_PREFIX + bits);
  const bucket = parseIdBucket(text ?? '');
  assertUndamaged(key === ID_KEY_PREFIX + bucket.prefix && bits.startsWith(bucket.prefix), 'the used ids');
  return bucket;
}

/** [FATE-2] Returns the bucket without its oldest ids, as far as a block of this time need not keep them. */
export function withoutExpiredIds(bucket: IdBucket, time: number): IdBucket {
  const { prefix, records } = bucket;
  const kept = records.findIndex((record) => parseIdUse(record).keptUntil >= time);
  const due = kept < 0 ? records.length : kept;
  if (due === 0) return bucket;
  return { prefix, since: Math.max(bucket.since, parseIdUse(records[due - 1]!).time + 1), records: records.slice(due) };
}

/** Stores a bucket, or its halves if it is too full. No refusal undoes this. */
export function storeBucket(map: StoredMap, bucket: IdBucket): void {
  const fits = bucket.records.length <= BUCKET_IDS_MAX;
  map.set(ID_KEY_PREFIX + bucket.prefix, fits ? encodeIdBucket(bucket) : undefined);
  if (fits) return;
  for (const prefix of [`${bucket.prefix}0`, `${bucket.prefix}1`])
    storeBucket(map, {
      ...bucket,
      prefix,
      records: bucket.records.filter((each) => toBitString(each).startsWith(prefix)),
    });
}

/** [FATE-12] Adds or removes the entry that proves to a sender that ids are kept for ever. */
export function updateKeptIds(map: StoredMap, isForEver: boolean, hasOutcomes: boolean): void {
  const hasEntry = map.get(KEPT_IDS_KEY) !== undefined;
  const kept: KeptIds = hasOutcomes ? 'new' : 'all';
  if (hasEntry !== isForEver) map.set(KEPT_IDS_KEY, isForEver ? JSON.stringify(kept) : undefined);
}

/** [FATE-2] Visits the bucket that the height draws, so that the state also shrinks where no new id arrives. */
export function sweepExpiredIds(map: StoredMap, { height, time }: OrderedBlock): void {
  const stored = loadIdBucket(map, hashSignerAndId({ signer: '', id: `${height}` }));
  const bucket = withoutExpiredIds(stored, time);
  if (bucket !== stored) storeBucket(map, bucket);

  if (bucket.prefix === '' || bucket.records.length > BUCKET_IDS_MAX / 4) return;
  const prefix = bucket.prefix.slice(0, -1);
  const siblingText = map.get(ID_KEY_PREFIX + prefix + (bucket.prefix.endsWith('0') ? '1' : '0'));
  if (siblingText === undefined) return;
  const sibling = withoutExpiredIds(parseIdBucket(siblingText), time);
  if (sibling.records.length > BUCKET_IDS_MAX / 4) return;

  for (const half of [bucket, sibling]) map.set(ID_KEY_PREFIX + half.prefix, undefined);
  const records = [...bucket.records, ...sibling.records].sort((a, b) => parseIdUse(a).number - parseIdUse(b).number);
  storeBucket(map, { prefix, since: Math.max(bucket.since, sibling.since), records });
}
