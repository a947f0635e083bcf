// Signs an epoch change (a reconfiguration). Operators approve the change with their operator keys. Each new replica
// key signs it too, which shows that its replica is running. protocol/epoch/control.ts has the layouts.
//
// Neither signature needs a vote guard. A control transaction names the epoch that it ends, and the chain takes at most
// one for each epoch (EPO-2). So an operator who signs two different changes cannot cause a fork.

import type { Bytes } from '../crypto/bytes.ts';
import type { Hash, Height } from '../protocol/base/types.ts';
import { controlSigningBytes, joinSigningBytes } from '../protocol/epoch/control.ts';
import { type SecretKey, signBytes } from './keypair.ts';

export interface OperatorSigner {
  /** 32 bytes. */
  readonly publicKey: Bytes;
  /** Signs the digest of a control body's payload. Returns 64 bytes. */
  signControl(digest: Hash): Bytes;
}

/**
 * [KEY-5] An operator's key signs changes of one chain's epochs, and nothing in the layout of a vote,
 * a bundle or a frame.
 */
export function operatorSigner(secret: SecretKey, chainId: Hash): OperatorSigner {
  return {
    publicKey: secret.publicKey,
    signControl: (digest) => signBytes(secret, controlSigningBytes(chainId, digest)),
  };
}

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
