// CRC-32 and CRC-32C from a table, for the places where zlib cannot help. Portable, at a fifth or less of zlib's speed.

import type { Bytes } from './bytes.ts';

/** Returns the CRC-32 as an unsigned 32-bit integer. `seed` is the CRC-32 of the preceding bytes. */
export type Crc32 = (bytes: Bytes, seed?: number) => number;

/** The polynomial of CRC-32C (RFC 3720, section 12.1), with its bits reversed. */
export const CASTAGNOLI = 0x82f63b78;

/** Replaces crc32.ts in a browser. Bundlers make the swap, by the field "browser" in package.json. */
export const crc32: Crc32 = createCrc32(0xedb88320);

/** The checksum of the database engines' own files. */
export const crc32c: Crc32 = createCrc32(CASTAGNOLI);

function createCrc32(polynomial: number): Crc32 {
  const table = new Uint32Array(256);
  for (let n = 0; n < 256; n++) {
    let c = n;
    for (let bit = 0; bit < 8; bit++) c = c & 1 ? polynomial ^ (c >>> 1) : c >>> 1;
    table[n] = c >>> 0;
  }
  return (bytes, seed = 0) => {
    let crc = ~seed;
    for (let i = 0; i < bytes.length; i++) crc = table[(crc ^ bytes[i]!) & 0xff]! ^ (crc >>> 8);
    return ~crc >>> 0;
  };
}
