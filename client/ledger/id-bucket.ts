// One bucket of a ledger's used ids, as the state holds it and as a proof shows it. apps/ledger/used-ids.ts explains
// the design, and docs/reference/wire.md, "Formats of the Ledger class", defines the text.

import { toHex } from '../../crypto/bytes.ts';
import { textHash } from './merkle-map.ts';

/** The key of a bucket is this and the bucket's prefix. */
export const ID_KEY_PREFIX = 'synod/id/';
/** [FATE-12] The key of a `KeptIds`. It sorts after every bucket. */
export const KEPT_IDS_KEY = `${ID_KEY_PREFIX}kept`;
/** The ids that a ledger keeps for ever: all that it has ever seen, or those that are used from now on. */
export type KeptIds = 'all' | 'new';
/** The `keptUntil` of an id that is never dropped. */
export const FOR_EVER = Number.MAX_SAFE_INTEGER;
const NAME_BYTES = 16;
const RADIX = 36;

export interface IdBucket {
  /** The bucket has the names whose bits begin with these binary digits. */
  readonly prefix: string;
  /** The bucket still has every id that was used at this block time or later. */
  readonly since: number;
  /** Results of `encodeIdUse`, the oldest first. They stay text, because a payment reads only one or two. */
  readonly records: readonly string[];
}

/** The use of an id: its block time, the last block time that keeps it, and the number of its outcome. */
export interface IdUse {
  readonly time: number;
  readonly keptUntil: number;
  readonly number: number;
}

/** Returns the name of a signer's id, in 32 digits of hex. */
export const hashSignerAndId = ({ signer, id }: { readonly signer: string; readonly id: string }): string =>
  toHex(textHash(JSON.stringify([signer, id])).slice(0, NAME_BYTES));

/** Returns the 128 binary digits of a name, or of the name with which a record begins. */
export const toBitString = (name: string): string =>
  BigInt(`0x1${name.slice(0, 2 * NAME_BYTES)}`)
    .toString(2)
    .slice(1);

export const encodeIdUse = (name: string, { time, keptUntil, number }: IdUse): string =>
  `${name} ${time.toString(RADIX)} ${(keptUntil - time).toString(RADIX)} ${number.toString(RADIX)}`;

export function parseIdUse(record: string): IdUse {
  const [time = 0, keptMs = 0, number = 0] = record
    .split(' ')
    .slice(1)
    .map((each) => Number.parseInt(each, RADIX));
  return { time, keptUntil: time + keptMs, number };
}

export function findIdUse({ records }: IdBucket, name: string): IdUse | undefined {
  const record = records.find((each) => each.startsWith(name));
  return record === undefined ? undefined : parseIdUse(record);
}

/** [FATE-10] Returns the block time from which the bucket proves that no transaction has used the id of this name. */
export function unusedSince(bucket: IdBucket, name: string): number {
  const use = findIdUse(bucket, name);
  return use === undefined ? bucket.since : Math.max(bucket.since, use.time + 1);
}

/** [FATE-4] True if this use of an id gives the fate of every transaction with that id and this expiry. */
export const isIdKeptAt = (
  { time, keptUntil = 0 }: { time: number; keptUntil?: number | undefined },
  expires: number,
) => time <= expires && expires <= keptUntil;

/** Returns the bucket as a JSON string. */
export const encodeIdBucket = ({ prefix, since, records }: IdBucket): string =>
  `"${[prefix, since, ...records].join(',')}"`;

export function parseIdBucket(text: string): IdBucket {
  const parts = text.slice(1, -1).split(',');
  return { prefix: parts[0]!, since: Number(parts[1]), records: parts.slice(2) };
}
