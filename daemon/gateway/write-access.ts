// Decides whether the client API and the HTTP API take a client's transactions. On a permissioned chain, the client's
// key needs a grant, unless the key is a member's or the bundle carries its own authority.
//
// The chain state makes the final decision when the bundle is ordered. This early check spares the mempool and the
// application. One part is more than a shortcut: in crash-fault mode only this file verifies the issuer's signature in
// a grant transaction.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Bundle } from '../../protocol/chain/bundle.ts';
import { grantChangeIn, isGrant, isGrantValid } from '../../protocol/chain/grant.ts';
import { type AccessProblem, mayWrite } from '../../protocol/engine/grants.ts';
import type { ReplicaPort } from '../ports.ts';

/** Returns the refusal, or null. Checks the issuer's signature of a grant (GRANT-2). */
export function checkWriteAccess(
  replica: ReplicaPort,
  bundle: Pick<Bundle, 'client' | 'transactions'>,
): AccessProblem | null {
  const { issuers, chainId } = replica.document;
  if (bundle.transactions.some(isGrant)) {
    const change = grantChangeIn(bundle);
    const isKnown = change !== null && issuers?.some((key) => equalBytes(key, change.issuer)) === true;
    return isKnown && isGrantValid(bundle, replica.crypto, chainId) ? null : 'grant-refused';
  }

  return mayWrite(replica.document, bundle, replica.grantOf(bundle.client) !== null) ? null : 'not-granted';
}
