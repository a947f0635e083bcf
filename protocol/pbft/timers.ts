// The periodic work of a PBFT replica: heartbeats, retransmission, and the time of the next step. The file also
// transfers leadership, by giving up the view. suspicion.ts has the timers that end a view against the primary's will.
//
// A timer is only a time in the state, which each step compares with `s.now`. The heartbeat is a `status` message, from
// which peers learn that they have missed blocks or a view. A connection may lose messages, so a replica without
// progress sends its votes again. Those are the messages that it has already signed, so they need no new write.

import { QUEUE_MS } from '../base/send-window.ts';
import { asView, type Millis, next, plus, type ReplicaId } from '../base/types.ts';
import { adaptBudgetRate, chargeBudget, hasBudgetOrSchedule, resendAndCharge } from '../engine/budget.ts';
import { maybeSweepMempool } from '../engine/deliver.ts';
import { connectedPeers, roundTrips, sendProbe, wasUplinkFull } from '../engine/paths.ts';
import { buildStatus } from '../engine/state.ts';
import { encodePayload } from '../wire/codec.ts';
import type { Status } from '../wire/replica-messages.ts';
import {
  advanceBatchBroadcast,
  drainLaneReport,
  fullLaneReport,
  nextPacedSendAt,
  type ReportedNames,
  retransmitLaneReport,
} from './broadcast.ts';
import { refillFetchQuota, requestDataOfWaitingBlocks } from './compact-block.ts';
import { sweepLanes } from './lanes.ts';
import { fetchWithheldBlocks } from './normal-case.ts';
import { declineLeadership, updatePrimaryPlacement } from './placement.ts';
import { trySendProposal } from './propose.ts';
import { advanceQuarantine } from './quarantine.ts';
import {
  isAwaitingDecision,
  isConnectedToQuorum,
  isPrimary,
  type PbftPeer,
  type PbftState,
  primaryOf,
} from './state.ts';
import { currentViewTimeoutMs, reduceTimeoutBackoff } from './suspicion.ts';
import { choosePeerToAskForNewView, startViewChange } from './view-change.ts';
import { resumeCheckpointVote } from './voting.ts';

/** The bytes of a status without its report, on the uplink, and about the payload of a compact block. */
const SMALL_BYTES = 330;

export function runTimers(s: PbftState): void {
  maybeRunHeartbeat(s);
  if (s.quarantine !== null) advanceQuarantine(s, s.quarantine);
  maybeQueueResends(s);
  for (const [to, { pendingResends }] of s.peers)
    if (pendingResends.size > 0 && hasBudgetOrSchedule(s, to, 'repeat')) sendPendingResends(s, to, pendingResends);
  maybeSweepMempool(s);
}

/** [LANE-3] Spreads the batches, and sends a status early if they wait for it. Such statuses get a tenth of U. */
export function spreadAndReportBatches(s: PbftState): void {
  if (s.now < s.heartbeatAt && !s.out.isDueOrSchedule(s.lanes.reviewAt, s.now)) return;

  const isAwaited = advanceBatchBroadcast(s);
  s.lanes.reviewAt = s.out.awaitedAt;
  if (!isAwaited || s.now >= s.heartbeatAt) return;

  s.out.sendTo('all', statusWithLaneReport(s, drainLaneReport(s)));
  s.lanes.nextReportAt = nextPacedSendAt(s, s.lanes.nextReportAt, SMALL_BYTES, wasUplinkFull(s, 1) ? 1 / 40 : 1 / 10);
}

/** [LANE-3] Returns this replica's status, with a report unless that would be empty. */
function statusWithLaneReport(
  s: PbftState,
  { held, passed, wanted }: ReportedNames,
  newViewFrom: ReplicaId | null = null,
): Status {
  const report = {
    held,
    passed,
    wanted,
    wasFull: wasUplinkFull(s),
    lacksCompactBlocks: s.now < s.view.lackingUntil,
    newViewFrom,
  };

  const isEmpty = held.length + passed.length + wanted.length === 0 && newViewFrom === null;
  return isEmpty && !report.wasFull && !report.lacksCompactBlocks ? statusOf(s) : { ...statusOf(s), report };
}

/** [LINK-3] [BUDGET-2] Measures the round trips: once in T while bundles are ordered, and more often for the budget. */
function maybeProbeRoundTrips(s: PbftState): void {
  const { viewTimeoutMs } = s.parameters;
  const sinceMs = s.now - s.probed.at;
  if (sinceMs < Math.min(viewTimeoutMs, roundTrips(s).quorumMs + QUEUE_MS)) return;

  const isBusy =
    s.suspicion.since !== null ||
    s.paths.missingAcks.size + s.budget.debts.size > 0 ||
    (s.chainState.height > s.probed.height && s.now - s.decidedAt < viewTimeoutMs);

  const needsBudgetProbe = adaptBudgetRate(s);
  const isRegularProbeDue = isBusy && sinceMs >= viewTimeoutMs;
  if (!needsBudgetProbe && !isRegularProbeDue) return;

  s.probed = { at: s.now, height: s.chainState.height };
  sendProbe(s, connectedPeers(s));
}

/** [PBFT-HB-1] If a heartbeat is due, sends this replica's status to all, and does the other periodic work. */
function maybeRunHeartbeat(s: PbftState): void {
  if (s.now < s.heartbeatAt) return;
  s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);

  sweepLanes(s);
  retransmitLaneReport(s);
  requestDataOfWaitingBlocks(s);
  refillFetchQuota(s);

  s.out.sendTo('all', statusWithLaneReport(s, drainLaneReport(s), choosePeerToAskForNewView(s)));

  if (s.suspicion.since === null && isViewWorking(s)) reduceTimeoutBackoff(s);
  maybeProbeRoundTrips(s);
  maybeRequestCommitCertificate(s);

  // Time alone can make bundles valid, so the primary tries the refused ones again.
  s.view.refused.clear();
  s.view.refusedByBatch.clear();
  s.view.refusedEarly.clear();
  s.mayPropose = true;

  fetchWithheldBlocks(s);
  resumeCheckpointVote(s);

  const better = updatePrimaryPlacement(s);
  if (better !== null) transferLeadership(s, better, 'another member is nearer to the users');
}

/**
 * [PBFT-HB-3] If a block waits here and the primary is ahead, asks the primary for its commit certificate.
 * Faulty members may have sent their commits to the primary alone.
 */
function maybeRequestCommitCertificate(s: PbftState): void {
  const primary = primaryOf(s, s.view.number);
  const isAhead = (s.peers.get(primary)?.status?.height ?? 0) > (s.headCertificate?.height ?? s.chainState.height);
  if (isAhead && isAwaitingDecision(s) && s.now - s.progressAt > s.suspicion.allowedMs / 2)
    s.out.sendTo(primary, { kind: 'fetch-standing', epoch: s.epoch, nonce: new Uint8Array(32) });
}

/**
 * [PBFT-VC-4] True if a message of the primary has arrived lately.
 * The primary enters even a view that fails, so it needs a quorum in its view.
 */
function isViewWorking(s: PbftState): boolean {
  if (!isPrimary(s)) return s.now - s.primaryHeardAt <= 2 * s.parameters.heartbeatMs;
  const entered = [...s.peers.values()].filter(({ status }) => status?.active && status.view === s.view.number);
  return entered.length + 1 >= s.quorums.quorum;
}

/** Returns the heartbeat message: this replica's view and heights, and whether it votes and suspects the primary. */
export function statusOf(s: PbftState) {
  const givenUpView = s.quarantine?.terms?.view ?? -1;
  const isChangingAlone = s.view.mode === 'changing' && s.view.quorumAskedAt === null;

  return buildStatus(s, {
    // [REC-5] In quarantine, report the awaited view: this replica takes no part in lower ones.
    view: asView(Math.max(s.view.number, givenUpView + 1)),
    // A primary in quarantine leads nobody.
    active: s.view.mode === 'active' && s.view.number > givenUpView && !(s.quarantine !== null && isPrimary(s)),
    voting: s.quarantine === null && !isChangingAlone,
    suspects: s.view.suspected !== null,
  });
}

/** [STALL-2] Transfers leadership on the operator's command, or before a planned stop. */
export function onTransferRequest(s: PbftState): void {
  declineLeadership(s);
  transferLeadership(s, primaryOf(s, next.view(s.view.number)), 'this primary transfers leadership');
}

/** [STALL-2] [PLACE-4] Gives up the view, so that the lead moves towards `to`. The others follow at once. */
function transferLeadership(s: PbftState, to: ReplicaId, reason: string): void {
  if (s.view.mode !== 'active' || s.quarantine !== null || !isPrimary(s) || !isConnectedToQuorum(s)) return;
  s.out.events.push({ type: 'transferring-leadership', to });
  startViewChange(s, next.view(s.view.number), reason);
}

/** [PBFT-HB-2] Without progress, queues the pledges and proposals again, which a connection may have lost. */
function maybeQueueResends(s: PbftState): void {
  const awaitsVotes =
    s.view.mode === 'changing' ||
    s.chain.length > 0 ||
    s.view.base !== null ||
    s.checkpoints.ownVotes(s.self).length > 0;

  const pauseMs = Math.max(Math.min(currentViewTimeoutMs(s) / 2, s.suspicion.allowedMs), s.parameters.heartbeatMs);
  const acceptedAt = s.view.phases.get(plus.height(s.chainState.height, 1))?.acceptedAt ?? 0;
  if (!awaitsVotes || s.now - Math.max(s.view.resentAt, s.decidedAt, acceptedAt) < pauseMs) return;

  s.view.resentAt = s.now;
  for (const { connected, pendingResends } of s.peers.values()) if (connected) pendingResends.add('votes');
}

/**
 * [PBFT-HB-2] [BUDGET-1] Retransmits what the peer is owed: the new-view, the reports, or the messages of this view.
 */
function sendPendingResends(s: PbftState, to: ReplicaId, owed: PbftPeer['pendingResends']): void {
  const { view } = s;
  if (owed.delete('new-view') && view.newView !== null) resendAndCharge(s, to, view.newView);

  if (owed.delete('reports') && s.lanes.held.size + s.lanes.wants.size > 0) {
    const status = statusWithLaneReport(s, fullLaneReport(s));
    s.out.sendTo(to, status);
    chargeBudget(s, to, 'repeat', encodePayload(status).length);
  }

  if (!owed.delete('votes')) return;
  if (view.ownViewChange !== null) resendAndCharge(s, to, view.ownViewChange);

  // On a full uplink the messages are probably only late, and copies of a whole window would keep them late.
  const blocksMax = wasUplinkFull(s, 1) ? 1 : Number.POSITIVE_INFINITY;
  for (const { block } of s.chain.slice(0, blocksMax)) {
    const hasVoted = view.votes.voteOf('prepare', block.header.height, to) !== undefined;
    const isWhole = view.sentProposals.get(block.header.height) === 'whole';
    const bytes = SMALL_BYTES + (isWhole ? block.header.payloadBytes : block.bundles.length);
    if (!hasVoted && trySendProposal(s, block, to)) chargeBudget(s, to, 'repeat', bytes);
  }

  const votes = [...view.pledged.values()].slice(0, blocksMax).flat();
  for (const signed of [...votes, ...s.checkpoints.ownVotes(s.self)]) resendAndCharge(s, to, signed);
}

/** Returns the next time at which a rule may have something to do. */
export function nextWakeAt(s: PbftState): Millis {
  const silentAt = s.primaryHeardAt + currentViewTimeoutMs(s) + 1;
  return (silentAt > s.now ? Math.min(s.heartbeatAt, silentAt) : s.heartbeatAt) as Millis; // one of two times
}
