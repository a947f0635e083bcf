// Plays one attack, and compares what the honest users get with the bounds of progress (docs/reference/progress.md).
// The search and `npm run sim -- --attack` call `tryAttack`. The attack alone determines the result.
//
// A plain "passed" would give the search no direction. So each bound gets a harm, at the member that fares worst. A
// harm is a share of the bound, and above 1 it breaks the bound:
//   wait        the longest wait of a member's oldest bundle
//   slowed      a member's median wait, or its rate if its load is too high for a promise of the median
//   behind      the longest time for which a member lacked a decided block
//   standstill  the longest time without a block
//   deposed     above 1 if an honest primary lost the lead without a good reason, or a faulty one got it back;
//               otherwise how near an honest follower came to suspecting an honest primary
//
// A trial has these steps (T is the view timeout):
//   1. Start the lies, and look after 24 T, or later if a lie has a long delay. A broken bound ends the trial here, and
//      so does little harm if the trial is hasty.
//   2. Give each faulty primary the time that the first bound allows for replacing it.
//   3. Measure the users for 120 T. A hasty trial looks after 24 T again, and ends if the harm is over.

import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { RULES_MIN } from '../../../protocol/base/versions.ts';
import { allowanceMs, type Harm, MEASURED_TIMEOUTS, slowingOf, worstOf } from '../checks/bounds-of-progress.ts';
import { Insider } from '../faults/insider/insider.ts';
import { Random, seedOf } from '../random.ts';
import { watchAuthority, watchLanes } from '../trials/authority-and-lanes.ts';
import { type Circumstances, watchDepositions } from '../trials/depositions.ts';
import { checkStoredLogs } from '../trials/offline.ts';
import { watchPasses } from '../trials/passes.ts';
import { watchStandstills } from '../trials/waits.ts';
import { bundleWireBytes, OpenLoad, type Served } from '../users/open-load.ts';
import type { Cluster } from '../world/cluster.ts';
import type { SimReplica } from '../world/replica.ts';
import { standInKey } from '../world/signatures.ts';
import { BYTES_PER_MS_OF_MBIT, WIRE_BYTES_PER_BYTE } from '../world/uplink.ts';
import { type Attack, type AttackSetting, LAYOUTS, T } from './attack.ts';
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

/** The users submit this many bundles in a second, and the load sets their size. Above the largest size, more come. */
const BUNDLES_PER_SECOND = 12;
/** The load of 0 %. */
const TRICKLE = { bundlesPerSecond: 5, bytes: 8 } as const;
const TRANSACTION_BYTES_MAX = 100_000;
const WARM_MS = 4 * T;
/** The time after which a hasty trial may end. */
const GLANCE_MS = 24 * T;
/** A hasty trial ends early if each harm is below this. Without any attack, `slowed` may already be about 0.5. */
const HARMLESS = { wait: 0.15, slowed: 0.75, behind: 0.3, standstill: 0.4, deposed: 0.1 } as const;
/** In a larger network, checking every message would take most of a trial's time. */
const CHECKED_MEMBERS_MAX = 10;

/** Starts the users of a setting at these members. */
function loadOf(cluster: Cluster, { n, loadPercent }: AttackSetting, members: readonly number[]): OpenLoad {
  // [PLACE-3] If chance gave one member more users for a while, the lead could rightly move there.
  const users = { members, isInTurns: true, key: standInKey('users'), random: new Random(n) };
  if (loadPercent === 0) return new OpenLoad(cluster, { ...users, ...TRICKLE });

  const limit = (1_000 * BYTES_PER_MS_OF_MBIT * cluster.latestEpoch.parameters.uplinkMbit * members.length) / (n - 1);
  const bytesPerSecond = (loadPercent / 100) * limit;
  const wanted = Math.round((bytesPerSecond / BUNDLES_PER_SECOND - bundleWireBytes(0)) / WIRE_BYTES_PER_BYTE);
  const bytes = Math.max(1, Math.min(TRANSACTION_BYTES_MAX, wanted));
  const bundlesPerSecond = bytesPerSecond / bundleWireBytes(bytes);
  return new OpenLoad(cluster, { ...users, bundlesPerSecond, bytes });
}

/** Returns what may excuse a change of the primary in this attack, by the true distances. */
function circumstancesOf(
  cluster: Cluster,
  { setting, lies, insider }: Attack,
  users: readonly number[],
): Circumstances {
  const distanceOf = LAYOUTS[setting.layout];
  const [nearest = 0, next = 0] = Array.from({ length: setting.n }, (_, id) => distanceOf(id)).sort((a, b) => a - b);
  const wayTo = (primary: number) =>
    users.reduce((sum, member) => sum + (member === primary ? 0 : cluster.network.distanceMs(member, primary)), 0);

  return {
    faulty: cluster.byzantine,
    mayClaimReadmission: insider !== undefined || lies.some(({ how }) => how === 'claim-quarantine'),
    // Its round trip to each peer exceeds the allowance of the two nearest members.
    isFar: (member) => 2 * (distanceOf(member) + nearest) > allowanceMs(T, 2 * (nearest + next)),
    // It is more central, or nearer to the users.
    isBetterPlaced: (to, from) => distanceOf(to) < distanceOf(from) || wayTo(to) < wayTo(from),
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
  /** Called with each line of a readable trace. */
  readonly onLine?: (line: string) => void;
}

/** Plays the attack, and returns its harm. Throws CheckFailure if a safety check fails, such as that of agreement. */
export function tryAttack(attack: Attack, { isHasty = false, Replica, onLine }: TrialOptions = {}): AttackResult {
  const { setting, lies, insider } = attack;
  const { n, layout, mbit, faultyMbit, firstFaulty, rules = RULES_MIN } = setting;
  const group = Array.from({ length: byzantineQuorums(n).f }, (_, i) => (firstFaulty + i) % n);
  // Without a lie, the group differs from the other members only in its uplinks.
  const faulty = lies.length > 0 || insider !== undefined ? group : [];
  const options = { n, rules, operators: true, checksMessages: n <= CHECKED_MEMBERS_MAX, ...(Replica && { Replica }) };
  const cluster = stageOf(layout, (id) => (group.includes(id) ? faultyMbit : mbit), options);
  cluster.trace.sink = onLine ?? null;
  for (const id of faulty) cluster.byzantine.add(id);
  if (options.checksMessages) for (const watch of [watchAuthority, watchLanes]) watch(cluster);
  watchPasses(cluster, cluster.byzantine);
  const honest = cluster.live().filter((id) => !faulty.includes(id));
  const users = setting.users === 'together' ? honest.slice(-1) : honest;
  const load = loadOf(cluster, setting, users);
  const { primaries, bounds } = load;
  const deposed = watchDepositions(cluster, load, circumstancesOf(cluster, attack, users));
  let standstill: Harm = { share: 0, sentence: 'the chain never stands still' };
  watchStandstills(cluster, cluster.byzantine, (harm) => {
    standstill = worstOf([standstill, harm]);
  });

  /** Returns the harm so far, with this measurement of the users. */
  const judge = (served: Served): AttackResult => {
    const slowed = worstOf(served.members.map((service) => slowingOf(bounds, service)));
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
  const glanceMs = GLANCE_MS + Math.max(0, ...lies.map(({ ms }) => ms - GLANCE_MS / 2));
  const early = judge(load.measure(glanceMs));
  const isHarmless = BOUNDS.every((bound) => early.harm[bound].share < HARMLESS[bound]) && primaries.length === 1;
  // The verdicts on the other bounds depend on what follows.
  const isBroken = worstOf([early.harm.behind, early.harm.standstill, early.harm.deposed]).share > 1;
  if (isBroken || (isHasty && isHarmless)) return finish(early);
  // Each faulty primary gets the time of the first bound.
  for (let led = 0; led < faulty.length && faulty.includes(primaries.at(-1)!); led++) {
    const count = primaries.length;
    const ms = led === 0 ? Math.max(0, bounds.waitMs(1) - glanceMs) : bounds.waitMs(0);
    if (!cluster.until(() => primaries.length > count, ms)) break;
  }

  // The longest wait and the longest standstill never fall, so they do not say whether the harm goes on.
  const later = judge(load.measure(GLANCE_MS));
  const isOver = (['slowed', 'behind', 'deposed'] as const).every((bound) => later.harm[bound].share < HARMLESS[bound]);
  if (isHasty && isOver && !faulty.includes(primaries.at(-1)!)) return finish(later);
  return finish(judge(load.extendMeasurement(MEASURED_TIMEOUTS * T)));
}
