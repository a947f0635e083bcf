// Calls this node's own HTTP API every few seconds, as a user would: on a new connection, with a verified certificate,
// and with a token. An idle node has no other evidence that a user could reach it. The call makes no block, and counts
// as no user.
//
// Strangers can hold all connections, and so make the call fail. They must not be able to wake an operator. So a call
// that finds no room or no answer while the API is crowded is marked, and gives only a warning. If the node's users
// fail meanwhile, their own results show the outage.

import { get as getPlain } from 'node:http';
import { get as getSecure, type RequestOptions } from 'node:https';
import { errnoOf } from '../../keys/errors.ts';
import type { NodeFacts } from '../inspect/why/checks.ts';

const PAUSE_MS = 3_000;
const TIMEOUT_MS = 10_000;
const FAILURES_MIN = 2;
const NO_ANSWER = 'no answer';
/** The API says `busy` in this way. */
const BUSY = 'status 503';
/** The errors of a connection that was evicted, or was never served. */
const CROWDING_ERRORS = [NO_ANSWER, 'ECONNRESET', 'EPIPE', 'ETIMEDOUT'];

export interface SelfRequestParts {
  readonly host: string;
  readonly port: number;
  readonly path: string;
  readonly token: string;
  /** Returns the options of a TLS client. Absent if the port speaks plain HTTP. */
  readonly tlsOptions?: (() => RequestOptions) | undefined;
  /** True if callers have had to wait or to make room since this time of `performance.now()`. */
  wasCrowdedSince(time: number): boolean;
  readonly pauseMs?: number;
}

export class SelfRequest {
  readonly #parts: SelfRequestParts;
  readonly #closing = new AbortController();
  #timer: NodeJS.Timeout | undefined;
  #streak: { error: string; since: number; count: number; isCrowded: boolean } | null = null;

  constructor(parts: SelfRequestParts) {
    this.#parts = parts;
    this.#scheduleCall();
  }

  /** Undefined unless the last two calls have failed. */
  get failure(): NodeFacts['selfRequest'] {
    if (this.#streak === null || this.#streak.count < FAILURES_MIN) return undefined;
    const { error, since, isCrowded } = this.#streak;
    return { error, isCrowded, ms: performance.now() - since };
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#closing.abort();
  }

  #scheduleCall(): void {
    if (this.#closing.signal.aborted) return;
    this.#timer = setTimeout(() => void this.#callAndRecord(), this.#parts.pauseMs ?? PAUSE_MS).unref();
  }

  async #callAndRecord(): Promise<void> {
    const beganAt = performance.now();
    const error = await this.#call().catch((thrown) => errnoOf(thrown) ?? NO_ANSWER);
    this.#scheduleCall();
    if (error === null) {
      this.#streak = null;
      return;
    }

    const isCrowded = error === BUSY || (CROWDING_ERRORS.includes(error) && this.#parts.wasCrowdedSince(beganAt));
    // The time of an excused failure must not count for a later one that is not excused.
    const since = this.#streak?.isCrowded === isCrowded ? this.#streak.since : performance.now();
    this.#streak = { error, since, count: (this.#streak?.count ?? 0) + 1, isCrowded };
  }

  /** Returns null for a whole answer with status 200, and otherwise the problem. */
  #call(): Promise<string | null> {
    const { host, port, path, token, tlsOptions } = this.#parts;
    const options = { host, port, path, headers: { authorization: `Bearer ${token}` }, agent: false };
    const { signal } = this.#closing;

    return new Promise((resolve, reject) => {
      const request = (tlsOptions ? getSecure : getPlain)({ ...options, ...tlsOptions?.(), signal }, (answer) => {
        const problem = answer.statusCode === 200 ? null : `status ${answer.statusCode}`;
        answer.on('error', reject).on('end', () => resolve(problem));
        answer.resume();
      });
      const deadline = setTimeout(() => request.destroy(new Error(NO_ANSWER)), TIMEOUT_MS).unref();
      request.on('error', reject).on('close', () => clearTimeout(deadline));
    });
  }
}
