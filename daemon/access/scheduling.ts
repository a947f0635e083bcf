// [BUD-7] The owners of work, and the order of the work inside one time account (budget.ts).
//
// All users behind a balancer or a token share a time account. In order of arrival, one greedy user would delay all
// others, and after a stall the node would answer thousands who have long left. So each waiting step has an *owner*: a
// request or a connection. A step leaves the queue with its owner, and the connection that has cost least goes first.
//
// Example: A keeps reading pages that cost 30 ms, and B values that cost 3 ms. B gets ten turns for each one of A.

import { type Deferred, deferred } from '../shared/deferred.ts';

/** Ends work whose owner has left, or for which a queue has no room. This is not a bug, so one instance serves all. */
export const ABANDONED = new Error('the work has no owner, or no place in its queue');

/** The lifetime of a request or a connection. Work that it owns is cancelled with it. */
export class RequestScope {
  /** The owners of one connection share their turns. */
  readonly connection: object;
  /** Each function ends one piece of work, such as a step in a queue. */
  readonly cancelCallbacks = new Set<() => void>();
  isCancelled = false;
  /** Made on demand, because most requests never wait for it. */
  #cancelled: Deferred<void> | undefined;

  constructor(connection: object) {
    this.connection = connection;
  }

  get cancelled(): Promise<void> {
    this.#cancelled ??= deferred();
    if (this.isCancelled) this.#cancelled.resolve();
    return this.#cancelled.promise;
  }

  readonly cancel = (): void => {
    this.isCancelled = true;
    this.#cancelled?.resolve();
    for (const drop of this.cancelCallbacks) drop();
  };

  /** Returns the result of the work. Leaves after `ms`, and throws `ABANDONED` as soon as this owner has left. */
  async withTimeout<Result>(ms: number, work: Promise<Result>): Promise<Result> {
    const timer = setTimeout(this.cancel, ms);
    try {
      return await Promise.race([work, this.cancelled.then(() => Promise.reject(ABANDONED))]);
    } finally {
      clearTimeout(timer);
    }
  }
}

interface Step {
  /** The connection's cost when the step arrived. */
  readonly cost: number;
  readonly owner: RequestScope | undefined;
  readonly resume: () => void;
  readonly abandon?: (reason: Error) => void;
}

export class CheapestFirstQueue {
  /** The cheapest first, and equal ones in order of arrival. */
  readonly #steps: (Step & { readonly drop: () => void })[] = [];

  get size(): number {
    return this.#steps.length;
  }

  has(resume: () => void): boolean {
    return this.#steps.some((step) => step.resume === resume);
  }

  /** Adds a step. If more than `max` wait then, drops the last one, which may be this one. */
  add(given: Step, max = Number.POSITIVE_INFINITY): void {
    const steps = this.#steps;
    const drop = () => {
      steps.splice(steps.lastIndexOf(step), 1);
      step.owner?.cancelCallbacks.delete(drop);
      step.abandon?.(ABANDONED);
    };
    const step = { ...given, drop };

    steps.splice(steps.findLastIndex(({ cost }) => cost <= step.cost) + 1, 0, step);
    step.owner?.cancelCallbacks.add(drop);
    if (step.owner?.isCancelled) drop();
    else if (steps.length > max) steps.at(-1)!.drop();
  }

  /** Lets the first step go on. Returns false if none waits. */
  resumeNext(): boolean {
    const step = this.#steps.shift();
    step?.owner?.cancelCallbacks.delete(step.drop);
    step?.resume();
    return step !== undefined;
  }
}

/**
 * The submissions of one time account, whose cost is known before their turn. Connections get equal shares, and each
 * keeps its order (self-clocked fair queueing: Golestani, INFOCOM 1994).
 */
export class FairSubmissionQueue<Item> {
  /** By `due`: the cost that each connection will have had when the item is done. */
  readonly #waiting: { readonly item: Item; readonly due: number }[] = [];
  readonly #lastDue = new WeakMap<object, number>();
  #virtualTime = 0;

  get first(): Item | undefined {
    return this.#waiting[0]?.item;
  }

  add(item: Item, cost: number, connection: object = this): void {
    const due = Math.max(this.#virtualTime, this.#lastDue.get(connection) ?? 0) + cost;
    this.#lastDue.set(connection, due);
    this.#waiting.splice(this.#waiting.findLastIndex((each) => each.due <= due) + 1, 0, { item, due });
  }

  /** Returns false if the item does not wait here. */
  delete(item: Item): boolean {
    const index = this.#waiting.findIndex((each) => each.item === item);
    if (index === 0) this.#virtualTime = this.#waiting.shift()!.due;
    if (index > 0) this.#waiting.splice(index, 1);
    return index >= 0;
  }
}
