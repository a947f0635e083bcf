// Tests bounds 2, 3, 4 and 6 of docs/reference/progress.md against faulty followers, near the end of a PBFT run. The
// faulty members say that they suspect the primary, and withhold their votes. An honest primary must stay, and each
// honest member must keep its rate and its median wait, and must not fall behind.
//
// slowed.ts needs room for one more faulty member. This trial also runs if f members are broken already.

import type { Coverage } from '../checks/coverage.ts';
import type { LoadShape } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';
import { watchDepositions } from './depositions.ts';
import { checkService, startLightLoad } from './slowed.ts';
import { failIfBroken } from './waits.ts';

/** Fails if a bound is broken, and adds the checked time to `coverage`. The users are at the honest members. */
export function checkFaultyBackups(
  cluster: Cluster,
  faulty: ReadonlySet<number>,
  shape: Pick<LoadShape, 'members' | 'key' | 'random'>,
  coverage: Coverage,
): void {
  const { tamper, now: began } = cluster;
  cluster.remark(`these members suspect every primary, and do not vote: ${[...faulty].join(', ') || 'none'}`);
  cluster.tamper = (from, to, original) => {
    const message = tamper === null ? original : tamper(from, to, original);
    if (message === null || !faulty.has(from)) return message;
    if (message.kind === 'prepare' || message.kind === 'commit') return null;
    return message.kind === 'status' ? { ...message, suspects: true } : message;
  };

  const load = startLightLoad(cluster, shape);
  const judgeDepositions = watchDepositions(cluster, load, {
    faulty,
    mayClaimReadmission: faulty.size > 0,
    // A seed's members are equally far apart, so no move is worse than another.
    isFar: () => false,
    isBetterPlaced: () => true,
  });
  checkService(cluster, load, { isShort: true, since: began }, coverage);
  failIfBroken('honest-primary-stays', judgeDepositions());
  coverage.checkedMs.deposed += cluster.now - began;

  load.stop();
  cluster.tamper = tamper;
}
