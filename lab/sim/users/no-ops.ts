// Submits no-ops as the daemon does (daemon/replica/no-op.ts). A quarantine ends and sessions
// expire only when blocks are decided, and a chain without clients decides none. So a replica that waits for either
// submits no-ops.
//
// The no-op itself and the rule for a quiet chain are the real code. Only the timers are the simulator's. run.ts
// starts them once for all nodes.

import type { SimulationKey } from '../../../keys/simulation-key.ts';
import type { Height } from '../../../protocol/base/types.ts';
import { type NoOpCause, noOpAt, QuietChainDetector } from '../../../protocol/engine/no-op.ts';
import type { Cluster } from '../world/cluster.ts';
import { SimClient } from './clients.ts';

/** The daemon submits a no-op after each decision. The simulator looks this often instead. */
const FULL_TABLE_LOOK_MS = 10;

/** [REC-13] [SES-11] Starts the no-ops of every replica. They continue after restarts. */
export function fillWhileQuiet(cluster: Cluster, keyOf: (name: string) => SimulationKey): void {
  const { heartbeatMs } = cluster.genesis.initial.parameters;
  for (const node of cluster.nodes) {
    const submit = (height: Height, cause: NoOpCause) => {
      const key = node.epoch.issuers === undefined ? keyOf(`no-op-${node.id}`) : cluster.keyOf(node.id);
      const { session, sequence, validUntil, transactions } = noOpAt(height, key.publicKey, cause);
      const client = new SimClient(cluster.genesis, '', session, key);
      cluster.submit(node.id, client.bundle(transactions, { sequence, validUntil }));
    };
    const expireSessions = (until: number, last: Height | null) => {
      const height = node.core?.noOpHeight ?? null;
      if (height === null || cluster.now >= until) return;
      if (height !== last) submit(height, 'full-table');
      cluster.after(FULL_TABLE_LOOK_MS, () => expireSessions(until, height));
    };
    let chain = new QuietChainDetector();
    let { life } = node;
    const look = () => {
      cluster.after(heartbeatMs, look);
      expireSessions(cluster.now + heartbeatMs, null);
      if (node.core === null || !node.guard.quarantined) return;
      if (node.life !== life) [chain, life] = [new QuietChainDetector(), node.life];
      const explanation = node.core.explain();
      if (chain.pollNoOpDue(explanation)) submit(explanation.height, 'quarantine');
    };
    cluster.after(heartbeatMs, look);
  }
}
