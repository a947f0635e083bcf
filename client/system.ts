// Tells synod's own transactions from those of users. Applications and Deliver leave them out, and a block's JSON marks
// them as `system`. The verifier checks that mark, so this file imports nothing of the engine.

import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { isGrant } from '../protocol/chain/grant.ts';
import { isControl } from '../protocol/epoch/control.ts';

/** [REC-13] */
const NO_OP = domainTag('synod-v1:noop');

/** False for synod's own transactions: control transactions, no-ops and grants. */
export const isForApp = (transaction: Bytes): boolean =>
  !isControl(transaction) && !equalBytes(transaction, NO_OP) && !isGrant(transaction);

/** Returns the indexes of synod's own transactions in a list, or undefined if it has none. */
export function systemTransactionIndexes(transactions: readonly Bytes[]): number[] | undefined {
  return transactions.every(isForApp)
    ? undefined
    : transactions.flatMap((each, index) => (isForApp(each) ? [] : index));
}
