// Checks two bounds of progress (SECURITY.md) in an ordinary run, from the end of its outages on: a standstill ends
// soon, and each honest member decides its own oldest bundle in time.
//
// The checks ask each honest member which bundle is its oldest orderable one, and keep the time themselves. So no clock
// of a core can excuse a wait. They rest while more than f members are away, and in crash-fault mode, because the
// bounds promise nothing then. After an outage or a start, a member is away until it has caught up once. If it falls
// behind again, its users' waits count.

import { toHex } from '../../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { boundsOf, type Harm, harmOfTime, SETTLED_TIMEOUTS } from '../checks/bounds-of-progress.ts';
import { type CheckName, fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import type { Cluster } from '../world/cluster.ts';

/**
 * The first bound holds only after SETTLED_TIMEOUTS.
 * Most runs are over by then, so the check already begins after this many blocks.
 */
const SETTLED_BLOCKS = 10;

/** A working member at which an orderable bundle waits. */
interface Waiter {
  readonly id: number;
  readonly digest: string;
  readonly bytes: number;
}

/** Calls `look` twice in T, with the number of members that are away. Lists no waiter while the bounds rest. */
function watchWaiters(
  cluster: Cluster,
  faulty: ReadonlySet<number>,
  look: (waiters: readonly Waiter[], away: number) => void,
): void {
  /** By node: how often it had crashed when it caught up. */
  const caughtUp = new Map<number, number>();
  let head = Number.POSITIVE_INFINITY;
  const again = () => {
    const epoch = cluster.latestEpoch;
    cluster.after(epoch.parameters.viewTimeoutMs >> 1, again);
    const honest = epoch.members.map(({ id }) => nodeOf(epoch, id)).filter((id) => !faulty.has(id));
    const working = honest.filter((id) => {
      const { core, crashes, guard } = cluster.nodes[id]!;
      if (core === null || guard.quarantined) return false;
      if (cluster.height(id) >= head && !honest.some((peer) => cluster.isDialling(id, peer))) caughtUp.set(id, crashes);
      return caughtUp.get(id) === crashes;
    });
    head = Math.max(...honest.map((id) => cluster.height(id)));
    const away = epoch.members.length - working.length;
    if (!isByzantine(epoch.protocol) || away > quorumsOf(epoch).f) return look([], away);
    // An outage lasts until the links are timely again, which may be long after the fault has ended.
    if (cluster.now < cluster.network.blockedUntil) return look([], away);
    const waiters = working.flatMap((id) => {
      const core = cluster.nodes[id]!.core!; // a working member runs
      const { oldest } = core.explainMempool();
      return oldest === null ? [] : { id, digest: toHex(oldest), bytes: core.pooled(oldest)?.payload.length ?? 0 };
    });
    look(waiters, away);
  };
  again();
}

/** From now on, shows `judge` every standstill: a bundle waits, and no honest member decides a block. */
export function watchStandstills(cluster: Cluster, faulty: ReadonlySet<number>, judge: (harm: Harm) => void): void {
  let still: { height: number; since: number; view: number; away: number; timeoutMs: number } | null = null;
  watchWaiters(cluster, faulty, (waiters, away) => {
    const { now, chain, latestEpoch, network } = cluster;
    const sizes = waiters.filter(({ digest }) => cluster.positionOf(digest) === undefined).map(({ bytes }) => bytes);
    if (sizes.length === 0 || still?.height !== chain.size) still = null;
    if (sizes.length === 0) return;
    const explained = cluster.nodes.flatMap(({ id, core }) => (faulty.has(id) ? [] : (core?.explain() ?? [])));
    const views = explained.filter(({ epoch }) => epoch === latestEpoch.epoch).map(({ view }) => view);
    still ??= { height: chain.size, since: now, view: Math.min(...views), away, timeoutMs: 0 };
    still.away = Math.max(still.away, away);
    still.timeoutMs = Math.max(still.timeoutMs, ...explained.map(({ timeoutMs }) => timeoutMs));
    // The primary of the outage may fall, and so may the members that are away. The next one must succeed.
    const tried = Math.min(1 + Math.max(...views) - still.view, still.away + 2);
    const msMax = boundsOf(latestEpoch, network.longestTripMs, Math.max(...sizes)).standstillMs(tried, still.timeoutMs);
    judge(harmOfTime(`under ${tried} primaries the chain stays at height ${chain.size} for`, now - still.since, msMax));
  });
}

export function failIfBroken(check: CheckName, { share, sentence }: Harm): void {
  if (share > 1) fail(check, sentence);
}

/** From now on, fails the run if either bound is broken. `faulty` may change while the run goes on. */
export function watchWaits(cluster: Cluster, faulty: ReadonlySet<number>): void {
  watchStandstills(cluster, faulty, (harm) => failIfBroken('standstill-ends', harm));
  const settledAt = cluster.now + SETTLED_TIMEOUTS * cluster.latestEpoch.parameters.viewTimeoutMs;
  const settledHeight = cluster.chain.size + SETTLED_BLOCKS;
  /** Since when each bundle is its member's oldest, and the most members that were away at once since then. */
  let waits: (Waiter & { readonly since: number; readonly away: number })[] = [];
  watchWaiters(cluster, faulty, (waiters, awayNow) => {
    const { now, chain, latestEpoch, network } = cluster;
    if (chain.size < settledHeight && now < settledAt) return;
    waits = waiters.map((waiter) => {
      const known = waits.find(({ id, digest }) => id === waiter.id && digest === waiter.digest);
      return { ...waiter, since: known?.since ?? now, away: Math.max(known?.away ?? 0, awayNow) };
    });
    for (const { id, bytes, since, away } of waits) {
      const msMax = boundsOf(latestEpoch, network.longestTripMs, bytes).waitMs(away);
      failIfBroken('nobody-waits-long', harmOfTime(`the oldest bundle of node-${id} waits`, now - since, msMax));
    }
  });
}
