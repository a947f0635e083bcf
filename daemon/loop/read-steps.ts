// Lets the same code read from an asynchronous log and from a synchronous one. fetch-server.ts needs that, because the
// daemon's log returns promises, and the simulator must stay synchronous to be deterministic.
//
// An `async` function always returns a promise, so the code is written as a generator instead. `runReads` drives the
// generator, and becomes asynchronous only at the first read that returns a promise.

export type MaybePromise<T> = T | Promise<T>;

/**
 * A computation that reads and returns a T. Write it like an async function, with `yield* awaitRead(…)` for `await`.
 */
export type ReadSteps<T> = Generator<unknown, T, unknown>;

/** Waits for a read and returns its result. */
export function* awaitRead<T>(read: MaybePromise<T>): ReadSteps<T> {
  return (yield read) as T; // `runReads` gives back what it resolves to
}

/** Returns the result directly if every read is synchronous, otherwise a promise. */
export function runReads<T>(reading: ReadSteps<T>, read?: unknown): MaybePromise<T> {
  for (let next = reading.next(read); ; next = reading.next(next.value)) {
    if (next.done === true) return next.value;
    if (next.value instanceof Promise) return next.value.then((value: unknown) => runReads(reading, value));
  }
}

/**
 * Returns the same computation, which tells `onStepMs` how long each of its steps took.
 * Waiting for a read does not count.
 */
export function* withStepTiming<T>(
  reading: ReadSteps<T>,
  stopwatch: () => () => number,
  onStepMs: (ms: number) => void,
): ReadSteps<T> {
  for (let read: unknown; ;) {
    const elapsed = stopwatch();
    const next = reading.next(read);
    onStepMs(elapsed());
    if (next.done === true) return next.value;
    read = yield next.value;
  }
}
