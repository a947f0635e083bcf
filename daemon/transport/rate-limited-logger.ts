// A rate limit for the transport's log lines. Anybody who reaches the port can cause a refused handshake.
// Without the limit, such a stranger could fill the operator's disk with log lines.

import type { Logger } from '../ports.ts';

/** Limits the lines per second. The next line reports how many were dropped. */
export class RateLimitedLogger {
  readonly #logger: Logger;
  readonly #perSecondMax: number;
  #second = 0;
  #written = 0;
  #suppressed = 0;

  constructor(logger: Logger, perSecondMax: number) {
    this.#logger = logger;
    this.#perSecondMax = perSecondMax;
  }

  warn(fields: Readonly<Record<string, unknown>>, message: string, now: number): void {
    const second = Math.floor(now / 1000);
    if (second !== this.#second) {
      this.#second = second;
      this.#written = 0;
    }

    if (this.#written >= this.#perSecondMax) {
      this.#suppressed += 1;
      return;
    }

    this.#written += 1;
    this.#logger.warn(this.#suppressed > 0 ? { ...fields, swallowed: this.#suppressed } : fields, message);
    this.#suppressed = 0;
  }
}
