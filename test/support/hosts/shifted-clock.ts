// A wall clock that a test can set, for real processes. A preload shifts `Date.now` by the offset in a file.

import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

const PRELOAD = `
import { readFileSync } from 'node:fs';
const real = Date.now;
let [aheadMs, readAt] = [0, Number.NEGATIVE_INFINITY];
Date.now = () => {
  if (performance.now() - readAt > 100) [aheadMs, readAt] = [Number(readFileSync(process.env.AHEAD_FILE, 'utf8')), performance.now()];
  return real() + aheadMs;
};
`;

export class ShiftedClock {
  /** A program that is started with these variables has this clock. */
  readonly env: Readonly<Record<string, string>>;
  readonly #file: string;
  #aheadMs = 0;

  constructor(dir: string) {
    const preload = join(dir, 'ahead.mjs');
    writeFileSync(preload, PRELOAD);
    this.#file = join(dir, 'ahead');
    this.env = { NODE_OPTIONS: `--import ${pathToFileURL(preload)}`, AHEAD_FILE: this.#file };
    this.setAhead(0);
  }

  /** A program that runs already follows within 100 ms. */
  setAhead(aheadMs: number): void {
    // A reader must never see half of the file.
    writeFileSync(`${this.#file}.new`, String(aheadMs));
    renameSync(`${this.#file}.new`, this.#file);
    this.#aheadMs = aheadMs;
  }

  advance(ms: number): void {
    this.setAhead(this.#aheadMs + ms);
  }

  now(): number {
    return Date.now() + this.#aheadMs;
  }
}
