// Virtual time: a queue of events, ordered by time and then by when they were scheduled. Time jumps to the next event,
// and an event itself takes no time. So an idle minute costs almost nothing. No real clock is read.
//
// No two events have the same order, which makes every run repeatable. Events without a delay are frequent, so they
// bypass the heap in a plain list. That keeps the order: a heap event that is due now was scheduled earlier than any
// event in the list, and runs first.

interface Planned {
  readonly at: number;
  readonly order: number;
  readonly run: () => void;
}

/** The first millisecond of every simulation. */
const START_MS = 1_700_000_000_000;

export class EventQueue {
  /** Milliseconds since 1970, whole ones. */
  now = START_MS;
  readonly start = START_MS;
  /** Events that have happened. */
  happened = 0;
  /** Events scheduled in advance, as a binary heap by (at, order). */
  readonly #queue: Planned[] = [];
  /** Events scheduled without a delay, in order, and how many of them have run. */
  readonly #atOnce: Planned[] = [];
  #atOnceDone = 0;
  #order = 0;

  /** Schedules an event in `ms` whole milliseconds; at once if `ms` is 0 or less. */
  after(ms: number, run: () => void): void {
    const planned = { at: this.now + Math.max(0, ms), order: this.takeOrder(), run };
    if (ms <= 0) this.#atOnce.push(planned);
    else this.plan(planned);
  }

  /** Reserves a position in the scheduling order, for a later call of `plan`. */
  takeOrder(): number {
    return this.#order++;
  }

  plan(planned: Planned): void {
    const queue = this.#queue;
    let i = queue.length;
    queue.push(planned);
    while (i > 0) {
      const parent = (i - 1) >> 1;
      if (!isBefore(planned, queue[parent]!)) break;
      queue[i] = queue[parent]!;
      i = parent;
    }
    queue[i] = planned;
  }

  /** Runs until the condition holds. False if `ms` of virtual time pass first. A negative `ms` counts as 0. */
  until(condition: () => boolean, ms: number): boolean {
    const end = this.now + Math.max(0, ms);
    while (!condition()) {
      const next = this.#next(end);
      if (next === undefined) {
        this.now = end;
        return condition();
      }
      this.now = Math.max(this.now, next.at);
      this.happened += 1;
      next.run();
    }
    return true;
  }

  run(ms: number): void {
    this.until(() => false, ms);
  }

  /** Undefined if no event is due by `end`. */
  #next(end: number): Planned | undefined {
    const first = this.#queue[0];
    // Events scheduled in advance run before those scheduled at this moment.
    if (first !== undefined && first.at <= this.now) {
      this.#pop();
      return first;
    }
    if (this.#atOnce.length > 0) {
      const next = this.#atOnce[this.#atOnceDone]!;
      this.#atOnceDone += 1;
      if (this.#atOnceDone === this.#atOnce.length) {
        this.#atOnce.length = 0;
        this.#atOnceDone = 0;
      }
      return next;
    }
    if (first === undefined || first.at > end) return undefined;
    this.#pop();
    return first;
  }

  #pop(): void {
    const queue = this.#queue;
    const last = queue.pop()!; // the queue is not empty
    const { length } = queue;
    if (length === 0) return;
    let i = 0;
    for (;;) {
      let least = 2 * i + 1;
      if (least >= length) break;
      if (least + 1 < length && isBefore(queue[least + 1]!, queue[least]!)) least += 1;
      if (!isBefore(queue[least]!, last)) break;
      queue[i] = queue[least]!;
      i = least;
    }
    queue[i] = last;
  }
}

/** Rings once, at the time that was set last. Resetting is cheap, because only the earliest time is queued. */
export class Alarm {
  readonly #timeline: EventQueue;
  readonly #ring: () => void;
  #at = 0;
  #order = -1;
  /** This alarm's entry in the queue, if any. */
  #queued: { readonly at: number; readonly order: number } | null = null;

  constructor(timeline: EventQueue, ring: () => void) {
    this.#timeline = timeline;
    this.#ring = ring;
  }

  /** Replaces the previous time with `ms` from now, at least 1. */
  set(ms: number): void {
    this.#at = this.#timeline.now + ms;
    this.#order = this.#timeline.takeOrder();
    if (this.#queued === null || this.#queued.at > this.#at) this.#enqueue();
  }

  #enqueue(): void {
    const at = this.#at;
    const order = this.#order;
    this.#queued = { at, order };
    this.#timeline.plan({ at, order, run: () => this.#look(order) });
  }

  #look(order: number): void {
    if (order !== this.#queued?.order) return;
    this.#queued = null;
    if (order === this.#order) this.#ring();
    else this.#enqueue();
  }
}

const isBefore = (a: Planned, b: Planned): boolean => (a.at !== b.at ? a.at < b.at : a.order < b.order);

const SAMPLE_MS = 20;

/**
 * Returns the same condition, computed only once in 20 ms of virtual time.
 * It is for conditions that cost more than an event.
 */
export function sampled(clock: { readonly now: number }, condition: () => boolean): () => boolean {
  let dueAt = clock.now;
  let held = false;
  return () => {
    if (clock.now >= dueAt) [dueAt, held] = [clock.now + SAMPLE_MS, condition()];
    return held;
  };
}
