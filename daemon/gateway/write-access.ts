// Decides whether both APIs take a client's transactions. The chain state has the last word; this check spares it and the application.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Bundle } from '../../protocol/chain/bundle.ts';
import { grantIn, isGrant, isGrantValid } from '../../protocol/chain/grant.ts';
import { type AccessProblem, isSelfAuthorised } from '../../protocol/engine/grants.ts';
import type { ReplicaPort } from '../ports.ts';

/** [GRANT-9] Returns the refusal, or null. Checks the issuer's signature, which the core relies on (GRANT-2). */
export function writeProblem(
  replica: ReplicaPort,
  bundle: Pick<Bundle, 'client' | 'transactions'>,
): AccessProblem | null {
  const { issuers, chainId } = replica.document;
  if (bundle.transactions.some(isGrant)) {
    const change = grantIn(bundle);
    const isKnown = change !== null && issuers?.some((key) => equalBytes(key, change.issuer)) === true;
    return isKnown && isGrantValid(bundle, replica.crypto, chainId) ? null : 'grant-refused';
  }
  return issuers === undefined || isSelfAuthorised(bundle) || replica.grantOf(bundle.client) !== null
    ? null
    : 'not-granted';
}
