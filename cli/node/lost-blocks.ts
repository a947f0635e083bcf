// [DMG-13] Lets commands treat a lost block as a gap, as a running node does.
//
// The problem. An archive may hold the only copy of the history, and one flipped bit must not cost more than one block.
// So `backup`, `backup --check`, `restore` and `node repair` work with all sound blocks, and name the lost ones.
//
// A block is *lost* if the log held it, and damage has taken it. A pruned block is not lost, and neither is one that a
// checkpoint has skipped. Damage comes in two kinds:
//   a block's bytes or its proof   The open log shows a gap. A damaged segment stays as it is, with its sound blocks.
//   any other part of the engine   A node would build a new engine (storage/damage/rebuild.ts). A command does the
//                                  same with its private copy. The copy needs no promises, because a backup never votes.
// A command has no peers. So if the engine has lost the chain's state, the command fails, and the node must repair it.
//
// Example: a bit flips in block 9,000, which no peer has. The daily backup copies that segment, and its manifest lists
// the block as lost. A restored node serves the blocks around the gap, and asks its peers and sources for block 9,000.

import { rm } from 'node:fs/promises';
import { native } from '../../crypto/native.ts';
import type { OwnLog } from '../../daemon/node/own-log.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { type Gap, gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { isWriteAhead } from '../../storage/damage/engine-files.ts';
import { listDamagedCopies, setLogAside } from '../../storage/damage/preserve-files.ts';
import { restoreDecided } from '../../storage/damage/rebuild.ts';
import { openSalvage } from '../../storage/damage/salvage.ts';
import { isDamage, StorageError } from '../../storage/errors.ts';
import { type LogStore, openLogStore } from '../../storage/log-store.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { type HeightRange, overlaps, parseFileNames } from '../../storage/segments/names.ts';
import { CommandError } from '../shared/errors.ts';
import { openStoreOfCopy, withCheckedLog } from '../shared/node-files.ts';

/** A sentence names at most this many ranges. The manifest has them all. */
const NAMED_RANGES_MAX = 20;

/** A log whose engine belongs to this command alone. Its segments are only read. */
interface LogCopy {
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  readonly logDir: string;
  /** The segment files to check. */
  readonly segments: readonly HeightRange[];
  /** The files that have zeros for a sector that was unreadable in the original. */
  readonly unreadable?: readonly string[];
}

export interface SalvagedLog extends OwnLog {
  readonly lost: readonly Gap[];
  /** All damage that the check has found, also damage that has cost no block. */
  readonly findings: readonly StorageError[];
  readonly isRebuilt: boolean;
}

/** Checks the copy, gives it a new engine if it needs one, and runs `use`. @throws StorageError */
export async function withSalvagedLog<Result>(
  copy: LogCopy,
  use: (salvaged: SalvagedLog) => Promise<Result>,
): Promise<Result> {
  const { genesis, logDir, segments } = copy;
  const findings: StorageError[] = [];
  const checkAndUse = (lostInRebuild: readonly Gap[] | null) =>
    withCheckedLog(
      { genesis, config: { logDir, retainBlocks: 'all' } },
      null,
      (own) => {
        const lost = own.log.damaged.reduce(withGap, lostInRebuild ?? []);
        return use({ ...own, lost, findings, isRebuilt: lostInRebuild !== null });
      },
      { segments, isCopy: true, onDamage: (error) => findings.push(error) },
    );

  try {
    // [DMG-17] An engine would take those zeros for an interrupted write, and drop all that follows.
    const why = copy.unreadable?.find((name) => isWriteAhead(name) || name.includes('MANIFEST'));
    if (why !== undefined) throw new StorageError('storage-damaged', { kind: 'engine', why });
    return await checkAndUse(null);
  } catch (error) {
    if (!isDamage(error)) throw error;
    findings.push(error);
    await setLogAside(logDir);
    const folder = listDamagedCopies(logDir)[0]!; // just made
    const lost = await tryRebuildEngine(copy, folder);
    // The old files stay, so that a node from a forced restore can go on with their repair.
    if (lost === null) throw error;
    await rm(folder, { recursive: true });
    return checkAndUse(lost);
  }
}

/** Returns the blocks that the old engine in `folder` had, and the new one lacks. Null if too little is left for a log. */
async function tryRebuildEngine({ genesis, epochs, logDir }: LogCopy, folder: string): Promise<readonly Gap[] | null> {
  const chain = { sha256: native.sha256, chainId: genesis.chainId };
  const names = await segmentFolderOf(logDir).list();
  const salvage = await openSalvage(folder, chain);

  try {
    // Without a checkpoint, the state would have to be computed from all old blocks, which may take days.
    const { lowest, gaps, head } = await salvage.readExtent();
    const hasCheckpoint = (await salvage.readCheckpointAbove(asHeight(0))).length > 0;
    if (!hasCheckpoint && (head === 0 || lowest > 1 || names.length > 0)) return null;

    const kv = await openStoreOfCopy(logDir);
    let log: LogStore | undefined;
    try {
      ({ log } = await openLogStore(kv, { ...chain, floor: null, retainBlocks: 'all', retainFrom: 0, onDamage() {} }));
      await restoreDecided(log, salvage, { crypto: native, genesis, epochs });

      const pruned = { from: 0, to: Math.max(lowest - 1, parseFileNames(names, 'pruned').at(-1)?.to ?? 0) };
      const lacking = log.head < head ? withGap(log.gaps, { from: log.head + 1, to: head }) : log.gaps;
      return [pruned, ...gaps].reduce(gapsWithout, lacking);
    } finally {
      await (log ?? kv).close();
    }
  } finally {
    await salvage.close();
  }
}

/**
 * Returns the lost blocks of a node's checked log, or of its copy. A node that has built a new engine keeps the old
 * files until its gaps are filled (DMG-4), so those gaps are lost blocks too. A gap at the start may be pruned.
 */
export function listLostBlocks(log: LogStore, nodeLogDir: string): readonly Gap[] {
  const isRepairUnfinished = listDamagedCopies(nodeLogDir).length > 0;
  return log.gaps.filter(({ from }) => isRepairUnfinished && from > log.lowest).reduce(withGap, log.damaged);
}

/** True if one of the findings is of this segment file. */
export function isSegmentDamaged(file: HeightRange, findings: readonly StorageError[]): boolean {
  const ofSegments = findings.filter(({ fields }) => fields.kind === 'segment');
  const heights = ofSegments.map(({ fields }) => ({ from: fields.height as number, to: fields.to as number }));
  return overlaps(heights, file);
}

/** Returns words such as "7, 20 to 23". */
export function describeHeights(all: readonly Gap[]): string {
  const ranges = all.slice(0, NAMED_RANGES_MAX).map(({ from, to }) => (from === to ? `${from}` : `${from} to ${to}`));
  const more = all.length > ranges.length ? ` and ${all.length - ranges.length} more ranges` : '';
  return `${ranges.join(', ')}${more}`;
}

/** Returns a sentence such as "blocks 7, 20 to 23 are lost". */
export function describeLostBlocks(lost: readonly Gap[]): string {
  const isOneBlock = lost.length === 1 && lost[0]!.from === lost[0]!.to;
  return isOneBlock ? `block ${describeHeights(lost)} is lost` : `blocks ${describeHeights(lost)} are lost`;
}

/** Returns the error with which a command ends after it has done all its work. `result` says what it has achieved. */
export const blocksLostError = (lost: readonly Gap[], result: string): CommandError =>
  new CommandError({
    code: 'blocks-lost',
    sentence: `${result}, but ${describeLostBlocks(lost)} in the backup`,
    remedy:
      'A restored node serves all other blocks, and fetches the lost ones from any node that has them. Keep the ' +
      'older backups, which may have them too (docs/manual/recover.md#lost-blocks).',
  });
