// Submits fillers as the daemon does (daemon/replica/filler.ts), so that a quarantine ends on a quiet chain.

import type { SimulationKey } from '../keys/simulation-key.ts';
import { fillerAt, QuietChain } from '../protocol/engine/filler.ts';
import { SimClient } from './clients.ts';
import type { Cluster } from './cluster.ts';

/** [REC-13] Starts the fillers of every replica. They continue after restarts. */
export function fillWhileQuiet(cluster: Cluster, keyOf: (name: string) => SimulationKey): void {
  const { heartbeatMs } = cluster.genesis.parameters;
  for (const node of cluster.nodes) {
    const key = cluster.genesis.issuers === undefined ? keyOf(`filler-${node.id}`) : cluster.keyOf(node.id);
    let chain = new QuietChain();
    let { life } = node;
    const look = () => {
      cluster.after(heartbeatMs, look);
      if (node.core === null || !node.guard.quarantined) return;
      if (node.life !== life) [chain, life] = [new QuietChain(), node.life];
      const explanation = node.core.explain();
      if (!chain.isDue(explanation)) return;
      const { session, sequence, validUntil, transactions } = fillerAt(explanation.height, key.publicKey);
      const client = new SimClient(cluster.genesis, '', session, key);
      cluster.submit(node.id, client.bundle(transactions, { sequence, validUntil }));
    };
    cluster.after(heartbeatMs, look);
  }
}
