// CRC-32 (as in zlib and Ethernet), the checksum of the log's values and of the flight recorder's files. It detects
// faults of disks and engines, not forgery. SHA-256 would add nothing there, since anyone who can write to the
// directory can recompute any unkeyed hash. The journal's hash chain still uses SHA-256.
//
// Measured on Node 20.20: for 500 KB, CRC-32 takes 100 us and SHA-256 290 us; for 64 bytes, 0.2 and 1.4 us.

import { crc32 as zlibCrc32 } from 'node:zlib';
import type { Crc32 } from './portable-crc32.ts';

/** For an empty array without memory behind it, zlib returns 0 instead of the seed. */
export const crc32: Crc32 = (bytes, seed = 0) => (bytes.length === 0 ? seed : zlibCrc32(bytes, seed));
