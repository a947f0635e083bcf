// Reads the files of LevelDB and RocksDB without the engine. The formats are in LevelDB's doc/log_format.md and
// doc/table_format.md, and RocksDB differs only in a table's footer and index. This file does no I/O.
//
// The problem. An engine is the wrong tool for its own damaged files. For one flipped bit it drops 32 KiB of its
// write-ahead log, and for a missing footer a whole table. LevelDB does not check a table's checksums at all, and may
// abort the process on a changed key. But those files may hold the only sound copy of a block.
//
// Both kinds of file consist of *units* with a CRC-32C each:
//   a write-ahead log   A unit is one write batch.
//                       It is stored in fragments, none of which crosses a boundary of 32 KiB.
//   a table             A unit holds about 4 KiB of sorted records. An index at the end of the file lists the units.
//
// A unit is parsed only if its checksum fits, after a correction of at most one bit. Users choose the bytes of bodies,
// so a parser that searched damaged bytes for the next record could find a forged one.
//
// A corrected record must still have the log's own checksum, which uses another polynomial, and a block must have its
// hashes. So a single flipped bit costs no promise, even in the last write. The log is stored without compression,
// which keeps this reader short.
//
// Example: a table has lost its second half, and with it the index. The units are then found one after the other, from
// the start of the file, and all records of the first half are saved.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { CASTAGNOLI, crc32c } from '../../crypto/portable-crc32.ts';
import type { KvEntry } from '../kv.ts';

/** One version of a key. Deletions are left out. */
export interface EngineRecord extends KvEntry {
  /** The engine's number of the write. A later version has a higher one. */
  readonly sequence: number;
}

export interface Unit {
  /** False if the bytes on the disk do not have their checksum. */
  readonly isSound: boolean;
  /** The content, with a flipped bit corrected. Empty if the unit is lost. */
  readonly bytes: Buffer;
}

const lostUnit: Unit = { isSound: false, bytes: Buffer.alloc(0) };
const PUT = 1;

export const isTable = (name: string): boolean => /\d\.(ldb|sst)$/.test(name);
export const isWriteAhead = (name: string): boolean => /\d\.log$/.test(name);

// ---- checksums ------------------------------------------------------------------------------------------------------

/** The engines store a checksum rotated, and with this number added. */
const MASK = 0xa282ead8;
const rotateRight = (word: number, bits: number): number => (word >>> bits) | (word << (32 - bits));
const maskCrc = (crc: number): number => (rotateRight(crc, 15) + MASK) >>> 0;

/**
 * Compares bytes with their stored checksum. A CRC is linear, so if one bit has flipped, the difference between the two
 * checksums depends only on that bit's distance from the end. Trying each distance finds the bit.
 */
function verifyOrCorrect(bytes: Buffer, stored: number): Unit {
  const crc = crc32c(bytes);
  const wrongBits = maskCrc(crc) ^ stored;
  if ((wrongBits & (wrongBits - 1)) === 0) return { isSound: wrongBits === 0, bytes };

  const difference = crc ^ rotateRight(stored - MASK, 17);
  for (let bit = 8 * bytes.length - 1, effect = 1; bit >= 0; bit--) {
    effect = effect & 1 ? CASTAGNOLI ^ (effect >>> 1) : effect >>> 1;
    if (effect !== difference) continue;
    const corrected = Buffer.from(bytes);
    corrected[bit >> 3]! ^= 1 << (bit & 7);
    return { isSound: false, bytes: corrected };
  }
  return lostUnit;
}

/** Reads numbers and bytes in order. Beyond the end it gives zeros and empty bytes. */
class VarintReader {
  at = 0;
  readonly #bytes: Buffer;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  readVarint(): number {
    let value = 0;
    for (let factor = 1; ; factor *= 128) {
      const byte = this.#bytes[this.at++] ?? 0;
      value += (byte & 127) * factor;
      if (byte < 128 || factor > 2 ** 42) return value;
    }
  }

  readBytes(length: number): Buffer {
    this.at += length;
    return this.#bytes.subarray(this.at - length, this.at);
  }
}

// ---- write-ahead logs and manifests ---------------------------------------------------------------------------------

const PAGE_BYTES = 32 << 10;
/** A fragment begins with its checksum, its length in two bytes, and its type. The checksum covers the type too. */
const TYPE_AT = 6;
const fragment = { whole: 1, first: 2, last: 4 };
/** A write batch begins with the sequence of its first record, and the number of records. */
const BATCH_HEADER_BYTES = 12;
const LOG_NUMBER_TAG = 2;

/** Yields the units of a write-ahead log or a manifest. An incomplete last unit is a write in progress. */
export function* parseLogUnits(file: Buffer): Generator<Unit> {
  let parts = [lostUnit];
  for (let start = 0; start < file.length; start += PAGE_BYTES)
    for (const part of parseFragments(file.subarray(start, start + PAGE_BYTES))) {
      const [type] = part.bytes;
      parts = type === fragment.whole || type === fragment.first ? [part] : [...parts, part];
      if (part !== lostUnit && type !== fragment.whole && type !== fragment.last) continue;

      const bytes = Buffer.concat(parts.map((each) => each.bytes.subarray(1)));
      yield parts.includes(lostUnit) ? lostUnit : { isSound: parts.every(({ isSound }) => isSound), bytes };
      parts = [lostUnit];
    }
}

function* parseFragments(page: Buffer): Generator<Unit> {
  for (let at = 0; at + TYPE_AT < page.length;) {
    const stored = page.readUInt32LE(at);
    const length = page.readUInt16LE(at + 4);
    const fragmentOfLength = (bytes: number) => page.subarray(at + TYPE_AT, at + TYPE_AT + 1 + bytes);
    let unit = fragmentOfLength(length).length > length ? verifyOrCorrect(fragmentOfLength(length), stored) : lostUnit;

    // The checksum does not cover the length.
    for (let bit = 0; unit === lostUnit && bit < 16; bit++) {
      const bytes = fragmentOfLength(length ^ (1 << bit));
      if (maskCrc(crc32c(bytes)) === stored) unit = { isSound: false, bytes };
    }

    const type = page[at + TYPE_AT]!;
    at += TYPE_AT + (unit.bytes.length || 1 + length);
    if (at > page.length && at <= PAGE_BYTES) return;
    yield unit;
    // If the fragment's header is destroyed, the next known boundary is the end of the page.
    if (unit === lostUnit && (type < fragment.whole || type > fragment.last)) return;
  }
}

export function* parseBatchRecords({ bytes }: Unit): Generator<EngineRecord> {
  if (bytes.length < BATCH_HEADER_BYTES) return;
  const reader = new VarintReader(bytes);
  for (let sequence = reader.readBytes(BATCH_HEADER_BYTES).readUIntLE(0, 6); reader.at < bytes.length; sequence++) {
    const isPut = reader.readVarint() === PUT;
    const key = reader.readBytes(reader.readVarint());
    if (isPut) yield { key, value: reader.readBytes(reader.readVarint()), sequence };
  }
}

/** Returns the number of the write-ahead log that an entry of LevelDB's manifest names. 0 if it names none. */
export function parseWriteAheadNumber({ bytes }: Unit): number {
  const reader = new VarintReader(bytes);
  return reader.readVarint() === LOG_NUMBER_TAG ? reader.readVarint() : 0;
}

// ---- tables ---------------------------------------------------------------------------------------------------------

/** A footer has the locations of two units, of the filter's index and of the main index. It ends with such a number. */
const footers = [
  { magic: '57fb808b247547db', bytes: 48, hasIndexLengths: true }, // LevelDB
  { magic: 'f7cff485b741e288', bytes: 52, hasIndexLengths: false }, // RocksDB
];
/** A unit is followed by one byte for its compression, which is off, and by the checksum of both. */
const TRAILER_BYTES = 5;
/** After its records, a unit lists the offset of every 16th record, and then the number of those offsets. */
const RESTART_INTERVAL = 16;
/** A table appends the type and the sequence to each key. */
const KEY_SUFFIX_BYTES = 8;

/** Returns undefined if the table is truncated, or is still being written. */
export const footerOf = (file: Buffer) => footers.find(({ magic }) => file.subarray(-8).toString('hex') === magic);

/** Yields the units of a table. The indexes and the filter are checked too, and come without their bytes. */
export function* parseTableUnits(file: Buffer): Generator<Unit> {
  const unitAt = (at: number, bytes: number): Unit =>
    at + bytes + TRAILER_BYTES > file.length
      ? lostUnit
      : verifyOrCorrect(file.subarray(at, at + bytes + 1), file.readUInt32LE(at + bytes + 1));
  const readReferencedUnit = (reader: VarintReader) => unitAt(reader.readVarint(), reader.readVarint());

  const footer = footerOf(file);
  const locations = new VarintReader(file.subarray(file.length - (footer?.bytes ?? 0)));
  const meta = readReferencedUnit(locations);
  const index = readReferencedUnit(locations);
  const others = [...parseTableEntries(meta.bytes)].map(({ value }) => readReferencedUnit(new VarintReader(value)));
  yield { ...lostUnit, isSound: [meta, index, ...others].every(({ isSound }) => isSound) };

  for (const { value } of parseTableEntries(index.bytes, footer?.hasIndexLengths))
    yield readReferencedUnit(new VarintReader(value));

  for (let at = 0; index === lostUnit;) {
    const entries = [...parseTableEntries(file.subarray(at))];
    const bytes = (entries.at(-1)?.end ?? 0) + 4 * Math.ceil(entries.length / RESTART_INTERVAL) + 4;
    const unit = unitAt(at, bytes);
    if (unit === lostUnit) return;
    yield unit;
    at += bytes + TRAILER_BYTES;
  }
}

/** Each key shares a prefix with the key before it. Without lengths, each value is two numbers. */
function* parseTableEntries(bytes: Buffer, hasLengths = true) {
  const reader = new VarintReader(bytes);
  for (let key: Bytes = lostUnit.bytes; ;) {
    const shared = reader.readVarint();
    const own = reader.readVarint();
    // The list of offsets begins with zeros.
    if (own === 0 || shared > key.length) return;

    const length = hasLengths ? reader.readVarint() : 0;
    key = concat(key.subarray(0, shared), reader.readBytes(own));
    const start = reader.at;
    if (hasLengths) reader.readBytes(length);
    else for (let numbers = 0; numbers < 2; numbers++) reader.readVarint();
    yield { key, value: bytes.subarray(start, reader.at), end: reader.at };
  }
}

export function* parseTableRecords({ bytes }: Unit): Generator<EngineRecord> {
  for (const { key, value } of parseTableEntries(bytes)) {
    if (key.at(-KEY_SUFFIX_BYTES) !== PUT) continue;
    const sequence = Buffer.from(key.subarray(-KEY_SUFFIX_BYTES)).readUIntLE(1, 6);
    yield { key: key.subarray(0, -KEY_SUFFIX_BYTES), value, sequence };
  }
}
