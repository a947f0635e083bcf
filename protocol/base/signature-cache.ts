// A cache of signatures that were found valid lately. A vote is verified when it arrives, and arrives again inside
// certificates. With the cache, the second check costs only a comparison.
//
// The cache cannot make an invalid signature pass. Only valid signatures are added, and a hit compares key, message and
// signature byte for byte. A collision or an eviction costs only another verification.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import type { Crypto } from '../../crypto/provider.ts';

/** A cache of valid signatures. The caller supplies it, and so controls its size. */
export interface SignatureCache {
  /** True only if exactly this signature, by this key, over these bytes was added before. */
  has(publicKey: Bytes, message: Bytes, signature: Bytes): boolean;
  add(publicKey: Bytes, message: Bytes, signature: Bytes): void;
}

/** Longer messages are not cached, because certificates hold only votes and checkpoint notes. */
const messageBytesMax = 1024;

/** A bounded cache of valid signatures, for `verifyCached` and the `seen` option of the verifiers. No method throws. */
export class SeenSignatures implements SignatureCache {
  /** Key, signature and message in one piece. */
  readonly #entries: BoundedCache<Bytes, number>;

  /** @param entriesMax at least 2; an entry for a vote takes about 400 bytes */
  constructor(entriesMax: number) {
    this.#entries = new BoundedCache(entriesMax);
  }

  has(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
    // A longer signature must not pass for the one it begins with (rule (a) of crypto/rule.ts).
    if (!haveValidLengths(publicKey, signature)) return false;

    const entry = this.#entries.get(cacheKeyOf(signature));
    return (
      entry?.length === KEY_BYTES + SIGNATURE_BYTES + message.length &&
      matchesAt(entry, 0, publicKey) &&
      matchesAt(entry, KEY_BYTES, signature) &&
      matchesAt(entry, KEY_BYTES + SIGNATURE_BYTES, message)
    );
  }

  add(publicKey: Bytes, message: Bytes, signature: Bytes): void {
    if (message.length > messageBytesMax || !haveValidLengths(publicKey, signature)) return;
    this.#entries.set(cacheKeyOf(signature), concat(publicKey, signature, message));
  }
}

const KEY_BYTES = 32;
const SIGNATURE_BYTES = 64;

const haveValidLengths = (publicKey: Bytes, signature: Bytes): boolean =>
  publicKey.length === KEY_BYTES && signature.length === SIGNATURE_BYTES;

function matchesAt(entry: Bytes, at: number, part: Bytes): boolean {
  for (let i = 0; i < part.length; i++) if (entry[at + i] !== part[i]) return false;
  return true;
}

/** True if the Ed25519 signature is valid. Looks in `seen` first, and adds a valid signature to it. Never throws. */
export function verifyCached(
  crypto: Crypto,
  seen: SignatureCache | undefined,
  publicKey: Bytes,
  message: Bytes,
  signature: Bytes,
): boolean {
  if (seen?.has(publicKey, message, signature)) return true;
  if (!crypto.verify(publicKey, message, signature)) return false;
  seen?.add(publicKey, message, signature);
  return true;
}

/**
 * Returns 30 bits of the signature as the cache key. A collision only costs another verification. Measured:
 * a tenth of a string key's cost.
 */
function cacheKeyOf(signature: Bytes): number {
  return signature[0]! | (signature[1]! << 8) | (signature[2]! << 16) | ((signature[3]! & 0x3f) << 24);
}
