// The secret half of an Ed25519 key (RFC 8032), and `signBytes`, the only function that signs with it. Read this file
// first in keys/.
//
// The problem. A signature on the wrong bytes can make an honest replica guilty, and a secret in a log line is lost for
// good. So code outside keys/ can neither read a secret nor sign bytes of its own choice:
//   - The secret lives in a KeyObject, outside the JavaScript heap, behind a private field. Printing, cloning or
//     serialising a SecretKey shows only the public half.
//   - Only files of keys/ may import `signBytes` and `exportSeed`. A test checks that.
//   - Each role has a signer that builds the signed bytes itself. Each purpose has its own layout, so a signature for
//     one purpose is invalid for every other. For example, a client's key cannot be tricked into signing a vote.
//
// The signers:
//   guard/guard.ts   a replica: votes, proposals and statements, with double-sign protection
//   client-key.ts    a client: bundles and requests
//   authority.ts     an operator: epoch changes; an issuer: grants
//   join.ts          a new replica: the epoch change that brings it in
//   reader-pass.ts   a node: the read credential with which the commands in its folder read
//   notice.ts        a node: its current readers, and its claims about tokens
//   party.ts         a founder: its entry in the genesis document
//   user-key.ts      a ledger's user: transactions, which only the application checks
//
// keystore.ts, key-file.ts and passphrase.ts keep a key in an encrypted file. simulation-key.ts and tls-identity.ts
// make keys that are never stored, and that identify nobody.

import { createPrivateKey, createPublicKey, type KeyObject, randomBytes, sign } from 'node:crypto';
import { type Bytes, toHex } from '../crypto/bytes.ts';
import { KeyError } from './errors.ts';

export const SEED_BYTES = 32;

/** The ASN.1 frame of an Ed25519 private key (RFC 8410 section 7); the seed follows. */
const pkcs8Prefix = Uint8Array.of(0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20);

let keyObjectOf: (secret: SecretKey) => KeyObject;

export class SecretKey {
  /** Reused for every signature, since creating it costs as much as signing. */
  readonly #key: KeyObject;
  /** 32 bytes. */
  readonly publicKey: Bytes;

  static {
    keyObjectOf = (secret) => secret.#key;
  }

  private constructor(key: KeyObject, publicKey: Bytes) {
    this.#key = key;
    this.publicKey = publicKey;
  }

  /** From the operating system's randomness. */
  static generate(): SecretKey {
    const seed = randomBytes(SEED_BYTES);
    try {
      return SecretKey.fromSeed(seed);
    } finally {
      seed.fill(0);
    }
  }

  /**
   * @param seed 32 bytes; not changed and not kept, the caller should fill it with zeros after use
   * @throws KeyError key-seed-invalid
   */
  static fromSeed(seed: Bytes): SecretKey {
    if (seed.length !== SEED_BYTES) throw new KeyError('key-seed-invalid', { length: seed.length });

    const der = Buffer.allocUnsafeSlow(pkcs8Prefix.length + SEED_BYTES);
    der.set(pkcs8Prefix);
    der.set(seed, pkcs8Prefix.length);

    try {
      const key = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
      // The last 32 bytes of the SubjectPublicKeyInfo are the key (RFC 8410 section 4).
      const spki = createPublicKey(key).export({ format: 'der', type: 'spki' });
      return new SecretKey(key, Uint8Array.from(spki.subarray(spki.length - 32)));
    } finally {
      der.fill(0);
    }
  }

  /** The public half in hex: safe in a log. */
  toString(): string {
    return `SecretKey(of ${toHex(this.publicKey)})`;
  }

  toJSON(): { readonly publicKey: string; readonly secret: 'redacted' } {
    return { publicKey: toHex(this.publicKey), secret: 'redacted' };
  }

  [Symbol.for('nodejs.util.inspect.custom')](): string {
    return this.toString();
  }
}

/**
 * The only function that signs. Returns 64 bytes. Only for keys/:
 * the guard and the client's signer control its input.
 */
export function signBytes(secret: SecretKey, bytes: Bytes): Bytes {
  return sign(null, bytes, keyObjectOf(secret));
}

/** Returns the 32 bytes of the seed. The caller fills them with zeros after use. Only for keys/. */
export function exportSeed(secret: SecretKey): Bytes {
  const der = keyObjectOf(secret).export({ format: 'der', type: 'pkcs8' });
  const seed = Uint8Array.from(der.subarray(pkcs8Prefix.length, pkcs8Prefix.length + SEED_BYTES));
  der.fill(0);
  return seed;
}
