// Accumulates counters and histograms in plain numbers between scrapes, for metrics.ts. prom-client builds a string of
// all labels for every value, which took a measured 3% of a busy replica's time.
//
// `LabelledCells` finds the value for a set of labels, and bounds the number of such sets. `FastHistogram` is a
// prom-client histogram that keeps its own buckets. It overrides `getForPromString`, which the library does not
// document, so check that method when you upgrade the library.

import { Histogram, type HistogramConfiguration, type MetricValueWithName } from 'prom-client';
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

/** Like prom-client's Histogram, but an observation costs only an addition. */
export class FastHistogram extends Histogram {
  readonly #options: { readonly name: string; readonly help: string };
  readonly #bounds: readonly number[];
  readonly #cells: LabelledCells<HistogramCell>;

  constructor(options: HistogramConfiguration<string> & { readonly buckets: number[]; readonly labelNames: string[] }) {
    super(options);
    this.#options = options;
    this.#bounds = options.buckets;
    this.#cells = new LabelledCells(options.labelNames, (labels) => ({
      labels,
      inBuckets: new Float64Array(this.#bounds.length + 1),
      sum: 0,
    }));
    // A series without labels is there from the start.
    if (options.labelNames.length === 0) this.#cells.getOrCreate({});
  }

  add(labels: Labels, value: number): void {
    const cell = this.#cells.getOrCreate(labels);
    const bounds = this.#bounds;
    let bucket = 0;
    while (bucket < bounds.length && value > bounds[bucket]!) bucket += 1;
    cell.inBuckets[bucket]! += 1;
    cell.sum += value;
  }

  /** Called by the registry, and by `get` of the base class. */
  async getForPromString(): Promise<object> {
    const { name, help } = this.#options;
    const values: MetricValueWithName<string>[] = [];
    for (const { labels, inBuckets, sum } of this.#cells.values()) {
      let count = 0;
      for (const [i, bound] of [...this.#bounds, '+Inf'].entries()) {
        count += inBuckets[i]!;
        values.push({ metricName: `${name}_bucket`, labels: { le: bound, ...labels }, value: count });
      }
      values.push({ metricName: `${name}_sum`, labels, value: sum });
      values.push({ metricName: `${name}_count`, labels, value: count });
    }
    return { name, help, type: 'histogram', values, aggregator: 'sum' };
  }
}

interface HistogramCell {
  readonly labels: Labels;
  /** The count for each bucket, not cumulative. The last counts values above all bounds. */
  readonly inBuckets: Float64Array;
  sum: number;
}
