// Orders the causes of a health status, and gives each its sentence and action.
// Root causes come before symptoms, and claims come after both. The action for a claim is to look at its source.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Action, Cause, CauseCode, ReportedCause } from './causes.ts';
import { isFault, isStoppedByLowDisks, recommendAction } from './diagnosis.ts';
import type { MemberReports, Witness } from './facts.ts';
import type { DescribedCause, ServiceCode } from './health-types.ts';
import type { Report } from './schema.ts';
import { isSlow } from './service.ts';
import { describeAction, describeCause, type Formatter, joinMemberNames } from './words.ts';

const SLOW_WRITE_MS = 100;

/** Causes that often follow from another one. */
export const symptomCodes: readonly string[] = [
  'view-change',
  'asks-alone',
  'primary-silent',
  'primary-slow',
  'leader-suspected',
  'proposal-missing',
  'votes-missing',
  'checkpoint-missing',
  'block-missing',
  'catching-up',
  'not-voting',
  'throttled',
  'unproved',
] satisfies CauseCode[];

/** Nothing waits for these, so they explain no outage. */
export const nonBlockingCodes: readonly string[] = ['clock-off', 'accused', 'log-pinned'];

/** The order of the causes: a lower rank comes first. Only the order of the numbers matters. */
const RANK = {
  /** A trouble of the applications while no state is certified. */
  direct: 0,
  /** A cause that follows from no other. */
  root: 1,
  /** A root cause that too few members report for a fact, such as a member's own trouble. */
  loneRoot: 2,
  symptom: 3,
  /** A lone root cause during an outage, if all root causes together concern too few members to explain it. */
  loneRootBesideOutage: 4,
  /** Nothing waits for this cause. */
  aside: 5,
  /** An accusation that may be a lie. */
  claim: 6,
  /** A limit that is no fault: a full uplink. */
  noFault: 7,
} as const;

/** Returns a lower number for a more important cause. */
function rankOf({ cause, isClaim }: ReportedCause, service: ServiceCode): number {
  if (!isFault(cause)) return RANK.noFault;
  if (isClaim) return RANK.claim;
  if (nonBlockingCodes.includes(cause.code) || (cause.code === 'disk-low' && !isStoppedByLowDisks(cause)))
    return RANK.aside;
  if (service === 'uncertified' && cause.code.startsWith('app')) return RANK.direct;
  return symptomCodes.includes(cause.code) ? RANK.symptom : RANK.root;
}

/**
 * [WHY-15] Returns the cause with its sentence and action.
 * One member's claim never leads to an action against another member.
 */
export function toDescribedCause(
  reported: ReportedCause,
  all: readonly ReportedCause[],
  formatter: Formatter,
): DescribedCause {
  const { cause, by, isClaim = false } = reported;
  const facts = all.flatMap((each) => (each.isClaim ? [] : [each.cause]));
  const proposed = recommendAction([cause, ...facts]);
  // A remedy may also concern the member that gives the reason for it.
  const isNamed = (id: ReplicaId) => facts.some(({ who }) => who.includes(id)) || cause.reasons?.[0]?.by.includes(id);
  const isFounded = !isClaim && (proposed?.who.every(isNamed) ?? true);

  const who = by.length > 0 ? by : cause.who;
  // A path has two ends, so the source can check the MTU at its own.
  const remedy = proposed?.reason === 'small-frames' ? proposed : ({ code: 'look' } as const);
  const action: Action | null = isFounded ? proposed : { ...remedy, who, count: who.length };

  const claim = isClaim ? `${joinMemberNames(by, formatter)} ${by.length === 1 ? 'claims' : 'claim'} that ` : '';
  return {
    ...cause,
    who: cause.who.map(formatter.nameOf),
    words: claim + describeCause(cause, formatter),
    since: cause.since,
    by: by.map(formatter.nameOf),
    isClaim,
    action: action && { ...action, who: action.who.map(formatter.nameOf), words: describeAction(action, formatter) },
  };
}

/**
 * [WHY-15] Returns the causes, the most important first.
 * Liars can invent troubles of their own, so those follow the confirmed ones.
 */
export function rankCauses(
  reports: MemberReports,
  all: readonly ReportedCause[],
  service: ServiceCode,
): ReportedCause[] {
  // The members without an application admit that, so the only doubt is whether the chain has one.
  const isConfirmedMissingApp = ({ cause, by }: ReportedCause) =>
    cause.code === 'app-missing' && reports.areEnoughWitnesses(by.map((id) => ({ id })));
  const causes = all.map((reported) =>
    isConfirmedMissingApp(reported) ? { ...reported, isClaim: false } : reports.markIfUnconfirmed(reported),
  );

  const roots = causes.filter((reported) => rankOf(reported, service) === RANK.root);
  const troubled = new Set(roots.flatMap(({ cause }) => cause.who));
  // The network tolerates f members in trouble, so up to f of them do not explain an outage.
  const isAside = service === 'stopped' && troubled.size < reports.oneHonest;

  const rank = (reported: ReportedCause) => {
    const sources = reported.cause.code === 'cut-off' ? reported.cause.who : reported.by;
    const isLone = sources.length > 0 && !reports.areEnoughWitnesses(sources.map((id) => ({ id })));
    if (!roots.includes(reported) || !isLone) return rankOf(reported, service);
    return isAside ? RANK.loneRootBesideOutage : RANK.loneRoot;
  };
  return causes.sort((a, b) => rank(a) - rank(b));
}

/** Returns one cause for all slow disks. A write that ends in time is named only if it explains a delay. */
export function slowDiskCauses(reports: MemberReports): ReportedCause[] {
  const delays = reports.all.flatMap(({ service }) => service.requests.filter(isSlow)).map(({ ms }) => ms ?? 0);
  const limitMs = Math.min(reports.input.timeoutMs / 2, Math.max(SLOW_WRITE_MS, Math.min(...delays) / 8));
  const slow = reports.all.filter(
    (each) => each.service.writeMs > Math.max(SLOW_WRITE_MS, limitMs) || diagnosedWriteMs(each) > 0,
  );
  if (slow.length === 0) return [];

  const who = slow.map(({ id }) => id);
  const ms = Math.min(...slow.map((each) => Math.max(each.service.writeMs, diagnosedWriteMs(each))));
  return [{ cause: { code: 'disk-slow', who, since: null, ms }, by: who, isClaim: false }];
}

export const isSlowDiskCause = (cause: Cause): boolean =>
  cause.code === 'disk-slow' || (cause.code === 'stalled' && cause.what === 'disk');

/** Returns the time of a diagnosed slow write, or 0. */
function diagnosedWriteMs({ report, diagnosis }: Witness): number {
  const cause = diagnosis.causes.find(isSlowDiskCause);
  return cause && 'ms' in cause && !isUnmeasuredDiskCause(cause, report) ? cause.ms : 0;
}

/** [WHY-33] True if the cause blames the disk for a late vote, although the measured writes were fast. */
export const isUnmeasuredDiskCause = (cause: Cause, { service }: Report): boolean =>
  cause.code === 'disk-slow' && service !== undefined && service.writeMs < Math.min(cause.ms / 4, SLOW_WRITE_MS);
