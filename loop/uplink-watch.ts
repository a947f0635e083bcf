// Follows the core's report on its uplink over time, in the daemon and in the simulator. It has two uses.
//
// The diagnosis reports an uplink only if it stays full, because short bursts are normal. And while the uplink is full,
// the answers to catch-up requests are paced. Those answers are outside the core's send window, so they would otherwise
// fill the queue in which votes wait. The pace is a little above that of the chain, so a lagging peer still catches up.

import type { ReplicaId } from '../protocol/base/types.ts';
import type { Core } from '../protocol/core.ts';

export const UPLINK_LIMITS = {
  /** An uplink is reported once it has been full for this long, with no longer break than `breakMs`. */
  reportMs: 2_000,
  breakMs: 1_000,
  /** The report and the pacing last for this long after the uplink was last full. */
  calmMs: 5_000,
  /**
   * One peer's answers get this many times the bytes that ordering can send to one peer.
   * All peers together then outrun the chain.
   */
  answerFactor: 1.25,
  /** A paced answer holds the blocks for this long, and at least one. */
  answerMs: 200,
} as const;

export class UplinkWatch {
  readonly #core: Pick<Core, 'uplink'>;
  /** Since when the uplink is full, and when it last was. */
  #full = { since: Number.NEGATIVE_INFINITY, at: Number.NEGATIVE_INFINITY };
  /** When each peer has paid for its answers. */
  readonly #paidAt = new Map<ReplicaId, number>();

  constructor(core: Pick<Core, 'uplink'>) {
    this.#core = core;
  }

  /** Call this after each step. `now` is in milliseconds of any clock, as in the other methods. */
  note(now: number): void {
    if (!this.#core.uplink().isFull) return;
    const goesOn = now - this.#full.at < UPLINK_LIMITS.breakMs || this.isFull(now);
    this.#full = { since: goesOn ? this.#full.since : now, at: now };
  }

  /** True if the uplink stays full. */
  isFull(now: number): boolean {
    const { since, at } = this.#full;
    return at - since >= UPLINK_LIMITS.reportMs && now - at < UPLINK_LIMITS.calmMs;
  }

  /**
   * [LINK-23] Returns the rate for one peer's answers, in bytes per ms. Infinity if ordering does not need the uplink.
   */
  #answerRate(now: number): number {
    if (now - this.#full.at >= UPLINK_LIMITS.calmMs) return Number.POSITIVE_INFINITY;
    return (UPLINK_LIMITS.answerFactor * this.#core.uplink().bytesPerSecond) / 1_000;
  }

  /** Returns the size at which an answer with several blocks should end. May be Infinity. */
  answerBytesMax(now: number): number {
    return UPLINK_LIMITS.answerMs * this.#answerRate(now);
  }

  /**
   * Returns how long an answer to this peer must wait, in whole ms.
   * `bytes` returns its size, and is called only if needed.
   */
  answerDelayMs(peer: ReplicaId, now: number, bytes: () => number): number {
    const rate = this.#answerRate(now);
    if (rate === Number.POSITIVE_INFINITY) return 0;
    const at = Math.max(now, this.#paidAt.get(peer) ?? now);
    this.#paidAt.set(peer, at + bytes() / rate);
    return Math.floor(at - now);
  }
}
