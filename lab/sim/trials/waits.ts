// Checks two bounds of progress (docs/reference/progress.md) in an ordinary run, from the end of its outages on: a
// standstill ends soon, and each honest member decides its own oldest bundle in time. T is the view timeout.
//
// The checks ask each honest member which bundle is its oldest orderable one, and keep the time themselves. So no clock
// of a core can excuse a wait.
//
// Each member is either *working* or *away*. A member is away if it is faulty, down or in quarantine, and after an
// outage or a start until it has caught up once. If it falls behind again, its users' waits count, unless pruning has
// stranded it in an ended epoch. While at most f members are away, the working members must keep the bounds by
// themselves. So only their links can excuse a wait.
// checks/excuses.ts lists all excuses.
//
// Both checks also run in crash-fault mode, with bounds of their own (`waitBoundOf`, `standstillBoundOf`).

import { toHex } from '../../../crypto/bytes.ts';
import { isByzantine, mainMemberIds, quorumsOf } from '../../../protocol/base/modes.ts';
import { type EpochDocument, primaryOfView } from '../../../protocol/epoch/document.ts';
import {
  type Harm,
  harmOfTime,
  SETTLED_TIMEOUTS,
  standstillBoundOf,
  waitBoundOf,
} from '../checks/bounds-of-progress.ts';
import { addRest, type Coverage, emptyCoverage } from '../checks/coverage.ts';
import { type Excuse, isExcused } from '../checks/excuses.ts';
import { type CheckName, fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import type { Cluster } from '../world/cluster.ts';

/**
 * The first bound holds only after SETTLED_TIMEOUTS.
 * Most runs are over by then, so the check already begins after this many blocks.
 */
const SETTLED_BLOCKS = 10;
/**
 * On slow links, each primary gets this many mean delays more. A view change and a block take about eight messages in
 * a row. A link keeps its order, so each message waits for the slowest one before it, which takes about three means.
 */
const SLOW_LINK_DELAYS = 24;

/** A working member at which an orderable bundle waits. */
interface Waiter {
  readonly id: number;
  readonly digest: string;
  readonly bytes: number;
}

/** The state of the cluster at one moment, as the checks see it. */
interface Sample {
  /** The latest epoch of any honest node. */
  readonly epoch: EpochDocument;
  /** The time since the previous sample. */
  readonly elapsedMs: number;
  /** Why the bounds rest. Null if they hold. */
  readonly rest: Excuse | null;
  /** Empty while the bounds rest. */
  readonly waiters: readonly Waiter[];
  /** Node numbers. */
  readonly working: readonly number[];
  readonly awayCount: number;
  /** The time that each primary gets in addition, because links between working members are slow. */
  readonly slowLinkMs: number;
}

/** The subject of a check. */
interface Watched {
  readonly cluster: Cluster;
  readonly faulty: ReadonlySet<number>;
}

/** Calls `onSample` now, and then twice in each T. */
function sampleCluster({ cluster, faulty }: Watched, onSample: (sample: Sample) => void): void {
  /** By node: how often it had crashed when it caught up. */
  const caughtUp = new Map<number, number>();
  let head = Number.POSITIVE_INFINITY;
  let sampledAt = cluster.now;

  const takeSample = () => {
    const epoch = latestHonestEpoch(cluster, faulty);
    cluster.after(epoch.parameters.viewTimeoutMs >> 1, takeSample);
    const elapsedMs = cluster.now - sampledAt;
    sampledAt = cluster.now;

    const honest = epoch.members.map(({ id }) => nodeOf(epoch, id)).filter((id) => !faulty.has(id));
    const mains = mainMemberIds(epoch).map((id) => nodeOf(epoch, id));
    const working = honest.filter((id) => {
      const { core, crashes, guard } = cluster.nodes[id]!;
      if (core === null || isExcused('quarantine', guard.quarantined)) return false;
      if (isExcused('left-behind', isLeftBehind(cluster, id, honest))) caughtUp.delete(id);
      // An auxiliary of Cheap Paxos keeps no log, and so has nothing to catch up with.
      const isLevel = cluster.height(id) >= head || !mains.includes(id);
      if (isLevel && !honest.some((peer) => cluster.isDialling(id, peer))) caughtUp.set(id, crashes);
      return !isExcused('catching-up', caughtUp.get(id) !== crashes);
    });
    head = headToReach(cluster, epoch, honest);

    const rest = reasonToRest(cluster, epoch, working);
    const serving = rest === null ? working.filter((id) => mains.includes(id)) : [];
    const waiters = serving.flatMap((id) => waiterAt(cluster, id) ?? []);
    const delayMs = cluster.network.slowestDelayMs(working);
    const slowLinkMs = isExcused('slow-honest-link', delayMs > 0) ? SLOW_LINK_DELAYS * delayMs : 0;
    const awayCount = epoch.members.length - working.length;
    onSample({ epoch, elapsedMs, rest, waiters, working, awayCount, slowLinkMs });
  };
  takeSample();
}

/** Returns the height at which a member has caught up. In crash-fault mode even a faulty member's blocks are true. */
function headToReach(cluster: Cluster, epoch: EpochDocument, honest: readonly number[]): number {
  const headOf = (ids: readonly number[]) => Math.max(...ids.map((id) => cluster.height(id)));
  const members = epoch.members.map(({ id }) => nodeOf(epoch, id));
  const isFaultyAhead = !isByzantine(epoch.protocol) && headOf(members) > headOf(honest);
  return headOf(isExcused('faulty-ahead', isFaultyAhead) ? members : honest);
}

/** [EPO-19] True if the member can leave its ended epoch only as an observer, because its next block is pruned. */
export function isLeftBehind(cluster: Cluster, id: number, honest: readonly number[]): boolean {
  const { epoch } = cluster.nodes[id]!.epoch;
  const ahead = honest.map((peer) => cluster.nodes[peer]!).filter((peer) => peer.epoch.epoch > epoch);
  return ahead.length > 0 && ahead.every(({ disk }) => disk.lowest > cluster.height(id) + 1);
}

/** A faulty member may be alone in a later epoch, so its epoch does not count. */
function latestHonestEpoch(cluster: Cluster, faulty: ReadonlySet<number>): EpochDocument {
  const epochs = cluster.nodes.filter(({ id }) => !faulty.has(id)).map(({ epoch }) => epoch);
  return epochs.sort((a, b) => b.epoch - a.epoch)[0] ?? cluster.latestEpoch;
}

/** Returns why the bounds promise nothing now, or null if they hold. */
function reasonToRest(cluster: Cluster, epoch: EpochDocument, working: readonly number[]): Excuse | null {
  if (isExcused('too-many-away', epoch.members.length - working.length > quorumsOf(epoch).f)) return 'too-many-away';

  // An outage lasts until the links are timely again, which may be long after the fault has ended.
  return isExcused('draining-links', cluster.network.isDraining(working)) ? 'draining-links' : null;
}

/** Returns the oldest orderable bundle of a running member, or null if the member has none. */
function waiterAt(cluster: Cluster, id: number): Waiter | null {
  const core = cluster.nodes[id]!.core!;
  const { oldest } = core.explainMempool();
  if (oldest !== null) return { id, digest: toHex(oldest), bytes: core.findInMempool(oldest)?.payload.length ?? 0 };

  const hasBundles = core.explain().mempool.bundles > 0;
  return !hasBundles || isExcused('unorderable') ? null : { id, digest: 'unorderable', bytes: 0 };
}

/** A time in which a bundle waits, and no honest member decides a block. Its fields only grow. */
interface Standstill {
  readonly height: number;
  readonly since: number;
  /** By epoch: the lowest view of an honest member when the standstill met the epoch, and the highest view since. */
  readonly views: Map<number, { readonly first: number; last: number }>;
  awayCount: number;
  timeoutMs: number;
  slowLinkMs: number;
}

/** Returns how many primaries bound 5 counts for this standstill. */
function countTriedPrimaries({ views, awayCount }: Standstill): number {
  // Views begin anew in each epoch, and the primary stays.
  const viewChanges = [...views.values()].reduce((sum, { first, last }) => sum + last - first, 0);

  // The primary of the outage may fall, and so may the members that are away. The next one must succeed.
  return isExcused('view-changes', viewChanges > 0) ? Math.min(1 + viewChanges, awayCount + 2) : 1;
}

/** From now on, shows `judge` every standstill, and adds the checked time to `coverage`. */
export function watchStandstills(
  cluster: Cluster,
  faulty: ReadonlySet<number>,
  judge: (harm: Harm) => void,
  coverage: Coverage = emptyCoverage(),
): void {
  let still: Standstill | null = null;
  sampleCluster({ cluster, faulty }, ({ epoch, elapsedMs, rest, waiters, working, awayCount, slowLinkMs }) => {
    const { now, chain, network } = cluster;
    if (rest === null) coverage.checkedMs.standstill += elapsedMs;

    const sizes = waiters.filter(({ digest }) => cluster.positionOf(digest) === undefined).map(({ bytes }) => bytes);
    if (sizes.length === 0 || still?.height !== chain.size) still = null;
    if (sizes.length === 0) return;

    const explained = cluster.nodes.flatMap(({ id, core }) => (faulty.has(id) ? [] : (core?.explain() ?? [])));
    const views = explained.filter((each) => each.epoch === epoch.epoch).map(({ view }) => view);
    still ??= { height: chain.size, since: now, views: new Map(), awayCount, timeoutMs: 0, slowLinkMs };
    still.awayCount = Math.max(still.awayCount, awayCount);
    still.timeoutMs = Math.max(still.timeoutMs, ...explained.map(({ timeoutMs }) => timeoutMs));
    still.slowLinkMs = Math.max(still.slowLinkMs, slowLinkMs);
    if (views.length > 0) {
      const span = still.views.get(epoch.epoch) ?? { first: Math.min(...views), last: 0 };
      span.last = Math.max(span.last, ...views);
      still.views.set(epoch.epoch, span);
    }

    const tried = countTriedPrimaries(still);
    const standstillMs = standstillBoundOf(epoch, network.longestTripMsAmong(working), Math.max(...sizes));
    const msMax = standstillMs(tried, still.timeoutMs) + tried * still.slowLinkMs;
    judge(harmOfTime(`under ${tried} primaries the chain stays at height ${chain.size} for`, now - still.since, msMax));
  });
}

/** The time for which a bundle has been its member's oldest. */
interface Wait extends Waiter {
  readonly since: number;
  /** The members that have led during the wait while they were away. */
  readonly absentPrimaries: ReadonlySet<number>;
  readonly slowLinkMs: number;
}

/** Returns the members that are away, and that a working member takes for its primary. */
function findAbsentPrimaries(cluster: Cluster, working: readonly number[]): number[] {
  const primaries = working.map((id) => {
    const { epoch, core } = cluster.nodes[id]!;
    return nodeOf(epoch, primaryOfView(epoch, core!.explain().view)); // a working member runs
  });
  return primaries.filter((primary) => isExcused('absent-primary', !working.includes(primary)));
}

/** From now on, shows `judge` the wait of each working member's oldest bundle, and adds the time to `coverage`. */
function watchOldestBundles(watched: Watched, judge: (harm: Harm) => void, coverage: Coverage): void {
  const { cluster } = watched;
  const settledAt = cluster.now + SETTLED_TIMEOUTS * cluster.latestEpoch.parameters.viewTimeoutMs;
  const settledHeight = cluster.chain.size + SETTLED_BLOCKS;
  let waits: Wait[] = [];
  sampleCluster(watched, ({ epoch, elapsedMs, rest, waiters, working, slowLinkMs }) => {
    const { now, chain, network } = cluster;
    const isSettling = chain.size < settledHeight && now < settledAt;
    const excuse = rest ?? (isExcused('settling', isSettling) ? 'settling' : null);
    if (excuse !== null) {
      waits = [];
      return addRest(coverage, excuse, elapsedMs);
    }
    coverage.checkedMs.wait += elapsedMs;

    const absent = waiters.length > 0 ? findAbsentPrimaries(cluster, working) : [];
    waits = waiters.map((waiter) => {
      const known = waits.find(({ id, digest }) => id === waiter.id && digest === waiter.digest);
      return {
        ...waiter,
        since: known?.since ?? now,
        absentPrimaries: new Set([...(known?.absentPrimaries ?? []), ...absent]),
        slowLinkMs: Math.max(known?.slowLinkMs ?? 0, slowLinkMs),
      };
    });

    for (const wait of waits) {
      const absentCount = wait.absentPrimaries.size;
      const waitMs = waitBoundOf(epoch, network.longestTripMsAmong(working), wait.bytes);
      const msMax = waitMs(absentCount) + (absentCount + 1) * wait.slowLinkMs;
      judge(harmOfTime(`the oldest bundle of node-${wait.id} waits`, now - wait.since, msMax));
    }
  });
}

export function failIfBroken(check: CheckName, { share, sentence }: Harm): void {
  if (share > 1) fail(check, sentence);
}

/**
 * From now on, fails the run if either bound is broken, and adds the checked time to `coverage`.
 * `faulty` may change while the run goes on.
 */
export function watchWaits(cluster: Cluster, faulty: ReadonlySet<number>, coverage = emptyCoverage()): void {
  watchStandstills(cluster, faulty, (harm) => failIfBroken('standstill-ends', harm), coverage);
  watchOldestBundles({ cluster, faulty }, (harm) => failIfBroken('nobody-waits-long', harm), coverage);
}
