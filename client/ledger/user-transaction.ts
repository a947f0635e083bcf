// Reads the transactions that a `UserKey` signs: a public key, a signature, an envelope and a JSON object
// (keys/user-key.ts). The signature covers the chain id, so a transaction is valid on one chain only.
// Ed25519 libraries disagree about some signatures, and that would split a ledger. So this file uses the rule of
// crypto/rule.ts, which gives the same answer on every platform.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { parsePortable, sortedJson } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import { BODY_AT, ENVELOPE_AT, SALT_AT, userSigningBytes } from '../../keys/user-key.ts';
import { LayoutReader } from '../../protocol/base/layout.ts';
import type { Refusal } from './refusal.ts';

export { BODY_AT };

export interface Signed {
  /** The user's public key in hex. */
  readonly signer: string;
  /** The number of this signer's earlier transactions that have an outcome. */
  readonly nonce: number;
  /** The last block time that may apply the transaction, in milliseconds since 1970. */
  readonly expires: number;
  /** Signed random text, which tells equal payments apart. A ledger's own `read` must return it for `send`. */
  readonly salt?: string;
  /** Untrusted: check the type of every field. */
  readonly body: Readonly<Record<string, unknown>>;
}

/** Returns what a transaction says, or a refusal. `readSigned` is the reader of a `UserKey`'s transactions. */
export type TransactionReader = (transaction: Bytes, chainId: Bytes) => Signed | Refusal;

/** Returns the signer, the nonce and the expiry, without a check of the signature. Null for another layout. */
export function envelopeIn(transaction: Bytes): Omit<Signed, 'body'> | null {
  // Only an object begins with a brace.
  if (transaction[BODY_AT] !== 0x7b) return null;
  const reader = new LayoutReader(transaction.subarray(ENVELOPE_AT, BODY_AT));
  const envelope = { signer: toHex(transaction.subarray(0, 32)), nonce: reader.u64(), expires: reader.u64() };
  return Number.isNaN(envelope.nonce + envelope.expires) ? null : envelope;
}

/**
 * [MAP-3] Returns the signer, the nonce, the expiry, the salt and the body; or the refusal `bad-signature` or
 * `malformed`.
 * [EXACT-1] A body is malformed if it repeats a name, or has a number that JavaScript would round.
 * Never throws. Anybody can submit a transaction again, so the ledger must refuse repeats.
 */
export function readSigned(transaction: Bytes, chainId: Bytes): Signed | Refusal {
  const envelope = envelopeIn(transaction);
  if (envelope === null) return { refused: 'malformed' };
  const signed = userSigningBytes(chainId, transaction.subarray(ENVELOPE_AT));
  if (!native.verify(transaction.subarray(0, 32), signed, transaction.subarray(32, ENVELOPE_AT)))
    return { refused: 'bad-signature' };
  try {
    const salt = toHex(transaction.subarray(SALT_AT, BODY_AT));
    return {
      ...envelope,
      salt,
      body: parsePortable(decodeUtf8(transaction.subarray(BODY_AT)) ?? '') as Signed['body'],
    };
  } catch {
    return { refused: 'malformed' };
  }
}

/**
 * [FATE-8] Returns a hash of what was signed beside the signer and the nonce, in hex. It is the same for every encoding
 * of a transaction. Without a salt, two equal payments with one nonce and one expiry are one transaction.
 */
export function contentOf({ expires, salt, body }: Signed, hasSalt = typeof salt === 'string'): string {
  return toHex(native.sha256(new TextEncoder().encode(sortedJson([expires, hasSalt ? salt : null, body]))));
}
