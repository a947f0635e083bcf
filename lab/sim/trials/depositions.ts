// Judges bound 6 of docs/reference/progress.md: followers cannot replace an honest primary that is never late, and a
// replaced primary cannot regain the lead by an action of its own. search/trial.ts and backups.ts use it. T is the view
// timeout.
//
// The harm is above 1 if the bound is broken. Otherwise it says how near an honest follower has come to suspecting an
// honest primary, which shows the search a direction.

import { type Harm, READMISSION_TIMEOUTS } from '../checks/bounds-of-progress.ts';
import { isExcused } from '../checks/excuses.ts';
import { nodeOf } from '../membership.ts';
import type { OpenLoad } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';

/** [PBFT-VC-6] A member that has waited in a later view for this many T is readmitted. */
const WAITED_TIMEOUTS = 8;

/** The facts about a network that can excuse a change of the primary. All numbers are those of nodes. */
export interface Circumstances {
  readonly faulty: ReadonlySet<number>;
  /** True if a faulty member may claim that it needs a readmission. */
  readonly mayClaimReadmission: boolean;
  /** True if the member's round trips exceed the allowance of the others. */
  isFar(node: number): boolean;
  /** [PLACE-3] True if a primary may rightly transfer leadership to that member. */
  isBetterPlaced(to: number, from: number): boolean;
}

/** Watches the primaries for as long as the load runs. Returns a function that judges their changes so far. */
export function watchDepositions(cluster: Cluster, load: OpenLoad, circumstances: Circumstances): () => Harm {
  const { faulty, isFar } = circumstances;
  const { primaries, viewChanges } = load;
  const allowedReadmissions = watchReadmissions(cluster, load, circumstances);
  const movers = watchMoves(cluster, circumstances);
  const mayFall = (id: number) => isExcused('faulty-primary', faulty.has(id)) || isExcused('far-primary', isFar(id));

  let suspicion = 0;
  everyTimeout(cluster, load, () => {
    for (const { id, core } of cluster.nodes) {
      const pace = faulty.has(id) || mayFall(cluster.primaryAmong([id])) ? null : core?.explain().pace;
      if (pace) suspicion = Math.max(suspicion, Math.min(1, pace.lateMs / pace.lateMsMax));
    }
  });

  return () => {
    const returns = (i: number) => faulty.has(primaries[i]!) && primaries.indexOf(primaries[i]!) < i; // within the list
    const losers = primaries.slice(0, -1).filter((primary, i) => !mayFall(primary) || returns(i + 1));
    for (const mover of movers) if (losers.includes(mover)) losers.splice(losers.indexOf(mover), 1);
    const readmissions = allowedReadmissions();
    const reasons = new Set(viewChanges.map(({ reason }) => reason));
    return {
      share: losers.length > readmissions ? 1 + losers.length - readmissions : suspicion,
      sentence: [`${losers.length} depositions among the primaries ${primaries.join(', ')}`, ...reasons].join('; '),
    };
  };
}

function everyTimeout(cluster: Cluster, load: OpenLoad, look: () => void): void {
  if (load.isStopped) return;
  look();
  cluster.after(cluster.latestEpoch.parameters.viewTimeoutMs, () => everyTimeout(cluster, load, look));
}

/** [PLACE-3] Returns a list that fills with the members that take part in an honest primary's rightful move. */
function watchMoves(cluster: Cluster, { faulty, isBetterPlaced }: Circumstances): number[] {
  const movers: number[] = [];
  let target: number | null = null;
  cluster.stepTaps.push(({ id, epoch }, { events }) => {
    for (const event of events) {
      if (event.type === 'view-entered' && nodeOf(epoch, event.primary) === target) target = null;
      if (event.type !== 'transferring-leadership') continue;

      const to = nodeOf(epoch, event.to);
      if (!faulty.has(id) && isExcused('better-placed', isBetterPlaced(to, id))) target = to;
      if (to === target) movers.push(id);
    }
  });
  return movers;
}

/**
 * [PBFT-VC-6] Returns a function that tells how many view changes the faulty members may have had for readmissions.
 * They ask by a lie, or by really waiting in a later view: a liar that fills its own uplink falls behind (PBFT-PP-9).
 * The readmission of an honest member is never excused.
 */
function watchReadmissions(cluster: Cluster, load: OpenLoad, { faulty, mayClaimReadmission }: Circumstances) {
  const began = cluster.now;
  const viewOf = (isFaulty: boolean) =>
    Math.max(...cluster.nodes.map(({ id, core }) => (core && faulty.has(id) === isFaulty ? core.explain().view : 0)));
  let asked = mayClaimReadmission ? Number.POSITIVE_INFINITY : 0;
  let waited = 0;
  everyTimeout(cluster, load, () => {
    waited = viewOf(true) > viewOf(false) ? waited + 1 : 0;
    if (waited === WAITED_TIMEOUTS) asked += 1;
  });

  const periodMs = READMISSION_TIMEOUTS * cluster.latestEpoch.parameters.viewTimeoutMs;
  const countPeriods = () => Math.ceil((cluster.now - began) / periodMs);
  return (): number => (isExcused('readmission', asked > 0) ? Math.min(asked, countPeriods()) : 0);
}
