// Finds the value for a set of labels, and bounds the number of such sets, for metrics.ts.

import { assert } from '../../protocol/base/assert.ts';

export type Labels = Readonly<Record<string, string>>;

/**
 * A series with more label sets than this folds the rest into 'other': a label must never become a way to fill memory.
 */
const labelSetsMax = 1024;

/** One value of type C for each set of labels. */
export class LabelledCells<C> {
  readonly #names: readonly string[];
  readonly #createCell: (labels: Labels) => C;
  readonly #cells = new Map<string, C>();

  constructor(names: readonly string[], make: (labels: Labels) => C) {
    this.#names = names;
    this.#createCell = make;
  }

  /** Throws if a label does not belong to the series. */
  getOrCreate(labels: Labels): C {
    const names = this.#names;
    const key = names.length === 1 ? (labels[names[0]!] ?? '') : names.map((name) => labels[name] ?? '').join('\u0000');
    return this.#cells.get(key) ?? this.#addCell(key, labels);
  }

  values(): IterableIterator<C> {
    return this.#cells.values();
  }

  #addCell(key: string, labels: Labels): C {
    const names = this.#names;
    assert(
      Object.keys(labels).every((label) => names.includes(label)),
      () => `metrics: a label of ${Object.keys(labels).join(', ')} is not in the table`,
    );

    // The 'other' cell does not count against the limit.
    const isOther = names.length > 0 && this.#cells.size >= labelSetsMax;
    const position = isOther ? overflowKey(names) : key;
    const known = this.#cells.get(position);
    if (known !== undefined) return known;

    const cell = this.#createCell(
      Object.fromEntries(names.map((name) => [name, isOther ? 'other' : (labels[name] ?? '')])),
    );
    this.#cells.set(position, cell);
    return cell;
  }
}

const overflowKey = (names: readonly string[]): string => names.map(() => 'other').join('\u0000');
