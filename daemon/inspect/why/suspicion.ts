// The cause `leader-suspected`: members of a Paxos or Raft network wait for a leader that still answers. No I/O.
//
// A suspicion does not prove that the leader is sick. An overloaded or distant leader is suspected too, and stays
// (protocol/crash/suspicion.ts). So the cause says whether blocks are still decided, and its remedy follows from that.
// No remedy replaces the leader, because the members do that themselves if it helps.

import type { Explanation } from '../../../protocol/explanation.ts';
import type { ReplicaCause, ReportedCause } from './causes.ts';

type SuspicionCause = Extract<ReplicaCause, { code: 'leader-suspected' }>;

/** A leader counts as deciding if this replica has decided a block within this many view timeouts. */
const DECIDING_TIMEOUTS = 2;

/** [WHY-30] Returns the cause if this replica suspects its leader, or leads and is suspected. Otherwise null. */
export function suspicionCause({ self, view, quorum, baseTimeoutMs, consensus }: Explanation): SuspicionCause | null {
  if (consensus === undefined || consensus.leader === null) return null;
  const { leader, suspectedBy, suspectsLeader, decidedMsAgo } = consensus;
  if (suspectedBy.length === 0 || (!suspectsLeader && leader !== self)) return null;

  const stage = decidedMsAgo <= DECIDING_TIMEOUTS * baseTimeoutMs ? 'deciding' : 'stuck';
  return { code: 'leader-suspected', who: [leader], since: null, view, from: suspectedBy, need: quorum, stage };
}

/** Returns one cause for the latest suspected leader. The leader's own cause is preferred. */
export function mergeSuspicions(explanations: readonly Explanation[]): ReportedCause[] {
  const all = explanations.flatMap((explanation) => {
    const cause = suspicionCause(explanation);
    return cause === null ? [] : [{ cause, by: explanation.self }];
  });
  const latestView = Math.max(...all.map(({ cause }) => cause.view));
  const latest = all.filter(({ cause }) => cause.view === latestView);

  const best = latest.find(({ cause, by }) => cause.who.includes(by)) ?? latest[0];
  return best === undefined ? [] : [{ cause: best.cause, by: latest.map(({ by }) => by), isClaim: false }];
}
