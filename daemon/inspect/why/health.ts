// Computes the health status of a network from its members' reports: first whether users are served, then why not. This
// is the main file of why/. `synod why`, the console and the incident viewer all show its result. No I/O.
//
// `assessHealth` takes three steps: facts.ts weighs the reports, status.ts says what users get, and ranking.ts orders
// the causes.
//
// One member's report is enough for `slow`, and the headline then says whose report it is. So a liar can cause a
// warning.
//
// Example: of four members, node-3 says that a submission has waited for 20 s. The other three decided a block a moment
// ago. The status is `slow`: "users of node-3 wait 20.0 s (by its own report)".
//
// The other main files of this folder:
//   activity.ts   decides between "healthy" and "idle"
//   batches.ts    the batch that holds up a block
//   causes.ts     the types of all causes and actions
//   checks.ts     whether one node serves its users, and its list of checks
//   diagnosis.ts  the causes that one replica's report shows
//   network.ts    combines those causes, and finds the ones that only several reports show
//   service.ts    the figures about requests
//   words.ts      the sentences, with each protocol's terms from vocabulary.ts

import { quorumsAmong } from '../../../protocol/base/modes.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { isFault } from './diagnosis.ts';
import { MemberReports, type Witness } from './facts.ts';
import type { HealthAssessment, HealthInput } from './health-types.ts';
import { computeFailureMargin } from './margin.ts';
import { diagnoseNetwork, networkFormatter } from './network.ts';
import { isSlowDiskCause, nonBlockingCodes, rankCauses, slowDiskCauses, toDescribedCause } from './ranking.ts';
import type { ServiceFigures } from './service.ts';
import { serviceStatusOf } from './status.ts';
import { describeFaultless, describeMayFail, joinNames } from './words.ts';

/**
 * Returns what users get, and the causes in order of importance.
 */
export function assessHealth(input: HealthInput): HealthAssessment {
  const { protocol, names, asked, doubt } = input;
  const { quorum, oneHonest } = quorumsAmong(protocol, names.length);
  const network = diagnoseNetwork({ members: names.length, quorum, asked, witnesses: doubt ? oneHonest : 1 });
  const formatter = networkFormatter(asked, names, protocol);

  const witnesses = asked.flatMap(({ replica: id, report }, index): Witness[] => {
    const diagnosis = network.replicas[index]?.diagnosis;
    if (!report || !diagnosis) return [];
    return [{ id, report, diagnosis, service: report.service ?? estimateServiceFigures(report.explanation) }];
  });
  const reports = new MemberReports(input, witnesses, network, formatter);

  const slowDisks = slowDiskCauses(reports);
  const useless = slowDisks.flatMap(({ cause }) => cause.who);
  const voting = network.margin.voting.filter((id) => !useless.includes(id));
  const margin = computeFailureMargin(voting, { ...network.margin, quorum });

  const service = serviceStatusOf(reports, margin);
  const causes = rankCauses(
    reports,
    [...network.causes.filter(({ cause }) => !isSlowDiskCause(cause)), ...slowDisks],
    service.code,
  );

  return {
    isOutage: false,
    ...service,
    figures: reports.networkFigures(),
    causes: causes.map((reported) => toDescribedCause(reported, causes, formatter)),
    margin,
    network,
  };
}

/** Estimates the service of a core without a meter: one that is simulated or recorded. */
function estimateServiceFigures({ at, mempool, waits }: Explanation): ServiceFigures {
  const waitingMs = mempool.bundles === 0 ? 0 : Math.max(0, ...waits.map(({ since }) => at - since));
  return { waitingMs, quietMs: null, writeMs: 0, activity: { lastSuccessMsAgo: null, refusals: [] }, requests: [] };
}

/** Returns the sentence, and its colour. With a warning there is a cause, but no outage. */
export function healthStatusOf(assessment: HealthAssessment) {
  const { code, words, isOutage, causes, node } = assessment;
  const [first] = causes;
  const action = first?.action?.words ?? null;

  if (node?.isAtFault && first !== undefined) {
    const status = isOutage
      ? `${node.name} does not serve its users`
      : `degraded: ${node.name} may not serve its users`;
    return makeStatus(isOutage ? 'stopped' : 'warning', `${status}: ${first.words}`, action);
  }
  if (code === 'idle' || code === 'served') return statusWhileNetworkServes(assessment, action);

  const level = isOutage ? 'stopped' : 'warning';
  const status = node && !isOutage ? `degraded: ${words}` : words;
  if (first !== undefined && !nonBlockingCodes.includes(first.code))
    return makeStatus(level, `${status}: ${first.words}`, action);
  if (code === 'unknown') return makeStatus(level, first === undefined ? status : `${status}: ${first.words}`, action);
  return makeStatus(level, `${status}; the cause is unknown`, 'read the logs, and run `synod doctor` on each host');
}

function makeStatus(level: 'well' | 'warning' | 'stopped', headline: string, action: string | null) {
  return { level, headline, action };
}

/** Returns the status of a network that is `idle` or `served`, at a node that nothing blocks. */
function statusWhileNetworkServes(assessment: HealthAssessment, action: string | null) {
  const { code, words, causes, margin, node } = assessment;
  const [first] = causes;
  const { activity } = node ?? assessment;
  const position = node ? `${node.name} is ready to submit and deliver; ${words}` : words;
  if (first === undefined) return makeStatus('well', describeFaultless(activity, position), action);

  const isServed = (node?.code ?? code) === 'served';
  const withoutOwnUsers =
    code === 'served' ? 'other users are served' : 'a quorum works, and no known user sends requests';
  const good = isServed ? 'users are served' : withoutOwnUsers;
  const limit = isServed ? `${good}, and ${first.words}` : first.words;
  if (!isFault(first)) return makeStatus('well', describeFaultless(activity, position, limit), action);

  // Nobody counts the users that know only an absent member.
  const isMemberAway = code === 'served' && first.code === 'member-away' && !first.isClaim;
  const except = isMemberAway ? `not at ${joinNames(first.who)}: ` : '';
  return makeStatus('warning', `degraded: ${good}, but ${except}${first.words}; ${describeMayFail(margin)}`, action);
}
