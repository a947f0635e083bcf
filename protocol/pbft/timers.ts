// The periodic work of a PBFT replica: heartbeats, retransmission, and the time of the next step. The file also
// transfers leadership, by giving up the view. suspicion.ts has the timers that end a view against the primary's will.
//
// A timer is only a time in the state, which each step compares with `s.now`. The heartbeat is a `status` message, from
// which peers learn that they have missed blocks or a view. A connection may lose messages, so a replica without
// progress sends its votes again. Those are the messages that it has already signed, so they need no new write.

import { QUEUE_MS } from '../base/send-window.ts';
import { asView, type Millis, next, plus, type ReplicaId } from '../base/types.ts';
import { adaptBudget, hasBudget, repeat, spend } from '../engine/budget.ts';
import { sweep } from '../engine/deliver.ts';
import { connectedPeers, probe, roundTrips, wasFull } from '../engine/paths.ts';
import { statusWith } from '../engine/state.ts';
import { encodePayload } from '../wire/codec.ts';
import type { Status } from '../wire/replica-messages.ts';
import { allNews, paced, type ReportedNames, repeatNews, spreadBatches, takeNews } from './broadcast.ts';
import { refillFetchRoom, wantRelayedNames } from './compact-block.ts';
import { sweepLanes } from './lanes.ts';
import { fetchWithheld } from './normal-case.ts';
import { declineLead, tendPlacement } from './placement.ts';
import { sayProposal } from './propose.ts';
import { onQuarantineTime } from './quarantine.ts';
import { isPrimary, isWaiting, type PbftPeer, type PbftState, primaryOf, seesQuorum } from './state.ts';
import { noteProgress, timeoutOf } from './suspicion.ts';
import { askForNewView, startViewChange } from './view-change.ts';
import { resumeCheckpointVote } from './voting.ts';

/** The bytes of a status without its report, on the uplink, and about the payload of a compact block. */
const SMALL_BYTES = 330;

export function onTime(s: PbftState): void {
  heartbeat(s);
  if (s.quarantine !== null) onQuarantineTime(s, s.quarantine);
  retransmit(s);
  for (const [to, { owed }] of s.peers) if (owed.size > 0 && hasBudget(s, to, 'repeat')) sendOwed(s, to, owed);
  sweep(s);
}

/** [LANE-3] Spreads the batches, and sends a status early if they wait for it. Such statuses get a tenth of U. */
export function reportEarly(s: PbftState): void {
  if (s.now < s.heartbeatAt && !s.out.hasCome(s.lanes.reviewAt, s.now)) return;

  const isAwaited = spreadBatches(s);
  s.lanes.reviewAt = s.out.awaitedAt;
  if (!isAwaited || s.now >= s.heartbeatAt) return;

  s.out.say('all', withReport(s, takeNews(s)));
  s.lanes.reportedAt = paced(s, s.lanes.reportedAt, SMALL_BYTES, wasFull(s, 1) ? 1 / 40 : 1 / 10);
}

/** [LANE-3] Returns this replica's status, with a report unless that would be empty. */
function withReport(
  s: PbftState,
  { held, passed, wanted }: ReportedNames,
  newViewFrom: ReplicaId | null = null,
): Status {
  const report = {
    held,
    passed,
    wanted,
    wasFull: wasFull(s),
    lacksCompactBlocks: s.now < s.view.lackingUntil,
    newViewFrom,
  };

  const isEmpty = held.length + passed.length + wanted.length === 0 && newViewFrom === null;
  return isEmpty && !report.wasFull && !report.lacksCompactBlocks ? statusOf(s) : { ...statusOf(s), report };
}

/** [LINK-3] [BUDGET-2] Measures the round trips: once in T while bundles are ordered, and more often for the budget. */
function measurePaths(s: PbftState): void {
  const { viewTimeoutMs } = s.parameters;
  const sinceMs = s.now - s.probed.at;
  if (sinceMs < Math.min(viewTimeoutMs, roundTrips(s).quorumMs + QUEUE_MS)) return;

  const isBusy =
    s.suspicion.since !== null ||
    s.paths.awaited.size + s.budget.debts.size > 0 ||
    (s.chainState.height > s.probed.height && s.now - s.decidedAt < viewTimeoutMs);

  const needsBudgetProbe = adaptBudget(s);
  const isRegularProbeDue = isBusy && sinceMs >= viewTimeoutMs;
  if (!needsBudgetProbe && !isRegularProbeDue) return;

  s.probed = { at: s.now, height: s.chainState.height };
  probe(s, connectedPeers(s));
}

/** [PBFT-HB-1] If a heartbeat is due, sends this replica's status to all, and does the other periodic work. */
function heartbeat(s: PbftState): void {
  if (s.now < s.heartbeatAt) return;
  s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);

  sweepLanes(s);
  repeatNews(s);
  wantRelayedNames(s);
  refillFetchRoom(s);

  s.out.say('all', withReport(s, takeNews(s), askForNewView(s)));

  if (s.suspicion.since === null && isViewWorking(s)) noteProgress(s);
  measurePaths(s);
  maybeRequestCommitCertificate(s);

  // Time alone can make bundles valid, so the primary tries the refused ones again.
  s.view.refused.clear();
  s.view.refusedEarly.clear();
  s.mayPropose = true;

  fetchWithheld(s);
  resumeCheckpointVote(s);

  const better = tendPlacement(s);
  if (better !== null) transferLeadership(s, better, 'another member is nearer to the users');
}

/**
 * [PBFT-HB-3] If a block waits here and the primary is ahead, asks the primary for its commit certificate.
 * Faulty members may have sent their commits to the primary alone.
 */
function maybeRequestCommitCertificate(s: PbftState): void {
  const primary = primaryOf(s, s.view.number);
  const isAhead = (s.peers.get(primary)?.status?.height ?? 0) > (s.headCertificate?.height ?? s.chainState.height);
  if (isAhead && isWaiting(s) && s.now - s.movedAt > s.suspicion.allowedMs / 2)
    s.out.say(primary, { kind: 'fetch-standing', epoch: s.epoch, nonce: new Uint8Array(32) });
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

  return statusWith(s, {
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
  declineLead(s);
  transferLeadership(s, primaryOf(s, next.view(s.view.number)), 'this primary transfers leadership');
}

/** [STALL-2] [PLACE-4] Gives up the view, so that the lead moves towards `to`. The others follow at once. */
function transferLeadership(s: PbftState, to: ReplicaId, reason: string): void {
  if (s.view.mode !== 'active' || s.quarantine !== null || !isPrimary(s) || !seesQuorum(s)) return;
  s.out.events.push({ type: 'transferring-leadership', to });
  startViewChange(s, next.view(s.view.number), reason);
}

/** [PBFT-HB-2] Without progress, queues the pledges and proposals again, which a connection may have lost. */
function retransmit(s: PbftState): void {
  const awaitsVotes =
    s.view.mode === 'changing' ||
    s.chain.length > 0 ||
    s.view.base !== null ||
    s.checkpoints.ownVotes(s.self).length > 0;

  const pauseMs = Math.max(Math.min(timeoutOf(s) / 2, s.suspicion.allowedMs), s.parameters.heartbeatMs);
  const acceptedAt = s.view.phases.get(plus.height(s.chainState.height, 1))?.acceptedAt ?? 0;
  if (!awaitsVotes || s.now - Math.max(s.view.resentAt, s.decidedAt, acceptedAt) < pauseMs) return;

  s.view.resentAt = s.now;
  for (const { connected, owed } of s.peers.values()) if (connected) owed.add('votes');
}

/**
 * [PBFT-HB-2] [BUDGET-1] Retransmits what the peer is owed: the new-view, the reports, or the messages of this view.
 */
function sendOwed(s: PbftState, to: ReplicaId, owed: PbftPeer['owed']): void {
  const { view } = s;
  if (owed.delete('new-view') && view.newView !== null) repeat(s, to, view.newView);

  if (owed.delete('reports') && s.lanes.held.size + s.lanes.wants.size > 0) {
    const status = withReport(s, allNews(s));
    s.out.say(to, status);
    spend(s, to, 'repeat', encodePayload(status).length);
  }

  if (!owed.delete('votes')) return;
  if (view.ownViewChange !== null) repeat(s, to, view.ownViewChange);

  // On a full uplink the messages are probably only late, and copies of a whole window would keep them late.
  const blocksMax = wasFull(s, 1) ? 1 : Number.POSITIVE_INFINITY;
  for (const { block } of s.chain.slice(0, blocksMax)) {
    const hasVoted = view.votes.of('prepare', block.header.height, to) !== undefined;
    if (!hasVoted && sayProposal(s, block, to)) spend(s, to, 'repeat', SMALL_BYTES + block.bundles.length);
  }

  const votes = [...view.pledged.values()].slice(0, blocksMax).flat();
  for (const signed of [...votes, ...s.checkpoints.ownVotes(s.self)]) repeat(s, to, signed);
}

/** Returns the next time at which a rule may have something to do. */
export function wakeAt(s: PbftState): Millis {
  const silentAt = s.primaryHeardAt + timeoutOf(s) + 1;
  return (silentAt > s.now ? Math.min(s.heartbeatAt, silentAt) : s.heartbeatAt) as Millis; // one of two times
}
