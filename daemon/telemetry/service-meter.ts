// Counts what the users of one node ask for and what they get. The client API, the HTTP API and the
// application's own submitter call `beginRequest` when a request arrives, and its result when the answer is known.
// The meter knows no causes, so it also sees an outage that nobody has thought of. Its figures describe the network's
// users. The requests of this node's own users also go to own-users.ts, which decides this node's status.
//
// For each kind of request, a user is in one of three states:
//   served   Its last answer was the one that it asked for.
//   failing  It has had only failures for three seconds, which leaves time for a retry. Or it is overdue: it has open
//            requests, and none was answered for `overdueMs`.
//   unlisted It has had no answer for a while, and is not overdue. So the status recovers without traffic.
//
// Only the answer that was asked for is a success. A mild failure, such as a ledger's refusal, counts once it repeats.
// A request that never arrives cannot fail here, so the meter also keeps its *activity*: the time of the last success,
// and the refusals since then (inspect/why/activity.ts). The fields `habits` and `answer` are frozen in `/v1/why`, and
// only the health status of release 0.4 depends on them.
//
// Memory is bounded, because a caller must be known to get a name: all other permitted callers are `ANONYMOUS`.
//
// Counting requests instead of users would let one busy client decide the status. Counting a ledger's signers would see
// the customers behind one token. But anybody can make signers, and a node would have to understand each application's
// transactions.
//
// Example: every payment throws. `shop` is served for `receipt`, and failing for `outcome` with the code `app-threw`.

import { APP_FAILURES, OWN_PATHS } from '../../client/app-forms.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import type { NodeFacts } from '../inspect/why/checks.ts';
import {
  type Activity,
  type Habit,
  isMildFailure,
  isSlow,
  LISTED_REFUSALS,
  LISTED_USERS,
  MEMORY_MS,
  median,
  mostFrequent,
  OUTAGE_USERS,
  overdueMs,
  RETRY_MS,
  type RequestFigures,
  type RequestKind,
  type ServiceFigures,
} from '../inspect/why/service.ts';
import type { Meter } from '../ports.ts';
import { OwnUserMeter } from './own-users.ts';

/** The callers that need no token and no grant. They count as one user, because one person can pose as many. */
export const ANONYMOUS = 'anonymous';
export const SERVED = 'served';
/** The result of a request that says nothing about the service, unless it has waited half the overdue time. */
export const WITHDRAWN = 'withdrawn';
/** The result of a no-op that was ordered. It shows that the node works, but serves no user. */
export const PROBED = 'probed';
/** The connection has ended before the answer. */
export const HUNG_UP = 'hung-up';

/** Returns the result for an application's answer. Its own refusal, such as "no funds", is a mild failure. */
export function classifyAppAnswer(refused = ''): string {
  if (refused === '') return SERVED;
  return APP_FAILURES.includes(refused) ? refused : 'app-refused';
}

const FATE_PATHS: readonly string[] = Object.values(OWN_PATHS).filter((path) => path !== OWN_PATHS.list);

/**
 * Returns the kind of a query to the application. A user who pays also reads fates, so those count apart:
 * otherwise they would hide that every read of a value fails.
 */
export const kindOfQuery = (path: string): RequestKind => (FATE_PATHS.includes(path) ? 'fate' : 'value');

/** Mild failures count after this many in a row, over this time. */
const STREAK = { answers: 3, ms: 6_000 };
/** A habit covers between one and two of these periods, and is forgotten after one without a success. */
const HABIT_MS = 1_200_000;
/** These callers have no regular pattern of requests. */
const WITHOUT_HABITS = [ANONYMOUS, 'application', 'operator'];
const ANSWERS_KEPT = 32;
/** No trial sees failing outcomes, and users may come rarely. So outcomes are remembered for longer. */
const retentionMsOf = (kind: RequestKind): number => (kind === 'outcome' ? 180_000 : MEMORY_MS);
/** A user whose credential stops working still counts for this long, because that may be an operator's mistake. */
const KNOWN = { ms: 300_000, max: 4_096 };
/** An operator's change is also refused if another copy of it has just succeeded. */
const OF_CHANGE = /^(control|grant)-refused$/;
/** Anybody can get these errors at will, so they count only for a user with a name. */
const SELF_MADE =
  /^(busy|client-quota|bad-request|hung-up|\w+-pruned|(body|bundle|content|position|query|request|transactions?)-)/;
const RECENT_MS = 10_000;
/** The weight of each answer in a user's shares, and the shares of retries and of failures that are reported. */
const SHARE = { weight: 1 / 8, retries: 0.3, failures: 0.75 };
/** A user is named if so many of its reads have been open at every look for this long. */
const CROWD = { reads: 16, ms: 1_000 };
const BURST_MS = 100;
const SAMPLES = { min: 3, max: 5 };
/** One sample a second is kept, so the past covers about ten busy minutes. */
const PAST_MAX = 600;

export interface OpenRequest {
  /** Takes `SERVED`, `PROBED`, `WITHDRAWN`, or the code of a failure. Only the first call counts. */
  end(result: string): void;
  /** After `end`, counts the request anew, as if it had just arrived. The next `end` then counts too. */
  reopen(): void;
  /** Begins the wait for a further answer to the same request. Its time counts from the same arrival. */
  beginFollowUp(kind: RequestKind): OpenRequest;
}

class UserStats {
  open = 0;
  /** Since when the open requests have had no answer. */
  waitsFrom = 0;
  answeredAt = Number.NEGATIVE_INFINITY;
  failure: { readonly code: string; readonly from: number } | undefined;
  /** The share of the successes that followed a failure. */
  retries = 0;
  /** The share of all answers that failed, and the last failure. */
  failures = { share: 0, code: '' };
  /** The answers since the last success. */
  #streak = { answers: 0, from: 0 };
  /** The successes of the current period, and of the one before. */
  #periods: { from: number; to: number; beatAt: number; beats: number; successes: number }[] = [];

  recordAnswer(result: string, now: number, memoryMs: number): void {
    // A user that returns after a pause begins anew.
    if (now - this.answeredAt > memoryMs)
      Object.assign(this, { failure: undefined, retries: 0, failures: { share: 0, code: '' } });
    this.answeredAt = now;
    this.waitsFrom = now;

    const streak = this.#streak;
    if (result === SERVED) this.#recordSuccess(now);
    else if (streak.answers++ === 0) streak.from = now;

    // A mild failure counts only when it repeats. A timer's exception counts at once, because nobody retries a timer.
    if (isMildFailure(result) && result !== 'timer-threw') {
      const isLasting = streak.answers >= STREAK.answers && now - streak.from >= STREAK.ms;
      this.failure = isLasting ? { code: result, from: streak.from } : undefined;
      return;
    }

    if (result === SERVED) this.retries += SHARE.weight * (Number(this.failure !== undefined) - this.retries);
    else this.failures.code = result;
    this.failures.share += SHARE.weight * (Number(result !== SERVED) - this.failures.share);
    this.failure = result === SERVED ? undefined : { code: result, from: this.failure?.from ?? now };
  }

  #recordSuccess(now: number): void {
    this.#streak.answers = 0;
    if (!this.#periods[0] || now - this.#periods[0].from > HABIT_MS)
      this.#periods = [{ from: now, to: now, beatAt: now, beats: 1, successes: 0 }, ...this.#periods.slice(0, 1)];
    const period = this.#periods[0]!;
    if (now - period.beatAt >= 1_000) Object.assign(period, { beatAt: now, beats: period.beats + 1 });
    period.to = now;
    period.successes += 1;
  }

  successHistory(name: string, now: number): Habit[] {
    const [last, before] = this.#periods;
    if (last === undefined || WITHOUT_HABITS.includes(name)) return [];
    const ages = { firstMsAgo: Math.round(now - (before ?? last).from), lastMsAgo: Math.round(now - last.to) };
    const successes = last.successes + (before?.successes ?? 0);
    return [{ name, successes, beats: last.beats + (before?.beats ?? 0), ...ages }];
  }

  /** Returns no entry while the user is neither served nor failing. */
  toReportEntry(name: string, now: number, limitMs: number, memoryMs: number): RequestFigures['users'] {
    const isOverdue = this.open > 0 && now - this.waitsFrom > limitMs;
    const found = isOverdue ? { code: 'overdue', from: this.waitsFrom + limitMs / 2 } : this.failure;
    const failure = found && { code: found.code, ms: Math.round(now - found.from) };
    const ageMs = Math.round(now - (isOverdue ? this.waitsFrom : this.answeredAt));
    const mustRetry = this.retries > SHARE.retries;
    if (!isOverdue && ageMs > memoryMs) return [];

    // A rare success among many failures is no service.
    if (mustRetry && this.failures.share > SHARE.failures)
      return [{ name, ageMs, mustRetry, failure: { code: this.failures.code, ms: ageMs + RETRY_MS } }];

    const mayRetry = failure !== undefined && failure.code !== 'overdue' && failure.ms < RETRY_MS;
    const hasNoSuccess = failure === undefined && now - (this.#periods[0]?.to ?? Number.NEGATIVE_INFINITY) > memoryMs;
    if (mayRetry || hasNoSuccess) return mustRetry ? [{ name, ageMs, mustRetry }] : [];
    return [{ name, ageMs, failure, mustRetry }];
  }
}

type Samples = readonly { readonly at: number; readonly ms: number }[];

const recentSamples = (samples: Samples, now: number): Samples => samples.filter(({ at }) => now - at <= RECENT_MS);

const medianIfEnough = (samples: readonly number[]): number | null =>
  samples.length < SAMPLES.min ? null : (median(samples, (ms) => ms) ?? null);

/** The users and the times of one kind of request. */
class RequestStats {
  readonly users = new Map<string, UserStats>();
  latest: Samples = [];
  usualMs: number | null = null;
  readonly #pastLatencies: number[] = [];
  #learnsAt = Number.NEGATIVE_INFINITY;

  /** Slow answers enter the past ten times more rarely, so that a trouble does not soon look usual. */
  recordLatency(kind: RequestKind, ms: number, now: number): void {
    // The burst after an outage is one sample.
    if (now - (this.latest.at(-1)?.at ?? Number.NEGATIVE_INFINITY) <= BURST_MS) return;
    this.latest = [...this.latest, { at: now, ms }].slice(-SAMPLES.max);
    if (now < this.#learnsAt && this.usualMs !== null) return;
    this.#learnsAt = now + (isSlow({ kind, ms, usualMs: this.usualMs }) ? 10_000 : 1_000);
    if (this.#pastLatencies.push(ms) > PAST_MAX) this.#pastLatencies.shift();
    this.usualMs = medianIfEnough(this.#pastLatencies);
  }
}

export class ServiceMeter {
  readonly ownUsers: OwnUserMeter;
  readonly #meter: Pick<Meter, 'count' | 'observe'>;
  readonly #overdueMs: () => number;
  readonly #now: () => number;
  readonly #tallies = new Map<RequestKind, RequestStats>();
  readonly #namesByCredential = new BoundedCache<{ readonly name: string; readonly at: number }>(KNOWN.max);
  #orderedAt: number | null = null;
  #writes: Samples = [];
  #crowdedSince: number | undefined;
  readonly #refusals: { readonly at: number; readonly code: string }[] = [];
  #succeededAt: number | null = null;
  #lastFailure: { readonly kind: RequestKind; readonly answer: string; readonly at: number } | undefined;
  /** By code. The code that was seen longest ago comes first. */
  readonly #refusalsSinceSuccess = new Map<string, { count: number; firstAt: number; lastAt: number }>();

  /** `now` is a monotonic clock, in milliseconds. */
  constructor(meter: Pick<Meter, 'count' | 'observe'>, viewTimeoutMs: () => number, now = () => performance.now()) {
    this.#meter = meter;
    this.#overdueMs = () => overdueMs(viewTimeoutMs());
    this.#now = now;
    this.ownUsers = new OwnUserMeter(now);
  }

  /** Notes a block with submissions. */
  onBlockOrdered(): void {
    this.#orderedAt = this.#now();
  }

  /** Notes an answer that was no service. Callers need this only for strangers, whose answers are a mere hint. */
  recordRefusal(code: string): void {
    const now = this.#now();
    if (this.#refusals.push({ at: now, code }) > ANSWERS_KEPT) this.#refusals.shift();

    const byCode = this.#refusalsSinceSuccess;
    const { count = 0, firstAt = now } = byCode.get(code) ?? {};
    byCode.delete(code);
    byCode.set(code, { count: count + 1, firstAt, lastAt: now });
    if (byCode.size > LISTED_REFUSALS) byCode.delete(byCode.keys().next().value!);
  }

  /** [WHY-26] The last success at this node, and the refusals since then. */
  get activity(): Activity {
    const now = this.#now();
    const msAgo = (at: number) => Math.round(now - at);
    return {
      lastSuccessMsAgo: this.#succeededAt === null ? null : msAgo(this.#succeededAt),
      refusals: [...this.#refusalsSinceSuccess].map(([code, { count, firstAt, lastAt }]) => ({
        code,
        count,
        firstMsAgo: msAgo(firstAt),
        lastMsAgo: msAgo(lastAt),
      })),
    };
  }

  get lastFailure(): NodeFacts['lastFailure'] {
    return this.#lastFailure && { ...this.#lastFailure, msAgo: this.#now() - this.#lastFailure.at };
  }

  /** Returns the name that a credential has now, or had lately. Undefined for a stranger. Give no secret. */
  resolveUserName(credential: string, name: string | undefined): string | undefined {
    if (name !== undefined) this.#namesByCredential.set(credential, { name, at: this.#now() });
    const known = this.#namesByCredential.get(credential);
    return known && this.#now() - known.at < KNOWN.ms ? known.name : undefined;
  }

  /** `name` has 1 to 32 characters of a-z, 0-9 and -. The caller must end every request. */
  beginRequest(name: string, kind: RequestKind, arrivedAt = this.#now()): OpenRequest {
    return this.#beginRequest({ name, isOwn: false }, kind, arrivedAt);
  }

  /** The same for one of this node's own users. */
  beginOwnRequest(name: string, kind: RequestKind): OpenRequest {
    return this.#beginRequest({ name, isOwn: true }, kind, this.#now());
  }

  #beginRequest(caller: { name: string; isOwn: boolean }, kind: RequestKind, arrivedAt: number): OpenRequest {
    const { name, isOwn } = caller;
    const own = isOwn ? this.ownUsers.beginRequest(name, kind) : undefined;
    const tally = this.#tallies.get(kind) ?? new RequestStats();
    const user = tally.users.get(name) ?? new UserStats();
    this.#tallies.set(kind, tally);
    tally.users.set(name, user);
    if (user.open++ === 0) user.waitsFrom = this.#now();

    let isOpen = true;
    let reopened: OpenRequest | undefined;
    const reopen = () => {
      reopened ??= this.#beginRequest(caller, kind, this.#now());
    };
    const end = (given: string) => {
      if (!isOpen) return reopened?.end(given);
      isOpen = false;
      user.open -= 1;

      const now = this.#now();
      if (OF_CHANGE.test(given)) return own?.end(null);
      if (given === PROBED) return own?.pass();
      if (given !== SERVED && given !== WITHDRAWN) this.recordRefusal(given);

      const limitMs = this.#overdueMs() / (given === WITHDRAWN || given === HUNG_UP ? 2 : 1);
      const isLate = now - arrivedAt > limitMs;
      const isSelfInflicted = name === ANONYMOUS && SELF_MADE.test(given) && !(isLate && given === HUNG_UP);
      if (isSelfInflicted) return;

      // A late read has failed. A late submission has not, because every outage ends with those.
      // But if further outcomes wait behind a late one, the application does not keep up.
      const isDone =
        (given === SERVED || isMildFailure(given)) && (kind === 'receipt' || (kind === 'outcome' && user.open === 0));
      const result = !isDone && isLate ? 'overdue' : given;
      if (result === SERVED) own?.succeed();
      else own?.end(result === WITHDRAWN ? null : result);
      if (result === WITHDRAWN) return;

      user.recordAnswer(result, now, retentionMsOf(kind));
      this.#meter.count('synod_user_requests_total', { kind, result });
      // Nobody retries a timer, so its exception is a lasting loss.
      const isGrave = result !== SERVED && (!isMildFailure(result) || result === 'timer-threw');
      if (isGrave) this.#lastFailure = { kind, answer: result, at: now };
      if (result !== SERVED) return;

      this.#succeededAt = now;
      if (this.#refusalsSinceSuccess.size > 0) this.#refusalsSinceSuccess.clear();
      this.#meter.observe('synod_user_request_ms', now - arrivedAt, { kind });
      tally.recordLatency(kind, Math.round(now - arrivedAt), now);
    };
    return { end, reopen, beginFollowUp: (kind) => this.#beginRequest(caller, kind, arrivedAt) };
  }

  /** `waitingMs`: the age of the oldest bundle in the mempool. `writingMs`: the age of the synced write in progress. */
  collectFigures(waitingMs: number, writingMs: number): ServiceFigures {
    const now = this.#now();
    this.#writes = [...recentSamples(this.#writes, now), { at: now, ms: writingMs }];
    return {
      waitingMs,
      ...this.#detectHeavyReader(now),
      activity: this.activity,
      answer: mostFrequent(this.#refusals.flatMap(({ at, code }) => (now - at < MEMORY_MS ? code : []))),
      quietMs: this.#orderedAt === null ? null : Math.round(now - this.#orderedAt),
      writeMs: Math.max(...this.#writes.map(({ ms }) => ms)),
      requests: [...this.#tallies].map(([kind, { users, latest, usualMs }]) => ({
        kind,
        ms: medianIfEnough(recentSamples(latest, now).map(({ ms }) => ms)),
        usualMs,
        users: this.#sampleUsers(users, now, retentionMsOf(kind)),
        // Users ask for fates mostly in trouble.
        habits: kind === 'fate' ? [] : this.#listSuccessHistories(users, now),
      })),
    };
  }

  #listSuccessHistories(users: Map<string, UserStats>, now: number): Habit[] {
    const all = [...users].flatMap(([name, user]) => user.successHistory(name, now));
    return all.sort((a, b) => b.beats - a.beats).slice(0, LISTED_USERS);
  }

  #detectHeavyReader(now: number): Pick<ServiceFigures, 'readers'> {
    const users = (['fate', 'value', 'block'] as const).flatMap((kind) => [...(this.#tallies.get(kind)?.users ?? [])]);
    const [most] = users.filter(([, { open }]) => open >= CROWD.reads).sort(([, a], [, b]) => b.open - a.open);
    this.#crowdedSince = most && (this.#crowdedSince ?? now);
    return most && now - this.#crowdedSince! >= CROWD.ms ? { readers: { name: most[0], open: most[1].open } } : {};
  }

  /** Returns a sample of the users. It is taken by name, so all nodes list the same users. */
  #sampleUsers(users: Map<string, UserStats>, now: number, memoryMs: number): RequestFigures['users'] {
    for (const [name, { open, answeredAt }] of users) if (open === 0 && now - answeredAt > HABIT_MS) users.delete(name);
    const all = [...users].flatMap(([name, user]) => user.toReportEntry(name, now, this.#overdueMs(), memoryMs));
    const rest = all.sort((a, b) => (a.name < b.name ? -1 : 1)).splice(LISTED_USERS);
    return [...all, ...rest.filter(({ failure }) => failure).slice(0, OUTAGE_USERS)];
  }
}
