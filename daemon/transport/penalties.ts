// Computes how long to refuse a peer that broke the protocol. A penalty expires, because the operator may have repaired the peer. It grows
// with each further offence.

export interface PenaltyLimits {
  readonly punishMsMin: number;
  readonly punishMsMax: number;
  readonly punishForgetMs: number;
}

/** The penalty of one peer. */
export class Penalty {
  readonly #limits: PenaltyLimits;
  #strikes = 0;
  #until = Number.NEGATIVE_INFINITY;

  constructor(limits: PenaltyLimits) {
    this.#limits = limits;
  }

  /** Records an offence. Returns how many milliseconds from now the peer is refused. */
  strike(now: number): number {
    const { punishMsMin, punishMsMax, punishForgetMs } = this.#limits;
    if (now - this.#until > punishForgetMs) this.#strikes = 0;
    // Frames that were in flight at the first offence do not count as new offences.
    if (now < this.#until) return this.#until - now;
    const length = Math.min(punishMsMax, punishMsMin * 2 ** Math.min(this.#strikes, 30));
    this.#strikes += 1;
    this.#until = now + length;
    return length;
  }

  /** Returns how many more milliseconds the peer is refused, or 0. */
  remaining(now: number): number {
    return Math.max(0, this.#until - now);
  }
}
