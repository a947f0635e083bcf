// Measures slow synced writes for the core's `stalled` inputs (STALL-1). Reports a stall while it lasts, and each millisecond only once.

/** A write within this share of the view timeout is not a stall. It only shows as slower rounds. */
const QUIET_SHARE = 1 / 2;

export class WriteLag {
  readonly #quietMs: number;
  #began: number | null = null;
  /** Reported milliseconds of the current write. */
  #told = 0;
  /** Unreported milliseconds of finished writes. */
  #untold = 0;

  constructor(viewTimeoutMs: number) {
    this.#quietMs = viewTimeoutMs * QUIET_SHARE;
  }

  /** All times are milliseconds of the same clock. */
  begin(at: number): void {
    this.#began = at;
    this.#told = 0;
  }

  end(at: number): void {
    this.#untold += this.#lag(at);
    this.#began = null;
  }

  /** Returns the duration of the current write so far; 0 if there is none. */
  writingMs(at: number): number {
    return this.#began === null ? 0 : at - this.#began;
  }

  /** Returns the whole milliseconds of stall that are not yet reported. */
  take(at: number): number {
    const running = this.#lag(at);
    const ms = Math.floor(this.#untold + running);
    if (ms === 0) return 0;
    this.#told += running;
    this.#untold = this.#untold + running - ms;
    return ms;
  }

  #lag(at: number): number {
    const ms = this.writingMs(at);
    return ms > this.#quietMs ? ms - this.#told : 0;
  }
}
