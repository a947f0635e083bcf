// The one judge of whether this node serves its users. service-meter.ts passes their requests on, and
// ../inspect/why/checks.ts turns the figures into the node's status.
//
// The rule: a node fails its user if that user cannot submit or read the log, for a cause that the node's operator must
// repair (`mustOperatorRepair`). The node's users are the holders of the node's tokens, the keys in its `clients`, and
// its application. Only the operator makes those, so no stranger can cause an outage, or hide one. A node without
// tokens also counts all other callers, as one user, and without the answers that a caller can bring about at will.
//
// A *streak* is the failures of one kind of request since the last success. Each user has its own streaks, so a served
// user hides no failing one. All users also share a streak, so that many rare users are seen as early as a busy one.
// Open requests count as failures while they are overdue, so that a request without any answer is seen too.
//
// A node cannot see that a user has gone away. So a streak ends after 20 s without a failure, or after two of the
// user's usual pauses if that is longer. After a general outage, each user needs a while to come back with each kind of
// request. So any other success suspends a streak, until one more failure shows that the streak has its own cause.
// An expired token needs no streak, because a correct program stops at its first refusal.
//
// Example: a ledger submits once a minute, and its grant ends. After its third failure the streak has lasted for two
// minutes. The streak ends with the next success, or two minutes after the ledger's last attempt.

import type { FailingUsers, NodeFacts, OwnUsers } from '../inspect/why/checks.ts';
import { MEMORY_MS, median, type RequestKind } from '../inspect/why/service.ts';
import { problems } from '../shared/problem-codes.ts';

export const SERVED = 'served';
/** The result of a request that says nothing about the service, unless it has waited half the overdue time. */
export const WITHDRAWN = 'withdrawn';
/** The result of a no-op that was ordered. It shows that the node works, but serves no user. */
export const PROBED = 'probed';
/** The connection has ended before the answer. */
export const HUNG_UP = 'hung-up';
/** All callers of a node without tokens. They are one user, because one person can pose as many. */
export const CALLERS = 'its callers';

const FAILURES_MIN = 3;
/** A user fails only after this time, which leaves room for a retry. */
const RETRY_MS = 3_000;
/** A usual pause is the median of this many. Answers within `msMin` are one visit. */
const PAUSES = { kept: 5, msMin: 1_000, msMax: 3_600_000 };
const NAMES_MAX = 4;
/** The owner of the shared streaks. No user has this name. */
const EVERYBODY = '';

/** The operator repairs these with a grant, the config, the log or more capacity. But anybody can get them at will. */
const OF_ONE_USER =
  /^(not-granted|host-unknown|origin-refused|role-not-served|position-(pruned|foreign)|busy|reads-full|overdue)$/;
/** The caller's mistakes and choices that have no status below 500. */
const OF_CALLER = /^(withdrawn|hung-up|bad-request|block-pending|bundle-invalid|valid-until-too-far|limit-.*)$/;

/** [WHY-31] True if this answer fails the user. An unknown answer does, so that an unforeseen outage is seen too. */
export function mustOperatorRepair(answer: string, kind: RequestKind, name: string): boolean {
  if (OF_ONE_USER.test(answer)) return name !== CALLERS;
  // An application that throws at a query still lets the user submit and read the log.
  if (answer === 'app-threw') return kind === 'receipt' || kind === 'outcome';

  // A status below 500 blames the request, and 501 means that this chain cannot answer the question.
  const [status = 503] = Reflect.get(problems, answer) ?? [];
  return status >= 500 && status !== 501 && !OF_CALLER.test(answer);
}

export interface OwnUser {
  readonly name: string;
  /** False while the user still sends the request. Default: true. */
  readonly hasSentAll?: (() => boolean) | undefined;
}

type OwnRequest = OwnUser & { readonly at: number };

/** The times of the last successes of any of its users: with one kind of request, and with any kind. */
type OtherSuccesses = readonly [ofKind: number, ofAnyKind: number];

interface Streak {
  readonly from: number;
  readonly to: number;
  readonly count: number;
  readonly answer: string;
  readonly names: readonly string[];
  /** The other successes at the time of the last failure. */
  readonly outlasted: OtherSuccesses;
}

/** True if another success came after the last failure, and none like it came between the failures. */
const isSuspended = ({ from, to, outlasted }: Streak, successes: OtherSuccesses): boolean =>
  successes.some((at, index) => at > to && outlasted[index]! <= from);

/** The requests of one kind, of one user or of everybody. */
class RequestHistory {
  answeredAt = Number.NEGATIVE_INFINITY;
  succeededAt = Number.NEGATIVE_INFINITY;
  /** The open requests that began after the last success, oldest first. The APIs bound their number. */
  readonly open = new Set<OwnRequest>();
  #visitedAt: number | null = null;
  #pauses: number[] = [];
  #streak: Streak | null = null;

  /** An answer counts for this long. */
  get memoryMs(): number {
    return Math.max(MEMORY_MS, 2 * (median(this.#pauses, (ms) => ms) ?? 0));
  }

  closeRequest(request: OwnRequest, now: number): void {
    this.open.delete(request);
    this.answeredAt = now;

    const pauseMs = now - (this.#visitedAt ?? now);
    if (pauseMs >= PAUSES.msMin) this.#pauses = [...this.#pauses, Math.min(pauseMs, PAUSES.msMax)].slice(-PAUSES.kept);
    if (pauseMs >= PAUSES.msMin || this.#visitedAt === null) this.#visitedAt = now;
  }

  recordFailure(name: string, answer: string, now: number, outlasted: OtherSuccesses): void {
    const { from = now, count = 0, names = [] } = this.#currentStreak(now) ?? {};
    const isListed = names.includes(name) || names.length >= NAMES_MAX;
    this.#streak = { from, to: now, count: count + 1, answer, outlasted, names: isListed ? names : [...names, name] };
  }

  endStreak(): void {
    this.#streak = null;
    if (this.open.size > 0) this.open.clear();
  }

  hasFailed(name: string): boolean {
    return this.#streak?.names.includes(name) === true;
  }

  /** Returns null unless enough requests have failed, and there was time for a retry. */
  findFailing(now: number, overdueMs: number, successes: OtherSuccesses): Omit<FailingUsers, 'kind'> | null {
    const streak = this.#currentStreak(now);
    const waiting = [...this.open].filter(({ hasSentAll }) => hasSentAll?.() ?? true);
    const [oldest] = waiting;
    if (oldest && now - oldest.at > overdueMs && waiting.length + (streak?.count ?? 0) >= FAILURES_MIN) {
      const { names = [oldest.name], answer = 'overdue', from = now } = streak ?? {};
      return { names, answer, ms: Math.round(now - Math.min(from, oldest.at)) };
    }

    if (streak === null || streak.count < FAILURES_MIN || now - streak.from < RETRY_MS) return null;
    if (isSuspended(streak, successes)) return null;

    // The time after the last failure does not count, because a balancer may have sent the user to another node.
    return { names: streak.names, answer: streak.answer, ms: Math.round(streak.to - streak.from) };
  }

  #currentStreak(now: number) {
    return this.#streak !== null && now - this.#streak.to < this.memoryMs ? this.#streak : null;
  }
}

type Expiry = Pick<FailingUsers, 'kind' | 'expiry'>;

export class OwnUserJudge {
  readonly #overdueMs: () => number;
  readonly #now: () => number;
  /** By kind and name. The tokens and `clients` bound the names. */
  readonly #histories = new Map<RequestKind, Map<string, RequestHistory>>();
  /** By name: the tokens that were refused as expired, and since when. */
  readonly #expiries = new Map<string, Expiry & { readonly since: number }>();
  #tokens: ReadonlyMap<string, string> = new Map();
  #lastSuccess: { readonly at: number; readonly history: RequestHistory } | null = null;
  #lastFailure: { readonly kind: RequestKind; readonly answer: string; readonly at: number } | undefined;

  /** `now` is a monotonic clock, in milliseconds. */
  constructor(overdueMs: () => number, now: () => number) {
    this.#overdueMs = overdueMs;
    this.#now = now;
  }

  get hasTokens(): boolean {
    return this.#tokens.size > 0;
  }

  /** Takes a text for each user's token, by name. If the text changes or goes, the user's failures are forgotten. */
  updateTokens(tokens: ReadonlyMap<string, string>): void {
    const changed = [...this.#tokens].flatMap(([name, text]) => (tokens.get(name) === text ? [] : name));
    this.#tokens = tokens;
    for (const name of this.hasTokens ? [...changed, CALLERS] : changed) {
      this.#expiries.delete(name);
      for (const byName of this.#histories.values())
        for (const history of byName.values()) if (history.hasFailed(name)) history.endStreak();
    }
  }

  /** Notes the refusal of an expired token. Its user fails until a success, or until the token is changed. */
  recordExpiry(name: string, expiry: Expiry): void {
    if (!this.#expiries.has(name)) this.#expiries.set(name, { ...expiry, since: this.#now() });
  }

  /** Returns the function that takes the request's result. Call that function once. */
  beginRequest(user: OwnUser, kind: RequestKind): (result: string) => void {
    const { name } = user;
    const request = { name, hasSentAll: user.hasSentAll, at: this.#now() };
    const own = this.#historyOf(kind, name);
    const histories = [own, this.#historyOf(kind, EVERYBODY)];
    if (name !== CALLERS) for (const history of histories) history.open.add(request);

    return (result) => {
      const now = this.#now();
      for (const history of histories) history.closeRequest(request, now);

      const answer = this.#isTooLate(result, kind, now - request.at, own) ? 'overdue' : result;
      if (answer === SERVED || answer === PROBED) {
        for (const history of histories) history.endStreak();
        if (this.#expiries.size > 0) this.#expiries.delete(name);
        if (answer === PROBED) return;

        for (const history of histories) history.succeededAt = now;
        this.#lastSuccess = { at: now, history: own };
      } else if (mustOperatorRepair(answer, kind, name)) {
        for (const history of histories) history.recordFailure(name, answer, now, this.#successesFor(kind));
        this.#lastFailure = { kind, answer, at: now };
      }
    };
  }

  /**
   * A late read has failed. A late submission has not, because every outage ends with those.
   * But if further outcomes wait behind a late one, the application does not keep up.
   */
  #isTooLate(result: string, kind: RequestKind, ms: number, { open }: RequestHistory): boolean {
    if (result === WITHDRAWN) return ms > this.#overdueMs() / 2;
    if (kind === 'receipt' || (kind === 'outcome' && open.size === 0)) return false;
    return (result === SERVED && ms > this.#overdueMs()) || (result === HUNG_UP && ms > this.#overdueMs() / 2);
  }

  /** Also drops the histories of users that have gone. */
  collectFacts(): { readonly users: OwnUsers } & Pick<NodeFacts, 'lastFailure'> {
    const now = this.#now();
    const failing = [...this.#expiries].flatMap(([name, { since, ...expiry }]): FailingUsers[] =>
      now - since < RETRY_MS
        ? []
        : [{ ...expiry, names: [name], answer: 'token-unknown', ms: Math.round(now - since) }],
    );
    for (const [kind, byName] of this.#histories)
      for (const [name, history] of byName) {
        if (history.open.size === 0 && now - history.answeredAt > 2 * PAUSES.msMax) byName.delete(name);
        const found = history.findFailing(now, this.#overdueMs(), this.#successesFor(kind));
        if (found !== null) failing.push({ ...found, kind });
      }

    const success = this.#lastSuccess;
    const users = {
      servedMsAgo: success && Math.round(now - success.at),
      memoryMs: success?.history.memoryMs ?? MEMORY_MS,
      failing: failing.sort((a, b) => b.ms - a.ms || b.names.length - a.names.length)[0] ?? null,
    };
    return { users, lastFailure: this.#lastFailure && { ...this.#lastFailure, msAgo: now - this.#lastFailure.at } };
  }

  #successesFor(kind: RequestKind): OtherSuccesses {
    const never = Number.NEGATIVE_INFINITY;
    return [this.#histories.get(kind)?.get(EVERYBODY)?.succeededAt ?? never, this.#lastSuccess?.at ?? never];
  }

  #historyOf(kind: RequestKind, name: string): RequestHistory {
    const byName = this.#histories.get(kind) ?? new Map<string, RequestHistory>();
    const history = byName.get(name) ?? new RequestHistory();
    this.#histories.set(kind, byName.set(name, history));
    return history;
  }
}
