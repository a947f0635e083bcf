// Counts how many more replicas may fail before the quorum is lost: the "1 more may fail" of a headline. No I/O.
//
// The count is of the members that vote, not of those that answer. A member that is in quarantine, catches up, or
// withholds its votes looks connected, but does not help a quorum. A member that is proven faulty does not count
// either. In crash-fault mode votes are not counted, so there an answer is enough. With an application, a member
// must also have signed the state lately, because users need proofs.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation, PeerView } from '../../../protocol/explanation.ts';
import type { ReplicaCause } from './causes.ts';
import type { Report } from './schema.ts';

export interface FailureMargin {
  /** The members that vote, by rising id. If votes are not counted, those that answer (crash-fault mode). */
  readonly voting: readonly ReplicaId[];
  /** The members whose applications have not lately signed the state. */
  readonly unsigned?: readonly number[];
  /** This many more may fail without losing the quorum. */
  readonly mayFail: number;
  readonly members: number;
  /** False in crash-fault mode. */
  readonly votesCounted: boolean;
}

/** With one of these causes a replica does not vote. */
const votelessCodes: readonly ReplicaCause['code'][] = [
  'draining',
  'quarantine',
  'view-change',
  'catching-up',
  'behind',
  'block-missing',
  'disk-slow',
];

/** Returns the margin as one replica sees it. `causes`: that replica's own causes. */
export function failureMarginSeenBy(
  { explanation, app, state }: Report,
  answering: readonly PeerView[],
  causes: readonly ReplicaCause[],
): FailureMargin {
  const { self, peers, proven, quorum } = explanation;
  const votes = !causes.some(({ code }) => votelessCodes.includes(code));
  const voting = answering.filter((peer) => !hasStoppedVoting(explanation, peer)).map(({ replica }) => replica);
  const unconvicted = [...voting, ...(votes ? [self] : [])].filter((id) => !proven.includes(id)).sort((a, b) => a - b);

  // A node whose own application is in trouble cannot judge the others.
  const unsigned = app ? [self] : state?.unsigned;
  return computeFailureMargin(unconvicted, {
    ...(unsigned && { unsigned }),
    members: peers.length + 1,
    quorum,
    votesCounted: areVotesTracked(explanation),
  });
}

export function computeFailureMargin(
  voting: readonly ReplicaId[],
  { quorum, ...rest }: Omit<FailureMargin, 'voting' | 'mayFail'> & { readonly quorum: number },
): FailureMargin {
  const useful = voting.filter((id) => !rest.unsigned?.includes(id));
  return { ...rest, voting, mayFail: Math.max(0, useful.length - quorum) };
}

export const areVotesTracked = ({ peers }: Explanation): boolean => peers.some(({ votes }) => votes !== null);

/** The JSON form (docs/reference/health.md). */
export const marginToJson = <Name>({ voting, mayFail, members }: FailureMargin, nameOf: (id: ReplicaId) => Name) => ({
  voting: voting.map(nameOf),
  members,
  mayFail,
});

/** True if no vote of this peer has arrived for longer than a view timeout. */
const hasStoppedVoting = ({ at, baseTimeoutMs }: Explanation, { votes }: PeerView): boolean =>
  votes !== null && votes.silentSince !== null && at - votes.silentSince > baseTimeoutMs;

/**
 * Returns the peers that answer but do not vote. If they leave no quorum, this replica is the one out of step.
 */
export function findNonVotingPeers(explanation: Explanation, answering: readonly PeerView[]): readonly PeerView[] {
  const { phase, peers, quorum } = explanation;
  const silent = answering.filter((peer) => hasStoppedVoting(explanation, peer));
  const isElsewhere = phase === 'view-change' || phase === 'catching-up' || silent.length > peers.length + 1 - quorum;
  return isElsewhere ? [] : silent;
}
