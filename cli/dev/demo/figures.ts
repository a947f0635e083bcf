// Computes and formats the measurements that `synod demo` prints: rate, latency, and the durations of failover and
// catch-up.
//
// All times come from one clock in the demo's process. The demo paces its submissions and includes a crash, so the rate
// is no benchmark. For the same reason, the latency before the crash is shown separately.

import type { Bytes } from '../../../crypto/bytes.ts';
import { formatTable } from '../../shared/output.ts';
import type { Crash, DemoProgress, Follower } from './ordering.ts';

/** Times in milliseconds; null: did not happen. */
export interface Figures {
  readonly transactions: number;
  readonly bytes: number;
  readonly bundles: number;
  readonly blocks: number;
  /** From the first bundle sent to the last receipt, the crash included. */
  readonly totalMs: number;
  readonly transactionsPerSecond: number;
  /**
   * From a bundle's sending to its verified receipt: all of them, and those that were sent and proved before the crash.
   */
  readonly latencyP50Ms: number;
  readonly latencyP99Ms: number;
  readonly calmLatencyP50Ms: number;
  readonly calmLatencyP99Ms: number;
  /** The longest time without a receipt from the kill on until the replica was started again. */
  readonly failoverGapMs: number;
  /** From the kill until another replica entered a later view, by its log. */
  readonly viewChangeMs: number | null;
  /** From the start of the process, its own start-up included. */
  readonly catchUpMs: number | null;
}

export interface Measured {
  readonly progress: DemoProgress;
  readonly follower: Follower;
  readonly crash: Crash;
  readonly startedAt: number;
  readonly endedAt: number;
  readonly bundles: readonly (readonly Bytes[])[];
  readonly bytes: number;
}

export function computeFigures({ progress, follower, crash, startedAt, endedAt, bundles, bytes }: Measured): Figures {
  const latencies = progress.receipts.map(({ sentAt, committedAt }) => committedAt - sentAt);
  const calm = progress.receipts.filter(({ committedAt }) => committedAt < crash.killedAt);
  const calmLatencies = calm.map(({ sentAt, committedAt }) => committedAt - sentAt);

  const times = progress.receipts.map(({ committedAt }) => committedAt).sort((a, b) => a - b);
  const totalMs = endedAt - startedAt;
  const { killedAt, restartedAt, viewChange, caughtUpAt } = crash;

  return {
    transactions: follower.transactions.length,
    bytes,
    bundles: bundles.length,
    blocks: follower.blocks,
    totalMs,
    transactionsPerSecond: (progress.committed / totalMs) * 1000,
    latencyP50Ms: percentile(latencies, 0.5),
    latencyP99Ms: percentile(latencies, 0.99),
    calmLatencyP50Ms: percentile(calmLatencies, 0.5),
    calmLatencyP99Ms: percentile(calmLatencies, 0.99),
    failoverGapMs: longestPause(times, killedAt, restartedAt),
    viewChangeMs: viewChange === null ? null : viewChange.at - killedAt,
    catchUpMs: caughtUpAt === null ? null : caughtUpAt - restartedAt,
  };
}

export function formatFigures(figures: Figures): string[] {
  const { transactions, bytes, bundles, blocks, totalMs, transactionsPerSecond } = figures;
  return formatTable([
    [
      'ordered',
      `${formatThousands(transactions)} transactions, ${formatThousands(bytes)} bytes, ${bundles} bundles, ${blocks} blocks`,
    ],
    [
      'rate',
      `${formatThousands(Math.round(transactionsPerSecond))} transactions/s over ${(totalMs / 1000).toFixed(1)} s, crash included, at the demo's own pace`,
    ],
    [
      'latency before the crash',
      `p50 ${formatMs(figures.calmLatencyP50Ms)}, p99 ${formatMs(figures.calmLatencyP99Ms)}, from sending a bundle to its verified receipt`,
    ],
    ['overall latency', `p50 ${formatMs(figures.latencyP50Ms)}, p99 ${formatMs(figures.latencyP99Ms)}`],
    ['failover gap', `${formatMs(figures.failoverGapMs)}, the longest time without a receipt after the kill`],
    ['view change', `${formatMs(figures.viewChangeMs)} from the kill to the new view`],
    ['catch-up', `${formatMs(figures.catchUpMs)} from the start of the process to the height of the others`],
  ]);
}

/** Nearest-rank percentile, q from 0 to 1; NaN for none. */
export function percentile(values: readonly number[], q: number): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.max(0, Math.ceil(q * sorted.length) - 1))] ?? Number.NaN;
}

/** Returns the longest gap in ascending `times` that overlaps [from, to]. */
export function longestPause(times: readonly number[], from: number, to: number): number {
  let longest = 0;
  for (let i = 1; i < times.length; i++) {
    const before = times[i - 1] ?? 0;
    const after = times[i] ?? 0;
    if (after >= from && before <= to) longest = Math.max(longest, after - before);
  }
  return longest;
}

export const formatThousands = (value: number): string => value.toLocaleString('en-US');

function formatMs(value: number | null): string {
  if (value === null || Number.isNaN(value)) return 'did not happen';
  return `${value < 10 ? value.toFixed(1) : formatThousands(Math.round(value))} ms`;
}
