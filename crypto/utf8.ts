// Encodes text as UTF-8 (RFC 3629), for bytes that are hashed or signed. Portable.
//
// TextEncoder replaces an unpaired surrogate silently, so that two different texts would get the same bytes. This
// encoder throws instead.

import type { Bytes } from './bytes.ts';

/** Every platform has this class, but the types of the bare language lack it. */
declare const TextEncoder: new () => { encode(text: string): Bytes };
const encoder = new TextEncoder();

/** False if the text has an unpaired surrogate, which has no UTF-8 form. */
export function isWellFormed(text: string): boolean {
  return !/[\uD800-\uDBFF](?![\uDC00-\uDFFF])|(?<![\uD800-\uDBFF])[\uDC00-\uDFFF]/.test(text);
}

/** Throws if the text is not well formed. Check untrusted text with isWellFormed first. */
export function encodeUtf8(text: string): Bytes {
  if (!isWellFormed(text)) throw new Error('encodeUtf8: a surrogate out of pair');
  return encoder.encode(text);
}
