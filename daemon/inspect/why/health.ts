// Computes the health status of a network from its members' reports: first whether users are served, then why not. This
// is the main file of why/. `synod why`, the console and the incident viewer all show its result. No I/O.
//
// `judge` takes three steps: facts.ts weighs the reports, status.ts says what users get, and ranking.ts orders the
// causes.
//
// One member's report is enough for `partial` and `slow`, and the headline then says whose report it is. So a liar can
// cause a warning.
//
// Example: of four members, node-3 says that the users a, b and c have waited for 20 s. The other three decided a block
// a moment ago. The status is `partial`: "3 of 3 users (a, b and c) get no receipt at node-3 (by its own report)".
//
// The other main files of this folder:
//   activity.ts   decides between "healthy" and "idle"
//   causes.ts     the types of all causes and actions
//   diagnosis.ts  the causes that one replica's report shows
//   network.ts    combines those causes, and finds the ones that only several reports show
//   service.ts    the figures about users
//   words.ts      the sentences

import { quorumsAmong } from '../../../protocol/base/modes.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { isFault } from './diagnosis.ts';
import { Reports, type Witness } from './facts.ts';
import type { HealthInput, Judgement } from './health-types.ts';
import { marginFor } from './margin.ts';
import { diagnoseNetwork, networkFormatter } from './network.ts';
import { asideCodes, isOfDisk, ranked, slowDisksOf, toldOf } from './ranking.ts';
import type { ServiceFigures } from './service.ts';
import { statusOf } from './status.ts';
import { describeFaultless, describeMayFail, listed } from './words.ts';

/**
 * Returns what users get, and the causes in order of importance.
 */
export function judge(input: HealthInput): Judgement {
  const { protocol, names, asked, doubt } = input;
  const { quorum, oneHonest } = quorumsAmong(protocol, names.length);
  const network = diagnoseNetwork({ members: names.length, quorum, asked, witnesses: doubt ? oneHonest : 1 });
  const formatter = networkFormatter(asked, names);

  const witnesses = asked.flatMap(({ replica: id, report }, index): Witness[] => {
    const diagnosis = network.replicas[index]?.diagnosis;
    if (!report || !diagnosis) return [];
    return [{ id, report, diagnosis, service: report.service ?? estimatedService(report.explanation) }];
  });
  const reports = new Reports(input, witnesses, network, formatter);

  const slowDisks = slowDisksOf(reports);
  const useless = slowDisks.flatMap(({ cause }) => cause.who);
  const voting = network.margin.voting.filter((id) => !useless.includes(id));
  const margin = marginFor(voting, { ...network.margin, quorum });

  const { answers = [], ...service } = statusOf(reports, margin);
  const causes = ranked(
    reports,
    [...network.causes.filter(({ cause }) => !isOfDisk(cause)), ...slowDisks, ...answers],
    service.code,
  );

  return {
    isOutage: false,
    ...service,
    figures: reports.figures(),
    causes: causes.map((said) => toldOf(said, causes, formatter)),
    margin,
    network,
  };
}

/** Estimates the service of a core without a meter: one that is simulated or recorded. */
function estimatedService({ at, mempool, waits }: Explanation): ServiceFigures {
  const waitingMs = mempool.bundles === 0 ? 0 : Math.max(0, ...waits.map(({ since }) => at - since));
  return { waitingMs, quietMs: null, writeMs: 0, requests: [] };
}

/** Returns the sentence, and its colour. With a warning there is a cause, but no outage. */
export function healthStatusOf({ code, words, isOutage, causes, margin, activity }: Judgement) {
  const [first] = causes;
  const action = first?.action?.words ?? null;
  const told = (level: 'well' | 'warning' | 'stopped', headline: string) => ({ level, headline, action });
  const isServed = code === 'idle' || code === 'served';
  const good = code === 'served' ? 'users are served' : 'a quorum works, and no known user sends requests';
  if (isServed) {
    if (first === undefined) return told('well', describeFaultless(activity, words));

    const limit = code === 'served' ? `${good}, and ${first.words}` : first.words;
    if (!isFault(first)) return told('well', describeFaultless(activity, words, limit));

    // Nobody counts the users that know only an absent member.
    const isMemberAway = code === 'served' && first.code === 'member-away' && !first.isClaim;
    const except = isMemberAway ? `not at ${listed(first.who)}: ` : '';
    return told('warning', `degraded: ${good}, but ${except}${first.words}; ${describeMayFail(margin)}`);
  }

  const level = isOutage ? 'stopped' : 'warning';
  if (first !== undefined && !asideCodes.includes(first.code)) return told(level, `${words}: ${first.words}`);
  if (code === 'unknown') return told(level, first === undefined ? words : `${words}: ${first.words}`);
  return {
    ...told(level, `${words}; the cause is unknown`),
    action: 'read the logs, and run `synod doctor` on each host',
  };
}
