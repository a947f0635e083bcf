// Counts what this node's own users get: the holders of its tokens, and the keys in its `clients`. Only this node's
// operator makes such users, so no stranger and no other party can cause an outage here, or hide one.
// service-meter.ts passes their requests on, and ../inspect/why/checks.ts judges the figures.
//
// A *streak* is the failures of one kind of request since the last success. Each user has its own streaks, so a served
// user hides no failing one. All users also share a streak, so that many rare users are seen as early as a busy one.
// Open requests count as failures while they are overdue, so that a request without any answer is seen too.
//
// A node cannot see that a user has gone away. So a streak ends after 20 s without a failure, or after two of the
// user's usual pauses if that is longer. After a general outage, each user needs a while to come back with each kind of
// request. So any other success suspends a streak, until one more failure shows that the streak has its own cause.
//
// Example: a ledger submits once a minute, and its grant ends. After its third failure the streak has lasted for two
// minutes. The streak ends with the next success, or two minutes after the ledger's last attempt.

import type { FailingUsers, OwnUsers } from '../inspect/why/checks.ts';
import { isMildFailure, MEMORY_MS, median, RETRY_MS, type RequestKind } from '../inspect/why/service.ts';

const FAILURES_MIN = 3;
/** A usual pause is the median of this many. Answers within `msMin` are one visit. */
const PAUSES = { kept: 5, msMin: 1_000, msMax: 3_600_000 };
const NAMES_MAX = 4;
/** The owner of the shared streaks. No user has this name. */
const EVERYBODY = '';

export interface OwnRequest {
  /** The user has got what it asked for. */
  succeed(): void;
  /** The node has served a no-op. That ends a streak, but does not show that a ledger is served. */
  pass(): void;
  /** Takes the code of a failure, or null if the answer says nothing about the service. */
  end(failure: string | null): void;
}

/** The times of the last successes of any own user: with one kind of request, and with any kind. */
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
  #visitedAt: number | null = null;
  #pauses: number[] = [];
  #streak: Streak | null = null;
  /** The open requests that began after the last success, oldest first. The APIs bound their number. */
  readonly #open = new Set<{ readonly name: string; readonly at: number }>();

  /** An answer counts for this long. */
  get memoryMs(): number {
    return Math.max(MEMORY_MS, 2 * (median(this.#pauses, (ms) => ms) ?? 0));
  }

  isUnused(now: number): boolean {
    return this.#open.size === 0 && now - this.answeredAt > 2 * PAUSES.msMax;
  }

  openRequest(request: { readonly name: string; readonly at: number }): void {
    this.#open.add(request);
  }

  closeRequest(request: { readonly name: string; readonly at: number }, now: number): void {
    this.#open.delete(request);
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
    if (this.#open.size > 0) this.#open.clear();
  }

  hasFailed(name: string): boolean {
    return this.#streak?.names.includes(name) === true;
  }

  /** Returns null unless enough requests have failed, and there was time for a retry. */
  findFailing(now: number, overdueMs: number, successes: OtherSuccesses): Omit<FailingUsers, 'kind'> | null {
    const streak = this.#currentStreak(now);
    const [oldest] = this.#open;
    if (oldest && now - oldest.at > overdueMs && this.#open.size + (streak?.count ?? 0) >= FAILURES_MIN) {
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

export class OwnUserMeter {
  readonly #now: () => number;
  /** By kind and name. The tokens and `clients` bound the names. */
  readonly #histories = new Map<RequestKind, Map<string, RequestHistory>>();
  #lastSuccess: { readonly at: number; readonly history: RequestHistory } | null = null;

  /** `now` is a monotonic clock, in milliseconds. */
  constructor(now: () => number) {
    this.#now = now;
  }

  /** The caller must end the request once. */
  beginRequest(name: string, kind: RequestKind): OwnRequest {
    const request = { name, at: this.#now() };
    const own = this.#historyOf(kind, name);
    const histories = [own, this.#historyOf(kind, EVERYBODY)];
    for (const history of histories) history.openRequest(request);

    const end = (failure: string | null) => {
      const now = this.#now();
      for (const history of histories) {
        history.closeRequest(request, now);
        if (failure !== null && !isMildFailure(failure))
          history.recordFailure(name, failure, now, this.#successesFor(kind));
      }
    };
    const pass = () => {
      end(null);
      for (const history of histories) history.endStreak();
    };
    const succeed = () => {
      pass();
      for (const history of histories) history.succeededAt = own.answeredAt;
      this.#lastSuccess = { at: own.answeredAt, history: own };
    };
    return { succeed, pass, end };
  }

  /** Ends the streaks of a user whose token is revoked. */
  forgetUser(name: string): void {
    for (const byName of this.#histories.values())
      for (const history of byName.values()) if (history.hasFailed(name)) history.endStreak();
  }

  /** Also drops the histories of users that have gone. */
  collectFigures(overdueMs: number): OwnUsers {
    const now = this.#now();
    const failing: FailingUsers[] = [];
    for (const [kind, byName] of this.#histories)
      for (const [name, history] of byName) {
        if (history.isUnused(now)) byName.delete(name);
        const found = history.findFailing(now, overdueMs, this.#successesFor(kind));
        if (found !== null) failing.push({ ...found, kind });
      }

    const success = this.#lastSuccess;
    return {
      servedMsAgo: success && Math.round(now - success.at),
      memoryMs: success?.history.memoryMs ?? MEMORY_MS,
      failing: failing.sort((a, b) => b.ms - a.ms || b.names.length - a.names.length)[0] ?? null,
    };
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
