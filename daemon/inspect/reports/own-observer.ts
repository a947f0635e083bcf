// Adds the health checker's own observer to the health status of the network. overview.ts calls this file. No I/O.
//
// The members' reports say nothing about an observer, but a ledger behind that observer depends on it alone. So the
// status first says whether the observer can submit and deliver. The first case that applies counts:
//   1. The observer gives no report, or the members refuse its key. That fault leads the headline.
//   2. The network has an outage, which explains the observer's trouble. The headline stays that of the network.
//   3. The observer is not ready, or its users fail. That fault leads the headline.
//   4. The observer's other causes join those of the network. Only its own successes make the status "healthy".
//
// If the members are hidden, their silence is not an outage while the observer works through a source.
//
// Example: the members serve other users, and the observer has lost its token files. The status is "idle", with the
// refusals `token-unknown`.

import { printable } from '../../../protocol/base/printable.ts';
import { combineActivity, hasRecentSuccess } from '../why/activity.ts';
import type { Cause } from '../why/causes.ts';
import { classifyConnectionError } from '../why/connection-failures.ts';
import { diagnose, findNotReadyCause, isFault } from '../why/diagnosis.ts';
import { type DescribedCause, type HealthAssessment, serviceCodes } from '../why/health-types.ts';
import { toDescribedCause } from '../why/ranking.ts';
import type { Report } from '../why/schema.ts';
import { classifyUsers, distinctValues } from '../why/service.ts';
import { createFormatter, joinNames } from '../why/words.ts';

export const OBSERVER_DOWN = 'observer-down';

export interface OwnObserver {
  readonly name: string;
  readonly report: Report | null;
  /** The reason why there is no report. */
  readonly problem: string;
}

/** [WHY-27] Returns the health status for the users of this observer. `names` are those of the members. */
export function assessHealthAtObserver(
  network: HealthAssessment,
  observer: OwnObserver,
  names: readonly string[],
): HealthAssessment {
  const { name, report } = observer;
  const unable = `${name} cannot submit and deliver`;
  if (report === null) return withHeadlineFault(network, unable, observerDownCause(observer));

  const [first, ...others] = network.causes;
  if (first?.code === 'read-refused') {
    const words = `ask an issuer to grant the key of ${name}; the log of ${name} has the command`;
    const action = { code: 'look', who: [name], count: 1, words } as const;
    return { ...network, words: unable, causes: [{ ...first, action }, ...others] };
  }

  const formatter = { ...createFormatter(report.explanation, names), nameOf: (id: number) => names[id] ?? name };
  const describe = (cause: Cause) => toDescribedCause({ cause, by: [] }, [{ cause, by: [] }], formatter);
  const { causes } = diagnose(report);
  const notReady = findNotReadyCause(causes, report);
  const base = usesOnlySources(network, report) ? withoutMembers(network) : network;
  if (base.isOutage) return { ...base, causes: [...base.causes, ...causes.map(describe)] };

  const all = [...base.causes, ...causes.filter((cause) => cause !== notReady).map(describe)];
  const combined = { ...base, causes: [...all.filter(isFault), ...all.filter((cause) => !isFault(cause))] };
  if (notReady !== undefined) return withHeadlineFault(combined, unable, describe(notReady));

  const failing = findFailingUsers(report);
  if (failing !== null) return withHeadlineFault(combined, `${failing.words} at ${name}`, describe(failing.cause));
  if (base.code !== 'idle' && base.code !== 'served') return combined;

  const activity = combineActivity(report.service ? [report.service] : []);
  const code = hasRecentSuccess(activity) ? 'served' : base.code;
  return { ...combined, code, activity, words: `${name} is ready to submit and deliver; ${base.words}` };
}

/** Returns the status with this fault as its headline. Only a proven fork is more important. */
function withHeadlineFault(status: HealthAssessment, words: string, fault: DescribedCause): HealthAssessment {
  if (status.causes[0]?.code === 'fork') return { ...status, causes: [...status.causes, fault] };

  const isWorse = serviceCodes.indexOf(status.code) > serviceCodes.indexOf('partial');
  return { ...status, code: isWorse ? status.code : 'partial', words, causes: [fault, ...status.causes] };
}

function observerDownCause({ name, problem }: OwnObserver): DescribedCause {
  const common = { code: OBSERVER_DOWN, who: [name], since: null, by: [], isClaim: false };
  const target = { who: [name], count: 1 };
  if (classifyConnectionError(problem) === 'refused')
    return { ...common, words: 'it does not run', action: { ...target, code: 'start', words: `start ${name}` } };

  const action = { ...target, code: 'look', words: `check the process, the port and the log of ${name}` } as const;
  return { ...common, words: `it gives no report (${printable(problem)})`, action };
}

/** True if no member answers here, but the observer has a source that reaches a quorum (RLY-2). */
const usesOnlySources = ({ network }: HealthAssessment, { reach }: Report): boolean =>
  network.state === 'unreachable' && reach?.have === 0 && !reach.isCutOff;

const withoutMembers = (status: HealthAssessment): HealthAssessment => ({
  ...status,
  code: 'idle',
  words: 'it uses its sources, and no member answers here',
  isOutage: false,
  causes: status.causes.filter(({ code }) => code !== 'unreachable'),
});

/** Returns the users that fail at the observer, for the first kind of request that has any. Null if none fails. */
function findFailingUsers({ service, explanation: { self } }: Report): { words: string; cause: Cause } | null {
  for (const { kind, users } of service?.requests ?? []) {
    const seen = users.map((user) => ({ ...user, id: self }));
    const { failing, answer } = classifyUsers(seen, (some) => some.length > 0);
    if (failing.length === 0) continue;

    const cause = { code: 'requests-fail', who: [self], since: null, answer } as const;
    return { words: `${joinNames(distinctValues(failing, 'name'))} got no ${kind}`, cause };
  }
  return null;
}
