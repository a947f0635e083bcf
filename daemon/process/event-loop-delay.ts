// Measures the delays of the event loop, with one timer for the whole process. A delay is the time by which that timer
// is late. The metrics, /healthz and the replica's detection of stalls each read their own histogram of these delays.
//
// Each tick wakes the process, which costs an idle replica more than most of its work. So the timer has two speeds. It
// ticks every 10 ms while the loop has work that could delay something, and otherwise rests for 100 ms. A delay that
// begins during a rest may seem shorter, by a rest at most. If work causes a long delay, the whole delay is measured,
// because Node counts the time that its loop has worked.

import { createHistogram, type RecordableHistogram } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';

/** The time between two ticks of a busy loop. */
export const RESOLUTION_MS = 10;
const IDLE_TICK_MS = 100;
/** A loop is busy if it has worked for this long between two ticks, or if a tick was late by the resolution. */
const BUSY_MS = IDLE_TICK_MS / 2;
/** The timer rests only if the loop has not been busy for this long. */
const CALM_MS = 500;

const histograms = new Set<RecordableHistogram>();
let timer: NodeJS.Timeout | undefined;
let busyAt = Number.NEGATIVE_INFINITY;

function scheduleNextTick(): void {
  const setAt = performance.now();
  const idleBefore = performance.nodeTiming.idleTime;
  const waitMs = setAt - busyAt < CALM_MS ? RESOLUTION_MS : IDLE_TICK_MS;

  const tick = () => {
    const now = performance.now();
    const lateMs = Math.max(0, now - setAt - waitMs);
    const workedMs = now - setAt - (performance.nodeTiming.idleTime - idleBefore);
    if (workedMs >= BUSY_MS || lateMs >= RESOLUTION_MS) busyAt = now;

    // After a long delay, the work since the last tick tells how much of a rest belongs to the delay.
    const delayMs = lateMs > IDLE_TICK_MS / 2 ? Math.max(lateMs, workedMs - RESOLUTION_MS) : lateMs;
    // A histogram takes only positive integers.
    for (const histogram of histograms) histogram.record(1 + Math.floor(delayMs * 1_000));
    scheduleNextTick();
  };

  timer = setTimeout(tick, waitMs).unref();
}

/** The delays since the last `reset`, for one reader. Does not keep the process alive. */
export class LoopDelays {
  /** In microseconds. */
  readonly #histogram = createHistogram();

  constructor() {
    if (histograms.size === 0) scheduleNextTick();
    histograms.add(this.#histogram);
  }

  get count(): number {
    return this.#histogram.count;
  }

  get maxMs(): number {
    return this.#histogram.max / 1_000;
  }

  percentileMs(percent: number): number {
    return this.#histogram.percentile(percent) / 1_000;
  }

  reset(): void {
    this.#histogram.reset();
  }

  close(): void {
    histograms.delete(this.#histogram);
    if (histograms.size === 0) clearTimeout(timer);
  }
}
