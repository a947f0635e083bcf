// The contract between a core and its log: the records that a core writes, and what it gets back after a restart. The
// records are the same in every protocol. storage/ keeps them, and treats certificates, hard state and chunks as opaque
// bytes.
//
// The records of one Ready are written atomically and in order. A block must be written as `block` before an `accepted`
// or `decided` record names its hash. So its bytes are stored once, however many views accept it.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Hash, Height, View } from '../base/types.ts';

/**
 * The bytes of a block as the log keeps them:
 * 288 bytes of header, and the body's MessagePack bytes (docs/reference/wire.md).
 */
export interface BlockBytes {
  readonly header: Bytes;
  readonly body: Bytes;
}

export type LogRecord =
  /** A block's bytes, by (height, hash): a second block of one height never overwrites the first. */
  | { readonly type: 'block'; readonly height: Height; readonly hash: Hash; readonly bytes: BlockBytes }
  /** This replica accepted the block in this view, ballot or term. Replaces the previous entry at this height. */
  | { readonly type: 'accepted'; readonly height: Height; readonly hash: Hash; readonly view: View }
  /** The protocol's own small state (view, certificates), encoded by the protocol. Replaces the last one. */
  | { readonly type: 'hard-state'; readonly bytes: Bytes }
  /**
   * Decided for ever. `certificate` is null if a later block of the same write proves this one (provable.ts).
   * `bundles` are digests, for the index from a bundle to its height.
   * Other blocks of this height and its `accepted` entry may be dropped.
   */
  | {
      readonly type: 'decided';
      readonly height: Height;
      readonly hash: Hash;
      readonly certificate: Bytes | null;
      readonly bundles: readonly Hash[];
    }
  /** Deletes the accepted, undecided entries and their blocks at or below this height. */
  | { readonly type: 'forget-accepted'; readonly height: Height }
  /**
   * A chunk of the replicated state as of a checkpoint height; only chunks that changed since the last one are written.
   */
  | { readonly type: 'state-chunk'; readonly height: Height; readonly chunk: number; readonly bytes: Bytes }
  /** A checkpoint whose chunks are all written, not yet stable (certificate null) or stable. */
  | {
      readonly type: 'checkpoint';
      readonly height: Height;
      readonly content: Bytes;
      readonly certificate: Bytes | null;
    }
  /** [LOG-10] Moves the head up to a fetched checkpoint, whose state replaces the old one. Deletes no decided block. */
  | {
      readonly type: 'reset-to-checkpoint';
      readonly height: Height;
      readonly header: Bytes;
      readonly content: Bytes;
      /** Null for a checkpoint that this node has computed, and takes from its damaged log. */
      readonly certificate: Bytes | null;
    }
  /**
   * The frontier of the log tree over the blocks up to this height, which are decided (crypto/sparse-tree.ts).
   */
  | { readonly type: 'log-tree'; readonly height: Height; readonly hashes: readonly Hash[] };

/**
 * The position of a durable write in the store's own hash chain;
 * the sign-state file keeps it as the floor the log must reach.
 */
export interface LogPosition {
  /** Number of the batch, from 1. 0: nothing was ever written. */
  readonly sequence: number;
  /** 32 bytes. */
  readonly hash: Bytes;
}

export interface StoredBlock {
  readonly height: Height;
  readonly hash: Hash;
  readonly bytes: BlockBytes;
  readonly certificate: Bytes | null;
}

export interface StoredCheckpoint {
  readonly height: Height;
  readonly content: Bytes;
  readonly certificate: Bytes | null;
}

/** The content of the log at start, after its own checks (LOG-2, LOG-3). */
export interface RecoveredLog {
  readonly position: LogPosition;
  readonly hardState: Bytes | null;
  /**
   * The newest checkpoint at or below the decided head whose chunks are complete, stable or not; null before the first.
   */
  readonly checkpoint:
    | (StoredCheckpoint & {
        /** Header bytes of the block at its height. */ readonly header: Bytes;
        readonly chunks: ReadonlyMap<number, Bytes>;
      })
    | null;
  /** The newest stable checkpoint; null before the first. */
  readonly stable: StoredCheckpoint | null;
  /** Decided blocks above `checkpoint` (or from height 1), rising, without gaps. */
  readonly decided: readonly StoredBlock[];
  /** Accepted, undecided entries above the decided head, rising. */
  readonly accepted: readonly {
    readonly height: Height;
    readonly hash: Hash;
    readonly view: View;
    readonly bytes: BlockBytes;
  }[];
  /** The height from which every decided block is stored; head + 1 if the head's block is not. */
  readonly lowest: Height;
}
