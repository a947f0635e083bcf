// Prunes the log: keeps the limits of its retention, plans deletions in the background, and frees their disk space.
//
// The config, the disk's size, the application and the retention pins all limit the blocks that stay. `retainedFrom` is
// the lowest such height. retention.ts lists the keys below that height, and log-store.ts takes that plan into its next
// write batch. So a deletion usually needs no write of its own, and no vote waits for the planning.
//
// A plan can become outdated while it waits. It is dropped if the retention has grown, or if a gap has been filled.

import { gapsWithout } from '../protocol/chain/gaps.ts';
import type { Batch } from './batch.ts';
import type { DamageTracker } from './damage/damage-tracker.ts';
import type { KeyValueStore } from './kv.ts';
import { FORMAT_VERSION, keys } from './layout.ts';
import type { LogOptions } from './port.ts';
import { lowestHeightToKeep, type Purge, planPurge, purgeHeightsMax } from './retention.ts';
import type { RetentionPins } from './retention-pins.ts';
import type { HeightRange } from './segments/names.ts';
import type { LogState } from './state.ts';

/** A long deletion is interrupted by a compaction after this many bytes. */
const UNRECLAIMED_BYTES_MAX = 256 << 20;
/** The columns that are ordered by height, and lose records when a block is pruned. */
const PURGED_COLUMNS = ['body', 'decided', 'header', 'bundles'] as const;

type PrunerOptions = Pick<LogOptions, 'retainBlocks' | 'retainFrom'> & { readonly segmentBytes: number };

/** The parts of the log that the pruner uses. */
interface PrunedLog {
  readonly kv: KeyValueStore;
  readonly view: { readonly sealed: readonly HeightRange[] };
  readonly pins: RetentionPins;
  readonly damageTracker: DamageTracker;
  /** Throws if the log has failed or is closing. */
  assertUsable(): void;
  isClosing(): boolean;
  /** Resolves when the write batches that run or wait now have ended. */
  lastBatch(): Promise<unknown>;
  /** Writes a write batch without records, which takes the planned deletions with it. */
  writeEmptyBatch(): Promise<unknown>;
}

export class Pruner {
  readonly #state: LogState;
  readonly #options: PrunerOptions;
  readonly #log: PrunedLog;
  #retainMin = 0;
  #retainFrom: number | undefined;
  #pruneBelow = { height: 0, overridesPins: false };
  #isCatchingUp = false;
  #housekeeping: Promise<void> | undefined;
  #purge: Purge | undefined;
  /** Counts the fills, because each makes a planned deletion incomplete. */
  #fillCount = 0;
  /** Begins at 0, because an earlier process may have left deleted blocks on the disk. */
  #unreclaimed = { from: 0, bytes: 0 };

  constructor(state: LogState, options: PrunerOptions, log: PrunedLog) {
    this.#state = state;
    this.#options = options;
    this.#log = log;
  }

  /** The planning or compaction that runs now. Never rejects. */
  get housekeeping(): Promise<void> | undefined {
    return this.#housekeeping;
  }

  get isCatchingUp(): boolean {
    return this.#isCatchingUp;
  }

  retainAtLeast(blocks: number): void {
    this.#retainMin = blocks;
  }

  pruneBelow(height: number, { overridesPins }: { overridesPins: boolean }): void {
    this.#pruneBelow = { height, overridesPins };
  }

  retainFrom(height: number): void {
    this.#retainFrom = height;
  }

  setCatchingUp(isCatchingUp: boolean): void {
    this.#isCatchingUp = isCatchingUp;
  }

  get wantedFrom(): number {
    return lowestHeightToKeep(this.#state, this.#retainByLimits, !this.#isCatchingUp);
  }

  /** The number of blocks below the head that `retainBlocks` and `pruneBelow` both keep. */
  get retainByConfig(): number {
    const { retainBlocks } = this.#options;
    const fittingBlocks = this.#state.head - this.#pruneBelow.height;
    return retainBlocks === 'all' ? fittingBlocks : Math.min(retainBlocks, fittingBlocks);
  }

  get #retainByLimits(): number {
    const { head } = this.#state;
    const { height, overridesPins } = this.#pruneBelow;
    const lowestPin = Math.min(...this.#log.pins.expireAndListHeights(head));
    const pinnedFrom = overridesPins ? Math.max(lowestPin, height) : lowestPin;
    return Math.max(this.#retainMin, this.retainByConfig, head - pinnedFrom);
  }

  get retainedFrom(): number {
    return this.#lowestIfKeeping(this.#retainByLimits, { keepsStable: !this.#isCatchingUp });
  }

  get prunableBelow(): number | null {
    const awaitsApplication = this.#retainFrom === undefined && this.#options.retainFrom !== undefined;
    return awaitsApplication ? null : this.#lowestIfKeeping(this.#retainMin, { keepsStable: false });
  }

  /** Returns the lowest height if the log kept this many blocks, and those of `retainFrom`. */
  #lowestIfKeeping(blocks: number, { keepsStable }: { keepsStable: boolean }): number {
    const from = this.#retainFrom ?? this.#options.retainFrom ?? Number.POSITIVE_INFINITY;
    return lowestHeightToKeep(this.#state, Math.max(blocks, this.#state.head - from), keepsStable);
  }

  /**
   * [LOG-8] Adds the deletions that housekeeping has planned, if they are ready and the retention still allows them.
   */
  addPurge(batch: Batch): void {
    const purge = this.#purge;
    this.#purge = undefined;
    const { bounds } = this.#state;
    if (purge === undefined || purge.to <= bounds.purged) return;

    // A pin or the application may have asked for these blocks since the plan was made.
    if (purge.to > this.retainedFrom) return;

    for (const key of purge.deletes) batch.delUnjournaled(key);
    const gaps = gapsWithout(bounds.gaps, { from: 0, to: purge.to - 1 });
    this.#state.bounds = { ...bounds, lowest: Math.max(bounds.lowest, purge.to), purged: purge.to, gaps };
    this.#log.damageTracker.blocks = gapsWithout(this.#log.damageTracker.blocks, { from: 0, to: purge.to - 1 });
    batch.putBounds(this.#state.bounds);
    this.#unreclaimed.bytes += purge.freedBytes;
  }

  /** Forgets the planned deletion, and the one that is being planned. Call this after a fill. */
  discardPlan(): void {
    this.#fillCount += 1;
    this.#purge = undefined;
  }

  /** Deletes the next blocks in a write batch of their own. Returns false if the retention allows no more. */
  async purgeNextBatch(): Promise<boolean> {
    await this.#housekeeping;
    this.#log.assertUsable();
    if (this.#state.bounds.purged >= this.retainedFrom) return false;

    if (this.#purge === undefined) await this.#planPurge();
    this.#log.assertUsable();
    await this.#log.writeEmptyBatch();
    return true;
  }

  /** Frees the disk space of all deleted blocks. */
  async reclaim(): Promise<void> {
    await this.#housekeeping;
    this.#log.assertUsable();

    // Pruning sealed blocks leaves nothing in the engine, and a needless compaction could fill the volume.
    const mayHaveGarbage = this.#unreclaimed.bytes > 0 || this.#log.view.sealed.length === 0;
    if (mayHaveGarbage && this.#unreclaimed.from < this.#state.bounds.purged)
      await this.#compactColumns(PURGED_COLUMNS);
  }

  /** Plans the next deletions and frees disk space, in the background. Never throws: an error only delays this work. */
  maybeStartHousekeeping(): void {
    if (this.#housekeeping !== undefined || this.#log.isClosing()) return;

    const isPurgeDue = this.#purge === undefined && this.#state.bounds.purged < this.retainedFrom;
    // A compaction needs room for a copy of the blocks that stay in its tables, so it waits for a long deletion.
    const isDeletionLong = this.retainedFrom - this.#state.bounds.purged > purgeHeightsMax;
    const isReclaimDue =
      this.#unreclaimed.bytes >= (isDeletionLong ? UNRECLAIMED_BYTES_MAX : this.#options.segmentBytes);
    if (!isPurgeDue && !isReclaimDue) return;

    const runHousekeeping = async (): Promise<void> => {
      // The sealer compacts the small records, but not before the log has had room for its migration.
      if (isReclaimDue) await this.#compactColumns(this.#state.format < FORMAT_VERSION ? PURGED_COLUMNS : ['body']);
      if (isPurgeDue) await this.#planPurge();
    };
    this.#housekeeping = runHousekeeping()
      .catch(() => {
        // Pruning waits. If the engine cannot read, the next read that matters reports the error.
      })
      .finally(() => {
        this.#housekeeping = undefined;
      });
  }

  async #planPurge(): Promise<void> {
    const fills = this.#fillCount;
    const purge = await planPurge(this.#log.kv, this.#state, this.retainedFrom);
    if (fills === this.#fillCount) this.#purge = purge;
  }

  /** Compacts the deleted heights of these columns. */
  async #compactColumns(columns: readonly Parameters<typeof keys.at>[0][]): Promise<void> {
    const { from } = this.#unreclaimed;
    const to = this.#state.bounds.purged;
    this.#unreclaimed = { from: to, bytes: 0 };
    // The last of the deletions may not be durable yet.
    await this.#log.lastBatch();
    for (const name of columns) await this.#log.kv.reclaim(keys.at(name, from), keys.at(name, to));
  }
}
