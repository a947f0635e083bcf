// Measures this process's own stalls, for the core's `stalled` inputs (STALL-1). A replica that was stalled has heard
// nothing for a while. Without these inputs it would blame the primary for that silence, and ask for a needless view
// change.
//
// Two things count as a stall if they exceed a heartbeat: the waiting time of unread frames, and a delay of the event
// loop. Such delays include garbage collection and pauses of the machine. The core sees by itself if a step is late, so
// that stall is not reported a second time.
//
// *Imposed work* is subtracted from each delay: the time for the primary's messages, and for those of peers that exceed
// their share (loop/shares.ts). Otherwise a faulty primary or its accomplice could keep the followers busy, and they
// would excuse the primary's lateness as their own stall.

import { LoopDelays, RESOLUTION_MS } from '../process/event-loop-delay.ts';

/** The usual delay is a moving average over about this many heartbeats, while it rises and while it falls. */
const RISE_HEARTBEATS = 2;
const FALL_HEARTBEATS = 8;

/** One histogram per process. It is never closed. */
let sharedHistogram: LoopDelays | null = null;

function resetSharedHistogram(): LoopDelays {
  sharedHistogram ??= new LoopDelays();
  sharedHistogram.reset();
  return sharedHistogram;
}

/** [LINK-4] The longest delay of the event loop in a usual heartbeat. */
export class UsualDelay {
  ms = 0;
  readonly #heartbeatMs: number;
  /** The last delay above a heartbeat, and how many samples have followed it. */
  #lastStall = { ms: 0, samplesSince: 0 };

  constructor(heartbeatMs: number) {
    this.#heartbeatMs = heartbeatMs;
  }

  /** Takes the longest delay of one heartbeat. */
  addSample(delayMs: number): void {
    // One stall is not the usual delay. So a stall counts only as far as another recent one has reached.
    const isStall = delayMs > this.#heartbeatMs;
    const { ms: stallMs, samplesSince } = this.#lastStall;
    const repeatedMs = samplesSince < FALL_HEARTBEATS ? stallMs : 0;
    const ms = isStall ? Math.min(delayMs, Math.max(this.ms, repeatedMs)) : delayMs;
    this.#lastStall = isStall ? { ms: delayMs, samplesSince: 0 } : { ms: stallMs, samplesSince: samplesSince + 1 };

    // Load arrives at once, and a single quiet heartbeat does not end it.
    this.ms += (ms - this.ms) / (ms > this.ms ? RISE_HEARTBEATS : FALL_HEARTBEATS);
  }
}

export class LoopLag {
  /** Delays up to this are normal. */
  readonly #quietMs: number;
  readonly #now: () => number;
  readonly #histogram: LoopDelays | null;
  #readAt: number;
  #reportedAt: number;
  /** Until this time, the histogram shows a stall that the core already knows. */
  #knownStallUntil = 0;
  readonly #usual: UsualDelay;
  #reportedMs = 0;
  readonly #imposedWorkMs: () => number;
  /** The total of that work at the last step, at the step before, and before the histogram's oldest delay. */
  readonly #workAt = { lastStep: 0, stepBefore: 0, histogram: 0 };

  /**
   * `imposedWorkMs` returns the total of the imposed work.
   * `delays` is false in tests that have a clock of their own.
   */
  constructor(
    heartbeatMs: number,
    { now = () => performance.now(), imposedWorkMs = (): number => 0, delays = true } = {},
  ) {
    this.#imposedWorkMs = imposedWorkMs;
    this.#quietMs = heartbeatMs;
    this.#usual = new UsualDelay(heartbeatMs);
    this.#now = now;
    this.#readAt = now();
    this.#reportedAt = this.#readAt;
    this.#histogram = delays ? resetSharedHistogram() : null;
  }

  /**
   * The imposed work of the last turn and of this one, in whole ms.
   * A turn reads its frames before `takeStallMs`, so this goes back two calls.
   */
  get recentImposedWorkMs(): number {
    return Math.ceil(this.#imposedWorkMs() - this.#workAt.stepBefore);
  }

  /**
   * Returns the whole milliseconds of stall since the last call. Called for each core step. `lateMs` is the step's
   * delay, which the core sees by itself. `oldestFrameAt` is the arrival time of the oldest unread frame, or null.
   */
  takeStallMs(lateMs: number, oldestFrameAt: number | null): number {
    const now = this.#now();
    const workMs = this.#imposedWorkMs();
    const isStepLate = lateMs - this.recentImposedWorkMs > this.#quietMs;
    const ownMs = now - this.#reportedAt - (workMs - this.#workAt.lastStep);

    this.#reportedAt = now;
    this.#workAt.stepBefore = this.#workAt.lastStep;
    this.#workAt.lastStep = workMs;

    if (isStepLate) {
      // The histogram would report the same stall again.
      this.#knownStallUntil = now + this.#quietMs;
      return 0;
    }

    const isBehind = oldestFrameAt !== null && now - oldestFrameAt > this.#quietMs;
    return Math.floor(Math.max(isBehind ? ownMs : 0, this.#sampleStallMs(now)));
  }

  /**
   * [LINK-4] Returns the longest delay of a usual heartbeat,
   * if that has changed much since it was last returned. Otherwise null.
   */
  takeChangedLagMs(): number | null {
    if (Math.abs(this.#usual.ms - this.#reportedMs) < RESOLUTION_MS / 2 + this.#reportedMs / 4) return null;
    this.#reportedMs = Math.round(this.#usual.ms);
    return this.#reportedMs;
  }

  /** Returns the longest delay since the last check if it was a stall, else 0. Checks once per heartbeat. */
  #sampleStallMs(now: number): number {
    if (this.#histogram === null || now - this.#readAt < this.#quietMs) return 0;

    const ms = this.#histogram.maxMs;
    const ownMs = ms - (this.#workAt.lastStep - this.#workAt.histogram);
    this.#readAt = now;
    this.#histogram.reset();
    // The histogram learns of this turn's delay only after the turn.
    this.#workAt.histogram = this.#workAt.stepBefore;

    this.#usual.addSample(ms);
    return ownMs > this.#quietMs && now > this.#knownStallUntil ? ownMs : 0;
  }
}
