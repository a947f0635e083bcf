// Helpers for byte strings, which every layer uses instead of Buffer, so that the same code runs in a browser.
// Portable.
//
// The comparisons stop at the first difference. So they are for public values, such as hashes and public keys, and
// never for secrets.

import { decodeTextInto, encodeText } from './codecs.ts';

/** An immutable-by-convention byte string. Buffers are accepted, since a Buffer is a Uint8Array. */
export type Bytes = Uint8Array;

/** The getter of `Symbol.toStringTag` reads a typed array's own kind, which no other object can imitate. */
const tagOf = Object.getOwnPropertyDescriptor(Object.getPrototypeOf(Uint8Array.prototype), Symbol.toStringTag)!.get!;

/** True for a Uint8Array or a Buffer of any realm. `instanceof` would fail in a frame, in `node:vm` and under jsdom. */
export const isBytes = (value: unknown): value is Bytes => tagOf.call(value) === 'Uint8Array';

/** [EXACT-2] Returns a copy in memory of its own, or undefined if the value is not bytes. */
export const copyIfBytes = (value: unknown): Bytes | undefined => (isBytes(value) ? new Uint8Array(value) : undefined);

export const concat = (...parts: readonly Bytes[]): Bytes => concatAll(parts);

/** Like `concat`, for more parts than a call can have arguments. */
export function concatAll(parts: readonly Bytes[]): Bytes {
  let length = 0;
  for (const part of parts) length += part.length;
  const out = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    out.set(part, at);
    at += part.length;
  }
  return out;
}

/** Equality of public values; not constant-time, never used on secrets. */
export function equalBytes(a: Bytes, b: Bytes): boolean {
  if (a === b) return true;
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/** Lexicographic order, shorter first on a tie: the order of keys in the store and of sessions in a digest. */
export function compareBytes(a: Bytes, b: Bytes): number {
  const shared = Math.min(a.length, b.length);
  for (let i = 0; i < shared; i++) if (a[i] !== b[i]) return a[i]! - b[i]!;
  return a.length - b.length;
}

export const toHex = (bytes: Bytes): string => encodeText(bytes, 'hex');

/**
 * Decodes hex of either case and even length, or returns undefined.
 * The text is untrusted, and may have half a megabyte.
 */
export function fromHex(text: string): Bytes | undefined {
  return decodeHex(text, (length) => new Uint8Array(length));
}

/** Like `fromHex`, but into the memory that `allocate` returns. */
export function decodeHex(text: string, allocate: (length: number) => Bytes): Bytes | undefined {
  if (text.length % 2 !== 0 || !/^[0-9a-fA-F]*$/.test(text)) return undefined;
  const out = allocate(text.length / 2);
  decodeTextInto(out, text, 'hex');
  return out;
}

/** ASCII text to bytes; throws on anything else, since every caller passes a literal. */
export function ascii(text: string): Bytes {
  const out = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code > 127) throw new Error('ascii: a literal holds a character beyond ASCII');
    out[i] = code;
  }
  return out;
}
