// [AUTH-12] A read credential lends one key's right to read to another key. The lender is the *sponsor*.
//
// A read credential is the sponsor's public key, and its signature over the reader's public key. A client shows its
// read credentials in its hello, and proves the reader's key in the handshake, so a copied read credential is useless.
// A read credential states no right: the node looks up the sponsor's rights at every read. So the read credential ends
// with those rights. It also ends when the sponsor's notice names other readers (notice.ts).
//
// Commands read with a read credential, because a diagnosis should not open the key that votes, and asking through the
// own node fails just when that node is down. A read credential has no expiry, because it must work after a long outage
// and with a wrong clock.
//
// Example: during a rotation, a reader has read credentials from a member's old and new key. Before the change only the
// first sponsor is known, and afterwards only the second.

import { hash } from 'node:crypto';
import { type Bytes, concat } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import { domainTag } from '../protocol/base/layout.ts';
import type { Hash } from '../protocol/base/types.ts';
import { exportSeed, SecretKey, signBytes } from './keypair.ts';

const PASS_BYTES = 32 + 64;
const tag = domainTag('synod-v1:pass');

export type ReaderKey = SecretKey & { readonly passes: Bytes; readonly notices?: readonly Bytes[] | undefined };

/** Attaches a read credential from each sponsor to the key, and returns the key. Give the newest sponsor last. */
export function attachReaderPasses(reader: SecretKey, sponsors: readonly SecretKey[], chainId: Hash): ReaderKey {
  const parts = sponsors.flatMap((each) => [each.publicKey, signBytes(each, concat(tag, chainId, reader.publicKey))]);
  return Object.assign(reader, { passes: concat(...parts) });
}

/**
 * [AUTH-25] Returns the reader that each notice of this sponsor names, for a folder whose node has not started yet.
 * It is never stored, so it needs the sponsor's secret key.
 */
export const deriveReader = (sponsor: SecretKey, chainId: Hash): SecretKey =>
  SecretKey.fromSeed(hash('sha256', concat(tag, chainId, exportSeed(sponsor)), 'buffer'));

/**
 * Returns the last known sponsor in these untrusted read credentials, or else the first sponsor. Returns null if that
 * sponsor has not signed. Checks at most one signature.
 */
export function findVerifiedSponsor(
  { crypto, chainId }: { readonly crypto: Crypto; readonly chainId: Hash },
  reader: Bytes,
  passes: Bytes,
  isKnown: (key: Bytes) => boolean,
): Bytes | null {
  if (passes.length === 0 || passes.length % PASS_BYTES !== 0) return null;

  let at = passes.length - PASS_BYTES;
  while (at > 0 && !isKnown(passes.subarray(at, at + 32))) at -= PASS_BYTES;

  const key = passes.slice(at, at + 32);
  return crypto.verify(key, concat(tag, chainId, reader), passes.slice(at + 32, at + PASS_BYTES)) ? key : null;
}
