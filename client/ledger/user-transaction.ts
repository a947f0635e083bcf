// Reads the transactions that a `UserKey` signs: 32 bytes of public key, 64 bytes of signature, and a JSON object.
// The signature covers the chain id, so a transaction is valid on one chain only.
// Ed25519 libraries disagree about some signatures, and that would split a ledger. So this file uses the rule of
// crypto/rule.ts, which gives the same answer on every platform.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { userSigningBytes } from '../../keys/user-key.ts';
import type { Refusal } from './refusal.ts';

export interface Signed {
  /** The user's public key in hex. */
  readonly signer: string;
  /** Untrusted: check the type of every field. */
  readonly body: Readonly<Record<string, unknown>>;
}

const decoder = new TextDecoder('utf-8', { fatal: true });

/**
 * [MAP-3] Returns the signer and the body, or the refusal `bad-signature` or `malformed`. Never throws.
 * Anybody can submit a transaction again, so the ledger must refuse repeats.
 */
export function readSigned(transaction: Bytes, chainId: Bytes): Signed | Refusal {
  const key = transaction.subarray(0, 32);
  const signature = transaction.subarray(32, 96);
  const bytes = transaction.subarray(96);
  if (!native.verify(key, userSigningBytes(chainId, bytes), signature)) return { refused: 'bad-signature' };
  // Only an object begins with a brace.
  if (bytes[0] !== 0x7b) return { refused: 'malformed' };
  try {
    return { signer: toHex(key), body: JSON.parse(decoder.decode(bytes)) };
  } catch {
    return { refused: 'malformed' };
  }
}
