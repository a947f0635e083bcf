// Checks a receipt offline.

import type { Bytes } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import type { ProvenTransaction } from '../protocol/verify/verify.ts';
import { accepting, type ConnectRequest, readGenesis } from './connect.ts';
import { ClientError } from './errors.ts';
import { refuseUnknown } from './options.ts';
import { verifyReceiptFile } from './submit/receipt.ts';

/** Returns what the receipt proves. Throws ClientError receipt-invalid or genesis-invalid, so that no caller can overlook a refusal. */
export function verifyReceipt(
  text: string,
  genesisBytes: Bytes,
  options: Pick<ConnectRequest, 'recoveries'> = {},
): ProvenTransaction {
  refuseUnknown(options, { recoveries: true });
  const genesis = accepting(readGenesis(native, genesisBytes), options.recoveries);
  const proven = verifyReceiptFile(text, { genesis, crypto: native });
  if ('refused' in proven) throw new ClientError('receipt-invalid', { reason: proven.refused });
  return proven;
}
