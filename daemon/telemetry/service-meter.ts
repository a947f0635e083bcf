// Measures the requests of one node's users. The client API, the HTTP API and the application's own submitter call
// `beginRequest` when a request arrives, and give its result when the answer is known.
//
// The meter judges nobody: it passes the requests of the node's users to own-users.ts. It keeps the metrics, the
// usual time of each kind of request, and the node's *activity*, which is the time of the last success and the refusals
// since then (inspect/why/activity.ts).

import { APP_FAILURES, OWN_PATHS } from '../../client/app-forms.ts';
import {
  type Activity,
  isSlow,
  LISTED_REFUSALS,
  median,
  overdueMs,
  type RequestKind,
  type ServiceFigures,
} from '../inspect/why/service.ts';
import type { Meter } from '../ports.ts';
import { CALLERS, HUNG_UP, type OwnUser, OwnUserJudge, PROBED, SERVED, WITHDRAWN } from './own-users.ts';

export { HUNG_UP, PROBED, SERVED, WITHDRAWN };

/** Returns the result for an application's answer. Its own refusals, such as "no funds", all have one result. */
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

const RECENT_MS = 10_000;
const BURST_MS = 100;
const SAMPLES = { min: 3, max: 5 };
/** One sample a second is kept, so the past covers about ten busy minutes. */
const PAST_MAX = 600;

/** A `guest` is admitted, but has no name. A `browser` looks at single blocks, and counts only in the metrics. */
export type Caller = OwnUser | 'guest' | 'browser';

export interface OpenRequest {
  /** Takes `SERVED`, `PROBED`, `WITHDRAWN`, or the code of a failure. Only the first call counts. */
  end(result: string): void;
  /** After `end`, counts the request anew, as if it had just arrived. The next `end` then counts too. */
  reopen(): void;
  /** Begins the wait for a further answer to the same request. Its time counts from the same arrival. */
  beginFollowUp(kind: RequestKind): OpenRequest;
}

type Samples = readonly { readonly at: number; readonly ms: number }[];

const recentSamples = (samples: Samples, now: number): Samples => samples.filter(({ at }) => now - at <= RECENT_MS);

const medianIfEnough = (samples: readonly number[]): number | null =>
  samples.length < SAMPLES.min ? null : (median(samples, (ms) => ms) ?? null);

/** The times of one kind of request. */
class Latencies {
  latest: Samples = [];
  usualMs: number | null = null;
  readonly #past: number[] = [];
  #learnsAt = Number.NEGATIVE_INFINITY;

  /** Slow answers enter the past ten times more rarely, so that a trouble does not soon look usual. */
  record(kind: RequestKind, ms: number, now: number): void {
    // The burst after an outage is one sample.
    if (now - (this.latest.at(-1)?.at ?? Number.NEGATIVE_INFINITY) <= BURST_MS) return;
    this.latest = [...this.latest, { at: now, ms }].slice(-SAMPLES.max);
    if (now < this.#learnsAt && this.usualMs !== null) return;
    this.#learnsAt = now + (isSlow({ kind, ms, usualMs: this.usualMs }) ? 10_000 : 1_000);
    if (this.#past.push(ms) > PAST_MAX) this.#past.shift();
    this.usualMs = medianIfEnough(this.#past);
  }
}

export class ServiceMeter {
  readonly judge: OwnUserJudge;
  readonly #meter: Pick<Meter, 'count' | 'observe'>;
  readonly #now: () => number;
  readonly #latencies = new Map<RequestKind, Latencies>();
  #orderedAt: number | null = null;
  #writes: Samples = [];
  #succeededAt: number | null = null;
  #timerThrewAt = Number.NEGATIVE_INFINITY;
  /** By code. The code that was seen longest ago comes first. */
  readonly #refusalsSinceSuccess = new Map<string, { count: number; firstAt: number; lastAt: number }>();

  /** `now` is a monotonic clock, in milliseconds. */
  constructor(meter: Pick<Meter, 'count' | 'observe'>, viewTimeoutMs: () => number, now = () => performance.now()) {
    this.#meter = meter;
    this.#now = now;
    this.judge = new OwnUserJudge(() => overdueMs(viewTimeoutMs()), now);
  }

  /** Notes a block with submissions. */
  onBlockOrdered(): void {
    this.#orderedAt = this.#now();
  }

  /** The time since the last block with submissions. Null if none has been decided since the start. */
  get quietMs(): number | null {
    return this.#orderedAt === null ? null : Math.round(this.#now() - this.#orderedAt);
  }

  onTimerThrew(): void {
    this.#timerThrewAt = this.#now();
    this.#meter.count('synod_user_requests_total', { kind: 'outcome', result: 'timer-threw' });
  }

  get timerThrewMsAgo(): number {
    return this.#now() - this.#timerThrewAt;
  }

  /** Notes an answer that was no service. Callers need this only for strangers, whose answers are a mere hint. */
  recordRefusal(code: string): void {
    const now = this.#now();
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

  /** Every request must be ended. */
  beginRequest(caller: Caller, kind: RequestKind, arrivedAt = this.#now()): OpenRequest {
    const user = caller === 'guest' && !this.judge.hasTokens ? { name: CALLERS } : caller;
    const tellJudge = typeof user === 'object' ? this.judge.beginRequest(user, kind) : undefined;

    let isOpen = true;
    let reopened: OpenRequest | undefined;
    const reopen = () => {
      reopened ??= this.beginRequest(caller, kind);
    };
    const end = (result: string) => {
      if (!isOpen) return reopened?.end(result);
      isOpen = false;
      tellJudge?.(result);
      if (result !== PROBED && result !== WITHDRAWN) this.#recordResult(caller, kind, result, arrivedAt);
    };
    return { end, reopen, beginFollowUp: (kind) => this.beginRequest(caller, kind, arrivedAt) };
  }

  #recordResult(caller: Caller, kind: RequestKind, result: string, arrivedAt: number): void {
    const now = this.#now();
    this.#meter.count('synod_user_requests_total', { kind, result });
    if (result === SERVED) this.#meter.observe('synod_user_request_ms', now - arrivedAt, { kind });
    if (caller === 'browser') return;
    if (result !== SERVED) return this.recordRefusal(result);

    this.#succeededAt = now;
    if (this.#refusalsSinceSuccess.size > 0) this.#refusalsSinceSuccess.clear();

    // A guest can make its own reads as slow as it likes.
    if (caller === 'guest' && kind !== 'receipt' && kind !== 'outcome') return;
    const latencies = this.#latencies.get(kind) ?? new Latencies();
    this.#latencies.set(kind, latencies);
    latencies.record(kind, Math.round(now - arrivedAt), now);
  }

  /** `waitingMs`: the age of the oldest bundle in the mempool. `writingMs`: the age of the synced write in progress. */
  collectFigures(waitingMs: number, writingMs: number): ServiceFigures {
    const now = this.#now();
    this.#writes = [...recentSamples(this.#writes, now), { at: now, ms: writingMs }];
    return {
      waitingMs,
      activity: this.activity,
      quietMs: this.quietMs,
      writeMs: Math.max(...this.#writes.map(({ ms }) => ms)),
      requests: [...this.#latencies].map(([kind, { latest, usualMs }]) => ({
        kind,
        ms: medianIfEnough(recentSamples(latest, now).map(({ ms }) => ms)),
        usualMs,
      })),
    };
  }
}
