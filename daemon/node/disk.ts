// Keeps a node from filling its disk. A failed write stops a replica, and all members store the same blocks, so their
// disks tend to fill at the same time.
//
// `DiskWatch` looks at the volume of the data directory once a second, and compares the free space with a reserve, by
// default 128 MiB:
//   - Short: less than twice the reserve is free. The flight recorder pauses and its files are deleted. The log prunes
//     and compacts at once, and backfill.ts waits.
//   - Low: less than the reserve is free. The replica tells the other members. While f+1 members are low, only control
//     and grant transactions are ordered (DISK-2). The state ends when 1.5 times the reserve is free, so that it does
//     not flap.
//
// `BlockBudget` turns `retainMiB` into a number of blocks, which is the unit of the log's retention. It keeps a few
// hundred marks of "so many bytes up to this height", and interpolates between them. The result is only an upper limit:
// the chain's `retainBlocksMin` and the application's retention pins come first.
//
// Example: another program fills the volume. At 256 MiB free, the recordings go. At 128 MiB, `synod why` reports
// `disk-low` for this member, which still votes. The report ends at 192 MiB.

import { statfs } from 'node:fs/promises';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import type { Extent } from '../../protocol/chain/gaps.ts';
import { directoryBytes } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { MEMORY_BUDGET } from '../../storage/memory-budget.ts';
import { SEGMENTS_FOLDER, segmentFolderOf } from '../../storage/segments/folder.ts';
import { SEGMENT_BYTES } from '../../storage/segments/format.ts';
import { pruneOffline } from '../../storage/segments/offline-pruning.ts';
import type { NodeConfig } from '../config.ts';
import type { Meter } from '../ports.ts';
import type { Recorder } from '../replica/recorder.ts';
import { recordingFolderAt } from '../replica/segment-files.ts';
import type { Log } from '../transport/log.ts';

const MIB = 2 ** 20;
const RESERVE_BYTES = 128 * MIB;
const POLL_MS = 1_000;
const POLLS_PER_MINUTE = 60_000 / POLL_MS;
const TREND_MINUTES = 60;
/** The console shows no forecast from a shorter trend. */
const TREND_MINUTES_MIN = 10;
/** Space is short below this many reserves. A low disk has room again at the second number of reserves. */
const SHORT_RESERVES = 2;
const RECOVERED_RESERVES = 1.5;
/** The flight recorder pauses for this long after each check that finds space short. */
const RECORDER_REST_MS = 60_000;
/** Bytes that the log keeps beside the payloads: header, certificate, signatures and index. */
const BLOCK_BYTES = 1_024;
const BUNDLE_BYTES = 160;
/** The byte budget is accurate to 1/MARKS. */
const MARKS = 256;
const SEGMENTS_PER_RETENTION = 8;

type DiskConfig = Pick<NodeConfig, 'dataDir' | 'recorderDir' | 'retainMiB' | 'diskReserveMiB'>;

export async function readDiskSpace({ dataDir, diskReserveMiB }: DiskConfig) {
  const { bavail, blocks, bsize } = await statfs(dataDir);
  const reserve = diskReserveMiB === undefined ? Math.min(RESERVE_BYTES, (blocks * bsize) / 10) : diskReserveMiB * MIB;
  const free = bavail * bsize;
  return { free, reserve, isShort: free < SHORT_RESERVES * reserve };
}

/** Deletes flight recordings, the oldest first, until twice the reserve is free. */
export async function deleteRecordingsIfShort(config: DiskConfig, logger: Pick<Log, 'warn'>): Promise<void> {
  const folder = recordingFolderAt(config.recorderDir);
  while ((await readDiskSpace(config)).isShort) {
    const [oldest] = await folder.list();
    if (oldest === undefined) return;
    await folder.remove(oldest.number);
    logger.warn({ segment: oldest.number }, 'disk space is short: a flight recording was deleted');
  }
}

/** Returns the largest size of a segment that `retainMiB` allows. Pruning frees only whole segments. */
export const segmentBytesMaxOf = ({ retainMiB }: Pick<NodeConfig, 'retainMiB'>): number =>
  ((retainMiB ?? Number.POSITIVE_INFINITY) * MIB) / SEGMENTS_PER_RETENTION;

/** [SEG-6] Applies `retainMiB` to a log that no process has open. Returns true if that has freed space. */
export async function pruneClosedLog(
  { logDir, retainMiB }: Pick<NodeConfig, 'logDir' | 'retainMiB'>,
  logger: Pick<Log, 'warn'>,
): Promise<boolean> {
  if (retainMiB === undefined) return false;

  const engineBytes = await directoryBytes(logDir, SEGMENTS_FOLDER);
  const segments = await pruneOffline(segmentFolderOf(logDir), retainMiB * MIB - engineBytes);
  if (segments > 0) logger.warn({ segments, retainMiB }, 'disk space is short: the oldest segments were deleted');
  return segments > 0;
}

type Sized = Pick<BlockHeader, 'height' | 'payloadBytes' | 'bundleCount'>;

const storedBytesOf = ({ payloadBytes, bundleCount }: Sized): number =>
  BLOCK_BYTES + payloadBytes + bundleCount * BUNDLE_BYTES;

/**
 * Computes how many of the newest blocks fit into a byte limit.
 * Counts written bytes, since files shrink long after a deletion.
 */
export class BlockBudget {
  readonly #bytesMax: number;
  /** Bytes of all blocks up to a height, rising. */
  #marks: { readonly height: number; readonly bytes: number }[];
  #head: { readonly height: number; readonly bytes: number };

  /** `initial` is the log at the start. Its blocks are assumed to have equal sizes. */
  constructor(bytesMax: number, initial: Extent & { readonly head: number; readonly bytes: number }) {
    const { lowest, head, bytes } = initial;
    const gaps = initial.gaps.filter(({ from }) => from > lowest);
    const countBlocksUpTo = (height: number) =>
      gaps.reduce((sum, { from, to }) => (to <= height ? sum - (to - from + 1) : sum), height - lowest + 1);
    const edges = gaps.flatMap(({ from, to }) => [from - 1, to]);

    this.#bytesMax = bytesMax;
    this.#head = { height: head, bytes };
    this.#marks = [
      { height: lowest - 1, bytes: 0 },
      ...edges.map((height) => ({ height, bytes: (bytes * countBlocksUpTo(height)) / countBlocksUpTo(head) })),
      this.#head,
    ];
  }

  countNewBlock(header: Sized): void {
    // The heights that a checkpoint has skipped take no space.
    if (header.height > this.#head.height + 1)
      this.#marks.push(this.#head, { ...this.#head, height: header.height - 1 });

    this.#head = { height: header.height, bytes: this.#head.bytes + storedBytesOf(header) };
    if (this.#head.bytes - this.#marks.at(-1)!.bytes >= this.#bytesMax / MARKS) this.#marks.push(this.#head);
  }

  /** Counts consecutive blocks that have filled a gap. */
  countBackfilledBlocks(headers: readonly Sized[]): void {
    const bytes = headers.reduce((sum, header) => sum + storedBytesOf(header), 0);
    const from = headers[0]?.height ?? 0;
    if (from <= this.#marks[0]!.height) this.#marks.unshift({ ...this.#marks[0]!, height: from - 1 });

    this.#marks = this.#marks.map((mark) => (mark.height < from ? mark : { ...mark, bytes: mark.bytes + bytes }));
    this.#head = { height: Math.max(this.#head.height, from), bytes: this.#head.bytes + bytes };
    if (this.#marks.at(-1)!.height < from) this.#marks.push(this.#head);
  }

  get blocksMax(): number {
    const excess = this.#head.bytes - this.#bytesMax;
    if (excess <= 0) return Number.POSITIVE_INFINITY;

    while (this.#marks[1]!.bytes < excess) this.#marks.shift(); // the last mark is within the budget
    const below = this.#marks[0]!;
    const above = this.#marks[1]!;
    const part = (excess - below.bytes) / (above.bytes - below.bytes);
    return Math.floor(this.#head.height - below.height - part * (above.height - below.height));
  }
}

interface DiskParts {
  readonly config: DiskConfig;
  readonly log: Pick<
    LogStore,
    'lowest' | 'gaps' | 'head' | 'sizeBytes' | 'retainAtMost' | 'setCatchingUp' | 'prune' | 'reclaim' | 'sealingProblem'
  >;
  readonly recorder: Pick<Recorder, 'pauseAndCloseFile'> | null;
  readonly meter: Pick<Meter, 'gauge'>;
  readonly logger: Pick<Log, 'warn' | 'info'>;
}

export class DiskWatch {
  /** [DISK-2] Becomes true when less than the reserve is free, and false when 1.5 times the reserve is free. */
  isLow = false;
  /** True while less than twice the reserve is free. */
  isShort = false;
  /** For the console. `daysToFull` is null if the disk does not fill, or if the trend is too short. */
  outlook: { freeBytes: number; daysToFull: number | null } | null = null;
  /** [LOG-8] Gives the value for `LogStore.setCatchingUp`. The node's role sets this. */
  isCatchingUp = (): boolean => false;
  readonly #parts: DiskParts;
  readonly #blockBudget: BlockBudget | null;
  /** Free bytes, once a minute. */
  #trend: number[] = [];
  #polls = 0;
  #timer: NodeJS.Timeout | undefined;
  #polling: Promise<void>;
  #pruning: Promise<void> | null = null;
  /** The log's head at the last check. */
  #head = -1;
  #sealingProblem: string | undefined;

  static async open(parts: DiskParts): Promise<DiskWatch> {
    const { log, config } = parts;
    const bytesMax = (config.retainMiB ?? Number.POSITIVE_INFINITY) * MIB;
    let blocks: BlockBudget | null = null;
    if (config.retainMiB !== undefined) {
      // Blocks that are deleted already must not count against the others.
      if ((await log.sizeBytes()) > bytesMax) await log.reclaim();
      const { lowest, gaps, head } = log;

      // Beside its blocks, the log holds a write-ahead log, and the pruned part of its oldest segment.
      const overhead = Math.min(bytesMax / 4, MEMORY_BUDGET.writeBuffer + SEGMENT_BYTES);
      const bytes = (await log.sizeBytes()) * (1 - overhead / bytesMax);
      blocks = new BlockBudget(bytesMax - overhead, { lowest, gaps, head, bytes });
      log.retainAtMost(blocks.blocksMax);
    }

    const watch = new DiskWatch(parts, blocks);
    await watch.#polling;
    return watch;
  }

  private constructor(parts: DiskParts, blocks: BlockBudget | null) {
    this.#parts = parts;
    this.#blockBudget = blocks;
    this.#polling = this.#pollAndReschedule();
  }

  onBlocksDecided(blocks: readonly { readonly block: { readonly header: BlockHeader } }[]): void {
    if (this.#blockBudget === null) return;
    for (const { block } of blocks) this.#blockBudget.countNewBlock(block.header);
    this.#parts.log.retainAtMost(this.#blockBudget.blocksMax);
  }

  onGapFilled(headers: readonly BlockHeader[]): void {
    if (this.#blockBudget === null) return;
    this.#blockBudget.countBackfilledBlocks(headers);
    this.#parts.log.retainAtMost(this.#blockBudget.blocksMax);
  }

  /** Does not wait for pruning, which ends when the log closes. */
  async close(): Promise<void> {
    await this.#polling;
    clearTimeout(this.#timer);
  }

  async #pollAndReschedule(): Promise<void> {
    // If the volume fails, the next write reports that and stops the replica.
    await this.#checkDiskSpace().catch(() => undefined);
    this.#timer = setTimeout(() => {
      this.#polling = this.#pollAndReschedule();
    }, POLL_MS).unref();
  }

  /** Applies the retention without waiting for new blocks, whose writes usually carry the deletions. */
  async #pruneLog(): Promise<void> {
    const { log } = this.#parts;
    await log.prune();
    if (this.isShort) await log.reclaim();
  }

  #reportSealingProblem(): void {
    const { log, logger } = this.#parts;
    const problem = log.sealingProblem;
    if (problem !== null && problem.code !== this.#sealingProblem)
      logger.warn({ code: problem.code, ...problem.fields }, 'no segment can be written: check or enlarge the volume');
    this.#sealingProblem = problem?.code;
  }

  async #checkDiskSpace(): Promise<void> {
    const { config, log, recorder, meter, logger } = this.#parts;
    if ((await readDiskSpace(config)).isShort) {
      await recorder?.pauseAndCloseFile(RECORDER_REST_MS);
      await deleteRecordingsIfShort(config, logger);
    }

    const { free, reserve, isShort } = await readDiskSpace(config);
    this.isShort = isShort;
    log.setCatchingUp(this.isCatchingUp());
    this.#reportSealingProblem();

    if (isShort || log.head === this.#head)
      this.#pruning ??= this.#pruneLog()
        .catch(() => undefined) // as in #pollAndReschedule
        .finally(() => {
          this.#pruning = null;
        });
    this.#head = log.head;

    const wasLow = this.isLow;
    this.isLow = free < (wasLow ? RECOVERED_RESERVES : 1) * reserve;
    if (this.isLow && !wasLow)
      logger.warn({ free, reserve }, 'the disk is nearly full: free some space, or enlarge the volume');
    if (wasLow && !this.isLow) logger.info({ free }, 'the disk has room again');

    meter.gauge('synod_disk_free_bytes', free);
    meter.gauge('synod_disk_low', Number(this.isLow));
    this.outlook = { freeBytes: free, daysToFull: this.outlook?.daysToFull ?? null };

    if (this.#polls++ % POLLS_PER_MINUTE !== 0) return;
    const perMinute = ((this.#trend[0] ?? free) - free) / Math.max(1, this.#trend.length);
    this.#trend = [...this.#trend, free].slice(-TREND_MINUTES);
    const days = perMinute > 0 ? free / perMinute / (24 * 60) : Number.POSITIVE_INFINITY;
    this.outlook.daysToFull = perMinute > 0 && this.#trend.length > TREND_MINUTES_MIN ? Math.ceil(days) : null;

    meter.gauge('synod_disk_days_to_full', days);
    meter.gauge('synod_log_bytes', await log.sizeBytes());
  }
}
