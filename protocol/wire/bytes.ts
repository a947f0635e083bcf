// Makes the difference between a view and a copy explicit. Decoders return views into a frame where they can, to save
// copying. But a view keeps its whole frame in memory, so a value that is kept for long needs `copyBytes`.
//
// Never use `slice()` for that copy: on a Uint8Array it copies, but on a Buffer it returns another view.

import type { Bytes } from '../../crypto/bytes.ts';

/** Returns a plain Uint8Array view of the same memory, so that decoded values never hold Buffers. */
export function asPlainBytes(bytes: Bytes): Bytes {
  if (bytes.constructor === Uint8Array) return bytes;
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
}

export function isSameMemory(a: Bytes, b: Bytes): boolean {
  return a.buffer === b.buffer && a.byteOffset === b.byteOffset && a.length === b.length;
}

/**
 * [WIRE-5] Returns a copy. A value that outlives its frame needs one,
 * or a 32-byte hash would keep a megabyte in memory.
 */
export function copyBytes(bytes: Bytes): Bytes {
  return new Uint8Array(bytes);
}
