// The size limit of proofs in JSON, such as receipts.
//
// A verifier limits what it parses, because a file may come from anybody. But a proof carries the epoch proofs of the
// whole history, and no rule bounds a history. With a fixed limit, a verifier would one day refuse a true receipt.
//
// So epoch proofs count against no size limit (WIRE-54). That is safe, because a long string is cheap to parse, and a
// verifier stops at the first invalid epoch proof. The only bound on them is the longest string of the JavaScript
// engine, which also binds the writer. client/epochs-reader.ts applies the same rule to binary files.

import { HEADER_BYTES } from '../chain/block.ts';
import { EPOCH_PROOF_BYTES_MAX } from '../wire/limits.ts';

/** The limit of a proof in JSON, without its epoch proofs. */
export const RECEIPT_CHARS_MAX = 64 << 20;

/** The longest string of V8. No node or command can write a longer JSON file. */
export const JSON_CHARS_MAX = 2 ** 29 - 24;

/** [WIRE-54] True if this text exceeds the limit even without the strings that may be epoch proofs. */
export function isProofTooLarge(text: string): boolean {
  if (text.length <= RECEIPT_CHARS_MAX) return false;

  let countedChars = text.length;
  for (const [quoted] of text.matchAll(/"[0-9a-f]+"/g)) {
    const bytes = quoted.length / 2 - 1;
    if (bytes > HEADER_BYTES && bytes <= EPOCH_PROOF_BYTES_MAX) countedChars -= quoted.length;
  }
  return countedChars > RECEIPT_CHARS_MAX;
}
