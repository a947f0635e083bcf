// Signs and sends a user's payments: `ledger.as(user).send(body, { id })`.
//
// The ledger applies each pair of signer and id once (fate.ts), so a sender stores nothing, and its calls need no
// order.
// It needs only a block time, from which a transaction's start and expiry are counted. All senders of a client share
// one proved time for half a minute. The user's clock only measures how old that time is.
//
// A call signs one transaction. It never signs again by itself: if the program has slept for days, the ledger may have
// forgotten the id. Only the caller knows when it first tried, and with that time safe-repeat.ts checks each attempt.
//
// Example: a user clicks "Pay" with the id `order-7`, and her browser is killed. She clicks again in another browser.
// The ledger ignores the second transaction, and the call returns the outcome of the first, with its proof.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { stringifyPortable } from '../../crypto/exact-json.ts';
import { ID_BYTES_MAX, isValidTransactionId, LIFETIME_MS, type UserEnvelope } from '../../keys/user-key.ts';
import { ClientError, refuseUnknownOptions } from '../errors.ts';
import { randomBytes } from '../runtime.ts';
import type { Fate } from './fate.ts';
import type { BodyOf, Typed } from './ledger-types.ts';

/** A `UserKey`, or a wallet that signs in another way. */
export interface Signer {
  /** The name that the ledger's `read` returns as `signer`. */
  readonly id: string;
  sign(chainId: Bytes, body: Readonly<Record<string, unknown>>, envelope: UserEnvelope): Bytes | Promise<Bytes>;
}

export interface SendOptions {
  /**
   * Names the payment, such as an order's number, in 1 to 128 bytes of UTF-8. The ledger applies one transaction with
   * this signer and id. A ledger that forgets ids also needs `firstAttemptAt`. Default: a random id.
   */
  readonly id?: string | undefined;
  /**
   * The time of the first attempt with this `id`, in milliseconds since 1970. Store `Date.now()` before that attempt,
   * and give the same value to every attempt, also to the first. At most one of them then has an effect, however late
   * the others come. A ledger that has always kept its ids for ever does not need this time.
   */
  readonly firstAttemptAt?: number | undefined;
  /** The time from now to the expiry: 10 seconds to an hour. Default: 60,000. */
  readonly lifetimeMs?: number;
}

/** Sends the transactions of one user. {@link LedgerClient.as} returns it. */
export interface UserSender<L = unknown> {
  /**
   * On success, which is the status `applied`, the ledger is proved to have applied this body once under its id.
   * The call signs the body, submits it, and returns its fate. Calls that are not awaited have no order.
   * After `unknown`, `never` or an exception, call again with the same `id` and `firstAttemptAt`. After `refused`, use
   * a new id.
   *
   * @throws {@link ClientError} `repeat-unsafe` if an earlier attempt may have paid, and this one could pay again.
   *   This call has sent nothing. Do not repeat it.
   * @throws {@link ClientError} `first-attempt-missing` if the ledger forgets ids, and `id` comes without
   *   `firstAttemptAt`. This call has sent nothing.
   * @throws {@link ClientError} `first-attempt-ahead` if `firstAttemptAt` is over half an hour after the chain's time.
   *   This call has sent nothing.
   * @throws {@link ClientError} otherwise only if this call has sent nothing: `option-invalid`, `option-unknown`,
   *   `transaction-too-large`, `transaction-invalid`, `query-refused`, or a code of {@link LedgerClient.value}.
   * @throws whatever the signer throws, also before anything is sent.
   */
  send(body: BodyOf<L>, options?: SendOptions): Promise<Typed<Fate, L, 'apply'>>;
}

const TIME_KEPT_MS = 30_000;
// biome-ignore lint/plugin: a monotonic clock stands still while a device sleeps
const now = () => Date.now();

/**
 * Returns the arguments of `send` with their defaults. The body is a copy, which the caller cannot change any more.
 * @throws ClientError `option-unknown` or `option-invalid`, also if JSON would change the body [EXACT-1]
 */
export function parseSendArguments(body: unknown, options: SendOptions = {}) {
  refuseUnknownOptions(options, { id: true, firstAttemptAt: true, lifetimeMs: true });
  const { id = toHex(randomBytes(16)), firstAttemptAt, lifetimeMs = LIFETIME_MS.usual } = options;
  const { min, max } = LIFETIME_MS;
  if (!isValidTransactionId(id))
    throw new ClientError('option-invalid', { option: 'id', need: `1 to ${ID_BYTES_MAX} bytes of text` });
  if (!Number.isInteger(lifetimeMs) || lifetimeMs < min || lifetimeMs > max)
    throw new ClientError('option-invalid', { option: 'lifetimeMs', min, max });

  if (firstAttemptAt !== undefined) {
    const option = 'firstAttemptAt';
    const isTime = Number.isSafeInteger(firstAttemptAt) && firstAttemptAt >= 0;
    if (!isTime) throw new ClientError('option-invalid', { option, need: 'whole milliseconds since 1970' });
    if (options.id === undefined) throw new ClientError('option-invalid', { option, need: "the order's `id` too" });
  }

  try {
    const isOwnId = options.id !== undefined;
    return { id, isOwnId, firstAttemptAt, lifetimeMs, body: JSON.parse(stringifyPortable(body)) };
  } catch (error) {
    throw new ClientError('option-invalid', { option: 'body', because: Object(error).message });
  }
}

/** A recent block time, which all payments of a client share. */
export class ChainTimeCache {
  readonly #fetchTime: () => Promise<number>;
  #cached: { readonly time: number; readonly at: number } | undefined;
  #pendingFetch: Promise<{ readonly time: number; readonly at: number }> | undefined;

  constructor(fetchTime: () => Promise<number>) {
    this.#fetchTime = fetchTime;
  }

  /** [FATE-6] Returns the start and the expiry of a transaction that is signed now. Rejects if `fetchTime` does. */
  async validityPeriod(lifetimeMs: number): Promise<Omit<UserEnvelope, 'id'>> {
    if (this.#cached === undefined || Math.abs(now() - this.#cached.at) > TIME_KEPT_MS) {
      this.#pendingFetch ??= this.#fetchTime()
        .then((time) => ({ time, at: now() }))
        .finally(() => (this.#pendingFetch = undefined));
      this.#cached = await this.#pendingFetch;
    }

    const { time, at } = this.#cached;
    return { start: time, expires: time + Math.min(LIFETIME_MS.max, Math.abs(now() - at) + lifetimeMs) };
  }

  /** Replaces the shared time with one that has just been proved. */
  update(time: number): void {
    this.#cached = { time, at: now() };
  }

  invalidate(): void {
    this.#cached = undefined;
  }
}
