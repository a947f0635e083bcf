// Checks a bundle's receipt in the two steps by which a client gets a receipt's file.

import type { Bytes } from '../../../crypto/bytes.ts';
import {
  buildTransactionReceipt,
  type ReceiptContext,
  verifyDecided,
} from '../../../protocol/verify/verify-receipt.ts';
import type { WireReceipt } from '../../../protocol/wire/client-messages.ts';

/** Returns the block's header and the index of the bundle's first transaction, or a refusal. */
export function verifyReceipt(receipt: WireReceipt, context: ReceiptContext, transactions: readonly Bytes[]) {
  const decided = verifyDecided(receipt, context);
  if ('refused' in decided) return decided;
  const first = buildTransactionReceipt(receipt, context, transactions, 0);
  return 'refused' in first ? first : { ...decided.header, firstTransaction: first.index };
}
