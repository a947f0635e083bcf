// A page of a list, with the proof that no entry is missing. docs/reference/wire.md, "Formats of the Ledger class", defines the bytes.
//
// The tree of merkle-map.ts is ordered by hashes, so the keys of a range lie all over it. But each leaf names the next
// key, and a sentinel names the first one. A page is a piece of that chain:
//   - It begins at the last key before the range, or at the sentinel.
//   - It has one or more entries, unless the range has no more.
//   - It ends with the key that follows its last entry, if the map has one.
// The verifier builds each leaf from a line and from the key of the next line. If a line is missing, a leaf names the
// wrong key, and the root differs. The node never says whether the list goes on: the verifier reads that from the key
// that follows. A node may send a short page, but each page advances.
//
// DNSSEC's NSEC records form such a chain too. A tree in the order of the keys would make a page cheaper to prove. But
// users choose keys, and could make a trie as deep as a key is long. A balanced tree depends on the order of writes, so
// a snapshot would have to carry its shape. The chain depends only on the keys, so a restore computes it.
// Keys are ordered by code points, which is the order of UTF-8 in SQLite and Go, and of strings in Python.
//
// Example: the map has a/1, b/1, b/2 and c/1. The page of the prefix b/ has the lines a/1, b/1, b/2 and c/1, with the
// leaves of the first three. a/1 lies before the range and c/1 beyond it, so b/1 and b/2 are the whole list.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { parseExact } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { LIST_LIMITS } from '../app-forms.ts';
import { compareKeys, encodeLeaf, SENTINEL, textHash, verifyLeaves } from './merkle-map.ts';

/** The keys that meet all given conditions. Keys are ordered by their code points, which is the order of UTF-8. */
export interface KeyRange {
  /** Keys that begin with this. */
  readonly prefix?: string | undefined;
  /** This key and later ones. */
  readonly from?: string | undefined;
  /** Keys before this one. */
  readonly to?: string | undefined;
  /** Keys after this one. To continue a list, give the last key that you have. */
  readonly after?: string | undefined;
}

export interface ListRange extends KeyRange {
  /** The most entries of a page: 1 to 256. Default: 100. */
  readonly limit?: number | undefined;
}

export interface ListPage<Value = unknown> {
  readonly entries: [key: string, value: Value][];
  /** Null if the list ends with this page. Otherwise the range has more entries: give this as `after`. */
  readonly next: string | null;
}

const HASH_BYTES = 32;
const BOUNDS = ['prefix', 'from', 'to', 'after'];

/** Returns the first field that makes a range invalid, with what that field needs. Null if the range is valid. */
export function findInvalidRangeOption(
  range: object,
  limitMax: number = LIST_LIMITS.entries,
): { option: string; need: string } | null {
  for (const [option, value] of Object.entries(range)) {
    if (value === undefined) continue;
    if (option === 'limit') {
      if (Number.isInteger(value) && value >= 1 && value <= limitMax) continue;
      return { option, need: `a whole number from 1 to ${limitMax}` };
    }
    if (!BOUNDS.includes(option)) return { option, need: `another name: ${BOUNDS.join(', ')} or limit` };
    if (typeof value !== 'string') return { option, need: 'a string' };
    // JavaScript and other languages disagree on whether half of a character begins that character.
    if (option === 'prefix' && /[\ud800-\udbff]$/.test(value)) return { option, need: 'a whole character at its end' };
  }
  return null;
}

/** Returns the range in the data of the query `synod/list`, or null. */
export function parseListRange(data: Bytes): ListRange | null {
  try {
    const range = parseExact(decodeUtf8(data) ?? '');
    return range instanceof Object && !Array.isArray(range) && findInvalidRangeOption(range) === null ? range : null;
  } catch {
    return null;
  }
}

/** Returns the least string that is not before the range. */
export const rangeLowerBound = ({ prefix = '', from = '', after }: KeyRange): string =>
  [prefix, from, after === undefined ? '' : `${after}\0`].sort(compareKeys)[2]!;

/** True if a key that is not before the range lies inside it. */
export const isBeforeRangeEnd = ({ prefix = '', to }: KeyRange, key: string): boolean =>
  key.startsWith(prefix) && (to === undefined || compareKeys(key, to) < 0);

/** Returns the page that the lines claim, without any check of a proof. @throws SyntaxError */
export function parseListPage<Value>(range: KeyRange, lines: readonly string[]): ListPage<Value> {
  const entries = lines.slice(1, -1).map((line): [string, Value] => JSON.parse(`[${line.replace('\t', ',')}]`));
  const following: string | null = JSON.parse(lines.at(-1)!);
  const hasMore = following !== null && isBeforeRangeEnd(range, following);
  return { entries, next: hasMore ? (entries.at(-1)?.[0] ?? null) : null };
}

/** Returns the proof of a page, given the value of its first line's key, and the proof of its leaves. */
export const encodeListProof = (firstText: string, leavesProof: Bytes): Bytes =>
  concat(textHash(firstText), leavesProof);

/**
 * [MAP-9] Returns the page, if the answer proves the first entries of the range in the map with this root.
 * Otherwise returns null. Never throws.
 */
export function verifyListPage<Value>(
  root: Bytes,
  range: ListRange,
  value: Bytes,
  proof: Bytes,
): ListPage<Value> | null {
  const { limit = LIST_LIMITS.entriesByDefault } = range;
  const lines = (decodeUtf8(value) ?? '').split('\n', limit + 3);
  if (lines.length < 2 || lines.length > limit + 2) return null;

  // The first and the last line have only a key. Each line between them is an entry, with a key and a value.
  const rows = lines.map((line) => line.split('\t', 3));
  if (rows.some((row, at) => row.length !== (at === 0 || at === rows.length - 1 ? 1 : 2))) return null;

  // Each leaf is rebuilt with the key of the next line. The hash of the first leaf's value comes from the proof.
  const paths = rows.map(([name]) => (name === 'null' ? undefined : textHash(name!)));
  const leaves = rows.slice(0, -1).map(([name, text], at) => encodeLeaf(textHash(name!), text ?? '', paths[at + 1]));
  leaves[0]!.set(proof.subarray(0, HASH_BYTES), HASH_BYTES);
  if (!verifyLeaves(root, leaves, proof.subarray(HASH_BYTES))) return null;

  // The lines are now known to be neighbours in the map, so only the ends are left to check.
  const [before, ...keys] = rows.map(([name]): string | null => JSON.parse(name!));
  const start = rangeLowerBound(range);
  // The first line may also be one of synod's own keys, which are lists.
  const isBeforeRange = (key: unknown) => typeof key === 'string' && compareKeys(key, start) < 0;
  const beginsBeforeRange = isBeforeRange(before) || lines[0] === JSON.stringify(SENTINEL);
  if (!beginsBeforeRange || isBeforeRange(keys[0])) return null;

  const keysInRange = keys.filter((key) => key !== null && isBeforeRangeEnd(range, key)).length;
  const entryCount = lines.length - 2;
  const hasEntryBeyondRange = keysInRange < entryCount;
  const withholdsFirstEntry = keysInRange > 0 && entryCount === 0;
  return hasEntryBeyondRange || withholdsFirstEntry ? null : parseListPage(range, lines);
}
