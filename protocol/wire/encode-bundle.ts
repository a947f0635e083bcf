// Encodes and decodes a bundle (a client's list of transactions): [client, session, sequence, validUntil,
// [transaction, ...]], and then expiresAt if the bundle has one.
//
// The client signs the digest of exactly these bytes. So a decoded bundle keeps its payload, and replicas forward and
// store that payload without encoding it again. The decoder checks the form and the epoch's limits, but not the
// signature: verify/verify-message.ts does that.

import type { Bytes } from '../../crypto/bytes.ts';
import { HASH_BYTES, leafHash } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { asHash, asHeight, type Hash } from '../base/types.ts';
import type { Bundle, SignedBundle } from '../chain/bundle.ts';
import type { Parameters } from '../chain/genesis.ts';
import { asPlainBytes, copyBytes } from './bytes.ts';
import { arrayHeaderSize, Cursor, encodedBinSize, encodedUintSize, Writer } from './cursor.ts';
import { isRefusal, refuse, type WireRefusal } from './refusal.ts';

/** The facts about the chain that decoding needs. */
export interface WireContext {
  readonly sha256: Sha256;
  /** The limits of the epoch that the bytes claim to belong to. */
  readonly parameters: Parameters;
}

/** An encoded bundle in a body or a frame. */
export interface BundleBytes {
  readonly payload: Bytes;
  readonly signature: Bytes;
}

/**
 * Returns the bytes whose digest the client signs. Throws if `decodeBundle` would refuse the bundle under all
 * parameters, which is a bug in the client.
 */
export function encodeBundlePayload({ client, session, sequence, validUntil, expiresAt, transactions }: Bundle): Bytes {
  assert(client.length === 32, 'a public key of 32 bytes');
  assert(sequence >= 1, 'a session counts from 1');
  assert(
    transactions.length >= 1 && transactions.every(({ length }) => length >= 1),
    'at least one transaction, none empty',
  );

  let size =
    1 + encodedBinSize(32) + encodedUintSize(session) + encodedUintSize(sequence) + encodedUintSize(validUntil);
  size += arrayHeaderSize(transactions.length) + (expiresAt === undefined ? 0 : encodedUintSize(expiresAt));
  for (const transaction of transactions) size += encodedBinSize(transaction.length);

  const writer = new Writer(size).array(expiresAt === undefined ? 5 : 6);
  writer.bin(client).uint(session).uint(sequence).uint(validUntil).array(transactions.length);
  for (const transaction of transactions) writer.bin(transaction);
  if (expiresAt !== undefined) writer.uint(expiresAt);
  return writer.done();
}

/**
 * [WIRE-9] Returns a bundle that owns its memory, for mempools and single bundles. Does not check the client's
 * signature.
 */
export function decodeBundle({ payload, signature }: BundleBytes, context: WireContext): SignedBundle | WireRefusal {
  if (signature.length !== 64) return refuse('payload-malformed', 'bundle', 'signature');
  if (payload.length > context.parameters.bundleBytesMax) return refuse('bundle-too-large', 'bundle');
  return decodeBundleInPlace(
    { payload: copyBytes(payload), signature: copyBytes(signature) },
    asHash(context.sha256(payload)),
    context,
  );
}

/** Decodes a bundle as views into `bytes`. `digest` is the hash of the payload. */
export function decodeBundleInPlace(
  bytes: BundleBytes,
  digest: Hash,
  context: WireContext,
): SignedBundle | WireRefusal {
  const payload = asPlainBytes(bytes.payload);
  const bundle = parseBundlePayload(payload, context.parameters);
  if (isRefusal(bundle)) return bundle;

  const { client, session, sequence, validUntil, expiresAt, transactions } = bundle;
  const { sha256 } = context;
  let leaves: Bytes | null = null;
  // Copy each field: a spread made the codec's own work on a block of 500 bundles six times as large (measured).
  return {
    client,
    session,
    sequence,
    validUntil,
    expiresAt,
    transactions,
    payload,
    digest,
    signature: bytes.signature,
    // Computed lazily, so that a refused bundle costs no leaf hashes. Stored in one buffer: bundles live long, and one
    // object per hash would be most of the garbage collector's work.
    get leaves() {
      leaves ??= leafHashes(sha256, transactions);
      return splitHashes(leaves);
    },
  };
}

function leafHashes(sha256: Sha256, transactions: readonly Bytes[]): Bytes {
  const out = new Uint8Array(HASH_BYTES * transactions.length);
  for (const [i, transaction] of transactions.entries()) out.set(leafHash(sha256, transaction), HASH_BYTES * i);
  return out;
}

function splitHashes(bytes: Bytes): Bytes[] {
  const out: Bytes[] = [];
  for (let at = 0; at < bytes.length; at += HASH_BYTES) out.push(bytes.subarray(at, at + HASH_BYTES));
  return out;
}

function parseBundlePayload(
  payload: Bytes,
  { bundleTransactionsMax, transactionBytesMax }: Parameters,
): Bundle | WireRefusal {
  const cursor = new Cursor(payload);
  const fields = cursor.readArrayLength();
  const client = cursor.readBytes();
  const session = cursor.readUint();
  const sequence = cursor.readUint();
  const validUntil = cursor.readUint();
  const count = cursor.readArrayLength();

  // The cursor returns -1 for a number that it cannot read. The sixth field, `expiresAt`, is optional.
  const hasWrongLength = fields < 5 || fields > 6;
  const hasUnreadableNumber = session < 0 || sequence < 0 || validUntil < 0 || count < 0;
  if (hasWrongLength || client === undefined || hasUnreadableNumber)
    return refuse('payload-malformed', 'bundle', 'bundle');

  if (client.length !== 32) return refuse('field-out-of-range', 'bundle', 'client');
  if (sequence < 1) return refuse('field-out-of-range', 'bundle', 'sequence');
  if (count < 1 || count > bundleTransactionsMax) return refuse('field-out-of-range', 'bundle', 'transactions');

  const transactions: Bytes[] = [];
  for (let i = 0; i < count; i++) {
    const transaction = cursor.readBytes();
    if (transaction === undefined) return refuse('payload-malformed', 'bundle', 'transactions.transaction');
    if (transaction.length < 1 || transaction.length > transactionBytesMax)
      return refuse('field-out-of-range', 'bundle', 'transactions.transaction');
    transactions.push(transaction);
  }

  const expiresAt = fields === 6 ? cursor.readUint() : undefined;
  if ((expiresAt ?? 0) < 0 || !cursor.isFullyRead()) return refuse('payload-malformed', 'bundle', 'bundle');
  return { client, session, sequence, validUntil: asHeight(validUntil), expiresAt, transactions };
}
