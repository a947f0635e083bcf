// The key of a ledger's user. synod does not check these signatures: the application does, with client/ledger/user-transaction.ts.

import { type Bytes, concat, toHex } from '../crypto/bytes.ts';
import { encodeUtf8 } from '../crypto/utf8.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { SecretKey, signBytes } from './keypair.ts';

const tag = domainTag('synod-v1:user');

/** [MAP-3] A user's signature holds on one chain, and never as a vote, a bundle or a frame. */
export const userSigningBytes = (chainId: Bytes, body: Bytes): Bytes => concat(tag, chainId, body);

export class UserKey {
  readonly #secret: SecretKey;
  /** The public key in hex. `readSigned` returns it as `signer`. */
  readonly id: string;

  /** @param seed 32 secret random bytes */
  constructor(seed: Bytes) {
    this.#secret = SecretKey.fromSeed(seed);
    this.id = toHex(this.#secret.publicKey);
  }

  /** Returns a transaction: the public key, the signature, and the body as JSON. */
  sign(chainId: Bytes, body: Readonly<Record<string, unknown>>): Bytes {
    const bytes = encodeUtf8(JSON.stringify(body));
    return concat(this.#secret.publicKey, signBytes(this.#secret, userSigningBytes(chainId, bytes)), bytes);
  }
}
