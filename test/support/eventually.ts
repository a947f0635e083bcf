// The one way in which a test waits.
//
// Processes and sockets work at their own pace, and a busy machine can delay any of them by many seconds. So a test
// never sleeps in order to read a state once. It either waits for a condition with `eventually`, or asserts an
// invariant, which holds at every moment:
//
//   await eventually('the network is healthy', async () => (await synod(['why'])).code === 0);
//
// A rare failure must explain itself, because nobody can repeat it. A wait that fails names its condition, and adds
// the report of each witness. Every `Program` is a witness, and so is every network of programs.

import { setTimeout as pause, setImmediate as turn } from 'node:timers/promises';

/** Only a failing test waits this long, so the default is generous. */
export const PATIENCE_MS = 240_000;
const PAUSE_MS_MAX = 200;
const REPORT_MS_MAX = 10_000;

export interface Witness {
  /** Returns what helps to understand a failed wait, such as a node's log. */
  report(): string | Promise<string>;
  /** Throws if an invariant is broken. Every wait then fails at once. */
  check?(): void;
}

type Truthy<T> = Exclude<T, false | 0 | '' | null | undefined>;

const witnesses = new Set<Witness>();

/** Adds a witness to all waits of this process. Returns the function that removes the witness. */
export function addWitness(witness: Witness): () => void {
  witnesses.add(witness);
  return () => void witnesses.delete(witness);
}

/**
 * Calls `look` until its answer is truthy, and returns that answer. The first call is immediate.
 *
 * @param what the condition in words, such as "node-1 is ready"
 * @param limit the time limit in milliseconds, which also ends a `look` that never answers. If each look does costly
 *   work, pass a fixed pause between two looks instead.
 * @throws if the time is over, if `look` throws, or if a witness finds a broken invariant
 */
export async function eventually<T>(
  what: string,
  look: () => T | PromiseLike<T>,
  limit: number | { readonly pauseMs: number } = PATIENCE_MS,
): Promise<Truthy<T>> {
  const [ms, fixedPauseMs] = typeof limit === 'number' ? [limit] : [PATIENCE_MS, limit.pauseMs];
  const startedAt = performance.now();
  const { promise: timeout, cancel } = rejectAfter(ms);
  try {
    for (;;) {
      const found = await Promise.race([look(), timeout]);
      if (found) return found as Truthy<T>;
      for (const witness of witnesses) witness.check?.();
      // The pauses grow with the wait: a short wait ends promptly, and a long one leaves the processor to the nodes.
      const pauseMs = fixedPauseMs ?? Math.min((performance.now() - startedAt) / 4, PAUSE_MS_MAX);
      await Promise.race([pauseMs < 1 ? turn() : pause(pauseMs), timeout]);
    }
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new Error(`Waited in vain for "${what}": ${reason}\n${await reportOfWitnesses()}`, { cause });
  } finally {
    cancel();
  }
}

/** Returns the nodes' states and the end of each program's output. */
export async function reportOfWitnesses(): Promise<string> {
  const { promise: timeout, cancel } = rejectAfter(REPORT_MS_MAX);
  const one = async (witness: Witness) => Promise.race([witness.report(), timeout]);
  const all = await Promise.all([...witnesses].map((witness) => one(witness).catch((error) => `no report: ${error}`)));
  cancel();
  return all.filter((report) => report !== '').join('\n');
}

function rejectAfter(ms: number): { promise: Promise<never>; cancel(): void } {
  let timer: NodeJS.Timeout | undefined;
  const promise = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${ms} ms have passed`)), ms);
  });
  // The time may run out while nobody races this promise.
  promise.catch(() => {});
  return { promise, cancel: () => clearTimeout(timer) };
}
