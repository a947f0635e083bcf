// The key with which a ledger's user signs transactions. To the replicas such a transaction is opaque bytes: only the
// application checks the signature, with `readSigned`.
//
// A transaction is the public key (32 bytes), the signature (64), the envelope, and the body as JSON.
// The envelope lies outside the body, so that a ledger may use every name:
//   start (8), expires (8)   Only a block with a time in this span applies the transaction, so an open question ends.
//   length (1), id           A ledger applies one transaction for each id of a signer, so a repeat has no effect.
// The signature also covers the chain id, so it is invalid on any other chain.

import { type Bytes, concat, copyIfBytes, toHex } from '../crypto/bytes.ts';
import { stringifyPortable } from '../crypto/exact-json.ts';
import { encodeUtf8, isWellFormed } from '../crypto/utf8.ts';
import { domainTag, LayoutWriter } from '../protocol/base/layout.ts';
import { KeyError } from './errors.ts';
import { SecretKey, signBytes } from './keypair.ts';

const tag = domainTag('synod-v1:user');
/** The offset of the envelope in a transaction. */
export const ENVELOPE_AT = 96;
/** The offset of the id in a transaction. */
export const ID_AT = ENVELOPE_AT + 17;
export const ID_BYTES_MAX = 128;
/** The time from a transaction's start to its expiry. `max` is a rule of every ledger, and the others are the SDK's. */
export const LIFETIME_MS = { min: 10_000, usual: 60_000, max: 3_600_000 } as const;

/** The fields that a user signs beside the body. `ledger.as(user).send` chooses the times for you. */
export interface UserEnvelope {
  /** Names the payment among those of its signer, in 1 to 128 bytes of UTF-8. */
  readonly id: string;
  /** The first and the last block time that may apply it, in milliseconds since 1970, at most an hour apart. */
  readonly start: number;
  readonly expires: number;
}

export const isValidTransactionId = (id: unknown): boolean =>
  typeof id === 'string' && id !== '' && isWellFormed(id) && encodeUtf8(id).length <= ID_BYTES_MAX;

/** [FATE-1] True if both times are whole numbers, in order, and at most the longest lifetime apart. */
export const hasValidLifetime = ({ start, expires }: UserEnvelope): boolean =>
  [start, expires, expires - start].every((each) => Number.isSafeInteger(each) && each >= 0) &&
  expires - start <= LIFETIME_MS.max;

/** [MAP-3] A user's signature holds on one chain, and never as a vote, a bundle or a frame. */
export const userSigningBytes = (chainId: Bytes, content: Bytes): Bytes => concat(tag, chainId, content);

function deriveKey(given: Bytes): SecretKey {
  const seed = copyIfBytes(given);
  if (seed === undefined) throw new KeyError('key-seed-invalid', { need: 'a Uint8Array' });
  try {
    return SecretKey.fromSeed(seed);
  } finally {
    seed.fill(0);
  }
}

/** The Ed25519 key with which a user of a ledger signs transactions. The ledger checks them with `readSigned`. */
export class UserKey {
  readonly #secret: SecretKey;
  /** The public key in hex. `readSigned` returns it as `signer`. */
  readonly id: string;

  /**
   * Derives the key from a seed. The same seed always gives the same key.
   * @param seed 32 secret random bytes
   * @throws KeyError `key-seed-invalid` unless the seed is a Uint8Array of 32 bytes
   */
  constructor(seed: Bytes | SecretKey) {
    this.#secret = seed instanceof SecretKey ? seed : deriveKey(seed);
    this.id = toHex(this.#secret.publicKey);
  }

  /**
   * Returns a transaction. By default it expires in a minute by this host's clock, and starts an hour before that.
   * Most programs call `ledger.as(user).send(body)` instead, which chooses the envelope.
   *
   * @throws TypeError if the chain id or the envelope is invalid
   * @throws SyntaxError with the code `json-inexact` if JSON would change the body [EXACT-1]. Examples are NaN, a
   *   bigint, a Date, and a number beyond 2^53 - 1. Write those as strings.
   */
  sign(
    chainId: Bytes,
    body: Readonly<Record<string, unknown>>,
    envelope: Partial<UserEnvelope> & { id: string },
  ): Bytes {
    const {
      id,
      expires = Date.now() + LIFETIME_MS.usual,
      start = Math.max(0, expires - LIFETIME_MS.max),
    } = Object(envelope);
    if (!isValidTransactionId(id) || !hasValidLifetime({ id, start, expires }))
      throw new TypeError('sign(chainId, body, { id, start, expires }) needs an id, and times at most an hour apart');

    const chain = copyIfBytes(chainId);
    if (chain?.length !== 32) throw new TypeError('sign(chainId, ...) needs the chain id as a Uint8Array of 32 bytes');

    const name = encodeUtf8(id);
    const fields = new LayoutWriter(ID_AT - ENVELOPE_AT).u64(start).u64(expires).u8(name.length);
    const content = concat(fields.done(), name, encodeUtf8(stringifyPortable(body)));
    return concat(this.#secret.publicKey, signBytes(this.#secret, userSigningBytes(chain, content)), content);
  }
}
