// Watches the volume of the data directory. When space runs out, the flight recorder gives its files up first; then the replica tells the others.

import { statfs } from 'node:fs/promises';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { NodeConfig } from '../config.ts';
import type { Meter } from '../ports.ts';
import type { Recorder } from '../recorder/recorder.ts';
import { folderAt } from '../recorder/segment-files.ts';
import type { Log } from '../transport/log.ts';

const MIB = 2 ** 20;
const RESERVE_BYTES = 128 * MIB;
const LOOK_MS = 1_000;
const LOOKS_PER_MINUTE = 60_000 / LOOK_MS;
const TREND_MINUTES = 60;
/** Bytes that the log keeps beside the payloads: header, certificate, signatures and index. */
const [BLOCK_BYTES, BUNDLE_BYTES] = [1_024, 160];
/** The byte budget is accurate to 1/MARKS. */
const MARKS = 256;

type DiskConfig = Pick<NodeConfig, 'dataDir' | 'recorderDir' | 'retainMiB' | 'diskReserveMiB'>;

export async function spaceOf({ dataDir, diskReserveMiB }: DiskConfig) {
  const { bavail, blocks, bsize } = await statfs(dataDir);
  const reserve = diskReserveMiB === undefined ? Math.min(RESERVE_BYTES, (blocks * bsize) / 10) : diskReserveMiB * MIB;
  const free = bavail * bsize;
  return { free, reserve, isShort: free < 2 * reserve };
}

/** [DISK-3] Deletes flight recordings, the oldest first, until twice the reserve is free. */
export async function dropRecordings(config: DiskConfig, logger: Pick<Log, 'warn'>): Promise<void> {
  const folder = folderAt(config.recorderDir);
  while ((await spaceOf(config)).isShort) {
    const [oldest] = await folder.list();
    if (oldest === undefined) return;
    await folder.remove(oldest.number);
    logger.warn({ segment: oldest.number }, 'disk space is short: a flight recording was deleted');
  }
}

/** [DISK-1] Computes how many of the newest blocks fit into a byte limit. Counts written bytes, since files shrink long after a deletion. */
export class BlockBudget {
  readonly #bytesMax: number;
  /** Bytes of all blocks up to a height, rising. */
  readonly #marks: { readonly height: number; readonly bytes: number }[];
  #head: { readonly height: number; readonly bytes: number };

  /** `found` is the log at the start. Its blocks are assumed to have equal sizes. */
  constructor(bytesMax: number, found: { readonly lowest: number; readonly head: number; readonly bytes: number }) {
    this.#bytesMax = bytesMax;
    this.#head = { height: found.head, bytes: found.bytes };
    this.#marks = [{ height: found.lowest - 1, bytes: 0 }, this.#head];
  }

  add({ height, payloadBytes, bundleCount }: Pick<BlockHeader, 'height' | 'payloadBytes' | 'bundleCount'>): void {
    this.#head = { height, bytes: this.#head.bytes + BLOCK_BYTES + payloadBytes + bundleCount * BUNDLE_BYTES };
    if (this.#head.bytes - this.#marks.at(-1)!.bytes >= this.#bytesMax / MARKS) this.#marks.push(this.#head);
    while (this.#marks[1]!.bytes < this.#head.bytes - this.#bytesMax) this.#marks.shift(); // the last mark is within the budget
  }

  get blocksMax(): number {
    const excess = this.#head.bytes - this.#bytesMax;
    if (excess <= 0) return Number.POSITIVE_INFINITY;
    const [below, above] = [this.#marks[0]!, this.#marks[1]!];
    const part = (excess - below.bytes) / (above.bytes - below.bytes);
    return Math.floor(this.#head.height - below.height - part * (above.height - below.height));
  }
}

interface DiskParts {
  readonly config: DiskConfig;
  readonly log: Pick<LogStore, 'lowest' | 'head' | 'sizeBytes' | 'retainAtMost'>;
  readonly recorder: Pick<Recorder, 'rest'> | null;
  readonly meter: Pick<Meter, 'gauge'>;
  readonly logger: Pick<Log, 'warn' | 'info'>;
}

export class DiskWatch {
  /** [DISK-2] Becomes true when less than the reserve is free, and false when 1.5 times the reserve is free. */
  isLow = false;
  /** For the console. `daysToFull` is null if the disk does not fill, or if the trend is too short. */
  outlook: { freeBytes: number; daysToFull: number | null } | null = null;
  readonly #parts: DiskParts;
  readonly #blocks: BlockBudget | null;
  /** Free bytes, once a minute. */
  #trend: number[] = [];
  #looks = 0;
  #timer: NodeJS.Timeout | undefined;
  #looking: Promise<void>;

  static async open(parts: DiskParts): Promise<DiskWatch> {
    const { log, config } = parts;
    const found = async () => ({ lowest: log.lowest, head: log.head, bytes: await log.sizeBytes() });
    const watch = new DiskWatch(
      parts,
      config.retainMiB === undefined ? null : new BlockBudget(config.retainMiB * MIB, await found()),
    );
    await watch.#looking;
    return watch;
  }

  private constructor(parts: DiskParts, blocks: BlockBudget | null) {
    this.#parts = parts;
    this.#blocks = blocks;
    this.#looking = this.#keepLooking();
  }

  decided(blocks: readonly { readonly block: { readonly header: BlockHeader } }[]): void {
    if (this.#blocks === null) return;
    for (const { block } of blocks) this.#blocks.add(block.header);
    this.#parts.log.retainAtMost(this.#blocks.blocksMax);
  }

  async close(): Promise<void> {
    await this.#looking;
    clearTimeout(this.#timer);
  }

  async #keepLooking(): Promise<void> {
    // If the volume fails, the next write reports that and stops the replica.
    await this.#look().catch(() => undefined);
    this.#timer = setTimeout(() => {
      this.#looking = this.#keepLooking();
    }, LOOK_MS).unref();
  }

  async #look(): Promise<void> {
    const { config, log, recorder, meter, logger } = this.#parts;
    if ((await spaceOf(config)).isShort) {
      await recorder?.rest(60 * LOOK_MS);
      await dropRecordings(config, logger);
    }
    const { free, reserve } = await spaceOf(config);
    const wasLow = this.isLow;
    this.isLow = free < (wasLow ? 1.5 : 1) * reserve;
    if (this.isLow && !wasLow)
      logger.warn({ free, reserve }, 'the disk is nearly full: free some space, or enlarge the volume');
    if (wasLow && !this.isLow) logger.info({ free }, 'the disk has room again');
    meter.gauge('synod_disk_free_bytes', free);
    meter.gauge('synod_disk_low', Number(this.isLow));
    this.outlook = { freeBytes: free, daysToFull: this.outlook?.daysToFull ?? null };
    if (this.#looks++ % LOOKS_PER_MINUTE !== 0) return;
    const perMinute = ((this.#trend[0] ?? free) - free) / Math.max(1, this.#trend.length);
    this.#trend = [...this.#trend, free].slice(-TREND_MINUTES);
    const days = perMinute > 0 ? free / perMinute / (24 * 60) : Number.POSITIVE_INFINITY;
    this.outlook.daysToFull = perMinute > 0 && this.#trend.length > TREND_MINUTES / 6 ? Math.ceil(days) : null;
    meter.gauge('synod_disk_days_to_full', days);
    meter.gauge('synod_log_bytes', await log.sizeBytes());
  }
}
