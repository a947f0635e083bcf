// Computes the health status of a network from its members' reports: first whether users are served, then why not. This
// is the main file of why/. `synod why`, the console and the incident viewer all show its result. No I/O.
//
// Up to f reports may be lies. So a statement is a fact only if it comes from the local node, or from at least f + 1
// members. For a figure, the highest value that is a fact counts. In a simulation or a recording no report is false,
// and one report is enough.
//
// The status follows from two kinds of figures: what users got (service.ts), and each node's trial of itself, which
// needs no users. The trial asks: is the node in a quorum that can order, does its application answer, and can it prove
// a state? docs/reference/causes.md has the table that gives the status.
//
// Only a user's success makes the status `served`. If nobody asks, the headline claims no more than the trials show.
// This folder gets no more cases: a new outage must show in those two kinds of figures.
//
// The trial also runs while there are users. Otherwise a node whose users ask only for receipts would not learn that it
// can prove nothing.
//
// One member's report is enough for `partial` and `slow`, and the headline then says whose report it is. So a liar can
// cause a warning. The causes are sorted by `RANK`: root causes come before symptoms, and claims come after both. The
// action for a claim is to look at the member that makes it.
//
// Example: of four members, node-3 says that the users a, b and c have waited for 20 s. The other three decided a block
// a moment ago. The status is `partial`: "3 of 3 users (a, b and c) get no receipt at node-3 (by its own report)".
//
// The other main files of this folder:
//   diagnosis.ts  the causes that one replica's report shows
//   network.ts    combines those causes, and finds the ones that only several reports show
//   service.ts    the figures about users
//   words.ts      the sentences

import { hasLeader, type Protocol, quorumsAmong } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import type { Action, Cause, CauseCode, Diagnosis, Report } from './diagnosis.ts';
import { actionOf, isBetweenViews, isDiskStop, isFault } from './diagnosis.ts';
import { type Margin, marginFor } from './margin.ts';
import { type Asked, diagnoseNetwork, type NamedCause, type NetworkDiagnosis, networkFormatter } from './network.ts';
import {
  byName,
  commonest,
  distinct,
  isMild,
  isSlow,
  lapseOf,
  MEMORY_MS,
  median,
  OUTAGE_USERS,
  overdueMs,
  proofOverdueMs,
  requestKinds,
  type SeenUser,
  type ServiceFigures,
  sortUsers,
} from './service.ts';
import {
  age,
  counted,
  describeAction,
  describeCause,
  describeHealthy,
  describeMayFail,
  type Formatter,
  listed,
  named,
} from './words.ts';

/** From the best to the worst. docs/reference/causes.md gives their meanings. */
export const serviceCodes = [
  'idle',
  'served',
  'lapsed',
  'slow',
  'partial',
  'unknown',
  'uncertified',
  'stopped',
] as const;
export type ServiceCode = (typeof serviceCodes)[number];

/** The input of a health status. */
export interface HealthInput {
  readonly protocol: Protocol;
  readonly names: readonly string[];
  readonly timeoutMs: number;
  readonly asked: readonly Asked[];
  /** Absent if no report can be false, and each missing one means a stopped replica: in a simulation or a recording. */
  readonly doubt?: {
    /** The health checker's own node, whose measurements count without a second witness. */
    readonly localNode: ReplicaId | null;
    /** Members whose hosts refuse the health checker's connection. */
    readonly down: readonly ReplicaId[];
    /** The time since a new certificate was verified; null if none was. */
    readonly provenMsAgo: number | null;
  };
}

/** A cause in words. `by`: the members that report it. A claim may be a lie. */
export interface ToldCause {
  readonly [further: string]: unknown;
  readonly code: string;
  readonly who: readonly string[];
  readonly words: string;
  readonly since: number | null;
  readonly by: readonly string[];
  readonly isClaim: boolean;
  readonly action: (Omit<Action, 'who'> & { readonly who: readonly string[]; readonly words: string }) | null;
}

export interface Judgement {
  readonly code: ServiceCode;
  /** The first part of the headline, which says what users get. If they are served, the rest of a healthy headline. */
  readonly words: string;
  /** True if somebody must act now. */
  readonly isOutage: boolean;
  readonly figures: ReturnType<Reports['figures']>;
  /** The most important cause comes first. */
  readonly causes: readonly ToldCause[];
  readonly margin: Margin;
  readonly network: NetworkDiagnosis;
}

/** A member that gave a report. */
interface Witness {
  readonly id: ReplicaId;
  readonly report: Report;
  readonly service: ServiceFigures;
  readonly diagnosis: Diagnosis;
}

type Members = readonly Pick<Witness, 'id'>[];

/** A block this recent shows that the network orders now. */
const ORDERING_MS = 1_500;
/** Nearly all users fail if more than this many fail for each one that is served. */
const NEARLY_ALL = 4;
const SLOW_WRITE_MS = 100;

/**
 * Returns what users get, and the causes in order of importance.
 * The table at the top of this file gives the rules.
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
  const slowDisks = reports.slowDisks();
  const useless = slowDisks.flatMap(({ cause }) => cause.who);
  const voting = network.margin.voting.filter((id) => !useless.includes(id));
  const margin = marginFor(voting, { ...network.margin, quorum });
  const { answers = [], ...service } =
    reports.unordered() ??
    reports.unproved() ??
    reports.unserved() ??
    reports.lapsed() ??
    reports.delayed() ??
    reports.served(margin);
  const causes = reports.ranked(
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

type ServiceStatus = Pick<Judgement, 'code' | 'words'> & {
  readonly isOutage?: boolean;
  readonly answers?: NamedCause[];
};

const outage = (code: ServiceCode, words: string): ServiceStatus => ({ code, words, isOutage: true });
const slow = (words: string): ServiceStatus => ({ code: 'slow', words: `slow, ${words}` });

/**
 * Weighs the reports. [WHY-15] A statement is a fact if it comes from the local node, or from at least f + 1 members.
 */
class Reports {
  readonly #input: HealthInput;
  readonly #all: readonly Witness[];
  readonly #network: NetworkDiagnosis;
  readonly #formatter: Formatter;
  readonly #quorum: number;
  readonly #oneHonest: number;
  readonly #overdueMs: number;
  /** The time since the network is known to have ordered anything. */
  readonly #quietMs: number;
  /** For each kind of request. */
  readonly #users;

  constructor(input: HealthInput, all: readonly Witness[], network: NetworkDiagnosis, formatter: Formatter) {
    const { quorum, oneHonest } = quorumsAmong(input.protocol, input.names.length);
    this.#input = input;
    this.#all = all;
    this.#network = network;
    this.#formatter = formatter;
    this.#quorum = quorum;
    this.#oneHonest = input.doubt ? oneHonest : 1;
    this.#overdueMs = overdueMs(input.timeoutMs);
    const reported = -this.#most((each) => -quietMsOf(each), Number.NEGATIVE_INFINITY);
    this.#quietMs = Math.min(reported, input.doubt?.provenMsAgo ?? reported);
    this.#users = requestKinds.map((kind) => {
      const seen = all.flatMap((each) => requestsOf(each, kind)?.users.map((user) => ({ ...user, id: each.id })) ?? []);
      return { kind, seen, ...sortUsers(seen, (some) => this.#isFact(some)) };
    });
  }

  /** Returns the status if nothing can be ordered, or nothing is known. Otherwise null. */
  unordered(): ServiceStatus | null {
    const { doubt } = this.#input;
    if (this.#all.length === 0) return outage('unknown', 'nothing is known of the network');
    const able = this.#all.filter((each) => this.#isAble(each));
    const unable = this.#all.filter((each) => !able.includes(each));
    const { state, causes } = this.#network;
    const isLeaderless = state === 'view-change' && this.#most(leaderlessMs) > this.#overdueMs;
    const isStranded = state === 'stopped' || causes.some((said) => this.#weighed(said) !== said);
    if (isLeaderless || (isStranded && !(doubt && this.#isFact(able)))) {
      const isFull = causes.some(({ cause }) => isDiskStop(cause));
      if (!doubt || isFull || this.#leaveNoQuorum(unable)) return outage('stopped', 'nothing is ordered');
      if (!this.#isFact(able))
        return outage('unknown', `${this.#usersOf(unable)} are not served, and the rest is unknown`);
    }
    const waitedMs = Math.min(
      this.#quietMs,
      this.#most(({ service }) => service.waitingMs),
    );
    return waitedMs > this.#overdueMs ? outage('stopped', `nothing has been ordered for ${age(waitedMs)}`) : null;
  }

  /** Returns the status if no new result of the application can be proved. Otherwise null. */
  unproved(): ServiceStatus | null {
    const running = this.#all.flatMap(({ id, report: { state } }) => (state ? { id, ...state } : []));
    if (!this.#isFact(running) || !this.#hasAskedQuorum) return null;
    const limitMs = proofOverdueMs(this.#input.timeoutMs);
    const waitedMs = this.#most(({ report }) => report.state?.waitingMs ?? 0);
    // One honest member whose results are certified shows that a quorum agrees.
    const proving = running.filter(({ failingMs, waitingMs }) => !failingMs && waitingMs < limitMs / 2);
    if (waitedMs > limitMs && proving.length < this.#oneHonest)
      return outage('uncertified', `no result could be proved for ${age(waitedMs)}`);
    const failing = running.filter(({ failingMs = 0 }) => failingMs > this.#overdueMs);
    return this.#leaveNoQuorum(failing) ? outage('uncertified', 'no result can be proved') : null;
  }

  /** [WHY-23] Returns the status if users fail, for the kind of request that is worst off. Otherwise null. */
  unserved(): ServiceStatus | null {
    const all = this.#users.flatMap(({ kind, failing, served, answer }) => {
      const names = distinct(failing, 'name');
      const who = distinct(failing, 'id');
      if (names.length === 0) return [];
      const grave = failing.filter(({ failure }) => !isMild(failure?.code));
      const isNearlyAll = this.#atLeast(grave) > Math.max(1, NEARLY_ALL * distinct(served, 'name').length);
      const isOutage = isNearlyAll && distinct(grave, 'name').length >= OUTAGE_USERS && this.#hasAskedQuorum;
      const share = `${names.length} of ${counted(distinct([...failing, ...served], 'name').length, 'user')}`;
      const lack = `${share} (${listed(names)}) got no ${kind} at ${named(who, this.#formatter)}${this.#source(failing)}`;
      const cause = { code: 'requests-fail', who, since: null, answer } as const;
      return {
        code: isOutage ? ('stopped' as const) : ('partial' as const),
        words: isOutage ? `users are not served, ${lack}` : lack,
        isOutage,
        answers: answer === 'overdue' ? [] : [{ cause, by: who }],
        weight: isOutage ? Number.MAX_SAFE_INTEGER : names.length,
      };
    });
    return all.sort((a, b) => b.weight - a.weight)[0] ?? null;
  }

  /**
   * Returns the status if known users' successes have stopped. A dead balancer looks like the night, so it is amber.
   */
  lapsed(): ServiceStatus | null {
    for (const kind of this.#all.length >= this.#quorum ? requestKinds : []) {
      const lapse = lapseOf(this.#all.flatMap((each) => requestsOf(each, kind)?.habits ?? []));
      if (lapse === null) continue;
      const lack = `${listed(lapse.names)} got no ${kind} for ${age(lapse.ms)}, after ${lapse.perMinute} a minute`;
      return { code: 'lapsed', words: `${lack}; ${this.#hint() ?? 'no member refuses a request'}` };
    }
    return null;
  }

  #hint(): string | undefined {
    const answer = commonest(this.#all.flatMap(({ service }) => service.answer ?? []));
    return answer && `the commonest answer is \`${answer}\``;
  }

  /** Returns the status if users wait, or too little is known. Otherwise null. */
  delayed(): ServiceStatus | null {
    const { protocol, timeoutMs } = this.#input;
    const { state, causes } = this.#network;
    const isOrdering = this.#input.doubt !== undefined && this.#quietMs < ORDERING_MS;
    if (!this.#isFact(this.#all))
      return { code: 'unknown', words: `too few members answer to know whether users are served` };
    if (state === 'stopped' && !isOrdering) return { code: 'unknown', words: 'users may not be served' };
    const delays = this.#all.flatMap(({ id, service: { requests, waitingMs } }) => {
      const times = requests.filter((each) => isSlow(each) || (each.ms ?? 0) > this.#overdueMs);
      const isWaiting =
        waitingMs > Math.max(timeoutMs, ORDERING_MS, ...requests.map((each) => 5 * (each.usualMs ?? 0)));
      return [...times, ...(isWaiting ? [{ ms: waitingMs, usualMs: null }] : [])].map((each) => ({ ...each, id }));
    });
    const { ms, usualMs } = median(delays, (each) => each.ms ?? 0) ?? {};
    const usual = usualMs ? ` instead of ${age(usualMs)}` : '';
    if (ms) return slow(`${this.#usersOf(delays)} wait ${age(ms)}${usual}${this.#source(delays)}`);
    const retrying = this.#users.flatMap((each) => each.retrying);
    if (retrying.length > 0)
      return slow(`${this.#usersOf(retrying)} (${listed(distinct(retrying, 'name'))}) must repeat failed requests`);
    if (this.#leaveNoQuorum(this.#all.filter(({ report }) => report.app?.stage === 'starting')))
      return { code: 'slow', words: 'users must wait for the applications' };
    const primary = this.#lead()?.primary;
    const isAway = causes.some(({ cause }) => awayCodes.includes(cause.code) && cause.who.some((id) => id === primary));
    return !isOrdering && (state === 'view-change' || (isAway && hasLeader({ protocol })))
      ? { code: 'slow', words: 'users must wait for a new primary' }
      : null;
  }

  served(margin: Margin): ServiceStatus {
    const isOrdering = this.#network.state !== 'idle' || (this.#input.doubt && this.#quietMs < ORDERING_MS);
    const clocks = this.#all.map(({ report }) => report.explanation.clock);
    // `unordered` found a witness
    const lead = { ...this.#lead()!, clock: median(clocks, (clock) => clock?.chainAheadMs ?? 0) ?? null };
    const words = describeHealthy(isOrdering ? 'ordering' : 'idle', lead, this.#formatter, margin);
    // A core without a meter shows its service only by ordering.
    if (this.#all.every(({ report }) => !report.service)) return { code: isOrdering ? 'served' : 'idle', words };
    if (this.#users.some(({ seen }) => seen.some(({ failure, ageMs }) => !failure && ageMs < MEMORY_MS)))
      return { code: 'served', words };
    const users = this.#hint() ? `no user has a success, and ${this.#hint()}` : 'no user asks';
    return { code: 'idle', words: `${words}; the nodes pass their own trials, but ${users}` };
  }

  figures() {
    const timed = this.#all.filter((each) => (requestsOf(each, 'receipt')?.ms ?? null) !== null);
    // Among fewer, the median may be a liar's.
    const fair = timed.length >= 2 * this.#oneHonest - 1 ? timed : timed.filter(({ id }) => this.#isLocalNode(id));
    const receipts = fair.flatMap((each) => requestsOf(each, 'receipt') ?? []);
    const middle = (key: 'ms' | 'usualMs') => median(receipts, (each) => each[key] ?? 0)?.[key] ?? null;
    return {
      commitMs: middle('ms'),
      usualMs: middle('usualMs'),
      waitingMs: this.#most(({ service }) => service.waitingMs),
      users: this.#atLeast(this.#users.flatMap(({ seen }) => seen)),
      unserved: this.#atLeast(this.#users.flatMap(({ failing }) => failing)),
    };
  }

  /** Returns a number of users that is a fact: each of f members may have invented the users that too few confirm. */
  #atLeast(seen: readonly SeenUser[]): number {
    const users = byName(seen);
    const doubtful = users.filter((same) => !this.#isFact(same)).flatMap((same) => distinct(same, 'id'));
    const counts = this.#all.map(({ id }) => doubtful.filter((each) => each === id).length).sort((a, b) => b - a);
    const invented = counts.slice(0, this.#oneHonest - 1).reduce((sum, count) => sum + count, 0);
    return Math.max(users.length - invented, users.filter((same) => this.#isFact(same)).length);
  }

  /**
   * [WHY-15] Returns the causes, the most important first.
   * Liars can invent troubles of their own, so those follow the confirmed ones.
   */
  ranked(all: readonly NamedCause[], service: ServiceCode): NamedCause[] {
    // The members without an application admit that, so the only doubt is whether the chain has one.
    const isKnown = ({ cause, by }: NamedCause) =>
      cause.code === 'app-missing' && this.#isFact(by.map((id) => ({ id })));
    const causes = all.map((said) => (isKnown(said) ? { ...said, isClaim: false } : this.#weighed(said)));
    const roots = causes.filter((said) => rankOf(said, service) === RANK.root);
    const troubled = new Set(roots.flatMap(({ cause }) => cause.who));
    // The network outlasts the troubles of so few, so they do not explain an outage.
    const isDry = service === 'stopped' || (service === 'partial' && this.#quietMs > this.#overdueMs);
    const isAside = isDry && troubled.size < this.#oneHonest;
    const rank = (said: NamedCause) => {
      const sources = said.cause.code === 'cut-off' ? said.cause.who : said.by;
      const isLone = sources.length > 0 && !this.#isFact(sources.map((id) => ({ id })));
      if (!roots.includes(said) || !isLone) return rankOf(said, service);
      return isAside ? RANK.loneRootBesideOutage : RANK.loneRoot;
    };
    return causes.sort((a, b) => rank(a) - rank(b));
  }

  /** Marks a `cut-off` cause as a claim if too few of the remaining members say that they go on. */
  #weighed(said: NamedCause): NamedCause {
    const others = this.#all.filter(({ id }) => !said.cause.who.includes(id));
    const isClaim = said.cause.code === 'cut-off' && others.length > 0 && !this.#isFact(others);
    return isClaim ? { ...said, by: others.map(({ id }) => id), isClaim } : said;
  }

  /** Returns one cause for all slow disks. A write that ends in time is named only if it explains a delay. */
  slowDisks(): NamedCause[] {
    const delays = this.#all.flatMap(({ service }) => service.requests.filter(isSlow)).map(({ ms }) => ms ?? 0);
    const limitMs = Math.min(this.#input.timeoutMs / 2, Math.max(SLOW_WRITE_MS, Math.min(...delays) / 8));
    const slow = this.#all.filter(
      (each) => each.service.writeMs > Math.max(SLOW_WRITE_MS, limitMs) || diagnosedMs(each) > 0,
    );
    if (slow.length === 0) return [];
    const who = slow.map(({ id }) => id);
    const ms = Math.min(...slow.map((each) => Math.max(each.service.writeMs, diagnosedMs(each))));
    return [{ cause: { code: 'disk-slow', who, since: null, ms }, by: who, isClaim: false }];
  }

  /** Returns the highest figure that is a fact, or `none`. */
  #most(figure: (witness: Witness) => number, none = 0): number {
    const figures = this.#all.map(figure).sort((a, b) => b - a);
    const localNode = this.#all.filter(({ id }) => this.#isLocalNode(id)).map(figure);
    return Math.max(figures[this.#oneHonest - 1] ?? none, ...localNode);
  }

  #isFact(some: Members): boolean {
    return distinct(some, 'id').length >= this.#oneHonest || some.some(({ id }) => this.#isLocalNode(id));
  }

  /** True if these members and the stopped ones leave too few for a quorum. */
  #leaveNoQuorum(some: Members): boolean {
    const { names, doubt } = this.#input;
    return some.length > 0 && names.length - some.length - (doubt?.down.length ?? 0) < this.#quorum;
  }

  /** A node asks the others only when it has a reason, so its first look at a trouble has only its own report. */
  get #hasAskedQuorum(): boolean {
    return this.#input.asked.length >= this.#quorum;
  }

  #isLocalNode(id: ReplicaId): boolean {
    return id === this.#input.doubt?.localNode;
  }

  /** True if the member says that it is part of a quorum that can order. */
  #isAble({ diagnosis: { causes, margin } }: Witness): boolean {
    return (
      margin.voting.length >= this.#quorum && !causes.some((each) => isDiskStop(each) || stopCodes.includes(each.code))
    );
  }

  #source(some: Members): string {
    return this.#isFact(some)
      ? ''
      : ` (by ${distinct(some, 'id').length === 1 ? 'its own report' : 'their own reports'})`;
  }

  #usersOf(some: Members): string {
    const ids = distinct(some, 'id');
    return ids.length === this.#input.names.length ? 'users' : `users of ${named(ids, this.#formatter)}`;
  }

  #lead(): Explanation | undefined {
    const all = this.#all.map(({ report }) => report.explanation);
    const led = all.filter((each) => !isBetweenViews(each));
    return median(led.length >= this.#oneHonest ? led : all, ({ view, height }) => view + 1 - 1 / (height + 1));
  }
}

const stopCodes: readonly CauseCode[] = ['no-quorum', 'working-set', 'view-change'];
const awayCodes: readonly CauseCode[] = ['member-away', 'cut-off', 'primary-silent'];

const quietMsOf = ({ service }: Witness): number => service.quietMs ?? Number.POSITIVE_INFINITY;
const requestsOf = ({ service }: Witness, kind: string) => service.requests.find((each) => each.kind === kind);

/** Estimates the service of a core without a meter: one that is simulated or recorded. */
function estimatedService({ at, mempool, waits }: Explanation): ServiceFigures {
  const waitingMs = mempool.bundles === 0 ? 0 : Math.max(0, ...waits.map(({ since }) => at - since));
  return { waitingMs, quietMs: null, writeMs: 0, requests: [] };
}

function leaderlessMs({ report: { explanation }, diagnosis }: Witness): number {
  return explanation.at - (diagnosis.causes.find(({ code }) => code === 'view-change')?.since ?? explanation.at);
}

const isOfDisk = (cause: Cause): boolean =>
  cause.code === 'disk-slow' || (cause.code === 'stalled' && cause.what === 'disk');

/**
 * Returns the time of a diagnosed slow write, or 0.
 * A replica's own vote may also be late for other reasons, which the meter shows.
 */
function diagnosedMs({ report: { service }, diagnosis }: Witness): number {
  const cause = diagnosis.causes.find(isOfDisk);
  const ms = cause && 'ms' in cause ? cause.ms : 0;
  return cause?.code === 'disk-slow' && service && service.writeMs < Math.min(ms / 4, SLOW_WRITE_MS) ? 0 : ms;
}

// ---- the causes -----------------------------------------------------------------------------------------------------

/** Causes that often follow from another one. */
export const symptomCodes: readonly string[] = [
  'view-change',
  'asks-alone',
  'primary-silent',
  'primary-slow',
  'proposal-missing',
  'votes-missing',
  'checkpoint-missing',
  'block-missing',
  'catching-up',
  'not-voting',
  'throttled',
  'unproved',
] satisfies CauseCode[];

/** These answers only say that a node cannot serve now, so another cause may say why. */
const VAGUE_ANSWER =
  /^(busy|app-unavailable|no-quorum|not-ordered|read-unconfirmed|draining|damaged|disk-low|mempool-full)$/;

/** Nothing waits for these, so they explain no outage. */
const asideCodes: readonly string[] = ['clock-off', 'accused', 'log-pinned'];

/** The order of the causes: a lower rank comes first. Only the order of the numbers matters. */
const RANK = {
  /** The users' own error, or a trouble of the applications while no state is certified. */
  direct: 0,
  /** A cause that follows from no other. */
  root: 1,
  /** A root cause that too few members report for a fact, such as a member's own trouble. */
  loneRoot: 2,
  symptom: 3,
  /** A lone root cause during an outage, if all root causes together concern too few members to explain it. */
  loneRootBesideOutage: 4,
  /** Every stall makes reads wait, so readers explain a trouble only if nothing else does. */
  readers: 4.5,
  vagueAnswer: 5,
  /** Nothing waits for this cause. */
  aside: 6,
  /** An accusation that may be a lie. */
  claim: 7,
  /** A limit that is no fault: a full uplink. */
  noFault: 8,
} as const;

/** Returns a lower number for a more important cause. */
function rankOf({ cause, isClaim }: NamedCause, service: ServiceCode): number {
  if (cause.code === 'readers-wait' && service !== 'served' && service !== 'idle') return RANK.readers;
  if (!isFault(cause)) return RANK.noFault;
  if (isClaim) return RANK.claim;
  if (asideCodes.includes(cause.code) || (cause.code === 'disk-low' && !isDiskStop(cause))) return RANK.aside;
  if (service === 'uncertified' && cause.code.startsWith('app')) return RANK.direct;
  if (cause.code === 'requests-fail') return VAGUE_ANSWER.test(cause.answer) ? RANK.vagueAnswer : RANK.direct;
  return symptomCodes.includes(cause.code) ? RANK.symptom : RANK.root;
}

/**
 * [WHY-15] Returns the cause with its sentence and action.
 * One member's claim never leads to an action against another member.
 */
function toldOf(said: NamedCause, all: readonly NamedCause[], formatter: Formatter): ToldCause {
  const { cause, by, isClaim = false } = said;
  const facts = all.flatMap((each) => (each.isClaim ? [] : [each.cause]));
  const proposed = actionOf([cause, ...facts]);
  // A remedy may also concern the member that gives the reason for it.
  const isNamed = (id: ReplicaId) => facts.some(({ who }) => who.includes(id)) || cause.reasons?.[0]?.by.includes(id);
  const isFounded = !isClaim && (proposed?.who.every(isNamed) ?? true);
  const who = by.length > 0 ? by : cause.who;
  // A path has two ends, so the source can check the MTU at its own.
  const remedy = proposed?.reason === 'small-frames' ? proposed : ({ code: 'look' } as const);
  const action: Action | null = isFounded ? proposed : { ...remedy, who, count: who.length };
  const claim = isClaim ? `${named(by, formatter)} ${by.length === 1 ? 'claims' : 'claim'} that ` : '';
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

/** Returns the sentence, and its colour. With a warning there is a cause, but no outage. */
export function healthStatusOf({ code, words, isOutage, causes, margin }: Judgement) {
  const [first] = causes;
  const action = first?.action?.words ?? null;
  const told = (level: 'well' | 'warning' | 'stopped', headline: string) => ({ level, headline, action });
  const isServed = code === 'idle' || code === 'served';
  const good = code === 'served' ? 'users are served' : 'no known user asks, and a quorum works';
  if (first !== undefined && !isFault(first) && isServed)
    return told('well', `at capacity: ${code === 'served' ? `${good}, and ` : ''}${first.words}`);
  // Nobody counts the users that know only an absent member.
  const except =
    code === 'served' && first?.code === 'member-away' && !first.isClaim ? `not at ${listed(first.who)}: ` : '';
  if (isServed)
    return first === undefined
      ? told('well', `healthy: ${words}`)
      : told('warning', `degraded: ${good}, but ${except}${first.words}; ${describeMayFail(margin)}`);
  const level = isOutage ? 'stopped' : 'warning';
  if (first !== undefined && !asideCodes.includes(first.code)) return told(level, `${words}: ${first.words}`);
  if (code === 'lapsed')
    return {
      level,
      headline: words,
      action: 'unless these users have paused, try their road: `synod node probe --url`',
    } as const;
  if (code === 'unknown') return told(level, first === undefined ? words : `${words}: ${first.words}`);
  return {
    ...told(level, `${words}; the cause is unknown`),
    action: 'read the logs, and run `synod doctor` on each host',
  };
}
