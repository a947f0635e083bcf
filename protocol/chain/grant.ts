// The grant transaction. On a permissioned chain, an issuer uses it to let one client write, or to
// revoke that right. A grant is an allowlist entry.
//
// The layout is fixed: tag, issuer key, epoch, serial number, client key, share, end and name, then the issuer's
// signature over those bytes and the chain id. This file checks only the form and the signature, which needs no state.
// engine/grants.ts checks the issuer, the epoch and the serial number, and so prevents a replay.
//
// The check of the signature ignores the epoch, and the tag is reserved on open chains too. So replicas in different
// epochs agree on whether a peer has sent a forged grant.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { domainTag, LayoutReader, LayoutWriter } from '../base/layout.ts';
import type { Hash } from '../base/types.ts';
import type { Bundle } from './bundle.ts';
import { NAME_PATTERN } from './genesis.ts';

export const SHARE_MAX = 100;
/** The end of a grant that lasts until it is revoked: the last time that a JavaScript date can hold. */
export const NO_END = 8_640_000_000_000_000;

export interface Grant {
  readonly issuer: Bytes;
  readonly client: Bytes;
  /** The client's weight at a busy replica, up to SHARE_MAX. In a transaction, 0 revokes the grant. */
  readonly share: number;
  /** Milliseconds since 1970. */
  readonly end: number;
  /** Tells people who holds the key: up to 32 of a-z, 0-9 and -. It need not be unique. Default: empty. */
  readonly name?: string;
}

export interface GrantChange extends Grant {
  readonly epoch: number;
  readonly serial: number;
}

const tag = domainTag('synod-v1:grant');
const NAME_BYTES = 32;
export const ROW_BYTES = 32 + 1 + 8 + NAME_BYTES;
const BODY_BYTES = 16 + 32 + 8 + 8 + ROW_BYTES;

/** Writes a grant without its issuer, as both a transaction and the state hold it. */
export function writeGrantRow(layout: LayoutWriter, { client, share, end, name = '' }: Grant): LayoutWriter {
  const padded = Uint8Array.from(name.padEnd(NAME_BYTES, '\0'), (character) => character.charCodeAt(0));
  return layout.bytes(client, 32).u8(share).u64(end).bytes(padded, NAME_BYTES);
}

export const readGrantRow = (reader: LayoutReader) => ({
  client: reader.bytes(32),
  share: reader.u8(),
  end: reader.u64(),
  name: String.fromCharCode(...reader.bytes(NAME_BYTES)).replace(/\0+$/, ''),
});

/**
 * True if the transaction begins with the tag that is reserved for grants, whether or not it is
 * valid. An application can use this to skip such transactions. Never throws.
 */
export const isGrant = (transaction: Bytes): boolean =>
  transaction[0] === tag[0] && tag.every((byte, i) => transaction[i] === byte);

/** Returns the transaction. `sign` signs with the issuer's key. */
export function encodeGrant(chainId: Hash, change: GrantChange, sign: (bytes: Bytes) => Bytes): Bytes {
  const signed = grantSigningBytes(chainId, change);
  return concat(signed.subarray(0, BODY_BYTES), sign(signed));
}

/** Returns what the issuer signs: the transaction's body, and then the chain id. */
export function grantSigningBytes(chainId: Hash, change: GrantChange): Bytes {
  const layout = new LayoutWriter(BODY_BYTES).bytes(tag, 16).bytes(change.issuer, 32);
  return concat(writeGrantRow(layout.u64(change.epoch).u64(change.serial), change).done(), chainId);
}

/**
 * [GRANT-2] Returns the change if the bundle holds one well-formed grant transaction and nothing else. Otherwise null.
 */
export function grantChangeIn({ transactions }: Pick<Bundle, 'transactions'>): GrantChange | null {
  const [only] = transactions;
  if (transactions.length !== 1 || only?.length !== BODY_BYTES + 64 || !isGrant(only)) return null;

  // The bytes are copied, because a view would keep their whole frame in memory.
  const reader = new LayoutReader(Uint8Array.from(only.subarray(tag.length, BODY_BYTES)));
  const change = { issuer: reader.bytes(32), epoch: reader.u64(), serial: reader.u64(), ...readGrantRow(reader) };

  if (change.name !== '' && !NAME_PATTERN.test(change.name)) return null;
  // A number above 2^53 is read as NaN, and fails its comparison.
  return change.epoch >= 0 && change.serial > 0 && change.share <= SHARE_MAX && change.end <= NO_END ? change : null;
}

/**
 * [GRANT-2] True if the bundle has no grant transaction, or a single signed one.
 * The verdict is the same in every epoch.
 */
export function isGrantValid(bundle: Pick<Bundle, 'transactions'>, crypto: Crypto, chainId: Hash): boolean {
  const transaction = bundle.transactions.find(isGrant);
  if (transaction === undefined) return true;

  const change = grantChangeIn(bundle);
  const signed = concat(transaction.subarray(0, BODY_BYTES), chainId);
  return change !== null && crypto.verify(change.issuer, signed, transaction.subarray(BODY_BYTES));
}
