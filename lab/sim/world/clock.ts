// The clocks of one replica, as in daemon/replica/clock.ts: a monotonic one, which may run fast or slow, and a wall
// clock, which may be set. Both are derived from virtual time (timeline.ts), and faults set `rate` and `offsetMs`.
//
// While a process runs, `now` never decreases, as a core requires: a jump changes only `wallAheadMs`. A new process
// starts its monotonic clock from the wall clock, so time may go back across a restart.

import { asMillis, type Millis } from '../../../protocol/base/types.ts';
import type { EventQueue } from './timeline.ts';

export class SimClock {
  readonly #timeline: EventQueue;
  /** How fast it runs: 1 is right, 1.01 gains ten milliseconds a second. */
  rate = 1;
  /** How far its wall clock has been set forward, in milliseconds; negative: back. */
  offsetMs = 0;
  #at: number;
  #seenAt: number;
  #runs = true;

  constructor(timeline: EventQueue) {
    this.#timeline = timeline;
    this.#at = timeline.now;
    this.#seenAt = timeline.now;
  }

  /** Called when the process ends. The next process starts its monotonic clock from the wall clock. */
  stop(): void {
    this.#runs = false;
  }

  #look(): void {
    const { now } = this.#timeline;
    if (!this.#runs) [this.#runs, this.#at, this.#seenAt] = [true, now + this.offsetMs, now];
    // A turn reads the clock several times at the same moment.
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

  /** Returns the simulated milliseconds until this clock shows `at`, at its current rate; at least 1. */
  until(at: Millis): number {
    return Math.max(1, Math.ceil((at - this.#at) / this.rate));
  }
}
