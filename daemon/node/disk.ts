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
// `DiskWatch` also applies `retainMiB`: it has the log measure its blocks (storage/size-limit.ts), and lets the log
// prune those that do not fit. The chain's `retainBlocksMin` and the application's retention pins come first. So does
// another node's state transfer, but only until space is short, because a faulty reader must not fill the disk.
//
// Example: another program fills the volume. At 256 MiB free, the recordings go. At 128 MiB, `synod why` reports
// `disk-low` for this member, which still votes. The report ends at 192 MiB.

import { join } from 'node:path';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import { directoryBytes } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { MEMORY_BUDGET } from '../../storage/memory-budget.ts';
import { SEGMENTS_FOLDER, segmentFolderOf } from '../../storage/segments/folder.ts';
import { pruneOffline } from '../../storage/segments/offline-pruning.ts';
import { measureVolume } from '../../storage/volume.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger, Meter } from '../ports.ts';
import type { Recorder } from '../replica/recorder.ts';
import { recordingFolderAt } from '../replica/segment-files.ts';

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
/** An engine needs this much free space to open, and to begin its compactions. */
export const ENGINE_START_BYTES = 4 * MEMORY_BUDGET.writeBuffer;
/** New blocks can come faster than the polls. So the log is also measured whenever they add this part of its limit. */
const MEASUREMENTS_PER_RETENTION = 32;
const SEGMENTS_PER_RETENTION = 8;

type DiskConfig = Pick<NodeConfig, 'dataDir' | 'logDir' | 'recorderDir' | 'retainMiB' | 'diskReserveMiB'>;

export async function readDiskSpace({ dataDir, diskReserveMiB }: DiskConfig) {
  const { total, free } = await measureVolume(dataDir);
  const reserve = diskReserveMiB === undefined ? Math.min(RESERVE_BYTES, total / 10) : diskReserveMiB * MIB;
  return { free, reserve, isShort: free < SHORT_RESERVES * reserve };
}

/**
 * [LOG-20] True if the volume of the log is short of space, by the default reserve. The log may be a link to another
 * volume, and `diskReserveMiB` may be 0. Neither must let a reader's pin fill the disk.
 */
const isLogShort = async (config: DiskConfig): Promise<boolean> =>
  (await readDiskSpace({ ...config, dataDir: config.logDir, diskReserveMiB: undefined })).isShort;

/** Deletes flight recordings, the oldest first, until twice the reserve is free. */
export async function deleteRecordingsIfShort(config: DiskConfig, logger: Pick<Logger, 'warn'>): Promise<void> {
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

/**
 * [SEG-6] Applies `retainMiB` to a log that no process has open. Returns true if that has freed space.
 *
 * Only the open log knows how much of the engine a compaction will free. So the engine's files count only as far as
 * the node cannot go on otherwise.
 * @param missingBytes the free space that the node lacks for its next step
 */
export async function pruneClosedLog(
  { logDir, retainMiB }: Pick<NodeConfig, 'logDir' | 'retainMiB'>,
  missingBytes: number,
  logger: Pick<Logger, 'warn'>,
): Promise<boolean> {
  if (retainMiB === undefined) return false;

  const engineBytes = await directoryBytes(logDir, SEGMENTS_FOLDER);
  const segmentBytes = await directoryBytes(join(logDir, SEGMENTS_FOLDER)).catch(() => 0);
  const roomBesideEngine = retainMiB * MIB - engineBytes;
  const bytesMax = Math.min(retainMiB * MIB, Math.max(roomBesideEngine, segmentBytes - missingBytes));

  const segments = await pruneOffline(segmentFolderOf(logDir), bytesMax);
  if (segments > 0) logger.warn({ segments, retainMiB }, 'disk space is short: the oldest segments were deleted');
  return segments > 0;
}

interface DiskParts {
  readonly config: DiskConfig;
  readonly log: Pick<
    LogStore,
    'head' | 'sizeBytes' | 'findLowestWithin' | 'pruneBelow' | 'setCatchingUp' | 'prune' | 'reclaim' | 'sealingProblem'
  >;
  readonly recorder: Pick<Recorder, 'pauseAndCloseFile'> | null;
  readonly meter: Pick<Meter, 'gauge'>;
  readonly logger: Pick<Logger, 'warn' | 'info'>;
}

export class DiskWatch {
  /** [DISK-2] Becomes true when less than the reserve is free, and false when 1.5 times the reserve is free. */
  isLow = false;
  /** True while less than twice the reserve is free. */
  isShort = false;
  /**
   * For the console. Null if the volume does not report its size.
   * `daysToFull` is null if the disk does not fill, or if the trend is too short.
   */
  outlook: { freeBytes: number; daysToFull: number | null } | null = null;
  /** [LOG-8] Gives the value for `LogStore.setCatchingUp`. The node's role sets this. */
  isCatchingUp = (): boolean => false;
  readonly #parts: DiskParts;
  /** Free bytes, once a minute. */
  #trend: number[] = [];
  #polls = 0;
  #timer: NodeJS.Timeout | undefined;
  #polling: Promise<void>;
  #pruning: Promise<void> | null = null;
  #measuring: Promise<void> | null = null;
  #summing: Promise<void> | null = null;
  /** The payloads that were decided since the last measurement began. */
  #unmeasuredBytes = 0;
  /** The log's head at the last check. */
  #head = -1;
  #sealingProblem: string | undefined;

  static async open(parts: DiskParts): Promise<DiskWatch> {
    const watch = new DiskWatch(parts);
    await watch.#polling;
    return watch;
  }

  private constructor(parts: DiskParts) {
    this.#parts = parts;
    this.#polling = this.#pollAndReschedule();
  }

  onBlocksDecided(blocks: readonly { readonly block: { readonly header: BlockHeader } }[]): void {
    const { retainMiB = Number.POSITIVE_INFINITY } = this.#parts.config;
    for (const { block } of blocks) this.#unmeasuredBytes += block.header.payloadBytes;
    if (this.#unmeasuredBytes >= (retainMiB * MIB) / MEASUREMENTS_PER_RETENTION) this.#maybeStartMeasurement();
  }

  /** Does not wait for a measurement or for pruning, which end when the log closes. */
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
    await this.#measuring;
    await log.prune();
    if (this.isShort) await log.reclaim();
  }

  /** [LOG-23] Tells the log which blocks exceed `retainMiB`. Without segments, the first measurement takes long. */
  #maybeStartMeasurement(): void {
    const { config, log } = this.#parts;
    if (config.retainMiB === undefined || this.#measuring !== null) return;

    this.#unmeasuredBytes = 0;
    this.#measuring = log
      .findLowestWithin(config.retainMiB * MIB)
      .then(async (height) => log.pruneBelow(height, { overridesPins: this.isShort || (await isLogShort(config)) }))
      .catch(() => undefined) // as in #pollAndReschedule
      .finally(() => {
        this.#measuring = null;
      });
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
    this.#maybeStartMeasurement();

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
    const outlook = { freeBytes: free, daysToFull: this.outlook?.daysToFull ?? null };
    this.outlook = Number.isFinite(free) ? outlook : null;

    if (this.#polls++ % POLLS_PER_MINUTE !== 0) return;
    const perMinute = ((this.#trend[0] ?? free) - free) / Math.max(1, this.#trend.length);
    this.#trend = [...this.#trend, free].slice(-TREND_MINUTES);
    const days = perMinute > 0 ? free / perMinute / (24 * 60) : Number.POSITIVE_INFINITY;
    outlook.daysToFull = perMinute > 0 && this.#trend.length > TREND_MINUTES_MIN ? Math.ceil(days) : null;

    meter.gauge('synod_disk_days_to_full', days);

    // [SEG-9] The first sum reads the size of every segment, and a start waits for this check.
    this.#summing ??= log
      .sizeBytes()
      .then((bytes) => meter.gauge('synod_log_bytes', bytes))
      .catch(() => undefined) // as in #pollAndReschedule
      .finally(() => {
        this.#summing = null;
      });
  }
}
