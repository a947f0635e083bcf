// Reports the slots of all Paxos variants, and the waits of those that have a leader, in the terms of crash/explain.ts.
// It only reads the state.
//
// A candidate waits for promises, and a replica without a leader waits for a majority that has none either. A follower
// waits for its leader to propose its pooled bundles. A leader waits for the acceptances of each proposed slot. Any
// replica may also wait for a value that it is fetching.

import { asHeight, type Hash, type Height, type Millis, next, type ReplicaId, type View } from '../base/types.ts';
import type { Election } from '../crash/election.ts';
import {
  describeElectionWait,
  describeLeaderWait,
  describeProposalWait,
  describeWait,
  pendingSince,
} from '../crash/explain.ts';
import type { CrashState } from '../crash/state.ts';
import { latestTime } from '../engine/explain.ts';
import type { Wait } from '../explanation.ts';
import type { Acceptor } from './acceptor.ts';
import type { Learner } from './learner.ts';
import type { Proposer } from './proposer.ts';

/** Returns the acceptor's promise, and how far the acceptor and the learner have come. */
export function explainSlots({ chainState: { height } }: CrashState, acceptor: Acceptor, learner: Learner) {
  // The learner may know of a choice before the value has arrived.
  let decided = height;
  while (learner.chosenAt(next.height(decided)) !== undefined) decided = next.height(decided);
  return { promised: acceptor.promised, accepted: asHeight(Math.max(height, acceptor.highestAcceptedSlot())), decided };
}

export interface PaxosStatus {
  readonly ballot: View;
  /** True if this replica leads or has a live leader. */
  readonly active: boolean;
  readonly leader: ReplicaId;
  readonly proposer: Proposer;
  readonly election: Election;
  /** Returns the wait for the acceptances of a proposed slot. */
  readonly acceptance: (slot: Height, since: Millis) => Wait;
}

export function describePaxosWaits(
  s: CrashState,
  { ballot, active, leader, proposer, election, acceptance }: PaxosStatus,
): Wait[] {
  const waits: Wait[] = [];
  for (const { height, holders, since } of s.catchUp.wantedBlocks())
    waits.push(describeWait(s, ballot, { what: 'block', height, missing: holders, since }));
  const { phase, promisers: have } = proposer;
  if (phase === 'preparing')
    waits.push(describeElectionWait(s, ballot, { what: 'promise', have, since: election.since }));
  if (!active) waits.push(describeLeaderWait(s, ballot, election.leaderlessSince));
  else if (phase === 'idle') waits.push(...describeProposalWait(s, ballot, leader, election.since));
  else
    for (const slot of proposer.proposals.keys())
      waits.push(acceptance(slot, latestTime(pendingSince(s), election.since)));
  return waits;
}

export type AcceptancesByValue = readonly { readonly hash: Hash; readonly by: readonly ReplicaId[] }[];

/** Returns a wait for `need` acceptances of one value. An acceptor of a different value does not count as missing. */
export function describeAcceptanceWait(
  s: CrashState,
  view: View,
  casts: AcceptancesByValue,
  {
    slot: height,
    need,
    among,
    since,
  }: {
    readonly slot: Height;
    readonly need: number;
    readonly among: readonly ReplicaId[];
    readonly since: Millis;
  },
): Wait {
  const voted = casts.flatMap(({ by }) => by);
  const most = [...casts].sort((a, b) => b.by.length - a.by.length)[0]?.by ?? [];
  const have = most.filter((id) => among.includes(id));
  const missing = among.filter((id) => !voted.includes(id));
  return describeWait(s, view, { what: 'commit', height, have, need, missing, since });
}
