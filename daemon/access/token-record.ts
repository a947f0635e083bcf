// The record of one token name: its roles, its client key, and a *secret* for each token that opens that key.
// tokens.ts stores the records. This file only computes, and no function changes a record.
//
// A record never holds a token, and the client key needs both the record and a token. So neither a stolen disk nor a
// token alone gives that key. With the key, a holder could use the client API, and so escape roles and revocation.
// A token has 256 random bits, so one SHA-256 protects it on disk.
//
// A record has one of two forms:
//   plain    It has one token, from which the client key is derived. Every release reads this form.
//   rotated  It has the client key encrypted under each of its tokens. The fields `hash` and `salt` are absent at the
//            top, so a release without rotation refuses the record, and cannot admit a replaced token for ever.
//
// Invariants:
//   - [AUTH-21] The *id* of a record is the hash of its first token. A revocation names the id. So it ends all tokens
//     of the record, also if it was made at a node that knows no rotation.
//   - [AUTH-22] A merge only adds secrets, makes their ends earlier, and drops the oldest ones. So copies of a
//     record agree after imports in any order, and an old export cannot undo a rotation.
//
// Example: node A rotates T0 to T1, and later T1 to T2, which drops the ended T0. Node B still has the plain record.
// After A's new export, B has T1 and T2. If B then gets the export from between the rotations, T0 is older than B's
// oldest secret and stays dropped, and T1 keeps its end.

import {
  createCipheriv,
  createDecipheriv,
  createHmac,
  hash as digest,
  hkdfSync,
  randomBytes,
  timingSafeEqual,
} from 'node:crypto';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { type AccessRole, roles } from './roles.ts';
import { type Claim, endByClaims, NO_END } from './token-claims.ts';

const CIPHER = 'aes-256-gcm';
const TAG_BYTES = 16;
/** Each secret has its own encryption key, which encrypts only one seed. So the nonce can be constant. */
const NONCE = Buffer.alloc(12);

const hex = z.string().regex(/^[0-9a-f]{64}$/);

const plainSchema = z.object({
  roles: z.array(z.enum(roles)),
  created: z.string(),
  until: z.iso.datetime().optional(),
  hash: hex,
  salt: hex,
  clientKey: hex,
  /** Absent if an older release has written or exported the record. */
  checksum: hex.optional(),
});

const secretSchema = z.object({
  created: z.iso.datetime(),
  until: z.iso.datetime().optional(),
  /** Present if a rotation has replaced this token. It is the end of the overlap. */
  replacedUntil: z.iso.datetime().optional(),
  hash: hex,
  salt: hex,
  encryptedKey: z.string().regex(/^[0-9a-f]{96}$/),
});

const rotatedSchema = z.object({
  version: z.literal(2),
  id: hex,
  roles: z.array(z.enum(roles)),
  created: z.string(),
  clientKey: hex,
  /** The oldest comes first. */
  secrets: z.array(secretSchema).min(1),
  checksum: hex,
});

export const recordSchema = z.union([plainSchema, rotatedSchema]);
export type TokenRecord = z.output<typeof recordSchema>;
type RotatedRecord = z.output<typeof rotatedSchema>;
type EncryptedSecret = z.output<typeof secretSchema>;

/** What a record knows about one token. */
export type TokenSecret = Omit<EncryptedSecret, 'encryptedKey'> & { readonly encryptedKey?: string };

const isRotated = (record: TokenRecord): record is RotatedRecord => 'version' in record;

export const idOf = (record: TokenRecord): string => (isRotated(record) ? record.id : record.hash);

/** The oldest comes first. */
export const secretsOf = (record: TokenRecord): readonly TokenSecret[] =>
  isRotated(record) ? record.secrets : [record];

export const newestSecretOf = (record: TokenRecord): TokenSecret => secretsOf(record).at(-1)!; // never empty

const toMs = (time: string | undefined): number => (time === undefined ? Number.POSITIVE_INFINITY : Date.parse(time));
const toText = (ms: number): string | undefined => (Number.isFinite(ms) ? new Date(ms).toISOString() : undefined);

/** Returns the time in ms from which the token is refused, or infinity. */
export const endOf = ({ until, replacedUntil }: TokenSecret): number => Math.min(toMs(until), toMs(replacedUntil));

/** Returns the milliseconds from a token's creation to its expiry; infinity if it never expires. */
export const lifetimeOf = ({ created, until }: TokenSecret): number => toMs(until) - toMs(created);

/** True if `other` is a copy of this record that has a newer token. */
export const isOutdatedBy = (record: TokenRecord, other: TokenRecord): boolean =>
  idOf(record) === idOf(other) && toMs(newestSecretOf(other).created) > toMs(newestSecretOf(record).created);

const toClaimTime = (time: string | undefined): number => Math.min(Math.max(toMs(time) || 0, 0), NO_END);

/** [AUTH-26] Returns what this record says about the ends of its tokens. An expiry is the same in each copy. */
export function claimsOf(record: TokenRecord): Claim[] {
  const claims = secretsOf(record).map(({ created, replacedUntil }) => ({
    created: toClaimTime(created),
    end: toClaimTime(replacedUntil),
  }));
  const oldest = claims[0]!.created; // never empty
  const hasDropped = oldest > toClaimTime(record.created);
  return hasDropped ? [{ created: oldest - 1, end: 0 }, ...claims] : claims;
}

/** Returns the record as if its own rotations had ended its tokens as these claims do. The checksum no longer fits. */
export function withEnds(record: TokenRecord, claims: readonly Claim[]): TokenRecord {
  const shorten = <Secret extends TokenSecret>(secret: Secret): Secret => {
    const end = endByClaims(claims, toClaimTime(secret.created));
    return end < toClaimTime(secret.replacedUntil) ? { ...secret, replacedUntil: toText(end) } : secret;
  };
  return isRotated(record) ? { ...record, secrets: record.secrets.map(shorten) } : shorten(record);
}

function checksumOf(record: TokenRecord): string {
  const secrets = secretsOf(record).map((each) => [
    each.created,
    each.until,
    each.replacedUntil,
    each.hash,
    each.salt,
    each.encryptedKey,
  ]);
  const content = [idOf(record), record.roles, record.created, record.clientKey, secrets];
  return digest('sha256', JSON.stringify(content));
}

const withChecksum = (record: TokenRecord): TokenRecord => ({ ...record, checksum: checksumOf(record) });

/** False if the record is damaged. Without this check, a flipped bit would make a good token look like a wrong one. */
export const isIntact = (record: TokenRecord): boolean =>
  record.checksum === undefined || record.checksum === checksumOf(record);

/** The hash also covers what the token stands for, so a damaged file cannot give its holder another key. */
const hashToken = (
  token: string,
  clientKey: string,
  { salt, until = '' }: Pick<TokenSecret, 'salt' | 'until'>,
): string => digest('sha256', `${token} ${salt} ${clientKey}${until}`);

/** Returns the secret of this token, even if the token has ended. */
export const findSecret = (record: TokenRecord, token: string): TokenSecret | undefined =>
  secretsOf(record).find((secret) =>
    timingSafeEqual(Buffer.from(hashToken(token, record.clientKey, secret)), Buffer.from(secret.hash)),
  );

const deriveSeed = (token: string, salt: string): Buffer => createHmac('sha256', salt).update(token).digest();

const deriveEncryptionKey = (token: string, salt: string): Buffer =>
  Buffer.from(hkdfSync('sha256', token, salt, 'synod token: encryption of the client key', 32));

function encryptSeed(seed: Buffer, token: string, salt: string): string {
  const cipher = createCipheriv(CIPHER, deriveEncryptionKey(token, salt), NONCE);
  return toHex(Buffer.concat([cipher.update(seed), cipher.final(), cipher.getAuthTag()]));
}

function openSeed(token: string, { salt, encryptedKey }: TokenSecret): Buffer {
  if (encryptedKey === undefined) return deriveSeed(token, salt);

  const bytes = Buffer.from(encryptedKey, 'hex');
  const decipher = createDecipheriv(CIPHER, deriveEncryptionKey(token, salt), NONCE);
  decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
  return Buffer.concat([decipher.update(bytes.subarray(0, -TAG_BYTES)), decipher.final()]);
}

/** `secret` must be that of this token. */
export const openClientKey = (token: string, secret: TokenSecret): SecretKey =>
  SecretKey.fromSeed(openSeed(token, secret));

export function createRecord(token: string, given: readonly AccessRole[], until?: string): TokenRecord {
  const salt = toHex(randomBytes(32));
  const clientKey = toHex(SecretKey.fromSeed(deriveSeed(token, salt)).publicKey);
  const hash = hashToken(token, clientKey, { salt, until });
  return withChecksum({ roles: [...given], created: new Date().toISOString(), until, hash, salt, clientKey });
}

export interface Rotation {
  /** Any token of the record, even one that has ended. */
  readonly oldToken: string;
  readonly newToken: string;
  /** How long the record's present tokens still work, at most. */
  readonly overlapMs: number;
  /** The end of the new token in ms, or infinity. */
  readonly until: number;
}

/** [AUTH-21] Returns the record with the new token. Null if the old token does not belong to the record. */
export function rotateRecord(record: TokenRecord, rotation: Rotation): TokenRecord | null {
  const { oldToken, newToken, overlapMs } = rotation;
  const given = findSecret(record, oldToken);
  if (given === undefined) return null;

  const now = Date.now();
  const seed = openSeed(oldToken, given);
  const replaced = secretsOf(record).map(({ created, until, replacedUntil, hash, salt, encryptedKey }) => ({
    created,
    until,
    replacedUntil: toText(Math.min(toMs(replacedUntil), now + overlapMs)),
    hash,
    salt,
    // Only the secret of a plain record has no encrypted key, and that secret is the given one.
    encryptedKey: encryptedKey ?? encryptSeed(seed, oldToken, salt),
  }));
  // The given token always stays. If the new one gets lost, the rotation can then be repeated.
  const kept = replaced.slice(replaced.findIndex((secret) => secret.hash === given.hash || endOf(secret) > now));

  const salt = toHex(randomBytes(32));
  const until = toText(rotation.until);
  const added: EncryptedSecret = {
    // The times order the secrets, also if this clock is behind that of the last rotation.
    created: new Date(Math.max(now, toMs(newestSecretOf(record).created) + 1)).toISOString(),
    until,
    hash: hashToken(newToken, record.clientKey, { salt, until }),
    salt,
    encryptedKey: encryptSeed(seed, newToken, salt),
  };
  return withSecrets(record, [...kept, added]);
}

function withSecrets(record: TokenRecord, secrets: EncryptedSecret[]): TokenRecord {
  const { roles, created, clientKey } = record;
  return withChecksum({ version: 2, id: idOf(record), roles, created, clientKey, secrets, checksum: '' });
}

/** [AUTH-22] Returns what two copies of one record know together. */
export function mergeRecords(one: TokenRecord, other: TokenRecord): TokenRecord {
  if (!isRotated(one)) return isRotated(other) || other.checksum !== undefined ? other : one;
  if (!isRotated(other)) return one;

  // If one copy has dropped a secret, that token has ended.
  const oldestKept = Math.max(...[one, other].map(({ secrets }) => toMs(secrets[0]?.created)));
  const byHash = new Map<string, EncryptedSecret>();
  for (const secret of [...one.secrets, ...other.secrets]) {
    const known = byHash.get(secret.hash);
    const endsEarlier = known === undefined || toMs(secret.replacedUntil) < toMs(known.replacedUntil);
    if (endsEarlier && toMs(secret.created) >= oldestKept) byHash.set(secret.hash, secret);
  }

  const byAge = (a: TokenSecret, b: TokenSecret) => toMs(a.created) - toMs(b.created) || (a.hash < b.hash ? -1 : 1);
  return withSecrets(one, [...byHash.values()].sort(byAge));
}
