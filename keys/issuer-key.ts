// Signs a grant (an allowlist entry) with an issuer's key. A grant lets one client write to a closed chain (a
// permissioned network), or revokes that right. protocol/chain/grant.ts has the layout.
//
// An issuer needs no vote guard, because the chain takes each serial number at most once (GRANT-3).

import type { Bytes } from '../crypto/bytes.ts';
import type { Hash } from '../protocol/base/types.ts';
import { encodeGrant, type GrantChange } from '../protocol/chain/grant.ts';
import { type SecretKey, signBytes } from './keypair.ts';

/** Returns the signed grant transaction. */
export const signGrant = (secret: SecretKey, chainId: Hash, change: Omit<GrantChange, 'issuer'>): Bytes =>
  encodeGrant(chainId, { ...change, issuer: secret.publicKey }, (bytes) => signBytes(secret, bytes));
