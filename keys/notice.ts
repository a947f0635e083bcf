// [AUTH-24] A notice is what one node says to all others about access: which readers its key sponsors now, and which
// tokens it holds or has ended. This file has its bytes (docs/reference/wire.md, "Notices").
//
// A notice carries its own signature, so any node may pass it on. daemon/access/notices.ts says what a node does with it.

import { hash } from 'node:crypto';
import { type Bytes, concat, toHex } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import { domainTag } from '../protocol/base/layout.ts';
import type { Hash } from '../protocol/base/types.ts';
import { NAME_PATTERN } from '../protocol/chain/genesis.ts';
import { CLAIM_BYTES, NOTICE_BYTES_MAX, NOTICE_FINGERPRINT_BYTES } from '../protocol/wire/limits.ts';
import { type SecretKey, signBytes } from './keypair.ts';

const tag = domainTag('synod-v1:notice');

/** The offsets of the fields after the key. */
const SERIAL_AT = 32;
const READERS_AT = 40;
const NAME_AT = 105;
const SIGNATURE_BYTES = 64;

export interface NoticeContent {
  /** Of two notices of one key, the one with the higher serial counts. */
  readonly serial: number;
  /** The only two keys whose read credentials count. */
  readonly readers: readonly [written: Bytes, derived: Bytes];
  readonly name: string;
  /** Sealed claims about tokens, of CLAIM_BYTES each. */
  readonly claims: Bytes;
}

export interface Notice extends NoticeContent {
  /** The node's key, in hex. */
  readonly key: string;
  readonly bytes: Bytes;
  /** In hex. */
  readonly fingerprint: string;
}

const signingBytes = (chainId: Hash, body: Bytes): Bytes => concat(tag, chainId, hash('sha256', body, 'buffer'));

export function signNotice(secret: SecretKey, chainId: Hash, { serial, readers, name, claims }: NoticeContent): Notice {
  const number = Buffer.alloc(8);
  number.writeBigUInt64BE(BigInt(serial));
  const body = concat(secret.publicKey, number, ...readers, Uint8Array.of(name.length), Buffer.from(name), claims);

  const notice = decodeNotice(concat(body, signBytes(secret, signingBytes(chainId, body))));
  if (notice === null) throw new Error(`the notice of ${name} is malformed`);
  return notice;
}

/** Returns null if these untrusted bytes are malformed. Does not check the signature. */
export function decodeNotice(given: Bytes): Notice | null {
  if (given.length < NAME_AT + SIGNATURE_BYTES || given.length > NOTICE_BYTES_MAX) return null;
  const bytes = Buffer.from(given);

  const serial = Number(bytes.readBigUInt64BE(SERIAL_AT));
  const claimsAt = NAME_AT + bytes[NAME_AT - 1]!;
  const claimBytes = bytes.length - SIGNATURE_BYTES - claimsAt;
  const name = bytes.toString('latin1', NAME_AT, claimsAt);
  if (!Number.isSafeInteger(serial) || !NAME_PATTERN.test(name) || claimBytes < 0 || claimBytes % CLAIM_BYTES !== 0)
    return null;

  return {
    key: toHex(bytes.subarray(0, SERIAL_AT)),
    serial,
    readers: [bytes.subarray(READERS_AT, READERS_AT + 32), bytes.subarray(READERS_AT + 32, READERS_AT + 64)],
    name,
    claims: bytes.subarray(claimsAt, -SIGNATURE_BYTES),
    bytes,
    fingerprint: hash('sha256', bytes).slice(0, 2 * NOTICE_FINGERPRINT_BYTES),
  };
}

export function isNoticeSigned({ bytes }: Notice, chainId: Hash): boolean {
  const signed = signingBytes(chainId, bytes.subarray(0, -SIGNATURE_BYTES));
  return native.verify(bytes.subarray(0, SERIAL_AT), signed, bytes.subarray(-SIGNATURE_BYTES));
}
