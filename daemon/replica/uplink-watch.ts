// Follows the core's report on its uplink over time. The diagnosis reports an uplink only if it stays full, because
// short bursts are normal.

import type { Core } from '../../protocol/core.ts';

export const UPLINK_LIMITS = {
  /** An uplink is reported once it has been full for this long, with no longer break than `breakMs`. */
  reportMs: 2_000,
  breakMs: 1_000,
  /** The report lasts for this long after the uplink was last full. */
  calmMs: 5_000,
} as const;

export class UplinkWatch {
  readonly #core: Pick<Core, 'uplinkLoad'>;
  /** Since when the uplink is full, and when it last was. */
  #full = { since: Number.NEGATIVE_INFINITY, at: Number.NEGATIVE_INFINITY };

  constructor(core: Pick<Core, 'uplinkLoad'>) {
    this.#core = core;
  }

  /** Call this after each step. `now` is in milliseconds of any clock, as in the other methods. */
  sample(now: number): void {
    if (!this.#core.uplinkLoad().isFull) return;
    const isOngoing = now - this.#full.at < UPLINK_LIMITS.breakMs || this.isFull(now);
    this.#full = { since: isOngoing ? this.#full.since : now, at: now };
  }

  /** True if the uplink stays full. */
  isFull(now: number): boolean {
    const { since, at } = this.#full;
    return at - since >= UPLINK_LIMITS.reportMs && now - at < UPLINK_LIMITS.calmMs;
  }
}
