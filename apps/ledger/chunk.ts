// [MAP-10] One chunk of a ledger's snapshot, with its proof against the application hash. docs/reference/wire.md
// defines the bytes.
//
// A snapshot lists the entries in the order of their leaves in the tree. A chunk carries the ordinary proof of its last
// leaf. The left siblings in that proof cover all earlier leaves, so the reader can compute them from the previous
// chunk's proof and the new entries. So one short proof shows that the entries are true, and that none is missing.
// In the order of the keys, the leaves would lie all over the tree, and each would need hundreds of bytes of proof.
//
// The entries alone decide where a chunk ends, and the reader refuses any other cut. So all sources of one height have
// the same chunks, and a liar gains nothing by cutting, joining or repeating true entries.
//
// A leaf names the next key, so each key travels twice. The keys are compressed to make up for that.

import { deflateRawSync, inflateRawSync } from 'node:zlib';
import { encodeLeaf, textHash, verifyNextLeaves } from '../../client/ledger/merkle-map.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';

/** A chunk ends with the entry at which the weight of all entries so far reaches a multiple of this. */
export const CHUNK_WEIGHT = 256 << 10;
/** The length of a path in base64. */
const PATH_CHARS = 44;
const HEADER_BYTES = 12;

/** The key as JSON, the result of `encodeNextKeyLink` for the next key, and the value. */
export type ChunkEntry = readonly [name: string, link: string, text: string];

/** Returns an upper bound of the bytes that an entry takes in a chunk. No entry weighs as much as a chunk. */
export const entryWeight = (name: string, text: string | undefined | null): number =>
  typeof text === 'string' ? Buffer.byteLength(name) + Buffer.byteLength(text) + PATH_CHARS + 4 : 0;

export const crossesChunkBoundary = (weightBefore: number, weight: number): boolean =>
  Math.floor(weight / CHUNK_WEIGHT) > Math.floor(weightBefore / CHUNK_WEIGHT);

/** Returns the next key as JSON, or its path if that is shorter. The last key has an empty link. */
export const encodeNextKeyLink = (name = ''): string =>
  Buffer.byteLength(name) > PATH_CHARS ? Buffer.from(textHash(name)).toString('base64') : name;

const treePathOfLink = (link: string): Bytes => (link.startsWith('"') ? textHash(link) : Buffer.from(link, 'base64'));

/** @param weight of these entries and all earlier ones */
export function encodeChunk(entries: readonly ChunkEntry[], weight: number, proof: Bytes): Bytes {
  const keys = deflateRawSync(entries.map(([name, link]) => `${name}\t${link}`).join('\n'), { level: 1 });
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUIntBE(weight, 0, 6);
  header.writeUInt16BE(proof.length, 6);
  header.writeUInt32BE(keys.length, 8);
  return Buffer.concat([header, proof, keys, Buffer.from(entries.map(([, , text]) => text).join('\n'))]);
}

function splitChunk(chunk: Bytes) {
  const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
  const keysAt = HEADER_BYTES + bytes.readUInt16BE(6);
  const textsAt = keysAt + bytes.readUInt32BE(8);
  const proof = bytes.subarray(HEADER_BYTES, keysAt);
  return {
    weight: bytes.readUIntBE(0, 6),
    proof,
    keys: bytes.subarray(keysAt, textsAt),
    texts: bytes.subarray(textsAt),
  };
}

/** Returns what a chunk claims, without any check of its proof. Throws if the chunk is malformed or padded. */
export function decodeChunk(chunk: Bytes) {
  const { weight, proof, keys, texts } = splitChunk(chunk);
  const inflated = inflateRawSync(keys, { maxOutputLength: 2 * CHUNK_WEIGHT });
  const [lines, values] = [inflated, texts].map((bytes) => decodeUtf8(bytes)?.split('\n', CHUNK_WEIGHT / PATH_CHARS));
  if (!lines || lines.length !== values?.length || keys.length > inflated.length + 1_024)
    throw new Error('a chunk of the snapshot is malformed');

  const entries = lines.map((line, at): ChunkEntry => {
    const tab = line.indexOf('\t');
    return [line.slice(0, tab), line.slice(tab + 1), values[at]!];
  });
  const leaves = entries.map(([name, link, text]) => encodeLeaf(textHash(name), text, treePathOfLink(link)));
  return { weight, proof, entries, leaves };
}

/** Implements `Snapshots.verify` for the map with this root. Never throws. */
export function verifyChunk(root: Bytes, chunk: Bytes, previous: Bytes | null): 'more' | 'last' | 'wrong' {
  try {
    const before = previous && splitChunk(previous);
    const { weight, proof, entries, leaves } = decodeChunk(chunk);

    const start = before?.weight ?? 0;
    let sum = start;
    for (const [name, link, text] of entries) {
      if (crossesChunkBoundary(start, sum) || link.length > PATH_CHARS) return 'wrong';
      sum += entryWeight(name, text);
    }

    const verdict = verifyNextLeaves(root, before?.proof, leaves, proof);
    return sum === weight && (verdict === 'last' || crossesChunkBoundary(start, sum)) ? verdict : 'wrong';
  } catch {
    return 'wrong';
  }
}
