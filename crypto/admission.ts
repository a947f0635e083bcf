// Decides whether 32 bytes may be an Ed25519 public key: part (b) of the rule in rule.ts. The key must be the canonical
// encoding of a point in the prime-order subgroup, and not of small order. With any other key, libraries disagree about
// which signatures are valid.
//
// The subgroup test is expensive, so results are kept in a bounded cache. Portable. native.ts has a faster subgroup
// test, with the same results.

import { Point } from '@noble/ed25519';
import { type Bytes, toHex } from './bytes.ts';
import { BoundedCache } from './cache.ts';
import type { KeyVerdict } from './provider.ts';
import { isCanonical, isSmallOrder, PUBLIC_KEY_BYTES } from './rule.ts';

/** About 200 bytes each. Refused keys are remembered too: a refusal may cost as much as an admission. */
const verdictsMax = 16_384;

/**
 * Checks a key by the whole of rule (b), with @noble/ed25519. Returns 'ok' or the reason for the refusal. The subgroup
 * test takes about a millisecond for a key that is not in the cache.
 */
export const admitKey = withVerdictCache((publicKey) => {
  const point = decodeKey(publicKey);
  if (typeof point === 'string') return point;
  return point.isTorsionFree() ? 'ok' : 'key-torsion';
});

/** Wraps `checkKey` with its own bounded cache. */
export function withVerdictCache(checkKey: (publicKey: Bytes) => KeyVerdict): (publicKey: Bytes) => KeyVerdict {
  const verdicts = new BoundedCache<KeyVerdict>(verdictsMax);
  return (publicKey) => {
    // Check this first. Otherwise the sender could choose the length of the cache key.
    if (publicKey.length !== PUBLIC_KEY_BYTES) return 'key-length';

    const id = toHex(publicKey);
    const known = verdicts.get(id);
    if (known !== undefined) return known;

    const verdict = checkKey(publicKey);
    verdicts.set(id, verdict);
    return verdict;
  };
}

/** Checks rule (b) except for the subgroup test. Returns the point, or the reason for refusing the key. */
export function decodeKey(publicKey: Bytes): Point | Exclude<KeyVerdict, 'ok' | 'key-torsion'> {
  if (publicKey.length !== PUBLIC_KEY_BYTES) return 'key-length';
  if (!isCanonical(publicKey)) return 'key-not-canonical';
  // This test is correct only for canonical encodings, so it comes second.
  if (isSmallOrder(publicKey)) return 'key-small-order';
  try {
    return Point.fromBytes(publicKey);
  } catch {
    // Canonical by now, so the only reason left is that x has no square root.
    return 'key-not-on-curve';
  }
}
