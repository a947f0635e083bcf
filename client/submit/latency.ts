// Tracks how long receipts currently take. On a busy network all receipts are slow. Retransmitting after a fixed time would then triple a
// load that is already too high.

/** Limits the estimate, in view timeouts, so that one slow receipt cannot stop a client's retries. */
const TIMEOUTS_MAX = 8;

/** Smoothed as RFC 6298 smooths round-trip times. */
export class Latency {
  #meanMs: number | null = null;
  #deviationMs = 0;

  add(ms: number): void {
    if (this.#meanMs === null) {
      this.#meanMs = ms;
      this.#deviationMs = ms / 2;
      return;
    }
    this.#deviationMs += (Math.abs(ms - this.#meanMs) - this.#deviationMs) / 4;
    this.#meanMs += (ms - this.#meanMs) / 8;
  }

  /** Returns the time in ms after which a receipt is late; 0 before the first receipt. */
  usualMs(viewTimeoutMs: number): number {
    return Math.min((this.#meanMs ?? 0) + 4 * this.#deviationMs, TIMEOUTS_MAX * viewTimeoutMs);
  }
}
