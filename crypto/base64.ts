// Base64 with the standard alphabet and padding (RFC 4648 section 4), for receipts, checkpoint notes and key files.
// Portable.
//
// Unlike the platform's decoders, this one is strict. Each byte string has exactly one text, so nobody can alter the
// text of a proof and keep it valid.

import type { Bytes } from './bytes.ts';
import { decodeTextInto, encodeText } from './codecs.ts';

export const toBase64 = (bytes: Bytes): string => encodeText(bytes, 'base64');

function paddingOf(text: string): number {
  if (text.endsWith('==')) return 2;
  return text.endsWith('=') ? 1 : 0;
}

/** The bytes, or undefined. Strict: one text per byte string, so no blanks, no missing padding, no stray low bits. */
export function fromBase64(text: string): Bytes | undefined {
  return decodeBase64(text, (length) => new Uint8Array(length));
}

/** Like `fromBase64`, but into the memory that `allocate` returns. */
export function decodeBase64(text: string, allocate: (length: number) => Bytes): Bytes | undefined {
  if (text.length % 4 !== 0) return undefined;
  const padding = paddingOf(text);
  const out = allocate((text.length / 4) * 3 - padding);
  decodeTextInto(out, text, 'base64');
  return toBase64(out) === text ? out : undefined;
}
