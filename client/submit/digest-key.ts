// Turns a hash into a key for a `Map`, which would compare byte arrays only by identity.
// The pipeline finds its bundles by these keys, and the verifier of receipts finds its cached blocks.

import type { Bytes } from '../../crypto/bytes.ts';

/** A digest as a map key: one character for each byte, a tenth of the price of hex. */
export function digestKey(digest: Bytes): string {
  return String.fromCharCode(...digest);
}
