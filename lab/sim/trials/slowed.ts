// Tests the bounds of progress (docs/reference/progress.md) against a slow primary, in the last phase of a run: the
// primary begins to delay bundles (faults/dawdler.ts), under an open load. Each honest member must keep its rate and
// its median wait, and must not fall behind.
//
// The cluster first gets the time of the first bound to replace the primary. The primary may stay if it keeps the
// bounds. The trial does not ask why the primary stays or goes.
//
// Bound 3 promises a median over 120 T, where T is the view timeout. To save time, the trial usually ends 24 T after a
// replacement. But in so short a sample, most of a member's bundles may be those that the old primary held back.
// So if a median is too long then, the same measurement goes on to 120 T, and the long waits still count.

import {
  harmOfRate,
  isMedianPromised,
  MEASURED_TIMEOUTS,
  type ProgressBounds,
  slowingOf,
  worstOf,
} from '../checks/bounds-of-progress.ts';
import { type Coverage, emptyCoverage } from '../checks/coverage.ts';
import { isExcused } from '../checks/excuses.ts';
import { Dawdler, type Dawdling } from '../faults/dawdler.ts';
import { type LoadShape, OpenLoad, type Served } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';
import { failIfBroken } from './waits.ts';

/** The smallest drawn network decides ten bundles in a second, so this load never saturates. */
const BUNDLES_PER_SECOND = 4;
/** The time for which the users are measured after the primary has been replaced, in T. */
const SHORT_TIMEOUTS = 24;

/** True if every member has got its rate, but some member's median wait is too long. */
function isOnlyMedianTooLong(bounds: ProgressBounds, { members }: Served): boolean {
  const areRatesKept = members.every((service) => harmOfRate(bounds, service).share <= 1);
  return areRatesKept && members.some((service) => slowingOf(bounds, service).share > 1);
}

export const startLightLoad = (cluster: Cluster, shape: Pick<LoadShape, 'members' | 'key' | 'random'>): OpenLoad =>
  new OpenLoad(cluster, { ...shape, bundlesPerSecond: BUNDLES_PER_SECOND, bytes: 64 });

/**
 * Measures the users for 120 T, or for 24 T if `isShort`, and fails if bound 2, 3 or 4 is broken.
 * Adds the checked time to `coverage`. `since` is the time at which the load began.
 */
export function checkService(
  cluster: Cluster,
  load: OpenLoad,
  { isShort, since }: { readonly isShort: boolean; readonly since: number },
  coverage: Coverage,
): void {
  const { viewTimeoutMs: timeoutMs } = cluster.latestEpoch.parameters;
  let measuredMs = (isShort ? SHORT_TIMEOUTS : MEASURED_TIMEOUTS) * timeoutMs;
  let served = load.measure(measuredMs);
  if (isExcused('short-sample', isShort && isOnlyMedianTooLong(load.bounds, served))) {
    measuredMs = MEASURED_TIMEOUTS * timeoutMs;
    served = load.extendMeasurement(measuredMs);
  }

  coverage.checkedMs.behind += cluster.now - since;
  coverage.checkedMs.rate += measuredMs;
  if (served.members.every((service) => isMedianPromised(load.bounds, service)))
    coverage.checkedMs.median += measuredMs;

  const harms = served.members.map((service) => slowingOf(load.bounds, service));
  failIfBroken('nobody-is-slowed', worstOf([...harms, load.behindHarm()]));
}

/** Fails if a bound is broken, and adds the checked time to `coverage`. */
export function checkRate(
  cluster: Cluster,
  dawdling: Dawdling,
  shape: Pick<LoadShape, 'members' | 'key' | 'random'>,
  coverage = emptyCoverage(),
): void {
  const { members } = cluster.latestEpoch;
  const slow = cluster.primary;
  const honest = shape.members.filter((id) => id !== slow);
  const load = startLightLoad(cluster, { ...shape, members: honest });
  cluster.remark(`node-${slow} holds bundles back, ${dawdling.how}, for ever`);
  const dawdler = new Dawdler(cluster, slow, dawdling);
  const began = cluster.now;

  const faultyPrimaries = members.length - honest.length;
  const isReplaced = () => honest.includes(load.primaries.at(-1)!); // it is never empty
  const hasStayed =
    isExcused('slow-primary-replaced') && !cluster.until(isReplaced, load.bounds.waitMs(faultyPrimaries));

  checkService(cluster, load, { isShort: !hasStayed, since: began }, coverage);
  load.stop();
  dawdler.end();
}
