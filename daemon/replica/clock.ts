// The replica's two clocks (STALL-3). Timers use the monotonic clock, which nobody can set. So if NTP or an operator
// sets the time, no timeout fires early or late.
//
// Block times use the wall clock. The core gets that clock as an offset from the monotonic one, as an input that the
// flight recorder can keep. The value is passed on uncorrected, because the core compares it with the peers' clocks
// (BLK-9).

import { asMillis, type Millis } from '../../protocol/base/types.ts';

export class Clock {
  readonly #readWall: () => number;
  readonly #monotonic: () => number;
  readonly #began: number;
  readonly #monotonicBegan: number;
  #aheadMs = 0;

  constructor({
    wall = () => Date.now(),
    monotonic = () => performance.now(),
  }: { wall?: () => number; monotonic?: () => number } = {}) {
    this.#readWall = wall;
    this.#monotonic = monotonic;
    this.#began = wall();
    this.#monotonicBegan = monotonic();
  }

  /**
   * Returns whole milliseconds since 1970: the wall clock at the start, plus the monotonic time since then.
   * Never decreases.
   */
  now(): Millis {
    return asMillis(Math.floor(this.#now));
  }

  /**
   * How far the wall clock is ahead of `now`, in whole milliseconds; negative: behind. A change of one millisecond is
   * ignored, because the wall clock has no finer steps.
   * Otherwise every other step of the core would get, and record, a new value.
   */
  wallAheadMs(): number {
    const aheadMs = Math.round(this.#readWall() - this.#now);
    if (Math.abs(aheadMs - this.#aheadMs) > 1) this.#aheadMs = aheadMs;
    return this.#aheadMs;
  }

  get #now(): number {
    return this.#began + this.#monotonic() - this.#monotonicBegan;
  }
}
