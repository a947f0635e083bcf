// CRC-32 (as in zlib and Ethernet), the checksum of the log's values and of the flight recorder's files. It detects
// faults of disks and engines, not forgery. SHA-256 would add nothing there, since anyone who can write to the
// directory can recompute any unkeyed hash. The journal's hash chain still uses SHA-256.
//
// Measured on Node 20.20: for 500 KB, CRC-32 takes 100 us and SHA-256 290 us; for 64 bytes, 0.2 and 1.4 us.

import type { Bytes } from './bytes.ts';

/** Returns the CRC-32 as an unsigned 32-bit integer. `seed` is the CRC-32 of the preceding bytes. */
export type Crc32 = (bytes: Bytes, seed?: number) => number;

/** The polynomial of CRC-32C (RFC 3720, section 12.1), with its bits reversed. */
export const CASTAGNOLI = 0x82f63b78;

/** Runs in every JavaScript engine (the simulator in a browser); a fifth or less of the native speed. */
export const portableCrc32: Crc32 = createCrc32(0xedb88320);

/** The checksum of the database engines' own files. */
export const crc32c: Crc32 = createCrc32(CASTAGNOLI);

/** Uses node:zlib if available (Node 20.15). Avoids an import, so that this file also loads in a browser. */
export const crc32: Crc32 = nativeCrc32() ?? portableCrc32;

function nativeCrc32(): Crc32 | undefined {
  if (typeof process === 'undefined' || typeof process.getBuiltinModule !== 'function') return undefined;
  const zlib = process.getBuiltinModule('node:zlib');
  if (typeof zlib.crc32 !== 'function') return undefined;
  // For an empty array without memory behind it, zlib returns 0 instead of the seed.
  return (bytes, seed = 0) => (bytes.length === 0 ? seed : zlib.crc32(bytes, seed));
}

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
