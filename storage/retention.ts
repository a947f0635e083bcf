// [PBFT-CP-3] Decides what the log may delete: decided blocks below the retention with their index entries, old
// checkpoints, and old journal entries. state.ts does the same for state chunks.
//
// The newest stable checkpoint's block and all above it stay, because a peer that is behind needs them (LOG-8). A node
// that is behind itself gets no stable checkpoints, and keeps only the blocks that its own restart needs. The journal
// stays from the vote guard's floor on.
//
// Sealed blocks have no keys to delete. The lowest height passes them, and segments/sealer.ts then unlinks their file.
//
// This file only plans, in the background. pruner.ts adds a plan to the next write batch, together with the new
// lowest height, so a crash cannot separate the two. A plan covers at most 64 heights, so that no vote waits for a
// large deletion. A later compaction of the emptied range frees the disk space.
//
// A plan names each key, because the RocksDB binding cannot delete a range.

import type { Bytes } from '../crypto/bytes.ts';
import { gapAt, gapsWithout } from '../protocol/chain/gaps.ts';
import { StorageError } from './errors.ts';
import type { KeyValueStore } from './kv.ts';
import { bodyHashIn, decodeHeaderRecord, keys, parseKey, verifyChecksum } from './layout.ts';
import { firstNeededHeader } from './log-tree.ts';
import { keepsStateAt, type LogState, newestCheckpoint, oldestKeptCheckpoint } from './state.ts';

/** Work per write batch, so that no write batch waits for a big deletion. */
export const purgeHeightsMax = 64;
export const purgeDeletesMax = 8192;
export const chunkDeletesMax = 256;
export const journalDeletesMax = 64;
const checkpointsMax = 512;
/** A block's header, certificate and keys, roughly. This only decides when a compaction is due. */
const SMALL_RECORDS_BYTES = 768;

/**
 * [LOG-3] The journal always keeps the minimum.
 * Above the maximum, its oldest entries are deleted even without a checkpoint.
 */
export const journalEntriesMin = 256;
export const journalEntriesMax = 16_384;

/** [LOG-8] Returns the height below which blocks may be deleted. */
export function lowestHeightToKeep(state: LogState, retainBlocks: number, keepsStable: boolean): number {
  const checkpoint = keepsStable ? state.stable : newestCheckpoint(state);
  return Math.max(state.bounds.lowest, Math.min(state.head - retainBlocks, checkpoint));
}

/**
 * [LOG-3] Returns the sequence below which journal entries may be deleted. Keeps the floor and, up to the maximum, the
 * entries since the oldest kept checkpoint.
 */
export function lowestSequenceToKeep(state: LogState, floorSequence: number): number {
  const newest = state.position.sequence + 1;
  const needed = Math.min(newest - journalEntriesMin + 1, oldestKeptCheckpoint(state).sequence);
  return Math.max(state.journalFirst, Math.min(Math.max(needed, newest - journalEntriesMax), floorSequence));
}

export interface Purge {
  /** Heights below this one are gone once the deletions are durable. */
  readonly to: number;
  readonly deletes: readonly Bytes[];
  /** About as much as a compaction will free. */
  readonly freedBytes: number;
}

/**
 * Returns the deletions for the next heights below `target`.
 * Ignores damage in those records, but throws errors of the engine.
 */
export async function planPurge(kv: KeyValueStore, state: LogState, target: number): Promise<Purge> {
  const { bounds, sealed } = state;

  // A gap or a sealed range has nothing to delete, however long it is.
  const keyless = [...bounds.gaps, ...sealed.undeleted.reduce(gapsWithout, sealed.heights)];
  const from = Math.min(target, (gapAt(keyless, bounds.purged)?.to ?? bounds.purged - 1) + 1);
  const { to, deletes, freedBytes } = await findBlockKeys(kv, from, Math.min(target, from + purgeHeightsMax));

  deletes.push(...(await findObsoleteTreeKeys(kv, firstNeededHeader(bounds.purged), firstNeededHeader(to))));
  deletes.push(...(await findOutdatedCheckpoints(kv, state, to, [])));
  return { to, deletes, freedBytes };
}

/**
 * Returns the engine's keys of the blocks in [from, to), with those of the headers apart.
 * `to` is `limit`, or lower if the blocks have many bundles.
 */
export async function findBlockKeys(kv: KeyValueStore, from: number, limit: number) {
  const headers: Bytes[] = [];
  const deletes: Bytes[] = [];
  let freedBytes = 0;
  let to = from;
  if (from >= limit) return { to, deletes, headers, freedBytes };

  const lists = await kv.getMany(heightsBetween(from, limit).map((height) => keys.bundles(height)));
  for (; to < limit && (to === from || deletes.length < purgeDeletesMax); to++) {
    deletes.push(keys.decided(to));
    const list = lists[to - from];
    if (list !== undefined) {
      deletes.push(keys.bundles(to));
      const digests = ignoreDamage(() => verifyChecksum(keys.bundles(to), list)) ?? new Uint8Array(0);
      for (let at = 0; at < digests.length; at += 32) deletes.push(keys.bundle(digests.subarray(at, at + 32)));
    }
  }

  for await (const { key, value } of kv.range({ gte: keys.at('header', from), lt: keys.at('header', to) })) {
    const parsed = parseKey(key);
    if (parsed === undefined) continue;
    headers.push(key);

    const record = ignoreDamage(() => decodeHeaderRecord(key, value));
    if (record !== undefined) deletes.push(keys.body(parsed.number, bodyHashIn(record.header)));
    else deletes.push(...(await findBodyKeys(kv, parsed.number)));
    freedBytes += SMALL_RECORDS_BYTES + (record?.bodyBytes ?? 0);
  }
  return { to, deletes, headers, freedBytes };
}

/** Returns the keys of some checkpoints below a height whose state the log no longer keeps. */
export async function findOutdatedCheckpoints(
  kv: KeyValueStore,
  state: LogState,
  below: number,
  pinned: readonly number[],
): Promise<Bytes[]> {
  const lt = keys.checkpoint(Math.min(below, oldestKeptCheckpoint(state).height));
  const outdated: Bytes[] = [];
  for await (const { key } of kv.range({ gte: keys.start('checkpoint'), lt, values: false, limit: checkpointsMax }))
    if (!keepsStateAt(state, parseKey(key)?.number ?? 0, pinned)) outdated.push(key);
  return outdated;
}

/** Returns the keys of the headers in [from, to), and of the frontiers that no block above them needs. */
async function findObsoleteTreeKeys(kv: KeyValueStore, from: number, to: number): Promise<readonly Bytes[]> {
  const obsoleteKeys: Bytes[] = [];
  if (from === to) return obsoleteKeys;
  for (const [gte, lt] of [
    [keys.at('header', from), keys.at('header', to)],
    [keys.start('tree'), keys.tree(to - 1)],
  ] as const)
    for await (const { key } of kv.range({ gte, lt, values: false })) obsoleteKeys.push(key);
  return obsoleteKeys;
}

/** Returns the keys of all bodies at this height. Needed if a damaged header cannot give the body hash. */
async function findBodyKeys(kv: KeyValueStore, height: number): Promise<readonly Bytes[]> {
  const bodyKeys: Bytes[] = [];
  const range = { gte: keys.at('body', height), lt: keys.at('body', height + 1), values: false };
  for await (const { key } of kv.range(range)) bodyKeys.push(key);
  return bodyKeys;
}

function heightsBetween(from: number, to: number): readonly number[] {
  return Array.from({ length: Math.max(0, to - from) }, (_, i) => from + i);
}

function ignoreDamage<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof StorageError) return undefined;
    throw error;
  }
}
