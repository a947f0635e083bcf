// [AUTH-26] The part of a notice that speaks about tokens. This file only computes.
//
// A *claim* says: "the tokens of this record that were created until `created` end at `end` at the latest". That one
// form says all that nodes must know of each other:
//   the node holds a token         its creation, and no end
//   a rotation has replaced it     its creation, and the end of the overlap
//   the record is revoked          any creation, and the end 0
//
// A claim can only take access away. If nodes passed on new tokens too, the thief of a backup could add its own.
//
// A claim is sealed with the record's id, which only a node with the record knows: a token's holder lacks the salt.
// So other firms can pass a claim on, but can neither make nor change one. The seal covers the node's key, so they
// cannot copy a claim into their own notice either, and pose as a holder that never confirms.

import { createHmac, timingSafeEqual } from 'node:crypto';
import type { Bytes } from '../../crypto/bytes.ts';
import type { Notice } from '../../keys/notice.ts';
import { CLAIM_BYTES } from '../../protocol/wire/limits.ts';

/** The times are in ms since 1970. */
export interface Claim {
  readonly created: number;
  readonly end: number;
}

/** Stands for "never". It is the last time that has an ISO text with a year of four digits. */
export const NO_END = Date.UTC(9999, 11, 31, 23, 59, 59, 999);
export const REVOCATION: Claim = { created: NO_END, end: 0 };

const LABEL_BYTES = 16;
const SEAL_AT = 32;
/** Labels are public, so a liar can fill a notice with claims that each cost a check. Damage spoils only a few. */
const WRONG_SEALS_MAX = 8;

const authenticate = (id: string, text: string): Buffer =>
  createHmac('sha256', id).update(text).digest().subarray(0, LABEL_BYTES);

/** Returns the public name of a record, in hex. */
export const labelOf = (id: string): string => authenticate(id, 'label').toString('hex');

const sealOf = (id: string, nodeKey: string, { created, end }: Claim): Buffer =>
  authenticate(id, `claim ${nodeKey} ${created} ${end}`);

export function sealClaim(id: string, nodeKey: string, claim: Claim): Bytes {
  const times = Buffer.alloc(16);
  times.writeBigUInt64BE(BigInt(claim.created));
  times.writeBigUInt64BE(BigInt(claim.end), 8);
  return Buffer.concat([authenticate(id, 'label'), times, sealOf(id, nodeKey, claim)]);
}

/** Returns a notice's genuine claims about these records, by id. `ids` has the ids by their labels. */
export function openClaims({ key, claims }: Notice, ids: ReadonlyMap<string, string>): Map<string, Claim[]> {
  const opened = new Map<string, Claim[]>();
  let wrongSeals = 0;
  for (let at = 0; at < claims.length && ids.size > 0 && wrongSeals < WRONG_SEALS_MAX; at += CLAIM_BYTES) {
    const sealed = Buffer.from(claims.buffer, claims.byteOffset + at, CLAIM_BYTES);
    const id = ids.get(sealed.toString('hex', 0, LABEL_BYTES));
    if (id === undefined) continue;

    const readTime = (offset: number) => Number(sealed.readBigUInt64BE(LABEL_BYTES + offset));
    const claim = { created: readTime(0), end: readTime(8) };
    if (timingSafeEqual(sealOf(id, key, claim), sealed.subarray(SEAL_AT)))
      opened.set(id, [...(opened.get(id) ?? []), claim]);
    else wrongSeals += 1;
  }
  return opened;
}

/** Returns the end that these claims give to a token of this creation. */
export const endByClaims = (claims: readonly Claim[], created: number): number =>
  claims.reduce((end, claim) => (created <= claim.created ? Math.min(end, claim.end) : end), NO_END);

/** True if a node with the claims `theirs` accepts some token for longer than `ours` allow. */
export const outlasts = (theirs: readonly Claim[], ours: readonly Claim[]): boolean =>
  theirs.some(({ created, end }) => end > endByClaims(ours, created));
