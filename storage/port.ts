// The log's interface for the daemon, the simulator and the tests. log-store.ts is the only implementation, and
// explains the design. The differences between disk and memory are behind kv.ts.
//
// A caller can rely on two things. When `write` resolves, its records survive a crash. A read never returns damaged
// data: it checks what it finds, and rejects with a StorageError.

import type { Bytes } from '../crypto/bytes.ts';
import type { Sha256 } from '../crypto/provider.ts';
import type { Hash, Height } from '../protocol/base/types.ts';
import type { EpochInclusion } from '../protocol/chain/block.ts';
import type { Gap } from '../protocol/chain/gaps.ts';
import type {
  BlockBytes,
  LogPosition,
  LogRecord,
  RecoveredLog,
  StoredBlock,
  StoredCheckpoint,
} from '../protocol/chain/log-records.ts';
import type { StorageError } from './errors.ts';
import type { Tile, TileRead } from './log-tree.ts';
import type { DecidedRange, DecidedRangeQuery, OnListsRead, SearchLimits } from './reader.ts';
import type { PinOwner } from './retention-pins.ts';
import type { SearchPart } from './segments/catalog.ts';
import type { HeightRange } from './segments/names.ts';

export interface FilledBlock extends StoredBlock {
  /** The digests of the block's bundles. */
  readonly bundles: readonly Hash[];
}

/**
 * `unprovable`: the log has refused the blocks from the first one that it could not prove, so ask another node.
 * `unlinked`: the log has refused all blocks, because they are not of its chain.
 */
export type FillResult = 'stored' | 'unprovable' | 'unlinked';

/** Decided blocks to keep below the head. */
export type RetainBlocks = number | 'all';

export interface LogOptions {
  readonly sha256: Sha256;
  /** 32 bytes; the directory belongs to this chain from its first write on. */
  readonly chainId: Hash;
  /** The floor that the vote guard last recorded. Null if this replica has never signed. */
  readonly floor: LogPosition | null;
  /** [DMG-7] A later position that the log is known to have reached. */
  readonly lastWrite?: LogPosition | null;
  /**
   * [DMG-3] Called for all damage that a read or a write meets. If this is set, a damaged block becomes a gap, and the
   * read goes on. `isGap` is false for other damage, which only a new log repairs, and then the call also rejects.
   */
  readonly onDamage?: (error: StorageError, isGap: boolean) => void;
  /** Decided blocks kept below the head. Blocks above the newest stable checkpoint are always kept. */
  readonly retainBlocks: RetainBlocks;
  /** The height from which blocks are kept, until the first call of `LogStore.retainFrom`. */
  readonly retainFrom?: number;
  /** The size of a segment. Default and maximum: 32 MiB, or a 32nd of a smaller volume. */
  readonly segmentBytes?: number;
  /** If true, the log changes no segment file. For commands that open a stopped node's log, or a backup's. */
  readonly keepsSegments?: boolean;
  /** Decided blocks kept in memory, in bytes. Default: `MEMORY_BUDGET.recentBlocks`. */
  readonly recentBytesMax?: number;
  /** The clock of the retention pins, in ms. Default: the process's. */
  readonly now?: () => number;
}

export interface LogStore {
  /** The last durable write batch. */
  readonly position: LogPosition;
  /** The highest decided height that is durable; 0 before the first. */
  readonly head: Height;
  /** The lowest stored decided block; head + 1 if there is none. */
  readonly lowest: Height;
  /** [LOG-10] The blocks that the retention asks for and the log lacks. The first gap may lie below `lowest`. */
  readonly gaps: readonly Gap[];
  /** The number of old decided blocks that wait to move from the engine into segment files. Normally 0. */
  readonly sealingBacklog: number;
  /**
   * One synced write batch; resolves to its position when it is durable. One at a time. The first failure is final:
   * every later call of any method rejects with the same error, since nobody knows what is durable, and the process
   * must end. Rejects with StorageError, or with InvariantViolation if the records contradict the log, or decide a
   * block without its proof (LOG-22).
   */
  write(records: readonly LogRecord[]): Promise<LogPosition>;
  /**
   * Reports the floor that is durable in the guard's file. The journal below it may be deleted. A value that is too low
   * only keeps more journal. If it is too high, the next start cannot find the guard's floor and fails.
   */
  moveFloor(floor: LogPosition): void;
  /** Keeps at least this many decided blocks, regardless of `retainBlocks`. The current epoch sets this minimum. */
  retainAtLeast(blocks: number): void;
  /**
   * [LOG-23] Returns the lowest height from which the blocks take at most this many bytes, or 0 if all blocks fit.
   * Reads the headers of the unsealed blocks that no earlier call has measured.
   */
  findLowestWithin(bytesMax: number): Promise<number>;
  /**
   * Lets the retention delete the blocks below this height, whatever `retainBlocks` says. `retainAtLeast` and
   * `retainFrom` come first. So do the pins, unless `overridesPins` is set.
   */
  pruneBelow(height: number, options?: { readonly overridesPins: boolean }): void;
  /** Keeps the blocks from this height on, regardless of all limits. */
  retainFrom(height: number): void;
  /**
   * [LOG-8] A node that catches up gets no stable checkpoints, and gets blocks faster than a network makes them. So its
   * log prunes up to the newest checkpoint of any kind, and `write` waits for pruning and sealing.
   */
  setCatchingUp(isCatchingUp: boolean): void;
  /** Without `retainFrom`, the log would keep the blocks from this height on. */
  readonly wantedFrom: number;
  /** [LOG-20] Keeps the state of this stable checkpoint, and the blocks above it, while `owner` fetches them. */
  pin(owner: PinOwner, height: Height): void;
  /**
   * [LOG-18] Stores consecutive blocks of a gap, between two calls of `write`. Continue beyond the gap up to
   * a certified block, because the log's own next certificate may be too far away (LOG-22).
   */
  fill(blocks: readonly FilledBlock[]): Promise<FillResult>;
  /**
   * [LOG-8] Deletes all that the retention allows, in write batches of its own. Without this call, only `write`
   * deletes.
   */
  prune(): Promise<void>;
  /** [SEG-2] Seals all blocks that are due, without a rest. Without this call, the log does so in the background. */
  seal(): Promise<void>;
  /** The reason why the last attempt to write a segment has failed, or null. The log works on, and tries again. */
  readonly sealingProblem: StorageError | null;
  /** The files that are known to be damaged, and wait to be written again. */
  readonly damagedSegments: readonly HeightRange[];
  /**
   * [SEG-5] Takes the blocks of its gaps, from `lowest` on, from the files that an earlier engine has sealed.
   * The `excluded` heights stay gaps.
   */
  adoptSegments(lowest: number, excluded?: readonly Gap[]): Promise<void>;
  /** The heights whose blocks are in segment files. */
  readonly sealed: readonly HeightRange[];
  /** Returns a block of a segment file, although the log may not have decided it yet. Undefined if it is damaged. */
  readFromSegment(height: Height): Promise<StoredBlock | undefined>;
  /** [DMG-11] Returns the last height of the highest readable segment that ends above the head, or 0. */
  findSegmentsAboveHead(): Promise<number>;
  /** Gives the space of deleted blocks back to the file system now, however little it is. May take seconds. */
  reclaim(): Promise<void>;
  /**
   * Returns what a start would find now, for a replica in quarantine that begins the next epoch (EPO-12).
   * Do not call during a write.
   */
  recover(): Promise<RecoveredLog>;
  readDecided(height: Height): Promise<StoredBlock | undefined>;
  readDecidedRange(query: DecidedRangeQuery): Promise<DecidedRange>;
  /** Returns the joined digests under which the log has indexed each of these consecutive blocks. */
  readBundleDigests(blocks: readonly StoredBlock[]): Promise<Bytes[]>;
  /** Returns a block, decided or not. Undefined if it is not stored. */
  readBlock(height: Height, hash: Hash): Promise<BlockBytes | undefined>;
  /**
   * Returns the proof that a decided block is below the decided block at `end`.
   * Undefined if either is not stored.
   */
  readInclusionProof(height: Height, end: Height): Promise<EpochInclusion | undefined>;
  /** [WIRE-50] Returns a tile of the log tree, or the reason why the log cannot compute it. */
  readTile(tile: Tile): Promise<TileRead>;
  /**
   * [SEG-4] Returns the height of the block with this bundle. Undefined if no stored block of `heights` holds it.
   * Unless the index has the bundle, the cost grows with `heights`, which are all by default.
   */
  findBundle(digest: Hash, heights?: HeightRange, onListsRead?: OnListsRead): Promise<Height | undefined>;
  /** Returns the part at which a search of `heights` begins, as far as it is within these limits. */
  limitSearch(heights: HeightRange, limits: SearchLimits): SearchPart;
  /** The checkpoint at this height, stable or not; without a height the newest stable one. */
  readCheckpoint(height?: Height): Promise<CheckpointRead | undefined>;
  /**
   * Returns the chunk's newest version at or below the checkpoint.
   * Only recent checkpoints, the last two stable ones and pinned ones are complete.
   */
  readStateChunk(checkpointHeight: Height, chunk: number): Promise<Bytes | undefined>;
  /** [DMG-3] The gaps that stand for damaged blocks. */
  readonly damaged: readonly Gap[];
  /** [SEG-3] True while a segment file has failed a check, and is not yet written again. */
  readonly hasDamagedSegments: boolean;
  /** [DMG-8] Checks all files, records and proofs, and yields after each short step. Treats damage as a read does. */
  scrub(): AsyncGenerator<void>;
  /** Like `scrub`, but leaves out the segments that are not known to be damaged. */
  scrubEngine(): AsyncGenerator<void>;
  /**
   * Like `scrub`, for the first segment that ends at or above a height. Returns the next height, or null at the end.
   */
  scrubSegment(height: number): AsyncGenerator<void, number | null>;
  /** Bytes on disk. */
  sizeBytes(): Promise<number>;
  /** Waits for the write and the housekeeping under way. */
  close(): Promise<void>;
}

export interface CheckpointRead extends StoredCheckpoint {
  /** The header of the block at the checkpoint's height. Null if that block is not decided here yet. */
  readonly header: Bytes | null;
}
