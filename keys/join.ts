// A new replica key signs the epoch change that brings it in, which shows that somebody holds the key.
// protocol/epoch/control.ts has the layout. The signature is not a vote, so it needs no vote guard.

import type { Bytes } from '../crypto/bytes.ts';
import type { Hash, Height } from '../protocol/base/types.ts';
import { joinSigningBytes } from '../protocol/epoch/control.ts';
import { type SecretKey, signBytes } from './keypair.ts';

/** [KEY-5] Signs, with a replica's key, that the replica exists and has reached `height`. Returns 64 bytes. */
export function signJoin(secret: SecretKey, { chainId, digest, height }: JoinStatement): Bytes {
  return signBytes(secret, joinSigningBytes(chainId, digest, height));
}

export interface JoinStatement {
  readonly chainId: Hash;
  /** The digest of the control body's payload. */
  readonly digest: Hash;
  readonly height: Height;
}
