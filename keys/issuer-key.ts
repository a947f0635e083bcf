// Signing for issuers. It needs no guard, because the chain takes each serial at most once (GRANT-3).

import type { Bytes } from '../crypto/bytes.ts';
import type { Hash } from '../protocol/base/types.ts';
import { encodeGrant, type GrantChange } from '../protocol/chain/grant.ts';
import { type SecretKey, signBytes } from './keypair.ts';

/** Returns the signed grant transaction. */
export const signGrant = (secret: SecretKey, chainId: Hash, change: Omit<GrantChange, 'issuer'>): Bytes =>
  encodeGrant(chainId, { ...change, issuer: secret.publicKey }, (bytes) => signBytes(secret, bytes));
