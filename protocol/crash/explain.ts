// Reports what a crash-fault replica waits for, in the terms that all protocols share (protocol/explanation.ts). Those
// are PBFT's terms, so an election is a 'view-change', a proposal is a 'pre-prepare', and an acceptance is a 'commit'.
// `explainConsensus` adds the state in the protocol's own words.
//
// crash/core.ts calls these functions, and paxos/explain.ts and raft/explain.ts build their waits with them.
// They only read the state, so asking cannot affect the protocol.

import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { hexOf, plus } from '../base/types.ts';
import { explainSharedState, latestTime } from '../engine/explain.ts';
import { explainClock } from '../engine/wall-clock.ts';
import type { CandidateBlock, ConsensusView, Explanation, HeightExplanation, Wait } from '../explanation.ts';
import { leaderlessReplicas } from './election.ts';
import type { CrashState } from './state.ts';
import { explainLastStepDown } from './step-down.ts';
import { doesPeerSuspect } from './suspicion.ts';

export interface CrashStatus {
  readonly ballot: View;
  readonly primary: ReplicaId;
  readonly active: boolean;
  readonly elections: number;
  readonly waits: readonly Wait[];
}

export function explainReplica(s: CrashState, { ballot, primary, active, elections, waits }: CrashStatus): Explanation {
  const undecided = new Set([...s.known.values()].map(({ block }) => block.header.height)).size;
  return {
    ...explainSharedState(s, ballot),
    primary,
    phase: phaseOf(s, active, undecided),
    inFlight: undecided,
    waits,
    viewChanges: elections,
    timeoutMs: s.parameters.viewTimeoutMs,
    clock: explainClock(s, s.chainState.head.header.time),
    pace: null,
    proven: [],
  };
}

/** The fields of a `ConsensusView` that each protocol supplies. */
export type ProtocolState = Omit<
  ConsensusView,
  'protocol' | 'leader' | 'decidedMsAgo' | 'suspectsLeader' | 'suspectedBy' | 'lastStepDown'
>;

/** [WHY-29] Returns the replica's state in its protocol's words. `leader` is null if the replica has none. */
export function explainConsensus(s: CrashState, leader: ReplicaId | null, own: ProtocolState): ConsensusView {
  const suspectsLeader = leader !== null && s.suspicion.leader === leader && s.suspicion.suspects;
  const isSuspecting = (id: ReplicaId) =>
    id === s.self ? suspectsLeader : leader !== null && doesPeerSuspect(s, id, leader);
  return {
    protocol: s.chainState.document.protocol,
    ...own,
    leader,
    decidedMsAgo: s.now - s.decidedAt,
    suspectsLeader,
    suspectedBy: s.members.map(({ id }) => id).filter(isSuspecting),
    lastStepDown: explainLastStepDown(s),
  };
}

/** Returns the roles of a replica that keeps the log. */
export const rolesOf = (isProposer: boolean): ConsensusView['roles'] =>
  isProposer ? ['proposer', 'acceptor', 'learner'] : ['acceptor', 'learner'];

function phaseOf(s: CrashState, active: boolean, undecided: number): Explanation['phase'] {
  if (s.catchUp.active) return 'catching-up';
  if (!active) return 'view-change';
  return undecided > 0 || s.mempool.bundles > 0 ? 'ordering' : 'idle';
}

/** Returns a wait for `need` replicas, by default a quorum. Without `have`, the wait is for any one of `missing`. */
export function describeWait(
  s: CrashState,
  view: View,
  { what, height, have, need = have === undefined ? 1 : s.quorums.quorum, missing, since }: WaitDetails,
): Wait {
  const all = s.members.map(({ id }) => id);
  return {
    what,
    height,
    view,
    have: have?.length ?? 0,
    need,
    missing: missing ?? all.filter((id) => have?.includes(id) !== true),
    since,
  };
}

interface WaitDetails {
  readonly what: Wait['what'];
  readonly height: Height;
  readonly have?: readonly ReplicaId[];
  readonly need?: number;
  readonly missing?: readonly ReplicaId[];
  readonly since: Millis;
}

/** Returns the wait of a replica without a leader: a majority must report the same. */
export const describeLeaderWait = (s: CrashState, view: View, since: Millis): Wait =>
  describeWait(s, view, { what: 'leader', height: nextHeightOf(s), have: leaderlessReplicas(s), since });

/** Returns a candidate's wait. An election may last long, so a peer that has just connected is not late yet. */
export const describeElectionWait = (
  s: CrashState,
  view: View,
  { what, have, since }: Pick<Wait, 'what' | 'since'> & { readonly have: readonly ReplicaId[] },
): Wait => describeWait(s, view, { what, height: nextHeightOf(s), have, since: latestTime(since, s.peerConnectedAt) });

/** Returns a follower's wait for its leader, if the mempool holds a bundle. */
export function describeProposalWait(s: CrashState, view: View, leader: ReplicaId, since: Millis): Wait[] {
  if (s.mempool.oldestAt === null) return [];
  const waiting = latestTime(s.decidedAt, s.mempool.oldestAt, since);
  return [describeWait(s, view, { what: 'pre-prepare', height: nextHeightOf(s), missing: [leader], since: waiting })];
}

export const nextHeightOf = ({ chainState }: CrashState): Height => plus.height(chainState.height, 1);

/** Returns since when work has been pending without a decision. */
export const pendingSince = (s: CrashState): Millis => latestTime(s.decidedAt, s.idleAt);

/** Returns the stage of a height and, if it is undecided, its known acceptances. */
export function explainHeight(
  s: CrashState,
  {
    height,
    ballot,
    accepted,
  }: {
    readonly height: Height;
    readonly ballot: View;
    readonly accepted: readonly { readonly hash: Hash; readonly by: readonly ReplicaId[] }[];
  },
): HeightExplanation {
  const candidates = accepted.map(({ hash, by }): CandidateBlock => {
    const header = s.known.get(hexOf(hash))?.block.header;
    const block =
      header === undefined
        ? null
        : { proposer: header.proposer, bundles: header.bundleCount, transactions: header.transactionCount };
    return { hash, accepted: block !== null, block, prepares: [], commits: by, acceptedAt: null, preparedAt: null };
  });

  return { height, stage: stageOf(s, height, candidates), view: ballot, candidates };
}

function stageOf(s: CrashState, height: Height, candidates: readonly CandidateBlock[]): HeightExplanation['stage'] {
  if (height < s.lowest) return 'pruned';
  if (height <= s.chainState.height) return 'decided';
  if (candidates.some(({ commits }) => commits.length >= s.quorums.quorum)) return 'committed';
  return candidates.length > 0 ? 'proposed' : 'unknown';
}
