// Collects one atomic write of the log: the operations for the key-value store, and the items for its journal entry.
//
// Each method adds to both lists at once, so the journal describes what the write batch really wrote, and the next
// start can check it (journal.ts). Two things stay out of the journal to keep it small, because other records imply
// them: the index entries of a block's bundles, and the deletions of `delUnjournaled`.

import { type Bytes, concat } from '../crypto/bytes.ts';
import { type JournalItem, TOMBSTONE } from './journal.ts';
import type { KvOp } from './kv.ts';
import {
  addChecksum,
  checksum,
  column,
  encodeBounds,
  encodeHeaderRecord,
  encodeHeight,
  encodeSealed,
  type HeaderRecord,
  keys,
  type LogBounds,
  type SealedRecord,
} from './layout.ts';

/** An index entry is a key (column and digest), then a height, then the checksum of both. */
const INDEX_HEIGHT_AT = 1 + 32;
const INDEX_CRC_AT = INDEX_HEIGHT_AT + 8;
const INDEX_ENTRY_BYTES = INDEX_CRC_AT + 4;

export class Batch {
  readonly ops: KvOp[] = [];
  readonly journalItems: JournalItem[] = [];

  /** The size of the values that the journal lists. */
  get journaledBytes(): number {
    return this.journalItems.reduce((sum, { length }) => sum + length, 0);
  }

  /** Adds a value, followed by its checksum. */
  put(key: Bytes, ...parts: readonly Bytes[]): void {
    const { value, crc } = addChecksum(key, ...parts);
    this.ops.push({ type: 'put', key, value });
    this.journalItems.push({ key, length: value.length, crc });
  }

  /** Adds a body without copying it. Returns its checksum, which the header records of its blocks store. */
  putBody(height: number, bodyHash: Bytes, body: Bytes): number {
    const key = keys.body(height, bodyHash);
    const crc = checksum(key, body);
    this.ops.push({ type: 'put', key, value: body });
    this.journalItems.push({ key, length: body.length, crc });
    return crc;
  }

  putHeader(height: number, hash: Bytes, record: HeaderRecord): void {
    this.put(keys.header(height, hash), encodeHeaderRecord(record));
  }

  /**
   * Adds the list of a block's bundles, and an index entry for each. All entries share one buffer, so
   * each costs one checksum and no allocation. The journal records only the list.
   */
  putBundles(height: number, digests: readonly Bytes[]): void {
    if (digests.length === 0) return;
    this.put(keys.bundles(height), concat(...digests));

    const heightBytes = encodeHeight(height);
    const slab = new Uint8Array(digests.length * INDEX_ENTRY_BYTES);
    const view = new DataView(slab.buffer);

    for (const [i, digest] of digests.entries()) {
      const at = i * INDEX_ENTRY_BYTES;
      slab[at] = column.bundle;
      slab.set(digest, at + 1);
      slab.set(heightBytes, at + INDEX_HEIGHT_AT);
      view.setUint32(at + INDEX_CRC_AT, checksum(slab.subarray(at, at + INDEX_CRC_AT)));
      this.ops.push({
        type: 'put',
        key: slab.subarray(at, at + INDEX_HEIGHT_AT),
        value: slab.subarray(at + INDEX_HEIGHT_AT, at + INDEX_ENTRY_BYTES),
      });
    }
  }

  putBounds(bounds: LogBounds): void {
    this.put(keys.bounds, encodeBounds(bounds));
  }

  putSealed(sealed: SealedRecord): void {
    this.put(keys.sealed, encodeSealed(sealed));
  }

  del(key: Bytes): void {
    this.ops.push({ type: 'del', key });
    this.journalItems.push({ key, length: 0, crc: TOMBSTONE });
  }

  /** Deletes a key without a journal item. The bounds, the sealed heights or the journal's start imply it. */
  delUnjournaled(key: Bytes): void {
    this.ops.push({ type: 'del', key });
  }
}
