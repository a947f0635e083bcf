// Random inputs that follow from a seed, so that two runs, or two systems, get the same ones.
// Each draw is the SHAKE256 of the seed and a counter, so no storage engine can compress the bytes.

import { createHash } from 'node:crypto';

export class SeededInputs {
  readonly #seed: string;
  #draws = 0;

  constructor(seed: string) {
    this.#seed = seed;
  }

  bytes(length: number): Buffer {
    return createHash('shake256', { outputLength: length })
      .update(`${this.#seed} ${this.#draws++}`)
      .digest();
  }

  /** Returns a number from 0 to below 1. */
  fraction(): number {
    return this.bytes(4).readUInt32BE() / 2 ** 32;
  }

  /** Returns between nine and eleven tenths of so many bytes. */
  transaction(meanBytes: number): Buffer {
    return this.bytes(Math.round(meanBytes * (0.9 + 0.2 * this.fraction())));
  }

  /** @param values not empty */
  pick<Value>(values: readonly Value[]): Value {
    return values[Math.floor(this.fraction() * values.length)]!;
  }
}
