// The state that the log's writer keeps in memory, so that a write rarely needs a read. recover.ts builds it from the
// disk, and apply.ts advances it.
//
// It also tracks the versions of the replicated state's chunks. A checkpoint writes only the chunks that have changed,
// so a chunk's value at a checkpoint is its newest version at or below that height. For example, a chunk has
// versions 64, 128 and 320, and the last two stable checkpoints are 256 and 320. Then 256 needs version 128, and only
// version 64 may be deleted.
//
// A node that catches up gets no certificates for its checkpoints. So beside the stable ones, only the newest 16 keep
// their state, and an older one can no longer become stable (LOG-8).

import type { Hash } from '../protocol/base/types.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import type { JournalItem } from './journal.ts';
import type { LogBounds, SealedRecord } from './layout.ts';
import type { PendingBlocks } from './recent.ts';

export const RECENT_CHECKPOINTS = 16;

export interface WrittenCheckpoint {
  readonly height: number;
  /** The write batch that wrote it; 0 if the journal no longer has that. */
  readonly sequence: number;
}

/** Belongs to the writer: it runs ahead of what is durable while a write is in flight. Readers have their own view. */
export interface LogState {
  position: LogPosition;
  /** Lowest journal sequence that is still here. */
  journalFirst: number;
  /** The highest decided height; 0 before the first. */
  head: number;
  /** Hash of the decided head; null before the first. */
  headHash: Hash | null;
  bounds: LogBounds;
  sealed: SealedRecord;
  /** The number in the meta record. */
  format: number;
  /** The newest checkpoints at or below the head, stable or not, the newest first. At most RECENT_CHECKPOINTS. */
  checkpoints: readonly WrittenCheckpoint[];
  /** Heights of the newest stable checkpoint and of the one before; 0: none. */
  stable: number;
  previousStable: number;
  /** Write batches that wrote those two; 0: none, or no longer in the journal. */
  stableSequence: number;
  previousStableSequence: number;
  /** Heights above the head with an accepted entry on disk. */
  readonly accepted: Set<number>;
  /** The journal's items for the hard state and the acceptances, by key. */
  readonly promises: Map<string, JournalItem>;
  readonly pending: PendingBlocks;
  /** Heights of the versions of each state chunk, rising. */
  readonly chunkVersions: Map<number, number[]>;
  /** Versions that no recovery can need any more, to be deleted a few at a time. */
  chunkGarbage: { readonly chunk: number; readonly height: number }[];
}

/** Returns the height of the checkpoint from which a restart begins, or 0. */
export const newestCheckpoint = ({ checkpoints }: LogState): number => checkpoints[0]?.height ?? 0;

/** Returns the checkpoint below which only stable and pinned ones keep their state. */
export function oldestKeptCheckpoint(state: LogState): WrittenCheckpoint {
  const oldest = state.checkpoints[RECENT_CHECKPOINTS - 1];
  if (oldest !== undefined && oldest.height > state.previousStable) return oldest;
  return { height: state.previousStable, sequence: state.previousStableSequence };
}

/** True if the log keeps the state of a checkpoint at this height. */
export const keepsStateAt = (state: LogState, height: number, pinned: readonly number[]): boolean =>
  height >= oldestKeptCheckpoint(state).height || [state.stable, state.previousStable, ...pinned].includes(height);

/** Moves the versions that no kept or `pinned` checkpoint needs to the garbage. */
export function markObsoleteChunks(state: LogState, pinned: readonly number[] = []): void {
  const oldest = oldestKeptCheckpoint(state).height;
  const older = [state.stable, state.previousStable, ...pinned];

  for (const [chunk, versions] of state.chunkVersions) {
    let keepFrom = 0;
    for (let i = 0; i < versions.length; i++) if (versions[i]! <= oldest) keepFrom = i;
    const needed = older.map((at) => versions.findLastIndex((height) => height <= at));
    const keptVersions = versions.filter(
      (height, i) => (i >= keepFrom || needed.includes(i)) && height >= state.bounds.chunkFloor,
    );
    if (keptVersions.length === versions.length) continue;

    for (const height of versions) if (!keptVersions.includes(height)) state.chunkGarbage.push({ chunk, height });
    if (keptVersions.length === 0) state.chunkVersions.delete(chunk);
    else state.chunkVersions.set(chunk, keptVersions);
  }
}

export function addChunkVersion(state: LogState, chunk: number, height: number): void {
  const versions = state.chunkVersions.get(chunk);
  if (versions === undefined) state.chunkVersions.set(chunk, [height]);
  else if (!versions.includes(height)) {
    versions.push(height);
    versions.sort((a, b) => a - b);
  }

  // A version that is rewritten before its deletion is no longer garbage.
  if (state.chunkGarbage.length > 0) {
    state.chunkGarbage = state.chunkGarbage.filter((old) => old.chunk !== chunk || old.height !== height);
  }
}
