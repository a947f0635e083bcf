// Loads libsodium for native.ts, if this platform has a binary. It verifies an Ed25519 signature in half of OpenSSL's
// time (docs/explain/adr/0005-dependencies.md), and does the subgroup test in a tenth of the portable time.
//
// Using it changes no result. It checks parts (c) and (e) of rule.ts, cofactorless and byte by byte. Whatever else it
// refuses, parts (b) and (d) refuse too.

import { createRequire } from 'node:module';
import type { Bytes } from './bytes.ts';

interface Sodium {
  /** Throws unless the signature has 64 bytes and the key 32. */
  crypto_sign_verify_detached(signature: Bytes, message: Bytes, publicKey: Bytes): boolean;
  /** `product` = `scalar` * `point`. Throws if `point` is not on the curve, or fails libsodium's own subgroup test. */
  crypto_scalarmult_ed25519_noclamp(product: Buffer, scalar: Buffer, point: Buffer): void;
  /** `sum` = `a` + `b`. Throws if one of them is not on the curve. */
  crypto_core_ed25519_add(sum: Buffer, a: Buffer, b: Buffer): void;
}

function tryLoadSodium(): Sodium | undefined {
  try {
    // Cast: the package has no types; the rest of this folder calls these three functions.
    return createRequire(import.meta.url)('sodium-native') as Sodium;
  } catch {
    // No binary for this platform: node:crypto verifies, with the same verdicts.
    return undefined;
  }
}

/** Undefined if this platform has no binary. */
export const sodium = tryLoadSodium();

/** (L + 1) / 2, little-endian; L is the order of the base point (rule.ts). */
const HALF = Buffer.from('f7e97a2e8d31092c6bce7b51ef7c6f0a00000000000000000000000000000008', 'hex');

/**
 * Whether these 32 bytes are the encoding of a point P in the prime-order subgroup, which is whether L * P is the
 * identity. Computed as 2 * ((L + 1) / 2 * P) = P, which needs no encoding of the identity. libsodium's own test
 * (crypto_core_ed25519_is_valid_point) must not be used alone: some versions also accept P + (0, -1), which is
 * CVE-2025-69277. False if libsodium is not on this platform.
 */
export function isInSubgroup(publicKey: Bytes): boolean {
  if (sodium === undefined) return false;

  const point = Buffer.from(publicKey.buffer, publicKey.byteOffset, publicKey.length);
  const sum = Buffer.alloc(32);
  try {
    sodium.crypto_scalarmult_ed25519_noclamp(sum, HALF, point);
    sodium.crypto_core_ed25519_add(sum, sum, sum);
  } catch {
    return false;
  }
  return sum.equals(point);
}
