// The simulator's metadata for a signed message: the epoch in which it was signed, whether receivers may skip its
// verification, and whether the checks have seen it. The metadata is stored outside the message object, because cores
// keep those objects as part of their state.
//
// The table is keyed by the signature's array, which copies of a message share. A copy may have other content, so only
// the very object that was signed may skip verification. A receiver that numbers the sender anew gets a separate entry.

import type { Bytes } from '../../crypto/bytes.ts';
import { encodePayload } from '../../protocol/wire/codec.ts';
import {
  asVerified,
  type ReplicaMessage,
  type SignedMessage,
  type Verified,
} from '../../protocol/wire/replica-messages.ts';

export interface SigningFacts {
  /** The signed object itself. Another object with the same signature may have any content. */
  readonly of: SignedMessage<unknown>;
  /** The epoch to which the sender's number refers. */
  readonly epoch: number;
  /**
   * True if a member signed the message and it contains no proofs. Receivers in the same epoch may skip verification.
   */
  readonly trusted: boolean;
  /** True if the checks have seen the message. A retransmission is the same object. */
  looked: boolean;
}

/** By signature, which copies of a message share. */
const factsBySignature = new WeakMap<Bytes, SigningFacts>();

export function withSigningFacts<S extends SignedMessage<unknown>>(
  of: S,
  { epoch, trusted }: Pick<SigningFacts, 'epoch' | 'trusted'>,
): S {
  factsBySignature.set(of.signature, { of, epoch, trusted, looked: false });
  return of;
}

/** Returns a copy whose sender's number refers to this epoch, so that a relay into another epoch is translated. */
export const numberedIn = <S extends SignedMessage<unknown>>(epoch: number, signed: S): S =>
  withSigningFacts({ ...signed, signature: Uint8Array.from(signed.signature) }, { epoch, trusted: false });

/** Undefined unless the facts were recorded for this very object. */
export function signingFactsOf(signed: SignedMessage<unknown>): SigningFacts | undefined {
  const facts = factsBySignature.get(signed.signature);
  return facts?.of === signed ? facts : undefined;
}

/** Returns the epoch of the sender's number. Undefined if no replica has signed or received the message. */
export const originOf = ({ signature }: SignedMessage<unknown>): number | undefined =>
  factsBySignature.get(signature)?.epoch;

/**
 * Returns a substitute for a signed message. Also replaces the payload, because a recording stores only that, and a
 * replay must get the same input.
 */
export const heardInstead = (signed: SignedMessage<unknown>, message: ReplicaMessage): Verified<ReplicaMessage> =>
  asVerified({ ...signed, message, payload: encodePayload(message) });
