// Replaces codecs.ts in a browser, which has no `Buffer`. Bundlers make the swap, by the field "browser" in
// package.json.

import { bytesToHex, hexToBytes } from '@noble/hashes/utils.js';

export type TextEncoding = 'hex' | 'base64';

export const encodeText = (bytes: Uint8Array, encoding: TextEncoding): string =>
  encoding === 'hex' ? bytesToHex(bytes) : btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));

/** Fills `target` with the bytes of the text. If the text is malformed, the bytes are arbitrary. */
export function decodeTextInto(target: Uint8Array, text: string, encoding: TextEncoding): void {
  try {
    target.set(encoding === 'hex' ? hexToBytes(text) : Uint8Array.from(atob(text), (char) => char.charCodeAt(0)));
  } catch {
    // The callers refuse a malformed text by their own checks.
  }
}
