// Lets the same code read from an asynchronous log and from a synchronous one. server.ts needs that, because the
// daemon's log returns promises, and the simulator must stay synchronous to be deterministic.
//
// An `async` function always returns a promise, so the code is written as a generator instead. `run` drives the
// generator, and becomes asynchronous only at the first read that returns a promise.

export type Eventually<T> = T | Promise<T>;

/** A computation that reads and returns a T. Write it like an async function, with `yield* now(…)` for `await`. */
export type Reading<T> = Generator<unknown, T, unknown>;

/** Waits for a read and returns its result. */
export function* now<T>(read: Eventually<T>): Reading<T> {
  return (yield read) as T; // `run` gives back what it resolves to
}

/** Returns the result directly if every read is synchronous, otherwise a promise. */
export function run<T>(reading: Reading<T>, read?: unknown): Eventually<T> {
  for (let next = reading.next(read); ; next = reading.next(next.value)) {
    if (next.done === true) return next.value;
    if (next.value instanceof Promise) return next.value.then((value: unknown) => run(reading, value));
  }
}

/**
 * Returns the same computation, which tells `spent` how long each of its steps took. Waiting for a read does not count.
 */
export function* timed<T>(reading: Reading<T>, stopwatch: () => () => number, spent: (ms: number) => void): Reading<T> {
  for (let read: unknown; ; ) {
    const elapsed = stopwatch();
    const next = reading.next(read);
    spent(elapsed());
    if (next.done === true) return next.value;
    read = yield next.value;
  }
}
