// Takes a caller's client key, so that the caller may wipe its seed as soon as the call has returned.

import type { Bytes } from '../crypto/bytes.ts';
import { SEED_BYTES, SecretKey } from '../keys/keypair.ts';
import { ClientError } from './errors.ts';
import { takeBytes } from './take-bytes.ts';

/** Returns the key of a seed, and leaves no copy of the seed behind. @throws ClientError `key-invalid` */
export function takeKey(key: SecretKey | Bytes): SecretKey {
  if (key instanceof SecretKey) return key;

  const seed = takeBytes(key, 'key', 'key-invalid');
  try {
    if (seed.length !== SEED_BYTES) throw new ClientError('key-invalid', { bytes: seed.length });
    return SecretKey.fromSeed(seed);
  } finally {
    seed.fill(0);
  }
}

/** Returns a node's address with its key taken. @throws ClientError `key-invalid` */
export const withTakenKey = <Node extends { readonly key?: SecretKey | Bytes | undefined }>(node: Node): Node =>
  node.key === undefined ? node : { ...node, key: takeKey(node.key) };
