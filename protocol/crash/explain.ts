// Reports what a crash-fault replica waits for, in the terms that all protocols share (protocol/explanation.ts). Those
// are PBFT's terms, so an election is a 'view-change', a proposal is a 'pre-prepare', and an acceptance is a 'commit'.
//
// crash/core.ts calls these functions, and paxos/explain.ts and raft/explain.ts build their waits with them.
// They only read the state, so asking cannot affect the protocol.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, hexOf, plus } from '../base/types.ts';
import { explainDisks } from '../engine/disk-low.ts';
import { findTransaction } from '../engine/search.ts';
import { forwardedAt } from '../engine/send-queue.ts';
import { explainClock } from '../engine/wall-clock.ts';
import type { BundleExplanation, Candidate, Explanation, HeightExplanation, Wait } from '../explanation.ts';
import { leaderless } from './election.ts';
import type { CrashState } from './state.ts';

export interface CrashStatus {
  readonly ballot: View;
  readonly primary: ReplicaId;
  readonly active: boolean;
  readonly elections: number;
  readonly waits: readonly Wait[];
}

export function explainOf(s: CrashState, { ballot, primary, active, elections, waits }: CrashStatus): Explanation {
  const undecided = new Set([...s.known.values()].map(({ block }) => block.header.height)).size;
  const catchUp = s.catchUp.view(s);
  return {
    at: s.now,
    epoch: s.epoch,
    view: ballot,
    primary,
    self: s.self,
    phase: phaseOf(s, active, undecided),
    height: s.chainState.height,
    hash: s.chainState.head.hash,
    stable: s.checkpoints.stableHeight,
    highestSeen: asHeight(Math.max(s.chainState.height, s.catchUp.believed(s))),
    pool: { bundles: s.pool.bundles, bytes: s.pool.bytes },
    inFlight: undecided,
    waits,
    viewChanges: elections,
    timeoutMs: s.parameters.viewTimeoutMs,
    baseTimeoutMs: s.parameters.viewTimeoutMs,
    quorum: s.quorums.quorum,
    window: s.parameters.window,
    // The later one.
    catchUp: catchUp === null ? null : { ...catchUp, since: Math.max(catchUp.since, s.decidedAt) as Millis },
    clock: explainClock(s, s.chainState.head.header.time),
    pace: null,
    stalls: s.stalls,
    disks: explainDisks(s),
    proven: [],
    peers: [...s.peers]
      .sort(([a], [b]) => a - b)
      .map(([replica, peer]) => ({
        replica,
        connected: peer.connected,
        height: peer.status?.height ?? asHeight(0),
        view: peer.status?.view ?? ballot,
        heardAt: peer.heardAt,
        heard: peer.heard,
        votes: null,
      })),
  };
}

function phaseOf(s: CrashState, active: boolean, undecided: number): Explanation['phase'] {
  if (s.catchUp.active) return 'catching-up';
  if (!active) return 'view-change';
  return undecided > 0 || s.pool.bundles > 0 ? 'ordering' : 'idle';
}

/** Returns a wait for `need` replicas, by default a quorum. Without `have`, the wait is for any one of `missing`. */
export function waitOf(
  s: CrashState,
  view: View,
  { what, height, have, need = have === undefined ? 1 : s.quorums.quorum, missing, since }: Waited,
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

interface Waited {
  readonly what: Wait['what'];
  readonly height: Height;
  readonly have?: readonly ReplicaId[];
  readonly need?: number;
  readonly missing?: readonly ReplicaId[];
  readonly since: Millis;
}

/** Returns the wait of a replica without a leader: a majority must report the same. */
export const waitForLeader = (s: CrashState, view: View, since: Millis): Wait =>
  waitOf(s, view, { what: 'leader', height: nextOf(s), have: leaderless(s), since });

/** Returns a follower's wait for its leader, if the pool holds a bundle. */
export function waitForProposal(s: CrashState, view: View, leader: ReplicaId, since: Millis): Wait[] {
  if (s.pool.oldestAt === null) return [];
  const waiting = latest(s.decidedAt, s.pool.oldestAt, since);
  return [waitOf(s, view, { what: 'pre-prepare', height: nextOf(s), missing: [leader], since: waiting })];
}

export const nextOf = ({ chainState }: CrashState): Height => plus.height(chainState.height, 1);

/** Returns since when work has been pending without a decision. */
export const openSince = (s: CrashState): Millis => latest(s.decidedAt, s.idleAt);

// The latest of branded numbers.
export const latest = (...times: readonly Millis[]): Millis => Math.max(...times) as Millis;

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
  const candidates = accepted.map(({ hash, by }): Candidate => {
    const header = s.known.get(hexOf(hash))?.block.header;
    const block =
      header === undefined
        ? null
        : { proposer: header.proposer, bundles: header.bundleCount, transactions: header.transactionCount };
    return { hash, accepted: block !== null, block, prepares: [], commits: by, acceptedAt: null, preparedAt: null };
  });
  return { height, stage: stageOf(s, height, candidates), view: ballot, candidates };
}

function stageOf(s: CrashState, height: Height, candidates: readonly Candidate[]): HeightExplanation['stage'] {
  if (height < s.lowest) return 'pruned';
  if (height <= s.chainState.height) return 'decided';
  if (candidates.some(({ commits }) => commits.length >= s.quorums.quorum)) return 'committed';
  return candidates.length > 0 ? 'proposed' : 'unknown';
}

export function explainBundle(s: CrashState, digest: Hash): BundleExplanation {
  const undecided = [...s.known.values()].map(({ block }) => block);
  const holder = undecided.find(({ bundles }) => bundles.some((bundle) => equalBytes(bundle.digest, digest)));
  const named = s.pool.get(digest) ?? holder?.bundles.find((each) => equalBytes(each.digest, digest));
  const { bundle: found, transaction } =
    named === undefined
      ? (findTransaction(s.sha256, s.pool.waiting(), digest) ?? { bundle: undefined, transaction: null })
      : { bundle: named, transaction: null };
  if (found === undefined) return { digest: null, transaction: null, height: null, pool: null };
  const position = s.pool.position(found.digest);
  const at = undecided.find(({ bundles }) => bundles.some((each) => equalBytes(each.digest, found.digest)));
  return {
    digest: found.digest,
    transaction,
    height: at?.header.height ?? null,
    pool:
      position === undefined
        ? null
        : {
            ...position,
            forwardedAt: forwardedAt(s, found),
            session: found.session,
            sequence: found.sequence,
            nextSequence: s.chainState.nextSequence(s.chain, found, plus.height(s.chainState.height, 1)),
            validUntil: found.validUntil,
          },
  };
}
