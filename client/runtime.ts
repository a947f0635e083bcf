// The client needs two things from its JavaScript engine: randomness, and a callback at the end of a turn of the loop.
// Both work in Node and in browsers. Random numbers have 53 bits, so that they are exact in a JavaScript number.

import type { Bytes } from '../crypto/bytes.ts';

/** From the system's random source. */
export function randomBytes(length: number): Bytes {
  return globalThis.crypto.getRandomValues(new Uint8Array(length));
}

/** A session id that no other process of this key has: 53 random bits. */
export function randomSessionId(): number {
  const bytes = randomBytes(7);
  let id = bytes[0]! & 0x1f;
  for (let i = 1; i < 7; i++) id = id * 256 + bytes[i]!;
  return id;
}

/** Returns a fresh query number: 53 random bits, never 0. */
export function randomQueryId(): number {
  return Math.max(1, randomSessionId());
}

/** Runs the task after all input that has already arrived is handled. */
export const runAtEndOfTurn: (task: () => void) => void =
  // Browsers have no setImmediate, and use a timer.
  typeof setImmediate === 'function' ? (task) => void setImmediate(task) : (task) => void setTimeout(task, 0);
