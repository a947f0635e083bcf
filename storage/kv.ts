// The interface below the log: an ordered key-value store whose only write is a synced, atomic write batch. The log
// needs nothing else from a database, and does not know which one it has.
//
// On disk, open.ts chooses rocks.ts or leveldb.ts, and wraps the engine with bulk.ts. The simulator has its own. A
// store need not detect damage, because the log checks every value itself (layout.ts, journal.ts).

import type { Bytes } from '../crypto/bytes.ts';
import type { SegmentFolder } from './segments/folder.ts';

export type KvOp =
  { readonly type: 'put'; readonly key: Bytes; readonly value: Bytes } | { readonly type: 'del'; readonly key: Bytes };

export interface KvEntry {
  readonly key: Bytes;
  /** Empty if only keys were requested. */
  readonly value: Bytes;
}

export interface KvRange {
  /** The lowest key, included. */
  readonly gte: Bytes;
  /** The first key above the range. */
  readonly lt: Bytes;
  readonly reverse?: boolean;
  /** The maximum number of entries. Default: all. */
  readonly limit?: number;
  /** False: keys only. */
  readonly values?: boolean;
}

/**
 * Keys have 1 to 64 bytes, ordered as unsigned bytes.
 * The caller must not change bytes that it has passed in or received.
 */
export interface KeyValueStore {
  /** For logs and metrics only. */
  readonly name: string;
  /** The folder for old blocks. Without one, all blocks stay in this store. */
  readonly segments?: SegmentFolder;
  get(key: Bytes): Promise<Bytes | undefined>;
  /** Returns the values from one snapshot, in the order of `keys`. */
  getMany(keys: readonly Bytes[]): Promise<readonly (Bytes | undefined)[]>;
  /**
   * One atomic write batch, applied in order; resolves when it is durable. One at a time: a second call before the
   * first has settled is a bug and throws. Rejects with `storage-write-failed`; what is durable then is unknown.
   */
  write(ops: readonly KvOp[]): Promise<void>;
  /** Reads from a snapshot taken at the first step. */
  range(range: KvRange): AsyncIterable<KvEntry>;
  /**
   * Gives the disk space of deleted keys in [gte, lt) back to the operating system.
   * In the background, may take seconds.
   */
  reclaim(gte: Bytes, lt: Bytes): Promise<void>;
  /**
   * [DMG-8] Checks the store's files on the disk, past its caches, and yields after each short step.
   * Returns a description of the damage, or null. Absent if the store has no files.
   */
  checkFiles?(): AsyncGenerator<void, string | null>;
  /** Makes earlier releases refuse the store before they open it. Absent if the store has no files. */
  raiseFormat?(): Promise<void>;
  /** Bytes on disk, without the segments. */
  sizeBytes(): Promise<number>;
  /** Waits for pending calls. */
  close(): Promise<void>;
}
