// The replica's two clocks (STALL-5). Timers run by the monotonic one, which nobody can set. The wall clock is for the time in blocks: what it shows is
// passed on as it is, for the core knows what the others' show (BLK-9).

import { asMillis, type Millis } from '../../protocol/base/types.ts';

export class Clock {
  readonly #readWall: () => number;
  readonly #monotonic: () => number;
  readonly #began: number;
  readonly #monotonicBegan: number;

  constructor({
    wall = () => Date.now(),
    monotonic = () => performance.now(),
  }: { wall?: () => number; monotonic?: () => number } = {}) {
    this.#readWall = wall;
    this.#monotonic = monotonic;
    this.#began = wall();
    this.#monotonicBegan = monotonic();
  }

  /** Whole milliseconds, never less than before, at the pace of the monotonic clock; since 1970 by the wall clock as it stood at the start. */
  now(): Millis {
    return asMillis(Math.floor(this.#now));
  }

  /** How far the wall clock is ahead of `now`, in whole milliseconds; negative: behind. */
  wallAheadMs(): number {
    return Math.round(this.#readWall() - this.#now);
  }

  get #now(): number {
    return this.#began + this.#monotonic() - this.#monotonicBegan;
  }
}
