// Decides whether one more attempt to pay an order is safe: `send(body, { id, firstAttemptAt })`.
//
// The problem: a ledger applies an id once, but may forget the id later (apps/ledger/used-ids.ts). A repeat after that
// time pays again. No fate can warn the user: after `unknown` or an exception there is no proof, and `never` is about
// one attempt only. The order's age does not decide either. Each ledger chooses how long it keeps ids, and may change
// that time. A busy ledger drops an id at a random later block, and a quiet one at its next block.
//
// Let E be the order's *earliest start*: half an hour before its first attempt. An attempt is signed only if its start
// is a proved block time from E on, and one of these holds:
//   a. The attempt expires within an hour after E. That is the usual case, and needs no read.
//   b. The id's bucket shows that the id is unused since E.
//   c. The id's bucket keeps a use of the id until the attempt's expiry.
// The bucket comes from a certified state that is not older than the start.
//
// At most one attempt of an order then has an effect. Let A be the attempt that uses the id first, at the time U.
// U is not before A's start, and so not before E. Every ledger keeps the id at least until U plus an hour. Let B be
// any other attempt, signed earlier or later. The id is kept until B's expiry, so each later block ignores B:
//   - Under a, B expires by E plus an hour.
//   - Under b, B's bucket is from before A's use. So B's start is not after U, and B lives for at most an hour.
//   - Under c, the bucket says so.
//
// The argument compares only block times, and needs no fresh state. So it holds if a liar shows an old state, holds B
// back until its expiry, or orders the attempts in reverse; and if the chain's time stands still or jumps.
//
// The caller's clock only chooses E. If that clock is over half an hour ahead, the first attempt is refused.
// If the clock is behind, repeats are refused that much sooner. An attempt with a random id is covered only if no
// block before E has executed it.
//
// A caller's own id without `firstAttemptAt` needs a ledger that keeps ids for ever. If the state says that of all ids,
// the attempt is safe: an earlier use is kept, and a later one is not before the start, and so is kept until the expiry.
// If the ledger keeps only its newer ids for ever, the order may be as old as the chain, so b or c must hold with E = 0.
//
// A ledger keeps an id for its `safeRepeatMs` and one more hour, and the half hour comes out of that hour. So with a
// clock that is right to half an hour, no attempt is refused until `safeRepeatMs` after the first one.
//
// Example: order-7 is paid on Monday at 12:00, so E is 11:30. On Tuesday at 12:00 the bucket keeps the id until 13:00,
// and a repeat gets the first outcome. On Wednesday the id is unused only since Monday at 12:00, so a repeat is
// refused. If the order was never paid, a quiet ledger may still show the id as unused since E, and the repeat pays.

import { LIFETIME_MS, type UserEnvelope } from '../../keys/user-key.ts';
import { ClientError } from '../errors.ts';
import { FOR_EVER, findIdUse, hashSignerAndId, type IdBucket, parseIdUse, unusedSince } from './id-bucket.ts';

/** The caller's clock may be this far ahead of the chain's time. */
const CLOCK_AHEAD_MS_MAX = 1_800_000;

/** The facts that all attempts of one payment share. */
export interface Order {
  readonly signer: string;
  readonly id: string;
  /** By the caller's clock, in milliseconds since 1970. */
  readonly firstAttemptAt: number;
}

type Attempt = Pick<Order, 'signer'> & UserEnvelope;

/** Returns the block time before which no attempt of an order may start. */
export const earliestStart = (firstAttemptAt: number): number => Math.max(0, firstAttemptAt - CLOCK_AHEAD_MS_MAX);

/**
 * [FATE-11] Throws unless an attempt of this order may start at this block time.
 * @throws ClientError `first-attempt-ahead`
 */
export function requireStartAllowed(chainTime: number, firstAttemptAt: number): void {
  if (chainTime < earliestStart(firstAttemptAt))
    throw new ClientError('first-attempt-ahead', { firstAttemptAt, chainTime });
}

/** [FATE-11] True if every ledger keeps any use of the id by this order until the attempt's expiry. */
export const expiresInFirstHour = ({ expires, firstAttemptAt }: Order & UserEnvelope): boolean =>
  expires <= earliestStart(firstAttemptAt) + LIFETIME_MS.max;

/**
 * [FATE-11] Throws unless the attempt can be signed without a risk that its order is paid twice.
 * @param bucket the bucket of the attempt's id, in a state whose time is at least the attempt's start
 * @throws ClientError `first-attempt-ahead` or `repeat-unsafe`
 */
export function requireSafeAttempt(attempt: Order & UserEnvelope, bucket: IdBucket): void {
  const { id, start, firstAttemptAt } = attempt;
  requireStartAllowed(start, firstAttemptAt);
  if (expiresInFirstHour(attempt)) return;

  if (!isUnpaidOrKept(attempt, bucket, earliestStart(firstAttemptAt)))
    throw new ClientError('repeat-unsafe', {
      id,
      firstAttemptAt,
      unusedSince: unusedSince(bucket, hashSignerAndId(attempt)),
    });
}

/**
 * [FATE-13] Throws unless an attempt is safe however old its order is, and the ledger keeps new ids for ever.
 * @param bucket as for `requireSafeAttempt`
 * @param keepsNewIds false if the state does not say so. The bucket's latest id may still show such a promise.
 * @throws ClientError `first-attempt-missing`
 */
export function requireLastingId(attempt: Attempt, bucket: IdBucket, keepsNewIds: boolean): void {
  const latest = bucket.records.at(-1);
  const isForEver = keepsNewIds || (latest !== undefined && parseIdUse(latest).keptUntil === FOR_EVER);
  if (!isForEver || !isUnpaidOrKept(attempt, bucket, 0))
    throw new ClientError('first-attempt-missing', { id: attempt.id });
}

/** True if the bucket shows that the id is unused since this time, or keeps a use of it until the attempt's expiry. */
function isUnpaidOrKept(attempt: Attempt, bucket: IdBucket, since: number): boolean {
  const name = hashSignerAndId(attempt);
  const use = findIdUse(bucket, name);
  return unusedSince(bucket, name) <= since || (use !== undefined && attempt.expires <= use.keptUntil);
}
