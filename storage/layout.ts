// The log's format in the key-value store: how keys are built, and how values are encoded and checked. A change here
// needs a new FORMAT_VERSION.
//
// A key is one column byte, then big-endian numbers, so that a range of keys is ordered by height:
//   column     rest of the key     value
//   body       height, body hash   the bundles of a block, as on the wire
//   meta       -                   the format's number and the chain id
//   hardState  -                   the protocol's own small state, which the log does not read
//   bounds     -                   the lowest height, how far deletion has come, and the gaps
//   sealed     -                   the heights whose blocks are in segment files (segments/sealer.ts)
//   accepted   height              the hash of the accepted block, and the view
//   decided    height              the hash of the decided block, and its certificate if it has one
//   checkpoint height              the block's header, the checkpoint's content, and its certificate once it is stable
//   chunk      number, height      one version of a chunk of the replicated state
//   tree       height              a frontier of the log tree (log-tree.ts)
//   header     height, block hash  the header, and the length and checksum of the body
//   bundles    height              the digests of a decided block's bundles
//   bundle     digest              the height of the block with that bundle
//   journal    sequence number     the entry of one write batch (journal.ts)
//
// Every value ends with a CRC-32 over its key and its bytes, so a valid value under the wrong key is damage too
// (LOG-2). Only a body is stored unchanged, which saves a copy; its CRC-32 is in the header record.
//
// Bodies have the lowest column. New bodies then overlap only the engine's last table, so compaction does not rewrite
// the chain as it grows.

import { type Bytes, concat } from '../crypto/bytes.ts';
import { crc32 } from '../crypto/crc32.ts';
import { assert } from '../protocol/base/assert.ts';
import { LayoutReader, LayoutWriter } from '../protocol/base/layout.ts';
import { asHash, asHeight, asView, type Hash, type Height, type View } from '../protocol/base/types.ts';
import { decodeHeader, HEADER_BYTES } from '../protocol/chain/block.ts';
import type { Extent } from '../protocol/chain/gaps.ts';
import { StorageError } from './errors.ts';
import type { HeightRange } from './segments/names.ts';

/** Written into the meta record and into the file FORMAT. */
export const FORMAT_VERSION = 8;
/** The format of release 0.4. It differs only in that it has no segments. */
export const FORMAT_VERSION_MIN = 7;

export const column = {
  // Bodies sort below all small, often rewritten records. So a table of new blocks overlaps no table of older blocks,
  // and the engine does not rewrite the chain as it grows (docs/explain/adr/0002-storage.md).
  body: 0x00,
  meta: 0x01,
  hardState: 0x02,
  bounds: 0x03,
  sealed: 0x04,
  accepted: 0x10,
  decided: 0x11,
  checkpoint: 0x12,
  chunk: 0x13,
  tree: 0x14,
  header: 0x20,
  bundles: 0x30,
  bundle: 0x31,
  journal: 0x40,
} as const;

export type Column = keyof typeof column;

const columnNames = new Map<number, Column>(
  // Cast: Object.entries forgets that the keys are the literal names.
  Object.entries(column).map(([name, byte]) => [byte, name as Column]),
);

export const keys = {
  meta: Uint8Array.of(column.meta),
  hardState: Uint8Array.of(column.hardState),
  bounds: Uint8Array.of(column.bounds),
  sealed: Uint8Array.of(column.sealed),
  accepted: (height: number): Bytes => numberedKey(column.accepted, height),
  decided: (height: number): Bytes => numberedKey(column.decided, height),
  checkpoint: (height: number): Bytes => numberedKey(column.checkpoint, height),
  tree: (height: number): Bytes => numberedKey(column.tree, height),
  bundles: (height: number): Bytes => numberedKey(column.bundles, height),
  journal: (sequence: number): Bytes => numberedKey(column.journal, sequence),
  header: (height: number, hash: Bytes): Bytes => concat(numberedKey(column.header, height), hash),
  /** Uses the header's body hash, so that blocks of one height with the same body share it. */
  body: (height: number, bodyHash: Bytes): Bytes => concat(numberedKey(column.body, height), bodyHash),
  bundle: (digest: Bytes): Bytes => concat(Uint8Array.of(column.bundle), digest),
  chunk: (chunk: number, height: number): Bytes => new LayoutWriter(13).u8(column.chunk).u32(chunk).u64(height).done(),
  /** Lower end of a height's keys in a column, whatever the hash. */
  at: (name: 'header' | 'body' | 'decided' | 'bundles', height: number): Bytes => numberedKey(column[name], height),
  /** First key of a column; the first key after it is the start of the next byte. */
  start: (name: Column): Bytes => Uint8Array.of(column[name]),
  end: (name: Column): Bytes => Uint8Array.of(column[name] + 1),
};

/** Column, height, body hash. */
export const BODY_KEY_BYTES = 1 + 8 + 32;

function numberedKey(prefix: number, number: number): Bytes {
  return new LayoutWriter(9).u8(prefix).u64(number).done();
}

export interface DecodedKey {
  readonly kind: Column;
  /** The height, or the sequence of a journal entry; -1 if the key has none. */
  readonly number: number;
  readonly chunk: number;
  /** The bytes after the number: a block hash, a body hash or a bundle digest. */
  readonly hash: Bytes;
}

/** Parses a key. Returns undefined for a key that this version never writes. */
export function parseKey(key: Bytes): DecodedKey | undefined {
  const kind = key.length === 0 ? undefined : columnNames.get(key[0]!);
  if (kind === undefined) return undefined;

  const none = { kind, number: -1, chunk: -1, hash: key.subarray(key.length) };
  if (['meta', 'hardState', 'bounds', 'sealed'].includes(kind)) return key.length === 1 ? none : undefined;
  if (kind === 'bundle') return key.length === 33 ? { ...none, hash: key.subarray(1) } : undefined;

  const reader = new LayoutReader(key);
  reader.u8();
  if (kind === 'chunk') return key.length === 13 ? { ...none, chunk: reader.u32(), number: reader.u64() } : undefined;
  const length = kind === 'header' || kind === 'body' ? BODY_KEY_BYTES : 9;
  if (key.length !== length) return undefined;
  return { ...none, number: reader.u64(), hash: key.subarray(9) };
}

export function damageError(key: Bytes, why: string, cause?: unknown): StorageError {
  const parsed = parseKey(key);
  const kind = parsed?.kind ?? 'unknown';
  const number =
    parsed === undefined || parsed.number < 0 ? {} : { [kind === 'journal' ? 'sequence' : 'height']: parsed.number };
  return new StorageError('storage-damaged', { kind, ...number, why }, cause);
}

// Values.

/** The checksum of a value: over the key first, so that a value under a wrong key is damage too. */
export function checksum(key: Bytes, ...parts: readonly Bytes[]): number {
  let crc = crc32(key);
  for (const part of parts) crc = crc32(part, crc);
  return crc;
}

export interface Checksummed {
  readonly value: Bytes;
  readonly crc: number;
}

/** Joins the parts and appends the checksum, with one copy. */
export function addChecksum(key: Bytes, ...parts: readonly Bytes[]): Checksummed {
  const crc = checksum(key, ...parts);
  const tail = new Uint8Array(4);
  new DataView(tail.buffer).setUint32(0, crc);
  return { value: concat(...parts, tail), crc };
}

/** Returns the checksum at the end of a value, without checking it. Returns -1 if the value is too short. */
export function storedCrcOf(value: Bytes): number {
  return value.length < 4 ? -1 : new DataView(value.buffer, value.byteOffset + value.length - 4, 4).getUint32(0);
}

/** Returns the checked payload as a view, not a copy. Throws `storage-damaged`. */
export function verifyChecksum(key: Bytes, value: Bytes): Bytes {
  const payload = value.subarray(0, Math.max(0, value.length - 4));
  if (checksum(key, payload) !== storedCrcOf(value)) throw damageError(key, 'checksum');
  return payload;
}

/** The header's bytes, and the length and checksum of the body. */
export interface HeaderRecord {
  readonly header: Bytes;
  readonly bodyBytes: number;
  readonly bodyCrc: number;
}

/** Returns the body hash in a header. The header must have been checked, either when it was written or by its hash. */
export function bodyHashIn(header: Bytes): Hash {
  const decoded = decodeHeader(header);
  assert(decoded !== undefined, 'a header that was checked');
  return decoded.bodyHash;
}

export function encodeHeaderRecord({ header, bodyBytes, bodyCrc }: HeaderRecord): Bytes {
  return new LayoutWriter(HEADER_BYTES + 8).bytes(header, HEADER_BYTES).u32(bodyBytes).u32(bodyCrc).done();
}

export function decodeHeaderRecord(key: Bytes, value: Bytes): HeaderRecord {
  const payload = verifyChecksum(key, value);
  if (payload.length !== HEADER_BYTES + 8) throw damageError(key, 'length');
  const reader = new LayoutReader(payload);
  return { header: reader.bytes(HEADER_BYTES), bodyBytes: reader.u32(), bodyCrc: reader.u32() };
}

export function encodeAccepted(hash: Hash, view: View): Bytes {
  return new LayoutWriter(40).bytes(hash, 32).u64(view).done();
}

export function decodeAccepted(key: Bytes, value: Bytes): { readonly hash: Hash; readonly view: View } {
  const payload = verifyChecksum(key, value);
  if (payload.length !== 40) throw damageError(key, 'length');
  const reader = new LayoutReader(payload);
  return { hash: asHash(reader.bytes(32)), view: asView(reader.u64()) };
}

/**
 * Returns the parts of a decided record: the hash, a flag for the certificate, and the certificate. They stay apart, so
 * that `addChecksum` copies them only once.
 */
export function encodeDecidedParts(hash: Hash, certificate: Bytes | null): readonly Bytes[] {
  return certificate === null ? [hash, Uint8Array.of(0)] : [hash, Uint8Array.of(1), certificate];
}

export interface DecidedRecord {
  readonly hash: Hash;
  readonly certificate: Bytes | null;
}

export function decodeDecided(key: Bytes, value: Bytes): DecidedRecord {
  const payload = verifyChecksum(key, value);
  if (payload.length < 33) throw damageError(key, 'length');
  return { hash: asHash(payload.subarray(0, 32)), certificate: payload[32] === 1 ? payload.subarray(33) : null };
}

export interface CheckpointRecord {
  /**
   * The header of the block at the checkpoint's height.
   * Null if that block was not decided here when the record was written.
   */
  readonly header: Bytes | null;
  readonly content: Bytes;
  readonly certificate: Bytes | null;
}

/** A checkpoint record begins with one byte of flags, and the length of the content in four bytes. */
const CHECKPOINT_PREFIX_BYTES = 5;
const HAS_HEADER = 1;
const HAS_CERTIFICATE = 2;

export function encodeCheckpoint({ header, content, certificate }: CheckpointRecord): Bytes {
  const empty = new Uint8Array(0);
  return concat(
    new LayoutWriter(CHECKPOINT_PREFIX_BYTES)
      .u8((header === null ? 0 : HAS_HEADER) + (certificate === null ? 0 : HAS_CERTIFICATE))
      .u32(content.length)
      .done(),
    header ?? empty,
    content,
    certificate ?? empty,
  );
}

export function decodeCheckpoint(key: Bytes, value: Bytes): CheckpointRecord {
  const payload = verifyChecksum(key, value);
  if (payload.length < CHECKPOINT_PREFIX_BYTES) throw damageError(key, 'length');

  const reader = new LayoutReader(payload);
  const flags = reader.u8();
  const contentBytes = reader.u32();
  const headerBytes = flags & HAS_HEADER ? HEADER_BYTES : 0;
  if (payload.length < CHECKPOINT_PREFIX_BYTES + headerBytes + contentBytes) throw damageError(key, 'length');

  return {
    header: headerBytes === 0 ? null : reader.bytes(headerBytes),
    content: reader.bytes(contentBytes),
    certificate:
      flags & HAS_CERTIFICATE ? payload.subarray(CHECKPOINT_PREFIX_BYTES + headerBytes + contentBytes) : null,
  };
}

/** The lower bounds of the log. */
export interface LogBounds extends Extent {
  /** Nothing below this height exists any more for a reader. */
  readonly lowest: number;
  /** Everything below this height is deleted; between it and `lowest` the deletion is still under way. */
  readonly purged: number;
  /** Versions of state chunks below this height are void: a checkpoint from peers replaced them. */
  readonly chunkFloor: number;
}

export function encodeBounds({ lowest, purged, chunkFloor, gaps }: LogBounds): Bytes {
  const out = new LayoutWriter(24 + 16 * gaps.length).u64(lowest).u64(purged).u64(chunkFloor);
  for (const { from, to } of gaps) out.u64(from).u64(to);
  return out.done();
}

export function decodeBounds(value: Bytes): LogBounds {
  const payload = verifyChecksum(keys.bounds, value);
  const gapCount = (payload.length - 24) / 16;
  if (!Number.isInteger(gapCount) || gapCount < 0) throw damageError(keys.bounds, 'length');

  const reader = new LayoutReader(payload);
  const bounds = { lowest: reader.u64(), purged: reader.u64(), chunkFloor: reader.u64() };
  return { ...bounds, gaps: Array.from({ length: gapCount }, () => ({ from: reader.u64(), to: reader.u64() })) };
}

export interface SealedRecord {
  /** Readers take these blocks from the segment files. */
  readonly heights: readonly HeightRange[];
  /** The engine still has unused copies of these blocks. */
  readonly undeleted: readonly HeightRange[];
}

export function encodeSealed({ heights, undeleted }: SealedRecord): Bytes {
  const writer = new LayoutWriter(4 + 16 * (heights.length + undeleted.length)).u32(heights.length);
  for (const { from, to } of [...heights, ...undeleted]) writer.u64(from).u64(to);
  return writer.done();
}

export function decodeSealed(value: Bytes): SealedRecord {
  const payload = verifyChecksum(keys.sealed, value);
  if (payload.length % 16 !== 4) throw damageError(keys.sealed, 'length');

  const reader = new LayoutReader(payload);
  const count = reader.u32();
  const ranges = Array.from({ length: payload.length >> 4 }, () => ({ from: reader.u64(), to: reader.u64() }));
  return { heights: ranges.slice(0, count), undeleted: ranges.slice(count) };
}

export function encodeHeight(height: number): Bytes {
  return new LayoutWriter(8).u64(height).done();
}

/** The height in an index entry. */
export function decodeHeight(key: Bytes, value: Bytes): Height {
  const payload = verifyChecksum(key, value);
  const height = payload.length === 8 ? new LayoutReader(payload).u64() : Number.NaN;
  if (!Number.isSafeInteger(height)) throw damageError(key, 'length');
  return asHeight(height);
}

export function encodeMeta(chainId: Bytes): Bytes {
  return new LayoutWriter(36).u32(FORMAT_VERSION).bytes(chainId, 32).done();
}

/** Throws `storage-format-newer` or `storage-format-older`, unless this build reads the format `found`. */
export function checkFormat(found: number): void {
  if (found > FORMAT_VERSION) throw new StorageError('storage-format-newer', { supported: FORMAT_VERSION, found });
  if (found < FORMAT_VERSION_MIN) throw new StorageError('storage-format-older', { supported: FORMAT_VERSION, found });
}

/**
 * Returns the log's format.
 * Throws `storage-damaged`, `storage-format-newer`, `storage-format-older` or `storage-wrong-chain`.
 */
export function checkMeta(value: Bytes, chainId: Bytes, hex: (bytes: Bytes) => string): number {
  const payload = verifyChecksum(keys.meta, value);
  if (payload.length < 4) throw damageError(keys.meta, 'length');

  const reader = new LayoutReader(payload);
  const format = reader.u32();
  checkFormat(format);

  if (payload.length !== 36) throw damageError(keys.meta, 'length');
  const chain = hex(reader.bytes(32));
  if (chain !== hex(chainId)) throw new StorageError('storage-wrong-chain', { expected: hex(chainId), found: chain });
  return format;
}
