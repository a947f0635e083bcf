// Reads one segment file (format.ts), and believes none of its bytes before their checksum has passed.
//
// Damage costs as little as possible, because every other node may have a flipped bit in the same segment:
//   - A damaged record loses its own block.
//   - A damaged trailer loses nothing. The reader computes the trailer again from the records.
//   - If both are damaged, the blocks from the damaged record on are lost. The reader does not search for the next
//     record, because a user's transaction could imitate one.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { crc32 } from '../../crypto/crc32.ts';
import { bitsSet } from '../../crypto/frontier.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Hash, Height } from '../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import { StorageError } from '../errors.ts';
import type { ReadableFile } from '../stored-file.ts';
import {
  asBuffer,
  DIGEST_BYTES,
  DIRECTORY_ENTRY_BYTES,
  decodeFooter,
  decodeHead,
  decodeLengths,
  FOOTER_BYTES,
  type Footer,
  hasDigest,
  INDEX_ENTRY_BYTES,
  INDEX_KEY_BYTES,
  locateTables,
  OFFSET_ENTRY_BYTES,
  PAGE_BYTES,
  PREFIX_BYTES,
  type RecordHead,
  SEGMENT_BYTES_MAX,
  TrailerBuilder,
} from './format.ts';
import { fileNameOf, type HeightRange } from './names.ts';

/** A scan yields after this many bytes or records. */
const SCAN_BYTES = 2 << 20;
const SCAN_RECORDS = 512;
/** Two parts of a file share one read if at most this many bytes lie between them. */
const SKIPPED_BYTES_MAX = 16 << 10;

export interface SegmentChain {
  readonly sha256: Sha256;
  readonly chainId: Bytes;
}

/** A block in a segment, without its body. */
export interface SealedHead extends RecordHead {
  readonly height: Height;
  readonly hash: Hash;
  readonly parent: Hash;
}

interface ByteRange {
  readonly start: number;
  readonly end: number;
}

/** Returns the error for lost blocks. Its fields `height` and `to` are their first and last height. */
export function segmentDamageError({ from, to }: HeightRange, why: string, file?: HeightRange): StorageError {
  const named = file === undefined ? {} : { file: fileNameOf(file) };
  return new StorageError('storage-damaged', { kind: 'segment', height: from, to, why, ...named });
}

/** Returns undefined unless the bytes are the sound head of a block of this chain. */
function decodeSealedHead(bytes: Bytes, { sha256, chainId }: SegmentChain): SealedHead | undefined {
  const head = decodeHead(bytes);
  const header = head && decodeHeader(head.header);
  if (head === undefined || header === undefined || !equalBytes(header.chainId, chainId)) return undefined;

  const { height, parent } = header;
  const hasWrongFrontier = head.frontier.length > 0 && head.frontier.length !== DIGEST_BYTES * bitsSet(height - 1);
  return hasWrongFrontier ? undefined : { ...head, height, parent, hash: blockHash(sha256, head.header) };
}

/** Returns undefined if the file has no sound footer. */
export const readFooter = async (file: ReadableFile): Promise<Footer | undefined> =>
  decodeFooter(await file.read(Math.max(0, file.bytes - FOOTER_BYTES), FOOTER_BYTES), file.bytes);

/** Reads the records up to the first damaged head, and computes their trailer. Yields after each short step. */
async function* scanRecords(file: ReadableFile, range: HeightRange, chain: SegmentChain) {
  const builder = new TrailerBuilder();
  let unread: Bytes = new Uint8Array(0);
  let last: SealedHead | undefined;
  let areRecordsSound = true;

  while (last?.height !== range.to && builder.recordsBytes < SEGMENT_BYTES_MAX) {
    const isStepOver = unread.length < PREFIX_BYTES || builder.blocks % SCAN_RECORDS === 0;
    if (isStepOver) yield;
    if (unread.length < PREFIX_BYTES) unread = await file.read(builder.recordsBytes, SCAN_BYTES);
    const lengths = decodeLengths(unread);
    if (lengths === undefined) break;

    const recordBytes = lengths.headBytes + lengths.bodyBytes;
    if (unread.length < recordBytes) {
      yield;
      unread = await file.read(builder.recordsBytes, recordBytes + SCAN_BYTES);
    }

    const encoded = unread.subarray(0, lengths.headBytes);
    const head = decodeSealedHead(encoded, chain);
    if (head === undefined || head.height < range.from || head.height > range.to) break;
    if (last !== undefined && head.height !== last.height + 1) break;

    areRecordsSound &&= crc32(unread.subarray(lengths.headBytes, recordBytes)) === head.bodyCrc;
    areRecordsSound &&= last === undefined || equalBytes(head.parent, last.hash);
    builder.addRecord(encoded, head);
    unread = unread.subarray(recordBytes);
    last = head;
  }

  const firstHeight = last === undefined ? range.from : last.height - builder.blocks + 1;
  return { ...builder.build(chain.chainId, firstHeight), isWhole: areRecordsSound && last?.height === range.to };
}

/** [SEG-1] Checks every byte of a file, and yields after each short step. Returns true if the file is sound. */
export async function* verifySegment(
  file: ReadableFile,
  range: HeightRange,
  chain: SegmentChain,
): AsyncGenerator<void, boolean> {
  const { footer, trailer, isWhole } = yield* scanRecords(file, range, chain);
  if (!isWhole || file.bytes !== footer.recordsBytes + trailer.length) return false;
  return asBuffer(trailer).equals(await file.read(footer.recordsBytes, trailer.length));
}

/** Runs all steps, and lets other events in between them. */
export async function runSteps<Result>(steps: AsyncGenerator<void, Result>): Promise<Result> {
  for (;;) {
    const step = await steps.next();
    if (step.done) return step.value;
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** The tables of a trailer. Each method returns undefined if its table is damaged. */
class Tables {
  readonly footer: Footer;
  readonly #readTrailer: ReadableFile['read'];
  #offsets: Buffer | undefined;

  constructor(footer: Footer, readTrailer: ReadableFile['read']) {
    this.footer = footer;
    this.#readTrailer = readTrailer;
  }

  /** Returns the locations of these blocks' heads or bodies. The tables must list all the heights. */
  async locate({ from, to }: HeightRange, part: 'head' | 'body'): Promise<ByteRange[] | undefined> {
    const { firstHeight, blocks, offsetsCrc } = this.footer;
    const offsets = this.#offsets ?? (await this.#readChecked(0, blocks * OFFSET_ENTRY_BYTES, offsetsCrc));
    if (offsets === undefined) return undefined;
    this.#offsets = offsets;

    const locations: ByteRange[] = [];
    for (let height = from; height <= to; height++) {
      const at = (height - firstHeight) * OFFSET_ENTRY_BYTES + (part === 'head' ? 0 : 4);
      const start = at === 0 ? 0 : offsets.readUInt32BE(at - 4);
      const end = offsets.readUInt32BE(at);
      if (start < (locations.at(-1)?.end ?? 0) || end < start) return undefined;
      locations.push({ start, end });
    }
    return locations;
  }

  /** Returns the heights of the blocks that have a digest with the same first bytes. */
  async findCandidates(digest: Bytes): Promise<Set<number> | undefined> {
    const { firstHeight, indexBytes, directoryCrc } = this.footer;
    const { indexAt, directoryAt, footerAt } = locateTables(this.footer);
    const directory = await this.#readChecked(directoryAt, footerAt - directoryAt, directoryCrc);
    if (directory === undefined) return undefined;

    const key = asBuffer(digest).readUIntBE(0, INDEX_KEY_BYTES);
    const firstKeyOf = (page: number) =>
      page * PAGE_BYTES < indexBytes
        ? directory.readUIntBE(page * DIRECTORY_ENTRY_BYTES, INDEX_KEY_BYTES)
        : Number.POSITIVE_INFINITY;

    const heights = new Set<number>();
    for (let page = 0; firstKeyOf(page) <= key; page++) {
      if (firstKeyOf(page + 1) < key) continue;
      const crc = directory.readUInt32BE(page * DIRECTORY_ENTRY_BYTES + INDEX_ENTRY_BYTES);
      const pageAt = page * PAGE_BYTES;
      const entries = await this.#readChecked(indexAt + pageAt, Math.min(PAGE_BYTES, indexBytes - pageAt), crc);
      if (entries === undefined) return undefined;

      for (let at = 0; at < entries.length; at += INDEX_ENTRY_BYTES)
        if (entries.readUIntBE(at, INDEX_KEY_BYTES) === key)
          heights.add(firstHeight + entries.readUInt16BE(at + INDEX_KEY_BYTES));
    }
    return heights;
  }

  async #readChecked(at: number, bytes: number, crc: number): Promise<Buffer | undefined> {
    const table = await this.#readTrailer(at, bytes);
    return table.length === bytes && crc32(table) === crc ? asBuffer(table) : undefined;
  }
}

/** An open segment. Its methods throw `storage-damaged` for lost blocks, and pass on system errors. */
export class SegmentFile {
  readonly #file: ReadableFile;
  readonly #range: HeightRange;
  readonly #chain: SegmentChain;
  readonly #onDamagedTrailer: () => void;
  #storedTables: Tables | undefined;
  #computedTables: Promise<Tables> | undefined;

  constructor(file: ReadableFile, range: HeightRange, chain: SegmentChain, onDamagedTrailer: () => void) {
    this.#file = file;
    this.#range = range;
    this.#chain = chain;
    this.#onDamagedTrailer = onDamagedTrailer;
  }

  async readHeads(heights: HeightRange): Promise<SealedHead[]> {
    return (await this.#readParts(heights, 'head')).map((bytes, i) => {
      const head = decodeSealedHead(bytes, this.#chain);
      if (head?.height !== heights.from + i) throw this.#damageErrorAt(heights.from + i);
      return head;
    });
  }

  /** Returns the bodies of consecutive blocks. */
  async readBodies(heads: readonly SealedHead[]): Promise<Bytes[]> {
    const bodies = await this.#readParts({ from: heads[0]!.height, to: heads.at(-1)!.height }, 'body'); // never empty
    for (const [i, { height, bodyBytes, bodyCrc }] of heads.entries())
      if (bodies[i]?.length !== bodyBytes || crc32(bodies[i]) !== bodyCrc) throw this.#damageErrorAt(height);
    return bodies;
  }

  /** [SEG-4] Returns the height of the bundle. Undefined only if checked data shows that these heights lack it. */
  async findBundle(digest: Bytes, heights: HeightRange): Promise<Height | undefined> {
    for (const height of await this.#queryTables(heights, (tables) => tables.findCandidates(digest))) {
      if (height < heights.from || height > heights.to) continue;
      const head = (await this.readHeads({ from: height, to: height }))[0]!; // one for each height
      if (hasDigest(head.digests, digest)) return head.height;
    }
    return undefined;
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  async #readParts(heights: HeightRange, part: 'head' | 'body'): Promise<Bytes[]> {
    const groups: ByteRange[][] = [];
    for (const location of await this.#queryTables(heights, (tables) => tables.locate(heights, part))) {
      const group = groups.at(-1);
      if (group !== undefined && location.start - group.at(-1)!.end <= SKIPPED_BYTES_MAX) group.push(location);
      else groups.push([location]);
    }

    // One read at a time, so that the log's writes never queue behind a reader.
    const parts: Bytes[] = [];
    for (const group of groups) {
      const at = group[0]!.start; // no group is empty
      const bytes = await this.#file.read(at, group.at(-1)!.end - at);
      for (const { start, end } of group) parts.push(bytes.subarray(start - at, end - at));
    }
    return parts;
  }

  /** Asks the stored tables about these heights. If those tables are damaged, computes new ones and asks them. */
  async #queryTables<Answer>(heights: HeightRange, query: (tables: Tables) => Promise<Answer | undefined>) {
    if (this.#computedTables === undefined) {
      const stored = this.#storedTables ?? (await this.#openStoredTables());
      this.#storedTables = stored;
      const answer = stored && (await query(this.#requireHeights(stored, heights)));
      if (answer !== undefined) return answer;
    }

    this.#computedTables ??= this.#computeTables();
    return (await query(this.#requireHeights(await this.#computedTables, heights)))!; // computed tables are sound
  }

  async #openStoredTables(): Promise<Tables | undefined> {
    const footer = await readFooter(this.#file);
    if (footer === undefined || !equalBytes(footer.chainId, this.#chain.chainId)) return undefined;

    const { firstHeight, blocks, recordsBytes } = footer;
    const fitsName = firstHeight >= this.#range.from && firstHeight + blocks - 1 === this.#range.to;
    return fitsName ? new Tables(footer, (at, bytes) => this.#file.read(recordsBytes + at, bytes)) : undefined;
  }

  async #computeTables(): Promise<Tables> {
    this.#onDamagedTrailer();
    const { footer, trailer } = await runSteps(scanRecords(this.#file, this.#range, this.#chain));
    return new Tables(footer, async (at, bytes) => trailer.subarray(at, at + bytes));
  }

  /** Returns the tables if they list all these heights. Otherwise throws, and names all heights that they lack. */
  #requireHeights(tables: Tables, { from, to }: HeightRange): Tables {
    const range = this.#range;
    const { firstHeight, blocks } = tables.footer;
    if (from < firstHeight) throw segmentDamageError({ ...range, to: firstHeight - 1 }, 'not in its file', range);
    if (to >= firstHeight + blocks)
      throw segmentDamageError({ ...range, from: firstHeight + blocks }, 'the file is truncated or foreign', range);
    return tables;
  }

  #damageErrorAt(height: number): StorageError {
    return segmentDamageError({ from: height, to: height }, 'checksum', this.#range);
  }
}
