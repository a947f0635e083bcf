// Keeps the headline of a network overview still, so that a person can read it. overview.ts passes each new health
// status through here. No I/O.
//
// There are two rules. A different status or first cause is shown only after a difference has lasted for a second. A
// cause that keeps returning stays in the list, marked "again and again", until it has been absent for 15 s. The
// beginning or end of an outage, and a proven fault, are not delayed. Only in the first seconds of an epoch does an
// outage wait too, because the latest reports are then of the old epoch, and do not count.

import type { DescribedCause, HealthAssessment } from '../why/health-types.ts';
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

const causeKeyOf = ({ code, who, isClaim }: DescribedCause): string => `${code} ${who} ${isClaim}`;

function headlineKeyOf({ code, node, causes: [first] }: HealthAssessment): string {
  const status = code === 'idle' ? 'served' : code;
  return `${node?.isAtFault ? 'own' : status} ${first === undefined ? '' : causeKeyOf(first)}`;
}

export class HeadlineDebouncer {
  readonly #recentCauses = new Map<
    string,
    { readonly told: DescribedCause; readonly at: number; readonly returns: number }
  >();
  #updatedAt = Number.NEGATIVE_INFINITY;
  #shown: HealthAssessment | null = null;
  #differsSince: number | null = null;
  /** When the health checker last went from one epoch to another. */
  epochAt = Number.NEGATIVE_INFINITY;

  get isSettling(): boolean {
    return this.#differsSince !== null;
  }

  /** Returns the judgement to show. `now` is monotonic. */
  debounce(fresh: HealthAssessment, now: number): HealthAssessment {
    // The cause that blocks the own node's users stays first.
    const own = fresh.node?.isAtFault ? fresh.causes.slice(0, 1) : [];
    const tracked = this.#trackFlappingCauses(fresh.causes.slice(own.length), now);
    const others = tracked.filter((cause) => !own.some((each) => causeKeyOf(each) === causeKeyOf(cause)));
    const latest = { ...fresh, causes: [...own, ...others] };
    const shown = this.#shown;
    const [first] = latest.causes;

    const isNews = latest.isOutage !== shown?.isOutage || shown.network.state === 'unreachable';
    const isEarly = latest.isOutage && shown?.isOutage === false && now - this.epochAt < NEW_EPOCH_MS;
    const isUrgent = (isNews && !isEarly) || provenCodes.includes(first?.code ?? '');
    if (shown !== null && headlineKeyOf(shown) !== headlineKeyOf(latest) && !isUrgent) {
      this.#differsSince ??= now;
      if (isEarly || now - this.#differsSince < SETTLE_MS) return shown;
    }

    this.#differsSince = null;
    this.#shown = latest;
    return latest;
  }

  #trackFlappingCauses(causes: readonly DescribedCause[], now: number): DescribedCause[] {
    for (const [key, { at }] of this.#recentCauses) if (now - at > FLAP_MS) this.#recentCauses.delete(key);

    const isRootCause = ({ code, isClaim }: DescribedCause) => !isClaim && !symptomCodes.includes(code);
    for (const told of causes.filter(isRootCause)) {
      const { at = this.#updatedAt, returns = 0 } = this.#recentCauses.get(causeKeyOf(told)) ?? {};
      this.#recentCauses.set(causeKeyOf(told), { told, at: now, returns: returns + Number(at < this.#updatedAt) });
    }
    this.#updatedAt = now;

    const flapping = [...this.#recentCauses.values()].filter(({ returns }) => returns >= 2).map(({ told }) => told);
    const others = causes.filter((told) => !flapping.includes(told));
    const position = others.findIndex((each) => !isRootCause(each));
    const marked = flapping.map((told) => ({ ...told, words: `repeatedly, ${told.words}` }));
    return others.toSpliced(position < 0 ? others.length : position, 0, ...marked);
  }
}
