// Builds a network overview from the signed reports of the members. This is the main file of reports/.
// daemon/telemetry/watch.ts calls it with the latest answers, for a node's own page, `synod console` and the commands
// that ask a network.
//
// An operator needs one answer to "is the network well?". But a faulty member signs its report too, and may lie in it,
// or blame an honest member. A signature shows only who said something. So an overview rests on proofs, or on enough
// members that one of them is honest.
//
// `update` takes these steps:
//   1. health-checker.ts verifies the certificates in the reports, and compares the reports with them and with each
//      other. It sets aside the reports that are proven false or contradicted. convictions.ts verifies the evidence.
//   2. ../why/health.ts computes the health status and its causes from the remaining reports. This file adds the
//      findings of step 1 to the causes. own-node.ts puts the health checker's own node first.
//   3. headline-debouncer.ts delays a change that has only just begun, so that the headline does not flicker.
//   4. network-overview.ts adds the plain facts: members, heights, warnings and waiting changes.
//
// Invariants: the head of an overview is a proven block, and never a member's claim. A member counts as faulty only by
// a proof, or if more than f members contradict it. The health checker's findings last for one epoch, but a convicted
// key stays on record. This class does no I/O.
//
// Example: of four members, node-3 reports height 900 without a certificate, and the other three are at height 12. The
// head stays at 12. If the claim lasts for 1.25 s, the report of node-3 is set aside, and the overview says that the
// others contradict it.
//
// The other files of this folder:
//   self-report.ts  the report of one member
//   feed.ts         the schemas of an overview and of the event feed
//   feed-ring.ts    the newest entries of that feed
//   consensus-table.ts  the members of a Paxos or Raft network, in the protocol's words
//   incidents.ts    the incidents of the last days

import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { printable } from '../../../protocol/base/printable.ts';
import type { Member, ReplicaId } from '../../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../../protocol/chain/block.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../../protocol/verify/verify.ts';
import { withOnlyFieldsOf } from '../answer-fields.ts';
import { classifyConnectionError } from '../why/connection-failures.ts';
import { type DamagePart, describeDamage, REPAIRING_LOG, remedyFor, WITHOUT_PROMISES } from '../why/damage.ts';
import { isFault } from '../why/diagnosis.ts';
import { assessHealth, healthStatusOf } from '../why/health.ts';
import type { DescribedCause, HealthAssessment } from '../why/health-types.ts';
import { computeFailureMargin } from '../why/margin.ts';
import { joinNames } from '../why/phrases.ts';
import { median } from '../why/service.ts';
import { Convictions } from './convictions.ts';
import type { Finding, NetworkOverview } from './feed.ts';
import { FeedRing } from './feed-ring.ts';
import { HeadlineDebouncer } from './headline-debouncer.ts';
import { type FindingCode, HealthChecker, type ReportFinding } from './health-checker.ts';
import { blockFeedEntry, buildOverviewFacts, viewFeedEntry } from './network-overview.ts';
import { assessHealthAtNode } from './own-node.ts';
import type { SelfReport } from './self-report.ts';

/** A member's fresh report and its age in ms, or the reason why there is none. */
export interface MemberAnswer {
  readonly report: SelfReport | null;
  readonly ageMs?: number;
  readonly problem: string;
  /** The report of a member that only observes. It counts for that node's own status, and not for the network. */
  readonly observerReport?: SelfReport | undefined;
  /** Counts only if the problem is REPAIRING_LOG. */
  readonly repairProgress?: { readonly height: number; readonly goal: number } | undefined;
}

/** By the name of a member. A member that has not been asked is absent. */
type Answers = ReadonlyMap<string, MemberAnswer>;

export interface OverviewParts {
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  /** The name of the health checker's own node, if it has one. */
  readonly localNode?: string | undefined;
  /** Set inside a node, which fills the ring itself. */
  readonly ring?: FeedRing;
  /** The simulator has its own signatures. */
  readonly crypto?: Crypto;
}

/** Returns the assessment with another status, which does not follow from the weighed reports. */
function overrule(assessment: HealthAssessment, code: HealthAssessment['code'], words: string): HealthAssessment {
  return { ...assessment, code, words, isOutage: code === 'stopped' };
}

const isServing = ({ code }: HealthAssessment): boolean => code === 'idle' || code === 'served';

/** [WHY-35] A health checker without an own node repeats which members say that their users fail, in its own words. */
function withFailingMembers(assessment: HealthAssessment, who: readonly string[]): HealthAssessment {
  if (who.length === 0 || !isServing(assessment)) return assessment;

  const words = `${joinNames(who)} ${who.length === 1 ? 'reports that its' : 'report that their'} users fail`;
  const cause = findingToCause(
    { code: 'users-fail', who: [...who], words },
    `run \`synod why\` in the folder of ${who[0]}`,
  );
  const causes = [...assessment.causes.filter(isFault), cause, ...assessment.causes.filter((each) => !isFault(each))];
  return { ...overrule(assessment, 'partial', 'some users are not served'), causes };
}

export class OverviewBuilder {
  readonly ring: FeedRing;
  readonly #parts: OverviewParts;
  /** For each member, the height of its last commit time in the ring. */
  readonly #lastCommitHeights = new Map<ReplicaId, number>();
  readonly #convictions: Convictions;
  #healthChecker: HealthChecker;
  readonly #debouncer = new HeadlineDebouncer();
  #last: NetworkOverview | null = null;

  constructor(parts: OverviewParts) {
    this.ring = parts.ring ?? new FeedRing();
    this.#parts = parts;
    this.#convictions = new Convictions({ crypto: native, ...parts });
    this.#healthChecker = new HealthChecker(parts.epochs.last, this.#convictions, parts.crypto ?? native);
  }

  /** True if the last overview held back a change that has only just begun. */
  get isSettling(): boolean {
    return this.#debouncer.isSettling;
  }

  /**
   * Returns the overview for the latest answers. Adds the changes to the ring. `now` is monotonic.
   * `own` is the answer of the health checker's own node.
   */
  update(answers: Answers, now: number, own?: MemberAnswer): NetworkOverview {
    const { genesis, epochs, localNode, ring, crypto = native } = this.#parts;
    const document = epochs.last;
    if (document.epoch !== this.#healthChecker.document.epoch) {
      this.#healthChecker = new HealthChecker(document, this.#convictions, crypto);
      this.#lastCommitHeights.clear();
      this.#debouncer.epochAt = now;
      if (!ring) this.ring.add({ type: 'epoch', at: Date.now(), epoch: document.epoch });
    }

    const all = new Map(
      document.members.flatMap(({ id, name }) => {
        const report = answers.get(name)?.report;
        return report ? [[id, report] as const] : [];
      }),
    );
    const ageMs = Math.max(0, ...[...answers.values()].map((answer) => (answer.report && answer.ageMs) || 0));
    const { reports: credible, findings } = this.#healthChecker.checkHealth(
      all,
      now,
      ageMs,
      memberIdsWhere(document.members, answers, isDown),
    );
    const reports = isByzantine(document.protocol) ? credible.map(withoutConsensusState) : credible;
    const liars = document.members.flatMap(({ id, name }) =>
      findings.some(({ code, who }) => code !== 'accused' && who.includes(name)) ? id : [],
    );

    const ofNetwork = this.#assessHealth(answers, reports, findings, liars, now);
    const judgement = this.#debouncer.debounce(this.#addUsers(ofNetwork, reports, own), now);
    const { code, figures, causes, margin, network, node } = judgement;

    const lead = median(reports, ({ explanation }) => explanation.view + explanation.primary / document.members.length);
    const proven = reports.flatMap(({ explanation }) => explanation.proven);
    const problemOf = (name: string) => (answers.has(name) ? describeAnswerProblem(answers.get(name)!) : null);
    const known = {
      problemOf,
      genesis,
      epochs,
      document,
      ring: this.ring,
      reports,
      head: this.#healthChecker.head,
      margin,
    };
    const overview = withOnlyFieldsOf<NetworkOverview>()({
      ...buildOverviewFacts({ ...known, lead: lead?.explanation ?? null, faulty: [...liars, ...proven] }),
      ...healthStatusOf(judgement),
      source: ring ? { kind: 'replica', name: localNode ?? '' } : { kind: 'console', name: 'synod console' },
      service: { code, ...figures },
      ...(node && { node: { name: node.name, code: node.code, failingMs: node.failingMs, checks: node.checks } }),
      phase: network.state,
      causes,
      accusations: [
        ...findings,
        ...causes.flatMap(({ code, who, words }) => (code === 'proven-faulty' ? { code, who, words } : [])),
      ],
    });

    if (!ring && reports.length > 0) this.#appendFeedEntries(overview, reports);
    return overview;
  }

  /** Adds how the health checker's own node judges its users. Without an own node, adds the members' judgements. */
  #addUsers(
    ofNetwork: HealthAssessment,
    reports: readonly SelfReport[],
    own: MemberAnswer | undefined,
  ): HealthAssessment {
    const { localNode: name } = this.#parts;
    const { members, protocol } = this.#healthChecker.document;
    if (own === undefined || name === undefined) {
      const failing = reports.filter(({ health }) => health?.checks.some(({ code }) => code === 'users-fail'));
      return withFailingMembers(
        ofNetwork,
        failing.map(({ explanation }) => members[explanation.self]!.name),
      );
    }

    const report = own.report ?? own.observerReport ?? null;
    const node = { name, members: members.map((member) => member.name), protocol, report, problem: own.problem };
    return assessHealthAtNode(ofNetwork, node);
  }

  #assessHealth(
    answers: Answers,
    reports: readonly SelfReport[],
    findings: readonly ReportFinding[],
    liars: readonly ReplicaId[],
    now: number,
  ): HealthAssessment {
    const { document, provenAt } = this.#healthChecker;
    const { members, protocol, parameters } = document;
    const asked = memberIdsWhere(members, answers, () => true)
      .filter((id) => !liars.includes(id))
      .map((id) => ({ replica: id, report: reports.find(({ explanation }) => explanation.self === id) ?? null }));
    const assessment = assessHealth({
      protocol,
      names: members.map(({ name }) => name),
      timeoutMs: parameters.viewTimeoutMs,
      asked,
      doubt: {
        localNode: members.find(({ name }) => name === this.#parts.localNode)?.id ?? null,
        down: memberIdsWhere(members, answers, isDown),
        provenMsAgo: provenAt === null ? null : now - provenAt,
      },
    });

    const voting = assessment.margin.voting.filter((id) => !liars.includes(id));
    const margin = computeFailureMargin(voting, { ...assessment.margin, quorum: quorumsOf(document).quorum });

    const refusing = memberIdsWhere(members, answers, ({ problem }) => problem === 'read-refused').map(
      (id) => members[id]!.name,
    );
    // If the members refuse this reader's key, say so, or a healthy network would look like an outage.
    // More than f must refuse, so that faulty members cannot hide the health status.
    if (refusing.length > quorumsOf(document).f) {
      const words = `this key has no read permission at ${refusing.join(', ')}`;
      const causes = [findingToCause({ code: 'read-refused', who: refusing, words })];
      return { ...overrule(assessment, 'unknown', 'the health of the network is unknown'), causes };
    }

    // A member that only this health checker cannot use comes last, because the network is not affected.
    const unheard = assessment.causes.filter(({ code }) => code === 'recording-missing');
    const reported = assessment.causes.filter((each) => !unheard.includes(each));
    const ranksFirst = ({ code }: Finding) => code === 'fork' || (code !== 'accused' && !assessment.isOutage);
    const causes = [
      ...findings.filter(ranksFirst).map((each) => findingToCause(each)),
      ...[...answers].flatMap(([name, answer]) => observingMemberCause(name, answer) ?? []),
      ...reported.filter(isFault),
      ...findings.filter((each) => !ranksFirst(each)).map((each) => findingToCause(each)),
      ...unheard.flatMap(({ who }) => who).map((name) => findingToCause(missingReportFinding(name, answers))),
      ...reported.filter((cause) => !isFault(cause)),
    ];

    const judged = { ...assessment, margin, causes };
    if (causes[0]?.code === 'fork') return overrule(judged, 'stopped', 'no receipt can be trusted');

    // [WHY-26] A recent success or block may date from before the votes went missing.
    const lacksVotes = isServing(judged) && voting.length < quorumsOf(document).quorum;
    return lacksVotes ? overrule(judged, 'slow', 'users must wait, because too few members vote') : judged;
  }

  #appendFeedEntries(overview: NetworkOverview, reports: readonly SelfReport[]): void {
    const { at, view, primary, causes } = overview;
    const { head, document } = this.#healthChecker;
    const last = this.#last;
    this.#last = overview;

    if (view !== last?.view || primary !== last.primary)
      this.ring.add(
        primary === null
          ? { type: 'view-change', at, view, reason: causes[0]?.words ?? '' }
          : viewFeedEntry(view, primary, document),
      );

    if (last !== null && head.height > last.head.height) {
      const bytes = reports.find(
        ({ header }) => header && decodeHeader(header) && equalBytes(blockHash(native.sha256, header), head.hash),
      )?.header;
      const header = bytes && decodeHeader(bytes);
      if (header) this.ring.add(blockFeedEntry(header, toHex(head.hash), document));
    }

    const fresh = reports.flatMap(({ explanation: { self, height }, commits }) => {
      const from = this.#lastCommitHeights.get(self) ?? height;
      const to = Math.max(from, Math.min(height, head.height));
      this.#lastCommitHeights.set(self, to);
      return commits.filter((commit) => commit.height > from && commit.height <= to);
    });
    const [slowest] = fresh.sort((a, b) => b.ms - a.ms);
    if (slowest) this.ring.add({ type: 'commit', at, ...slowest });
  }
}

const memberIdsWhere = (
  members: readonly Member[],
  answers: Answers,
  matches: (answer: MemberAnswer) => boolean,
): ReplicaId[] => members.flatMap(({ id, name }) => (answers.has(name) && matches(answers.get(name)!) ? id : []));

/** The state under Paxos or Raft is believed as it is, so a faulty member of a PBFT network must not bring one in. */
const withoutConsensusState = (report: SelfReport): SelfReport => ({
  ...report,
  explanation: { ...report.explanation, consensus: undefined },
});

const isDown = ({ report, problem }: MemberAnswer): boolean =>
  report === null && classifyConnectionError(problem) === 'refused';

/** Returns why an answer has no report that counts. */
const describeAnswerProblem = ({ report, problem }: MemberAnswer): string =>
  report ? `its report of epoch ${report.explanation.epoch} is ignored` : printable(problem);

function missingReportFinding(name: string, answers: Answers): ReportFinding {
  const words = `${name} gives no signed report (${describeAnswerProblem(answers.get(name)!)}), although its peers receive its messages`;
  return { code: 'report-missing', who: [name], words };
}

/** [DMG-7] [DMG-11] Returns the answer that takes the place of a member's report, if damage makes it only observe. */
export function answerOfObservingMember({ damage, explanation }: SelfReport): MemberAnswer | null {
  const isDamaged = (part: DamagePart) => damage?.some((each) => each.part === part && !each.isHealed);
  if (isDamaged('promises')) return { report: null, problem: WITHOUT_PROMISES };

  // An observer has no peers.
  const { peers, height, highestSeen: goal } = explanation;
  if (!isDamaged('log') || peers.length > 0) return null;
  return { report: null, problem: REPAIRING_LOG, repairProgress: { height, goal } };
}

/** Returns the damage for which a member only observes, or null. */
function observingMemberCause(name: string, { problem, repairProgress }: MemberAnswer): DescribedCause | null {
  if (problem !== WITHOUT_PROMISES && problem !== REPAIRING_LOG) return null;

  const part = problem === WITHOUT_PROMISES ? 'promises' : 'log';
  const progress =
    part === 'log' && repairProgress
      ? `, and has reached block ${repairProgress.height} of ${repairProgress.goal}`
      : '';
  const words = describeDamage({ part, what: `the member only observes${progress}`, isHealed: false }, name);
  return findingToCause({ code: 'damaged', who: [name], words }, `at ${name}, ${remedyFor(part)}`);
}

function findingToCause(
  finding: ReportFinding<FindingCode | 'users-fail' | 'damaged'>,
  remedy = remedyOf(finding),
): DescribedCause {
  const { who, code } = finding;
  const action = { code: 'look', who, count: who.length, words: remedy } as const;
  return { ...finding, since: null, by: [], isClaim: code === 'accused', action };
}

export function remedyOf({ code, who: [name] }: Finding): string {
  if (code === 'read-refused')
    return "run this in a member's folder as its user, with --passphrase-file if its node has never run; or give --key with a key that has a grant";
  if (code === 'fork') return 'stop the clients, and find the faulty members with `synod audit forks`';
  if (code === 'accused') return `verify the evidence of ${name} with \`synod audit evidence\``;
  if (code === 'report-missing') return `check the address and the log of ${name}`;
  return `do not trust the page of ${name}; examine its host, and replace the member if it was tampered with`;
}
