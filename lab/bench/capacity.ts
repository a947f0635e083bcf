// The bench's part `capacity`: measures what the busiest of four replicas uses at fixed loads, in processor, memory,
// disk and network. docs/explain/benchmarks.md has the result.
//
// Each figure is the highest among the replicas, so one row may combine several replicas. Rates come from two samples,
// at the beginning and the end of a phase: of each replica's metrics, and of the size of its log's directory.

import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { BenchCluster } from './harness/cluster.ts';
import type { Phase, PhaseResult } from './harness/load.ts';
import { startWorker } from './harness/task.ts';

/** Transactions per second, and in a bundle. */
const loads = [
  [10, 1],
  [100, 1],
  [1_000, 50],
  [10_000, 500],
] as const;
const TRANSACTION_BYTES = 256;
const columns = [
  'offered tx/s',
  'tx in a bundle',
  'ordered tx/s',
  'cores',
  'memory, MiB',
  'log growth, GB/day',
  'in, Mbit/s',
  'out, Mbit/s',
];

/** Returns a Markdown table. */
export async function measureCapacity(seconds: number): Promise<string> {
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 5_000,
    recorderMiB: [],
  });
  const phases = loads.map(
    ([transactionsPerSecond, bundle]): Phase => ({
      name: String(transactionsPerSecond),
      transactionBytes: TRANSACTION_BYTES,
      bundle,
      pace: { kind: 'open', transactionsPerSecond },
      warmupMs: 500 * seconds,
      ms: 1_000 * seconds,
      timeline: false,
    }),
  );
  const marks: Promise<Sample[]>[] = [];
  const worker = startWorker({
    task: { kind: 'load', directory: cluster.directory, noSign: false, clients: 2, phases },
    msMax: 90_000 + loads.length * (1_500 * seconds + 30_000),
    execArgv: [],
    onMark: () => void marks.push(Promise.all(cluster.names.map((name) => sample(cluster, name)))),
  });
  try {
    const results = await worker.result<PhaseResult[]>();
    const samples = await Promise.all(marks);
    const rows = results.map(({ transactionsPerSecond }, i) => [
      ...loads[i]!,
      Math.round(transactionsPerSecond),
      ...used(samples[2 * i]!, samples[2 * i + 1]!),
    ]);
    return [columns, columns.map(() => '---:'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n');
  } finally {
    worker.kill();
    await cluster.stop();
  }
}

type Sample = Readonly<Record<'seconds' | 'cpu' | 'memory' | 'log' | 'in' | 'out', number>>;

async function sample(cluster: BenchCluster, name: string): Promise<Sample> {
  const total = await cluster.scrape(name);
  const log = join(cluster.directory, name, 'data', 'log');
  const files = readdirSync(log, { recursive: true, encoding: 'utf8' });
  return {
    seconds: performance.now() / 1_000,
    cpu: total('process_cpu_seconds_total'),
    memory: total('process_resident_memory_bytes'),
    log: files.reduce((sum, file) => sum + (statSync(join(log, file), { throwIfNoEntry: false })?.size ?? 0), 0),
    in: total('synod_transport_bytes_in_total'),
    out: total('synod_transport_bytes_out_total'),
  };
}

function used(before: readonly Sample[], after: readonly Sample[]): string[] {
  const rate = (field: keyof Sample) =>
    Math.max(...after.map((end, i) => (end[field] - before[i]![field]) / (end.seconds - before[i]!.seconds)));
  return [
    rate('cpu').toFixed(2),
    (Math.max(...after.map(({ memory }) => memory)) / 2 ** 20).toFixed(0),
    ((rate('log') * 86_400) / 1e9).toFixed(1),
    ((rate('in') * 8) / 1e6).toFixed(2),
    ((rate('out') * 8) / 1e6).toFixed(2),
  ];
}
