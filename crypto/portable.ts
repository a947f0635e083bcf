// The reference implementation of `Crypto` (provider.ts), in plain JavaScript on @noble/ed25519 and @noble/hashes.
// Browsers use it, and native.ts must give the same results.
//
// It does not call noble's own `verify`, which is cofactored and so accepts other signatures than our rule does. It
// computes the equation from noble's points instead. The letters in the comments refer to the parts of rule.ts.

import { Point } from '@noble/ed25519';
import { sha256, sha512 } from '@noble/hashes/sha2.js';
import { admitKey, decodeKey } from './admission.ts';
import { type Bytes, concat, equalBytes, toHex } from './bytes.ts';
import { BoundedCache } from './cache.ts';
import type { Crypto } from './provider.ts';
import { hasValidLengths, isScalarInRange, isSmallOrder } from './rule.ts';

const L = Point.CURVE().n;

/** -A of keys that passed admission; about 500 bytes each. */
const negatedKeysMax = 1024;
const negatedKeys = new BoundedCache<Point>(negatedKeysMax);

export const portable: Crypto = { name: 'portable', sha256, sha512, admitKey, verify };

function verify(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
  if (!hasValidLengths(publicKey, signature)) return false; // (a)
  if (!isScalarInRange(signature)) return false; // (c)
  if (isSmallOrder(signature)) return false; // (d)

  const id = toHex(publicKey);
  const known = negatedKeys.get(id);
  if (known !== undefined) return equationHolds(known, publicKey, message, signature);

  const point = decodeKey(publicKey);
  if (typeof point === 'string') return false; // (b), the cheap part
  const negated = point.negate();

  // The subgroup test comes last, so that a sender without a valid signature cannot cause its cost or fill the caches.
  if (!equationHolds(negated, publicKey, message, signature)) return false;
  if (admitKey(publicKey) !== 'ok') return false; // (b)

  negatedKeys.set(id, negated);
  return true;
}

/** (e): enc(S*B - k*A) = R, k = SHA-512(R || A || M) mod L. */
function equationHolds(minusA: Point, publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
  const R = signature.subarray(0, 32);
  const S = littleEndianToBigInt(signature.subarray(32));
  const k = littleEndianToBigInt(sha512(concat(R, publicKey, message))) % L;
  // multiplyUnsafe: not constant-time, faster, and accepts 0; everything here is public.
  const sum = Point.BASE.multiplyUnsafe(S).add(minusA.multiplyUnsafe(k));
  return equalBytes(sum.toBytes(), R);
}

function littleEndianToBigInt(bytes: Bytes): bigint {
  return BigInt(`0x${toHex(Uint8Array.from(bytes).reverse())}`);
}
