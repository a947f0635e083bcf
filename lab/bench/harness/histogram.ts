// Latencies in constant memory, in milliseconds, so that a long measurement does not slow its own process down. Node's
// histogram holds whole nanoseconds to three figures, so a quantile is exact to about 0.1 %.
//
// `median` is exact, and is for short lists. Without any value, both give NaN, so that a missing measurement never
// looks like a fast one.

import { createHistogram } from 'node:perf_hooks';

export interface Quantiles {
  readonly count: number;
  readonly p50: number;
  readonly p90: number;
  readonly p99: number;
  readonly max: number;
}

export class Histogram {
  readonly #nanoseconds = createHistogram();

  record(ms: number): void {
    this.#nanoseconds.record(Math.max(1, Math.round(ms * 1e6)));
  }

  /** The percentiles are NaN if nothing was recorded. */
  quantiles(): Quantiles {
    const { count, max } = this.#nanoseconds;
    const at = (percent: number) => (count === 0 ? Number.NaN : this.#nanoseconds.percentile(percent) / 1e6);
    return { count, p50: at(50), p90: at(90), p99: at(99), max: max / 1e6 };
  }
}

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  return sorted.length % 2 === 1 ? sorted[middle]! : ((sorted[middle - 1] ?? Number.NaN) + (sorted[middle] ?? 0)) / 2;
}
