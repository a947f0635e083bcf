// [LANE-14] The boundary for progress, and the check `change-needs-no-lane`: a signed change that every honest member
// has accepted is decided within bound 1, whatever the lanes of the honest members lose (faults/lossy-lanes.ts).
//
// Other users go on meanwhile, with small or large bundles. Views may change, and nothing is promised for those users.
// So the operators can remove a member even if the rules of the lanes have a hole. T is the view timeout.

import type { Bytes } from '../../../crypto/bytes.ts';
import { boundsOf } from '../checks/bounds-of-progress.ts';
import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import { loseInLanes } from '../faults/lossy-lanes.ts';
import type { Courier } from '../users/courier.ts';
import { type LoadShape, OpenLoad } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';

/** The lanes lose for this many T before the change arrives. */
const WARM_TIMEOUTS = [0, 10, 10];
/** Large bundles use up the credit of a lane, and make blocks that no follower may fetch whole (LANE-12). */
const LOADS = [
  { bundlesPerSecond: 4, bytes: 200 },
  { bundlesPerSecond: 3, bytes: 48 << 10 },
  { bundlesPerSecond: 8, bytes: 48 << 10 },
];

/**
 * Fails unless the change is decided in time. `shape.members` are the honest members.
 * @param signChange returns a control transaction that a quorum has signed for the latest epoch
 */
export function checkChangeWithoutLanes(
  cluster: Cluster,
  shape: Pick<LoadShape, 'members' | 'key' | 'random'>,
  courier: Courier,
  signChange: () => Bytes,
): void {
  const { members: honest, random } = shape;
  const endLosses = loseInLanes(cluster, honest, random);
  const load = new OpenLoad(cluster, { ...shape, ...random.pick(LOADS) });
  const { viewTimeoutMs } = cluster.latestEpoch.parameters;
  cluster.run(random.pick(WARM_TIMEOUTS) * viewTimeoutMs);

  const { latestEpoch, now: since } = cluster;
  const change = signChange();
  const bounds = boundsOf(latestEpoch, cluster.network.longestTripMsAmong(honest), change.length);
  let isDecided = false;
  courier.deliver(change, latestEpoch.epoch, () => {
    isDecided = true;
  });

  const faultyPrimaries = new Set<number>();
  while (!cluster.until(() => isDecided, viewTimeoutMs >> 1)) {
    const primary = cluster.primaryAmong(honest);
    if (!honest.includes(primary) && isExcused('absent-primary')) faultyPrimaries.add(primary);
    const waitedMs = cluster.now - since;
    if (waitedMs <= bounds.waitMs(faultyPrimaries.size)) continue;

    // The followers time only what is in the lanes.
    if (isExcused('lying-primary-without-lanes', cluster.byzantine.has(primary))) break;
    fail('change-needs-no-lane', `a change that all honest members have is not decided in ${waitedMs} ms`);
  }

  load.stop();
  endLosses();
}
