// The clocks of one replica, as in daemon/replica/clock.ts: a monotonic one, which may run fast or slow, and a wall clock, which may be set.

import { asMillis, type Millis } from '../protocol/base/types.ts';
import type { Timeline } from './timeline.ts';

export class SimClock {
  readonly #timeline: Timeline;
  /** How fast it runs: 1 is right, 1.01 gains ten milliseconds a second. */
  rate = 1;
  /** How far its wall clock has been set forward, in milliseconds; negative: back. */
  offsetMs = 0;
  #at: number;
  #seenAt: number;
  #runs = true;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
    this.#at = timeline.now;
    this.#seenAt = timeline.now;
  }

  /** The process has ended: the clock of the next one begins with what the wall clock shows then. */
  stop(): void {
    this.#runs = false;
  }

  #look(): void {
    const { now } = this.#timeline;
    if (!this.#runs) [this.#runs, this.#at, this.#seenAt] = [true, now + this.offsetMs, now];
    // Asked several times in each turn, and nothing has gone by since.
    if (now === this.#seenAt) return;
    this.#at += (now - this.#seenAt) * this.rate;
    this.#seenAt = now;
  }

  /** Whole milliseconds, never less than before. */
  now(): Millis {
    this.#look();
    return asMillis(Math.floor(this.#at));
  }

  /** How far its wall clock is ahead of `now`, in whole milliseconds; negative: behind. */
  wallAheadMs(): number {
    this.#look();
    return Math.round(this.#timeline.now + this.offsetMs - this.#at);
  }

  /** The milliseconds of the simulation until this clock shows `at`, at its present rate; at least 1. */
  until(at: Millis): number {
    return Math.max(1, Math.ceil((at - this.#at) / this.rate));
  }
}
