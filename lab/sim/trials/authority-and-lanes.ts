// Connects the checks of authority (checks/authority-checks.ts) and of the lanes (checks/lane-checks.ts) to a cluster.
// The seeds and the search call these functions before the first event.

import { AuthorityChecks } from '../checks/authority-checks.ts';
import { LaneChecks } from '../checks/lane-checks.ts';
import type { Cluster } from '../world/cluster.ts';

/** From now on, fails the run if an honest member decides a block that its epoch does not allow. */
export function watchAuthority(cluster: Cluster): void {
  const checks = new AuthorityChecks(cluster.crypto);
  cluster.stepTaps.push(({ id, epoch }, { deliver }) => {
    if (cluster.byzantine.has(id)) return;
    for (const { block } of deliver) checks.checkBlock(block, epoch);
  });
}

/**
 * [LANE-11] From now on, fails the run if a replay changes a lane of an honest member.
 * Returns a function that ends the check.
 */
export function watchLanes(cluster: Cluster): () => void {
  let checks: LaneChecks | null = new LaneChecks(cluster);
  cluster.network.taps.push({
    arrived: (from, to, signed, isIntact) => checks?.recordArrival(from, cluster.nodes[to]!, signed, isIntact),
  });
  cluster.stepTaps.push((replica, ready) => checks?.checkStep(replica, ready));
  return () => {
    checks = null;
  };
}
