// Plays one attack, and compares what the honest users get with the bounds of progress (SECURITY.md). The search and
// `npm run sim -- --attack` call `tryAttack`. The attack alone determines the result.
//
// A plain "passed" would give the search no direction. So each bound gets a harm, at the member that fares worst. A
// harm is a share of the bound, and above 1 it breaks the bound:
//   wait        the longest wait of a member's oldest bundle
//   slowed      a member's median wait, or its rate if its load is too high for a promise of the median
//   behind      the longest time for which a member lacked a decided block
//   standstill  the longest time without a block
//   deposed     above 1 if an honest primary lost the lead without a good reason, or a faulty one got it back;
//               otherwise how near an honest backup came to suspecting an honest primary
//
// A trial has these steps (T is the view timeout):
//   1. Start the lies, and look after 24 T. A broken bound ends the trial here, and so does little harm if it is hasty.
//   2. Give each faulty primary the time that the first bound allows for replacing it.
//   3. Measure the users for 120 T.

import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import {
  allowanceMs,
  type Harm,
  MEASURED_TIMEOUTS,
  READMISSION_TIMEOUTS,
  slowingOf,
  worstOf,
} from '../checks/bounds-of-progress.ts';
import { isExcused } from '../checks/excuses.ts';
import { Insider } from '../faults/insider/insider.ts';
import { Random, seedOf } from '../random.ts';
import { watchAuthority, watchLanes } from '../trials/authority-and-lanes.ts';
import { checkStoredLogs } from '../trials/offline.ts';
import { watchStandstills } from '../trials/waits.ts';
import { bundleWireBytes, OpenLoad } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';
import type { SimReplica } from '../world/replica.ts';
import { standInKey } from '../world/signatures.ts';
import { BYTES_PER_MS_OF_MBIT, WIRE_BYTES_PER_BYTE } from '../world/uplink.ts';
import { type Attack, type AttackSetting, LAYOUTS } from './attack.ts';
import { Liars } from './liars.ts';
import { stageOf } from './stage.ts';

export const BOUNDS = ['wait', 'slowed', 'behind', 'standstill', 'deposed'] as const;
export type ProgressBound = (typeof BOUNDS)[number];

export interface AttackResult {
  readonly attack: Attack;
  readonly harm: Readonly<Record<ProgressBound, Harm>>;
  /** A line for each member: what its uplink has carried in the last measurement. */
  readonly uplinks: readonly string[];
}

/** The view timeout of a trial's chain, which is the default, in ms. */
const T = 500;
/** The users submit this many bundles in a second, and the load sets their size. Above the largest size, more come. */
const BUNDLES_PER_SECOND = 12;
const TRANSACTION_BYTES_MAX = 100_000;
const WARM_MS = 4 * T;
/** The time after which a hasty trial may end. */
const GLANCE_MS = 24 * T;
/** A hasty trial ends early if each harm is below this. Without any attack, `slowed` may already be about 0.5. */
const HARMLESS = { wait: 0.15, slowed: 0.75, behind: 0.3, standstill: 0.4, deposed: 0.1 } as const;
/** [PBFT-VC-6] A member that has waited in a later view for this many T is readmitted. */
const WAITED_TIMEOUTS = 8;
/** In a larger network, checking every message would take most of a trial's time. */
const CHECKED_MEMBERS_MAX = 10;

/** Starts the users of a setting at these members. */
function loadOf(cluster: Cluster, { n, loadPercent }: AttackSetting, members: readonly number[]): OpenLoad {
  const limit = (1_000 * BYTES_PER_MS_OF_MBIT * cluster.latestEpoch.parameters.uplinkMbit * members.length) / (n - 1);
  const bytesPerSecond = (loadPercent / 100) * limit;
  const wanted = Math.round((bytesPerSecond / BUNDLES_PER_SECOND - bundleWireBytes(0)) / WIRE_BYTES_PER_BYTE);
  const bytes = Math.max(1, Math.min(TRANSACTION_BYTES_MAX, wanted));
  const bundlesPerSecond = bytesPerSecond / bundleWireBytes(bytes);
  return new OpenLoad(cluster, { members, bundlesPerSecond, bytes, key: standInKey('users'), random: new Random(n) });
}

/**
 * [PLACE-3] Returns a list that fills with the members that rightly transfer leadership: by the true distances, the
 * move's target is more central than the honest primary that began the move, or nearer to the users.
 */
function watchMoves(cluster: Cluster, { layout }: AttackSetting, users: readonly number[]): number[] {
  const { watch } = cluster;
  const wayTo = (primary: number) =>
    users.reduce((sum, member) => sum + (member === primary ? 0 : cluster.network.distanceMs(member, primary)), 0);
  const isBetter = (to: number, from: number) => LAYOUTS[layout](to) < LAYOUTS[layout](from) || wayTo(to) < wayTo(from);
  const movers: number[] = [];
  let target: number | null = null;
  cluster.watch = (id, ready) => {
    watch?.(id, ready);
    for (const event of ready.events) {
      if (event.type === 'view-entered' && event.primary === target) target = null;
      if (event.type !== 'transferring-leadership') continue;
      if (!cluster.byzantine.has(id) && isExcused('better-placed', isBetter(event.to, id))) target = event.to;
      if (event.to === target) movers.push(id);
    }
  };
  return movers;
}

/** True if this member's round trip to each peer exceeds the allowance of the two nearest members. */
function isFar({ n, layout }: AttackSetting, member: number): boolean {
  const [nearest = 0, next = 0] = Array.from({ length: n }, (_, id) => LAYOUTS[layout](id)).sort((a, b) => a - b);
  return 2 * (LAYOUTS[layout](member) + nearest) > allowanceMs(T, 2 * (nearest + next));
}

/**
 * [PBFT-VC-6] Returns a function that tells how many view changes the faulty members may have had for readmissions.
 * They ask by a lie, or by really waiting in a later view: a liar that fills its own uplink falls behind (PBFT-PP-9).
 * The readmission of an honest member is never excused.
 */
function watchReadmissions(cluster: Cluster, { lies, insider }: Attack): () => number {
  const { byzantine: faulty, now: began } = cluster;
  const viewOf = (isFaulty: boolean) =>
    Math.max(...cluster.nodes.map(({ id, core }) => (core && faulty.has(id) === isFaulty ? core.explain().view : 0)));
  const mayClaim = insider !== undefined || lies.some(({ how }) => how === 'claim-quarantine');
  let asked = mayClaim ? Number.POSITIVE_INFINITY : 0;
  let waited = 0;
  const look = () => {
    waited = viewOf(true) > viewOf(false) ? waited + 1 : 0;
    if (waited === WAITED_TIMEOUTS) asked += 1;
    cluster.after(T, look);
  };
  look();
  const countPeriods = () => Math.ceil((cluster.now - began) / (READMISSION_TIMEOUTS * T));
  return () => (isExcused('readmission', asked > 0) ? Math.min(asked, countPeriods()) : 0);
}

/** Returns a function that judges the changes of the primary so far. */
function watchDepositions(cluster: Cluster, attack: Attack, load: OpenLoad, users: readonly number[]) {
  const { setting } = attack;
  const { byzantine: faulty } = cluster;
  const allowedReadmissions = watchReadmissions(cluster, attack);
  const { primaries, viewChanges } = load;
  const movers = watchMoves(cluster, setting, users);
  const mayFall = (id: number) =>
    isExcused('faulty-primary', faulty.has(id)) || isExcused('far-primary', isFar(setting, id));
  /** How near an honest backup has come to suspecting a primary that must stay. That shows the search a direction. */
  let suspicion = 0;
  const look = () => {
    for (const { id, core } of mayFall(cluster.primary) ? [] : cluster.nodes) {
      const pace = faulty.has(id) ? null : core?.explain().pace;
      if (pace) suspicion = Math.max(suspicion, Math.min(1, pace.lateMs / pace.lateMsMax));
    }
    cluster.after(T, look);
  };
  look();
  return (): Harm => {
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

export interface TrialOptions {
  /**
   * True ends the trial early if the attack has done nearly no harm by then.
   * The search saves two thirds of its time that way.
   */
  readonly isHasty?: boolean;
  /** The class of the replicas, with a planted bug. */
  readonly Replica?: typeof SimReplica;
}

/** Plays the attack, and returns its harm. Throws CheckFailure if a safety check fails, such as that of agreement. */
export function tryAttack(attack: Attack, { isHasty = false, Replica }: TrialOptions = {}): AttackResult {
  const { setting, lies, insider } = attack;
  const { n, layout, mbit, faultyMbit, firstFaulty } = setting;
  const group = Array.from({ length: byzantineQuorums(n).f }, (_, i) => (firstFaulty + i) % n);
  // Without a lie, the group differs from the other members only in its uplinks.
  const faulty = lies.length > 0 || insider !== undefined ? group : [];
  const options = { n, operators: true, checksMessages: n <= CHECKED_MEMBERS_MAX, ...(Replica && { Replica }) };
  const cluster = stageOf(layout, (id) => (group.includes(id) ? faultyMbit : mbit), options);
  for (const id of faulty) cluster.byzantine.add(id);
  if (options.checksMessages) for (const watch of [watchAuthority, watchLanes]) watch(cluster);
  const honest = cluster.live().filter((id) => !faulty.includes(id));
  const users = setting.users === 'together' ? honest.slice(-1) : honest;
  const load = loadOf(cluster, setting, users);
  const { primaries, bounds } = load;
  const deposed = watchDepositions(cluster, attack, load, users);
  let standstill: Harm = { share: 0, sentence: 'the chain never stands still' };
  watchStandstills(cluster, cluster.byzantine, (harm) => {
    standstill = worstOf([standstill, harm]);
  });

  /** Runs the cluster for this time, and returns the harm so far. */
  const measure = (ms: number): AttackResult => {
    const slowed = worstOf(load.measure(ms).members.map((service) => slowingOf(bounds, service)));
    // The faulty members have consecutive numbers, so they lead in a row or not at all.
    const wait = load.waitHarm(faulty.includes(primaries[0]!) || primaries.length > 1 ? faulty.length : 0);
    const harm = { wait, slowed, behind: load.behindHarm(honest), standstill, deposed: deposed() };
    return { attack, harm, uplinks: cluster.network.describeUplinks() };
  };

  /** Returns the result of a trial whose logs verify. */
  const finish = (result: AttackResult): AttackResult => {
    checkStoredLogs(cluster);
    return result;
  };

  cluster.run(WARM_MS);
  new Liars(cluster, faulty, lies);
  if (insider !== undefined) for (const id of faulty) new Insider(cluster, id, seedOf(insider, id));
  const early = measure(GLANCE_MS);
  const isHarmless = BOUNDS.every((bound) => early.harm[bound].share < HARMLESS[bound]) && primaries.length === 1;
  // The verdicts on the other bounds depend on what follows.
  const isBroken = worstOf([early.harm.behind, early.harm.standstill, early.harm.deposed]).share > 1;
  if (isBroken || (isHasty && isHarmless)) return finish(early);
  // Each faulty primary gets the time of the first bound.
  for (let led = 0; led < faulty.length && faulty.includes(primaries.at(-1)!); led++) {
    const count = primaries.length;
    const ms = led === 0 ? bounds.waitMs(1) - GLANCE_MS : bounds.waitMs(0);
    if (!cluster.until(() => primaries.length > count, ms)) break;
  }
  return finish(measure(MEASURED_TIMEOUTS * T));
}
