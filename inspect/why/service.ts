// Measures what the users of one node get: how long submissions wait, how many are refused, and how long a decision
// takes now and usually. The figures go into the node's report, and health.ts computes the health status from them.
//
// No fixed limit suits every network, so "slow" is relative: five times this node's usual time, and more than 250 ms.
// Both times are medians, so one outlier changes neither. No I/O: the caller gives the time, in monotonic milliseconds.

import type { Explanation } from '../../protocol/explanation.ts';

/** [WHY-13] All times are in ms. */
export interface ServiceFigures {
  /** The wait of the oldest submission that could be ordered; 0 if there is none. */
  readonly waitingMs: number;
  /** The time since a block with submissions was decided here; null if none was since the start. */
  readonly quietMs: number | null;
  /** Valid submissions that were refused in the present spell, and the time from the first to the last. */
  readonly refused: number;
  readonly refusedMs: number;
  /**
   * The median time from submission to decision: of the last seconds, and of this node's past.
   * Null without enough samples.
   */
  readonly commitMs: number | null;
  readonly usualMs: number | null;
  /** The longest synced write that was seen in the last seconds. */
  readonly writeMs: number;
}

const RECENT_MS = 10_000;
const BURST_MS = 100;
const COMMITS_MAX = 5;
const SAMPLES_MIN = 3;
/** One sample a second is kept, so the past covers about ten busy minutes. */
const PAST_MAX = 600;
const SLOW_FACTOR = 5;
const SLOW_MS_MIN = 250;
/** So many accepted submissions end any spell of refusals. */
const ARREARS_MAX = 8;

/** Users have lost their service if they wait this long. A view change takes less. */
export const outageMs = (timeoutMs: number): number => Math.min(30_000, Math.max(3_000, 3 * timeoutMs));

export const isSlow = (ms: number, usualMs: number | null): boolean =>
  usualMs !== null && ms > Math.max(SLOW_MS_MIN, SLOW_FACTOR * usualMs);

/** Returns the middle item, which a minority cannot push to an extreme. */
export const median = <Item>(items: readonly Item[], rank: (item: Item) => number): Item | undefined =>
  items.toSorted((a, b) => rank(a) - rank(b))[items.length >> 1];

const typical = (samples: readonly number[]): number | null =>
  samples.length < SAMPLES_MIN ? null : (median(samples, (ms) => ms) ?? null);

type Samples = readonly { readonly at: number; readonly ms: number }[];

const recent = (samples: Samples, now: number): Samples => samples.filter(({ at }) => now - at <= RECENT_MS);

export class ServiceMeter {
  #orderedAt: number | null = null;
  #spell: { readonly from: number; to: number; count: number; arrears: number } | null = null;
  #commits: Samples = [];
  #writes: Samples = [];
  readonly #past: number[] = [];
  #learnsAt = Number.NEGATIVE_INFINITY;

  ordered(now: number): void {
    this.#orderedAt = now;
  }

  accepted(): void {
    if (this.#spell !== null && --this.#spell.arrears === 0) this.#spell = null;
  }

  /** Call this only if the fault is not the submitter's. */
  refused(now: number): void {
    this.#spell = this.#spellAt(now) ?? { from: now, to: now, count: 0, arrears: 0 };
    this.#spell.to = now;
    this.#spell.count += 1;
    this.#spell.arrears = Math.min(ARREARS_MAX, this.#spell.arrears + 1);
  }

  /**
   * Takes a few samples a second.
   * Slow ones enter the past ten times more rarely, so that a trouble does not soon look usual.
   */
  committed(ms: number, now: number): void {
    // The burst after an outage is one sample.
    this.#commits = [...this.#commits.filter(({ at }) => now - at > BURST_MS), { at: now, ms }].slice(-COMMITS_MAX);
    if (now < this.#learnsAt && this.#past.length >= SAMPLES_MIN) return;
    this.#learnsAt = now + (isSlow(ms, typical(this.#past)) ? 10_000 : 1_000);
    if (this.#past.push(ms) > PAST_MAX) this.#past.shift();
  }

  /** `writingMs`: the age of the synced write in progress. */
  read(now: number, waitingMs: number, writingMs: number): ServiceFigures {
    this.#writes = [...recent(this.#writes, now), { at: now, ms: writingMs }];
    const spell = this.#spellAt(now);
    return {
      waitingMs,
      quietMs: this.#orderedAt === null ? null : Math.round(now - this.#orderedAt),
      refused: spell?.count ?? 0,
      refusedMs: spell === null ? 0 : Math.round(spell.to - spell.from),
      commitMs: typical(recent(this.#commits, now).map(({ ms }) => ms)),
      usualMs: typical(this.#past),
      writeMs: Math.max(...this.#writes.map(({ ms }) => ms)),
    };
  }

  #spellAt(now: number) {
    return this.#spell !== null && now - this.#spell.to <= RECENT_MS ? this.#spell : null;
  }
}

/** Estimates the service of a core without a meter: one that is simulated or recorded. */
export function estimatedService({ at, pool, waits }: Explanation): ServiceFigures {
  const waitingMs = pool.bundles === 0 ? 0 : Math.max(0, ...waits.map(({ since }) => at - since));
  return { waitingMs, quietMs: null, refused: 0, refusedMs: 0, commitMs: null, usualMs: null, writeMs: 0 };
}
