// The key with which a ledger's user signs transactions. To the replicas such a transaction is opaque bytes: only the
// application checks the signature, with `readSigned`.
//
// A transaction is the public key (32 bytes), the signature (64), the envelope (32) and the body as JSON.
// The envelope has three fields, and lies outside the body so that a ledger may use every name:
//   nonce (8)     A ledger applies one transaction for each nonce of a signer, so a replay has no effect.
//   expires (8)   No block with a later time applies the transaction, so an open question ends.
//   salt (16)     Two equal payments have different bytes, so the outcome of one cannot pass for that of the other.
// The signature also covers the chain id, so it is invalid on any other chain.

import { type Bytes, concat, toHex } from '../crypto/bytes.ts';
import { stringifyPortable } from '../crypto/exact-json.ts';
import { encodeUtf8 } from '../crypto/utf8.ts';
import { domainTag, LayoutWriter } from '../protocol/base/layout.ts';
import { SecretKey, signBytes } from './keypair.ts';

const tag = domainTag('synod-v1:user');
const SALT_BYTES = 16;
/** The offset of the envelope in a transaction. */
export const ENVELOPE_AT = 96;
/** The offset of the salt in a transaction. */
export const SALT_AT = ENVELOPE_AT + 16;
/** The offset of the body in a transaction. */
export const BODY_AT = SALT_AT + SALT_BYTES;
/** The default time from signing to expiry. */
export const LIFETIME_MS = 60_000;

/** The fields that a user signs beside the body. `ledger.as(user).send` chooses them for you. */
export interface UserEnvelope {
  /** The number of this signer's earlier transactions that have an outcome. */
  readonly nonce: number;
  /** The last block time that may apply it, in milliseconds since 1970. Default: in a minute, by this host's clock. */
  readonly expires?: number;
  /** 16 bytes. Default: random ones. Give your own only in a test that must repeat. */
  readonly salt?: Bytes;
}

/** [MAP-3] A user's signature holds on one chain, and never as a vote, a bundle or a frame. */
export const userSigningBytes = (chainId: Bytes, content: Bytes): Bytes => concat(tag, chainId, content);

/** The Ed25519 key with which a user of a ledger signs transactions. The ledger checks them with `readSigned`. */
export class UserKey {
  readonly #secret: SecretKey;
  /** The public key in hex. `readSigned` returns it as `signer`. */
  readonly id: string;

  /**
   * Derives the key from a seed. The same seed always gives the same key.
   * @param seed 32 secret random bytes
   * @throws KeyError `key-seed-invalid` if the seed does not have 32 bytes
   */
  constructor(seed: Bytes | SecretKey) {
    this.#secret = seed instanceof SecretKey ? seed : SecretKey.fromSeed(seed);
    this.id = toHex(this.#secret.publicKey);
  }

  /**
   * Returns a transaction. Each call returns another one, also for the same arguments.
   * Most programs call `ledger.as(user).send(body)` instead, which chooses the envelope.
   *
   * @throws TypeError if the nonce or the expiry is no whole number from 0 on
   * @throws SyntaxError with the code `json-inexact` if JSON would change the body [EXACT-1]. Examples are NaN, a
   *   bigint, a Date, and a number beyond 2^53 - 1. Write those as strings.
   */
  sign(chainId: Bytes, body: Readonly<Record<string, unknown>>, envelope: UserEnvelope): Bytes {
    const { nonce, expires = Date.now() + LIFETIME_MS, salt } = Object(envelope);
    if (![nonce, expires].every((each) => Number.isSafeInteger(each) && each >= 0))
      throw new TypeError('sign(chainId, body, { nonce, expires }) needs whole numbers from 0 on');
    const fields = new LayoutWriter(BODY_AT - ENVELOPE_AT).u64(nonce).u64(expires);
    fields.bytes(salt ?? crypto.getRandomValues(new Uint8Array(SALT_BYTES)), SALT_BYTES);
    const content = concat(fields.done(), encodeUtf8(stringifyPortable(body)));
    return concat(this.#secret.publicKey, signBytes(this.#secret, userSigningBytes(chainId, content)), content);
  }
}
