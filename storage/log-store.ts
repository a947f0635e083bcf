// The replicated log on disk. Read this file first: it says what is stored, and what survives a crash. One store serves
// every protocol. It keeps the records of protocol/chain/log-records.ts, and knows no rule of consensus.
//
// The problem. A replica votes because its log holds a block. If the disk loses that block and nobody notices, the
// replica may break its promise. The database engine (RocksDB or LevelDB) may not notice: it opens a write-ahead log
// with a hole, or last week's copy, without an error (docs/explain/adr/0002-storage.md). So the log checks itself.
//
// ON DISK, in one directory:
//   FORMAT, BACKEND     one line each: the number of the format, and the name of the engine (open.ts)
//   the engine's files  ordered keys and values: recent blocks, checkpoints, state chunks, the journal (layout.ts)
//   bodies-NNNNNNNNNN   block bodies that arrived in bulk; the engine stores their locations (bulk.ts)
//   segments/           old decided blocks, in immutable files (segments/sealer.ts)
//
// Every write is one atomic, synced write batch with a sequence number. A write batch begins with a journal entry,
// which lists the write batch's keys with their checksums, and holds the hash of the previous entry (journal.ts). So a
// `LogPosition`, a sequence number with its hash, identifies the whole history of writes.
//
// The floor is such a position, stored outside the log, in the vote guard's file (keys/guard/guard.ts). It says: "this
// replica's signatures depend on the log up to here".
//
// A WRITE has four steps:
//   1. apply.ts turns the records into keys and values, and advances the writer's state in memory (state.ts).
//   2. A bounded number of deletions of old data joins the write batch (pruner.ts).
//   3. The journal entry goes in front, and the engine writes and syncs the write batch.
//   4. Only now do readers see the new head, and `write` resolves. The caller may then sign.
//
// INVARIANTS
//   - Write batches never overlap. The first failure is final, because nobody knows what is durable after it (LOG-12).
//   - Readers see only durable blocks. They stop seeing old blocks before the deletion of those blocks begins.
//   - A decided block never changes, and names the decided block below it as its parent (LOG-7).
//   - Every decided block can be proved (LOG-22). If damage takes a block's proof, that block is damaged too.
//   - Every value that is read is checked against a CRC-32 over its key and bytes (LOG-2).
//   - The journal is never trimmed past the floor, so a start can always compare the two (LOG-3, LOG-4).
//
// AFTER A CRASH, recover.ts checks the journal, compares it with the floor, and checks every value that it lists:
//   the process died before the sync         The write batch is whole or absent. No vote was signed for it.
//   it died after writing a body file        Bytes that no key refers to stay behind, and are never read.
//   the disk lost a tail above the floor     The log opens, shorter. The guard's file prevents a contradicting vote.
//   it lost the floor's write batch or more  `storage-lost-writes`. So does an old backup, even if written to since.
//   it lost a write batch in the middle      `storage-damaged`: the journal has a hole.
//   it changed a value                       `storage-damaged`: at the start if the journal lists it, or on a read.
// The log never repairs itself by guessing. A damaged block becomes a gap, which peers fill (DMG-3). After any other
// damage the node builds a new log from the sound records (damage/rebuild.ts).
//
// EXAMPLE. Write batch 41 stores block 7. Write batch 42 stores block 8, while the guard records the vote for block 8
// with floor 41: the two writes run in parallel. The power fails, and the guard's write survives. If write batch 42 is
// lost, the log ends at the floor and opens, and the vote was never sent. If the disk has also lost write batch 41, on
// which the sent vote for block 7 depends, the log ends below the floor and does not open.
//
// THE OTHER FILES, from the top down:
//   port.ts                        the interface that this file implements
//   batch.ts                       collects one write batch and its journal items
//   reader.ts, log-tree.ts         verified reads of blocks, and proofs that a block is in the log
//   bundle-lists.ts                shows that the blocks in the engine lack a bundle
//   pruner.ts, retention.ts        choose the old data to delete, and free its disk space
//   size-limit.ts                  finds the blocks that do not fit into `retainMiB`
//   recent.ts, retention-pins.ts   blocks in memory, and retention pins for checkpoints that peers are fetching
//   segments/                      moves old blocks out of the engine, and reads them
//   damage/                        the scrubber's checks, and the rescue of records from damaged files
//   kv.ts                          the interface below the log
//   bulk.ts, body-file.ts          the layer that moves large bodies into files
//   engine-store.ts                one wrapper for both engines, rocks.ts and leveldb.ts
//   open.ts, convert.ts, files.ts  the choice of the engine, a copy in another, and atomic writes of files and folders

import type { Bytes } from '../crypto/bytes.ts';
import { BoundedCache } from '../crypto/cache.ts';
import type { Roots } from '../crypto/sparse-tree.ts';
import { assert } from '../protocol/base/assert.ts';
import { asHeight, type Hash, type Height } from '../protocol/base/types.ts';
import type { EpochInclusion } from '../protocol/chain/block.ts';
import { type Gap, gapAt, gapsWithout, isBlockMissing, nextStoredHeight, withGap } from '../protocol/chain/gaps.ts';
import type { BlockBytes, LogPosition, LogRecord, RecoveredLog, StoredBlock } from '../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX } from '../protocol/chain/provable.ts';
import { type AppliedBatch, addFilledBlocks, applyRecords, selectProvableBlocks } from './apply.ts';
import { Batch } from './batch.ts';
import { BundleLists } from './bundle-lists.ts';
import { checkBlocks } from './damage/check-records.ts';
import { blockColumns, DamageTracker } from './damage/damage-tracker.ts';
import { isDamage, StorageError } from './errors.ts';
import { toReadError } from './files.ts';
import { encodeJournalEntry, journalEntryHash, updatePromiseItems } from './journal.ts';
import type { KeyValueStore, KvOp } from './kv.ts';
import { addChecksum, damageError, decodeCheckpoint, keys, verifyChecksum } from './layout.ts';
import { computeFrontiersAfterFill, readInclusionProof, readTile, type Tile, type TileRead } from './log-tree.ts';
import { MEMORY_BUDGET } from './memory-budget.ts';
import type { CheckpointRead, FilledBlock, FillResult, LogOptions, LogStore } from './port.ts';
import { Pruner } from './pruner.ts';
import {
  type DecidedRange,
  type DecidedRangeQuery,
  findBundle,
  limitSearch,
  type OnListsRead,
  type ReaderContext,
  readBlock,
  readBundleDigests,
  readDecided,
  readDecidedRange,
  type SearchLimits,
} from './reader.ts';
import { RecentBlocks } from './recent.ts';
import { loadLogState, recoverLog } from './recover.ts';
import { chunkDeletesMax, journalDeletesMax, lowestSequenceToKeep } from './retention.ts';
import { type PinOwner, RetentionPins } from './retention-pins.ts';
import { type SearchPart, SegmentCatalog } from './segments/catalog.ts';
import { SEGMENT_BYTES } from './segments/format.ts';
import { type HeightRange, intersect, overlaps } from './segments/names.ts';
import { Sealer } from './segments/sealer.ts';
import { LogSizeLimit } from './size-limit.ts';
import { keepsStateAt, type LogState, newestCheckpoint } from './state.ts';

export type { CheckpointRead, LogOptions, LogStore, RetainBlocks } from './port.ts';
export type { DecidedRange, DecidedRangeQuery, StoredHeader } from './reader.ts';

/** Subtrees of the log tree whose root is kept in memory, in some 200 bytes each. */
const rootsMax = 4096;
/** Enough to delete as many blocks as one write of a catch-up adds. */
const PURGES_PER_WRITE_MAX = 16;
/** A volume holds at least this many segments, so that sealing and pruning need only a small part of it. */
const SEGMENTS_PER_VOLUME_MIN = 32;

/**
 * Opens the log and checks it (LOG-2 to LOG-5). Throws StorageError: `storage-damaged`, `storage-lost-writes`,
 * `storage-wrong-chain`, `storage-format-newer`, `storage-format-older`, `storage-read-failed`, `storage-write-failed`.
 */
export async function openLogStore(
  kv: KeyValueStore,
  options: LogOptions,
): Promise<{ readonly log: LogStore; readonly recovered: RecoveredLog }> {
  const recent = new RecentBlocks(options.recentBytesMax ?? MEMORY_BUDGET.recentBlocks);
  const names = await kv.segments?.list().catch((error) => Promise.reject(toReadError(error)));
  const catalog = kv.segments && new SegmentCatalog(kv.segments, names ?? [], options);
  const volumeBytes = (await kv.segments?.measureVolume())?.total ?? Number.POSITIVE_INFINITY;
  const segmentBytes = Math.min(
    SEGMENT_BYTES,
    options.segmentBytes ?? SEGMENT_BYTES,
    volumeBytes / SEGMENTS_PER_VOLUME_MIN,
  );

  try {
    const { state, recovered } = await recoverLog(kv, options, { recent, catalog });
    return { log: new Log(kv, { ...options, segmentBytes }, state, { recent, catalog }), recovered };
  } catch (error) {
    await catalog?.close();
    throw error;
  }
}

class Log implements LogStore {
  readonly #kv: KeyValueStore;
  readonly #options: LogOptions & { readonly segmentBytes: number };
  readonly #state: LogState;
  readonly #recentBlocks: RecentBlocks;
  readonly #pins: RetentionPins;
  readonly #catalog: SegmentCatalog | undefined;
  readonly #sealer: Sealer | undefined;
  readonly #damageTracker: DamageTracker;
  readonly #sizeLimit: LogSizeLimit;
  readonly #pruner: Pruner;
  /** The reads that run now. */
  readonly #reads = new Set<Promise<unknown>>();
  /**
   * The state that readers see. It follows the writer's state when a write batch is durable;
   * `lowest` and the floors move earlier.
   */
  readonly #readView: {
    lowest: number;
    gaps: readonly Gap[];
    head: number;
    stable: number;
    sealed: readonly HeightRange[];
    chunkFloor: number;
  };
  /** Cached subtree roots of the log tree. */
  readonly #subtreeRoots: Roots = new BoundedCache(rootsMax);
  readonly #bundleLists = new BundleLists();
  #position: LogPosition;
  #floor: number;
  #isWriting = false;
  /**
   * Resolves when the last write batch has ended. The write batches of `write`, `fill` and `prune` run one after
   * another.
   */
  #lastBatch: Promise<unknown> = Promise.resolve();
  /** The number of write batches that run or wait. */
  #queued = 0;
  #failure: unknown;
  #failed = false;
  #closing: Promise<void> | undefined;

  constructor(
    kv: KeyValueStore,
    options: LogOptions & { readonly segmentBytes: number },
    state: LogState,
    { recent, catalog }: Pick<ReaderContext, 'recent' | 'catalog'>,
  ) {
    this.#kv = kv;
    this.#options = options;
    this.#state = state;
    this.#recentBlocks = recent;
    this.#catalog = catalog;
    this.#pins = new RetentionPins(options.now ?? (() => performance.now()));
    this.#position = state.position;
    // Sequence 0 means that no signature depends on this log, so no floor limits the trimming of the journal.
    this.#floor = options.floor?.sequence || Number.POSITIVE_INFINITY;

    const { head, stable, bounds } = state;
    this.#readView = {
      lowest: bounds.lowest,
      gaps: bounds.gaps,
      head,
      stable,
      sealed: state.sealed.heights,
      chunkFloor: bounds.chunkFloor,
    };

    this.#damageTracker = new DamageTracker({
      kv,
      catalog,
      view: this.#readView,
      onDamage: options.onDamage,
      read: (read) => this.#runRead(read),
      wakeSealer: () => this.#sealer?.wake(),
    });
    this.#pruner = new Pruner(state, options, {
      kv,
      view: this.#readView,
      pins: this.#pins,
      damageTracker: this.#damageTracker,
      assertUsable: () => this.#assertUsable(),
      isClosing: () => this.#closing !== undefined,
      lastBatch: () => this.#lastBatch,
      writeEmptyBatch: () => this.#enqueueBatch(() => this.#writeRecords([])),
    });
    this.#sizeLimit = new LogSizeLimit({ view: this.#readView, catalog }, (read) => this.#runRead(read));
    this.#sealer = catalog === undefined || options.keepsSegments ? undefined : this.#createSealer(catalog);
    this.#pruner.maybeStartHousekeeping();
  }

  #createSealer(catalog: SegmentCatalog): Sealer {
    return new Sealer({
      kv: this.#kv,
      catalog,
      state: this.#state,
      view: this.#readView,
      segmentBytes: this.#options.segmentBytes,
      read: (read) => this.#runRead(read),
      commit: (build) =>
        this.#enqueueBatch(() => {
          const batch = new Batch();
          build(batch);
          return this.#commitBatch(batch, { batch, decided: [], certified: new Map() });
        }),
      awaitReads: () => Promise.allSettled(this.#reads),
      retainedFrom: () => this.#pruner.retainedFrom,
      prunableBelow: () => this.#pruner.prunableBelow,
      pinnedCheckpoints: () => this.#pins.expireAndListHeights(this.#state.head),
    });
  }

  get position(): LogPosition {
    return this.#position;
  }

  get head(): Height {
    return asHeight(this.#readView.head);
  }

  get lowest(): Height {
    return nextStoredHeight(this.#readView, 1);
  }

  get gaps(): readonly Gap[] {
    return this.#readView.gaps;
  }

  get sealingBacklog(): number {
    return this.#sealer?.backlog ?? 0;
  }

  get damaged(): readonly Gap[] {
    return this.#damageTracker.blocks;
  }

  get hasDamagedSegments(): boolean {
    return (this.#catalog?.damaged.size ?? 0) > 0;
  }

  get damagedSegments(): readonly HeightRange[] {
    return [...(this.#catalog?.damaged ?? [])];
  }

  get sealed(): readonly HeightRange[] {
    return this.#readView.sealed;
  }

  get sealingProblem(): StorageError | null {
    return this.#sealer?.problem ?? null;
  }

  async write(records: readonly LogRecord[]): Promise<LogPosition> {
    this.#assertUsable();
    assert(!this.#isWriting, 'one write in flight at a time');
    if (records.length === 0) return this.#position;

    this.#isWriting = true;
    try {
      // During catch-up a write waits for pruning and sealing. A write with a promise never waits, because a vote
      // depends on that write.
      const hasPromise = records.some(({ type }) => type === 'accepted' || type === 'hard-state');
      if (this.#pruner.isCatchingUp && !hasPromise) await this.#awaitHousekeeping();
      return await this.#enqueueBatch(() => this.#writeRecords(records));
    } finally {
      this.#isWriting = false;
    }
  }

  /** Lets pruning and sealing make room for the next blocks. Ignores their errors: a lasting cause fails the write. */
  async #awaitHousekeeping(): Promise<void> {
    for (let batches = 0; batches < PURGES_PER_WRITE_MAX; batches++) {
      const hasPurged = await this.#pruner.purgeNextBatch().catch(() => false);
      if (!hasPurged) break;
    }

    await this.#sealer?.catchUp();
    this.#assertUsable();
  }

  async fill(offered: readonly FilledBlock[]): Promise<FillResult> {
    const result = await (this.#sealer?.runExclusively(() => this.#fillGap(offered)) ?? this.#fillGap(offered));
    this.#sealer?.countWritten(
      offered.length,
      offered.reduce((sum, { bytes }) => sum + bytes.body.length, 0),
    );
    this.#sealer?.wake();
    return result;
  }

  async #fillGap(offered: readonly FilledBlock[]): Promise<FillResult> {
    const blocks = await this.#runRead((reader) => selectProvableBlocks(reader, offered));
    if (blocks === null) return 'unlinked';
    if (blocks.length === 0) return 'unprovable';

    const heights = { from: blocks[0]!.height, to: blocks.at(-1)!.height }; // not empty
    const repairs = intersect(this.#damageTracker.blocks, heights);

    // The engine has the frontiers of its damaged blocks already.
    const sealedBefore = this.#readView.sealed;
    const isNew =
      overlaps(sealedBefore, heights) || blocks.some(({ height }) => isBlockMissing(this.#state.bounds, height));
    const frontiers = isNew ? await this.#runRead((reader) => computeFrontiersAfterFill(reader, blocks)) : [];

    this.#assertUsable();
    await this.#enqueueBatch(async () => {
      const batch = new Batch();
      this.#pruner.addPurge(batch);
      for (const { size, hashes } of frontiers) batch.put(keys.tree(size), ...hashes);
      await this.#commitBatch(batch, addFilledBlocks(batch, this.#state, blocks, this.#missingOrDamaged));
      this.#pruner.discardPlan();
      this.#pruner.maybeStartHousekeeping();
    });

    for (const range of repairs) await this.#finishRepair(range, sealedBefore);

    // The damaged blocks right below may have lacked only their proof. If not, the check finds them again.
    if (gapAt(this.#damageTracker.blocks, heights.from - 1) !== undefined) {
      let next = heights.from - CERTIFIED_RUN_MAX;
      await this.#clearDamage({ from: next, to: heights.from - 1 });
      while (next < heights.from) next = await this.#runRead((reader) => checkBlocks(reader, next));
      if (isNew && frontiers.length === 0) await this.#restoreFrontiers(blocks);
    }
    return blocks.length === offered.length ? 'stored' : 'unprovable';
  }

  /**
   * [SEG-3] Stores the frontiers of filled blocks, after the blocks below them have left a gap without a fill.
   * No later fill could compute those frontiers, and the inclusion proofs of older blocks need them too.
   */
  async #restoreFrontiers(blocks: readonly FilledBlock[]): Promise<void> {
    const frontiers = await this.#runRead((reader) => computeFrontiersAfterFill(reader, blocks));
    if (frontiers.length === 0) return;

    await this.#enqueueBatch(() => {
      const batch = new Batch();
      for (const { size, hashes } of frontiers) batch.put(keys.tree(size), ...hashes);
      return this.#commitBatch(batch, { batch, decided: [], certified: new Map() });
    });
  }

  /** [DMG-3] Has the engine drop the damaged bytes of these blocks, and shows the new ones if they can be read. */
  async #finishRepair({ from, to }: HeightRange, sealedBefore: readonly HeightRange[]): Promise<void> {
    for (const part of sealedBefore.reduce(gapsWithout, [{ from, to }]))
      for (const name of blockColumns) await this.#kv.reclaim(keys.at(name, part.from), keys.at(name, part.to + 1));

    // Retention may delete the blocks during the read.
    const current = this.#readView;
    const view = {
      ...current,
      gaps: this.#state.bounds.gaps,
      head: to,
      get lowest() {
        return current.lowest;
      },
    };

    try {
      for (let next = from; next <= to;) next = await checkBlocks({ ...this.#readerContext(), view }, next, false);
    } catch (error) {
      if (isDamage(error)) this.#options.onDamage?.(error, false);
      throw error;
    }

    await this.#clearDamage({ from, to });
  }

  #clearDamage(heights: Gap): Promise<void> {
    return this.#enqueueBatch(async () => {
      this.#damageTracker.blocks = gapsWithout(this.#damageTracker.blocks, heights);
      this.#readView.gaps = this.#missingOrDamaged;
    });
  }

  /** The missing and the damaged blocks, as the writer sees them. */
  get #missingOrDamaged(): readonly Gap[] {
    return this.#damageTracker.blocks.reduce(withGap, this.#state.bounds.gaps);
  }

  async *scrub(): AsyncGenerator<void> {
    yield* this.scrubEngine();
    for (let next: number | null = 1; next !== null;) next = yield* this.scrubSegment(next);
  }

  async *scrubEngine(): AsyncGenerator<void> {
    this.#assertUsable();
    yield* this.#damageTracker.scrubEngine();
  }

  async *scrubSegment(height: number): AsyncGenerator<void, number | null> {
    this.#assertUsable();
    return yield* this.#damageTracker.scrubSegment(height);
  }

  /** Runs a read, and reports its damage. If blocks have become a gap, runs the read again. */
  async #runRead<Result>(read: (reader: ReaderContext) => Promise<Result>): Promise<Result> {
    for (;;) {
      this.#assertUsable();
      const extentBefore = { ...this.#readView };
      const running = read(this.#readerContext());
      this.#reads.add(running);
      try {
        return await running;
      } catch (error) {
        const height = this.#damageTracker.turnIntoGap(error, extentBefore);

        // [LOG-22] If the block below has now lost its proof, this read adds it to the gap, and so on downwards.
        const below = asHeight(height - 1);
        await this.readDecidedRange({ from: below, to: below, bytesMax: 0, headersOnly: true, toCertificate: true });
      } finally {
        this.#reads.delete(running);
      }
    }
  }

  async prune(): Promise<void> {
    while (await this.#pruner.purgeNextBatch());

    const sealer = this.#sealer;
    await sealer?.runExclusively(() => sealer.removePrunedFiles());
    sealer?.wake();
  }

  async seal(): Promise<void> {
    this.#assertUsable();
    await this.#sealer?.runAll();
  }

  async adoptSegments(lowest: number, excluded: readonly Gap[] = []): Promise<void> {
    this.#assertUsable();
    // Adoption changes no file, so a log that keeps its segments may do it too.
    await (this.#sealer ?? (this.#catalog && this.#createSealer(this.#catalog)))?.adoptFiles(lowest, excluded);
  }

  async findSegmentsAboveHead(): Promise<number> {
    const files = this.#catalog?.files.slice(this.#catalog.firstIndexFrom(this.head + 1)) ?? [];
    for (const { to } of files.reverse()) if ((await this.readFromSegment(asHeight(to))) !== undefined) return to;
    return 0;
  }

  async readFromSegment(height: Height): Promise<StoredBlock | undefined> {
    this.#assertUsable();
    if (this.#catalog?.fileAt(height) === undefined) return undefined;
    const view = { lowest: height, head: height, gaps: [], sealed: [{ from: height, to: height }] };
    return readDecided({ ...this.#readerContext(), view }, height).catch((error) =>
      isDamage(error) ? undefined : Promise.reject(error),
    );
  }

  reclaim(): Promise<void> {
    return this.#pruner.reclaim();
  }

  /** Runs the write batch after the earlier ones, and at once if there are none. */
  #enqueueBatch<Result>(writeBatch: () => Promise<Result>): Promise<Result> {
    const runBatch = async (): Promise<Result> => {
      try {
        if (this.#failed) throw this.#failure;
        return await writeBatch();
      } catch (error) {
        // The first failure is final, because nobody knows what is durable after it. [LOG-12]
        this.#failed = true;
        this.#failure = error;
        if (isDamage(error)) this.#options.onDamage?.(error, false);
        throw error;
      } finally {
        this.#queued -= 1;
      }
    };

    const isIdle = this.#queued === 0;
    this.#queued += 1;
    const result = isIdle ? runBatch() : this.#lastBatch.then(runBatch);
    this.#lastBatch = result.catch(() => undefined);
    return result;
  }

  moveFloor(floor: LogPosition): void {
    assert(floor.sequence <= this.#position.sequence, 'the floor is durable, so it is not above the log');
    this.#floor = floor.sequence || Number.POSITIVE_INFINITY;
  }

  retainAtLeast(blocks: number): void {
    this.#pruner.retainAtLeast(blocks);
  }

  async findLowestWithin(bytesMax: number): Promise<number> {
    // This saves a log below its limit from reading any header.
    if ((await this.sizeBytes()) <= bytesMax) return 0;
    return this.#sizeLimit.findLowestWithin(bytesMax, { canSeal: this.sealingProblem === null });
  }

  pruneBelow(height: number, { overridesPins } = { overridesPins: false }): void {
    this.#pruner.pruneBelow(height, { overridesPins });
  }

  retainFrom(height: number): void {
    this.#pruner.retainFrom(height);
  }

  setCatchingUp(isCatchingUp: boolean): void {
    this.#pruner.setCatchingUp(isCatchingUp);
  }

  pin(owner: PinOwner, height: Height): void {
    this.#pins.set(owner, height, this.#state);
  }

  get wantedFrom(): number {
    return this.#pruner.wantedFrom;
  }

  async recover(): Promise<RecoveredLog> {
    this.#assertUsable();
    assert(!this.#isWriting, 'no write in flight');
    return await this.#enqueueBatch(async () => {
      // This process has written or checked every write batch, so it need not read the journal.
      const journal = { position: this.#position, first: this.#state.journalFirst, latest: new Map() };
      return (
        await loadLogState(this.#kv, this.#options, { ...this.#readerContext(), journal, format: this.#state.format })
      ).recovered;
    });
  }

  readDecided(height: Height): Promise<StoredBlock | undefined> {
    return this.#runRead((reader) => readDecided(reader, height));
  }

  readDecidedRange(query: DecidedRangeQuery): Promise<DecidedRange> {
    if (query.from <= this.#readView.head - this.#pruner.retainByConfig) this.#pins.renewBelow(query.from);
    return this.#runRead((reader) => readDecidedRange(reader, query));
  }

  readBundleDigests(blocks: readonly StoredBlock[]): Promise<Bytes[]> {
    return this.#runRead((reader) => readBundleDigests(reader, blocks));
  }

  readBlock(height: Height, hash: Hash): Promise<BlockBytes | undefined> {
    return this.#runRead((reader) => readBlock(reader, height, hash));
  }

  readInclusionProof(height: Height, end: Height): Promise<EpochInclusion | undefined> {
    return this.#runRead((reader) => readInclusionProof(reader, this.#subtreeRoots, height, end));
  }

  readTile(tile: Tile): Promise<TileRead> {
    return this.#runRead((reader) => readTile(reader, this.#subtreeRoots, tile));
  }

  findBundle(
    digest: Hash,
    heights: HeightRange = { from: 1, to: Number.POSITIVE_INFINITY },
    onListsRead?: OnListsRead,
  ): Promise<Height | undefined> {
    return this.#runRead((reader) => findBundle(reader, { digest, heights, lists: this.#bundleLists, onListsRead }));
  }

  limitSearch(heights: HeightRange, limits: SearchLimits): SearchPart {
    return limitSearch(this.#readerContext(), heights, limits);
  }

  readCheckpoint(height?: Height): Promise<CheckpointRead | undefined> {
    return this.#runRead(async (reader) => {
      const at = height ?? asHeight(this.#readView.stable);
      if (at === 0) return undefined;

      const value = await this.#kv.get(keys.checkpoint(at));
      if (value === undefined) {
        if (height === undefined) throw damageError(keys.checkpoint(at), 'missing');
        return undefined;
      }

      const stored = decodeCheckpoint(keys.checkpoint(at), value);
      return { ...stored, height: at, header: stored.header ?? (await readDecided(reader, at))?.bytes.header ?? null };
    });
  }

  readStateChunk(checkpointHeight: Height, chunk: number): Promise<Bytes | undefined> {
    return this.#runRead(async ({ kv }) => {
      const { chunkFloor } = this.#readView;
      const isKept = keepsStateAt(this.#state, checkpointHeight, this.#pins.expireAndListHeights(this.#state.head));
      if (!isKept || checkpointHeight < chunkFloor) return undefined;

      const range = { gte: keys.chunk(chunk, chunkFloor), lt: keys.chunk(chunk, checkpointHeight + 1) };
      for await (const { key, value } of kv.range({ ...range, reverse: true, limit: 1 }))
        return verifyChecksum(key, value);
      return undefined;
    });
  }

  async sizeBytes(): Promise<number> {
    this.#assertUsable();
    return (await this.#kv.sizeBytes()) + ((await this.#catalog?.sizeBytes()) ?? 0);
  }

  close(): Promise<void> {
    this.#closing ??= (async () => {
      await this.#sealer?.close();
      await Promise.allSettled([this.#lastBatch, this.#pruner.housekeeping, ...this.#reads]);
      await this.#catalog?.close();
      await this.#kv.close();
    })();
    return this.#closing;
  }

  async #writeRecords(records: readonly LogRecord[]): Promise<LogPosition> {
    const { sha256, chainId } = this.#options;
    const context = { kv: this.#kv, sha256, chainId, state: this.#state, pins: this.#pins };
    const checkpointBefore = newestCheckpoint(this.#state);

    const applied = await applyRecords(context, records);
    this.#pruner.addPurge(applied.batch);
    await this.#commitBatch(applied.batch, applied);

    this.#pruner.maybeStartHousekeeping();
    this.#sealer?.countWritten(applied.decided.length, applied.batch.journaledBytes);

    // A new checkpoint allows the blocks below it to be sealed.
    const hasNewCheckpoint = newestCheckpoint(this.#state) > checkpointBefore;
    if (hasNewCheckpoint || this.#sealer?.hasPrunedFiles) this.#sealer?.wake();
    return this.#position;
  }

  /** Writes the write batch with its journal entry, and shows it to readers once it is durable. */
  async #commitBatch(batch: Batch, applied: AppliedBatch): Promise<void> {
    this.#addChunkDeletes(batch);
    const { entry, position } = this.#buildJournalEntry(batch);
    this.#state.position = position;

    // Readers must stop reading below `lowest` before anything there is deleted.
    this.#readView.lowest = this.#state.bounds.lowest;
    this.#readView.chunkFloor = this.#state.bounds.chunkFloor;

    // The entry comes first: should an engine ever keep only the front of a write batch, the entry names what is
    // missing.
    await this.#kv.write([entry, ...batch.ops]);

    // The write batch is durable now, so readers may see its blocks.
    this.#cacheDecidedBlocks(applied);
    this.#readView.gaps = this.#missingOrDamaged;
    this.#readView.sealed = this.#state.sealed.heights;
    this.#readView.head = this.#state.head;
    this.#readView.stable = this.#state.stable;
    this.#position = position;
  }

  #addChunkDeletes(batch: Batch): void {
    for (const { chunk, height } of this.#state.chunkGarbage.splice(0, chunkDeletesMax)) {
      batch.del(keys.chunk(chunk, height));
    }
  }

  /**
   * [LOG-3] Returns the write batch's journal entry and its position. Also adds the deletion of old entries to the
   * write batch.
   */
  #buildJournalEntry(batch: Batch): { readonly entry: KvOp; readonly position: LogPosition } {
    const state = this.#state;
    const sequence = state.position.sequence + 1;

    const trimTo = Math.min(lowestSequenceToKeep(state, this.#floor), state.journalFirst + journalDeletesMax);
    for (; state.journalFirst < trimTo; state.journalFirst++) batch.delUnjournaled(keys.journal(state.journalFirst));

    // Every entry lists all current promises too, so that a rebuild needs only the last entry (DMG-6).
    const promises = updatePromiseItems(state.promises, batch.journalItems);
    const items = [...new Set([...batch.journalItems, ...promises.values()])];
    const payload = encodeJournalEntry({
      previous: state.position.hash,
      first: state.journalFirst,
      head: state.head,
      items,
    });

    const key = keys.journal(sequence);
    const hash = journalEntryHash(this.#options.sha256, this.#options.chainId, sequence, payload);
    return { entry: { type: 'put', key, value: addChecksum(key, payload).value }, position: { sequence, hash } };
  }

  #cacheDecidedBlocks(applied: AppliedBatch): void {
    for (const { height, hash, certificate, header, body } of applied.decided) {
      if (body !== null) this.#recentBlocks.set({ height, hash, certificate, bytes: { header, body } });
    }

    for (const [height, certificate] of applied.certified) {
      const cached = this.#recentBlocks.get(height);
      if (cached !== undefined) this.#recentBlocks.set({ ...cached, certificate });
    }
  }

  #readerContext(): ReaderContext {
    return {
      kv: this.#kv,
      sha256: this.#options.sha256,
      recent: this.#recentBlocks,
      catalog: this.#catalog,
      view: this.#readView,
    };
  }

  #assertUsable(): void {
    if (this.#failed) throw this.#failure;
    if (this.#closing !== undefined) throw new StorageError('storage-closed');
  }
}
