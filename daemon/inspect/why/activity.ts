// Decides between "healthy" and "idle", for a node or a network without a fault. No I/O.
//
// A node cannot tell why requests have stopped: a finished batch job looks like a dead proxy. Users whose tokens are
// lost look like strangers, and a stranger must not be able to raise an alarm. So the status makes no guess:
//   healthy  A user has had a success within `MEMORY_MS`.
//   idle     No user has. The status gives the age of the last success, and the refusals since then.
//
// Example: a proxy drops every token for a minute. The status begins with "idle", and ends with "the last success was
// 60.0 s ago; refused since then: `token-missing` (at least 412 times, last 90 ms ago)".

import { type Activity, LISTED_REFUSALS, MEMORY_MS, type ServiceFigures } from './service.ts';

/** [WHY-26] True if a status without a fault may say "healthy". */
export const hasRecentSuccess = ({ lastSuccessMsAgo }: Activity): boolean =>
  lastSuccessMsAgo !== null && lastSuccessMsAgo < MEMORY_MS;

/** Returns the last success at any of these nodes, and the later refusals, the commonest first. */
export function combineActivity(nodes: readonly ServiceFigures[]): Activity {
  const successMsAgo = Math.min(...nodes.flatMap(({ activity }) => activity.lastSuccessMsAgo ?? []));

  const byCode = new Map<string, Activity['refusals'][number]>();
  for (const refusal of nodes.flatMap(({ activity }) => activity.refusals)) {
    if (refusal.lastMsAgo > successMsAgo) continue;

    // A node counts from its own last success. If another node had a later one, only the last refusal surely followed.
    const isWhollyLater = refusal.firstMsAgo <= successMsAgo;
    const later = isWhollyLater ? refusal : { ...refusal, count: 1, firstMsAgo: refusal.lastMsAgo };
    const sum = byCode.get(later.code) ?? { ...later, count: 0 };
    byCode.set(later.code, {
      code: later.code,
      count: sum.count + later.count,
      firstMsAgo: Math.max(sum.firstMsAgo, later.firstMsAgo),
      lastMsAgo: Math.min(sum.lastMsAgo, later.lastMsAgo),
    });
  }

  return {
    lastSuccessMsAgo: Number.isFinite(successMsAgo) ? successMsAgo : null,
    refusals: [...byCode.values()].sort((a, b) => b.count - a.count).slice(0, LISTED_REFUSALS),
  };
}
