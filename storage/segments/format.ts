// [SEG-1] The bytes of a segment file. A change here needs a new FORMAT_VERSION (layout.ts). Numbers are big-endian.
//
//   records    one for each block, by rising height
//     head       the lengths of the parts, the body's CRC-32, the header, the certificate, the digests of the bundles,
//                perhaps a frontier of the log tree, and a CRC-32 of all those
//     body       the bundles, as on the wire
//   trailer
//     offsets    for each record, the end of its head and the end of its body
//     index      for each bundle, 6 bytes of its digest and the number of its record; sorted, in pages of 4 KiB
//     directory  for each page of the index, its first entry and its CRC-32
//     footer     the chain, the first height, the sizes and checksums of the tables, and the segment's hash
//
// The segment's hash is a SHA-256 over all heads. A head has the hash and the checksum of its body, so the hash covers
// the whole segment without a second pass over the bodies.
//
// The trailer follows from the records. So a file is verified by computing its trailer again, and a file that has lost
// its trailer still gives its blocks.

import { createHash } from 'node:crypto';
import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { crc32 } from '../../crypto/crc32.ts';
import { domainTag, LayoutReader, LayoutWriter, pooledBytes } from '../../protocol/base/layout.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import { CERTIFIED_RUN_MAX } from '../../protocol/chain/provable.ts';

/** A segment ends at the first certified block that reaches one of these sizes. */
export const SEGMENT_BYTES = 32 << 20;
export const SEGMENT_BLOCKS = 8192;
/** Readers refuse more, so that a hostile file cannot take their memory. */
export const SEGMENT_BLOCKS_MAX = SEGMENT_BLOCKS + CERTIFIED_RUN_MAX;
export const SEGMENT_BYTES_MAX = 256 << 20;
export const RECORD_BYTES_MAX = 16 << 20;

export const DIGEST_BYTES = 32;
export const PREFIX_BYTES = 20;
export const OFFSET_ENTRY_BYTES = 8;
export const INDEX_ENTRY_BYTES = 8;
export const INDEX_KEY_BYTES = 6;
export const PAGE_BYTES = 4096;
export const DIRECTORY_ENTRY_BYTES = INDEX_ENTRY_BYTES + 4;
export const FOOTER_BYTES = 112;

const footerTag = domainTag('synod-v1:segment');
const nothing = new Uint8Array(0);

/** All of a block's record but its body. */
export interface RecordHead {
  readonly header: Bytes;
  readonly certificate: Bytes | null;
  /** The digests of the block's bundles, joined. */
  readonly digests: Bytes;
  /** The joined hashes of the log tree's frontier before this block. Empty for most blocks. */
  readonly frontier: Bytes;
  readonly bodyBytes: number;
  readonly bodyCrc: number;
}

export interface Footer {
  readonly chainId: Bytes;
  readonly firstHeight: number;
  readonly blocks: number;
  readonly recordsBytes: number;
  readonly indexBytes: number;
  readonly offsetsCrc: number;
  readonly directoryCrc: number;
  readonly hash: Bytes;
}

export const asBuffer = (bytes: Bytes): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

/** True if the digest is one of the joined `digests`. */
export function hasDigest(digests: Bytes, digest: Bytes): boolean {
  for (let at = 0; at < digests.length; at += DIGEST_BYTES)
    if (digests[at] === digest[0] && equalBytes(digests.subarray(at, at + DIGEST_BYTES), digest)) return true;
  return false;
}

/** Returns the bytes that a block takes in a segment, without a frontier. */
export const sealedBytesOf = (block: { certificateBytes: number; bundles: number; bodyBytes: number }): number =>
  PREFIX_BYTES +
  HEADER_BYTES +
  4 +
  OFFSET_ENTRY_BYTES +
  block.certificateBytes +
  block.bundles * (DIGEST_BYTES + INDEX_ENTRY_BYTES) +
  block.bodyBytes;

/** Writes the checksum of the other bytes into the last four. */
function fillChecksum(bytes: Bytes): Bytes {
  asBuffer(bytes).writeUInt32BE(crc32(bytes.subarray(0, -4)), bytes.length - 4);
  return bytes;
}

const hasValidChecksum = (bytes: Bytes): boolean =>
  crc32(bytes.subarray(0, -4)) === new LayoutReader(bytes.subarray(-4)).u32();

export function encodeHead({ header, certificate, digests, frontier, bodyBytes, bodyCrc }: RecordHead): Bytes {
  const parts = [certificate ?? nothing, digests, frontier];
  const size = parts.reduce((sum, part) => sum + part.length, PREFIX_BYTES + HEADER_BYTES + 4);

  const writer = new LayoutWriter(size, pooledBytes);
  for (const part of parts) writer.u32(part.length);
  writer.u32(bodyBytes).u32(bodyCrc).bytes(header, HEADER_BYTES);
  for (const part of parts) writer.bytes(part, part.length);
  return fillChecksum(writer.u32(0).done());
}

/** Returns the unchecked lengths in a record's first PREFIX_BYTES. Undefined if no record can have them. */
export function decodeLengths(prefix: Bytes): { readonly headBytes: number; readonly bodyBytes: number } | undefined {
  if (prefix.length < PREFIX_BYTES) return undefined;
  const reader = new LayoutReader(prefix);
  const headBytes = PREFIX_BYTES + HEADER_BYTES + reader.u32() + reader.u32() + reader.u32() + 4;
  const bodyBytes = reader.u32();
  return headBytes + bodyBytes > RECORD_BYTES_MAX ? undefined : { headBytes, bodyBytes };
}

/** Returns views of the bytes, or undefined if the head is damaged. */
export function decodeHead(bytes: Bytes): RecordHead | undefined {
  if (decodeLengths(bytes)?.headBytes !== bytes.length || !hasValidChecksum(bytes)) return undefined;

  const reader = new LayoutReader(bytes);
  const certificateBytes = reader.u32();
  const digestsBytes = reader.u32();
  const frontierBytes = reader.u32();
  if (digestsBytes % DIGEST_BYTES !== 0) return undefined;

  return {
    bodyBytes: reader.u32(),
    bodyCrc: reader.u32(),
    header: reader.bytes(HEADER_BYTES),
    certificate: certificateBytes === 0 ? null : reader.bytes(certificateBytes),
    digests: reader.bytes(digestsBytes),
    frontier: reader.bytes(frontierBytes),
  };
}

function encodeFooter(footer: Footer): Bytes {
  const writer = new LayoutWriter(FOOTER_BYTES).bytes(footerTag, 16).bytes(footer.chainId, 32);
  writer.u64(footer.firstHeight).u32(footer.blocks).u32(footer.recordsBytes).u32(footer.indexBytes);
  writer.u32(footer.offsetsCrc).u32(footer.directoryCrc).bytes(footer.hash, 32);
  return fillChecksum(writer.u32(0).done());
}

/** Returns undefined if the footer is damaged, or does not describe a file of this size. */
export function decodeFooter(bytes: Bytes, fileBytes: number): Footer | undefined {
  if (bytes.length !== FOOTER_BYTES || !hasValidChecksum(bytes) || fileBytes > SEGMENT_BYTES_MAX) return undefined;

  const reader = new LayoutReader(bytes);
  if (!equalBytes(reader.bytes(16), footerTag)) return undefined;
  const footer = {
    chainId: reader.bytes(32),
    firstHeight: reader.u64(),
    blocks: reader.u32(),
    recordsBytes: reader.u32(),
    indexBytes: reader.u32(),
    offsetsCrc: reader.u32(),
    directoryCrc: reader.u32(),
    hash: reader.bytes(32),
  };

  const fitsFile = footer.recordsBytes + locateTables(footer).footerAt + FOOTER_BYTES === fileBytes;
  return fitsFile && footer.indexBytes % INDEX_ENTRY_BYTES === 0 ? footer : undefined;
}

/** Returns the offsets of the tables within the trailer. */
export function locateTables({ blocks, indexBytes }: Footer) {
  const indexAt = blocks * OFFSET_ENTRY_BYTES;
  const directoryAt = indexAt + indexBytes;
  return { indexAt, directoryAt, footerAt: directoryAt + Math.ceil(indexBytes / PAGE_BYTES) * DIRECTORY_ENTRY_BYTES };
}

/** Computes a trailer from the records, in their order. */
export class TrailerBuilder {
  blocks = 0;
  recordsBytes = 0;
  readonly #offsets: number[] = [];
  readonly #index: bigint[] = [];
  readonly #hash = createHash('sha256');

  addRecord(encodedHead: Bytes, { digests, bodyBytes }: RecordHead): void {
    this.#hash.update(encodedHead);
    this.recordsBytes += encodedHead.length + bodyBytes;
    this.#offsets.push(this.recordsBytes - bodyBytes, this.recordsBytes);

    const list = asBuffer(digests);
    const record = BigInt(this.blocks++);
    for (let at = 0; at < list.length; at += DIGEST_BYTES)
      this.#index.push((BigInt(list.readUIntBE(at, INDEX_KEY_BYTES)) << 16n) | record);
  }

  /** Call this only once. */
  build(chainId: Bytes, firstHeight: number): { readonly footer: Footer; readonly trailer: Bytes } {
    const offsets = Buffer.alloc(this.blocks * OFFSET_ENTRY_BYTES);
    for (const [i, offset] of this.#offsets.entries()) offsets.writeUInt32BE(offset, 4 * i);

    const index = new Uint8Array(this.#index.length * INDEX_ENTRY_BYTES);
    const entries = new DataView(index.buffer);
    const sorted = new BigUint64Array(this.#index).sort();
    for (let i = 0; i < sorted.length; i++) entries.setBigUint64(i * INDEX_ENTRY_BYTES, sorted[i]!);

    const pages = new LayoutWriter(Math.ceil(index.length / PAGE_BYTES) * DIRECTORY_ENTRY_BYTES);
    for (let at = 0; at < index.length; at += PAGE_BYTES) {
      const page = index.subarray(at, at + PAGE_BYTES);
      pages.bytes(page.subarray(0, INDEX_ENTRY_BYTES), INDEX_ENTRY_BYTES).u32(crc32(page));
    }
    const directory = pages.done();

    const footer = {
      chainId,
      firstHeight,
      blocks: this.blocks,
      recordsBytes: this.recordsBytes,
      indexBytes: index.length,
      offsetsCrc: crc32(offsets),
      directoryCrc: crc32(directory),
      hash: this.#hash.digest(),
    };
    return { footer, trailer: concat(offsets, index, directory, encodeFooter(footer)) };
  }
}
