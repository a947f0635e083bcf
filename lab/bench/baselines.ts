// The baselines: this machine's best performance, measured in the same run as the replicas, and the minimum latency of
// a commit that follows from them. The targets (targets.ts) are ratios to these baselines.
//
// All replicas of the bench share one disk and a few cores, and they write and verify at the same moments. So writes
// and signatures are measured twice: in one process alone, and in n processes at once, of which the slowest counts.
// baseline-tasks.ts has the measurements, and paths.ts counts how many of each a commit needs.

import { join } from 'node:path';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import type { ComputeBaselines } from './baseline-tasks.ts';
import type { Quantiles } from './harness/histogram.ts';
import { runWorker, startWorker } from './harness/task.ts';
import { pathOf } from './paths.ts';

export interface SyncBaseline {
  readonly bytes: number;
  readonly preallocated: boolean;
  /** Milliseconds for one process alone, and for the slowest of n concurrent processes. */
  readonly alone: Quantiles;
  readonly together: Quantiles;
}

export interface Baselines {
  readonly processes: number;
  readonly syncs: readonly SyncBaseline[];
  /** Of one process alone. */
  readonly compute: ComputeBaselines;
  /** Of the slowest of n processes at once: replicas check the same proposal and the same votes at the same moment. */
  readonly computeTogether: ComputeBaselines;
  /** A frame of 200 bytes to another process and back, in milliseconds. */
  readonly roundTrip: Quantiles;
  /** One commit without a protocol (exchange.ts), for each n; milliseconds at the client. */
  readonly exchanges: readonly { readonly n: number; readonly latencyMs: Quantiles }[];
}

const workerMsMax = 60_000;
const syncKinds = [
  { bytes: 1024, preallocated: true },
  { bytes: 1024, preallocated: false },
  { bytes: 128 << 10, preallocated: false },
  { bytes: 1 << 20, preallocated: false },
];

export async function measureBaselines(options: {
  readonly directory: string;
  readonly processes: number;
  /** The cluster sizes for the bare exchange. */
  readonly replicas: readonly number[];
  /** The duration of each measurement. */
  readonly ms: number;
}): Promise<Baselines> {
  const { directory, processes, replicas, ms } = options;
  const syncs: SyncBaseline[] = [];
  for (const kind of syncKinds) {
    const writers = (count: number) =>
      Promise.all(
        Array.from({ length: count }, (_, i) =>
          runWorker<Quantiles>({
            task: { kind: 'sync', path: join(directory, `baseline-${i}`), ms, ...kind },
            msMax: workerMsMax,
          }),
        ),
      );
    const [alone] = await writers(1);
    const all = await writers(processes);
    const together = all.reduce((slowest, each) => (each.p50 > slowest.p50 ? each : slowest));
    syncs.push({ ...kind, alone: alone ?? together, together });
  }
  const computers = (count: number) =>
    Promise.all(
      Array.from({ length: count }, () =>
        runWorker<ComputeBaselines>({ task: { kind: 'compute', ms }, msMax: workerMsMax }),
      ),
    );
  const [compute] = await computers(1);
  const computeTogether = (await computers(processes)).reduce((slowest, each) =>
    each.verify < slowest.verify ? each : slowest,
  );
  return {
    processes,
    syncs,
    compute: compute ?? computeTogether,
    computeTogether,
    roundTrip: await measureRoundTrip(ms),
    exchanges: await inSequence(replicas, async (n) => ({ n, latencyMs: await measureExchange(n, directory, 3 * ms) })),
  };
}

async function inSequence<A, B>(each: readonly A[], work: (item: A) => Promise<B>): Promise<B[]> {
  const results: B[] = [];
  for (const item of each) results.push(await work(item));
  return results;
}

async function measureExchange(n: number, directory: string, ms: number): Promise<Quantiles> {
  const basePort = await findFreePortRange('127.0.0.1', n);
  const ports = Array.from({ length: n }, (_, i) => basePort + i);
  const replicas = ports.map((_, index) =>
    startWorker({
      task: { kind: 'exchange-replica', index, ports, path: join(directory, `exchange-${index}`) },
      msMax: workerMsMax,
    }),
  );
  try {
    const client = runWorker<Quantiles>({ task: { kind: 'exchange-client', ports, ms }, msMax: workerMsMax });
    // A replica returns only if it fails.
    return await Promise.race([client, ...replicas.map((replica) => replica.result<never>())]);
  } finally {
    for (const replica of replicas) replica.kill();
  }
}

async function measureRoundTrip(ms: number): Promise<Quantiles> {
  let known = (_port: number): void => undefined;
  const port = new Promise<number>((resolve) => {
    known = resolve;
  });
  const server = startWorker({
    task: { kind: 'echo-server' },
    msMax: workerMsMax,
    onMark: (_name, value) => known(value ?? 0),
  });
  try {
    return await runWorker<Quantiles>({
      task: { kind: 'echo', port: await Promise.race([port, server.result<number>()]), bytes: 200, ms },
      msMax: workerMsMax,
    });
  } finally {
    server.kill();
  }
}

export interface LatencyBaseline {
  readonly totalMs: number;
  readonly hopsMs: number;
  readonly syncsMs: number;
  readonly signaturesMs: number;
}

/**
 * Returns the minimum time of one commit: the sum of the hops, synced writes and signatures on the fastest quorum's
 * path (paths.ts). With 'together',
 * the replicas' concurrent writes and signatures use the times measured with n concurrent processes.
 */
export function latencyBaseline(
  baselines: Baselines,
  { n, protocol }: { readonly n: number; readonly protocol: Protocol },
  replicas: 'alone' | 'together',
): LatencyBaseline {
  const { compute } = baselines;
  const shared = replicas === 'alone' ? compute : baselines.computeTogether;
  const { hops, syncs, signs, verifies } = pathOf(protocol, n);
  const hopsMs = (hops * baselines.roundTrip.p50) / 2;
  const appended = baselines.syncs.find((sync) => !sync.preallocated) ?? baselines.syncs[0]!; // three are measured
  const syncsMs = syncs * appended[replicas].p50;
  const signaturesMs =
    1000 *
    (signs.alone / compute.sign +
      signs.shared / shared.sign +
      verifies.alone / compute.verify +
      verifies.shared / shared.verify);
  return { totalMs: hopsMs + syncsMs + signaturesMs, hopsMs, syncsMs, signaturesMs };
}
