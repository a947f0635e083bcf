// The one clock that a node compares with the time of blocks.
//
// Any host's clock may be wrong. A fast one would ask for block after block, because a deadline seems to have passed.
// A slow one would sign bundles that have already expired. So the APIs and the application use the quorum's clock
// (BLK-9), which f wrong clocks cannot move. A member reads that clock from its core, and an observer from the signed
// heads of other nodes (gateway/relay.ts). hosting/ passes it on to the application.
//
// The clock is unknown from a node's start until a quorum has answered. If the quorum is lost later, the last reading
// runs on with the monotonic clock.
//
// The linter forbids `Date.now()` wherever blocks are served (test/project/quorum-clock.grit).

import type { ReplicaPort } from '../ports.ts';

/** A reading sorts the members' clocks, and every request asks for the time. So a reading is used for this long. */
const READING_MS = 50;

export class QuorumClock {
  readonly #readQuorumTime: () => number | null;
  /** The last reading minus the monotonic clock. */
  #aheadMs: number | null = null;
  #readAt = Number.NEGATIVE_INFINITY;

  /** `read` returns the quorum's time, or null while no quorum answers. */
  constructor(read: () => number | null) {
    this.#readQuorumTime = read;
  }

  /** Returns whole milliseconds since 1970, or null before the first reading. A corrected clock can set it back. */
  now(): number | null {
    const at = performance.now();
    const time = at < this.#readAt + READING_MS ? null : this.#readQuorumTime();
    if (time !== null) {
      this.#aheadMs = time - at;
      this.#readAt = at;
    }
    return this.#aheadMs === null ? null : Math.floor(at + this.#aheadMs);
  }
}

/** Returns this host's own time. It is for people and for local files, and never for a comparison with a block. */
export const hostTime = (): number => Date.now();

/**
 * Returns the time that a block would get now, which is never before that of the last block.
 * Like a core (BLK-9), a node that has never heard a quorum has only its own clock.
 */
export const nextBlockTime = (replica: Pick<ReplicaPort, 'chainTime' | 'quorumTime'>): number =>
  Math.max(replica.chainTime(), replica.quorumTime() ?? hostTime());
