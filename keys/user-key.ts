// The key with which a ledger's user signs transactions. To the replicas such a transaction is opaque bytes: only the
// application checks the signature, with `readSigned`.
//
// A transaction is the public key (32 bytes), the signature (64 bytes) and the body as JSON. The signature covers the
// chain id, so it is invalid on any other chain. It does not prevent a replay on the same chain: the application must
// do that, for example with a counter in the body.

import { type Bytes, concat, toHex } from '../crypto/bytes.ts';
import { encodeUtf8 } from '../crypto/utf8.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { SecretKey, signBytes } from './keypair.ts';

const tag = domainTag('synod-v1:user');

/** [MAP-3] A user's signature holds on one chain, and never as a vote, a bundle or a frame. */
export const userSigningBytes = (chainId: Bytes, body: Bytes): Bytes => concat(tag, chainId, body);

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
  constructor(seed: Bytes) {
    this.#secret = SecretKey.fromSeed(seed);
    this.id = toHex(this.#secret.publicKey);
  }

  /**
   * Returns a transaction: the public key, the signature, and the body as JSON.
   * @throws TypeError if `JSON.stringify` cannot encode the body, for example because it holds a bigint
   */
  sign(chainId: Bytes, body: Readonly<Record<string, unknown>>): Bytes {
    const bytes = encodeUtf8(JSON.stringify(body));
    return concat(this.#secret.publicKey, signBytes(this.#secret, userSigningBytes(chainId, bytes)), bytes);
  }
}
