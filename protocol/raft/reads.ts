// Read-index: Ongaro, Consensus: Bridging Theory and Practice (2014), section 6.4; Ongaro and Ousterhout (2014), section 8.
// crash/reads.ts sends the queries.

import { asHeight, asView } from '../base/types.ts';
import type { Election } from '../crash/election.ts';
import type { ReadContext } from '../crash/reads.ts';
import type { CrashState } from '../crash/state.ts';
import type { RaftState } from './state.ts';

/**
 * [RAFT-R-1] A read waits for the first entry of the leader's term, which is above all earlier commits. The leader knows its own commits.
 * A server replies only if it has voted in no later term, so a majority of replies rules out a later leader.
 */
export function readingOf(s: CrashState, { term, committed }: RaftState, election: Election): ReadContext {
  const n = s.members.length;
  return {
    leads: term.role === 'leader' ? asView(term.number * n + s.self) : null,
    follows: election.hears(s) ? election.leader : null,
    top: asHeight(Math.max(committed, term.first)),
    held: s.chainState.height,
    back: (ballot) => term.role !== 'leader' && Math.floor(ballot / n) >= term.number,
    confirms: ({ size }) => size >= s.quorums.quorum,
  };
}
