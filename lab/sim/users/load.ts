// Connects the users of a run to a cluster and its checks: the service that patient clients (clients.ts) write to, and
// readers that keep asking for read points. Every request and answer goes into the history that
// checks/linearizability.ts judges.

import { toHex } from '../../../crypto/bytes.ts';
import { isByzantine } from '../../../protocol/base/modes.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import type { Service } from './clients.ts';
import type { Issuers } from './issuers.ts';

/** Returns the cluster as clients use it. @param issuers those of a permissioned chain */
export function serviceOf(cluster: Cluster, issuers?: Issuers): Service {
  return {
    genesis: cluster.genesis,
    after: (delay, run) => cluster.after(delay, run),
    live: () => cluster.live(),
    submit: (to, bundle) => {
      cluster.checks.history.submitted(toHex(bundle.digest));
      cluster.submit(to, issuers?.watch(bundle) ?? bundle);
    },
    // A liar's height is not a receipt.
    height: (id) => (cluster.byzantine.has(id) ? 0 : cluster.height(id)),
    timeAt: (height) => cluster.checks.headers[height - 1]?.time ?? 0,
    now: () => cluster.now,
    positionOf: (digest) => cluster.positionOf(digest),
    acknowledge: (digest, height) => cluster.checks.acknowledged(digest, height),
  };
}

/** Starts a client that keeps asking running replicas for a read point, on average once in `everyMs`. */
export function startReader(cluster: Cluster, random: Random, everyMs: number): { stop(): void } {
  let isStopped = false;
  const later = () => cluster.after(1 + random.exponential(everyMs), read);
  const read = () => {
    if (isStopped) return;
    const nodes = cluster.live().map((id) => cluster.nodes[id]!);
    // [FRESH-1] Under PBFT a read goes to all members. In crash-fault mode one member answers it.
    if (nodes.some(({ epoch }) => isByzantine(epoch.protocol))) {
      const ids = cluster.checks.history.beginAt(nodes.length);
      for (const [index, node] of nodes.entries()) node.reads.push({ type: 'read', id: ids[index]! });
    } else if (nodes.length > 0) random.pick(nodes).input({ type: 'read', id: cluster.checks.history.begin() });
    later();
  };
  later();
  return {
    stop: () => {
      isStopped = true;
    },
  };
}
