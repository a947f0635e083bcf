// The state that the log's writer keeps in memory, so that a write rarely needs a read. recover.ts builds it from the
// disk, and apply.ts advances it.
//
// It also tracks the versions of the replicated state's chunks. A checkpoint writes only the chunks that have changed,
// so a chunk's value at a checkpoint is its newest version at or below that height. For example, a chunk has
// versions 64, 128 and 320, and the last two stable checkpoints are 256 and 320. Then 256 needs version 128, and only
// version 64 may be deleted.

import type { Hash } from '../protocol/base/types.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import type { JournalItem } from './journal.ts';
import type { LogBounds } from './layout.ts';
import type { PendingBlocks } from './recent.ts';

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

/**
 * Moves the versions older than what the last two stable checkpoints need to the garbage,
 * except those of `pinned` checkpoints.
 */
export function retireChunks(state: LogState, pinned: readonly number[] = []): void {
  for (const [chunk, versions] of state.chunkVersions) {
    let keepFrom = 0;
    for (let i = 0; i < versions.length; i++) if (versions[i]! <= state.previousStable) keepFrom = i;
    const needed = pinned.map((at) => versions.findLastIndex((height) => height <= at));
    const kept = versions.filter(
      (height, i) => (i >= keepFrom || needed.includes(i)) && height >= state.bounds.chunkFloor,
    );
    if (kept.length === versions.length) continue;
    for (const height of versions) if (!kept.includes(height)) state.chunkGarbage.push({ chunk, height });
    if (kept.length === 0) state.chunkVersions.delete(chunk);
    else state.chunkVersions.set(chunk, kept);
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
