// The format of the sign-state file: two slots that are written alternately. A write that is torn by a power cut leaves
// the other slot whole. This file is pure, with bytes in and out; slot-file.ts does the I/O.
//
// The problem. If the newer slot is unreadable, the guard must know whether its votes were signed. If they were not,
// the older slot is the truth. If they were, the older slot would allow a second vote. One digest over the slot cannot
// tell these cases apart.
//
// So a slot is a row of 512-byte sectors, the unit in which a disk writes. Each sector carries a CRC-32, and the
// generation (the number of the write) that it belongs to. The content and its SHA-256 are spread over the sectors:
//   whole    Every sector is valid and of one generation, and the digest matches.
//   torn     Every sector is valid, but they come from different writes. The write was interrupted and never reported
//            as durable, so none of its pledges was signed. The older slot is correct.
//   damaged  A sector is invalid: the disk lost data. The write may have been durable, and its pledges signed. A
//            replica that used the older slot could vote twice, so the file is refused. A write that
//            tears inside a sector counts as damage too, and needs a repair.
//
// Example: slot 1 holds generation 7, and the power fails while generation 8 overwrites slot 0. The sectors of slot 0
// then say 8, 8, 6, so the slot is torn, and generation 7 counts. If one of those sectors has a wrong CRC, the file is
// damaged.

import { hash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { ascii, type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../../protocol/base/assert.ts';
import { contentBytesMax } from './sign-state.ts';

const SECTOR_BYTES = 512;
/** u32 CRC-32 of the rest of the sector, seeded with the sector's position; u64 generation, as two u32. */
const SECTOR_HEADER_BYTES = 12;
const SECTOR_DATA_BYTES = SECTOR_BYTES - SECTOR_HEADER_BYTES;

const magic = ascii('synodSS1');
/** Magic, u32 length of the content, SHA-256 over generation, length and content. */
const PREFIX_BYTES = 8 + 4 + 32;

const sectorsPerSlot = Math.ceil((PREFIX_BYTES + contentBytesMax) / SECTOR_DATA_BYTES);
export const SLOT_BYTES = sectorsPerSlot * SECTOR_BYTES;
/**
 * The size of the file, from its creation on: writes never move its end, so that a data sync has no metadata to sync.
 */
export const FILE_BYTES = 2 * SLOT_BYTES;

export interface Generation {
  /** 1 for the first write of the file, then one more each time. Even generations use slot 0, odd ones slot 1. */
  readonly number: number;
  readonly content: Bytes;
}

/** Returns a generation's offset in the file. */
export function slotOffsetOf(generation: number): number {
  return (generation % 2) * SLOT_BYTES;
}

/** The sectors of one write, only as many as the content needs. */
export function encodeSlot({ number, content }: Generation): Bytes {
  assert(content.length <= contentBytesMax, 'the content fits into its slot');
  const sectors = Math.ceil((PREFIX_BYTES + content.length) / SECTOR_DATA_BYTES);
  const out = Buffer.alloc(sectors * SECTOR_BYTES);
  const prefix = encodeSlotPrefix(number, content);

  for (let i = 0; i < sectors; i++) {
    const at = i * SECTOR_BYTES;
    writeGeneration(out, at + 4, number);

    const from = i * SECTOR_DATA_BYTES - PREFIX_BYTES;
    if (i === 0) out.set(prefix, at + SECTOR_HEADER_BYTES);
    const data = content.subarray(Math.max(from, 0), from + SECTOR_DATA_BYTES);
    out.set(data, at + SECTOR_HEADER_BYTES + (i === 0 ? PREFIX_BYTES : 0));

    out.writeUInt32BE(sectorCrc(out, at, sectorPositionOf(number, i)), at);
  }

  return out;
}

/**
 * [DMG-17] The option for every read of the file. Zeros in place of an unreadable sector would pass for a torn write,
 * and the older generation would count. A sector of these bytes is invalid.
 */
export const UNREADABLE_AS_INVALID = { filler: 0xff };

/** [GRD-15] Returns the newest generation that was certainly durable, or undefined if the file is damaged. */
export function decodeSlotFile(file: Bytes): Generation | undefined {
  if (file.length !== FILE_BYTES) return undefined;

  const buffer = Buffer.from(file.buffer, file.byteOffset, file.length);
  const first = readSlot(buffer, 0);
  const second = readSlot(buffer, 1);
  if (first.is === 'damaged' || second.is === 'damaged') return undefined;

  // Two whole slots must come from consecutive writes.
  if (first.is === 'whole' && second.is === 'whole') {
    const newer = first.generation.number > second.generation.number ? first.generation : second.generation;
    const older = newer === first.generation ? second.generation : first.generation;
    return newer.number === older.number + 1 ? newer : undefined;
  }

  const [whole, other] = first.is === 'whole' ? [first, second] : [second, first];
  if (whole.is !== 'whole') return undefined;

  // The other slot must hold an interrupted write of the next generation. Before the second write it may also be empty,
  // since the first sync of the file covered both slots.
  if (other.is === 'torn') return other.highest === whole.generation.number + 1 ? whole.generation : undefined;
  return other.is === 'empty' && whole.generation.number === 1 ? whole.generation : undefined;
}

type Slot =
  | { readonly is: 'whole'; readonly generation: Generation }
  /** `highest` is the highest generation of any sector. */
  | { readonly is: 'torn'; readonly highest: number }
  | { readonly is: 'empty' }
  | { readonly is: 'damaged' };

function readSlot(file: Buffer, slot: 0 | 1): Slot {
  const start = slot * SLOT_BYTES;
  const first = readSectorGeneration(file, start, slot, 0);

  // Without a first sector the length is unknown, so check the whole slot.
  let sectors = sectorsPerSlot;
  if (first > 0) {
    const at = start + SECTOR_HEADER_BYTES;
    const length = file.readUInt32BE(at + 8);
    if (!equalBytes(file.subarray(at, at + 8), magic) || length > contentBytesMax) return { is: 'damaged' };
    sectors = Math.ceil((PREFIX_BYTES + length) / SECTOR_DATA_BYTES);
  }

  const generations = [first];
  for (let i = 1; i < sectors; i++) generations.push(readSectorGeneration(file, start + i * SECTOR_BYTES, slot, i));
  if (generations.includes(INVALID)) return { is: 'damaged' };

  const highest = Math.max(...generations);
  if (highest === EMPTY) return { is: 'empty' };
  if (generations.some((generation) => generation !== highest)) return { is: 'torn', highest };

  const content = joinContent(file, start, sectors);
  const prefix = file.subarray(start + SECTOR_HEADER_BYTES, start + SECTOR_HEADER_BYTES + PREFIX_BYTES);
  // Valid sectors of one generation with a wrong digest come from two interrupted attempts,
  // with a restart between them.
  if (!equalBytes(prefix, encodeSlotPrefix(highest, content))) return { is: 'torn', highest };
  return { is: 'whole', generation: { number: highest, content } };
}

const EMPTY = 0;
const INVALID = -1;

/** The generation of a sector, EMPTY if it was never written, or INVALID. */
function readSectorGeneration(file: Buffer, at: number, slot: 0 | 1, index: number): number {
  if (file.subarray(at, at + SECTOR_BYTES).every((byte) => byte === 0)) return EMPTY;

  const generation = file.readUInt32BE(at + 4) * 0x1_0000_0000 + file.readUInt32BE(at + 8);
  const hasValidCrc = file.readUInt32BE(at) === sectorCrc(file, at, slot * sectorsPerSlot + index);
  const belongsInSlot = Number.isSafeInteger(generation) && generation > 0 && generation % 2 === slot;
  return hasValidCrc && belongsInSlot ? generation : INVALID;
}

function joinContent(file: Buffer, start: number, sectors: number): Bytes {
  const length = file.readUInt32BE(start + SECTOR_HEADER_BYTES + 8);
  const joined = Buffer.alloc(sectors * SECTOR_DATA_BYTES);
  for (let i = 0; i < sectors; i++) {
    const at = start + i * SECTOR_BYTES;
    joined.set(file.subarray(at + SECTOR_HEADER_BYTES, at + SECTOR_BYTES), i * SECTOR_DATA_BYTES);
  }

  return joined.subarray(PREFIX_BYTES, PREFIX_BYTES + length);
}

function encodeSlotPrefix(number: number, content: Bytes): Bytes {
  const out = Buffer.alloc(PREFIX_BYTES);
  out.set(magic);
  out.writeUInt32BE(content.length, 8);

  // The last 32 bytes hold the digest of generation, length and content.
  const digested = Buffer.alloc(12 + content.length);
  writeGeneration(digested, 0, number);
  digested.writeUInt32BE(content.length, 8);
  digested.set(content, 12);
  out.set(hash('sha256', digested, 'buffer'), 12);
  return out;
}

function writeGeneration(out: Buffer, at: number, generation: number): void {
  out.writeUInt32BE(Math.floor(generation / 0x1_0000_0000), at);
  out.writeUInt32BE(generation >>> 0, at + 4);
}

/** Returns the sector's position. It seeds the CRC, so that a misplaced sector is invalid too. */
function sectorPositionOf(generation: number, index: number): number {
  return (generation % 2) * sectorsPerSlot + index;
}

function sectorCrc(file: Buffer, at: number, position: number): number {
  return crc32(file.subarray(at + 4, at + SECTOR_BYTES), position);
}
