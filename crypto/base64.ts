// Base64 with the standard alphabet and padding (RFC 4648 section 4), for receipts, checkpoint notes and key files.
// Portable.
//
// Unlike the platform's decoders, this one is strict. Each byte string has exactly one text, so nobody can alter the
// text of a proof and keep it valid.

import type { Bytes } from './bytes.ts';
import { platformCodecsFor } from './platform-codecs.ts';

const alphabet = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
const NO_LETTER = 255;
/** The value of each letter, by its character code. */
const valueOfCode = new Uint8Array(128).fill(NO_LETTER);
for (const [value, letter] of [...alphabet].entries()) valueOfCode[letter.charCodeAt(0)] = value;

export function toBase64(bytes: Bytes): string {
  const codecs = platformCodecsFor(bytes);
  if (codecs !== undefined) return codecs.encode(bytes, 'base64');

  let out = '';
  for (let i = 0; i < bytes.length; i += 3) {
    const group = bytes[i]! * 0x10000 + (bytes[i + 1] ?? 0) * 0x100 + (bytes[i + 2] ?? 0);
    const left = bytes.length - i;
    out += alphabet[group >> 18]! + alphabet[(group >> 12) & 63]!;
    out += left > 1 ? alphabet[(group >> 6) & 63]! : '=';
    out += left > 2 ? alphabet[group & 63]! : '=';
  }
  return out;
}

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

  const codecs = platformCodecsFor(out);
  if (codecs !== undefined) {
    codecs.decodeInto(out, text, 'base64');
    return codecs.encode(out, 'base64') === text ? out : undefined;
  }

  let at = 0;
  let held = 0;
  let bits = 0;
  for (let i = 0; i < text.length - padding; i++) {
    const value = valueOfCode[text.charCodeAt(i)] ?? NO_LETTER;
    if (value === NO_LETTER) return undefined;
    held = ((held << 6) | value) & 0xffff;
    bits += 6;
    if (bits >= 8) {
      bits -= 8;
      out[at++] = (held >> bits) & 0xff;
    }
  }
  if ((held & ((1 << bits) - 1)) !== 0) return undefined;
  return out;
}
