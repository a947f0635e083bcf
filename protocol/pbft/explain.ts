// Reports what a PBFT replica waits for, from which peers and since when. `synod why`, /readyz, the dashboard and the
// metrics use the report, whose types are in protocol/explanation.ts. explain-subject.ts has single heights and
// bundles, and explain-batches.ts the batches that hold up a block.
//
// The waits are derived from the state on request, and nothing is changed. So asking cannot affect the protocol. A wait
// is not a fault: a healthy replica waits for votes on each undecided block, and daemon/inspect/why/ judges by the age
// of the wait.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { asMillis, asView, type Height, type Millis, plus, type ReplicaId } from '../base/types.ts';
import { explainSharedState, latestTime } from '../engine/explain.ts';
import { explainClock } from '../engine/wall-clock.ts';
import type { ClockView, Explanation, PaceView, Wait } from '../explanation.ts';
import { explainAwaitedBatches } from './explain-batches.ts';
import { blockTimeErrorMs } from './normal-case.ts';
import { explainDistance } from './placement.ts';
import { forgottenVoteHeightMax, type Quarantine } from './quarantine-state.ts';
import { acceptedTip, isPrimary, lastAcceptedBlock, type PbftState, primaryOf, viewChangeSenders } from './state.ts';
import { currentViewTimeoutMs, lateMsMax } from './suspicion.ts';

/** After this many missed heartbeats, a wait for the primary is reported. */
const HEARTBEATS_MISSED_MAX = 3;

export function explainReplica(s: PbftState): Explanation {
  const batches = explainAwaitedBatches(s);
  return {
    ...explainSharedState(s, s.view.number, (peer) => s.turnout.ofMember(peer, s.now, s.parameters.viewTimeoutMs)),
    primary: primaryOf(s, s.view.number),
    phase: phaseOf(s),
    inFlight: s.chain.length,
    waits: describeWaits(s),
    ...(batches.length > 0 && { batches }),
    viewChanges: s.viewChangeCount,
    timeoutMs: currentViewTimeoutMs(s),
    clock: describeClock(s),
    pace: describePrimaryPace(s),
    distance: explainDistance(s),
    proven: [...s.accused].sort((a, b) => a - b),
  };
}

function phaseOf(s: PbftState): Explanation['phase'] {
  if (s.quarantine !== null) return 'quarantine';
  if (s.catchUp.active) return 'catching-up';
  if (s.view.mode === 'changing') return 'view-change';
  return s.chain.length > 0 || s.view.base !== null || s.mempool.bundles > 0 ? 'ordering' : 'idle';
}

function describeClock(s: PbftState): ClockView {
  const height = plus.height(acceptedTip(s).height, 1);
  const proposal = s.view.mode === 'active' && s.view.base === null ? s.view.proposals.get(height) : undefined;
  const offMs = proposal === undefined ? 0 : blockTimeErrorMs(s, proposal.message.block);
  return explainClock(s, lastAcceptedBlock(s).header.time, offMs === 0 ? null : { height, offMs });
}

function describePrimaryPace(s: PbftState): PaceView | null {
  const { lateMs, allowedMs, since } = s.suspicion;
  if (s.view.mode !== 'active' || isPrimary(s)) return null;

  const owedSince = since === null ? null : asMillis(Math.min(s.now, Math.round(since)));
  return { lateMs: Math.round(lateMs), lateMsMax: lateMsMax(s), allowedMs: Math.round(allowedMs), owedSince };
}

function describeWaits(s: PbftState): Wait[] {
  if (s.quarantine !== null) return [describeQuarantineWait(s, s.quarantine)];
  return s.view.mode === 'changing' ? describeViewChangeWaits(s) : describeActiveViewWaits(s);
}

/**
 * [REC-3] [REC-4] In quarantine a replica waits for answers, then for a block above all its possible votes,
 * then for a view.
 */
function describeQuarantineWait(s: PbftState, quarantine: Quarantine): Wait {
  const { answered, since, terms } = quarantine;
  const bound = forgottenVoteHeightMax(s, quarantine);
  const height = plus.height(bound === null || s.chainState.height > bound ? s.chainState.height : bound, 1);

  if (terms !== null)
    return { ...describeSingleWait(s, { what: 'new-view', height, missing: [], since }), view: asView(terms.view + 1) };
  if (bound !== null) return describeSingleWait(s, { what: 'readmission', height, missing: [], since });

  const answers = describeQuorumWait(s, {
    what: 'standing',
    height,
    have: [...answered],
    need: s.quorums.quorum,
    since,
  });
  return { ...answers, missing: answers.missing.filter((replica) => replica !== s.self) };
}

/** Between views a replica waits for enough view-changes, then for the new-view. */
function describeViewChangeWaits(s: PbftState): Wait[] {
  const { quorum } = s.quorums;
  const next = plus.height(acceptedTip(s).height, 1);
  const askers = viewChangeSenders(s);
  const primary = primaryOf(s, s.view.number);

  if (askers.length < quorum)
    return [
      describeQuorumWait(s, { what: 'view-change', height: next, have: askers, need: quorum, since: s.view.since }),
    ];

  const since = s.view.quorumAskedAt ?? s.view.since;
  // The primary can use only view-changes for exactly this view.
  const asking = s.viewChanges.entriesWithKey(String(s.view.number)).map(([replica]) => replica);
  if (isPrimary(s) && asking.length < quorum)
    return [describeQuorumWait(s, { what: 'view-change', height: next, have: asking, need: quorum, since })];

  return [describeSingleWait(s, { what: 'new-view', height: next, missing: [primary], since })];
}

function describeActiveViewWaits(s: PbftState): Wait[] {
  const { quorum } = s.quorums;
  const { checkpointInterval, heartbeatMs } = s.parameters;
  const primary = primaryOf(s, s.view.number);
  const next = plus.height(acceptedTip(s).height, 1);
  const waits: Wait[] = [];

  const silentMs = s.now - s.primaryHeardAt;
  if (!isPrimary(s) && silentMs > HEARTBEATS_MISSED_MAX * heartbeatMs)
    waits.push(describeSingleWait(s, { what: 'heartbeat', height: next, missing: [primary], since: s.primaryHeardAt }));

  for (const { height, holders, since } of s.catchUp.wantedBlocks())
    waits.push(describeSingleWait(s, { what: 'block', height, missing: holders, since }));

  waits.push(...describeVoteWaits(s));

  // Above the high water mark, no block is proposed until the next checkpoint is stable (PBFT-PP-7).
  const isAboveWaterMark = next > s.checkpoints.anchorHeight + PROPOSED_INTERVALS * checkpointInterval;
  const checkpoint = isAboveWaterMark ? s.checkpoints.lowestUnstable() : null;
  if (checkpoint !== null) {
    const { height, voters } = checkpoint;
    waits.push(describeQuorumWait(s, { what: 'checkpoint', height, have: voters, need: quorum, since: s.decidedAt }));
  }

  // If bundles are pooled and nothing else is in the way, the next proposal is missing.
  const { oldestAt } = s.mempool;
  const isOrdering = s.chain.length > 0 || s.view.base !== null;
  if (isOrdering || oldestAt === null || checkpoint !== null) return waits;

  if (!isPrimary(s)) {
    const since = latestTime(s.decidedAt, s.view.since, oldestAt);
    waits.push(describeSingleWait(s, { what: 'pre-prepare', height: next, missing: [primary], since }));
  } else if (!s.view.leading) {
    waits.push(
      describeSingleWait(s, {
        what: 'lead',
        height: next,
        missing: [s.self],
        since: latestTime(s.view.since, oldestAt),
      }),
    );
  }
  return waits;
}

/** Returns a wait for the prepares or the commits of each accepted block. */
function describeVoteWaits(s: PbftState): Wait[] {
  const waits: Wait[] = [];
  for (const { block } of s.chain) {
    const { height } = block.header;
    const phases = s.view.phases.get(height);
    // This replica does not vote below the view's base, or for blocks that a commit certificate covers.
    if (phases === undefined || height <= (s.headCertificate?.height ?? 0)) continue;

    const what = s.view.commitPledged.has(height) ? 'commit' : 'prepare';
    const since = (what === 'commit' ? phases.preparedAt : null) ?? phases.acceptedAt;
    const have = s.view.votes.voters(what, height, block.hash);
    const otherwise = s.view.votes.votersAgainst(height, block.hash);
    const voteWait = describeQuorumWait(s, { what, height, have, need: s.quorums.quorum, since });
    waits.push(otherwise.length === 0 ? voteWait : { ...voteWait, otherwise });
  }

  return waits;
}

interface WaitSubject {
  readonly what: Wait['what'];
  readonly height: Height;
  readonly since: Millis;
}

/** Returns a wait for `need` replicas. */
function describeQuorumWait(
  s: PbftState,
  { what, height, have, need, since }: WaitSubject & { readonly have: readonly ReplicaId[]; readonly need: number },
): Wait {
  const missing = s.members.map((member) => member.id).filter((replica) => !have.includes(replica));
  return { what, height, view: s.view.number, have: have.length, need, missing, since };
}

/** Returns a wait for any one of `missing`. */
function describeSingleWait(
  s: PbftState,
  { missing, ...rest }: WaitSubject & { readonly missing: readonly ReplicaId[] },
): Wait {
  return { ...rest, view: s.view.number, have: 0, need: 1, missing };
}
