// Moves old decided blocks out of the engine, into segment files. Read this file first in this folder.
//
// The problem. An engine rewrites its data again and again, and can only be checked, copied or repaired as a whole. If
// it holds the history, every chore grows with the chain's age. But a decided block never changes. So old blocks are
// *sealed*: written once into immutable files, as in geth's freezer, reth's static files and Kafka's segments. The
// engine keeps the recent blocks, the promises and the state, and the synced write before a vote stays as it is.
//
// One record of the engine lists the *sealed* heights. Readers take those from the files, and all others from the
// engine. The sealer has one rule: **a block below the newest checkpoint belongs in a sound file.** That covers:
//   new blocks           They are sealed when they fill a segment.
//   a log of 0.4         It has no sealed heights, and so a backlog. The first segment raises the log's format.
//   a filled gap         Its blocks enter the engine like all others (LOG-22), and are then sealed.
//   a damaged block      It is a gap until a peer's copy has entered the engine. Then its file is written again.
//   a late certificate   Its block enters the engine again, with the same effect.
//
// SEALING has five steps (SEG-2). After a crash, the work resumes from the record and the names of the files.
//   1. Copy the blocks into a draft, sync it, and read it back.    A crash leaves a draft, which is deleted.
//   2. Rename the draft, and sync the folder.                      A crash leaves a file, which is written again.
//   3. Record the heights as sealed, and as *undeleted*.
//   4. Delete the engine's copies, in small write batches.         Each batch shrinks the undeleted heights.
//   5. Let the engine give the space back.
// The last two steps make the engine rewrite the blocks that it keeps. If those are many, and the volume has room,
// several segments share these steps.
//
// INVARIANTS
//   - At every moment, the place that the record names for a block has that block durably.
//   - Nothing is deleted while a read that began before step 3 still runs.
//   - One task runs at a time, and never beside a fill. No vote waits for more than one small write batch.
//   - A failed task harms nothing. The blocks stay in the engine, and the task is tried again later.
//
// Example: one bit of block 9,000 flips, in the file 8193-16384. A read reports the gap, and backfill fetches the
// block. The sealed heights are now 1-8999 and 9001-24576. The sealer writes that one file again, from 8,191 of its own
// blocks and one of the engine.
//
// THE OTHER FILES
//   names.ts, format.ts           the names and the bytes of the files
//   draft.ts                      step 1
//   segment-file.ts, catalog.ts   reads of one file, and of all files
//   offline-pruning.ts            frees a volume that is too full for the engine to open
//   folder.ts                     the calls to the file system
//
// ALTERNATIVES AND PRICE
//
// Other engines were measured, and also rewrite each block many times. A write-ahead log of our own would write less,
// but would replace the best tested code on which safety rests.
//
// Each segment has its own index of bundles, so a search by digest alone reads a page of every segment. A start
// lists the segments' names, and a backup makes a link for each: about 40,000 for each year of small blocks.

import { setTimeout as pause } from 'node:timers/promises';
import { asHeight } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { gapAt, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import { CERTIFIED_RUN_MAX } from '../../protocol/chain/provable.ts';
import type { Batch } from '../batch.ts';
import { StorageError } from '../errors.ts';
import { toWriteError } from '../files.ts';
import type { KeyValueStore } from '../kv.ts';
import { encodeMeta, FORMAT_VERSION, keys } from '../layout.ts';
import { computeFrontier, findSealedFrontiers } from '../log-tree.ts';
import { MEMORY_BUDGET } from '../memory-budget.ts';
import { type ReaderContext, type ReadLog, readDecidedRange } from '../reader.ts';
import { findBlockKeys, findOutdatedCheckpoints } from '../retention.ts';
import { type LogState, newestCheckpoint } from '../state.ts';
import type { SegmentCatalog } from './catalog.ts';
import { type DraftPlan, requireFreeSpace, writeDraft } from './draft.ts';
import { SEGMENT_BLOCKS, SEGMENT_BYTES } from './format.ts';
import { DRAFT_NAME, fileNameOf, type HeightRange, overlaps } from './names.ts';
import { runSteps } from './segment-file.ts';

/** One write batch deletes the engine's copies of at most this many blocks. */
const DELETED_BLOCKS_MAX = 256;
/** The blocks that wait are measured this many times while they fill a segment. */
const MEASUREMENTS_PER_SEGMENT = 4;
/** A bundle's signature, digest and index entry. */
const BUNDLE_BYTES = 104;
/** While the log is written to, the sealer rests this many times as long as a task took. */
const REST_FACTOR = 4;
const REST_STEP_MS = 50;
const RETRY_MS = 10_000;
/** A node that catches up waits for the sealer when it is this many segments ahead. */
const LAG_SEGMENTS_MAX = 3;
/** The compactions of a migration need room for up to half of the engine, but not more than this. */
const COMPACTION_BYTES_MAX = 256 << 20;

/** Steps 4 and 5 wait for at most this many segments, and only while the volume has room for twice as many. */
const UNDELETED_SEGMENTS_MAX = 16;

const countHeights = (ranges: readonly HeightRange[]): number =>
  ranges.reduce((sum, { from, to }) => sum + to - from + 1, 0);

/** The parts of the log that the sealer uses. */
export interface SealerHost {
  readonly kv: KeyValueStore;
  readonly catalog: SegmentCatalog;
  readonly state: LogState;
  readonly view: ReaderContext['view'];
  readonly segmentBytes: number;
  readonly read: ReadLog;
  /** Runs `build` between two other write batches, and resolves when its batch is durable. */
  commit(build: (batch: Batch) => void): Promise<void>;
  /** Resolves when the reads that run now have ended. */
  awaitReads(): Promise<unknown>;
  /** Returns the height from which the retention keeps blocks. */
  retainedFrom(): number;
  /** Returns the height below which even the smallest `retainMiB` may delete. Null while that is not known. */
  prunableBelow(): number | null;
  pinnedCheckpoints(): readonly number[];
}

type Task = () => Promise<void>;

export class Sealer {
  /** The error of the last task, until a task succeeds. */
  problem: StorageError | null = null;
  readonly #host: SealerHost;
  #lastTask: Promise<unknown> = Promise.resolve();
  #background: Promise<void> | undefined;
  #isWakeRequested = false;
  #isClosed = false;
  #retryAt = 0;
  #hasRewriteFailed = false;
  /** The log's growth since it was opened, in segments, and that growth at the last measurement. */
  #growth = 0;
  #measuredGrowth = Number.NEGATIVE_INFINITY;
  /** The part of the growth for which the sealer has done its work. */
  #sealedGrowth = 0;
  /** The segments that this process has written since it last ran step 4. */
  #undeletedSegments = 0;
  /** The mean size of a block in the last new segment. */
  #blockBytes = 0;

  constructor(host: SealerHost) {
    this.#host = host;
  }

  /** The number of old blocks that wait in the engine. 0 unless they would fill two segments. */
  get backlog(): number {
    const blocks = countHeights(this.#findUnsealed());
    const isLarge = blocks >= 2 * SEGMENT_BLOCKS || blocks * this.#blockBytes >= 2 * this.#host.segmentBytes;
    return isLarge ? blocks : 0;
  }

  /** True if `removePrunedFiles` has a file to delete, or a note to change. */
  get hasPrunedFiles(): boolean {
    const { catalog, view, prunableBelow } = this.#host;
    const below = prunableBelow();
    return catalog.firstIndexFrom(view.lowest) > 0 || (below !== null && !catalog.isMarkedPrunable(below));
  }

  /** Counts blocks that the engine has taken. */
  countWritten(blocks: number, bytes: number): void {
    this.#growth += Math.max(blocks / SEGMENT_BLOCKS, bytes / this.#host.segmentBytes);
  }

  /** Runs the tasks that are due, in the background. */
  wake(): void {
    this.#isWakeRequested = true;
    if (this.#background !== undefined || this.#isClosed || performance.now() < this.#retryAt) return;
    this.#background = this.#runInBackground();
  }

  /** Runs all tasks that are due, without a rest. @throws StorageError */
  async runAll(): Promise<void> {
    this.#measuredGrowth = Number.NEGATIVE_INFINITY;
    while (await this.runExclusively(() => this.#runNextTask()));
    await this.runExclusively(() => this.#deleteEngineCopies());
  }

  /** Runs tasks until the sealer has made up for the log's recent growth. Never rejects. */
  async catchUp(): Promise<void> {
    while (this.#growth - this.#sealedGrowth >= LAG_SEGMENTS_MAX && this.problem === null && !this.#isClosed)
      await this.runExclusively(() => this.#runNextTask()).catch(() => undefined);
  }

  /** Runs `work` between two tasks. */
  runExclusively<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.#lastTask.then(work);
    this.#lastTask = result.catch(() => undefined);
    return result;
  }

  /** [LOG-8] Deletes the files below the log's lowest block. Call this only inside `runExclusively`. */
  async removePrunedFiles(): Promise<void> {
    const { catalog, state, view, commit, awaitReads, prunableBelow } = this.#host;
    const files = catalog.files.slice(0, catalog.firstIndexFrom(view.lowest));

    if (files.length + catalog.pruned.length > 0) {
      // The file with the lowest block stays sealed as a whole, because the log tree needs its first headers.
      const pruned = { from: 0, to: (catalog.fileAt(view.lowest)?.from ?? view.lowest) - 1 };
      await commit((batch) => {
        state.sealed = { ...state.sealed, heights: gapsWithout(state.sealed.heights, pruned) };
        batch.putSealed(state.sealed);
        batch.putBounds(state.bounds);
      });

      await awaitReads();
      for (const file of files) await catalog.remove(file);
      for (const note of catalog.pruned.splice(0)) await catalog.folder.remove(fileNameOf(note, 'pruned'));
    }

    const below = prunableBelow();
    if (below !== null) await catalog.markPrunable(below);
  }

  /** [SEG-5] Records the heights of the log's gaps as sealed, as far as files cover them. Reads no file. */
  adoptFiles(lowest: number, excluded: readonly HeightRange[]): Promise<void> {
    const { catalog, state, commit } = this.#host;
    const findCovered = () =>
      [{ from: 0, to: lowest - 1 }, ...excluded]
        .reduce(gapsWithout, state.bounds.gaps)
        .flatMap((gap) => catalog.findUncovered(gap).reduce(gapsWithout, [gap]));

    return this.runExclusively(async () => {
      if (findCovered().length === 0) return;
      await commit((batch) => {
        this.#inheritPruning(lowest);
        const covered = findCovered();
        state.sealed = { ...state.sealed, heights: covered.reduce(withGap, state.sealed.heights) };
        state.bounds = { ...state.bounds, gaps: covered.reduce(gapsWithout, state.bounds.gaps) };
        batch.putSealed(state.sealed);
        batch.putBounds(state.bounds);
      });
    });
  }

  /**
   * Records the blocks below `lowest` as pruned, if the log lacks them all, and a file begins among them.
   * Perhaps no peer has those blocks, and a file with a gap could never be written again.
   */
  #inheritPruning(lowest: number): void {
    const { catalog, state } = this.#host;
    const { bounds, sealed } = state;
    const from = catalog.fileAt(lowest)?.from ?? lowest;
    if (from === lowest || gapAt(bounds.gaps, lowest)?.from !== bounds.purged) return;

    state.bounds = { ...bounds, lowest, purged: lowest, gaps: gapsWithout(bounds.gaps, { from: 0, to: lowest - 1 }) };
    state.sealed = { ...sealed, heights: withGap(sealed.heights, { from, to: lowest - 1 }) };
  }

  /** Waits for the current task, which ends at its next read of the closed log. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#background;
    await this.#lastTask;
  }

  async #runInBackground(): Promise<void> {
    try {
      while (this.#isWakeRequested && !this.#isClosed) {
        this.#isWakeRequested = false;
        const startedAt = performance.now();
        const growthBefore = this.#growth;
        if (!(await this.runExclusively(() => this.#runNextTask()))) continue;
        this.#isWakeRequested = true;

        // An idle log needs no rest. A growing log ends the rest early, so that sealing stays twice as fast.
        const restUntil = performance.now() + REST_FACTOR * (performance.now() - startedAt);
        const growsSlowly = () => this.#growth > growthBefore && this.#growth < growthBefore + 0.5;
        while (growsSlowly() && performance.now() < restUntil && !this.#isClosed) await pause(REST_STEP_MS);
      }
    } catch {
      // `problem` has the error.
      this.#retryAt = performance.now() + RETRY_MS;
    }
    this.#background = undefined;
  }

  /** Returns false if no task was due. */
  async #runNextTask(): Promise<boolean> {
    try {
      await this.removePrunedFiles();
      if (await this.#isDeletionDue()) await this.#deleteEngineCopies();

      const task = await this.#planTask();
      await task?.();
      if (await this.#isDeletionDue()) await this.#deleteEngineCopies();

      this.problem = null;
      this.#sealedGrowth = task === undefined ? this.#growth : Math.min(this.#growth, this.#sealedGrowth + 1);
      return task !== undefined;
    } catch (error) {
      this.problem = toWriteError(error);
      throw this.problem;
    }
  }

  /** Returns the next task. A rewrite comes first, unless the last one has failed, because it may fail for ever. */
  async #planTask(): Promise<Task | undefined> {
    const newSegment = this.#hasRewriteFailed ? await this.#planNewSegment() : undefined;
    if (newSegment !== undefined) return newSegment;

    const rewrite = this.#planRewrite();
    if (rewrite === undefined) return this.#planNewSegment();
    return async () => {
      this.#hasRewriteFailed = true;
      await rewrite();
      this.#hasRewriteFailed = false;
    };
  }

  /** The heights that may be in files. The newest checkpoint's block and all above it stay in the engine. */
  get #sealable(): HeightRange {
    const { state, view, retainedFrom } = this.#host;
    return { from: retainedFrom(), to: Math.min(newestCheckpoint(state), view.head) - 1 };
  }

  /** Returns the ranges of old blocks that the engine still holds. */
  #findUnsealed(): readonly HeightRange[] {
    const { gaps, sealed } = this.#host.view;
    const sealable = this.#sealable;
    return sealable.from > sealable.to ? [] : [...gaps, ...sealed].reduce(gapsWithout, [sealable]);
  }

  /** [SEG-3] Returns the task for a file that is damaged or outdated, if the log has all of that file's blocks. */
  #planRewrite(): Task | undefined {
    const { catalog, view } = this.#host;
    const sealable = this.#sealable;
    const outdated = this.#findUnsealed().flatMap(({ from, to }) =>
      catalog.files
        .slice(catalog.firstIndexFrom(from), catalog.firstIndexFrom(to) + 1)
        .filter((file) => file.from <= to),
    );

    for (const file of [...catalog.damaged, ...outdated]) {
      const heights = { from: Math.max(file.from, view.lowest), to: file.to };
      if (file.to > sealable.to || file.to < sealable.from || overlaps(view.gaps, heights)) continue;

      // If the engine has all the blocks, the file only takes the room of its successor.
      if (!overlaps(view.sealed, file)) return () => this.#removeUnusedFile(file);
      return async () => {
        await requireFreeSpace(catalog.folder, 'healing a segment', await catalog.folder.sizeOf(fileNameOf(file)));
        await this.#sealSegment({ heights, bytesMax: null }, file.from);
      };
    }
    return undefined;
  }

  async #removeUnusedFile(file: HeightRange): Promise<void> {
    const { catalog, awaitReads } = this.#host;
    await awaitReads();
    await catalog.remove(file);
    await catalog.folder.sync();
    this.#measuredGrowth = Number.NEGATIVE_INFINITY;
  }

  /** Returns the task for the oldest blocks that fill a segment, or that can get no more neighbours. */
  async #planNewSegment(): Promise<Task | undefined> {
    const { catalog, segmentBytes } = this.#host;
    const growth = this.#growth;
    const isMeasurementDue = growth >= this.#measuredGrowth + 1 / MEASUREMENTS_PER_SEGMENT;

    for (const run of this.#findUnsealed().flatMap((each) => catalog.findUncovered(each))) {
      const isBelowFile = catalog.fileAt(run.to + 1) !== undefined;
      const isLong = run.to - run.from + 1 >= SEGMENT_BLOCKS + CERTIFIED_RUN_MAX;
      let to = isBelowFile || isLong ? run.to : null;
      if (to === null && isMeasurementDue) to = await this.#findSegmentEnd(run);
      if (to === null) continue;

      const plan = { heights: { ...run, to }, bytesMax: segmentBytes };
      return async () => {
        await this.#migrateFormat();
        // Step 5 makes the engine write its memory to a table.
        await requireFreeSpace(catalog.folder, 'sealing old blocks', segmentBytes + MEMORY_BUDGET.writeBuffer);
        await this.#sealSegment(plan, run.from);
      };
    }

    if (isMeasurementDue) this.#measuredGrowth = growth;
    return undefined;
  }

  /** Returns the first certified height up to which the run fills a segment, or null. Reads only headers. */
  async #findSegmentEnd(run: HeightRange): Promise<number | null> {
    const { read, segmentBytes } = this.#host;
    let total = 0;
    for (let from = run.from; from <= run.to;) {
      const query = { from: asHeight(from), to: asHeight(run.to), bytesMax: 256 << 10, headersOnly: true };
      const { blocks } = await read((reader) => readDecidedRange(reader, query));
      if (blocks.length === 0) break;

      for (const { height, bytes, certificate } of blocks) {
        const { payloadBytes, bundleCount } = decodeHeader(bytes.header)!; // the read has checked it
        total += bytes.header.length + (certificate?.length ?? 0) + payloadBytes + bundleCount * BUNDLE_BYTES;
        if (total >= segmentBytes && certificate !== null) return height;
      }
      from += blocks.length;
    }
    return null;
  }

  /** [SEG-7] Raises the format of an older log, if the volume has room for its migration. */
  async #migrateFormat(): Promise<void> {
    const { kv, catalog, state, segmentBytes, commit } = this.#host;
    if (state.format === FORMAT_VERSION) return;

    const compactionBytes = Math.min((await kv.sizeBytes()) / 2, COMPACTION_BYTES_MAX);
    await requireFreeSpace(
      catalog.folder,
      'migrating the log',
      2 * segmentBytes + MEMORY_BUDGET.writeBuffer + compactionBytes,
    );

    await kv.raiseFormat?.();
    await commit((batch) => {
      batch.put(keys.meta, encodeMeta(catalog.chain.chainId));
      state.format = FORMAT_VERSION;
    });
  }

  /** [SEG-2] Runs steps 1 to 3. Does nothing if a block turns out to be pruned or damaged. */
  async #sealSegment(plan: DraftPlan, fileFrom: number): Promise<void> {
    const { state, read, commit } = this.#host;
    const to = await this.#writeAndPublishSegment(plan, fileFrom);
    if (to === null) return;
    this.#undeletedSegments += 1;

    // With this frontier, the log tree above the file does not need the file.
    const frontier = await read((reader) => computeFrontier(reader, to));
    await commit((batch) => {
      const { heights, undeleted } = state.sealed;
      const moved = heights.reduce(gapsWithout, [{ from: plan.heights.from, to }]);
      state.sealed = { heights: moved.reduce(withGap, heights), undeleted: moved.reduce(withGap, undeleted) };
      batch.putSealed(state.sealed);
      if (frontier !== null && gapAt(heights, to + 1) === undefined)
        batch.put(keys.tree(to), ...frontier.state().hashes);
    });
  }

  /** Runs steps 1 and 2, and returns the file's last height. */
  async #writeAndPublishSegment(plan: DraftPlan, fileFrom: number): Promise<number | null> {
    const { catalog, read } = this.#host;
    const { folder, chain } = catalog;
    try {
      const to = await writeDraft({ folder, chainId: chain.chainId, read }, plan);
      if (to === null) return null;

      const file = { from: fileFrom, to };
      if (!(await runSteps(catalog.verify(file, DRAFT_NAME))))
        throw new StorageError('storage-write-failed', { reason: 'a new segment does not read back as written' });
      this.#blockBytes = (await folder.sizeOf(DRAFT_NAME)) / (to - plan.heights.from + 1);

      await catalog.publishDraft(file);
      return to;
    } finally {
      await folder.remove(DRAFT_NAME);
    }
  }

  async #isDeletionDue(): Promise<boolean> {
    const { catalog, state, view, segmentBytes } = this.#host;
    const undeleted = countHeights(state.sealed.undeleted);
    if (undeleted === 0) return false;

    const unsealed = countHeights(
      [...view.gaps, ...view.sealed].reduce(gapsWithout, [{ from: view.lowest, to: view.head }]),
    );
    const isCheap = undeleted >= 2 * unsealed;
    const isOverdue = this.#undeletedSegments === 0 || this.#undeletedSegments >= UNDELETED_SEGMENTS_MAX;
    if (isCheap || isOverdue) return true;

    // Smaller segments show that the log has a tight limit.
    const { free } = await catalog.folder.measureVolume();
    return segmentBytes < SEGMENT_BYTES || free < 2 * UNDELETED_SEGMENTS_MAX * SEGMENT_BYTES;
  }

  /** Runs steps 4 and 5. */
  async #deleteEngineCopies(): Promise<void> {
    const { state, read, commit, awaitReads, pinnedCheckpoints } = this.#host;
    const ranges = state.sealed.undeleted;
    this.#undeletedSegments = 0;
    if (ranges.length === 0) return;
    await awaitReads();

    for (const range of ranges)
      for (let { from } = range; from <= range.to;) {
        const limit = Math.min(range.to + 1, from + DELETED_BLOCKS_MAX);
        const blocks = await read(({ kv }) => findBlockKeys(kv, from, limit));
        const heights = { from, to: blocks.to - 1 };
        const others = await Promise.all([
          read((reader) => findSealedFrontiers(reader, heights)),
          read(({ kv }) => findOutdatedCheckpoints(kv, state, blocks.to, pinnedCheckpoints())),
        ]);

        await commit((batch) => {
          for (const key of [...blocks.deletes, ...blocks.headers]) batch.delUnjournaled(key);
          // The journal must list these, because a healed block returns to the engine without them.
          for (const key of others.flat()) batch.del(key);
          state.sealed = { ...state.sealed, undeleted: gapsWithout(state.sealed.undeleted, heights) };
          batch.putSealed(state.sealed);
        });
        from = blocks.to;
      }

    await this.#compactEngine(ranges.at(-1)!.to + 1); // not empty
  }

  async #compactEngine(below: number): Promise<void> {
    const { kv } = this.#host;
    await kv.reclaim(keys.start('body'), keys.at('body', below));

    // The index of bundles is not ordered by height. While it is large, a compaction would rewrite all of it.
    if (this.backlog === 0) return kv.reclaim(keys.start('decided'), keys.end('journal'));
    for (const name of ['decided', 'header', 'bundles'] as const)
      await kv.reclaim(keys.start(name), keys.at(name, below));
  }
}
