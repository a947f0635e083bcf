// Time: heartbeats, the timers that end a view, retransmission, forwarding. All against `s.now`; nothing here reads a clock.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { asView, type Millis, next, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Stall } from '../core.ts';
import { sweep } from '../engine/deliver.ts';
import { handOn } from '../engine/forward.ts';
import { ownWall } from '../engine/wall-clock.ts';
import { baseOf } from './new-view.ts';
import { fetchWithheld } from './normal-case.ts';
import { announceFull, bodiesMs, isFull, lossMs, primaryDelayMs, sayProposalAgain, warnPrimary } from './outline.ts';
import { onQuarantineTime } from './quarantine.ts';
import { isPrimary, isWaiting, type PbftState, primaryOf, seesQuorum, tip } from './state.ts';
import { noteFailedView, noteHeartbeat, timeoutOf } from './timeouts.ts';
import { followTheLonely, startViewChange } from './view-change.ts';

/**
 * How many blocks may skip a bundle before the primary is blamed. Few if they had room, because an honest primary would include the bundle.
 * Many if they were full, because other bundles may rightly come first.
 */
const PASSED_ROOMY_MAX = 8;
const PASSED_FULL_MAX = 256;

/** The longest pause between retransmissions, in T. */
const RESENT_TIMEOUTS_MAX = 4;

export function onTime(s: PbftState): void {
  heartbeat(s);
  if (s.quarantine !== null) {
    onQuarantineTime(s, s.quarantine);
  } else if (s.view.mode === 'active') {
    suspectPrimary(s);
    if (s.view.mode === 'active') followTheLonely(s);
  } else if (s.view.quorumAskedAt !== null && s.now - s.view.quorumAskedAt > timeoutOf(s) && seesQuorum(s)) {
    // [PBFT-VC-4] A quorum asked for this view and its primary did not open it.
    noteFailedView(s);
    startViewChange(s, next.view(s.view.number), 'the new primary did not open its view in time');
  }
  sayAgain(s);
  sweep(s);
}

/** [REQ-1] A primary sends bundles outside its proposals only while its uplink is full. */
export function sendBundles(s: PbftState): void {
  const sends = s.view.mode === 'active' && (!isPrimary(s) || isFull(s));
  handOn(s, sends ? primaryOf(s, s.view.number) : null, timeoutOf(s));
}

/** [PBFT-HB-1] */
function heartbeat(s: PbftState): void {
  if (s.now < s.heartbeatAt) return;
  s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);
  s.out.say('all', statusOf(s));
  noteHeartbeat(s);
  if (isPrimary(s)) announceFull(s);
  else warnPrimary(s);
  // The end of a doubt, or of a full uplink, can make bundles ready.
  s.mayPropose ||= s.pool.bundles > 0;
  fetchWithheld(s);
  s.checkpoints.sayResumed(s);
}

export function statusOf(s: PbftState) {
  const awaited = s.quarantine?.terms?.view ?? -1;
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
    voting: s.quarantine === null,
    diskLow: s.diskLow,
  } as const;
}

/** [PBFT-VC-1] Starts a view change if the primary seems faulty. A replica that is cut off from a quorum blames itself instead. */
function suspectPrimary(s: PbftState): void {
  const timeout = timeoutOf(s);
  if (!seesQuorum(s)) return restTimers(s);
  if (isPrimary(s) && handsOver(s)) return;
  const give = (reason: string) => {
    noteFailedView(s);
    startViewChange(s, next.view(s.view.number), reason);
  };
  const since = (at: Millis) => s.now - Math.max(at, s.view.since);
  if (!isPrimary(s) && since(s.primaryHeardAt) > timeout) return give('no heartbeat of the primary');
  // [PBFT-CU-9] The others order. A view change of this replica alone would keep it from voting after its return.
  if (s.catchUp.active && s.catchUp.believed(s) > s.chainState.height) return;
  // [BODY-8] If the others decide blocks whose bodies are missing here, the primary is not to blame.
  const orderedAt = Math.max(s.decidedAt, s.certifiedAt) as Millis; // the later of two Millis
  const undecided = isWaiting(s) || s.view.base !== null;
  // [PACE-3] This is not a failed view, so the timeout does not grow.
  if (!isPrimary(s) && s.pace.isTooSlow(s.parameters, lossMs(s))) {
    s.pace.gaveUp(s.now);
    return startViewChange(s, next.view(s.view.number), `the primary orders ${s.pace.percent} % of what it could`);
  }
  // A primary that is alive and busy gets twice the time. Measured at full load on two cores, large blocks sometimes take longer than T,
  // and a view change would only add load.
  if (undecided && since(Math.max(orderedAt, s.waitingSince) as Millis) > 2 * timeout + bodiesMs(s) + lossMs(s))
    return give('accepted blocks are not decided');
  if (isPrimary(s) || s.now < s.requestsCheckedAt) return;
  s.requestsCheckedAt = plus.millis(s.now, s.parameters.heartbeatMs);
  // [REQ-2] [REQ-5] A bundle could have been ordered, but the primary orders nothing or skips it.
  for (const waiting of s.pool.overdue(s.chainState, plus.millis(s.now, -timeout), 16, true)) {
    if (since(waiting.since) <= timeout + lossMs(s)) continue;
    if (since(orderedAt) > timeout + bodiesMs(s) + lossMs(s)) return give('a bundle waits and nothing is ordered');
    const rightly = 4 * Math.ceil(waiting.waitingBefore / s.parameters.blockBundlesMax);
    if (waiting.passedOver.roomy > PASSED_ROOMY_MAX || waiting.passedOver.all > PASSED_FULL_MAX + rightly)
      return give('the primary keeps skipping a bundle');
  }
}

/** [PACE-3] Accounts for the time since the last step. Runs before the inputs, while the state is still that of the elapsed time. */
export function keepAccounts(s: PbftState): void {
  s.stalls.keep(s.now, s.parameters.viewTimeoutMs);
  const mayJudge = s.view.mode === 'active' && s.quarantine === null && !isPrimary(s) && couldPropose(s);
  const owedSince = mayJudge ? s.pool.owedSince(s.chainState, s.chain) : null;
  Object.assign(s.pace, { timeoutMs: timeoutOf(s), queueMs: isFull(s) ? primaryDelayMs(s) : 0 });
  s.pace.keep(s.now, owedSince, s.chain.length > 0, s.parameters, bodiesMs(s) > 0);
}

/** [PACE-4] True if this replica can tell that the primary could propose the next block. */
function couldPropose(s: PbftState): boolean {
  if (s.view.base !== null || !seesQuorum(s)) return false;
  // If this replica is behind, its waiting bundles may have been decided long ago.
  if (s.catchUp.active || (s.headCertificate?.height ?? 0) > s.chainState.height) return false;
  return tip(s).height < s.checkpoints.stableHeight + PROPOSED_INTERVALS * s.parameters.checkpointInterval; // PBFT-PP-7
}

/** [STALL-1] */
export function blameSelf(s: PbftState, what: Stall['what'], ms: number): void {
  if (ms <= 0) return;
  s.stalls.note(s.now, what, ms);
  forgive(s, ms);
}

/** [STALL-2] [STALL-4] If this primary finds itself unfit, asks for the next view and returns true. The others follow at once (STALL-3). */
function handsOver(s: PbftState): boolean {
  const { viewTimeoutMs } = s.parameters;
  const what = s.stalls.disk !== null && s.stalls.diskMs >= s.stalls.loopMs ? 'disk' : 'event loop';
  // [STALL-7] Under overload every event loop is late, and a view change would only add load.
  const isNoBetter = what === 'event loop' && s.now < (s.stalls.peers.get(primaryOf(s, next.view(s.view.number))) ?? 0);
  if (isNoBetter) s.stalls.ms = Math.min(s.stalls.ms, viewTimeoutMs);
  if (s.stalls.ms > s.stalls.msMax(viewTimeoutMs)) {
    s.stalls.handedOver(s.now);
    startViewChange(s, next.view(s.view.number), `this primary stalls too often to lead: its own ${what}`);
    return true;
  }
  if (
    s.chain.length === 0 ||
    s.view.base !== null ||
    s.now - Math.max(s.decidedAt, s.waitingSince, s.view.since) <= timeoutOf(s) + bodiesMs(s) + lossMs(s)
  )
    return false;
  // A view may begin above undecided blocks. A vote for its base, or for a higher block, covers them too.
  if (s.chain.some(({ block }) => hasOthersVote(s, block))) return false;
  noteFailedView(s);
  startViewChange(
    s,
    next.view(s.view.number),
    'nobody votes for what this primary proposes: its connections or the clocks are at fault',
  );
  return true;
}

const hasOthersVote = (s: PbftState, { header, hash }: Block): boolean =>
  s.view.votes.voters('prepare', header.height, hash).some((id) => id !== s.self);

/** [STALL-6] Transfers leadership before a planned stop. The others follow at once (STALL-3). */
export function onHandOver(s: PbftState): void {
  if (s.view.mode !== 'active' || s.quarantine !== null || !isPrimary(s) || !seesQuorum(s)) return;
  const view = next.view(s.view.number);
  s.out.events.push({ type: 'handing-over', to: primaryOf(s, view) });
  startViewChange(s, view, 'this primary hands over');
}

/** Resets the timers: this replica is cut off, so no peer is to blame. */
function restTimers(s: PbftState): void {
  forgive(s, s.now);
  const since = s.cutOff !== null && s.now <= s.cutOff.until ? s.cutOff.since : s.now;
  s.cutOff = { since, until: plus.millis(s.now, 2 * timeoutOf(s)) };
}

/** Extends every timer by the length of this replica's own stall. */
function forgive(s: PbftState, lateMs: number): void {
  const later = (at: Millis): Millis => plus.millis(at, Math.min(lateMs, s.now - at));
  s.view.since = later(s.view.since);
  s.primaryHeardAt = later(s.primaryHeardAt);
  s.waitingSince = later(s.waitingSince);
  s.decidedAt = later(s.decidedAt);
  s.pace.forgive(lateMs);
  if (s.view.quorumAskedAt !== null) s.view.quorumAskedAt = later(s.view.quorumAskedAt);
}

/** [PBFT-HB-2] Without progress, retransmits pledges and proposals, which a connection may have lost. */
function sayAgain(s: PbftState): void {
  const stuck =
    s.view.mode === 'changing' ||
    s.chain.length > 0 ||
    s.view.base !== null ||
    s.checkpoints.ownVotes(s.self).length > 0;
  // Cap the pause even if the timeout is long, because a lost message blocks progress until then.
  const pause = Math.max(
    Math.min(timeoutOf(s) / 2, RESENT_TIMEOUTS_MAX * s.parameters.viewTimeoutMs),
    s.parameters.heartbeatMs,
  );
  if (!stuck || s.now - Math.max(s.view.resentAt, s.decidedAt) < pause) return;
  s.view.resentAt = s.now;
  sayAgainTo(s, 'all');
}

export function sayAgainTo(s: PbftState, to: ReplicaId | 'all'): void {
  if (s.view.mode === 'changing') {
    if (s.view.ownViewChange !== null) s.out.resend.push({ to, signed: s.view.ownViewChange });
  } else {
    if (s.view.newView !== null && (to !== 'all' || isPrimary(s))) s.out.resend.push({ to, signed: s.view.newView });
    if (s.view.leading) {
      // Blocks up to the base were proposed in an older view, perhaps by this replica. The new-view covers them.
      const base = s.view.newView === null ? 0 : (baseOf(s.view.newView.message)?.certificate.height ?? 0);
      for (const { block } of s.chain) if (block.header.height > base) sayProposalAgain(s, block, to);
    }
    for (const votes of s.view.pledged.values()) for (const signed of votes) s.out.resend.push({ to, signed });
  }
  for (const signed of s.checkpoints.ownVotes(s.self)) s.out.resend.push({ to, signed });
}

/** The next moment at which `onTime` may have something to do. */
export function wakeAt(s: PbftState): Millis {
  const timeout = timeoutOf(s);
  const deadlines = [s.heartbeatAt];
  if (s.view.mode === 'active' && !isPrimary(s) && s.quarantine === null)
    deadlines.push(plus.millis(Math.max(s.primaryHeardAt, s.view.since) as Millis, timeout + 1));
  // Without a quorum in sight this timer does nothing, and its deadline would stay in the past.
  if (s.view.quorumAskedAt !== null && seesQuorum(s)) deadlines.push(plus.millis(s.view.quorumAskedAt, timeout + 1));
  return Math.min(...deadlines) as Millis; // the least of branded numbers
}
