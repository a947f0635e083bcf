// Seeded transient faults and retrying clients, for tests that drive a cluster themselves.
// For whole runs, see lab/sim/run.ts.

import { SimClient } from '../../../lab/sim/users/clients.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';

const text = (value: string) => Buffer.from(value);

export interface Load {
  readonly clients: number;
  readonly everyMs: number;
  /** Measured from the cluster's start. The caller may lower it. */
  untilMs: number;
}

/** Drives clients that retry everywhere until their bundle is decided somewhere. */
export function load(cluster: Cluster, drive: Load): SignedBundle[] {
  const { clients, everyMs } = drive;
  const sent: SignedBundle[] = [];
  for (let i = 0; i < clients; i++) {
    const client = new SimClient(cluster.genesis, `client-${i}`);
    const next = (n: number) => {
      if (cluster.now - cluster.start > drive.untilMs) return;
      const bundle = client.bundle([text(`c${i}-n${n}`)], { validUntil: 4_000 });
      sent.push(bundle);
      const tryAgain = () => {
        const live = cluster.live();
        if (live.some((id) => cluster.has(id, bundle))) return next(n + 1);
        if (live.length > 0) cluster.submit(live[Math.floor(cluster.random.next() * live.length)]!, bundle);
        cluster.after(everyMs, tryAgain);
      };
      tryAgain();
    };
    cluster.after(cluster.between([0, everyMs]), () => next(0));
  }
  return sent;
}

/**
 * Injects random crashes, restarts, partitions and loss.
 * At most f replicas are down at once, unless `blackouts` is set.
 */
export function torment(cluster: Cluster, { untilMs, blackouts }: { untilMs: number; blackouts: boolean }): void {
  const n = cluster.nodes.length;
  const f = Math.floor((n - 1) / 3);
  const step = () => {
    if (cluster.now - cluster.start > untilMs) return;
    const roll = cluster.random.next();
    const live = cluster.live();
    const down = cluster.nodes.filter((node) => node.core === null).map((node) => node.id);
    if (roll < 0.3 && (down.length < f || blackouts) && live.length > 0)
      cluster.crash(live[Math.floor(cluster.random.next() * live.length)]!);
    else if (roll < 0.6 && down.length > 0) cluster.boot(down[Math.floor(cluster.random.next() * down.length)]!);
    else if (roll < 0.7) {
      const ids = cluster.nodes.map((node) => Number(node.id)).sort(() => cluster.random.next() - 0.5);
      const cut = 1 + Math.floor(cluster.random.next() * (n - 1));
      cluster.partition = [ids.slice(0, cut), ids.slice(cut)];
    } else if (roll < 0.85) cluster.partition = null;
    else
      cluster.faults = {
        delayMs: [1, 1 + Math.floor(cluster.random.next() * 80)],
        loss: cluster.random.next() < 0.5 ? 0 : cluster.random.next() * 0.2,
        repeat: cluster.random.next() * 0.1,
        writeMs: [1, 1 + Math.floor(cluster.random.next() * 20)],
      };
    cluster.after(cluster.between([50, 800]), step);
  };
  cluster.after(200, step);
}
