// The file of `synod ledger send --save`, which holds a user's signed transaction in hex. `synod ledger fate` and
// `synod verify --transaction` read the file.

import { parseUserEnvelope } from '../../client/ledger/user-transaction.ts';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { decodeTextFile } from '../../keys/text-file.ts';

/** More than the largest transaction needs as hex in UTF-16. */
export const SAVED_TRANSACTION_BYTES_MAX = 32 << 20;

export const decodeTransactionHex = (text: string): Bytes | undefined => fromHex(text.trim().replace(/^0x/i, ''));

/** Returns the user's transaction that a file with this content holds in hex. Undefined for any other content. */
export function decodeSavedTransaction(content: Uint8Array): Bytes | undefined {
  const bytes = decodeTransactionHex(decodeTextFile(content));
  return bytes !== undefined && parseUserEnvelope(bytes) !== null ? bytes : undefined;
}
