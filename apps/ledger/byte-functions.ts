// The functions on bytes that `synod/ledger` exports. synod's own functions of the same names trust their argument's
// type, so they would take a text in hex for the bytes of its letters.

import { takeBytes } from '../../client/take-bytes.ts';
import { decodeUtf8 as decode } from '../../crypto/exact-text.ts';
import { transactionHash as hash } from '../../hosting/contract/skips.ts';

/**
 * Returns the text with these very bytes, or undefined if they are not UTF-8. A byte order mark stays in the text.
 *
 * @throws {@link ClientError} `option-invalid` unless the argument is a Uint8Array.
 */
export const decodeUtf8 = (bytes: Uint8Array): string | undefined => decode(takeBytes(bytes, 'bytes'));

/**
 * Returns the SHA-256 of a transaction, in 32 bytes. `block.skipped`, `synod why` and outcomes name it by this.
 *
 * @throws {@link ClientError} `option-invalid` unless the argument is a Uint8Array.
 */
export const transactionHash = (transaction: Uint8Array): Uint8Array => hash(takeBytes(transaction, 'transaction'));
