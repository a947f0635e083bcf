// Tests the second bound of progress (SECURITY.md) in the last phase of a run: the primary begins to delay bundles
// (faults/dawdler.ts), under an open load. The users must keep half of their rate. Their median wait must stay within
// three times the usual one, or within one view timeout.
//
// The trial first measures the usual wait, and then gives the cluster the time of the first bound to replace the
// primary. The primary may stay if it keeps the bound. The trial does not ask why the primary stays or goes.

import { SLOWED, waitMsMax } from '../checks/bounds-of-progress.ts';
import { fail } from '../failure.ts';
import { Dawdler, type Dawdling } from '../faults/dawdler.ts';
import { type LoadShape, OpenLoad } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';

/** The smallest drawn network decides ten bundles in a second, so this load never saturates. */
const BUNDLES_PER_SECOND = 4;
/** The time for which the users are measured without the fault, and after the primary has been replaced, in T. */
const SHORT_TIMEOUTS = 24;

export function checkRate(
  cluster: Cluster,
  dawdling: Dawdling,
  shape: Pick<LoadShape, 'members' | 'key' | 'random'>,
): void {
  const { members, parameters } = cluster.latestEpoch;
  const { viewTimeoutMs: timeoutMs } = parameters;
  const slow = cluster.primary;
  const honest = shape.members.filter((id) => id !== slow);
  const load = new OpenLoad(cluster, { ...shape, members: honest, bundlesPerSecond: BUNDLES_PER_SECOND, bytes: 64 });
  const usual = load.measure(SHORT_TIMEOUTS * timeoutMs);
  cluster.remark(`node-${slow} holds bundles back, ${dawdling.how}, for ever`);
  const dawdler = new Dawdler(cluster, slow, dawdling);
  const faultyPrimaries = members.length - honest.length;
  const isReplaced = cluster.until(
    () => honest.includes(load.primaries.at(-1)!), // it is never empty
    waitMsMax({ timeoutMs, faultyPrimaries, n: members.length, bytes: 0 }),
  );
  const { rate, medianMs } = load.measure((isReplaced ? SHORT_TIMEOUTS : SLOWED.timeouts) * timeoutMs);
  const medianMsMax = Math.max(timeoutMs, SLOWED.medianFactorMax * usual.medianMs);
  if (rate < SLOWED.rateShareMin * BUNDLES_PER_SECOND || medianMs > medianMsMax)
    fail(
      'nobody-is-slowed',
      `node-${slow} holds bundles back (${dawdling.how}): ${rate.toFixed(1)} of ${BUNDLES_PER_SECOND} are decided in a second, after ${medianMs} ms in the median, of ${medianMsMax} allowed`,
    );
  load.stop();
  dawdler.end();
}
