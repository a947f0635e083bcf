// Replaces keypair.ts in a browser ("browser" in package.json), with @noble/ed25519 instead of node:crypto. Ed25519 is
// deterministic, so the signatures are the same.
//
// The secret is on the JavaScript heap here, behind a private field. A browser stores no key files, so this version
// cannot export a seed.

import { getPublicKey, hashes, sign } from '@noble/ed25519';
import { sha512 } from '@noble/hashes/sha2.js';
import { type Bytes, toHex } from '../crypto/bytes.ts';
import { KeyError } from './errors.ts';

hashes.sha512 = sha512;

export const SEED_BYTES = 32;

let seedOf: (secret: SecretKey) => Bytes;

export class SecretKey {
  readonly #seed: Bytes;
  readonly publicKey: Bytes;

  static {
    seedOf = (secret) => secret.#seed;
  }

  private constructor(seed: Bytes) {
    this.#seed = seed;
    this.publicKey = getPublicKey(seed);
  }

  static generate(): SecretKey {
    return new SecretKey(crypto.getRandomValues(new Uint8Array(SEED_BYTES)));
  }

  static fromSeed(seed: Bytes): SecretKey {
    if (seed.length !== SEED_BYTES) throw new KeyError('key-seed-invalid', { length: seed.length });
    return new SecretKey(Uint8Array.from(seed));
  }

  toString(): string {
    return `SecretKey(of ${toHex(this.publicKey)})`;
  }

  toJSON(): { readonly publicKey: string; readonly secret: 'redacted' } {
    return { publicKey: toHex(this.publicKey), secret: 'redacted' };
  }
}

/** Signs any bytes, and returns 64 bytes. Only for keys/, whose signers control the input. */
export const signBytes = (secret: SecretKey, bytes: Bytes): Bytes => sign(bytes, seedOf(secret));
