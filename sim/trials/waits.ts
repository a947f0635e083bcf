// Checks the first bound of progress (SECURITY.md) in an ordinary run, from the end of its outages on: the oldest
// bundle of each honest member is decided within a limit. The limit grows with the number of members that are faulty or
// away.
//
// The check asks each honest member only which bundle is its oldest orderable one, and keeps the time itself. So no
// clock of a core can excuse a wait. It rests while more than f members are away, and in crash-fault mode, because the
// bound promises nothing then.

import { toHex } from '../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { SETTLED_TIMEOUTS, waitMsMax } from '../checks/bounds-of-progress.ts';
import { fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import type { Cluster } from '../world/cluster.ts';

/**
 * The bound holds only after SETTLED_TIMEOUTS.
 * Most runs are over by then, so the check already begins after this many blocks.
 */
const SETTLED_BLOCKS = 10;

/** From now on, fails the run if a bundle waits too long. `faulty` may change while the run goes on. */
export function watchWaits(cluster: Cluster, faulty: ReadonlySet<number>): void {
  const began = { at: cluster.now, height: cluster.chain.size };
  /**
   * By node: its oldest bundle, since when it is that,
   * and the most members that were faulty or away at once since then.
   */
  const oldest = new Map<number, { readonly digest: string; readonly since: number; away: number }>();
  const look = () => {
    const epoch = cluster.latestEpoch;
    const { viewTimeoutMs: timeoutMs } = epoch.parameters;
    cluster.after(timeoutMs, look);
    const members = epoch.members.map(({ id }) => cluster.nodes[nodeOf(epoch, id)]!); // each member is a node
    const working = members.filter(({ id, core }) => {
      const phase = faulty.has(id) ? undefined : core?.explain().phase;
      return phase !== undefined && phase !== 'quarantine' && phase !== 'catching-up';
    });
    const away = members.length - working.length;
    const isSettled =
      cluster.chain.size >= began.height + SETTLED_BLOCKS || cluster.now >= began.at + SETTLED_TIMEOUTS * timeoutMs;
    if (!isSettled || !isByzantine(epoch.protocol) || away > quorumsOf(epoch).f) return oldest.clear();
    for (const { id, core } of working) {
      const found = core?.explainPool().oldest ?? null;
      const digest = found === null ? '' : toHex(found);
      const known = oldest.get(id);
      const wait = known?.digest === digest ? known : { digest, since: cluster.now, away };
      oldest.set(id, wait);
      wait.away = Math.max(wait.away, away);
      if (found === null || cluster.positionOf(digest) !== undefined) continue;
      const bytes = core?.pooled(found)?.payload.length ?? 0;
      const most = waitMsMax({ timeoutMs, faultyPrimaries: wait.away, n: members.length, bytes });
      if (cluster.now - wait.since > most)
        fail('nobody-waits-long', `the oldest bundle of node-${id} waits for more than ${Math.round(most)} ms`);
    }
  };
  look();
}
