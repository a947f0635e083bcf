// The logger that the transport needs, and a rate limit for it. Anybody who reaches the port can cause a refused
// handshake. Without the limit, such a stranger could fill the operator's disk with log lines.

export interface Log {
  debug(fields: Readonly<Record<string, unknown>>, message: string): void;
  info(fields: Readonly<Record<string, unknown>>, message: string): void;
  warn(fields: Readonly<Record<string, unknown>>, message: string): void;
  error(fields: Readonly<Record<string, unknown>>, message: string): void;
}

/** Limits the lines per second. The next line reports how many were dropped. */
export class RateLimitedLog {
  readonly #log: Log;
  readonly #perSecondMax: number;
  #second = 0;
  #written = 0;
  #suppressed = 0;

  constructor(log: Log, perSecondMax: number) {
    this.#log = log;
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
    this.#log.warn(this.#suppressed > 0 ? { ...fields, swallowed: this.#suppressed } : fields, message);
    this.#suppressed = 0;
  }
}
