// Keeps the headline of a network overview still, so that a person can read it. overview.ts passes each new health
// status through here. No I/O.
//
// There are two rules. A different status or first cause is shown only after a difference has lasted for a second. A
// cause that keeps returning stays in the list, marked "again and again", until it has been absent for 15 s. The
// beginning or end of an outage, and a proven fault, are not delayed. Only in the first seconds of an epoch does an
// outage wait too, because the latest reports are then of the old epoch, and do not count.

import type { Judgement, ToldCause } from '../why/health-types.ts';
import { symptomCodes } from '../why/ranking.ts';

/**
 * A change must last this long, unless it is proven, an outage begins or ends, or nothing was known.
 * A clean leadership transfer is over sooner.
 */
export const SETTLE_MS = 1_000;
/** A member needs this long to enter a new epoch, and to be asked again. */
export const NEW_EPOCH_MS = 4_000;
/** A cause that returns twice, each time within this time, stays until it has been absent as long. */
const FLAP_MS = 15_000;

const provenCodes: readonly string[] = ['fork', 'false-report', 'proven-faulty'];

const keyOf = ({ code, who, isClaim }: ToldCause): string => `${code} ${who} ${isClaim}`;

function shapeOf({ code, causes: [first] }: Judgement): string {
  return `${code === 'idle' ? 'served' : code} ${first === undefined ? '' : keyOf(first)}`;
}

export class Steady {
  readonly #seen = new Map<string, { readonly told: ToldCause; readonly at: number; readonly returns: number }>();
  #lookedAt = Number.NEGATIVE_INFINITY;
  #shown: Judgement | null = null;
  #differsSince: number | null = null;
  /** When the health checker last went from one epoch to another. */
  epochAt = Number.NEGATIVE_INFINITY;

  get isSettling(): boolean {
    return this.#differsSince !== null;
  }

  /** Returns the judgement to show. `now` is monotonic. */
  next(fresh: Judgement, now: number): Judgement {
    const latest = { ...fresh, causes: this.#withFlapping(fresh.causes, now) };
    const shown = this.#shown;
    const [first] = latest.causes;

    const isNews = latest.isOutage !== shown?.isOutage || shown.network.state === 'unreachable';
    const isEarly = latest.isOutage && shown?.isOutage === false && now - this.epochAt < NEW_EPOCH_MS;
    const isUrgent = (isNews && !isEarly) || provenCodes.includes(first?.code ?? '');
    if (shown !== null && shapeOf(shown) !== shapeOf(latest) && !isUrgent) {
      this.#differsSince ??= now;
      if (isEarly || now - this.#differsSince < SETTLE_MS) return shown;
    }

    this.#differsSince = null;
    this.#shown = latest;
    return latest;
  }

  #withFlapping(causes: readonly ToldCause[], now: number): ToldCause[] {
    for (const [key, { at }] of this.#seen) if (now - at > FLAP_MS) this.#seen.delete(key);

    const isRoot = ({ code, isClaim }: ToldCause) => !isClaim && !symptomCodes.includes(code);
    for (const told of causes.filter(isRoot)) {
      const { at = this.#lookedAt, returns = 0 } = this.#seen.get(keyOf(told)) ?? {};
      this.#seen.set(keyOf(told), { told, at: now, returns: returns + Number(at < this.#lookedAt) });
    }
    this.#lookedAt = now;

    const flapping = [...this.#seen.values()].filter(({ returns }) => returns >= 2).map(({ told }) => told);
    const others = causes.filter((told) => !flapping.includes(told));
    const position = others.findIndex((each) => !isRoot(each));
    const marked = flapping.map((told) => ({ ...told, words: `repeatedly, ${told.words}` }));
    return others.toSpliced(position < 0 ? others.length : position, 0, ...marked);
  }
}
