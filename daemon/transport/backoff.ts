// Exponential back-off for dialling. Each pause is random within the upper half of its step, so that replicas do not all reconnect at once.

export interface BackoffLimits {
  readonly backoffMsMin: number;
  readonly backoffMsMax: number;
}

export class Backoff {
  readonly #limits: BackoffLimits;
  readonly #random: () => number;
  #failures = 0;

  constructor(limits: BackoffLimits, random: () => number) {
    this.#limits = limits;
    this.#random = random;
  }

  /** Milliseconds until the next attempt; 0 for the first one after a reset. */
  next(): number {
    const { backoffMsMin, backoffMsMax } = this.#limits;
    const failures = this.#failures;
    this.#failures += 1;
    if (failures === 0) return 0;
    // Cap the exponent to avoid overflow. No real pause gets that long.
    const step = Math.min(backoffMsMax, backoffMsMin * 2 ** Math.min(failures - 1, 30));
    return step * (0.5 + this.#random() / 2);
  }

  reset(): void {
    this.#failures = 0;
  }
}
