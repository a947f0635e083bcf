// A bundle is one client's signed list of transactions. Replicas admit, order and deduplicate whole bundles,
// so one signature check serves many transactions. wire/encode-bundle.ts has the encoding.
//
// A bundle is ordered at most once, however often it is sent. Its sequence number must be the next one in its session,
// and after `validUntil` no block may hold it. So replicas can forget a session once its bundles have expired.

import type { Bytes } from '../../crypto/bytes.ts';
import { domainTag, LayoutWriter, pooledBytes } from '../base/layout.ts';
import type { Hash, Height } from '../base/types.ts';
import type { Parameters } from './genesis.ts';

export interface Bundle {
  /** Ed25519 public key of the client, 32 bytes. */
  readonly client: Bytes;
  /** Chosen by the client; a client may run many sessions at once. An integer up to 2^53 - 1. */
  readonly session: number;
  /** 1 for the first bundle of a session, then one more each time: a client's order is kept (SES-1). */
  readonly sequence: number;
  /** The last height at which a block may include this bundle (SES-2). */
  readonly validUntil: Height;
  /** No block may include this bundle if its parent is dated after this time, in ms (SES-12). */
  readonly expiresAt?: number | undefined;
  /** Opaque bytes, at least one transaction. Views into `payload`. */
  readonly transactions: readonly Bytes[];
}

/** A bundle with the bytes that were signed. Nobody encodes a bundle again to check it. */
export interface SignedBundle extends Bundle {
  /** The MessagePack bytes as they came from the client (docs/reference/wire.md). */
  readonly payload: Bytes;
  /** SHA-256 of the payload: the name of the bundle in indexes, mempools and receipts. */
  readonly digest: Hash;
  /** Ed25519 signature of the client over `bundleSigningBytes`, 64 bytes. */
  readonly signature: Bytes;
  /** RFC 6962 leaf hashes of the transactions, computed once when the bundle is checked. */
  readonly leaves: readonly Bytes[];
}

/**
 * [SES-2] [SES-12] True if no block above this one may hold the bundle.
 * The parent's time decides, as for a grant. So every replica gives the same answer, and no clock can make a follower
 * wait for a bundle that its primary must leave out.
 */
export const hasExpired = (
  { validUntil, expiresAt }: { readonly validUntil: number; readonly expiresAt?: number | undefined },
  parent: { readonly height: number; readonly time: number },
): boolean => validUntil <= parent.height || (expiresAt !== undefined && expiresAt < parent.time);

/** [BLK-12] True if the bundle is within an epoch's limits. It may have been decoded under those of another epoch. */
export function isWithinLimits({ payload, transactions }: SignedBundle, limits: Parameters): boolean {
  return (
    payload.length <= limits.bundleBytesMax &&
    transactions.length <= limits.bundleTransactionsMax &&
    transactions.every(({ length }) => length <= limits.transactionBytesMax)
  );
}

const bundleTag = domainTag('synod-v1:bundle');

/** Returns the 80 bytes that a client signs: the domain, the chain id and the payload's digest. */
export function bundleSigningBytes(chainId: Hash, digest: Hash): Bytes {
  return new LayoutWriter(80, pooledBytes).bytes(bundleTag, 16).bytes(chainId, 32).bytes(digest, 32).done();
}

/** Stable codes; each is documented in docs/reference/wire.md. */
export type AdmissionCode =
  | 'pooled'
  | 'known'
  | 'mempool-full'
  | 'disk-low'
  | 'client-quota'
  | 'sequence-passed'
  | 'sequence-gap'
  | 'sequence-taken'
  | 'expired'
  | 'valid-until-too-far'
  | 'sessions-full'
  | 'not-granted'
  | 'grant-refused'
  /** The bundle was made for an earlier epoch, and is invalid in this one (EPO-15). */
  | 'bundle-invalid'
  /** The bundle holds a control transaction that can no longer end this epoch (EPO-3). */
  | 'control-refused';
