// The journal detects a lost, changed or foreign write batch when the log opens. The engine cannot be trusted to do so:
// it may skip a damaged part of its write-ahead log without an error (docs/explain/adr/0002-storage.md).
//
// Unlike a write-ahead log, the journal holds no data, and nothing is replayed from it. Each write batch has one entry,
// written atomically with the write batch, under the write batch's sequence number:
//   previous  the hash of the entry before it, so that the entries form a hash chain
//   first     the lowest sequence number that is still kept, since old entries are deleted (retention.ts)
//   head      the highest decided height
//   items     the keys that the write batch wrote, with the length and CRC-32 of each value, and the keys that it
//             deleted. The undecided records are listed in every entry, so the last entry alone shows them all (DMG-6).
//
// A start makes three checks:
//   1. The entries run from `first` to the last one without a hole, and each names the hash of its predecessor (LOG-3).
//   2. The chain includes the floor, the position that the vote guard has stored outside the log (LOG-4).
//   3. Each listed key has the value that the journal lists last for it (LOG-5).
//
// Check 1 cannot see a lost tail, because a shorter chain is valid too. That is the purpose of check 2.
//
// Example: the floor is write batch 900. An operator restores a copy that ends at write batch 500, and the log does not
// open. If something has extended that copy to write batch 950, the log still does not open, because its entry 900 has
// another hash.

import { type Bytes, concat, equalBytes } from '../crypto/bytes.ts';
import type { Sha256 } from '../crypto/provider.ts';
import { domainTag, LayoutReader, LayoutWriter } from '../protocol/base/layout.ts';
import { gapAt } from '../protocol/chain/gaps.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import { StorageError } from './errors.ts';
import type { KeyValueStore, KvEntry } from './kv.ts';
import { checksum, column, damageError, decodeHeight, keys, parseKey, storedCrcOf, verifyChecksum } from './layout.ts';
import type { LogOptions } from './port.ts';
import type { HeightRange } from './segments/names.ts';

/** The `crc` of a deleted key. No checksum is negative. */
export const TOMBSTONE = -1;

/** A key that the write batch wrote, with the length and checksum of its value, or a key that it deleted. */
export interface JournalItem {
  readonly key: Bytes;
  readonly length: number;
  /** CRC-32 over key and value as layout.ts computes it, or TOMBSTONE. */
  readonly crc: number;
}

export interface JournalEntry {
  /** Hash of the entry before; 32 zero bytes in the first one. */
  readonly previous: Bytes;
  /** The lowest sequence that remains after this write batch. Reveals a journal that has lost its oldest entries. */
  readonly first: number;
  readonly head: number;
  readonly items: readonly JournalItem[];
}

export const noPosition: LogPosition = { sequence: 0, hash: new Uint8Array(32) };

const journalTag = domainTag('synod-v1:journal');
const DELETED = 0;
const WRITTEN = 1;

export function encodeJournalEntry(entry: JournalEntry): Bytes {
  let size = 32 + 8 + 8 + 4;
  for (const item of entry.items) size += 2 + item.key.length + (item.crc === TOMBSTONE ? 0 : 8);

  const out = new LayoutWriter(size).bytes(entry.previous, 32).u64(entry.first).u64(entry.head).u32(entry.items.length);
  for (const { key, length, crc } of entry.items) {
    out
      .u8(crc === TOMBSTONE ? DELETED : WRITTEN)
      .u8(key.length)
      .bytes(key, key.length);
    if (crc !== TOMBSTONE) out.u32(length).u32(crc);
  }
  return out.done();
}

/** Throws `storage-damaged`. */
export function decodeJournalEntry(key: Bytes, payload: Bytes): JournalEntry {
  try {
    const reader = new LayoutReader(payload);
    const previous = reader.bytes(32);
    const first = reader.u64();
    const head = reader.u64();

    const items: JournalItem[] = [];
    for (let left = reader.u32(); left > 0; left--) {
      const written = reader.u8() === WRITTEN;
      const itemKey = reader.bytes(reader.u8());
      items.push(
        written
          ? { key: itemKey, length: reader.u32(), crc: reader.u32() }
          : { key: itemKey, length: 0, crc: TOMBSTONE },
      );
    }
    return { previous, first, head, items };
  } catch (error) {
    throw damageError(key, 'layout', error);
  }
}

/**
 * [LOG-3] Returns the hash of a LogPosition. The payload holds the previous hash, so the result depends on every write
 * batch since the first.
 */
export function journalEntryHash(sha256: Sha256, chainId: Bytes, sequence: number, payload: Bytes): Bytes {
  return sha256(concat(journalTag, chainId, keys.journal(sequence), payload));
}

export interface Journal {
  readonly position: LogPosition;
  /** The lowest retained sequence; position.sequence + 1 if the journal is empty. */
  readonly first: number;
  /** The last operation on each key in the retained journal, indexed by the key's bytes as text. */
  readonly latest: ReadonlyMap<string, JournalItem & { readonly sequence: number }>;
}

/**
 * [LOG-3] Reads the retained journal and checks it: no hole, every entry naming the hash of the one before.
 * [LOG-4] Then compares it with the positions that the log must have reached.
 * Throws `storage-damaged`, `storage-lost-writes` or `storage-floor-passed`.
 */
export async function readJournal(
  kv: KeyValueStore,
  chain: Pick<LogOptions, 'sha256' | 'chainId' | 'floor' | 'lastWrite'>,
): Promise<Journal> {
  const latest = new Map<string, JournalItem & { readonly sequence: number }>();
  let position = noPosition;
  let start = 0;
  let claimedFirst = 0;
  const hashes = new Map<number, Bytes>();

  for await (const { key, value } of kv.range({ gte: keys.start('journal'), lt: keys.end('journal') })) {
    const sequence = parseKey(key)?.number ?? Number.NaN;
    const payload = verifyChecksum(key, value);
    const entry = decodeJournalEntry(key, payload);
    if (start === 0) start = sequence;
    else if (sequence !== position.sequence + 1) throw damageError(keys.journal(position.sequence + 1), 'missing');

    // The oldest entry of a trimmed journal has no predecessor left to compare with.
    const isPreviousKnown = start !== sequence || sequence === 1;
    if (isPreviousKnown && !equalBytes(entry.previous, position.hash)) throw damageError(key, 'chain');

    position = { sequence, hash: journalEntryHash(chain.sha256, chain.chainId, sequence, payload) };
    claimedFirst = entry.first;
    hashes.set(sequence, position.hash);
    for (const item of entry.items) latest.set(keyToString(item.key), { ...item, sequence });
  }

  if (start !== claimedFirst) throw damageError(keys.journal(claimedFirst), 'missing');

  // Only the guard's floor keeps the journal from being trimmed, so `lastWrite` is checked only if its entry is left.
  for (const floor of requiredPositions(chain))
    if (floor === chain.floor || floor.sequence >= start)
      checkFloor(floor, position, start, hashes.get(floor.sequence));
  return { position, first: start === 0 ? 1 : start, latest };
}

/** Returns the positions that bind a log, rising. A log without a floor has none, since no signature depends on it. */
export function requiredPositions({
  floor,
  lastWrite,
}: Pick<LogOptions, 'floor' | 'lastWrite'>): readonly LogPosition[] {
  if (floor === null) return [];
  const all = lastWrite && lastWrite.sequence > floor.sequence ? [floor, lastWrite] : [floor];
  return all.filter(({ sequence }) => sequence > 0);
}

function checkFloor(floor: LogPosition, position: LogPosition, start: number, atFloor: Bytes | undefined): void {
  const lostWritesError = (found: string | number): StorageError =>
    new StorageError('storage-lost-writes', { expected: floor.sequence, found });
  if (position.sequence < floor.sequence) throw lostWritesError(position.sequence);
  if (floor.sequence < start) throw new StorageError('storage-floor-passed', { floor: floor.sequence, first: start });
  if (atFloor === undefined || !equalBytes(atFloor, floor.hash)) throw lostWritesError('another batch of that number');
}

/** The engine need not hold the blocks below `lowest`, nor the sealed ones. */
interface EngineExtent {
  readonly lowest: number;
  readonly sealed: readonly HeightRange[];
}

/** How much is read at once while checking: it bounds the memory of a start. */
const checkKeysMax = 256;
const checkBytesMax = 8 << 20;

/** [LOG-5] Checks that each key has the value that the retained journal last recorded. Throws `storage-damaged`. */
export async function checkValuesAgainstJournal(
  kv: KeyValueStore,
  journal: Journal,
  extent: EngineExtent,
): Promise<void> {
  let group: JournalItem[] = [];
  let bytes = 0;
  const checkGroup = async (): Promise<void> => {
    const values = await kv.getMany(group.map((item) => item.key));
    for (const [i, item] of group.entries()) await checkValue(kv, item, values[i]);
    group = [];
    bytes = 0;
  };

  for (const item of journal.latest.values()) {
    if (isPrunedOrSealed(item.key, extent)) continue;
    group.push(item);
    bytes += item.length;
    if (group.length >= checkKeysMax || bytes >= checkBytesMax) await checkGroup();
  }
  if (group.length > 0) await checkGroup();
}

/** True if the key is pruned or sealed. The journal does not list such deletions, since other records imply them. */
function isPrunedOrSealed(key: Bytes, { lowest, sealed }: EngineExtent): boolean {
  const parsed = parseKey(key);
  if (parsed === undefined || parsed.number < 0) return false;

  const isOfBlock = ['header', 'body', 'decided', 'bundles'].includes(parsed.kind);
  if (isOfBlock && gapAt(sealed, parsed.number) !== undefined) return true;
  return (isOfBlock || ['checkpoint', 'tree'].includes(parsed.kind)) && parsed.number < lowest;
}

async function checkValue(kv: KeyValueStore, item: JournalItem, value: Bytes | undefined): Promise<void> {
  const { key, length, crc } = item;
  if (crc === TOMBSTONE) {
    if (value !== undefined) throw damageError(key, 'undeleted');
    return;
  }

  if (value === undefined) throw damageError(key, 'missing');
  if (value.length !== length) throw damageError(key, 'length');

  if (key[0] === column.body) {
    if (checksum(key, value) !== crc) throw damageError(key, 'checksum');
    return;
  }

  const payload = verifyChecksum(key, value);
  if (storedCrcOf(value) !== crc) throw damageError(key, 'stale');
  if (key[0] === column.bundles) await checkBundleIndex(kv, [{ key, value: payload }]);
}

/**
 * Checks the index entries of blocks against their lists of bundles, since the journal records only the lists.
 * Blocks may be pruned or sealed during the read.
 */
export async function checkBundleIndex(
  kv: KeyValueStore,
  lists: readonly KvEntry[],
  view: EngineExtent = { lowest: 0, sealed: [] },
): Promise<void> {
  const entries: { readonly key: Bytes; readonly height: number }[] = [];
  for (const { key, value: list } of lists) {
    const height = parseKey(key)?.number ?? Number.NaN;
    for (let at = 0; at < list.length; at += 32) entries.push({ key: keys.bundle(list.subarray(at, at + 32)), height });
  }

  const values = await kv.getMany(entries.map(({ key }) => key));
  for (const [i, { key, height }] of entries.entries()) {
    const value = values[i];
    if (height < view.lowest || gapAt(view.sealed, height) !== undefined) continue;
    if (value === undefined) throw damageError(keys.bundles(height), 'index missing');
    if (decodeHeight(key, value) !== height) throw damageError(keys.bundles(height), 'index');
  }
}

/** True for the key of an undecided record: the hard state, or an acceptance. */
export const isPromiseKey = (key: Bytes): boolean => key[0] === column.hardState || key[0] === column.accepted;

/** [DMG-6] Applies the items to a map of the undecided records that exist, and returns that map. */
export function updatePromiseItems(promises: Map<string, JournalItem>, items: Iterable<JournalItem>) {
  for (const item of items) {
    if (!isPromiseKey(item.key)) continue;
    if (item.crc === TOMBSTONE) promises.delete(keyToString(item.key));
    else promises.set(keyToString(item.key), item);
  }
  return promises;
}

/** Keys are short (at most 41 bytes), so spreading them into arguments is safe. */
function keyToString(key: Bytes): string {
  return String.fromCharCode(...key);
}
