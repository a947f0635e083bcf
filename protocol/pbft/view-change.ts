// Leaving a view: Castro and Liskov, OSDI 1999, section 4.4, with one prepared certificate instead of a set of slots
// (ADR 1). new-view.ts covers entering the next view.
//
//   active in view v ──▶ changing to view v+1 ──new-view──▶ active in view v+1
//                               └──a quorum has asked, and no new-view comes──▶ changing to view v+2
//
// A view-change is a promise to vote in no lower view. It shows the sender's highest prepared certificate and its
// highest commit certificate. The primary of the requested view collects a quorum of view-changes, and sends them as
// its new-view.
//
// A replica cannot take that promise back, so it leaves a view only for one of these reasons
// (docs/explain/view-changes.md):
//   - A quorum suspects the primary (suspicion.ts).
//   - The primary has provably broken a rule, or has given up its view.
//   - f+1 replicas ask for later views, so an honest one does.
//   - This replica cannot vote in the view any more.
//
// Invariants:
//   - Views never go back, and a changing replica sends no prepare and no commit. So its view-change covers every
//     commit that it will ever sign in a lower view.
//   - No honest replica asks for a view more than one above a view that a quorum has asked for (PBFT-VC-4). So an
//     isolated replica does not run ahead, and quarantine.ts can bound the forgotten view-changes.
//
// Example: of four replicas, the primary node-0 crashes. After a view timeout the other three suspect it, and each
// sends a view-change for view 1. node-1, the primary of view 1, sends the three as its new-view.

import { asView, next, type ReplicaId, type View } from '../base/types.ts';
import type { Evidence } from '../core.ts';
import { roundTrips } from '../engine/paths.ts';
import type { ReplicaPledge, Verified, ViewChange } from '../wire/replica-messages.ts';
import { checkViewChangeForConflicts } from './accuse.ts';
import { isPrimary, type PbftState, primaryOf, viewChangeSenders } from './state.ts';
import { countSuspectingPeers, newViewTransferMs, updatePrimarySuspicion } from './suspicion.ts';
import { pledgeNewView, recordViewChange, requestViewChange } from './voting.ts';

/** [PBFT-VC-1] Stops voting below `view` and asks for it. A replica in quarantine only follows (REC-1). */
export function startViewChange(s: PbftState, view: View, reason: string): void {
  if (s.quarantine === null) requestViewChange(s, view, reason);
}

/**
 * [PBFT-VC-7] Leaves the view if a quorum suspects its primary.
 * [PBFT-VC-4] A view that no quorum has asked for is never left this way.
 */
export function leaveViewIfSuspected(s: PbftState): void {
  updatePrimarySuspicion(s);

  const { suspected, mode, quorumAskedAt, number } = s.view;
  const isSuspectedByQuorum = suspected !== null && countSuspectingPeers(s) + 1 >= s.quorums.quorum;
  const wasRequestedByQuorum = mode === 'active' || quorumAskedAt !== null;
  if (isSuspectedByQuorum && wasRequestedByQuorum) startViewChange(s, next.view(number), suspected.reason);
}

/** [PBFT-VC-1] Starts a view change if this step found evidence against the primary. */
export function leaveViewIfPrimaryGuilty(s: PbftState): void {
  if (s.view.mode !== 'active' || s.quarantine !== null) return; // REC-1

  const primary = primaryOf(s, s.view.number);
  // [ACC-6] The others have acted on votes of an earlier view long ago, so this replica would leave alone.
  const isVoteOfEarlierView = ({ kind, message }: Evidence['first']) =>
    (kind === 'prepare' || kind === 'commit') && message.view < s.view.number;

  if (s.out.evidence.some(({ culprit, second }) => culprit === primary && !isVoteOfEarlierView(second)))
    startViewChange(s, next.view(s.view.number), 'there is evidence against the primary');
}

/**
 * [PBFT-PP-9] Leaves the view if the others decided a different chain. A vote covers the blocks below it, so a replica
 * votes for one chain per view.
 * Votes for two chains in one view therefore prove guilt (EVD-3), however many replicas are faulty.
 */
export function leaveViewIfContradicted(s: PbftState): void {
  if (s.view.contradicted && s.view.mode === 'active')
    startViewChange(s, next.view(s.view.number), 'what was decided is not what this replica voted for in this view');
}

/** [PBFT-VC-5] Asks for the next view, because the guard remembers a vote of this view that the core has forgotten. */
export function onRefusedPledge(s: PbftState, pledge: ReplicaPledge): void {
  const isVote = pledge.kind === 'prepare' || pledge.kind === 'commit';
  if (!isVote || pledge.view !== s.view.number || s.view.mode !== 'active') return;
  startViewChange(s, next.view(s.view.number), 'the guard refused a vote of this view');
}

/** Keeps each sender's highest view-change for a view that has not begun. `actOnViewChanges` acts on them. */
export function onViewChange(s: PbftState, signed: Verified<ViewChange>): void {
  const { message } = signed;
  checkViewChangeForConflicts(s, signed);

  const hasBegunOrEnded = message.view < s.view.number || (message.view === s.view.number && s.view.mode === 'active');
  if (!hasBegunOrEnded) recordViewChange(s, signed);
}

/**
 * [PBFT-VC-3] [PBFT-VC-4] [PBFT-NV-1] Acts on the received view-changes:
 * joins them, times the new primary, or opens the view.
 */
export function actOnViewChanges(s: PbftState): void {
  if (s.quarantine !== null) return; // REC-1

  // If f+1 replicas ask for later views, an honest one does. Join the lowest of those views (PBFT-VC-3).
  for (;;) {
    const higher = s.viewChanges.entries().filter(([, vote]) => vote.message.view > s.view.number);
    if (higher.length < s.quorums.oneHonest) break;
    const smallest = asView(Math.min(...higher.map(([, vote]) => vote.message.view)));
    startViewChange(s, smallest, `${higher.length} replicas asked for it`);
  }
  if (s.view.mode !== 'changing') return;

  // The new primary's time runs once a quorum has asked. Requests for later views count too, so that replicas whose
  // requests are one view apart still time out (PBFT-VC-4).
  if (viewChangeSenders(s).length < s.quorums.quorum) return;
  s.view.quorumAskedAt ??= s.now;

  // The primary opens the view with a quorum of requests for exactly this view, once its own is durable (PBFT-NV-1).
  const requests = s.viewChanges.entriesWithKey(String(s.view.number));
  if (requests.length < s.quorums.quorum) return;
  if (!isPrimary(s) || s.view.newViewPledged || s.view.ownViewChange === null) return;
  pledgeNewView(s);
}

/**
 * [PBFT-NV-5] Returns the peer that this heartbeat asks for its new-view, or null.
 * A new-view is large, so only one peer is asked at a time, and only after the primary's own copy has had its time.
 */
export function choosePeerToAskForNewView(s: PbftState): ReplicaId | null {
  const { view, now } = s;
  const lowestUsefulView = view.mode === 'active' ? view.number + 1 : view.number;

  const peersAhead = [...s.peers].filter(
    ([, { connected, status }]) => connected && status?.active && status.view >= lowestUsefulView,
  );
  const [leastRecentlyAsked] = peersAhead.sort(([, a], [, b]) => a.askedAt - b.askedAt);
  if (leastRecentlyAsked === undefined) {
    view.askAt = null;
    return null;
  }

  view.askAt ??= now + newViewTransferMs(s);
  if (now < view.askAt) return null;

  const [id, peer] = leastRecentlyAsked;
  view.askAt = now + s.parameters.heartbeatMs + roundTrips(s).quorumMs;
  peer.askedAt = now;
  return id;
}

/**
 * [STALL-2] If the primary asks for a later view, follows without a timeout, because no more proposals will come.
 * Advances by only one view: the primary may be lying, and may give up only its own view.
 */
export function leaveViewIfPrimaryResigned(s: PbftState): void {
  if (s.view.mode !== 'active' || isPrimary(s)) return;

  const request = s.viewChanges.get(primaryOf(s, s.view.number));
  if (request !== undefined && request.message.view > s.view.number)
    startViewChange(s, next.view(s.view.number), 'the primary gave its view up');
}
