// Reads the transactions that a `UserKey` signs: a public key, a signature, an envelope and a JSON object
// (keys/user-key.ts). The signature covers the chain id, so a transaction is valid on one chain only.
// Ed25519 libraries disagree about some signatures, and that would split a ledger. So this file uses the rule of
// crypto/rule.ts, which gives the same answer on every platform.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { parsePortable, sortedJson } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import type { SignatureCheck } from '../../crypto/provider.ts';
import {
  ENVELOPE_AT,
  hasValidLifetime,
  ID_AT,
  ID_BYTES_MAX,
  type UserEnvelope,
  userSigningBytes,
} from '../../keys/user-key.ts';
import { LayoutReader } from '../../protocol/base/layout.ts';
import { takeBytes } from '../take-bytes.ts';
import { textHash } from './merkle-map.ts';
import type { Refusal } from './refusal.ts';

export interface Signed extends UserEnvelope {
  /** The user's public key in hex. */
  readonly signer: string;
  /** Untrusted: check the type of every field. */
  readonly body: Readonly<Record<string, unknown>>;
}

/** Returns what a transaction says, or a refusal. `readSigned` is the reader of a `UserKey`'s transactions. */
export type TransactionReader = (transaction: Bytes, chainId: Bytes) => Signed | Refusal;

/** Returns the bytes of the body, if the transaction has the layout of a `UserKey`. */
export const bodyBytesOf = (transaction: Bytes): Bytes => transaction.subarray(ID_AT + (transaction[ID_AT - 1] ?? 0));

/** Returns the signer and the envelope, without a check of the signature. Null for another layout. */
export function parseUserEnvelope(transaction: Bytes): Omit<Signed, 'body'> | null {
  const length = transaction[ID_AT - 1] ?? 0;
  // Only an object begins with a brace.
  if (transaction[ID_AT + length] !== 0x7b || length > ID_BYTES_MAX) return null;

  const reader = new LayoutReader(transaction.subarray(ENVELOPE_AT, ID_AT));
  const id = decodeUtf8(transaction.subarray(ID_AT, ID_AT + length)) ?? '';
  const envelope = { signer: toHex(transaction.subarray(0, 32)), id, start: reader.u64(), expires: reader.u64() };
  return id !== '' && hasValidLifetime(envelope) ? envelope : null;
}

export const isSameEnvelope = (a: Omit<Signed, 'body'>, b: Omit<Signed, 'body'>): boolean =>
  a.signer === b.signer && a.id === b.id && a.start === b.start && a.expires === b.expires;

/** No signature is valid for an empty key. */
const FAILING_CHECK: SignatureCheck = [new Uint8Array(0), new Uint8Array(0), new Uint8Array(0)];

/** Returns the check of a transaction's signature. For another layout than a `UserKey`'s, the check fails. */
export function signatureCheckOf(transaction: Bytes, chainId: Bytes): SignatureCheck {
  if (bodyBytesOf(transaction)[0] !== 0x7b) return FAILING_CHECK;
  const signed = userSigningBytes(chainId, transaction.subarray(ENVELOPE_AT));
  return [transaction.subarray(0, 32), signed, transaction.subarray(32, ENVELOPE_AT)];
}

export const hasValidSignature = (transaction: Bytes, chainId: Bytes): boolean =>
  native.verify(...signatureCheckOf(transaction, chainId));

/**
 * [MAP-3] Returns the signer, the id, the start, the expiry and the body; or the refusal `bad-signature` or
 * `malformed`.
 * [EXACT-1] A body is malformed if it repeats a name, or has a number that JavaScript would round.
 * Anybody can submit a transaction again, so the ledger must refuse repeats.
 *
 * @throws {@link ClientError} `option-invalid` unless both arguments are Uint8Arrays. No content makes it throw.
 */
export const readSigned = (transaction: Bytes, chainId: Bytes): Signed | Refusal =>
  readSignedInPlace(takeBytes(transaction, 'transaction'), takeBytes(chainId, 'chainId'));

/** Like `readSigned`, for bytes that are not a caller's. */
export const readSignedInPlace: TransactionReader = (transaction, chainId) =>
  parseSignedTransaction(transaction, hasValidSignature(transaction, chainId));

/** Like `readSigned`, given the result of `hasValidSignature`. */
export function parseSignedTransaction(transaction: Bytes, isValid: boolean): Signed | Refusal {
  const envelope = parseUserEnvelope(transaction);
  if (envelope === null) return { refused: 'malformed' };
  if (!isValid) return { refused: 'bad-signature' };

  try {
    return Object.assign(envelope, {
      body: parsePortable(decodeUtf8(bodyBytesOf(transaction)) ?? '') as Signed['body'],
    });
  } catch {
    return { refused: 'malformed' };
  }
}

/** [FATE-8] Returns a hash of the body, in hex. The order of the fields and their encoding do not change it. */
export const bodyHashOf = ({ body }: Signed): string => toHex(textHash(sortedJson(body)));
