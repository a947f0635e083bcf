// [PBFT-B-2] All limits on how far replicas work ahead of the decided head. They bound the memory that a faulty peer
// can make a replica use, and the size of proofs and of the vote guard's file.
//
// The limits depend on each other. For example, the guard must remember every height that a replica may have open. So
// the genesis document, the cores, the guard, the wire format and the simulator all take their numbers from here.

import { asHeight, type Height } from './types.ts';

/** The widest window that a genesis document permits. */
export const WINDOW_MAX = 64;

/**
 * Blocks that a follower accepts above its decided one: the most that a primary proposes. So one commit certificate
 * decides no more blocks than the headers of a proof can link (LINKS_MAX).
 */
export const ACCEPTED_MAX = WINDOW_MAX;

/**
 * Heights that the vote guard remembers:
 * twice as many as can be open, because it learns of a decision only once that is durable.
 */
export const GUARDED_HEIGHTS_MAX = 2 * ACCEPTED_MAX;

/** Votes and proposals are handled up to this many windows above the decided head, since a replica may lag by a few. */
const HORIZON_WINDOWS = 4;
/** Heights that a replica knows votes or values for, at most. */
export const HORIZON_MAX = HORIZON_WINDOWS * WINDOW_MAX;

/**
 * [REC-3] Returns the highest height that a replica handles when `height` is decided. No honest replica votes above it.
 */
export const horizonAbove = (height: Height, { window }: { readonly window: number }): Height =>
  asHeight(height + HORIZON_WINDOWS * window);

/**
 * [PBFT-PP-7] Checkpoint intervals above the last stable checkpoint in which a primary proposes;
 * a follower may know of it a little later.
 */
export const PROPOSED_INTERVALS = 4;
export const ACCEPTED_INTERVALS = PROPOSED_INTERVALS + 1;

/**
 * Returns how many blocks a replica holds above its decided one, at most: those that lead to the base of its view, and
 * those that it has accepted since.
 */
export const undecidedMax = ({
  checkpointInterval,
  window,
}: {
  readonly checkpointInterval: number;
  readonly window: number;
}): number => ACCEPTED_INTERVALS * checkpointInterval + HORIZON_WINDOWS * window;

/** The reads that may wait in a core. */
export const READS_PENDING_MAX = 1_024;
/** A read is refused after this many view timeouts, which leaves time to replace a failed leader. */
export const READ_TIMEOUTS_MAX = 4;

/** [CFT-S-5] A frame is slow if it has been arriving for this long. */
export const SLOW_FRAME_MS = 50;
