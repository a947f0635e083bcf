// The fast implementations of `Crypto` (provider.ts), for Node. node:crypto hashes. libsodium verifies signatures if it
// loads, and node:crypto (OpenSSL) does otherwise.
//
// The results must equal those of portable.ts for every input, or replicas could disagree about a certificate. Neither
// library alone applies the whole rule of rule.ts, to which the letters refer. Both check (c) and the cofactorless (e).
// Shared code checks (a), (d) and most of (b). libsodium or admission.ts does the subgroup test of (b).

import * as node from 'node:crypto';
import { admitKey, decodeKey, withVerdictCache } from './admission.ts';
import type { Bytes } from './bytes.ts';
import { BoundedCache } from './cache.ts';
import type { Crypto } from './provider.ts';
import { hasValidLengths, isCanonical, isSmallOrder } from './rule.ts';
import { isInSubgroup, sodium } from './sodium.ts';

/** Keys that passed admission. A KeyObject holds memory outside the JavaScript heap, a few kilobytes. */
const keyObjectsMax = 8192;
const keyObjects = new BoundedCache<node.KeyObject>(keyObjectsMax);

const hashes = { sha256: createHashFunction('sha256', 32), sha512: createHashFunction('sha512', 64) };

/** Rule (b). For an uncached key this takes a tenth of the portable time. */
const admitBySodium = withVerdictCache((publicKey) => {
  if (isCanonical(publicKey) && !isSmallOrder(publicKey) && isInSubgroup(publicKey)) return 'ok';
  // Decode only to find the reason.
  const point = decodeKey(publicKey);
  return typeof point === 'string' ? point : 'key-torsion';
});

/** On node:crypto alone. */
export const openssl: Crypto = { name: 'openssl', ...hashes, admitKey, verify: verifyByOpenssl };

/** The fastest implementation on this platform. */
export const native: Crypto =
  sodium === undefined ? openssl : { name: 'sodium', ...hashes, admitKey: admitBySodium, verify: verifyBySodium };

function verifyBySodium(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
  if (!hasValidLengths(publicKey, signature)) return false; // (a)
  if (isSmallOrder(signature)) return false; // (d)
  if (sodium?.crypto_sign_verify_detached(signature, message, publicKey) !== true) return false; // (c), (e)
  // Admission comes last, so that a sender without a valid signature cannot cause its cost or fill the caches.
  return admitBySodium(publicKey) === 'ok'; // (b)
}

function verifyByOpenssl(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
  if (!hasValidLengths(publicKey, signature)) return false; // (a)
  if (isSmallOrder(signature)) return false; // (d)

  const raw = Buffer.from(publicKey.buffer, publicKey.byteOffset, publicKey.length);
  const id = raw.toString('latin1');
  const known = keyObjects.get(id);
  if (known !== undefined) return node.verify(null, message, known, signature); // (c), (e)

  const key = importKey(raw);
  if (key === undefined) return false; // (b)
  // Admission comes last, as above.
  if (!node.verify(null, message, key, signature)) return false; // (c), (e)
  if (admitKey(publicKey) !== 'ok') return false; // (b)

  keyObjects.set(id, key);
  return true;
}

/** As a JWK: measured on Node 20.20, 5 us against 82 us as DER. */
function importKey(raw: Buffer): node.KeyObject | undefined {
  try {
    return node.createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x: raw.toString('base64url') }, format: 'jwk' });
  } catch {
    // OpenSSL 3.0 takes any 32 bytes; another build may look at the point here, and verify must not throw.
    return undefined;
  }
}

function createHashFunction(algorithm: 'sha256' | 'sha512', length: number): (bytes: Bytes) => Bytes {
  return (bytes) => {
    // A latin-1 string is the cheapest way out of OpenSSL: on Node 20.20, 64 bytes in, this takes half the time of the
    // 'buffer' encoding, and the result lies on the JavaScript heap instead of pinning a slice of Buffer's pool.
    const digest = node.hash(algorithm, bytes, 'binary');
    const out = new Uint8Array(length);
    for (let i = 0; i < length; i++) out[i] = digest.charCodeAt(i);
    return out;
  };
}
