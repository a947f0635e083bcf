// Exponential backoff: the pause before a retry doubles with each failure, up to a cap. The SDK, the node and the
// commands compute every such pause here, and only choose its limits.
//
// A deadline that grows is not a pause, and belongs to deadline.ts. The timeouts of the consensus protocols are rules
// of the specification, and stay in protocol/.

export interface BackoffLimits {
  readonly firstMs: number;
  readonly maxMs: number;
}

/** Returns the pause that follows `earlierPauses` pauses without a success. */
export const backoffMs = ({ firstMs, maxMs }: BackoffLimits, earlierPauses: number): number =>
  Math.min(maxMs, firstMs * 2 ** earlierPauses);

/** Returns a random time in the upper half of the pause, so that callers that fail together do not retry together. */
export const withJitter = (pauseMs: number, random = Math.random): number => pauseMs * (0.5 + random() / 2);

/** Counts the pauses for a caller that has no count of its failures. */
export class Backoff {
  readonly #limits: BackoffLimits;
  #pauses = 0;

  constructor(limits: BackoffLimits) {
    this.#limits = limits;
  }

  /** The length of the next pause. */
  get pauseMs(): number {
    return backoffMs(this.#limits, this.#pauses);
  }

  /** Returns the length of the next pause, and doubles the following one. */
  takePauseMs(): number {
    return backoffMs(this.#limits, this.#pauses++);
  }

  reset(): void {
    this.#pauses = 0;
  }
}
