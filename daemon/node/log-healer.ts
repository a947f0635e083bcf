// [DMG-3] Takes a node's log from damaged to whole. One `LogHealer` lives as long as the process, across all its roles.
//
// A damaged block or segment needs nothing from this file but the record: the log shows a gap, and backfill.ts fills
// it. All other damage needs a new engine, which no role may have open meanwhile:
//
//   1. If the volume has room, the healer interrupts the running role, and lifecycle.ts calls `rebuildLogIfDamaged`.
//   2. `rebuildLogIfDamaged` sets the files aside, and builds a new log from their sound records
//      (storage/damage/rebuild.ts). If the state is lost, the node observes until it has one (state-repair.ts), and
//      comes back to step 2.
//   3. `rebuildLogIfDamaged` settles the promises, the undecided records on which this member's votes depend:
//        the journal proves them whole   The new log gets them, and the vote guard gets a floor in the new log.
//        their epoch has ended           They no longer matter.
//        otherwise, under PBFT           The key gives up the view of those votes (REC-6).
//        otherwise                       The node observes, and comes back to step 2 when it has more blocks.
//   4. The node runs, and fetches what it lacks. If its head stands still below a block that only the old files have,
//      the node comes back to step 2.
//   5. When a pass of the scrubber finds the engine whole, the old files are deleted.
//
// A read error may be temporary. So the healer tries the unreadable sectors of the old files again, now and then and
// before step 5. If the disk reads one of them, the node comes back to step 2.
//
// Invariants:
//   - Until step 3 has succeeded, the guard's floor names a position in the old log. The new log cannot meet that
//     floor, so no crash and no lost file lets a member start without its promises.
//   - The old files are only read. Every step can therefore be repeated after a crash.
//
// Example: under Raft, a sector of a follower's write-ahead log is destroyed, and with it block 67 of 70. The new log
// ends at 66. The node observes until its log has block 70, takes its term, vote and entries from the old files, and
// votes again. If the sector had held the last write batch, the node would observe until the next epoch.
//
// REASONS
//
// Damage in the engine needs a new engine, because no write removes a changed key from a table. Also, an engine that
// has met a damaged table may refuse all writes.
//
// An unreadable sector is ordinary damage. One reader, `storage/stored-file.ts`, gives zeros for that sector alone, and
// the checksums do the rest. The sign-state uses that reader too, so `keys/` imports `storage/`.
//
// A lost state comes from a peer's checkpoint, because a replay takes days for a year of blocks. The replay is the last
// resort, and runs with open ports (`daemon/node/state-repair.ts`).
//
// A change of the engine uses the same rebuild, which needs only the old engine's files, and not its binary.
//
// ALTERNATIVES
//   - The engines' own `repair` changes the files that may hold the only copy, and drops a whole table that has lost
//     its footer.
//   - A synced write of the sign-state for each acceptance would double the syncs of crash-fault mode. It would still
//     not cover the last write batch, since both files are written in parallel.

import { existsSync } from 'node:fs';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Backoff } from '../../client/net/backoff.ts';
import { native } from '../../crypto/native.ts';
import { encodeSignState, type SignState, stateAfterLogLoss } from '../../keys/guard/sign-state.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { asEpoch, asHeight, type Epoch } from '../../protocol/base/types.ts';
import { gapsWithout } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX } from '../../protocol/chain/provable.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import {
  checkAndHardLinkFiles,
  listDamagedCopies,
  removeHardLinks,
  setLogAside,
} from '../../storage/damage/preserve-files.ts';
import {
  type RebuildContext,
  type RestoredLog,
  restoreDecided,
  restoreOldBlocks,
  restorePromises,
} from '../../storage/damage/rebuild.ts';
import { replayState } from '../../storage/damage/replay.ts';
import { openSalvage, type Salvage } from '../../storage/damage/salvage.ts';
import { describeStorageDamage, isDamage, noSpaceError, type StorageError } from '../../storage/errors.ts';
import { directoryBytes } from '../../storage/files.ts';
import { noPosition, readJournal, requiredPositions } from '../../storage/journal.ts';
import { type LogStore, openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { DamageRecord } from '../shared/damage-record.ts';
import { pruneClosedLog, readDiskSpace, segmentBytesMaxOf } from './disk.ts';
import { readEpochs } from './epoch-files.ts';
import { deleteLastWriteFile, readLastWrite } from './last-write.ts';
import { type OpenSignState, type OwnKey, withSignStates } from './node-keys.ts';

/** A disk that destroys this many logs before one is whole needs its operator. */
const ASIDES_MAX = 8;
/** This file, among the old ones, says that step 3 has succeeded. A log that misses its floor later is damaged anew. */
const SETTLED = 'settled';
/** A read of a bad sector can block a disk for seconds. */
const REREAD_PAUSES = { firstMs: 2_000, maxMs: 3_600_000 };

/**
 * Returns the free bytes that the repair of an engine of this size needs. The index of the old records and the new log
 * each take a little more than the old engine, and both need room for their write-ahead logs and compactions.
 */
export const bytesNeededForRepair = (engineBytes: number): number =>
  2.25 * engineBytes + Math.min(engineBytes, 512 << 20) + (16 << 20);

/** Returns the free bytes that a repair or a conversion needs, and those that the volume has. */
export async function measureRoomForRepair(config: NodeConfig) {
  const { logDir } = config;
  const { free, reserve } = await readDiskSpace({ ...config, ...(existsSync(logDir) && { dataDir: logDir }) });
  const needed = reserve + bytesNeededForRepair(await directoryBytes(logDir, SEGMENTS_FOLDER).catch(() => 0));
  return { needed, free };
}

/** A member observes until its log is in this epoch, or has this height. */
export interface AwaitedLog {
  readonly epoch: Epoch;
  readonly height: number | undefined;
  /** [DMG-11] True if the log has lost its state. Then only the height counts, and a state near it is enough. */
  readonly lacksState?: boolean;
}

export class LogHealer {
  readonly damage: DamageRecord;
  /** Set while the log lacks its state, or the promises are not settled. */
  awaited: AwaitedLog | null = null;
  /** Counts the reports of damage, so that the scrubber can tell a pass without any. */
  findings = 0;
  readonly #config: NodeConfig;
  readonly #logger: Logger;
  /** The old files that this process has read, by folder. */
  readonly #salvages = new Map<string, Salvage>();
  /** The damage that needs a new log. */
  #cause: StorageError | null = null;
  #hasFailed = false;
  #hasReportedRoom = false;
  readonly #rereadBackoff = new Backoff(REREAD_PAUSES);
  #rereadAt = 0;
  #interruption = new AbortController();
  /** The log's head after the last `rebuildLogIfDamaged`, and at the last `advanceRepair`. */
  readonly #heads = { prepared: 0, seen: 0 };
  /**
   * For each gap at the last `advanceRepair`: its last height, and the highest stored one that could prove its blocks.
   */
  #gapEnds: readonly string[] = [];

  constructor(config: NodeConfig, logger: Logger) {
    this.#config = config;
    this.#logger = logger;
    this.damage = new DamageRecord(config.dataDir, logger);
  }

  /** Aborts when the current role must end for `rebuildLogIfDamaged`. */
  get signal(): AbortSignal {
    return this.#interruption.signal;
  }

  /** The log's `onDamage`. */
  readonly onDamage = (error: StorageError, isGap: boolean): void => {
    this.findings += 1;
    void this.damage.recordDamage('log', describeStorageDamage(error));
    if (isGap || this.#cause !== null) return;
    this.#cause = error;
    this.#logger.warn({ error: error.message }, 'a new log will be built, if the volume has room for the repair');
  };

  /** Reports damage that has ended a role, or has kept one from starting. */
  onFatalDamage(error: StorageError): void {
    this.onDamage(error, false);
    this.#hasFailed = true;
  }

  /**
   * Call this once a second while a role runs. Returns true if the log lacks nothing that the damage has taken.
   * `wantedGaps` leaves out the gaps that the node never fills.
   */
  async advanceRepair(log: LogStore, wantedGaps = () => log.gaps): Promise<boolean> {
    // Without room, a node that can still vote must not give up its log.
    if (this.#cause !== null) await this.#interruptRoleIfRepairFits();

    if (performance.now() >= this.#rereadAt) await this.#interruptRoleIfMoreIsReadable();

    if (this.awaited?.lacksState) return false;

    const isStuck = log.head === this.#heads.seen && log.head > this.#heads.prepared;
    this.#heads.seen = log.head;

    const ends = this.#gapEnds;
    this.#gapEnds = log.gaps.map(({ to }) => `${to} ${Math.min(log.head, to + CERTIFIED_RUN_MAX)}`);
    const hasMoved = this.#gapEnds.some((end) => !ends.includes(end));

    let isComplete =
      this.#cause === null && this.awaited === null && log.damaged.length === 0 && !log.hasDamagedSegments;
    for (const [folder, salvage] of this.#salvages) {
      // By deleting the folder, the operator gives up the blocks that no node has.
      if (!existsSync(folder)) continue;

      const next = asHeight(log.head + 1);
      if (isStuck && ((await salvage.readDecided(next)) ?? (await log.readFromSegment(next))) !== undefined)
        this.#interruption.abort();

      // A checkpoint from peers has skipped blocks, which only the old files may have. Or a peer has supplied a block
      // that proves the blocks below it.
      if (hasMoved) await restoreOldBlocks(log, salvage);

      const { lowest, gaps, head } = await salvage.readExtent();
      const unpruned = gapsWithout(wantedGaps(), { from: 0, to: lowest - 1 });
      const owed = gaps.reduce(gapsWithout, unpruned);
      isComplete &&= log.head >= head && owed.length === 0 && !(await salvage.hasBlockMissingIn(log, unpruned));
    }
    return isComplete;
  }

  /** [DMG-11] Begins a replay at the log's head, from the segments and the old files. */
  replayState(log: LogStore, context: RebuildContext): ReturnType<typeof replayState> {
    return replayState(log, [...this.#salvages.values()], context);
  }

  /** Closes the gap below a checkpoint that the log has just installed, from the segments and the old files. */
  async restoreOldBlocks(log: LogStore): Promise<void> {
    for (const salvage of this.#salvages.values()) await restoreOldBlocks(log, salvage);
  }

  /**
   * [DMG-4] Deletes the old files, unless the disk now reads more of them. Then the node goes back to step 2.
   * Call this only when the log is complete, and all of it was checked.
   */
  async finishRepair(): Promise<void> {
    if (await this.#interruptRoleIfMoreIsReadable()) return;

    for (const [folder, salvage] of this.#salvages) {
      this.#salvages.delete(folder);
      await salvage.close();
      await rm(folder, { recursive: true, force: true });
    }
    this.#rereadBackoff.reset();
    await this.damage.recordHealed('log');
  }

  /** Runs steps 2 and 3 if they are due. Call this before each role. @throws StorageError, GuardError */
  async rebuildLogIfDamaged(genesis: Genesis, keys: readonly OwnKey[]): Promise<void> {
    const { logDir } = this.#config;
    this.#interruption = new AbortController();
    this.awaited = null;

    // The old log may still serve the next role, which will find the damage again.
    if (this.#cause !== null && !this.#hasFailed && (await this.#findRepairObstacle()) !== null) this.#cause = null;
    this.#hasFailed = false;
    if (this.#cause === null && listDamagedCopies(logDir).length === 0) return;

    await withSignStates(this.#config, keys, genesis.chainId, async (files) => {
      do {
        await this.damage.recordDamage('log', 'an unfinished repair');
        if (this.#cause !== null) await this.#setLogAsideOrThrow();
        this.#cause = null;
        await this.#rebuildLog(genesis, files).catch((error) =>
          isDamage(error) ? this.onDamage(error, false) : Promise.reject(error),
        );
      } while (this.#cause !== null);
    });
  }

  async #interruptRoleIfRepairFits(): Promise<void> {
    const obstacle = await this.#findRepairObstacle();
    if (obstacle === null) this.#interruption.abort();
    else if (!this.#hasReportedRoom)
      this.#logger.error(
        { code: obstacle.code, ...obstacle.fields },
        'the repair waits: enlarge or replace the volume',
      );
    this.#hasReportedRoom = obstacle !== null;
  }

  /** Tries the unreadable sectors of the old files again. Returns true if the disk now reads one of them. */
  async #interruptRoleIfMoreIsReadable(): Promise<boolean> {
    if (this.#salvages.size === 0) return false;
    this.#rereadAt = performance.now() + this.#rereadBackoff.takePauseMs();

    for (const salvage of this.#salvages.values()) {
      if (!(await salvage.isIndexOutdated())) continue;
      this.#interruption.abort();
      return true;
    }
    return false;
  }

  async #setLogAsideOrThrow(): Promise<void> {
    const missingBytes = await measureRoomForRepair(this.#config).then(({ needed, free }) => needed - free);
    if (missingBytes > 0) await pruneClosedLog(this.#config, missingBytes, this.#logger);
    const obstacle = await this.#findRepairObstacle();
    if (obstacle !== null) throw obstacle;
    await setLogAside(this.#config.logDir);
  }

  /** Returns the reason why the damaged engine must not be replaced now, or null. */
  async #findRepairObstacle(): Promise<StorageError | null> {
    if (listDamagedCopies(this.#config.logDir).length >= ASIDES_MAX) return this.#cause;

    const { needed, free } = await measureRoomForRepair(this.#config);
    return free >= needed ? null : noSpaceError('repairing the damaged engine', needed, free);
  }

  async #rebuildLog(genesis: Genesis, files: readonly OpenSignState[]): Promise<void> {
    const { logDir, dataDir, epochsFile } = this.#config;
    const chain = { sha256: native.sha256, chainId: genesis.chainId };
    const epochs = (await readEpochs(epochsFile, genesis, this.#logger)) ?? new EpochChain({ genesis, crypto: native });
    const reached = { floor: files[0]?.state.floor ?? null, lastWrite: await readLastWrite(dataDir) };
    const folders = listDamagedCopies(logDir);
    const settled = join(folders[0]!, SETTLED); // `rebuildLogIfDamaged` has found a folder, or made one

    await checkAndHardLinkFiles(logDir, true);
    const kv = await openStore(logDir, { onFallback: (warning) => this.#logger.warn({}, warning) });
    let log: LogStore | undefined;
    try {
      const meetsFloors = await readJournal(kv, { ...chain, ...reached }).catch((error) => {
        if (existsSync(settled) || !['storage-lost-writes', 'storage-floor-passed'].includes(error.code)) throw error;
      });

      const floor = meetsFloors ? reached.floor : null;
      // The application's height is not known, so nothing may be pruned.
      const retention = { retainBlocks: 'all', retainFrom: 0, segmentBytes: segmentBytesMaxOf(this.#config) } as const;
      const onDamage = (error: StorageError) => void this.damage.recordDamage('log', describeStorageDamage(error));
      ({ log } = await openLogStore(kv, { ...chain, ...retention, floor, onDamage }));

      const results: RestoredLog[] = [];
      for (const folder of folders) {
        this.#logger.warn({ folder }, 'taking the sound records from a damaged log');
        const known = this.#salvages.get(folder);
        const isOutdated = await known?.isIndexOutdated();
        if (isOutdated) await known?.close();
        const salvage = known === undefined || isOutdated ? await openSalvage(folder, chain) : known;
        this.#salvages.set(folder, salvage);
        results.push(await restoreDecided(log, salvage, { crypto: native, genesis, epochs }));
      }
      this.#heads.prepared = log.head;

      // The oldest files come last, and have seen all that the others have added.
      const { document, stateGoal } = results.at(-1)!; // there is a folder
      const floors = requiredPositions(reached);
      const hasVotedWithNewLog = meetsFloors && floors.length > 0;
      if (stateGoal !== null && !hasVotedWithNewLog)
        this.awaited = { epoch: document.epoch, height: stateGoal, lacksState: true };
      else if (!meetsFloors) this.awaited = await this.#restorePromises(log, document, files, floors);
      this.#logger.warn({ height: log.head, gaps: log.gaps, awaited: this.awaited }, 'the new log is built');
      await removeHardLinks(logDir, false);

      if (this.awaited !== null) return;
      for (const folder of folders) await writeFile(join(folder, SETTLED), '');
      await this.damage.recordHealed('promises');
    } finally {
      await (log ?? kv).close();
    }
  }

  /** [DMG-7] Step 3. `own` is the epoch of the new log. */
  async #restorePromises(
    log: LogStore,
    own: EpochDocument,
    files: readonly OpenSignState[],
    floors: readonly LogPosition[],
  ): Promise<AwaitedLog | null> {
    const latest = files[0]!; // there is a floor
    const writeSignState = ({ file }: OpenSignState, state: SignState) => file.write(encodeSignState(state));

    // The floor belongs to the first log that was set aside since the promises were last settled [DMG-9].
    const folder = listDamagedCopies(this.#config.logDir).findLast((each) => !existsSync(join(each, SETTLED)));
    await this.#salvages.get(folder ?? '')?.assertJournalHasFloor(latest.state.floor);

    // From now on the sign-state alone says how far the old log had come.
    await writeSignState(latest, { ...latest.state, floor: floors.at(-1)! });
    await deleteLastWriteFile(this.#config.dataDir);

    let result: 'taken' | 'lost' | number = 'lost';
    for (const salvage of this.#salvages.values()) {
      // [DMG-17] In crash-fault mode the floors may lag, so they do not show that no vote depends on the lost end.
      const mayLackPromises = salvage.isEndUnreadable && !isByzantine(own.protocol);
      if (result === 'lost' && !mayLackPromises) result = await restorePromises(log, salvage, floors);
    }

    const height = typeof result === 'number' ? result : undefined;
    const { epoch } = latest.state.marks;
    if (result !== 'taken' && own.epoch < epoch) return { epoch, height };
    if (result !== 'taken' && own.epoch === epoch && !isByzantine(own.protocol)) {
      await this.damage.recordDamage(
        'promises',
        `no vote before ${height === undefined ? 'the next epoch' : `block ${height}`}`,
      );
      return { epoch: asEpoch(epoch + 1), height };
    }

    for (const other of files.slice(1)) await writeSignState(other, { ...other.state, floor: noPosition });

    // Sealing goes on meanwhile, and must not trim the journal past the new floor.
    log.moveFloor(log.position);
    await writeSignState(
      latest,
      result === 'taken' ? { ...latest.state, floor: log.position } : stateAfterLogLoss(latest.state),
    );
    return null;
  }
}
