// Reports what a Raft server waits for, in the terms of crash/explain.ts. It only reads the state.
//
// A candidate waits for votes, and a server without a leader waits for a majority that has none either. A follower
// waits for its leader to propose its pooled bundles. A leader waits for a majority to hold each undecided entry.

import { type Height, next, type ReplicaId, type View } from '../base/types.ts';
import type { Election } from '../crash/election.ts';
import {
  describeElectionWait,
  describeLeaderWait,
  describeProposalWait,
  describeWait,
  nextHeightOf,
  pendingSince,
} from '../crash/explain.ts';
import type { CrashState } from '../crash/state.ts';
import { latestTime } from '../engine/explain.ts';
import type { Wait } from '../explanation.ts';

export interface RaftStatus {
  /** The view in which this server is follower, leader or candidate. */
  readonly view: View;
  /** True if this server leads or has a live leader. */
  readonly active: boolean;
  readonly leader: ReplicaId;
  /** A candidate's voters. Null in other roles. */
  readonly votes: readonly ReplicaId[] | null;
  readonly election: Election;
  /** The end of a leader's log. Null in other roles. */
  readonly last: Height | null;
  /** Returns the servers known to hold the entry at this index. */
  readonly holders: (height: Height) => readonly ReplicaId[];
}

export function describeRaftWaits(
  s: CrashState,
  { view, active, leader, votes, election, last, holders }: RaftStatus,
): Wait[] {
  const waits: Wait[] = [];
  if (votes !== null) waits.push(describeElectionWait(s, view, { what: 'vote', have: votes, since: election.since }));
  if (!active) return [...waits, describeLeaderWait(s, view, election.leaderlessSince)];
  if (last === null) return describeProposalWait(s, view, leader, election.since);
  const since = latestTime(pendingSince(s), election.since);
  for (let height = nextHeightOf(s); height <= last; height = next.height(height))
    waits.push(describeWait(s, view, { what: 'commit', height, have: holders(height), since }));
  return waits;
}
