// Read-index: Ongaro, Consensus: Bridging Theory and Practice (2014), section 6.4; Ongaro and Ousterhout (2014), section 8. What is asked, and when, stands in crash/reads.ts.

import { asHeight, asView } from '../base/types.ts';
import type { Election } from '../crash/election.ts';
import type { Reading } from '../crash/reads.ts';
import type { CrashState } from '../crash/state.ts';
import type { RaftState } from './state.ts';

/**
 * [RAFT-R-1] Whatever was committed before this leader's term stands below the first entry of its term, and what was committed in it, it knows itself. So a read waits for that entry.
 * Who answers has voted in no later term, and so has the majority that a later leader would have needed.
 */
export function readingOf(s: CrashState, { term, committed }: RaftState, election: Election): Reading {
  const n = s.genesis.members.length;
  return {
    leads: term.role === 'leader' ? asView(term.number * n + s.self) : null,
    follows: election.hears(s) ? election.leader : null,
    top: asHeight(Math.max(committed, term.first)),
    held: s.ledger.height,
    back: (ballot) => term.role !== 'leader' && Math.floor(ballot / n) >= term.number,
    confirms: ({ size }) => size >= s.quorums.quorum,
  };
}
