// Plays one attack, and compares what the honest users get with the three bounds of progress (SECURITY.md). The search
// and `synod sim --attack` call `tryAttack`. The attack alone determines the result.
//
// A plain "passed" would give the search no direction. So each bound gets a harm, and a harm above 1 breaks the bound:
//   wait     the longest wait of a member's oldest bundle, as a share of the first bound
//   slowed   how near the users' rate or median wait has come to the limit of the second bound
//   deposed  above 1 if an honest primary lost the lead without a good reason, or a faulty one got it back;
//            otherwise how near an honest backup came to suspecting an honest primary
//
// A trial has these steps (T is the view timeout):
//   1. Measure the same setting without lies: once with the faulty members honest and idle, and once with them down.
//      The second bound is relative to that.
//   2. Start the lies, and look after 24 T. A hasty trial ends here if the attack has done nearly no harm.
//   3. Give each faulty primary the time that the first bound allows for replacing it.
//   4. Measure the users for 120 T.
//
// Example: without lies the median wait is 300 ms, so the limit is three times that, 900 ms. An attack that raises the
// median to 450 ms and keeps the rate has a `slowed` harm of 0.5.

import { byzantineQuorums } from '../../protocol/base/quorum.ts';
import { READMISSION_TIMEOUTS, SLOWED, waitMsMax } from '../checks/bounds-of-progress.ts';
import { Random } from '../random.ts';
import { OpenLoad, type Served } from '../users/open-load.ts';
import { Cluster } from '../world/cluster.ts';
import type { SimReplica } from '../world/replica.ts';
import { standInKey } from '../world/signatures.ts';
import { type Attack, type AttackSetting, LAYOUTS } from './attack.ts';
import { Liars } from './liars.ts';

/** What an attack has done. A harm above 1 breaks its bound. */
export interface AttackResult {
  readonly attack: Attack;
  readonly harm: { readonly wait: number; readonly slowed: number; readonly deposed: number };
  /** The longest time for which one bundle was its member's oldest. */
  readonly waitMs: number;
  /**
   * The users' rate as a share of their rate without lies, their median wait, and its limit.
   * Null if the load saturates the links.
   */
  readonly rateShare: number;
  readonly medianMs: number;
  readonly medianMsMax: number | null;
  /**
   * How often an honest primary lost the lead, or a faulty one got it back,
   * except by a move that shortens the users' way.
   */
  readonly depositions: number;
  readonly primaries: readonly number[];
}

/** The view timeout of a trial's chain, which is the default, in ms. */
const T = 500;
const BYTES_PER_MS_OF_MBIT = 125;
/** The users submit this many bundles in a second. The load sets their size. */
const BUNDLES_PER_SECOND = 12;
const WARM_MS = 4 * T;
const USUAL_MS = 16 * T;
/** The time after which a hasty trial may end. */
const GLANCE_MS = 24 * T;
/** A hasty trial ends early if each harm is below this. Without any attack, `slowed` is already about 0.5. */
const HARMLESS = { wait: 0.15, slowed: 0.65, deposed: 0.1 } as const;
/** An attack's load is a percentage of what uplinks of this rate can carry. */
const REFERENCE_MBIT = 5;
/** A load above this percentage of the honest uplinks saturates them. */
const SATURATED_PERCENT = 70;

/** Returns a cluster of this setting with its users, after they have used it for a moment. */
function stageOf(
  { n, layout, mbit, faultyMbit, loadPercent, users, firstFaulty }: AttackSetting,
  Replica?: typeof SimReplica,
) {
  const cluster = new Cluster({ n, operators: true, history: false, ...(Replica && { Replica }) });
  const faulty = Array.from({ length: byzantineQuorums(n).f }, (_, i) => (firstFaulty + i) % n);
  cluster.faults = { delayMs: [0, 1], loss: 0, repeat: 0, writeMs: [1, 3] };
  cluster.network.distanceMs = (from, to) => LAYOUTS[layout](from) + LAYOUTS[layout](to);
  for (const { id, disk } of cluster.nodes) {
    disk.retain = 512;
    cluster.network.uplinks[id]!.bytesPerMs = BYTES_PER_MS_OF_MBIT * (faulty.includes(id) ? faultyMbit : mbit);
  }
  for (const id of faulty) cluster.byzantine.add(id);
  const honest = cluster.live().filter((id) => !faulty.includes(id));
  const members = users === 'together' ? honest.slice(-1) : honest;
  const bytesPerSecond = (1_000 * REFERENCE_MBIT * BYTES_PER_MS_OF_MBIT * members.length) / (n - 1);
  const bytes = Math.round(((loadPercent / 100) * bytesPerSecond) / BUNDLES_PER_SECOND);
  const shape = {
    members,
    bundlesPerSecond: BUNDLES_PER_SECOND,
    bytes,
    key: standInKey('users'),
    random: new Random(n),
  };
  const load = new OpenLoad(cluster, shape);
  cluster.run(WARM_MS);
  return { cluster, faulty, load, bytes, members };
}

/**
 * [PLACE-3] Returns a list that fills with the members that rightly transfer leadership: by the true distances, the
 * move's target is more central than the honest primary that began the move, or nearer to the users.
 */
function watchMoves(cluster: Cluster, { layout }: AttackSetting, users: readonly number[]): number[] {
  const { watch } = cluster;
  const wayTo = (primary: number) =>
    // stageOf has set it
    users.reduce((sum, member) => sum + (member === primary ? 0 : cluster.network.distanceMs!(member, primary)), 0);
  const isBetter = (to: number, from: number) => LAYOUTS[layout](to) < LAYOUTS[layout](from) || wayTo(to) < wayTo(from);
  const movers: number[] = [];
  let target: number | null = null;
  cluster.watch = (id, ready) => {
    watch?.(id, ready);
    for (const event of ready.events) {
      if (event.type === 'view-entered' && event.primary === target) target = null;
      if (event.type !== 'transferring-leadership') continue;
      if (!cluster.byzantine.has(id) && isBetter(event.to, id)) target = event.to;
      if (event.to === target) movers.push(id);
    }
  };
  return movers;
}

const usualBySetting = new Map<string, Served>();

/**
 * Returns what the users get without lies. The median is the longer one of two runs:
 * the faulty members are idle, or down.
 */
function usualIn(setting: AttackSetting): Served {
  const known = usualBySetting.get(JSON.stringify(setting));
  if (known !== undefined) return known;
  const { cluster, faulty, load } = stageOf(setting);
  const idle = load.measure(USUAL_MS);
  for (const id of faulty) cluster.crash(id);
  load.measure(USUAL_MS / 2);
  const usual = { rate: idle.rate, medianMs: Math.max(idle.medianMs, load.measure(USUAL_MS / 2).medianMs) };
  usualBySetting.set(JSON.stringify(setting), usual);
  return usual;
}

/**
 * True if a faulty backup can seem far, while a far or slow primary makes its vote seem necessary.
 * SECURITY.md has a longer limit for that.
 */
function imitatesDistance({ setting, lies }: Attack): boolean {
  const has = (...kinds: string[]) => lies.some(({ how, subject }) => kinds.includes(`${how} ${subject}`));
  const isSlow = setting.layout === 'one-far' || has('delay proposals', 'withhold proposals');
  return setting.n >= 7 && has('delay acknowledgements', 'hear-late bodies') && isSlow;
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
  const { setting, lies } = attack;
  const { n, loadPercent, mbit } = setting;
  const usual = usualIn(setting);
  const isSaturated = loadPercent * REFERENCE_MBIT > SATURATED_PERCENT * mbit;
  const { cluster, faulty, load, bytes, members } = stageOf(setting, Replica);
  const movers = watchMoves(cluster, setting, members);
  const { primaries } = load;
  const began = cluster.now;
  const waitMsBehind = (faultyPrimaries: number) => waitMsMax({ timeoutMs: T, faultyPrimaries, n, bytes });
  /**
   * How near an honest backup has come to suspecting an honest primary, from 0 to 1. That shows the search a direction.
   */
  let suspicion = 0;
  const look = () => {
    for (const { id, core } of faulty.includes(cluster.primary) ? [] : cluster.nodes) {
      const pace = faulty.includes(id) ? null : core?.explain().pace;
      if (pace) suspicion = Math.max(suspicion, Math.min(1, pace.lateMs / pace.lateMsMax));
    }
    cluster.after(T, look);
  };

  /** Runs the cluster for this time, and returns the harm so far. */
  const measure = (ms: number): AttackResult => {
    // Never empty.
    const timeoutsMin = faulty.includes(primaries.at(-1)!) && imitatesDistance(attack) ? SLOWED.imitatedTimeouts : 1;
    const { rate, medianMs } = load.measure(ms);
    const medianMsMax = isSaturated ? null : Math.max(timeoutsMin * T, SLOWED.medianFactorMax * usual.medianMs);
    const rateShare = rate / (isSaturated ? usual.rate : BUNDLES_PER_SECOND);
    const isDeposition = (primary: number, i: number) =>
      i > 0 && (!faulty.includes(primaries[i - 1]!) || (faulty.includes(primary) && primaries.indexOf(primary) < i));
    // I is above 0.
    const losers = primaries.flatMap((primary, i) => (isDeposition(primary, i) ? primaries[i - 1]! : []));
    for (const mover of movers) if (losers.includes(mover)) losers.splice(losers.indexOf(mover), 1);
    const depositions = losers.length;
    const mayReadmit = lies.some(({ how }) => how === 'claim-quarantine');
    const readmissions = mayReadmit ? Math.ceil((cluster.now - began) / (READMISSION_TIMEOUTS * T)) : 0;
    // The faulty members have consecutive numbers, so they lead in a row or not at all.
    const faultyPrimaries = faulty.includes(primaries[0]!) || primaries.length > 1 ? faulty.length : 0;
    const harm = {
      wait: load.longestMs / waitMsBehind(faultyPrimaries),
      slowed: Math.max(SLOWED.rateShareMin / Math.max(rateShare, 1e-3), medianMs / (medianMsMax ?? Infinity)),
      deposed: depositions > readmissions ? 1 + depositions - readmissions : suspicion,
    };
    return { attack, harm, waitMs: load.longestMs, rateShare, medianMs, medianMsMax, depositions, primaries };
  };

  new Liars(cluster, faulty, lies);
  look();
  const early = measure(GLANCE_MS);
  const isHarmless =
    early.harm.wait < HARMLESS.wait &&
    early.harm.slowed < HARMLESS.slowed &&
    early.harm.deposed < HARMLESS.deposed &&
    primaries.length === 1;
  if (isHasty && isHarmless) return early;
  // Each faulty primary gets the time of the first bound.
  for (let led = 0; led < faulty.length && faulty.includes(primaries.at(-1)!); led++) {
    const count = primaries.length;
    if (!cluster.until(() => primaries.length > count, led === 0 ? waitMsBehind(1) - GLANCE_MS : waitMsBehind(0)))
      break;
  }
  return measure(SLOWED.timeouts * T);
}
