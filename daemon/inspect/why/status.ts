// Says what users get. The rules are tried from the worst status to the best, and the first that applies counts.
//
// The status follows from two kinds of figures: how long requests wait (service.ts), and each node's trial of itself,
// which needs no users. The trial asks: is the node in a quorum that can order, does its application answer, and can it
// prove a state? docs/reference/health.md has the table that gives the status. Failed requests do not count here,
// because each node judges its users (daemon/telemetry/own-users.ts).
//
// Only a user's recent success makes the status `served` (activity.ts).
// This folder gets no more cases: a new outage must show in those two kinds of figures.
//
// The trial also runs while there are users. Otherwise a node whose users ask only for receipts would not learn that it
// can prove nothing.
//
// ALTERNATIVES
//   - Probe transactions would measure an idle chain too, and would expose a liar's false outage. They would also fill
//     the log, need a grant, and succeed at an application that refuses all real users.
//   - A vote on all members' lists of users would show an outage that each node sees too rarely. But it needs a second
//     judge, and lets one party's users turn every party's status red.
//   - Reports over the replicas' own connections would need no client key. But the connections that fail are the ones
//     that the health checker must describe.
//   - Relaying the signed reports would let a user with only a token verify them. That user already trusts the node
//     that issued the token.

import { hasLeader, isAuxiliary } from '../../../protocol/base/modes.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { combineActivity, hasRecentSuccess } from './activity.ts';
import type { CauseCode } from './causes.ts';
import { isBetweenViews, isStoppedByLowDisks } from './diagnosis.ts';
import { distinctIds, type MemberReports, type Members, type Witness } from './facts.ts';
import type { HealthAssessment, ServiceCode } from './health-types.ts';
import type { FailureMargin } from './margin.ts';
import { isSlow, median, proofOverdueMs } from './service.ts';
import { describeHealthy, formatDuration, joinMemberNames } from './words.ts';

/** A block this recent shows that the network orders now. */
const ORDERING_MS = 1_500;
const stopCodes: readonly CauseCode[] = ['no-quorum', 'working-set', 'view-change'];
const awayCodes: readonly CauseCode[] = ['member-away', 'cut-off', 'primary-silent'];

type ServiceStatus = Pick<HealthAssessment, 'code' | 'words' | 'activity'> & { readonly isOutage?: boolean };

const outageStatus = (code: ServiceCode, words: string): ServiceStatus => ({ code, words, isOutage: true });

export const serviceStatusOf = (reports: MemberReports, margin: FailureMargin): ServiceStatus =>
  statusIfNotOrdering(reports) ??
  statusIfNotProving(reports) ??
  statusIfDelayed(reports) ??
  healthyStatus(reports, margin);

/** Returns the status if nothing can be ordered, or nothing is known. Otherwise null. */
function statusIfNotOrdering(reports: MemberReports): ServiceStatus | null {
  const { doubt } = reports.input;
  if (reports.all.length === 0) return outageStatus('unknown', 'the health of the network is unknown');

  const able = reports.all.filter((each) => isInWorkingQuorum(reports, each));
  const unable = reports.all.filter((each) => !able.includes(each));
  const { state, causes } = reports.network;
  const isLeaderless = state === 'view-change' && reports.highestConfirmed(leaderlessMs) > reports.overdueMs;
  const isStranded = state === 'stopped' || causes.some((reported) => reports.markIfUnconfirmed(reported) !== reported);
  if (isLeaderless || (isStranded && !(doubt && reports.areEnoughWitnesses(able)))) {
    const isFull = causes.some(({ cause }) => isStoppedByLowDisks(cause));
    if (!doubt || isFull || reports.isQuorumLostWithout(unable)) return outageStatus('stopped', 'nothing is ordered');
    if (!reports.areEnoughWitnesses(able))
      return outageStatus('unknown', `${describeUsersOf(reports, unable)} are not served, and the rest is unknown`);
  }

  const waitedMs = Math.min(
    reports.quietMs,
    reports.highestConfirmed(({ service }) => service.waitingMs),
  );
  return waitedMs > reports.overdueMs
    ? outageStatus('stopped', `nothing has been ordered for ${formatDuration(waitedMs)}`)
    : null;
}

/** Returns the status if no new result of the application can be proved. Otherwise null. */
function statusIfNotProving(reports: MemberReports): ServiceStatus | null {
  const running = reports.all.flatMap(({ id, report: { state } }) => (state ? { id, ...state } : []));
  if (!reports.areEnoughWitnesses(running) || !reports.hasAskedQuorum) return null;

  const limitMs = proofOverdueMs(reports.input.timeoutMs);
  const waitedMs = reports.highestConfirmed(({ report }) => report.state?.waitingMs ?? 0);
  // One honest member whose results are certified shows that a quorum agrees.
  const proving = running.filter(({ failingMs, waitingMs }) => !failingMs && waitingMs < limitMs / 2);
  if (waitedMs > limitMs && proving.length < reports.oneHonest)
    return outageStatus('uncertified', `no result could be proved for ${formatDuration(waitedMs)}`);

  const failing = running.filter(({ failingMs = 0 }) => failingMs > reports.overdueMs);
  return reports.isQuorumLostWithout(failing) ? outageStatus('uncertified', 'no result can be proved') : null;
}

/** Returns the status if users wait, or too little is known. Otherwise null. */
function statusIfDelayed(reports: MemberReports): ServiceStatus | null {
  const { protocol, timeoutMs } = reports.input;
  const { state, causes } = reports.network;
  const isOrdering = reports.input.doubt !== undefined && reports.quietMs < ORDERING_MS;
  if (!reports.areEnoughWitnesses(reports.all))
    return { code: 'unknown', words: `too few members answer to know whether users are served` };
  if (state === 'stopped' && !isOrdering) return { code: 'unknown', words: 'users may not be served' };

  const delays = reports.all.flatMap(({ id, service: { requests, waitingMs } }) => {
    const times = requests.filter((each) => isSlow(each) || (each.ms ?? 0) > reports.overdueMs);
    const isWaiting = waitingMs > Math.max(timeoutMs, ORDERING_MS, ...requests.map((each) => 5 * (each.usualMs ?? 0)));
    return [...times, ...(isWaiting ? [{ ms: waitingMs, usualMs: null }] : [])].map((each) => ({ ...each, id }));
  });
  const { ms, usualMs } = median(delays, (each) => each.ms ?? 0) ?? {};
  const usual = usualMs ? ` instead of ${formatDuration(usualMs)}` : '';
  const wait = `${describeUsersOf(reports, delays)} wait ${formatDuration(ms ?? 0)}${usual}`;
  if (ms) return { code: 'slow', words: `slow, ${wait}${unconfirmedSuffix(reports, delays)}` };

  if (reports.isQuorumLostWithout(reports.all.filter(({ report }) => report.app?.stage === 'starting')))
    return { code: 'slow', words: 'users must wait for the applications' };

  const primary = medianExplanation(reports)?.primary;
  const isAway = causes.some(({ cause }) => awayCodes.includes(cause.code) && cause.who.some((id) => id === primary));
  return !isOrdering && (state === 'view-change' || (isAway && hasLeader({ protocol })))
    ? { code: 'slow', words: `users must wait for a new ${reports.formatter.vocabulary.leader}` }
    : null;
}

function healthyStatus(reports: MemberReports, margin: FailureMargin): ServiceStatus {
  const isOrdering = reports.network.state !== 'idle' || (reports.input.doubt && reports.quietMs < ORDERING_MS);
  const clocks = reports.all.map(({ report }) => report.explanation.clock);
  // There is at least one report, or the status would already be `unknown`.
  const lead = { ...medianExplanation(reports)!, clock: median(clocks, (clock) => clock?.chainAheadMs ?? 0) ?? null };
  const words = describeHealthy(isOrdering ? 'ordering' : 'idle', lead, reports.formatter, margin);
  // A core without a meter shows its service only by ordering.
  if (reports.all.every(({ report }) => !report.service)) return { code: isOrdering ? 'served' : 'idle', words };

  const activity = combineActivity(reports.all.map(({ service }) => service));
  return { code: hasRecentSuccess(activity) ? 'served' : 'idle', words, activity };
}

/** True if the member says that it is part of a quorum that can order. */
function isInWorkingQuorum(reports: MemberReports, { diagnosis: { causes, margin } }: Witness): boolean {
  return (
    margin.voting.length >= reports.quorum &&
    !causes.some((each) => isStoppedByLowDisks(each) || stopCodes.includes(each.code))
  );
}

function unconfirmedSuffix(reports: MemberReports, some: Members): string {
  return reports.areEnoughWitnesses(some)
    ? ''
    : ` (by ${distinctIds(some).length === 1 ? 'its own report' : 'their own reports'})`;
}

function describeUsersOf(reports: MemberReports, some: Members): string {
  const ids = distinctIds(some);
  return ids.length === reports.input.names.length ? 'users' : `users of ${joinMemberNames(ids, reports.formatter)}`;
}

function medianExplanation(reports: MemberReports): Explanation | undefined {
  // An auxiliary's height stands still.
  const { protocol, names } = reports.input;
  const mains = reports.all.filter(({ id }) => !isAuxiliary(protocol, names.length, id));
  const all = (mains.length > 0 ? mains : reports.all).map(({ report }) => report.explanation);
  const led = all.filter((each) => !isBetweenViews(each));
  return median(led.length >= reports.oneHonest ? led : all, ({ view, height }) => view + 1 - 1 / (height + 1));
}

function leaderlessMs({ report: { explanation }, diagnosis }: Witness): number {
  return explanation.at - (diagnosis.causes.find(({ code }) => code === 'view-change')?.since ?? explanation.at);
}
