// The SDK's tests for synod's own transactions. The protocol's functions of the same names trust their argument's type.

import type { Bytes } from '../crypto/bytes.ts';
import { isGrant as hasGrantTag } from '../protocol/chain/grant.ts';
import { isNoOp as hasNoOpTag } from '../protocol/engine/no-op.ts';
import { takeBytes } from './take-bytes.ts';

/**
 * True if the transaction begins with the tag that is reserved for grants, whether or not it is valid. An application
 * can use this to skip such transactions.
 *
 * @throws {@link ClientError} `option-invalid` unless the argument is a Uint8Array.
 */
export const isGrant = (transaction: Bytes): boolean => hasGrantTag(takeBytes(transaction, 'transaction'));

/**
 * True if a transaction means nothing. A ledger that follows the chain may ignore it. Anybody may submit one, and it
 * does no harm.
 *
 * @throws {@link ClientError} `option-invalid` unless the argument is a Uint8Array.
 */
export const isNoOp = (transaction: Bytes): boolean => hasNoOpTag(takeBytes(transaction, 'transaction'));
