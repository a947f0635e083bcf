// The periodic work of a PBFT replica: heartbeats, retransmission, and the time of the next step. The file also
// transfers leadership, by giving up the view. suspicion.ts has the timers that end a view against the primary's will.
//
// A timer is only a time in the state, which each step compares with `s.now`. The heartbeat is a `status` message, from
// which peers learn that they have missed blocks or a view. A connection may lose messages, so a replica without
// progress sends its votes again. Those are the messages that it has already signed, so they need no new write.

import { asView, type Millis, next, plus, type ReplicaId } from '../base/types.ts';
import { connectedPeers, offer } from '../engine/bodies.ts';
import { sweep } from '../engine/deliver.ts';
import { forwardBundles, nextForwardingAt } from '../engine/forward.ts';
import { ownWall } from '../engine/wall-clock.ts';
import { baseOf } from './new-view.ts';
import { fetchWithheld } from './normal-case.ts';
import { declineLead, tendPlacement } from './placement.ts';
import { retransmitProposal } from './propose.ts';
import { onQuarantineTime } from './quarantine.ts';
import { isPrimary, isWaiting, type PbftState, primaryOf, seesQuorum } from './state.ts';
import { noteProgress, timeoutOf } from './suspicion.ts';
import { startViewChange } from './view-change.ts';

export function onTime(s: PbftState): void {
  heartbeat(s);
  if (s.quarantine !== null) onQuarantineTime(s, s.quarantine);
  retransmit(s);
  sweep(s);
}

/**
 * [REQ-1] Sends pooled bundles to the primary, also between views. A replica that waits for a view alone must still
 * reach the others' primary.
 */
export function sendBundles(s: PbftState): void {
  const { since, allowedMs } = s.suspicion;
  // [REQ-6] An adoption serves to make this replica time the primary. That is needless while the primary is late here.
  forwardBundles(s, primaryOf(s, s.view.number), allowedMs, s.now - (since ?? s.now) <= allowedMs);
}

/** [PBFT-HB-1] If a heartbeat is due, sends this replica's status to all, and does the other periodic work. */
function heartbeat(s: PbftState): void {
  if (s.now < s.heartbeatAt) return;
  const { heartbeatMs, viewTimeoutMs } = s.parameters;
  s.heartbeatAt = plus.millis(s.now, heartbeatMs);
  s.out.say('all', statusOf(s));
  if (s.suspicion.since === null && isViewWorking(s)) noteProgress(s);
  // [LINK-3] An empty offer measures the round trips. They matter only while bundles are ordered.
  const isBusy =
    s.suspicion.since !== null ||
    s.bodies.awaited.size > 0 ||
    (s.chainState.height > s.probed.height && s.now - s.decidedAt < viewTimeoutMs);
  if (isBusy && s.now - s.probed.at >= viewTimeoutMs) {
    s.probed = { at: s.now, height: s.chainState.height };
    offer(s, [], { to: connectedPeers(s) });
  }
  // [PBFT-HB-3] Faulty members may have sent their commits to the primary alone.
  const primary = primaryOf(s, s.view.number);
  const isAhead = (s.peers.get(primary)?.status?.height ?? 0) > (s.headCertificate?.height ?? s.chainState.height);
  if (isAhead && isWaiting(s) && s.now - s.movedAt > s.suspicion.allowedMs / 2)
    s.out.say(primary, { kind: 'fetch-standing', epoch: s.epoch, nonce: new Uint8Array(32) });
  // The end of a pause, or a silent member, can make bundles ready.
  s.mayPropose = true;
  fetchWithheld(s);
  s.checkpoints.sayResumed(s);
  const better = tendPlacement(s);
  if (better !== null) transferLeadership(s, better, 'another member is nearer to the users');
}

/**
 * [PBFT-VC-4] True if the primary was heard lately.
 * The primary enters even a view that fails, so it needs a quorum in its view.
 */
function isViewWorking(s: PbftState): boolean {
  if (!isPrimary(s)) return s.now - s.primaryHeardAt <= 2 * s.parameters.heartbeatMs;
  const entered = [...s.peers.values()].filter(({ status }) => status?.active && status.view === s.view.number);
  return entered.length + 1 >= s.quorums.quorum;
}

/** Returns the heartbeat message: this replica's view and heights, and whether it votes and suspects the primary. */
export function statusOf(s: PbftState) {
  const awaited = s.quarantine?.terms?.view ?? -1;
  const isAlone = s.view.mode === 'changing' && s.view.quorumAskedAt === null;
  return {
    kind: 'status',
    epoch: s.epoch,
    // [REC-5] In quarantine, report the awaited view: this replica takes no part in lower ones.
    view: asView(Math.max(s.view.number, awaited + 1)),
    // A primary in quarantine leads nobody.
    active: s.view.mode === 'active' && s.view.number > awaited && !(s.quarantine !== null && isPrimary(s)),
    height: s.chainState.height,
    hash: s.chainState.head.hash,
    stable: s.checkpoints.stableHeight,
    lowest: s.lowest,
    time: ownWall(s),
    voting: s.quarantine === null && !isAlone,
    diskLow: s.diskLow,
    suspects: s.view.suspected !== null,
  } as const;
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

/** [PBFT-HB-2] Without progress, retransmits pledges and proposals, which a connection may have lost. */
function retransmit(s: PbftState): void {
  const stuck =
    s.view.mode === 'changing' ||
    s.chain.length > 0 ||
    s.view.base !== null ||
    s.checkpoints.ownVotes(s.self).length > 0;
  const pause = Math.max(Math.min(timeoutOf(s) / 2, s.suspicion.allowedMs), s.parameters.heartbeatMs);
  const acceptedAt = s.view.phases.get(plus.height(s.chainState.height, 1))?.acceptedAt ?? 0;
  if (!stuck || s.now - Math.max(s.view.resentAt, s.decidedAt, acceptedAt) < pause) return;
  s.view.resentAt = s.now;
  retransmitTo(s, 'all');
}

/**
 * Retransmits what a peer may lack of this view: the view-change or new-view, proposals, votes and checkpoint votes.
 */
export function retransmitTo(s: PbftState, to: ReplicaId | 'all'): void {
  if (s.view.mode === 'changing') {
    if (s.view.ownViewChange !== null) s.out.resend.push({ to, signed: s.view.ownViewChange });
  } else {
    if (s.view.newView !== null && (to !== 'all' || isPrimary(s))) s.out.resend.push({ to, signed: s.view.newView });
    if (s.view.leading) {
      // Blocks up to the base were proposed in an older view, perhaps by this replica. The new-view covers them.
      const base = s.view.newView === null ? 0 : (baseOf(s.view.newView.message)?.certificate.height ?? 0);
      for (const { block } of s.chain) if (block.header.height > base) retransmitProposal(s, block, to);
    }
    for (const votes of s.view.pledged.values()) for (const signed of votes) s.out.resend.push({ to, signed });
  }
  for (const signed of s.checkpoints.ownVotes(s.self)) s.out.resend.push({ to, signed });
}

/** Returns the next time at which a rule may have something to do. */
export function wakeAt(s: PbftState): Millis {
  const deadlines = [s.primaryHeardAt + timeoutOf(s) + 1, ...[...s.view.outlines.values()].map(({ askAt }) => askAt)];
  // The least of some times.
  return Math.min(s.heartbeatAt, nextForwardingAt(s), ...deadlines.filter((at) => at > s.now)) as Millis;
}
