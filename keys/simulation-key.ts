// Keys for simulations and tests, derived from a name, so that every run has the same keys and signatures. They sign
// any bytes without a vote guard, which lets a simulated member lie.
//
// Anyone who knows the name has the key. So a chain whose genesis document names such a key has no security.

import type { Bytes } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import { SecretKey, signBytes } from './keypair.ts';

export interface SimulationKey {
  /** 32 bytes. */
  readonly publicKey: Bytes;
  /** Signs any bytes, without a guard. Returns 64 bytes. */
  sign(bytes: Bytes): Bytes;
}

/** Always returns the same key for the same name. Unlike a real key's, its seed is the SHA-256 of a public sentence. */
export function simulationKey(name: string): SimulationKey {
  const secret = SecretKey.fromSeed(
    native.sha256(new TextEncoder().encode(`a key of the synod simulator, and no secret: ${name}`)),
  );
  return { publicKey: secret.publicKey, sign: (bytes) => Uint8Array.from(signBytes(secret, bytes)) };
}
