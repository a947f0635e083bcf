// Finds what blocks one replica, from its own report: the core's explain(), and a few facts about its node. /readyz,
// `synod why` and the metrics all use this diagnosis. No I/O.
//
// A cause has a stable code (docs/reference/causes.md), the members concerned and a start time. The most urgent cause
// comes first, and causes that only follow from another are omitted. For example, a replica without a quorum does not
// also report missing votes. Most waits count only after half a view timeout, because shorter ones are normal.
//
// The report is believed as it is. words.ts makes the sentences, and network.ts combines several diagnoses.

import { asMillis, type Millis, plus, type ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation, PeerView, Wait } from '../../../protocol/explanation.ts';
import { reportedSplitCauses } from './app-states.ts';
import { missingBatchCause } from './batches.ts';
import type { Action, ActionCode, Cause, CauseCode, QuorumCount, ReplicaCause } from './causes.ts';
import { connectionFailureClaims, mergeFailureClaims, type Reason } from './connection-failures.ts';
import { duplicateProcessCauses } from './duplicates.ts';
import { type FailureMargin, failureMarginSeenBy, findNonVotingPeers } from './margin.ts';
import type { Report } from './schema.ts';
import { overdueMs } from './service.ts';
import { suspicionCause } from './suspicion.ts';

export type ReplicaState = 'idle' | 'ordering' | 'view-change' | 'catching-up' | 'quarantine' | 'cut-off' | 'draining';

export interface Diagnosis {
  readonly state: ReplicaState;
  /** The most urgent cause comes first. Empty if nothing is wrong. */
  readonly causes: readonly ReplicaCause[];
  /** True if this replica can serve a user now. */
  readonly ready: boolean;
  readonly action: Action | null;
  /** The members that vote as this replica sees them, and how many more may fail. */
  readonly margin: FailureMargin;
}

/** The ways in which a node fails its own trial, or lags behind the others. No user can cause one of them. */
export const notReadyCodes = [
  'draining',
  'quarantine',
  'no-quorum',
  'observer-cut-off',
  'working-set',
  'view-change',
  'catching-up',
  'behind',
  'block-missing',
  'application',
  'app-slow',
  'unproved',
  'damaged',
] as const;

type NotReady = Extract<Cause, { readonly code: (typeof notReadyCodes)[number] }>;

/**
 * Returns the cause for which a load balancer should avoid this replica, if any. All replicas change the view
 * together, and keep the submissions meanwhile. All applications may fall behind together, and still answer queries:
 * that counts only if the others are ahead, or if the state is being rebuilt.
 */
export function findNotReadyCause(causes: readonly Cause[], { explanation: { at, baseTimeoutMs }, isLagging }: Report) {
  return causes.find((cause): cause is NotReady => {
    if (cause.code === 'view-change') return at - (cause.since ?? 0) > overdueMs(baseTimeoutMs);
    if (cause.code === 'app-slow' || (cause.code === 'application' && cause.stage === 'behind'))
      return isLagging === true;
    // A member without its promises takes no submissions, and a node without its tokens refuses its users.
    if (cause.code === 'damaged') return cause.part === 'promises' || cause.part === 'tokens';
    return notReadyCodes.some((code) => code === cause.code);
  });
}

/** False for a cause that leaves a replica healthy. */
export const isFault = ({ code }: { readonly code: string }): boolean => code !== 'uplink-full';

export function diagnose(report: Report): Diagnosis {
  const { explanation, draining } = report;
  const causes = draining
    ? [drainingCause(explanation)]
    : [...duplicateProcessCauses(report), ...withConnectionFailures(report, findConsensusCauses(report))];

  for (const damage of report.damage ?? [])
    if (!damage.isHealed) causes.push({ code: 'damaged', who: [explanation.self], since: null, ...damage });
  const throttled = explanation.peers.flatMap(({ replica }) => (report.throttled?.includes(replica) ? replica : []));
  if (throttled.length > 0) causes.push({ code: 'throttled', who: throttled, since: null });

  causes.push(...appCausesOf(report), ...logPinnedCauses(report));
  if (report.slowUplink)
    causes.push({ code: 'uplink-slow', who: [explanation.self], since: null, ...report.slowUplink });
  else if (report.isUplinkFull) causes.push({ code: 'uplink-full', who: [explanation.self], since: null });

  const answering = explanation.peers.filter((peer) => isPeerResponsive(explanation, peer));
  return {
    state: replicaStateOf(explanation, causes),
    causes,
    ready: findNotReadyCause(causes, report) === undefined,
    action: recommendAction(causes),
    margin: failureMarginSeenBy(report, answering, causes),
  };
}

/**
 * True if the peer is connected and sent a message within two view timeouts.
 * A dead connection may still look open.
 */
export function isPeerResponsive({ at, baseTimeoutMs }: Explanation, { connected, heardAt }: PeerView): boolean {
  return connected && heardAt !== null && at - heardAt <= 2 * baseTimeoutMs;
}

/** Longer waits are reported, because the view may be abandoned after a whole timeout. */
const normalWaitMsMax = ({ baseTimeoutMs }: Explanation): number => baseTimeoutMs / 2;

const betweenViews: readonly Wait['what'][] = ['view-change', 'new-view', 'leader', 'promise', 'vote'];

/**
 * Returns the wait of a replica without an active view. Its view is the requested one, whose primary does not lead yet.
 */
export const findViewChangeWait = ({ phase, waits }: Explanation): Wait | undefined =>
  phase === 'quarantine' ? undefined : waits.find(({ what }) => betweenViews.includes(what));

export const isBetweenViews = (explanation: Explanation): boolean => findViewChangeWait(explanation) !== undefined;

function replicaStateOf({ phase }: Explanation, causes: readonly Cause[]): ReplicaState {
  const hasCause = (code: CauseCode) => causes.some((cause) => cause.code === code);
  if (hasCause('draining')) return 'draining';
  if (phase === 'quarantine') return 'quarantine';
  if (hasCause('no-quorum') || hasCause('observer-cut-off')) return 'cut-off';
  if (phase === 'view-change') return 'view-change';
  if (hasCause('catching-up') || hasCause('behind')) return 'catching-up';
  // The core may fetch a checkpoint although no peer is believed to be ahead. That is no reason for an alarm.
  return phase === 'catching-up' ? 'ordering' : phase;
}

/** Returns what the trial of the application has found. */
function appCausesOf(report: Report): ReplicaCause[] {
  const { app, state, explanation } = report;
  const own = { who: [explanation.self], since: null };
  const causes: ReplicaCause[] = reportedSplitCauses(report);
  if (app) return [{ code: 'application', ...own, ...app }, ...causes];
  const ms = state?.lagMs ?? 0;
  if (ms > overdueMs(explanation.baseTimeoutMs) / 2) causes.push({ code: 'app-slow', ...own, ms });
  return state?.failingMs ? [...causes, { code: 'unproved', ...own }] : causes;
}

/** Returns a cause if the application's pin keeps the log beyond its limits, or keeps it while the disk is low. */
function logPinnedCauses({ state, explanation: { self, disks } }: Report): ReplicaCause[] {
  const pin = state?.pinsLog;
  if (pin === undefined || !(pin.isBeyondLimits || disks.low.includes(self))) return [];
  return [{ code: 'log-pinned', who: [self], since: null, stage: pin.isWhole ? 'whole' : 'durable', height: pin.from }];
}

const drainingCause = ({ self }: Explanation): ReplicaCause => ({ code: 'draining', who: [self], since: null });

function findConsensusCauses(report: Report): ReplicaCause[] {
  const { explanation } = report;
  const { at, self, waits, peers } = explanation;
  if (report.reach?.isCutOff) {
    const { have, need, of } = report.reach;
    return [{ code: 'observer-cut-off', who: [self], since: null, have, need, of }];
  }

  const away = peers.filter((peer) => !isPeerResponsive(explanation, peer)).map(({ replica }) => replica);
  // [REC-1] A quarantine comes first: no other repair lets the replica vote.
  let causes: ReplicaCause[] = quarantineCauses(explanation);
  const noQuorum = noQuorumCause(explanation, away);
  // The local disk comes next, unless a quorum or a working set is missing.
  const ownDisk = slowDiskCause(report);
  const { proven } = explanation;
  const guilty: ReplicaCause[] = proven.length > 0 ? [{ code: 'proven-faulty', who: proven, since: null }] : [];
  if (noQuorum !== null) return [...causes, noQuorum, ...(ownDisk === null ? [] : [ownDisk]), ...guilty];

  if (ownDisk !== null) causes.push(ownDisk);
  const stalled = ownDisk === null ? stalledCause(explanation) : null;
  if (stalled !== null) causes.push(stalled);
  const misdated = explanation.clock?.misdated ?? null;
  if (misdated !== null)
    causes.push({ code: 'proposal-misdated', who: [explanation.primary], since: null, ...misdated });

  const missingBatch = missingBatchCause(explanation, away);
  if (missingBatch !== null) causes.push(missingBatch);

  // A member that lacks a batch can neither vote for it nor propose it, and a proposal that waits here is not missing.
  const isExplainedByBatch = ({ what }: Wait, id: ReplicaId) =>
    missingBatch !== null && (what === 'pre-prepare' || (what === 'prepare' && missingBatch.who.includes(id)));

  const reachablePeersAmong = (who: readonly ReplicaId[]) => who.filter((id) => id !== self && !away.includes(id));
  for (const wait of explanation.phase === 'quarantine' ? [] : waits) {
    const late = at - wait.since > normalWaitMsMax(explanation);
    const { missing, otherwise = [] } = wait;
    // Those that voted for another block are honest, or liars that another cause names.
    const silent = missing.filter((id) => !otherwise.includes(id) && !isExplainedByBatch(wait, id));
    const cause =
      twoProposalsCause(explanation, wait) ?? causeForWait(explanation, wait, reachablePeersAmong(silent), late);
    // One block in flight represents all, because they wait for the same thing.
    if (cause !== null && !causes.some(({ code }) => code === cause.code)) causes.push(cause);
  }

  // Missing votes make the primary late too, so the waits come first.
  const slow = slowPrimaryCause(explanation);
  if (slow !== null) causes.push(slow);

  // A missing proposal is why this replica suspects, so the suspicion says more.
  const suspicion = suspicionCause(explanation);
  if (suspicion !== null) causes = [...causes.filter(({ code }) => code !== 'proposal-missing'), suspicion];

  // [CHP-2] No election succeeds without the working set.
  const workingSetCause = causes.find(({ code }) => code === 'working-set');
  if (workingSetCause !== undefined)
    causes = [workingSetCause, ...causes.filter((each) => each !== workingSetCause && each.code !== 'view-change')];

  // A missing block is a more precise cause than being behind.
  const behind = causes.some(({ code }) => code === 'block-missing') ? null : laggingCause(explanation, away);
  if (behind !== null) causes.push(behind);

  const isBlamed = (id: ReplicaId) => causes.some(({ code, who }) => code !== 'clock-off' && who.includes(id));
  const silent = findNonVotingPeers(
    explanation,
    peers.filter(({ replica }) => !away.includes(replica) && !isBlamed(replica)),
  );
  if (silent.length > 0) {
    const since = earliestOf(silent.flatMap(({ votes }) => votes?.silentSince ?? []));
    causes.push({ code: 'not-voting', who: silent.map(({ replica }) => replica), since });
  }

  causes.push(...guilty);
  const clockOff = clockSkewCause(explanation);
  if (clockOff !== null) causes.push(clockOff);

  const isNamed = ({ code, who }: ReplicaCause, id: ReplicaId) =>
    (code === 'primary-silent' || code === 'working-set') && who.includes(id);
  const gone = away.filter((id) => !causes.some((cause) => isNamed(cause, id)));
  if (gone.length > 0)
    causes.push({
      code: 'member-away',
      who: gone,
      since: lastMessageTime(explanation, gone),
      ...countReachable(explanation, away),
    });
  return withLowDisks(explanation, causes);
}

/**
 * Adds the reasons of failed connections.
 * A peer that answers only in small frames is a cause of its own, and explains waits.
 */
function withConnectionFailures(report: Report, causes: readonly ReplicaCause[]): ReplicaCause[] {
  const { explanation } = report;
  const claims = connectionFailureClaims(report);
  const claimsAbout = (ids: readonly ReplicaId[]) => claims.filter(({ who }) => ids.includes(who[0]!));
  const who = claimsAbout(
    explanation.peers.flatMap((peer) => (isPeerResponsive(explanation, peer) ? peer.replica : [])),
  ).flatMap((claim) => (claim.code === 'small-frames' ? claim.who : []));

  const all = [...causes];
  const pairs = who.map((id) => [explanation.self, id] as const);
  const position = causes.findLastIndex(({ code }) => code === 'quarantine' || code === 'no-quorum') + 1;
  if (who.length > 0) all.splice(position, 0, { code: 'link-down', who, since: null, pairs });
  return all.map((cause) =>
    awayCodes.includes(cause.code) ? withReasons(cause, claimsAbout(cause.who), Number.POSITIVE_INFINITY) : cause,
  );
}

const awayCodes: readonly CauseCode[] = ['no-quorum', 'member-away', 'link-down', 'primary-silent'];

export function withReasons<C extends Cause>(cause: C, claims: readonly Reason[], liarsMax: number): C {
  return claims.length === 0 ? cause : { ...cause, reasons: mergeFailureClaims(claims, liarsMax) };
}

/** True if so many disks are low that only control and grant transactions are ordered. */
export const isStoppedByLowDisks = (cause: Cause): boolean =>
  cause.code === 'disk-low' && cause.who.length > cause.lowMax;

/**
 * Adds low disks as the last cause.
 * If they stop the chain, they come first, since even a quarantine ends only with new blocks.
 */
function withLowDisks({ disks: { low, lowMax } }: Explanation, causes: ReplicaCause[]): ReplicaCause[] {
  if (low.length === 0) return causes;
  const cause: ReplicaCause = { code: 'disk-low', who: low, since: null, lowMax };
  return isStoppedByLowDisks(cause)
    ? [cause, ...causes.filter(({ code }) => code !== 'proposal-missing')]
    : [...causes, cause];
}

/** Returns a cause if more than f replicas vote for another block. One is honest, so the primary signed both. */
function twoProposalsCause(
  { primary, peers }: Explanation,
  { otherwise = [], need, height, since }: Wait,
): ReplicaCause | null {
  const faultyMax = peers.length + 1 - need;
  return otherwise.length > faultyMax
    ? { code: 'two-proposals', who: [primary], since, height, from: otherwise }
    : null;
}

function quarantineCauses({ self, phase, waits }: Explanation): ReplicaCause[] {
  if (phase !== 'quarantine') return [];
  return waits.map(({ what, since, height, view, have, need, missing: from }) => {
    const stage = what === 'standing' || what === 'readmission' ? what : 'view';
    return { code: 'quarantine', stage, who: [self], since, height, view, have, need, from };
  });
}

const countReachable = ({ peers, quorum }: Explanation, away: readonly ReplicaId[]): QuorumCount => ({
  have: peers.length + 1 - away.length,
  need: quorum,
  of: peers.length + 1,
});

function noQuorumCause(explanation: Explanation, away: readonly ReplicaId[]): ReplicaCause | null {
  const count = countReachable(explanation, away);
  if (count.have >= count.need) return null;
  return { code: 'no-quorum', who: away, since: quorumLostAt(explanation, away), ...count };
}

/** Returns the time at which too many peers had become silent for a quorum. */
function quorumLostAt({ peers, quorum }: Explanation, away: readonly ReplicaId[]): Millis | null {
  const times = peers.filter(({ replica }) => away.includes(replica)).map(({ heardAt }) => heardAt);
  const short = quorum - (peers.length + 1 - away.length);
  return times.sort((a, b) => (b ?? 0) - (a ?? 0))[short - 1] ?? null;
}

function lastMessageTime({ peers }: Explanation, who: readonly ReplicaId[]): Millis | null {
  const times = peers.flatMap(({ replica, heardAt }) => (who.includes(replica) && heardAt !== null ? [heardAt] : []));
  return latestOf(times);
}

export const latestOf = (times: readonly Millis[]): Millis | null =>
  times.length === 0 ? null : asMillis(Math.max(...times));
export const earliestOf = (times: readonly Millis[]): Millis | null =>
  times.length === 0 ? null : asMillis(Math.min(...times));

function slowDiskCause({ explanation, writingMs }: Report): ReplicaCause | null {
  const { at, self, waits } = explanation;
  // The current write counts too, because the others may order without this replica's votes, and then nothing waits.
  const ms = Math.max(writingMs, ...waits.map(({ missing, since }) => (missing.includes(self) ? at - since : 0)));
  return ms > normalWaitMsMax(explanation) ? { code: 'disk-slow', who: [self], since: plus.millis(at, -ms), ms } : null;
}

/** Returns the longer of the loop and disk stalls, if it lasted half a timeout and ended less than two timeouts ago. */
function stalledCause(explanation: Explanation): ReplicaCause | null {
  const { at, self, stalls, baseTimeoutMs } = explanation;
  let longest: ReplicaCause | null = null;
  let most = normalWaitMsMax(explanation);
  for (const what of ['loop', 'disk'] as const) {
    const last = stalls[what];
    if (last === null || last.ms <= most || at - last.at > 2 * baseTimeoutMs) continue;
    most = last.ms;
    longest = { code: 'stalled', who: [self], since: last.at, what, ms: last.ms };
  }
  return longest;
}

/**
 * Returns a cause if this replica's wall clock differs from those of its peers by more than the chain allows.
 */
function clockSkewCause({ self, clock }: Explanation): ReplicaCause | null {
  const offMs = clock?.offMs ?? 0;
  return clock === null || Math.abs(offMs) <= clock.driftMsMax
    ? null
    : { code: 'clock-off', who: [self], since: null, offMs };
}

/** Reports a slow primary when its delay counter is a quarter full. A shorter delay may be temporary. */
function slowPrimaryCause({ pace, primary, view }: Explanation): ReplicaCause | null {
  if (pace === null || pace.lateMs <= pace.lateMsMax / 4) return null;
  const { lateMs, lateMsMax, owedSince } = pace;
  return { code: 'primary-slow', who: [primary], since: owedSince, view, lateMs, lateMsMax };
}

/** The tolerated time without progress. Peers are asked in turn, each for one timeout. */
const GAIN_TIMEOUTS_MAX = 4;

function laggingCause(explanation: Explanation, away: readonly ReplicaId[]): ReplicaCause | null {
  const { at, self, phase, height, highestSeen: to, catchUp, baseTimeoutMs, window, peers } = explanation;
  if (to <= height) return null;

  const since = catchUp?.since ?? null;
  const chunks = catchUp?.chunks ?? null;
  if (since !== null && at - since > GAIN_TIMEOUTS_MAX * baseTimeoutMs) {
    const ahead = peers.filter((peer) => peer.height > height && !away.includes(peer.replica));
    const from = ahead.map(({ replica }) => replica);
    return { code: 'behind', who: [self], from, since, height, to, chunks };
  }

  // Blocks within the window arrive through voting. A larger gap needs catch-up.
  const near = to <= height + window && (since === null || at - since <= baseTimeoutMs);
  if (phase !== 'catching-up' && near) return null;
  return { code: 'catching-up', who: [self], from: catchUp?.asked ?? [], since, height, to, chunks };
}

/**
 * `who`: the reachable members of `wait.missing`.
 * Returns null if nothing is wrong yet, or if another cause explains the wait.
 */
function causeForWait(
  explanation: Explanation,
  wait: Wait,
  who: readonly ReplicaId[],
  late: boolean,
): ReplicaCause | null {
  const { at, self, view, mempool, peers, baseTimeoutMs } = explanation;
  const { what, height, since, have, need } = wait;
  const count = { have, need, of: peers.length + 1 };
  switch (what) {
    case 'view-change':
      return { code: 'view-change', stage: 'asked', who: late ? who : [], since, view: wait.view, ...count };
    case 'new-view':
      return { code: 'view-change', stage: 'opening', who: late ? who : [], since, view: wait.view, ...count };
    case 'leader': {
      // If too few others miss the leader, blame this replica, once the others have had time to notice.
      const isAlone = have < need && who.length > 0 && at - since > 2 * baseTimeoutMs;
      const cause = { code: 'view-change', stage: what, since, view: wait.view, ...count } as const;
      return late ? { ...cause, who: isAlone ? [self] : [] } : null;
    }
    // A leader may move to another view by itself, which takes only a moment.
    case 'promise':
    case 'vote':
    case 'noted':
      return late ? { code: 'view-change', stage: what, who, since, view: wait.view, ...count } : null;
    case 'phase-1':
      return late && who.length > 0 ? { code: 'votes-missing', phase: 'promise', who, since, height, ...count } : null;
    case 'heartbeat':
      return { code: 'primary-silent', who: wait.missing, since, view };
    case 'lead':
      return null; // The cause `disk-slow` covers this wait.
    case 'working-set': {
      // A member that has returned is late only if it was asked long enough ago.
      const run = explanation.waits.find((each) => each.what === 'promise');
      const isLate = run !== undefined && at - run.since > normalWaitMsMax(explanation);
      return isLate || who.length === 0 ? { code: what, who: wait.missing, since, from: who } : null;
    }
    case 'standing':
    case 'readmission':
      return null; // The cause `quarantine` covers these waits.
    case 'prepare':
    case 'commit':
      return late && who.length > 0 ? { code: 'votes-missing', phase: what, who, since, height, ...count } : null;
    case 'checkpoint':
      return late && who.length > 0 ? { code: 'checkpoint-missing', who, since, height, ...count } : null;
    case 'block':
      return late ? { code: 'block-missing', who: [self], from: who, since, height } : null;
    case 'pre-prepare':
      return late && !wait.missing.includes(self) && who.length > 0
        ? { code: 'proposal-missing', who, since, height, bundles: mempool.bundles }
        : null;
  }
}

/**
 * Returns the fix for the first cause, which often removes the others.
 * A quarantine needs answers, which absent members cannot give.
 */
export function recommendAction(causes: readonly Cause[]): Action | null {
  const [first, ...others] = causes;
  if (first === undefined) return null;

  // If the application pins the log, a lower retention limit would free no disk space. So remove the pin first.
  const pinned = others.find(({ code, who }) => code === 'log-pinned' && who.some((id) => first.who.includes(id)));
  if (first.code === 'disk-low' && pinned !== undefined) return actionForCause(pinned);

  // An application fails for as long as its state is damaged.
  const isDamagedState = (cause: Cause) => cause.code === 'damaged' && cause.part === 'state';
  const damaged = others.find((cause) => isDamagedState(cause) && first.who.every((id) => cause.who.includes(id)));
  if (first.code === 'application' && first.stage === 'failed' && damaged !== undefined) return actionForCause(damaged);

  const isWaiting = first.code === 'quarantine' && first.stage === 'standing';
  const away = others.find(({ code }) => code === 'no-quorum' || code === 'member-away');
  return actionForCause(isWaiting && away !== undefined ? away : first);
}

/**
 * If a connection fails for a known reason, the action removes that reason.
 * It never concerns a membership or a key.
 */
export function actionForCause(cause: Cause): Action | null {
  const plain = defaultActionFor(cause);
  const [first] = cause.reasons ?? [];
  if (plain === null || first === undefined || first.code === 'no-answer') return plain;

  // A member that refuses, or does not dial, is most likely not running.
  if (plain.code !== 'connect' && ['refused', 'no-address'].includes(first.code))
    return { ...plain, reason: first.code };
  const who = first.code === 'unknown-recovery' || first.code === 'key-refused' ? first.by : first.who;
  return { code: 'connect', who, count: who.length, reason: first.code };
}

/** Each row has an action, and the causes that always need it. The default is `look`. */
const plainActions: readonly (readonly [ActionCode, ...CauseCode[]])[] = [
  ['start', 'unreachable', 'member-away'],
  ['connect', 'split', 'cut-off', 'observer-cut-off', 'link-down'],
  ['widen', 'uplink-full'],
  ['uplink', 'uplink-slow'],
  ['disk', 'disk-slow'],
  ['clock', 'clock-off'],
  ['stop', 'duplicate-process'],
  ['replace', 'proven-faulty'],
  ['wait', 'catching-up', 'two-proposals', 'proposal-missing', 'proposal-misdated', 'primary-silent', 'primary-slow'],
];

function defaultActionFor(cause: Cause): Action | null {
  const { code, who } = cause;
  const actionOnAllMembers = (code: ActionCode): Action => ({ code, who, count: code === 'wait' ? 0 : who.length });
  switch (code) {
    case 'draining':
      return null;
    case 'no-quorum':
      return { code: 'start', who, count: cause.need - cause.have };
    case 'working-set':
      return cause.from.length === 0 ? { code: 'start', who, count: 1 } : { code: 'look', who: cause.from, count: 1 };
    case 'quarantine':
      if (cause.stage === 'view') return actionOnAllMembers('wait');
      return cause.stage === 'readmission'
        ? { code: 'submit', who, count: 0 }
        : { code: 'look', who: cause.from, count: Math.min(cause.from.length, cause.need - cause.have) };
    case 'view-change':
      if (cause.stage === 'leader' && who.length > 0) return actionOnAllMembers('connect');
      return cause.stage !== 'opening' && who.length > 0
        ? { code: 'look', who, count: Math.min(who.length, cause.need - cause.have) }
        : actionOnAllMembers('wait');
    case 'leader-suspected':
      return { ...actionOnAllMembers('look'), leaderIs: cause.stage };
    case 'votes-missing':
    case 'checkpoint-missing':
      return { code: 'look', who, count: Math.min(who.length, cause.need - cause.have) };
    case 'behind':
    case 'block-missing':
      return { code: 'look', who, count: Math.min(who.length, 1) };
    case 'app-split':
      return actionOnAllMembers(cause.groups.some(({ length }) => length >= cause.need) ? 'rebuild' : 'compare');
    case 'app-code':
      return { ...actionOnAllMembers('code'), about: 'unnamed' };
    case 'app-missing':
      return { code: 'run', who, count: cause.need - cause.have };
    case 'damaged':
      return { ...actionOnAllMembers('repair'), part: cause.part };
    case 'log-pinned':
      return actionOnAllMembers(cause.stage === 'whole' ? 'export' : 'store');
    case 'application':
      if (cause.stage === 'stopped') return actionOnAllMembers('start-app');
      if (cause.pauseReason !== undefined) return { ...actionOnAllMembers('code'), about: cause.pauseReason };
      if (cause.mismatch !== undefined) return actionOnAllMembers('set-aside');
      // If only one member fails at a transaction, its host is at fault.
      if (who.length > 1 && cause.failing?.transaction !== undefined)
        return { ...actionOnAllMembers('code'), about: 'skip', transaction: cause.failing.transaction };
      if (who.length > 1 && (cause.stage === 'failed' || cause.stage === 'hung'))
        return { ...actionOnAllMembers('code'), about: 'stopped' };
      return actionOnAllMembers(cause.stage === 'diverged' ? 'rebuild' : 'look');
    case 'disk-low':
      return { code: 'free', who, count: who.length - (isStoppedByLowDisks(cause) ? cause.lowMax : 0) };
    case 'stalled':
      return actionOnAllMembers(cause.what === 'disk' ? 'disk' : 'look');
  }
  return actionOnAllMembers(plainActions.find((row) => row.includes(code))?.[0] ?? 'look');
}
