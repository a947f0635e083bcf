// Reports what a PBFT replica waits for, from which peers and since when. `synod why`, /readyz, the dashboard and the
// metrics use the report, whose types are in protocol/explanation.ts. explain-subject.ts has single heights and
// bundles.
//
// The waits are derived from the state on request, and nothing is changed. So asking cannot affect the protocol. A wait
// is not a fault: a healthy replica waits for votes on each undecided block, and daemon/inspect/why/ judges by the age
// of the wait.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { asMillis, asView, type Height, type Millis, plus, type ReplicaId } from '../base/types.ts';
import { explainShared, latest } from '../engine/explain.ts';
import { explainClock } from '../engine/wall-clock.ts';
import type { ClockView, Explanation, PaceView, Wait } from '../explanation.ts';
import { timeProblemOf } from './normal-case.ts';
import { explainDistance } from './placement.ts';
import { boundOf, type Quarantine } from './quarantine-state.ts';
import { askersOf, isPrimary, type PbftState, parentOf, primaryOf, tip } from './state.ts';
import { lateMsMax, timeoutOf } from './suspicion.ts';

/** After this many missed heartbeats, a wait for the primary is reported. */
const HEARTBEATS_MISSED_MAX = 3;

export function explain(s: PbftState): Explanation {
  return {
    ...explainShared(s, s.view.number, (peer) => s.turnout.of(peer, s.now, s.parameters.viewTimeoutMs)),
    primary: primaryOf(s, s.view.number),
    phase: phaseOf(s),
    inFlight: s.chain.length,
    waits: waitsOf(s),
    viewChanges: s.viewChangeCount,
    timeoutMs: timeoutOf(s),
    clock: clockOf(s),
    pace: paceOf(s),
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

function clockOf(s: PbftState): ClockView {
  const height = plus.height(tip(s).height, 1);
  const proposal = s.view.mode === 'active' && s.view.base === null ? s.view.proposals.get(height) : undefined;
  const offMs = proposal === undefined ? 0 : timeProblemOf(s, proposal.message.block);
  return explainClock(s, parentOf(s).header.time, offMs === 0 ? null : { height, offMs });
}

function paceOf(s: PbftState): PaceView | null {
  const { lateMs, allowedMs, since } = s.suspicion;
  if (s.view.mode !== 'active' || isPrimary(s)) return null;

  const owedSince = since === null ? null : asMillis(Math.min(s.now, Math.round(since)));
  return { lateMs: Math.round(lateMs), lateMsMax: lateMsMax(s), allowedMs: Math.round(allowedMs), owedSince };
}

function waitsOf(s: PbftState): Wait[] {
  if (s.quarantine !== null) return [waitInQuarantine(s, s.quarantine)];
  return s.view.mode === 'changing' ? waitsForView(s) : waitsInView(s);
}

/**
 * [REC-3] [REC-4] In quarantine a replica waits for answers, then for a block above all its possible votes,
 * then for a view.
 */
function waitInQuarantine(s: PbftState, quarantine: Quarantine): Wait {
  const { answered, since, terms } = quarantine;
  const bound = boundOf(s, quarantine);
  const height = plus.height(bound === null || s.chainState.height > bound ? s.chainState.height : bound, 1);

  if (terms !== null)
    return { ...waitFor(s, { what: 'new-view', height, missing: [], since }), view: asView(terms.view + 1) };
  if (bound !== null) return waitFor(s, { what: 'readmission', height, missing: [], since });

  const answers = wait(s, { what: 'standing', height, have: [...answered], need: s.quorums.quorum, since });
  return { ...answers, missing: answers.missing.filter((replica) => replica !== s.self) };
}

/** Between views a replica waits for enough view-changes, then for the new-view. */
function waitsForView(s: PbftState): Wait[] {
  const { quorum } = s.quorums;
  const next = plus.height(tip(s).height, 1);
  const askers = askersOf(s);
  const primary = primaryOf(s, s.view.number);

  if (askers.length < quorum)
    return [wait(s, { what: 'view-change', height: next, have: askers, need: quorum, since: s.view.since })];

  const since = s.view.quorumAskedAt ?? s.view.since;
  // The primary can use only view-changes for exactly this view.
  const asking = s.viewChanges.withKey(String(s.view.number)).map(([replica]) => replica);
  if (isPrimary(s) && asking.length < quorum)
    return [wait(s, { what: 'view-change', height: next, have: asking, need: quorum, since })];

  return [waitFor(s, { what: 'new-view', height: next, missing: [primary], since })];
}

function waitsInView(s: PbftState): Wait[] {
  const { quorum } = s.quorums;
  const { checkpointInterval, heartbeatMs } = s.parameters;
  const primary = primaryOf(s, s.view.number);
  const next = plus.height(tip(s).height, 1);
  const waits: Wait[] = [];

  const silentMs = s.now - s.primaryHeardAt;
  if (!isPrimary(s) && silentMs > HEARTBEATS_MISSED_MAX * heartbeatMs)
    waits.push(waitFor(s, { what: 'heartbeat', height: next, missing: [primary], since: s.primaryHeardAt }));

  for (const { height, holders, since } of s.catchUp.wanted())
    waits.push(waitFor(s, { what: 'block', height, missing: holders, since }));

  waits.push(...describeVoteWaits(s));

  // Above the high water mark, no block is proposed until the next checkpoint is stable (PBFT-PP-7).
  const isAboveWaterMark = next > s.checkpoints.anchorHeight + PROPOSED_INTERVALS * checkpointInterval;
  const checkpoint = isAboveWaterMark ? s.checkpoints.awaited() : null;
  if (checkpoint !== null) {
    const { height, voters } = checkpoint;
    waits.push(wait(s, { what: 'checkpoint', height, have: voters, need: quorum, since: s.decidedAt }));
  }

  // If bundles are pooled and nothing else is in the way, the next proposal is missing.
  const { oldestAt } = s.mempool;
  const isOrdering = s.chain.length > 0 || s.view.base !== null;
  if (isOrdering || oldestAt === null || checkpoint !== null) return waits;

  if (!isPrimary(s)) {
    const since = latest(s.decidedAt, s.view.since, oldestAt);
    waits.push(waitFor(s, { what: 'pre-prepare', height: next, missing: [primary], since }));
  } else if (!s.view.leading) {
    waits.push(waitFor(s, { what: 'lead', height: next, missing: [s.self], since: latest(s.view.since, oldestAt) }));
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
    const voteWait = wait(s, { what, height, have, need: s.quorums.quorum, since });
    waits.push(otherwise.length === 0 ? voteWait : { ...voteWait, otherwise });
  }

  return waits;
}

interface Waited {
  readonly what: Wait['what'];
  readonly height: Height;
  readonly since: Millis;
}

/** Returns a wait for `need` replicas. */
function wait(
  s: PbftState,
  { what, height, have, need, since }: Waited & { readonly have: readonly ReplicaId[]; readonly need: number },
): Wait {
  const missing = s.members.map((member) => member.id).filter((replica) => !have.includes(replica));
  return { what, height, view: s.view.number, have: have.length, need, missing, since };
}

/** Returns a wait for any one of `missing`. */
function waitFor(s: PbftState, { missing, ...rest }: Waited & { readonly missing: readonly ReplicaId[] }): Wait {
  return { ...rest, view: s.view.number, have: 0, need: 1, missing };
}
